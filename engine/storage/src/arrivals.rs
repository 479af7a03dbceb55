//! Counts what waits for the next round, and wakes the round that waits for company.

use std::cell::Cell;

use runtime::Watch;

use crate::pace::{Gather, WORTH_A_ROUND};

/// Appends and other entries since the last round began.
#[derive(Debug)]
pub(crate) struct Arrivals {
    count: Cell<u64>,
    bytes: Cell<u64>,
    /// A round waits for so many.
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

    /// Notes one more, with this payload.
    pub(crate) fn note(&self, bytes: u64) {
        self.count.update(|count| count + 1);
        self.bytes.update(|sum| sum + bytes);
        if self.wanted.get() < u64::MAX && self.is_enough(self.wanted.get()) {
            self.wake();
        }
    }

    /// Lets a round that waits begin.
    pub(crate) fn wake(&self) {
        self.wanted.set(u64::MAX);
        self.enough.set(());
    }

    /// Returns how many wait.
    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns how many wait; they are the round's now.
    pub(crate) fn take(&self) -> u64 {
        self.bytes.set(0);
        self.count.replace(0)
    }

    /// Waits for what a round should wait for.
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
