//! What travels through the network, and what happens in time.

use replica::{
    Answer, Broker, BrokerEpoch, Durability, Fetch, LogPosition, Partition, PartitionEpoch,
    Proposal, Replica,
};
use types::{LeaderEpoch, NodeId};

use crate::simulation::disk::Record;
use crate::simulation::nodes::{NODES_MAX, Nodes};

/// The partition as committed. Brokers get it as a stream, and take newer versions only.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metadata {
    pub(crate) version: u64,
    pub(crate) leader: Option<usize>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: i32,
    pub(crate) in_sync: Nodes,
    pub(crate) eligible: Nodes,
    pub(crate) min_isr: usize,
    /// Registered and not fenced.
    pub(crate) alive: Nodes,
    pub(crate) broker_epochs: [i64; NODES_MAX],
}

pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId(i32::try_from(node).unwrap())
}

pub(crate) fn index(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap()
}

impl Metadata {
    /// Hands the partition to `use_it` as the machines take it.
    pub(crate) fn with_partition<T>(
        &self,
        count: usize,
        durability: Durability,
        use_it: impl FnOnce(&Partition<'_>) -> T,
    ) -> T {
        let replica = |node| Replica {
            broker: self.broker(node),
            incarnation: types::Incarnation(0),
            is_in_sync: self.in_sync.has(node),
            may_join: self.alive.has(node),
        };
        let replicas: [Replica; NODES_MAX] = std::array::from_fn(replica);
        use_it(&Partition {
            leader: self.leader.map(node_id),
            leader_epoch: self.leader_epoch,
            partition_epoch: PartitionEpoch(self.partition_epoch),
            min_isr: self.min_isr,
            durability,
            unclean_epoch: None,
            // No log is ever emptied here.
            is_electable: true,
            replicas: &replicas[..count],
        })
    }

    pub(crate) fn broker(&self, node: usize) -> Broker {
        Broker {
            node: node_id(node),
            epoch: BrokerEpoch(self.broker_epochs[node]),
        }
    }
}

/// What a broker says of itself when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) directory: u64,
    pub(crate) incarnation: u64,
    /// The broker epoch that this registration ends.
    pub(crate) replaces: i64,
    pub(crate) keeps_place: bool,
}

/// A fetch on its connection: the answer reaches the process that asked, or none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    pub(crate) by: Broker,
    pub(crate) life: u64,
    pub(crate) fetch: Fetch,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Produce {
        value: u64,
    },
    Produced {
        value: u64,
    },
    Fetch(Asked),
    Fetched {
        asked: Asked,
        answer: Answer,
        records: Vec<Record>,
    },
    FetchRefused(Asked),
    Register(Registration),
    RegisterRefused {
        refused: Registration,
        current: i64,
    },
    Registered {
        accepted: Registration,
        metadata: Metadata,
    },
    Heartbeat {
        broker_epoch: i64,
        leader_epoch: Option<LeaderEpoch>,
        log: LogPosition,
    },
    StaleBrokerEpoch {
        broker_epoch: i64,
    },
    Alter(Proposal),
    Committed(Metadata),
}

pub(crate) enum Event {
    Deliver {
        from: usize,
        to: usize,
        message: Box<Message>,
    },
    /// A deadline of a broker has come.
    Wake {
        node: usize,
        life: u64,
    },
    /// A broker's journal has synced its first `count` entries; the log ended at `end` then.
    Synced {
        node: usize,
        life: u64,
        count: usize,
        end: usize,
        truncations: u64,
    },
    /// A log was cut or begun anew, durably.
    Reshaped {
        node: usize,
        life: u64,
    },
    Start {
        node: usize,
        life: u64,
    },
    /// A broker has read its disk.
    Recovered {
        node: usize,
        life: u64,
    },
    /// Somebody edits a broker's configuration file.
    MinimumInFile {
        node: usize,
        min_isr: usize,
    },
    Produce,
    Fence,
    Trouble,
    RackPowerFails,
    Heal,
}
