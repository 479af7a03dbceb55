//! What this node is to a partition that it has a replica of.

use controller::image;
use types::{LeaderEpoch, NodeId};

/// Changes with the metadata, while the partition is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It takes appends, in this epoch.
    Leader(LeaderEpoch),
    /// Another node does, or none.
    Follower,
}

impl Role {
    /// Returns the role that the metadata gives to a node.
    pub(crate) fn of(partition: &image::Partition, node: NodeId) -> Self {
        if partition.leader == Some(node) {
            Self::Leader(partition.leader_epoch)
        } else {
            Self::Follower
        }
    }
}

/// How damage in a log keeps an eligible replica from getting in sync. Until one does, the partition is below
/// `min.insync.replicas`, and the high watermark that a repair needs stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// This node leads, and cannot read what a follower needs.
    Leader { follower: NodeId },
    /// This node follows, and may not remove the damage within which it diverges from its leader.
    Follower,
}
