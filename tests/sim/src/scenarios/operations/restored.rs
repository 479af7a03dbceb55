//! What a run knows about a voter that has lost metadata. `rollback` acts on it.

use std::rc::Rc;

use types::{Monotonic, NodeId};

use super::state::Partition;
use crate::history::Mark;

/// The errors with which a node reports a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    RolledBack,
    Diverged,
    ClusterExists,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Risk {
    /// The node cannot take part in an election before it has caught up.
    None,
    /// The node may vote, but has not had to do so without the others yet.
    Possible,
    /// The node has stopped waiting for a node that may have later metadata.
    Taken,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Rollback {
    pub(super) node: NodeId,
    /// The other node that had the latest metadata.
    pub(super) survivor: NodeId,
    /// Whether even the survivor lacked a change.
    pub(super) is_change_lost: bool,
    pub(super) risk: Risk,
    /// The nodes that the restored one waits for.
    pub(super) awaited: Vec<NodeId>,
    /// Whether the other voters are no majority.
    pub(super) is_needed: bool,
    /// Whether the node was the only voter when the copy was taken.
    pub(super) was_sole: bool,
    pub(super) must_recover: bool,
    pub(super) started: Option<Monotonic>,
    pub(super) exits: Vec<(NodeId, Exit)>,
    pub(super) mark: Mark,
    /// Partitions with the offset below which all replicas had the records before the copy.
    pub(super) old_records: Vec<(Rc<Partition>, i64)>,
}
