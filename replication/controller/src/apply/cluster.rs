//! Applies the records that change brokers, replicas and leaders.

use std::sync::Arc;

use types::{Incarnation, NodeId};

use crate::apply::error::ApplyError;
use crate::image::{Broker, BrokerEpoch, Image, Partition};
use crate::record::{BrokerChanged, PartitionChanged};

impl Image {
    pub(super) fn check_registration(&self, broker: &Broker) -> Result<(), ApplyError> {
        let (want, got) = (BrokerEpoch(self.next_broker_epoch), broker.epoch);
        if want != got {
            return Err(ApplyError::BrokerEpochOrder { want, got });
        }
        let next = self.next_broker_epoch.checked_add(1);
        next.map(|_| ()).ok_or(ApplyError::Exhausted)
    }

    pub(super) fn register(&mut self, node: NodeId, broker: &Arc<Broker>) {
        self.brokers.insert(node, Arc::clone(broker));
        self.next_broker_epoch += 1;
        self.note_reports();
    }

    pub(super) fn check_broker(&self, node: NodeId, epoch: BrokerEpoch) -> Result<(), ApplyError> {
        match self.broker(node) {
            None => Err(ApplyError::UnknownBroker { node }),
            Some(broker) if broker.epoch != epoch => Err(ApplyError::BrokerEpoch { node, epoch }),
            Some(_) => Ok(()),
        }
    }

    pub(super) fn change_broker(&mut self, record: &BrokerChanged) {
        let broker = self.brokers.get_mut(&record.node);
        let broker = Arc::make_mut(broker.expect("checked to be there"));
        broker.is_fenced = record.is_fenced;
        broker.is_shutting_down = record.is_shutting_down;
    }

    pub(super) fn unregister(&mut self, node: NodeId) {
        self.brokers.remove(&node);
        self.broker_configs.remove(&node);
        self.note_reports();
    }

    pub(super) fn check_partitions(&self, changes: &[PartitionChanged]) -> Result<(), ApplyError> {
        let in_order = changes.is_sorted_by(|left, right| left.id < right.id);
        if changes.is_empty() || !in_order {
            return Err(ApplyError::PartitionsOrder);
        }
        let mut next = self.next_incarnation;
        for &PartitionChanged { id, ref partition } in changes {
            let current = self.partition(id);
            let current = current.ok_or(ApplyError::UnknownPartition { id })?;
            if !epochs_follow(self, current, partition) {
                return Err(ApplyError::PartitionEpochs { id });
            }
            if !partition.check() {
                return Err(ApplyError::PartitionInconsistent { id });
            }
            next = check_incarnations(current, partition, next)?;
        }
        Ok(())
    }

    pub(super) fn change_partitions(&mut self, changes: &[PartitionChanged]) {
        for PartitionChanged { id, partition } in changes {
            let topic = self.topics.get_mut(&id.topic).expect("checked to be there");
            let current = &mut Arc::make_mut(topic).partitions[id.partition.index()];
            let added = partition.replicas.iter();
            let added = added.filter(|replica| replica.incarnation.0 >= self.next_incarnation);
            let last = added.map(|replica| replica.incarnation.0).max();
            self.next_incarnation = last.map_or(self.next_incarnation, |last| last + 1);
            self.loads.remove(current);
            self.loads.add(partition);
            current.clone_from(partition);
        }
    }
}

/// Returns whether the epochs advance correctly. The partition epoch must increase by one. The
/// leader epoch may move to the next one, and must do so if the leader changes.
fn epochs_follow(image: &Image, current: &Partition, next: &Partition) -> bool {
    let (before, after) = (current.leader_epoch.get(), next.leader_epoch.get());
    let is_new =
        before < after && image.leader_epoch_after(current.leader_epoch) == next.leader_epoch;
    let is_unchanged = before == after && current.leader == next.leader;
    let count = current.partition_epoch.0.checked_add(1);
    count == Some(next.partition_epoch.0) && (is_new || is_unchanged)
}

/// Checks that existing replicas keep their incarnations and that new replicas take consecutive
/// ones, starting at `free`. Returns the next unused incarnation.
fn check_incarnations(
    current: &Partition,
    next: &Partition,
    mut free: u64,
) -> Result<u64, ApplyError> {
    for replica in &next.replicas {
        let known = current.replica(replica.node).map(|known| known.incarnation);
        let (want, got) = (known.unwrap_or(Incarnation(free)), replica.incarnation);
        if want != got {
            return Err(ApplyError::IncarnationOrder { want, got });
        }
        if known.is_none() {
            free = free.checked_add(1).ok_or(ApplyError::Exhausted)?;
        }
    }
    Ok(free)
}
