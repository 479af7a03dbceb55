//! Replica counts per broker.

use std::collections::BTreeMap;

use types::NodeId;

use super::partition::Partition;

/// The replica counts of one broker, across all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) replicas: usize,
    /// The number of partitions with this broker as preferred leader.
    pub(crate) leaders: usize,
}

/// The load of every broker that has a replica. The image maintains these counts so that placing a
/// partition does not have to visit all others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loads(BTreeMap<NodeId, Load>);

impl Loads {
    pub(crate) fn of(&self, node: NodeId) -> Load {
        self.0.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn replica_count(&self) -> usize {
        self.0.values().map(|load| load.replicas).sum()
    }

    pub(crate) fn add(&mut self, partition: &Partition) {
        for (index, replica) in partition.replicas.iter().enumerate() {
            let load = self.0.entry(replica.node).or_default();
            load.replicas += 1;
            load.leaders += usize::from(index == 0);
        }
    }

    /// Panics if the partition was not added before.
    pub(crate) fn remove(&mut self, partition: &Partition) {
        for (index, replica) in partition.replicas.iter().enumerate() {
            let load = self.0.get_mut(&replica.node).expect("it was added");
            load.replicas -= 1;
            load.leaders -= usize::from(index == 0);
            if load.replicas == 0 {
                self.0.remove(&replica.node);
            }
        }
    }
}
