//! Reads and commits the offsets of groups.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::NAMES_VERSION_MAX;
use client::{BrokerError, Error};
use types::{ErrorCode, NodeId};
use wire::messages::find_coordinator::{self, KEY_GROUP};
use wire::messages::metadata::{self, AUTHORIZED_OPERATIONS_OMITTED};
use wire::messages::{list_groups, offset_commit, offset_fetch};

use super::machine::{Lane, Side, join_all};
use super::options::Filter;
use super::remote::{Clusters, Key, Name, Place, Remote, View, by_topic};
use super::report::Problem;
use super::share_offsets::{self, Starts};
use crate::mutants::{Mutant, is_on};

/// The most groups in one request.
pub(super) const GROUPS_MAX: usize = 100;

/// The last version of OffsetFetch that names a single group.
const SINGLE_GROUP_VERSION_MAX: i16 = 7;

/// The last version of Metadata that returns the user's operations on the cluster.
const CLUSTER_OPERATIONS_VERSION_MAX: i16 = 10;

/// The bit of Describe among authorized operations.
const DESCRIBE_BIT: i32 = 1 << 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Committed {
    pub(super) offset: i64,
    pub(super) metadata: String,
}

impl Committed {
    pub(super) fn at(offset: i64) -> Self {
        Self {
            offset,
            metadata: String::new(),
        }
    }

    pub(super) fn at_most(&self, offset: i64) -> Self {
        Self {
            offset: self.offset.min(offset),
            metadata: self.metadata.clone(),
        }
    }
}

/// One group's offsets in the chosen topics.
pub(super) type Offsets = BTreeMap<Key, Committed>;

/// The offsets of several groups, as far as they could be read.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) offsets: BTreeMap<Name, Offsets>,
    pub(super) coordinators: BTreeMap<Name, NodeId>,
    /// The groups that have members, by coordinator. Only [`list`] finds them.
    pub(super) active: BTreeMap<NodeId, Vec<list_groups::Group>>,
    /// The groups that have or once had members. A commit alone gives a group no protocol type. A
    /// share group always has one, so it counts only while it has members.
    pub(super) joined: BTreeSet<Name>,
    /// The share groups among them, with what the cluster has reported for each.
    pub(super) shared: BTreeMap<Name, Starts>,
    /// The first reason that a group is missing.
    pub(super) problem: Option<Problem>,
    /// Set if the source lists only some of them to this user.
    pub(super) limit: Option<Problem>,
}

impl Groups {
    fn fail(&mut self, problem: Problem) {
        self.problem.get_or_insert(problem);
    }

    pub(super) fn complete(mut self) -> Result<Self, Problem> {
        self.problem.take().map_or(Ok(self), Err)
    }

    pub(super) fn is_active(&self, group: &str) -> bool {
        self.active
            .values()
            .flatten()
            .any(|it| it.group_id == group)
    }

    /// Reads the offsets of the groups in `coordinators`.
    pub(super) async fn read(&mut self, remote: &Remote, require_stable: bool) {
        let view = remote.view();
        let mut nodes: BTreeMap<NodeId, Vec<Name>> = BTreeMap::new();
        for (group, &node) in &self.coordinators {
            nodes.entry(node).or_default().push(Name::clone(group));
        }
        let reads = nodes.iter().map(async |(&node, groups)| {
            let mut found = Self::default();
            let is_shared = |it: &Name| self.shared.contains_key(it);
            let (shared, groups): (Vec<_>, Vec<_>) = groups.iter().cloned().partition(is_shared);
            for groups in shared.chunks(GROUPS_MAX) {
                match share_offsets::fetch(remote, node, groups).await {
                    Ok(results) => results
                        .into_iter()
                        .for_each(|(group, it)| found.add_shared(remote, group, it)),
                    Err(error) => found.fail(remote.failure(node, &error)),
                }
            }
            for groups in groups.chunks(GROUPS_MAX) {
                match fetch(remote, node, groups, require_stable).await {
                    Ok(results) => results
                        .into_iter()
                        .for_each(|it| found.add(remote, &view, it)),
                    Err(error) => {
                        found.fail(remote.failure(node, &error));
                        break;
                    }
                }
            }
            found
        });
        let all = join_all(reads).await;
        for found in all {
            self.offsets.extend(found.offsets);
            self.shared.extend(found.shared);
            self.problem = self.problem.take().or(found.problem);
        }
    }

    fn add_shared(&mut self, remote: &Remote, group: Name, result: Result<Starts, BrokerError>) {
        let starts = match result {
            Ok(starts) => starts,
            Err(error) => {
                let action = format!("read the offsets of share group {group}");
                return self.fail(remote.refusal(&action, &error));
            }
        };
        // Where the source has stored no start, only the partition's beginning skips no job.
        let unstarted = (remote.side == Side::Source).then_some(0);
        let mut offsets = Offsets::new();
        for (key, start) in &starts {
            let offset = start.offset.or(unstarted);
            offsets.extend(offset.map(|it| (key.clone(), Committed::at(it))));
        }
        self.offsets.insert(Name::clone(&group), offsets);
        self.shared.insert(group, starts);
    }

