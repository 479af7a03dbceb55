//! The persistent state, which consists of the latest record for each key. Only `apply` changes it.
//!
//! Replaying the log therefore always restores the same state, even after compaction has removed
//! older records and tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use types::{PartitionIndex, ProducerId, TopicName, TopicPartition, TransactionResult};

use crate::consumer::ConsumerState;
use crate::mutants::{self, Mutant};
use crate::pending::PendingOffsets;
use crate::record::{CommittedOffset, GroupMetadata, Offsets, Record, ShareRecord};
use crate::settings::GroupType;
use crate::share_state::ShareState;
use crate::text::GroupId;

/// The persistent state of one group.
///
/// Invariant: at least one field is not empty. Otherwise the log would contain only tombstones
/// for it, and replay could not restore it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersistentGroup {
    /// The last generation, or `None` for a simple group, which has only offsets.
    pub metadata: Option<GroupMetadata>,
    /// Set instead of `metadata` if the group uses the consumer protocol.
    pub consumer: Option<Box<ConsumerState>>,
    /// Set for a share group. The other fields then have at most the results of earlier writes
    /// that were in flight or were reported as failed.
    pub share: Option<Box<ShareState>>,
    pub offsets: Offsets,
    pub pending: PendingOffsets,
}

impl PersistentGroup {
    /// Returns whether the group would vanish if its open transactions aborted.
    pub(crate) fn is_provisional(&self) -> bool {
        self.metadata.is_none() && self.membership().is_none() && self.offsets.is_empty()
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match (&self.share, &self.consumer) {
            (Some(_), _) => GroupType::Share,
            (None, Some(_)) => GroupType::Consumer,
            (None, None) => GroupType::Classic,
        }
    }

    /// Returns the members and their assignments, unless the group is classic.
    pub(crate) fn membership(&self) -> Option<&ConsumerState> {
        let of_share = self.share.as_ref().map(|it| &it.membership);
        of_share.or(self.consumer.as_deref())
    }

    pub fn offset_count(&self) -> usize {
        self.offsets.values().map(BTreeMap::len).sum()
    }

    /// Returns the total weight of the group's offsets.
    pub(crate) fn weight(&self) -> usize {
        let partitions = self.offsets.values().flat_map(BTreeMap::values);
        partitions.map(CommittedOffset::weight).sum()
    }

    /// Returns the group's part of [`PersistentState::weight`].
    pub(crate) fn total_weight(&self) -> usize {
        self.weight() + self.pending.weight() + self.share.as_ref().map_or(0, |it| it.weight())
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
    /// The groups in which each open transaction has committed offsets.
    transactions: BTreeMap<ProducerId, BTreeSet<GroupId>>,
    /// The share-partitions whose snapshots have dead letters.
    marked: BTreeSet<(GroupId, TopicPartition)>,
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

    /// Returns the share-partitions in which records wait for their copy in a dead-letter topic.
    pub fn with_dead_letters(&self) -> &BTreeSet<(GroupId, TopicPartition)> {
        &self.marked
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

    /// Returns one record per live key. Applying these records reproduces the state, except for
    /// pending offsets.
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
            let consumer = group.consumer.iter().flat_map(|it| it.records());
            let consumer = consumer.map(|record| Record::Consumer {
                group: id.clone(),
                record,
            });
            let share = group.share.iter().flat_map(|it| it.records());
            let share = share.map(|record| Record::Share {
                group: id.clone(),
                record,
            });
            metadata.chain(consumer).chain(share).chain(offsets)
        })
    }

    /// Applies a durable record. Any record is valid in any state.
    pub(crate) fn apply(&mut self, record: Record) {
        if let Record::Offset {
            group,
            topic,
            partition,
            value,
        } = &record
            && !self.transactions.is_empty()
            && !(value.is_some() && mutants::is_on(Mutant::PendingOffsetWins))
            && let Some(known) = self.groups.get_mut(group)
        {
            self.weight -= known.pending.weight();
            known.pending.remove(topic, *partition);
            self.weight += known.pending.weight();
            self.drop_if_empty(group);
        }
        self.store(record);
    }

    /// Applies a record of an open transaction. Only offsets are written in transactions.
    pub(crate) fn apply_pending(&mut self, producer: ProducerId, record: Record) {
        if let Record::Offset {
            group,
            topic,
            partition,
            value: Some(value),
        } = record
        {
            self.transactions
                .entry(producer)
                .or_default()
                .insert(group.clone());
            let pending = &mut self.groups.entry(group).or_default().pending;
            self.weight -= pending.weight();
            pending.add(producer, (topic, partition), value);
            self.weight += pending.weight();
        }
    }

    /// Applies a transaction marker, and returns the groups that it concerns.
    pub(crate) fn end_transaction(
        &mut self,
        producer: ProducerId,
        result: TransactionResult,
    ) -> BTreeSet<GroupId> {
        let ids = self.transactions.remove(&producer).unwrap_or_default();
        for id in &ids {
            let Some(group) = self.groups.get_mut(id) else {
                continue;
            };
            self.weight -= group.pending.weight();
            let committed = group.pending.end(producer, result);
            self.weight += group.pending.weight();
            for ((topic, partition), value) in committed {
                let (group, value) = (id.clone(), Some(value));
                self.store(Record::Offset {
                    group,
                    topic,
                    partition,
                    value,
                });
            }
            self.drop_if_empty(id);
        }
        ids
    }

    fn store(&mut self, record: Record) {
        match record {
            Record::Consumer { group, record } => {
                let consumer = &mut self.groups.entry(group.clone()).or_default().consumer;
                consumer.get_or_insert_default().apply(&record);
                consumer.take_if(|state| state.is_deleted());
                self.drop_if_empty(&group);
            }
            Record::Share { group, record } => {
                self.note_dead_letters(&group, &record);
                let share = &mut self.groups.entry(group.clone()).or_default().share;
                let state = share.get_or_insert_default();
                self.weight -= state.weight();
                state.apply(record);
                self.weight += state.weight();
                share.take_if(|state| state.is_deleted());
                self.drop_if_empty(&group);
            }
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

    fn note_dead_letters(&mut self, group: &GroupId, record: &ShareRecord) {
        match record {
            ShareRecord::Partition(id, Some(it)) if it.snapshot.has_dead_letters() => {
                self.marked.insert((group.clone(), *id));
            }
            ShareRecord::Partition(id, _) if !self.marked.is_empty() => {
                self.marked.remove(&(group.clone(), *id));
            }
            _ => {}
        }
    }

    fn drop_if_empty(&mut self, id: &GroupId) {
        let group = self.groups.get(id);
        if group.is_some_and(|group| group.is_provisional() && group.pending.is_empty()) {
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
