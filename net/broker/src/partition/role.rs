//! The role of the local replica.

use controller::image;
use types::{LeaderEpoch, NodeId, Offset};

/// Leader or follower. Metadata updates can change the role while the partition is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node accepts appends in the given epoch.
    Leader(LeaderEpoch),
    /// Another node is the leader, or there is no leader.
    Follower,
}

impl Role {
    /// Returns the role that the metadata assigns to `node`.
    pub(crate) fn of(partition: &image::Partition, node: NodeId) -> Self {
        if partition.leader == Some(node) {
            Self::Leader(partition.leader_epoch)
        } else {
            Self::Follower
        }
    }
}

/// A way in which log damage keeps an eligible replica out of the ISR. Until one joins, the
/// partition is below `min.insync.replicas`, so the high watermark cannot reach the offset that a
/// repair needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// This node is the leader and cannot read the records that a follower needs.
    Leader { follower: NodeId },
    /// This node is a follower whose log diverges inside a damaged range, which it may not truncate
    /// yet.
    Follower,
}

/// The records that a consumer may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark.
    ReadUncommitted,
    /// The records below the last stable offset. The consumer skips the aborted ones.
    ReadCommitted,
}

impl Isolation {
    pub(crate) fn from_wire(level: i8) -> Self {
        match level {
            1 => Self::ReadCommitted,
            _ => Self::ReadUncommitted,
        }
    }

    /// Returns the offset at which reads end.
    pub fn end(self, high_watermark: Offset, last_stable: Offset) -> Offset {
        match self {
            Self::ReadUncommitted => high_watermark,
            Self::ReadCommitted => last_stable,
        }
    }
}