    fn add(&mut self, remote: &Remote, view: &View, result: offset_fetch::GroupResult) {
        let mut error = BrokerError::of(result.error_code, None);
        error.take_if(|it| it.known() == Some(ErrorCode::GroupIdNotFound));
        let mut offsets = Offsets::new();
        for topic in result.topics {
            let Some((name, _)) = view.topics.get_key_value(&*topic.name) else {
                continue;
            };
            for it in topic.partitions {
                error = error.or_else(|| BrokerError::of(it.error_code, None));
                let (offset, metadata) = (it.committed_offset, it.metadata.unwrap_or_default());
                if offset >= 0 {
                    let key = (Name::clone(name), it.partition_index);
                    offsets.insert(key, Committed { offset, metadata });
                }
            }
        }
        let group = result.group_id;
        match error {
            None => drop(self.offsets.insert(group.into(), offsets)),
            Some(error) if error.known() == Some(ErrorCode::UnstableOffsetCommit) => {
                let text = format!("group {group} commits offsets in a transaction on the source");
                self.fail(Problem(text));
            }
            Some(error) => {
                self.fail(remote.refusal(&format!("read the offsets of group {group}"), &error));
            }
        }
    }
}

/// Reads the source's chosen groups that have offsets in the chosen topics. With `require_stable`,
/// a commit in an open transaction is a problem.
pub(super) async fn of_source(clusters: &Clusters, require_stable: bool) -> Groups {
    let source = &clusters.source;
    let mut groups = list(source, &clusters.options.groups).await;
    match may_list_all(source).await {
        Ok(true) => {}
        Ok(false) => {
            let text = "the user lacks Describe on the source's cluster, so only the groups that \
                        it may describe are copied";
            groups.limit = Some(Problem(text.into()));
        }
        Err(problem) => groups.fail(problem),
    }
    groups.read(source, require_stable).await;
    groups.offsets.retain(|_, offsets| !offsets.is_empty());
    groups
}

/// Finds the chosen groups of a cluster and their coordinators, but not their offsets.
pub(super) async fn list(remote: &Remote, chosen: &Filter) -> Groups {
    let (view, mut groups) = (remote.view(), Groups::default());
    if view.hides_groups {
        let text = format!("some groups have no coordinator on {}", remote.side);
        groups.fail(Problem(text));
    }
    let nodes = view.brokers.keys();
    let lists = nodes.map(|&node| remote.call(node, list_groups::Request::default()));
    for (&node, listed) in view.brokers.keys().zip(join_all(lists).await) {
        let listed = listed.unwrap_or_else(|problem| {
            groups.fail(problem);
            list_groups::Response::default()
        });
        if let Some(error) = BrokerError::of(listed.error_code, None) {
            groups.fail(remote.refusal("list its groups", &error));
        }
        for group in listed.groups {
            if !chosen.matches(&group.group_id) {
                continue;
            }
            if group.group_type == "streams" {
                remote.io.warn(format!(
                    "group {} uses group.protocol=streams, which riverrun does not support; start \
                     its application on the target with group.protocol=classic",
                    group.group_id
                ));
            }
            let name = Name::from(&*group.group_id);
            let is_shared = group.group_type == "share";
            let is_active = !matches!(&*group.group_state, "Empty" | "Dead");
            if is_shared && is_on(Mutant::ShareGroupsIgnored) {
                continue;
            }
            if is_shared {
                groups.shared.insert(Name::clone(&name), Starts::new());
            }
            if !group.protocol_type.is_empty() && (is_active || !is_shared) {
                groups.joined.insert(Name::clone(&name));
            }
            groups.coordinators.insert(name, node);
            if is_active {
                groups.active.entry(node).or_default().push(group);
            }
        }
    }
    groups
}

/// Returns whether the user has Describe on the cluster. Without it, ListGroups silently leaves out
/// the groups that the user may not describe.
async fn may_list_all(source: &Remote) -> Result<bool, Problem> {
    let Some(node) = source.working_node() else {
        return Err(Problem("the source lists no brokers".into()));
    };
    let request = metadata::Request {
        include_cluster_authorized_operations: true,
        ..client::metadata::request(Some(&[]), false)
    };
    let response = source.call_on(node, Lane::Admin, (request, CLUSTER_OPERATIONS_VERSION_MAX));
    match response.await.map(|it| it.cluster_authorized_operations) {
        Ok(AUTHORIZED_OPERATIONS_OMITTED) | Err(Error::Unencodable(_)) => Ok(true),
        Ok(operations) => Ok(operations & DESCRIBE_BIT != 0),
        Err(error) => Err(source.failure(node, &error)),
    }
}

