//! Counts what waits for the next round, and wakes the round that waits for company.

use std::cell::Cell;

use runtime::Watch;

use super::pace::{Gather, WORTH_A_ROUND};

/// Counts the appends and control entries that are waiting for the next round, and wakes a
/// lingering round.
#[derive(Debug)]
pub(crate) struct Arrivals {
    count: Cell<u64>,
    bytes: Cell<u64>,
    /// The count that a lingering round is waiting for.
    wanted: Cell<u64>,
    enough: Watch<()>,
}

impl Arrivals {
    pub(crate) fn new() -> Self {
        Self {
            count: Cell::new(0),
            bytes: Cell::new(0),
            wanted: Cell::new(u64::MAX),
            enough: Watch::new(()),
        }
    }

    /// Adds one append with a payload of `bytes`.
    pub(crate) fn note(&self, bytes: u64) {
        self.count.update(|count| count + 1);
        self.bytes.update(|sum| sum + bytes);
        if self.wanted.get() < u64::MAX && self.is_enough(self.wanted.get()) {
            self.wake();
        }
    }

    /// Wakes a lingering round.
    pub(crate) fn wake(&self) {
        self.wanted.set(u64::MAX);
        self.enough.set(());
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns the count and resets it, at the start of a round.
    pub(crate) fn take(&self) -> u64 {
        self.bytes.set(0);
        self.count.replace(0)
    }

    /// Waits until enough appends have arrived or the deadline has passed.
    pub(crate) async fn gather(&self, gather: Gather) {
        if self.is_enough(gather.count) {
            return;
        }
        self.wanted.set(gather.count);
        let enough = self.enough.changed();
        runtime::race(enough, runtime::sleep_until(gather.until)).await;
        self.wanted.set(u64::MAX);
    }

    fn is_enough(&self, count: u64) -> bool {
        self.count.get() >= count || self.bytes.get() >= WORTH_A_ROUND
    }
}
