//! The part of a stream that a follower's log cannot take yet.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use replica::{Fetch, FetchResponse};

use crate::mutants::streams::{Mutant, is_on};
use crate::replication::buffers::Records;

/// The responses that arrive while earlier records wait for the log. Their memory is charged to the
/// shard's buffers. The state machine has not seen them, so it judges them like any late response.
#[derive(Default)]
pub(super) struct Backlog {
    /// Whether earlier records are waiting.
    pub(super) is_blocked: Cell<bool>,
    /// Whether they only wait for the log to become writable, so that no operation changes it.
    pub(super) awaits_log: Cell<bool>,
    responses: RefCell<VecDeque<(Fetch, Entry)>>,
}

pub(super) enum Entry {
    Response(FetchResponse, Records),
    /// The rest of the fetch's responses were dropped for lack of memory.
    Overflow,
}

impl Backlog {
    pub(super) fn is_in_use(&self) -> bool {
        (self.is_blocked.get() || !self.responses.borrow().is_empty())
            && !is_on(Mutant::BacklogSkipped)
    }

    pub(super) fn push(&self, fetch: Fetch, response: FetchResponse, records: Records) {
        let mut responses = self.responses.borrow_mut();
        if let Some((last, Entry::Overflow)) = responses.back()
            && (last.leader_epoch, last.number) == (fetch.leader_epoch, fetch.number)
        {
            return;
        }
        if records.may_wait() || is_on(Mutant::BacklogUnlimited) {
            let mut records = records.detach();
            records.queued_at = Some(runtime::now());
            responses.push_back((fetch, Entry::Response(response, records)));
        } else if !is_on(Mutant::OverflowIgnored) {
            responses.push_back((fetch, Entry::Overflow));
        }
    }

    pub(super) fn pop(&self) -> Option<(Fetch, Entry)> {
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
