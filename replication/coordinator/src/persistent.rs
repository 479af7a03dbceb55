//! The persistent state, which consists of the latest record for each key. Only `apply` changes it.
//!
//! Replaying the log therefore always restores the same state, even after compaction has removed
//! older records and tombstones.

use std::collections::BTreeMap;
use std::ops::Bound;

use types::{PartitionIndex, TopicName};

use crate::mutants::{self, Mutant};
use crate::record::{CommittedOffset, GroupMetadata, Record};
use crate::text::GroupId;

/// The committed offsets of one group.
pub type Offsets = BTreeMap<TopicName, BTreeMap<PartitionIndex, CommittedOffset>>;

/// The persistent state of one group.
///
/// Invariant: the group has metadata or offsets. Otherwise the log would contain only tombstones
/// for it, and replay could not restore it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersistentGroup {
    /// The last generation, or `None` for a simple group, which has only offsets.
    pub metadata: Option<GroupMetadata>,
    pub offsets: Offsets,
}

impl PersistentGroup {
    pub fn offset_count(&self) -> usize {
        self.offsets.values().map(BTreeMap::len).sum()
    }

    /// Returns the total weight of the group's offsets.
    fn weight(&self) -> usize {
        let partitions = self.offsets.values().flat_map(BTreeMap::values);
        partitions.map(CommittedOffset::weight).sum()
    }

    pub fn offset(&self, topic: &TopicName, partition: PartitionIndex) -> Option<&CommittedOffset> {
        self.offsets.get(topic)?.get(&partition)
    }
}

/// The persistent state of all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersistentState {
    groups: BTreeMap<GroupId, PersistentGroup>,
    weight: usize,
}

impl PersistentState {
    pub fn group(&self, id: &GroupId) -> Option<&PersistentGroup> {
        self.groups.get(id)
    }

    /// Returns all groups, sorted by ID.
    pub fn groups(&self) -> impl Iterator<Item = (&GroupId, &PersistentGroup)> {
        self.groups.iter()
    }

    /// Returns the group that follows `id`, or the first group if `id` is `None`.
    pub(crate) fn group_after(&self, id: Option<&GroupId>) -> Option<&GroupId> {
        let start = id.map_or(Bound::Unbounded, Bound::Excluded);
        let mut groups = self.groups.range::<GroupId, _>((start, Bound::Unbounded));
        groups.next().map(|(id, _)| id)
    }

    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns the number of offsets in all groups.
    pub fn offset_count(&self) -> usize {
        self.groups
            .values()
            .map(PersistentGroup::offset_count)
            .sum()
    }

    /// Returns the total weight of all offsets, which is limited by `Settings::offsets_max`.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    /// Returns one record per live key. Applying these records reproduces the state.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        self.groups.iter().flat_map(|(id, group)| {
            let metadata = group.metadata.iter().map(|value| Record::Group {
                group: id.clone(),
                value: Some(value.clone()),
            });
            let topics = group.offsets.iter();
            let offsets = topics.flat_map(|(topic, partitions)| {
                partitions.iter().map(|(&partition, value)| Record::Offset {
                    group: id.clone(),
                    topic: topic.clone(),
                    partition,
                    value: Some(value.clone()),
                })
            });
            metadata.chain(offsets)
        })
    }

    /// Applies a durable record. Any record is valid in any state.
    pub(crate) fn apply(&mut self, record: Record) {
        match record {
            Record::Offset {
                group,
                topic,
                partition,
                value: Some(value),
            } => {
                let topics = &mut self.groups.entry(group).or_default().offsets;
                let partitions = topics.entry(topic).or_default();
                self.weight += value.weight();
                if let Some(before) = partitions.insert(partition, value) {
                    self.weight -= before.weight();
                }
            }
            Record::Offset {
                group,
                topic,
                partition,
                value: None,
            } => self.remove_offset(&group, &topic, partition),
            Record::Group {
                group,
                value: Some(value),
            } => self.groups.entry(group).or_default().metadata = Some(value),
            Record::Group { group, value: None } => self.remove_metadata(&group),
        }
    }

    fn remove_offset(&mut self, id: &GroupId, topic: &TopicName, partition: PartitionIndex) {
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let Some(partitions) = group.offsets.get_mut(topic) else {
            return;
        };
        if let Some(before) = partitions.remove(&partition) {
            self.weight -= before.weight();
        }
        if partitions.is_empty() {
            group.offsets.remove(topic);
        }
        if !mutants::is_on(Mutant::GroupWithoutRecord) {
            self.drop_if_empty(id);
        }
    }

    /// Removes the group's metadata. If offsets remain, it becomes a simple group.
    fn remove_metadata(&mut self, id: &GroupId) {
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        group.metadata = None;
        self.drop_if_empty(id);
    }

    fn drop_if_empty(&mut self, id: &GroupId) {
        let group = self.groups.get(id);
        if group.is_some_and(|group| group.metadata.is_none() && group.offsets.is_empty()) {
            self.groups.remove(id);
        }
    }

    /// Inserts a group from a snapshot. Returns `false` if the ID is a duplicate.
    pub(crate) fn restore(&mut self, id: &GroupId, group: PersistentGroup) -> bool {
        self.weight += group.weight();
        let is_new = self.groups.insert(id.clone(), group).is_none();
        self.drop_if_empty(id);
        is_new
    }
}
