//! Offsets that were committed in a transaction that is still open.

use std::collections::BTreeMap;

use types::{PartitionIndex, ProducerId, TopicName, TransactionResult};

use crate::record::CommittedOffset;

type Key = (TopicName, PartitionIndex);

/// The pending offsets of one group.
///
/// The committed record that is latest in the log wins, as it does after compaction. Each
/// partition's offsets are therefore kept in log order, and are dropped once a later one counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingOffsets {
    partitions: BTreeMap<Key, Vec<(ProducerId, CommittedOffset)>>,
    weight: usize,
}

impl PendingOffsets {
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub fn contains(&self, topic: &TopicName, partition: PartitionIndex) -> bool {
        !self.is_empty() && self.partitions.contains_key(&(topic.clone(), partition))
    }

    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    /// Returns the latest pending offset of each partition.
    pub(crate) fn latest(&self) -> impl Iterator<Item = (&Key, &CommittedOffset)> {
        let partitions = self.partitions.iter();
        partitions.filter_map(|(key, offsets)| Some((key, &offsets.last()?.1)))
    }

    pub(crate) fn add(&mut self, producer: ProducerId, key: Key, offset: CommittedOffset) {
        let offsets = self.partitions.entry(key).or_default();
        if let Some(index) = offsets.iter().position(|(id, _)| *id == producer) {
            self.weight -= offsets.remove(index).1.weight();
        }
        self.weight += offset.weight();
        offsets.push((producer, offset));
    }

    /// Drops a partition's pending offsets, because a later record has superseded them.
    pub(crate) fn remove(&mut self, topic: &TopicName, partition: PartitionIndex) {
        let removed = self.partitions.remove(&(topic.clone(), partition));
        for (_, offset) in removed.into_iter().flatten() {
            self.weight -= offset.weight();
        }
    }

    /// Ends a producer's transaction, and returns the offsets that it commits.
    pub(crate) fn end(
        &mut self,
        producer: ProducerId,
        result: TransactionResult,
    ) -> Vec<(Key, CommittedOffset)> {
        let mut committed = Vec::new();
        self.partitions.retain(|key, offsets| {
            if let Some(index) = offsets.iter().position(|(id, _)| *id == producer) {
                let (_, offset) = offsets.remove(index);
                self.weight -= offset.weight();
                if result == TransactionResult::Commit {
                    let earlier = offsets.drain(..index);
                    self.weight -= earlier.map(|(_, it)| it.weight()).sum::<usize>();
                    committed.push((key.clone(), offset));
                }
            }
            !offsets.is_empty()
        });
        committed
    }
}
