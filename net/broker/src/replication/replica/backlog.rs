//! The part of a stream that a follower's log cannot take yet.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use replica::{Fetch, FetchResponse};

use crate::replication::buffers::Records;

/// The responses that arrive while earlier records wait for the log. Their memory is charged to the
/// shard's buffers. The state machine has not seen them, so it judges them like any late response.
#[derive(Default)]
pub(super) struct Backlog {
    /// Whether earlier records are waiting.
    pub(super) is_blocked: Cell<bool>,
    pub(super) responses: RefCell<VecDeque<(Fetch, FetchResponse, Records)>>,
}

impl Backlog {
    pub(super) fn pop(&self) -> Option<(Fetch, FetchResponse, Records)> {
        if self.is_blocked.get() {
            return None;
        }
        self.responses.borrow_mut().pop_front()
    }

    /// Drops the waiting records and all that follow them. The follower then fetches them again,
    /// because its log does not end where the stream continues.
    pub(super) fn discard(&self, waiting: Records) {
        drop(waiting);
        self.is_blocked.set(false);
        self.responses.take();
    }
}
