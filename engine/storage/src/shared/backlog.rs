//! The work that is waiting for a shard's next round.

use std::cell::Cell;

use runtime::Watch;

use crate::scheduling::LINGER_BYTES_MAX;

/// Counts the appends and control entries that are waiting for the next round, and wakes a
/// lingering round.
#[derive(Debug)]
pub(crate) struct Backlog {
    count: Cell<u64>,
    bytes: Cell<u64>,
    is_urgent: Cell<bool>,
    /// The count that a lingering round is waiting for.
    wanted: Cell<Option<u64>>,
    enough: Watch<()>,
}

impl Backlog {
    pub(crate) fn new() -> Self {
        Self {
            count: Cell::new(0),
            bytes: Cell::new(0),
            is_urgent: Cell::new(false),
            wanted: Cell::new(None),
            enough: Watch::new(()),
        }
    }

    /// Adds one append with a payload of `bytes`.
    pub(crate) fn record(&self, bytes: u64) {
        self.count.update(|count| count + 1);
        self.bytes.update(|sum| sum + bytes);
        if self.wanted.get().is_some_and(|it| self.is_enough(it)) {
            self.wake();
        }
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
        self.count.replace(0)
    }

    /// Waits until `count` appends or enough bytes have arrived.
    pub(crate) async fn until_enough(&self, count: u64) {
        if !self.is_enough(count) {
            self.wanted.set(Some(count));
            self.enough.changed().await;
        }
    }

    fn is_enough(&self, count: u64) -> bool {
        self.count.get() >= count || self.bytes.get() >= LINGER_BYTES_MAX
    }
}
