//! What requests, replication and the repair task tell each other about a replica's damage.

use std::cell::{Cell, RefCell};

use storage::{Log, Lost};
use types::Offset;
use wire::messages::delete_records::LIST_IDS;

#[derive(Default)]
pub(crate) struct DamageState {
    /// Whether a client is waiting for the damaged records.
    pub(crate) is_awaited: Cell<bool>,
    /// Whether neither a repair nor another leader is expected to help, so clients get the error.
    pub(crate) is_reported: Cell<bool>,
    /// Whether the leader has another batch with the same offset and epoch. Epochs then do not show
    /// which of this replica's batches are true copies.
    pub(crate) has_conflict: Cell<bool>,
    /// The loss that is being listed for an operator.
    pub(crate) listing: RefCell<Option<Box<Listing>>>,
    /// The loss that an operator has accepted, until the repair task takes it.
    pub(crate) accepted: RefCell<Option<Box<Listing>>>,
}

/// The offsets that no replica can read.
#[derive(Debug)]
pub(crate) struct Listing {
    /// A random ID, so that an acceptance cannot apply to the list of another command or process.
    pub(crate) id: i64,
    /// Whether the operator is told that records which were deleted or replaced may return.
    pub(crate) may_revert_keys: bool,
    pub(crate) lost: Vec<Lost>,
    /// The offset at which the search continues, or `None` if it is complete.
    pub(crate) next: Option<Offset>,
}

impl Listing {
    pub(crate) fn begin(log: &Log) -> Self {
        let random = runtime::random_u64().cast_signed();
        Self {
            id: LIST_IDS.start + random.rem_euclid(LIST_IDS.end - LIST_IDS.start),
            may_revert_keys: log.may_revert_keys(),
            lost: Vec::new(),
            next: Some(Offset::ZERO),
        }
    }

    /// Returns whether the operator has been told all that a recovery may do.
    pub(super) fn is_complete(&self, log: &Log) -> bool {
        self.next.is_none() && (self.may_revert_keys || !log.may_revert_keys())
    }
}
