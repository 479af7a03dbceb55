//! Requests that are handed out.

use types::NodeId;
use wire::messages::{
    find_coordinator, heartbeat, join_group, leave_group, offset_commit, offset_fetch, sync_group,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderId(pub(super) u64);

#[derive(Clone, Debug)]
pub struct Order {
    pub id: OrderId,
    pub node: Option<NodeId>,
    pub request: OrderRequest,
    pub version_max: i16,
}

#[derive(Clone, Debug)]
pub enum OrderRequest {
    Coordinator(find_coordinator::Request),
    Join(join_group::Request),
    Sync(sync_group::Request),
    Offsets(offset_fetch::Request),
    Commit(offset_commit::Request),
    Heartbeat(heartbeat::Request),
    Leave(leave_group::Request),
}

/// The API of the request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Coordinator,
    Join,
    Sync,
    Offsets,
    Commit,
    Heartbeat,
    Leave,
}

impl OrderRequest {
    pub(super) fn kind(&self) -> Asked {
        match self {
            Self::Coordinator(_) => Asked::Coordinator,
            Self::Join(_) => Asked::Join,
            Self::Sync(_) => Asked::Sync,
            Self::Offsets(_) => Asked::Offsets,
            Self::Commit(_) => Asked::Commit,
            Self::Heartbeat(_) => Asked::Heartbeat,
            Self::Leave(_) => Asked::Leave,
        }
    }

    /// Returns the highest version that the request may be sent in. Later versions identify groups,
    /// members or topics in different fields.
    pub(super) fn version_max(&self) -> i16 {
        match self {
            Self::Coordinator(_) => 3,
            Self::Offsets(_) => 7,
            Self::Commit(_) => 9,
            Self::Leave(_) => 2,
            Self::Join(_) | Self::Sync(_) | Self::Heartbeat(_) => i16::MAX,
        }
    }
}
