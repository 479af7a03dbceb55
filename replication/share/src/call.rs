//! The two calls from a partition's leader to a group's coordinator.

use types::{LeaderEpoch, Offset};

use crate::snapshot::Snapshot;

/// The right to replace a snapshot. The coordinator chooses a new one for each [`Open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token(pub i64);

/// Asks for the snapshot, and ends the validity of all earlier tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Open {
    pub leader_epoch: LeaderEpoch,
    /// The start offset, in case the group has none yet. Without either, the call fails as
    /// [`Refusal::Unavailable`].
    pub start: Option<Offset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    pub token: Token,
    pub snapshot: Snapshot,
}

/// Replaces the snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub token: Token,
    /// Rises with each call, so that a delayed one cannot replace a later one.
    pub sequence: i64,
    pub snapshot: Snapshot,
}

/// The reason why a call has failed. The values are its codes between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The token of a Store is not valid, because of another Open, a reset or a deletion.
    Fenced = 2,
    /// A leader with a later epoch has opened the partition.
    StaleLeader = 3,
    /// The share group does not exist, or has never subscribed to the topic.
    NotSubscribed = 4,
    /// The coordinator has no room for another snapshot.
    Full = 5,
    /// Any other failure. The call may have taken effect, and may be repeated.
    Unavailable = 1,
}
