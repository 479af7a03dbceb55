//! The simulation's network messages, events and node sets.

use replica::{
    Broker, BrokerEpoch, Durability, Fetch, FetchResponse, LogPosition, Partition, PartitionEpoch,
    Proposal, Replica,
};
use types::{LeaderEpoch, NodeId, Offset};

use crate::simulation::disk::Record;

/// The committed state of the partition. Brokers ignore any version that is not newer than theirs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metadata {
    pub(crate) version: u64,
    pub(crate) leader: Option<usize>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: i32,
    pub(crate) in_sync: Nodes,
    pub(crate) eligible: Nodes,
    pub(crate) min_isr: usize,
    /// The brokers that are registered and not fenced.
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
    /// Converts the metadata to a [`Partition`] and passes it to `use_it`.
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
            is_leaving: false,
            latency: replica::PeerLatency::default(),
        };
        let replicas: [Replica; NODES_MAX] = std::array::from_fn(replica);
        use_it(&Partition {
            leader: self.leader.map(node_id),
            leader_epoch: self.leader_epoch,
            partition_epoch: PartitionEpoch(self.partition_epoch),
            min_isr: self.min_isr,
            durability,
            unclean_epoch: None,
            // This keeps followers from restarting an empty log at a lower offset.
            is_electable: true,
            is_eligible: true,
            tier: None,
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

/// A broker's registration request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) directory: u64,
    pub(crate) incarnation: u64,
    /// The broker epoch that this registration supersedes.
    pub(crate) replaces: i64,
    pub(crate) is_intact: bool,
}

/// A fetch and its sender. As on a real connection, only the sending process can receive the
/// response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentFetch {
    pub(crate) by: Broker,
    pub(crate) generation: u64,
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
    Fetch(SentFetch),
    Fetched {
        sent: SentFetch,
        response: FetchResponse,
        records: Vec<Record>,
    },
    /// A new high watermark for a fetch that stays parked.
    HighWatermark(SentFetch, Offset),
    FetchRefused(SentFetch),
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
    /// A broker's timer fires.
    Wake {
        node: usize,
        generation: u64,
    },
    /// A broker's journal has synced its first `count` entries. `end` is the log end offset when
    /// the sync began.
    Synced {
        node: usize,
        generation: u64,
        count: usize,
        end: usize,
        truncations: u64,
    },
    /// A truncation or restart has become durable.
    Truncated {
        node: usize,
        generation: u64,
    },
    Start {
        node: usize,
        generation: u64,
    },
    /// A broker has finished log recovery.
    Recovered {
        node: usize,
        generation: u64,
    },
    /// An operator edits a broker's config file.
    MinimumInFile {
        node: usize,
        min_isr: usize,
    },
    Produce,
    Fence,
    InjectedFault,
    RackPowerFails,
    Heal,
}

/// The maximum number of brokers.
pub(crate) const NODES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nodes(u8);

impl Nodes {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn first(count: usize) -> Self {
        (0..count).fold(Self::NONE, Self::with)
    }

    pub(crate) fn one(node: usize) -> Self {
        Self::NONE.with(node)
    }

    pub(crate) fn with(self, node: usize) -> Self {
        Self(self.0 | 1 << node)
    }

    pub(crate) fn or(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(crate) fn and(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(crate) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(crate) fn has(self, node: usize) -> bool {
        self.0 >> node & 1 == 1
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn count(self) -> usize {
        usize::try_from(self.0.count_ones()).unwrap()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..NODES_MAX).filter(move |&node| self.has(node))
    }
}
