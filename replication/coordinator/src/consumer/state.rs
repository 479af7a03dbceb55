//! The latest record of each key of a group, and indexes derived from them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::TopicPartition;

use crate::catalog::CatalogChange;
use crate::record::{
    ConsumerRecord, CurrentAssignment, GroupEpoch, Matches, MemberState, Partitions, Subscription,
    TargetEpoch, TopicNames, text_bytes,
};
use crate::response::GroupState;
use crate::text::{InstanceId, MemberId, Text};

/// The state of a group that uses the consumer protocol.
///
/// Compaction leaves records in an order in which two members can briefly have the same partition
/// or instance ID. The indexes therefore count, and do not depend on the order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerState {
    pub(crate) epoch: Option<GroupEpoch>,
    pub(crate) target_epoch: Option<TargetEpoch>,
    pub(crate) members: BTreeMap<MemberId, Arc<Subscription>>,
    pub(crate) targets: BTreeMap<MemberId, Arc<Partitions>>,
    pub(crate) currents: BTreeMap<MemberId, Arc<CurrentAssignment>>,
    pub(crate) patterns: BTreeMap<Text, Arc<Matches>>,
    /// The number of owners of each partition, including those that are revoking it.
    owners: BTreeMap<TopicPartition, usize>,
    /// The number of members that have each list of topics. They share its memory.
    lists: BTreeMap<List, usize>,
    /// The number of members that have each pattern.
    pub(crate) patterns_in_use: BTreeMap<Text, usize>,
    /// The number of lists and patterns that name each topic.
    topics: BTreeMap<Text, usize>,
    instances: BTreeSet<(InstanceId, MemberId)>,
    size_bytes: usize,
    matches_bytes: usize,
}

/// A list of topics that compares to itself in constant time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct List(TopicNames);

