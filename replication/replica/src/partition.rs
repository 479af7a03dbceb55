//! A partition as committed metadata has it.

use types::{BrokerEpoch, Incarnation, LeaderEpoch, NodeId, PartitionEpoch};

/// A broker in one of its registrations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broker {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
}

/// What an acknowledged record has survived on every in-sync replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A sync: topics of durability `group` and `strict`.
    Synced,
    /// A write to the page cache, which a power failure may take back: `os`.
    Written,
}

/// One partition after some record of the metadata log.
///
/// It changes with the partition, with a registration of one of its replicas, and with the topic's
/// configuration. Brokers take it from committed records only, never from an answer.
#[derive(Clone, Copy, Debug)]
pub struct Partition<'a> {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// How large the in-sync set must be for records to be committed. That is `min.insync.replicas`,
    /// or fewer where the partition has fewer replicas; the controller counts with the same number.
    pub min_isr: usize,
    pub durability: Durability,
    /// The last leader epoch that began with an unclean election: committed records may be missing
    /// since.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Whether an election may count on the replica of this node to have every committed record.
    pub is_electable: bool,
    pub replicas: &'a [Replica],
}

/// One replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its broker as registered last.
    pub broker: Broker,
    /// Identifies its log. A replica that is removed and added again has another one.
    pub incarnation: Incarnation,
    pub is_in_sync: bool,
    /// Its broker is active and its data directory online. The controller refuses others, and a leader
    /// that proposed them would do so again and again.
    pub may_join: bool,
}
