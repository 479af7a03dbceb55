//! The stored form of a partition at metadata level 2 and above.

use rkyv::{Archive, Deserialize, Serialize};
use types::{Incarnation, LeaderEpoch};

use crate::archive::{FieldError, ensure, node_id};
use crate::image::{Partition, PartitionEpoch, Reassignment, Replica, ReplicaState};

/// A stored epoch at or above this is corrupt and would overflow later. The limit leaves room above
/// 2^30, the epoch at which a partition can start after a quorum recovery with a wrong clock.
const EPOCH_MAX: i32 = 3 << 29;
/// The stored value of an absent leader or unclean epoch.
const NONE: i32 = -1;

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct PartitionV2 {
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) partition_epoch: i32,
    pub(crate) unclean_epoch: i32,
    pub(crate) replicas: Vec<ReplicaV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ReplicaV1 {
    pub(crate) incarnation: u64,
    pub(crate) node: i32,
    pub(crate) state: ReplicaStateV1,
    pub(crate) is_offline: bool,
    pub(crate) reassignment: ReassignmentV1,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum ReplicaStateV1 {
    OutOfSync,
    LastKnownEligible,
    Eligible,
    InSync,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum ReassignmentV1 {
    None,
    Adding,
    Removing,
}

impl From<&Partition> for PartitionV2 {
    fn from(partition: &Partition) -> Self {
        Self {
            leader: partition.leader.map_or(NONE, |leader| leader.0),
            leader_epoch: partition.leader_epoch.get(),
            partition_epoch: partition.partition_epoch.0,
            unclean_epoch: partition.unclean_epoch.map_or(NONE, LeaderEpoch::get),
            replicas: partition.replicas.iter().map(ReplicaV1::from).collect(),
        }
    }
}

impl TryFrom<PartitionV2> for Partition {
    type Error = FieldError;

    fn try_from(stored: PartitionV2) -> Result<Self, FieldError> {
        let epoch = |epoch: i32, field| {
            let epoch = LeaderEpoch::new(epoch).filter(|epoch| epoch.get() < EPOCH_MAX);
            epoch.ok_or(FieldError { field })
        };
        let is_valid = (0..EPOCH_MAX).contains(&stored.partition_epoch);
        ensure(is_valid, "partition_epoch")?;
        let partition = Self {
            leader: match stored.leader {
                NONE => None,
                leader => Some(node_id(leader, "leader")?),
            },
            leader_epoch: epoch(stored.leader_epoch, "leader_epoch")?,
            partition_epoch: PartitionEpoch(stored.partition_epoch),
            unclean_epoch: match stored.unclean_epoch {
                NONE => None,
                unclean => Some(epoch(unclean, "unclean_epoch")?),
            },
            replicas: stored
                .replicas
                .into_iter()
                .map(Replica::try_from)
                .collect::<Result<_, _>>()?,
        };
        ensure(partition.check(), "replicas").map(|()| partition)
    }
}

impl From<&Replica> for ReplicaV1 {
    fn from(replica: &Replica) -> Self {
        Self {
            incarnation: replica.incarnation.0,
            node: replica.node.0,
            state: match replica.state {
                ReplicaState::OutOfSync => ReplicaStateV1::OutOfSync,
                ReplicaState::LastKnownEligible => ReplicaStateV1::LastKnownEligible,
                ReplicaState::Eligible => ReplicaStateV1::Eligible,
                ReplicaState::InSync => ReplicaStateV1::InSync,
            },
            is_offline: replica.is_offline,
            reassignment: match replica.reassignment {
                None => ReassignmentV1::None,
                Some(Reassignment::Adding) => ReassignmentV1::Adding,
                Some(Reassignment::Removing) => ReassignmentV1::Removing,
            },
        }
    }
}

impl TryFrom<ReplicaV1> for Replica {
    type Error = FieldError;

    fn try_from(stored: ReplicaV1) -> Result<Self, FieldError> {
        Ok(Self {
            node: node_id(stored.node, "replicas")?,
            incarnation: Incarnation(stored.incarnation),
            state: match stored.state {
                ReplicaStateV1::OutOfSync => ReplicaState::OutOfSync,
                ReplicaStateV1::LastKnownEligible => ReplicaState::LastKnownEligible,
                ReplicaStateV1::Eligible => ReplicaState::Eligible,
                ReplicaStateV1::InSync => ReplicaState::InSync,
            },
            is_offline: stored.is_offline,
            reassignment: match stored.reassignment {
                ReassignmentV1::None => None,
                ReassignmentV1::Adding => Some(Reassignment::Adding),
                ReassignmentV1::Removing => Some(Reassignment::Removing),
            },
        })
    }
}
