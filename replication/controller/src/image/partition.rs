//! Partitions, their replicas and their leaders.

use types::limits::BROKERS_MAX;
use types::{Incarnation, LeaderEpoch, NodeId, PartitionEpoch};

/// The default replication factor in a cluster with enough brokers.
pub(super) const DEFAULT_REPLICAS: usize = 3;

/// A topic's `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinIsr {
    Fixed(usize),
    /// Two with at least three replicas. With fewer it is one, so that a broker can restart.
    Default,
}

impl MinIsr {
    /// Returns the value for a partition with this many replicas, which a fixed one may exceed.
    pub fn with_replicas(self, replicas: usize) -> usize {
        match self {
            Self::Fixed(count) => count,
            Self::Default if replicas >= DEFAULT_REPLICAS => 2,
            Self::Default => 1,
        }
    }
}

/// The completeness of a replica's log, ordered from least to most complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// The replica may lack committed records.
    OutOfSync,
    /// The replica was in sync or eligible before it may have lost data, and the ISR has been below
    /// `min.insync.replicas` ever since. This is Kafka's last known ELR.
    LastKnownEligible,
    /// The replica left the ISR when that fell below `min.insync.replicas`, so nothing has been
    /// committed without it (KIP-966).
    Eligible,
    /// The replica has every committed record, and nothing is committed without it.
    InSync,
}

/// A replica's role in an ongoing reassignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reassignment {
    /// The replica is new and may still be catching up.
    Adding,
    /// The replica is removed once all target replicas are in sync.
    Removing,
}

/// One broker's copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub node: NodeId,
    /// Identifies the replica's log on that broker. Every new assignment gets a new incarnation.
    pub incarnation: Incarnation,
    pub state: ReplicaState,
    /// Whether the replica's data directory is offline. Only a new registration of the broker
    /// clears this.
    pub is_offline: bool,
    pub reassignment: Option<Reassignment>,
}

impl Replica {
    /// Creates an out-of-sync replica for a broker that has no data of the partition yet.
    pub(crate) fn placed(node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            node,
            incarnation,
            state: ReplicaState::OutOfSync,
            is_offline: false,
            reassignment: None,
        }
    }
}

/// The replicas and leadership of a partition.
///
/// `check` verifies these invariants:
/// 1. There is at least one replica, and no broker has two. A reassignment neither adds nor removes
///    all of them.
/// 2. There is a leader if and only if the ISR is not empty, and the leader is in the ISR.
/// 3. No in-sync replica is offline.
/// 4. `unclean_epoch` is at most `leader_epoch`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The broker that accepts writes, or `None` if the partition is offline.
    pub leader: Option<NodeId>,
    /// Increases whenever the leader changes, including to `None`.
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The last epoch that began with an unclean election, or with the restore of a sole replica.
    /// Records of earlier epochs may be missing on the leader, even if they were committed.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The replicas, with the preferred leader first.
    pub replicas: Vec<Replica>,
}

impl Partition {
    /// Creates a partition whose replicas are all in sync and whose first replica leads. Returns
    /// `None` if `nodes` is empty.
    pub(crate) fn created(
        first: Incarnation,
        leader_epoch: LeaderEpoch,
        nodes: &[NodeId],
    ) -> Option<Self> {
        let &leader = nodes.first()?;
        let replicas = nodes
            .iter()
            .zip(first.0..)
            .map(|(&node, incarnation)| Replica {
                state: ReplicaState::InSync,
                ..Replica::placed(node, Incarnation(incarnation))
            });
        Some(Self {
            leader: Some(leader),
            leader_epoch,
            partition_epoch: PartitionEpoch(0),
            unclean_epoch: None,
            replicas: replicas.collect(),
        })
    }

    /// Returns the replica on the given broker.
    pub fn replica(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node == node)
    }

    /// Returns the brokers whose replicas are in the given state, in assignment order.
    pub fn in_state(&self, state: ReplicaState) -> impl Iterator<Item = NodeId> {
        let replicas = self.replicas.iter();
        replicas
            .filter(move |replica| replica.state == state)
            .map(|replica| replica.node)
    }

    pub fn isr(&self) -> impl Iterator<Item = NodeId> {
        self.in_state(ReplicaState::InSync)
    }

    /// Returns the brokers that the ongoing reassignment is adding or removing, as selected by the
    /// argument.
    pub fn reassigned(&self, reassignment: Reassignment) -> impl Iterator<Item = NodeId> {
        let replicas = self.replicas.iter();
        replicas
            .filter(move |replica| replica.reassignment == Some(reassignment))
            .map(|replica| replica.node)
    }

    pub fn is_being_reassigned(&self) -> bool {
        let mut replicas = self.replicas.iter();
        replicas.any(|replica| replica.reassignment.is_some())
    }

    /// Returns the ISR size required to commit records. This is the `configured` value of
    /// `min.insync.replicas`, capped at the replica count both before and after an ongoing
    /// reassignment.
    pub fn min_isr(&self, configured: MinIsr) -> usize {
        let adding = self.reassigned(Reassignment::Adding).count();
        let removing = self.reassigned(Reassignment::Removing).count();
        let replicas = self.replicas.len() - adding.max(removing);
        configured.with_replicas(replicas).min(replicas)
    }

    /// Returns whether the invariants hold.
    pub(crate) fn check(&self) -> bool {
        let mut nodes: Vec<NodeId> = self.replicas.iter().map(|replica| replica.node).collect();
        nodes.sort_unstable();
        let without = |kind| {
            let mut replicas = self.replicas.iter();
            replicas.any(|replica| replica.reassignment != Some(kind))
        };
        let led = match self.leader {
            Some(leader) => self.isr().any(|node| node == leader),
            None => self.isr().next().is_none(),
        };
        let reachable = self
            .replicas
            .iter()
            .all(|replica| replica.state != ReplicaState::InSync || !replica.is_offline);
        nodes.len() <= BROKERS_MAX
            && nodes.is_sorted_by(|left, right| left < right)
            && without(Reassignment::Adding)
            && without(Reassignment::Removing)
            && led
            && reachable
            && self
                .unclean_epoch
                .is_none_or(|epoch| epoch <= self.leader_epoch)
    }
}
