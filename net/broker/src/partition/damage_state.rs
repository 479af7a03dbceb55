//! What requests, replication and the repair task tell each other about a replica's damage.

use std::cell::{Cell, RefCell};

use storage::Lost;
use types::Offset;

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
    pub(crate) lost: Vec<Lost>,
    /// The offset at which the search continues, or `None` if it is complete.
    pub(crate) next: Option<Offset>,
}

impl Listing {
    pub(crate) fn starting_at(offset: Offset) -> Self {
        Self {
            lost: Vec::new(),
            next: Some(offset),
        }
    }
}
