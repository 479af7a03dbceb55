//! Partitions: who holds them, who leads them, who could.

use types::limits::BROKERS_MAX;
use types::{Incarnation, LeaderEpoch, NodeId, PartitionEpoch};

/// What a replica is known to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// It may lack committed records.
    OutOfSync,
    /// It was in sync or eligible when it lost data, and the in-sync set has been below
    /// `min.insync.replicas` since: Kafka's last known ELR.
    LastKnownEligible,
    /// It left the in-sync set while that was below `min.insync.replicas`, so nothing has been
    /// committed without it (KIP-966).
    Eligible,
    /// It holds every committed record, and nothing is committed without it.
    InSync,
}

/// What a reassignment under way does with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reassignment {
    /// It is being copied to its broker.
    Adding,
    /// It goes once the replicas that stay are in sync.
    Removing,
}

/// One copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub node: NodeId,
    /// Names its log on that broker; new at every placement.
    pub incarnation: Incarnation,
    pub state: ReplicaState,
    /// Whether its data directory is offline; only a new registration of its broker ends that.
    pub is_offline: bool,
    pub reassignment: Option<Reassignment>,
}

impl Replica {
    /// Makes a replica on a broker that has nothing of the partition yet.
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

/// One partition.
///
/// Invariants, which `check` verifies:
/// 1. It has replicas, no broker twice; a reassignment neither adds nor removes all of them.
/// 2. It has a leader exactly if a replica is in sync, and the leader is one of those.
/// 3. A replica in sync is not offline.
/// 4. No epoch began after the present one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The broker that takes writes; `None`: the partition is offline.
    pub leader: Option<NodeId>,
    /// Higher after each change of leader, and when there is none any more.
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The last epoch whose leader was neither in sync nor eligible: what other replicas have of
    /// earlier epochs may have been lost, though it was committed.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The preferred leader first.
    pub replicas: Vec<Replica>,
}

impl Partition {
    /// Makes a new partition: the first replica leads, all are in sync.
    ///
    /// Returns `None` if there are no replicas.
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

    /// Finds the replica on a broker.
    pub fn replica(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node == node)
    }

    /// Returns the brokers whose replicas are in a state, in the order of the replicas.
    pub fn in_state(&self, state: ReplicaState) -> impl Iterator<Item = NodeId> {
        let replicas = self.replicas.iter();
        replicas
            .filter(move |replica| replica.state == state)
            .map(|replica| replica.node)
    }

    /// Returns the in-sync set.
    pub fn isr(&self) -> impl Iterator<Item = NodeId> {
        self.in_state(ReplicaState::InSync)
    }

    /// Returns the brokers that a reassignment adds, or those that it removes.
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

    /// Returns how large the in-sync set must be for records to be committed, when `configured` is
    /// the value of `min.insync.replicas`: no more can be asked for than there are replicas, before
    /// and after a reassignment.
    pub fn min_isr(&self, configured: usize) -> usize {
        let adding = self.reassigned(Reassignment::Adding).count();
        let removing = self.reassigned(Reassignment::Removing).count();
        configured.min(self.replicas.len() - adding.max(removing))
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
