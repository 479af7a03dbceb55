//! The work that is waiting for a shard's next round.

use std::cell::Cell;

use runtime::Watch;

use crate::scheduling::{LINGER_BYTES_MAX, OPERATION_SIZE};

/// Counts the appends and control entries that are waiting for the next round, and wakes a
/// lingering round.
#[derive(Debug)]
pub(crate) struct Backlog {
    count: Cell<u64>,
    bytes: Cell<u64>,
    is_urgent: Cell<bool>,
    is_awaiting_payload: Cell<bool>,
    /// The count that a lingering round is waiting for.
    wanted: Cell<Option<u64>>,
    enough: Watch<()>,
    /// The appends of the requests that have yielded, and will then append more.
    unfinished: Watch<u64>,
}

/// Counts appends as those of an unfinished request until it is dropped.
pub(crate) struct Unfinished<'a> {
    total: &'a Watch<u64>,
    appends: u64,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.appends);
    }
}

impl Backlog {
    pub(crate) fn new() -> Self {
        Self {
            count: Cell::new(0),
            bytes: Cell::new(0),
            is_urgent: Cell::new(false),
            is_awaiting_payload: Cell::new(false),
            wanted: Cell::new(None),
            enough: Watch::new(()),
            unfinished: Watch::new(0),
        }
    }

    /// Adds one append with a payload of `bytes`.
    pub(crate) fn record(&self, bytes: u64) {
        self.count.update(|count| count + 1);
        self.add_size(bytes);
    }

    /// Adds a payload for which no client waits.
    pub(crate) fn add_size(&self, bytes: u64) {
        self.bytes.update(|sum| sum + bytes);
        if bytes > 0 && self.is_awaiting_payload.take()
            || self.wanted.get().is_some_and(|it| self.is_enough(it))
        {
            self.wake();
        }
    }

    /// Makes the next payload wake a lingering round.
    pub(crate) fn wake_for_payload(&self) {
        self.is_awaiting_payload.set(true);
    }

    /// Wakes a lingering round.
    pub(crate) fn wake(&self) {
        self.wanted.set(None);
        self.enough.set(());
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns the size of the waiting batches.
    pub(crate) fn size(&self) -> u64 {
        self.bytes.get()
    }

    /// Keeps the next round from lingering.
    pub(crate) fn hurry(&self) {
        self.is_urgent.set(true);
        self.wake();
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent.get()
    }

    /// Returns the count and resets it, at the start of a round.
    pub(crate) fn take(&self) -> u64 {
        self.wanted.set(None);
        self.bytes.set(0);
        self.is_urgent.set(false);
        self.is_awaiting_payload.set(false);
        self.count.replace(0)
    }

    /// Waits until `count` appends or enough bytes have arrived.
    pub(crate) async fn until_enough(&self, count: u64) {
        if !self.is_enough(count) {
            self.wanted.set(Some(count));
            self.enough.changed().await;
        }
    }

    /// Waits for any append or payload.
    pub(crate) async fn until_any(&self) {
        if self.count() == 0 && self.size() == 0 {
            self.wanted.set(Some(0));
            self.enough.changed().await;
        }
    }

    pub(crate) fn mark_unfinished(&self, appends: u64) -> Unfinished<'_> {
        let total = &self.unfinished;
        total.set(total.get() + appends);
        Unfinished { total, appends }
    }

    /// Returns whether a round would complete no request, and has room in one disk operation.
    pub(crate) fn is_unfinished(&self) -> bool {
        (1..=self.unfinished.get()).contains(&self.count()) && self.size() < OPERATION_SIZE
    }

    pub(crate) async fn until_finished(&self) {
        while self.is_unfinished() {
            self.unfinished.changed().await;
        }
    }

    fn is_enough(&self, count: u64) -> bool {
        self.count.get() >= count || self.bytes.get() >= LINGER_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_payload_without_an_append_ends_a_wait_for_any() {
        let backlog = Backlog::new();
        let mut any = pin!(backlog.until_any());
        let mut context = Context::from_waker(Waker::noop());
        assert!(any.as_mut().poll(&mut context).is_pending());
        backlog.add_size(100);
        assert!(any.poll(&mut context).is_ready());
    }

    #[test]
    fn a_round_waits_only_for_small_requests_that_are_all_unfinished() {
        let backlog = Backlog::new();
        backlog.record(4_000);
        drop(backlog.mark_unfinished(1));
        assert!(!backlog.is_unfinished());
        let _first = backlog.mark_unfinished(1);
        assert!(backlog.is_unfinished());
        backlog.record(100);
        assert!(!backlog.is_unfinished(), "another request is complete");
        backlog.record(OPERATION_SIZE);
        let _second = backlog.mark_unfinished(2);
        assert!(!backlog.is_unfinished(), "the operation is full");
    }
}