impl Ord for List {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for List {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl ConsumerState {
    pub fn group_epoch(&self) -> i32 {
        self.epoch.map_or(0, |it| it.epoch)
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(0, |it| it.epoch)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Returns whether every key has been deleted.
    pub(crate) fn is_deleted(&self) -> bool {
        self.epoch.is_none() && self.target_epoch.is_none() && self.size_bytes == 0
    }

    pub(crate) fn state(&self) -> GroupState {
        let epoch = self.assignment_epoch();
        let is_done =
            |it: &Arc<CurrentAssignment>| it.state == MemberState::Stable && it.epoch == epoch;
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.group_epoch() > epoch {
            GroupState::Assigning
        } else if self.currents.values().all(is_done) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    pub(crate) fn is_owned(&self, partition: &TopicPartition) -> bool {
        self.owners.contains_key(partition)
    }

    /// Returns the part of [`Self::size_bytes`] that the topics of patterns take.
    pub(crate) fn matches_bytes(&self) -> usize {
        self.matches_bytes
    }

    /// Returns an equal list that a member already has.
    pub(crate) fn shared_list(&self, list: &TopicNames) -> Option<&TopicNames> {
        let found = self.lists.get_key_value(&List(Arc::clone(list)));
        found.map(|(shared, _)| &shared.0)
    }

    /// Returns the memory of a member's list, or 0 if others share it.
    pub(crate) fn unshared_bytes(&self, list: &TopicNames) -> usize {
        match self.lists.get(&List(Arc::clone(list))) {
            Some(1) => text_bytes(list.iter()),
            _ => 0,
        }
    }

    pub(crate) fn is_affected_by(&self, change: &CatalogChange) -> bool {
        match change {
            CatalogChange::Topics(names) if self.patterns_in_use.is_empty() => {
                names.iter().any(|it| self.is_subscribed_to(it.as_str()))
            }
            _ => !self.members.is_empty(),
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    pub(crate) fn member_named(&self, instance: &InstanceId) -> Option<&MemberId> {
        let start = (instance.clone(), MemberId::default());
        let (found, member) = self.instances.range(start..).next()?;
        (found == instance).then_some(member)
    }

    pub(crate) fn current(&self, member: &MemberId) -> Arc<CurrentAssignment> {
        self.currents.get(member).cloned().unwrap_or_default()
    }

    /// Returns one record for each live key.
    pub(crate) fn records(&self) -> Vec<ConsumerRecord> {
        fn each<K: Clone, V: Clone>(
            map: &BTreeMap<K, V>,
            record: fn(K, Option<V>) -> ConsumerRecord,
        ) -> impl Iterator<Item = ConsumerRecord> {
            (map.iter()).map(move |(key, value)| record(key.clone(), Some(value.clone())))
        }
        let epoch = self.epoch.map(|it| ConsumerRecord::Epoch(Some(it)));
        each(&self.members, ConsumerRecord::Member)
            .chain(each(&self.patterns, ConsumerRecord::Pattern))
            .chain(epoch)
            .chain(each(&self.targets, ConsumerRecord::Target))
            .chain((self.target_epoch).map(|it| ConsumerRecord::TargetEpoch(Some(it))))
            .chain(each(&self.currents, ConsumerRecord::Current))
            .collect()
    }

    /// Applies a record. Any record is valid in any state.
    pub(crate) fn apply(&mut self, record: &ConsumerRecord) {
        let mut record = record.clone();
        if let ConsumerRecord::Member(_, Some(member)) = &mut record
            && let Some(shared) = self.shared_list(&member.topics)
            && !Arc::ptr_eq(shared, &member.topics)
        {
            Arc::make_mut(member).topics = Arc::clone(shared);
        }
        let replaced = match record.clone() {
            ConsumerRecord::Epoch(epoch) => return self.epoch = epoch,
            ConsumerRecord::TargetEpoch(epoch) => return self.target_epoch = epoch,
            ConsumerRecord::Member(id, value) => {
                ConsumerRecord::Member(id.clone(), put(&mut self.members, id, value))
            }
            ConsumerRecord::Target(id, value) => {
                ConsumerRecord::Target(id.clone(), put(&mut self.targets, id, value))
            }
            ConsumerRecord::Current(id, value) => {
                ConsumerRecord::Current(id.clone(), put(&mut self.currents, id, value))
            }
            ConsumerRecord::Pattern(text, value) => {
                ConsumerRecord::Pattern(text.clone(), put(&mut self.patterns, text, value))
            }
        };
        self.size_bytes = self.size_bytes + record.size_bytes() - replaced.size_bytes();
        self.index(&replaced, -1);
        self.index(&record, 1);
    }

    fn index(&mut self, record: &ConsumerRecord, change: isize) {
        match record {
            ConsumerRecord::Member(id, Some(member)) => {
                let before = self.lists.len();
                count(&mut self.lists, [&List(Arc::clone(&member.topics))], change);
                if self.lists.len() != before {
                    count(&mut self.topics, member.topics.iter(), change);
                    resize(
                        &mut self.size_bytes,
                        text_bytes(member.topics.iter()),
                        change,
                    );
                }
                count(&mut self.patterns_in_use, &member.pattern, change);
                if let Some(instance) = &member.instance {
                    let entry = (instance.clone(), id.clone());
                    if change > 0 {
                        self.instances.insert(entry);
                    } else {
                        self.instances.remove(&entry);
                    }
                }
            }
            ConsumerRecord::Current(_, Some(current)) => {
                count(&mut self.owners, current.assigned.keys(), change);
                count(&mut self.owners, current.revoking.keys(), change);
            }
            ConsumerRecord::Pattern(_, Some(it)) => {
                count(&mut self.topics, &it.topics, change);
                resize(&mut self.matches_bytes, text_bytes(&it.topics), change);
            }
            _ => {}
        }
    }
}

fn resize(total: &mut usize, size: usize, change: isize) {
    *total = if change > 0 {
        *total + size
    } else {
        *total - size
    };
}

fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn count<'a, K: Ord + Clone + 'a>(
    counts: &mut BTreeMap<K, usize>,
    keys: impl IntoIterator<Item = &'a K>,
    change: isize,
) {
    for key in keys {
        let count = counts.entry(key.clone()).or_default();
        *count = count.checked_add_signed(change).expect("keys are counted");
        if *count == 0 {
            counts.remove(key);
        }
    }
}
