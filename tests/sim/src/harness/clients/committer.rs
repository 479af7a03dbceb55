//! Clients that commit and fetch a group's offsets without joining the group.

use std::collections::BTreeMap;
use std::rc::Rc;

use client::admin;
use types::ErrorCode;

use super::group::Group;
use super::offsets;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{COMMIT_VERSIONS_MAX, Link, LinkError, pause};
use crate::history::GroupEvent;
use crate::rng::Rng;

/// Commits offsets until the run finishes or the topic is deleted.
pub(crate) async fn run(context: Rc<ClientContext>, group: Rc<Group>, rng: Rng) {
    let mut committer = Committer {
        context,
        group,
        rng,
        next: 0,
    };
    while !committer.is_done() {
        let version_max = committer.rng.pick(COMMIT_VERSIONS_MAX);
        let Ok(mut link) = committer.dial(version_max).await else {
            pause(&mut committer.rng, 2, 50).await;
            continue;
        };
        // The next iteration reconnects.
        let _lost = committer.serve(&mut link).await.err();
    }
}

struct Committer {
    context: Rc<ClientContext>,
    group: Rc<Group>,
    rng: Rng,
    /// The offset to commit next.
    next: i64,
}

impl Committer {
    fn is_done(&self) -> bool {
        self.context.is_finishing() || self.group.is_over()
    }

    async fn dial(&mut self, version_max: i16) -> Result<Link, LinkError> {
        if self.context.is_cluster() {
            let (context, group) = (&self.context, &self.group);
            return offsets::dial_coordinator(context, group, version_max, &mut self.rng).await;
        }
        Link::dial(&self.context, version_max).await
    }

    async fn serve(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let mut has_coordinator = false;
        while !self.is_done() {
            if has_coordinator {
                has_coordinator = self.commit(link).await?;
                if !has_coordinator && self.context.is_cluster() {
                    return Err(LinkError::WrongBroker);
                }
            } else {
                has_coordinator = self.find_coordinator(link).await?;
            }
            pause(&mut self.rng, 1, 30).await;
        }
        Ok(())
    }

    /// Sends FindCoordinator, which also creates the offsets topic. Returns whether a coordinator
    /// was found.
    async fn find_coordinator(&mut self, link: &mut Link) -> Result<bool, LinkError> {
        let request = admin::find_coordinator(&self.group.name(), link.version_max());
        let response = link.call(&self.context, &request).await?;
        let found = admin::coordinator_found(response);
        let code = found.map_or_else(|refusal| refusal.code, |_| 0);
        self.check_error("FindCoordinator", code);
        Ok(code == 0)
    }

    /// Commits an offset for one or two partitions. Returns whether the broker is still the
    /// coordinator.
    async fn commit(&mut self, link: &mut Link) -> Result<bool, LinkError> {
        let commit = self.context.next_commit();
        let mut positions = BTreeMap::new();
        for _ in 0..self.rng.between(1, 2) {
            let partition = self.rng.between(0, self.group.partition_last());
            let partition = i32::try_from(partition).unwrap_or(0);
            let key = (self.group.topic.name.clone(), partition);
            positions.insert(key, offsets::committed(self.next, commit));
        }
        self.next += 1;
        let request = admin::commit_offsets(&self.group.name(), &positions);
        if let Some((_, sent)) = offsets::sent(&request) {
            self.context.record_group_event(&self.group, sent);
        }
        let response = link.call(&self.context, &request).await?;
        let mut has_coordinator = true;
        for ((_, partition), result) in admin::offsets_committed(response) {
            let code = result.map_or_else(|refusal| refusal.code, |()| 0);
            self.check_error("OffsetCommit", code);
            has_coordinator &= code != ErrorCode::NotCoordinator.code();
            if code == 0 {
                let acknowledged = GroupEvent::CommitAcknowledged { commit, partition };
                self.context.record_group_event(&self.group, acknowledged);
            }
        }
        Ok(has_coordinator)
    }

    fn check_error(&self, what: &str, code: i16) {
        if code != 0 && !is_transient(code) && !self.group.topic.is_doomed() {
            let (group, code) = (self.group.name(), error_name(code));
            self.context
                .unexpected(format!("{what} of {group}: {code}"));
        }
    }
}

/// The most OffsetFetch requests to one coordinator before it is looked up again.
const READS_MAX: u64 = 20;

/// Reads a group's offsets concurrently with its committers, from any broker that claims to be the
/// coordinator, until the run finishes.
pub(crate) async fn read_offsets(context: Rc<ClientContext>, group: Rc<Group>, mut rng: Rng) {
    while !context.is_finishing() {
        // After any error, the next iteration looks up the coordinator again.
        let _lost = read_from_coordinator(&context, &group, &mut rng)
            .await
            .err();
        pause(&mut rng, 1, 30).await;
    }
}

async fn read_from_coordinator(
    context: &ClientContext,
    group: &Group,
    rng: &mut Rng,
) -> Result<(), LinkError> {
    let version_max = rng.pick(COMMIT_VERSIONS_MAX);
    let mut link = offsets::dial_coordinator(context, group, version_max, rng).await?;
    for _ in 0..rng.between(1, READS_MAX) {
        if context.is_finishing() || !offsets::observe(context, group, &mut link).await? {
            break;
        }
        pause(rng, 1, 30).await;
    }
    Ok(())
}
