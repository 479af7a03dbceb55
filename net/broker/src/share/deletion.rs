//! Keeps a topic from being deleted while its records wait for their dead letters (L8).
//!
//! Only a partition's leader copies dead letters, so none would be copied after the deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use config::dead_letters::{self, TOPIC_NAME};
use coordinator::{GroupId, Request, Response};
use runtime::join_all;
use types::{ErrorCode, Monotonic, TopicId};
use wire::cluster::shares::{FindDeadLetters, FoundDeadLetters};

use super::service::Shares;
use crate::admin;
use crate::api::{Access, Failure, HandlerResult, RequestContext, on, op};
use crate::coordinators::CallKind;
use crate::groups::partition_of;
use crate::mutants::shares::{Mutant, is_on};

/// The longest wait for copies in progress, and for coordinators that are loading.
const WAIT_MAX: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The number of groups whose coordinators are asked at a time.
const CALLS_MAX: usize = 64;

/// Handles DeleteTopics.
pub(crate) async fn delete_topics(
    context: &RequestContext<'_>,
    shares: &Shares,
    request: &server::Request,
) -> HandlerResult {
    let refuse = |topics: Vec<TopicId>, deadline: Monotonic| async move {
        Box::pin(shares.refuse_deletions(context, &topics, deadline)).await
    };
    let controller = &shares.coordinators.controller;
    admin::delete_topics(context, controller, request, refuse).await
}

impl Shares {
    /// Returns the refusal for each of the topics that must not be deleted yet.
    async fn refuse_deletions(
        &self,
        access: &Access,
        topics: &[TopicId],
        deadline: Monotonic,
    ) -> BTreeMap<TopicId, Failure> {
        // The other half of the time is left for deleting the remaining topics.
        let now = runtime::now();
        let until = now.after(WAIT_MAX.min(deadline.since(now) / 2));
        loop {
            let refusals = self.find_refusals(access, topics).await;
            if refusals.is_empty() || runtime::now() >= until {
                return refusals;
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    async fn find_refusals(
        &self,
        access: &Access,
        topics: &[TopicId],
    ) -> BTreeMap<TopicId, Failure> {
        let mut refusals = BTreeMap::new();
        if topics.is_empty() || is_on(Mutant::DeletionDiscardsLetters) {
            return refusals;
        }
        for groups in self.groups_with_dead_letter_topic().chunks(CALLS_MAX) {
            let found = join_all(groups.iter().map(|it| self.ask_coordinator(it)).collect()).await;
            for (group, waiting) in groups.iter().zip(found) {
                let is_visible = access.permits(op::Describe, on::Group(group.as_str()));
                let name = is_visible.then_some(group.as_str());
                let refusal = refusal(name, waiting.is_some());
                let is_refused = |id: &&TopicId| waiting.as_ref().is_none_or(|it| it.contains(id));
                let refused = topics.iter().filter(is_refused);
                refusals.extend(refused.map(|&id| (id, refusal.clone())));
            }
        }
        refusals
    }

    fn groups_with_dead_letter_topic(&self) -> Vec<GroupId> {
        let image = self.shard.image();
        let has_topic = |it: &&str| dead_letters::topic_name(image.group_configs(it)).is_some();
        let groups = image.configured_groups().filter(has_topic);
        groups.filter_map(|it| it.parse().ok()).collect()
    }

    /// Returns the topics in which a group's dead letters wait, or `None` if that is not known.
    async fn ask_coordinator(&self, group: &GroupId) -> Option<Vec<TopicId>> {
        // Without the offsets topic, no group has ever had a member.
        let Some(id) = partition_of(&self.shard.image(), group) else {
            return Some(Vec::new());
        };
        let leader = (self.shard.image().partition(id)).map(|it| (it.leader, it.leader_epoch));
        let (node, epoch) = (leader?.0?, leader?.1);
        let call = FindDeadLetters {
            group: group.as_str().to_owned(),
        };
        let found = if node == self.shard.node() {
            self.find_dead_letters(&call).await
        } else {
            let to = (node, CallKind::DeadLetters);
            let targets = [(id, epoch)];
            let response = (self.peers).try_call(&self.shard, to, &targets, &call, WAIT_MAX);
            // A node of release 0.8.0 refuses the call, which must not stop deletions in an
            // upgrade.
            let Ok(found) = Box::pin(response).await? else {
                return Some(Vec::new());
            };
            found
        };
        found.is_known.then_some(found.topic_ids)
    }

    pub(super) async fn find_dead_letters(&self, call: &FindDeadLetters) -> FoundDeadLetters {
        let Ok(group) = call.group.parse() else {
            return FoundDeadLetters::default();
        };
        let response = self.submit(Request::ShareOffsets(group)).await;
        let Some(Response::ShareOffsets(Ok(mut offsets))) = response else {
            return FoundDeadLetters::default();
        };
        offsets.retain(|_, snapshots| snapshots.values().any(share::Snapshot::has_dead_letters));
        FoundDeadLetters {
            is_known: true,
            topic_ids: offsets.into_keys().collect(),
        }
    }
}

/// `group` is `None` if the client may not describe it.
fn refusal(group: Option<&str>, is_known: bool) -> Failure {
    let group = group.map_or_else(|| "a share group".into(), |it| format!("share group {it}"));
    let give_up = format!("or give them up by clearing the group's {TOPIC_NAME}");
    if is_known {
        let text = format!(
            "{group} has dead letters that wait to be copied from the topic; repair its \
             dead-letter topic, {give_up}"
        );
        (ErrorCode::PolicyViolation, text)
    } else {
        let text = format!(
            "{group} may have dead letters that wait to be copied from the topic, and its \
             coordinator is not available; try again, {give_up}"
        );
        (ErrorCode::RequestTimedOut, text)
    }
}