/// Reads the named groups on the target. One that does not exist has no offsets. `is_shared` tells
/// the share groups from the others.
pub(super) async fn of_target<'a>(
    target: &Remote,
    names: impl Iterator<Item = &'a Name>,
    is_shared: impl Fn(&str) -> bool,
) -> Groups {
    let mut groups = Groups::default();
    let names: Vec<String> = names.map(ToString::to_string).collect();
    for name in names.iter().filter(|it| is_shared(it)) {
        groups.shared.insert(Name::from(&**name), Starts::new());
    }
    for names in names.chunks(GROUPS_MAX) {
        let request = find_coordinator::Request {
            key_type: KEY_GROUP,
            coordinator_keys: names.to_vec(),
            ..Default::default()
        };
        let found = match target.call_any(request).await {
            Ok(response) => response.coordinators,
            Err(problem) => {
                groups.fail(problem);
                break;
            }
        };
        for it in found {
            if let Some(error) = BrokerError::of(it.error_code, it.error_message) {
                let action = format!("find the coordinator of group {}", it.key);
                groups.fail(target.refusal(&action, &error));
            } else {
                groups
                    .coordinators
                    .insert(it.key.into(), NodeId(it.node_id));
            }
        }
    }
    groups.read(target, false).await;
    groups
}

async fn fetch(
    remote: &Remote,
    node: NodeId,
    groups: &[Name],
    require_stable: bool,
) -> Result<Vec<offset_fetch::GroupResult>, Error> {
    if !remote.lacks_batched_groups.get() {
        let group = |name: &Name| offset_fetch::Group {
            group_id: name.to_string(),
            topics: None,
            ..Default::default()
        };
        let request = offset_fetch::Request {
            groups: groups.iter().map(group).collect(),
            require_stable,
            ..Default::default()
        };
        let response = remote.call_on(node, Lane::Admin, (request, NAMES_VERSION_MAX));
        match response.await {
            Err(Error::Unencodable(_)) => remote.lacks_batched_groups.set(true),
            response => return Ok(response?.groups),
        }
    }
    let mut results = Vec::new();
    for group in groups {
        let request = offset_fetch::Request {
            group_id: group.to_string(),
            topics: None,
            require_stable,
            ..Default::default()
        };
        let response = remote.call_on(node, Lane::Admin, (request, SINGLE_GROUP_VERSION_MAX));
        results.push(as_batched(group, response.await?));
    }
    Ok(results)
}

fn as_batched(group: &str, response: offset_fetch::Response) -> offset_fetch::GroupResult {
    let partition = |it: offset_fetch::PartitionResult| offset_fetch::GroupPartitionResult {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
    };
    let topic = |it: offset_fetch::TopicResult| offset_fetch::GroupTopicResult {
        name: it.name,
        partitions: it.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    offset_fetch::GroupResult {
        group_id: group.to_owned(),
        topics: response.topics.into_iter().map(topic).collect(),
        error_code: response.error_code,
    }
}

/// The topics in which a commit may take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Mirrors,
    All,
}

/// Returns whether a commit was refused because the group has members.
pub(super) fn is_in_use(error: &BrokerError) -> bool {
    matches!(
        error.known(),
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup)
    )
}

/// Commits offsets for one of the target's `groups`, and returns the error of each.
pub(super) async fn commit(
    target: &Remote,
    groups: &Groups,
    group: &str,
    offsets: &[(&Place, Committed)],
    scope: Scope,
) -> Result<Vec<Option<BrokerError>>, Problem> {
    let node = groups.coordinators[group];
    if groups.shared.contains_key(group) {
        let starts: Vec<_> = offsets.iter().map(|it| (it.0, it.1.offset)).collect();
        return share_offsets::set(target, node, group, &starts, scope == Scope::Mirrors).await;
    }
    let partitions = offsets.iter().map(|(place, committed)| {
        let partition = offset_commit::Partition {
            partition_index: place.key.1,
            committed_offset: committed.offset,
            // The source's epochs mean nothing here, and would make consumers hang or replay.
            committed_leader_epoch: -1,
            committed_metadata: Some(committed.metadata.clone()),
        };
        (*place, partition)
    });
    let request = offset_commit::Request {
        group_id: group.to_owned(),
        topics: by_topic(partitions, |place, partitions| offset_commit::Topic {
            name: place.key.0.to_string(),
            topic_id: place.id,
            partitions,
        }),
        only_mirrors: scope == Scope::Mirrors,
        ..Default::default()
    };
    let topics = target.call(node, request).await?.topics.into_iter();
    let results = topics.flat_map(|it| it.partitions);
    Ok(results
        .map(|it| BrokerError::of(it.error_code, None))
        .collect())
}
