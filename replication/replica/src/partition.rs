//! A partition as committed metadata has it.

use types::{BrokerEpoch, Incarnation, LeaderEpoch, NodeId, PartitionEpoch};

/// A broker and the epoch of its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broker {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
}

/// The point at which a replica counts a record as persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After a sync. Used by topics with durability `group` or `strict`.
    Synced,
    /// After a write to the page cache, which a power failure can undo. Used by topics with
    /// durability `os`.
    Written,
}

/// The state of a partition at some offset of the metadata log.
///
/// It changes with the partition itself, the registrations of its brokers and the topic's
/// configuration. Brokers build it only from committed records, never from a response.
#[derive(Clone, Copy, Debug)]
pub struct Partition<'a> {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The ISR size required to commit records: `min.insync.replicas`, capped at the number of
    /// replicas. The controller uses the same value.
    pub min_isr: usize,
    pub durability: Durability,
    /// The latest leader epoch that began with an unclean election, which may have lost committed
    /// records.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Whether an election may assume that the local replica has all committed records.
    pub is_electable: bool,
    pub replicas: &'a [Replica],
}

/// One replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The latest registration of the replica's broker.
    pub broker: Broker,
    /// Identifies the replica's log. It changes if the replica is removed and added again.
    pub incarnation: Incarnation,
    pub is_in_sync: bool,
    /// Whether the broker is active and its data directory is online. The controller rejects any
    /// other replica, so the leader would keep proposing it in vain.
    pub may_join: bool,
}
