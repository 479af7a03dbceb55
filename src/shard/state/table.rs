//! The partitions of one shard.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use types::{PartitionIndex, TopicId, TopicPartition};

use crate::partition::Partition;

/// Partitions by their ID. Tests count how many are visited, to find work that grows too fast.
#[derive(Default)]
pub(super) struct PartitionTable {
    partitions: RefCell<BTreeMap<TopicPartition, Rc<Partition>>>,
    #[cfg(test)]
    pub(super) visits: std::cell::Cell<usize>,
}

impl PartitionTable {
    pub(super) fn get(&self, id: TopicPartition) -> Option<Rc<Partition>> {
        #[cfg(test)]
        self.visits.update(|visits| visits + 1);
        self.partitions.borrow().get(&id).map(Rc::clone)
    }

    pub(super) fn all(&self) -> Vec<Rc<Partition>> {
        let partitions = self.partitions.borrow();
        #[cfg(test)]
        self.visits.update(|visits| visits + partitions.len());
        partitions.values().map(Rc::clone).collect()
    }

    pub(super) fn of_topic(&self, topic: TopicId) -> Vec<TopicPartition> {
        let partition = PartitionIndex::ZERO;
        let partitions = self.partitions.borrow();
        let from = partitions.range(TopicPartition { topic, partition }..);
        let ids = from.map(|(&id, _)| id).take_while(|id| id.topic == topic);
        let ids: Vec<TopicPartition> = ids.collect();
        #[cfg(test)]
        self.visits.update(|visits| visits + ids.len());
        ids
    }

    pub(super) fn insert(&self, partition: Rc<Partition>) {
        self.partitions
            .borrow_mut()
            .insert(partition.id(), partition);
    }

    pub(super) fn remove(&self, id: TopicPartition) -> Option<Rc<Partition>> {
        self.partitions.borrow_mut().remove(&id)
    }
}
