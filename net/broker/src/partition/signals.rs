//! The atomics that a fetch shares with the shards that own its partitions (decision 0046).
//!
//! ```text
//!   owner                          fetch
//!   change the partition           bell.clear()
//!   slot.count_change()            slot.changes(), and read the slots whose count has changed
//!   bell.ring(), and wake it       bell.park(), or start over if that fails
//! ```
//!
//! No wake-up is lost. Every access to the bell is a read-modify-write with acquire and release
//! ordering, so the accesses have one order and need no fences. If `ring` precedes `clear`, the
//! fetch sees the new count. If it lies between `clear` and `park`, `park` fails. If it follows
//! `park`, either this owner or an earlier one wakes the fetch.
//!
//! Nothing else is published through these atomics, because records and offsets travel in messages.

use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

const CLEAR: u8 = 0;
const RUNG: u8 = 1;
const WANTS_WAKEUP: u8 = 2;
const WANTS_BATCHES: u8 = 3;

/// The kind of wake-up that a parked fetch requests from a partition's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    Wakeup,
    /// The new batches too, because any of them completes the fetch.
    Batches,
}

/// Lets any number of owners wake one fetch, with one message for each time that it parks.
#[derive(Debug, Default)]
pub(crate) struct Bell(AtomicU8);

impl Bell {
    /// Forgets earlier rings. The fetch must then check all of its slots.
    pub(crate) fn clear(&self) {
        self.0.swap(CLEAR, AcqRel);
    }

    /// Asks for a wake-up. Returns `false` if the bell has rung since [`Self::clear`].
    pub(crate) fn park(&self, wants: Wants) -> bool {
        let parked = match wants {
            Wants::Wakeup => WANTS_WAKEUP,
            Wants::Batches => WANTS_BATCHES,
        };
        let exchanged = self.0.compare_exchange(CLEAR, parked, AcqRel, Acquire);
        exchanged.is_ok()
    }

    /// Announces a counted change. If this returns a value, the caller must wake the fetch.
    pub(crate) fn ring(&self) -> Option<Wants> {
        match self.0.swap(RUNG, AcqRel) {
            WANTS_WAKEUP => Some(Wants::Wakeup),
            WANTS_BATCHES => Some(Wants::Batches),
            _ => None,
        }
    }
}

/// The shared state of one partition in a watchlist. Each field has one writer.
#[derive(Debug, Default)]
pub(crate) struct SharedSlot {
    /// Written by the owner.
    changes: AtomicU64,
    /// Written by the fetch.
    is_wanted: AtomicBool,
}

impl SharedSlot {
    pub(crate) fn count_change(&self) {
        self.changes.fetch_add(1, Release);
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Acquire)
    }

    /// Sets whether the client still asks for the partition. The owner may see an old value until
    /// it gets the next message, so a slot that is wanted again must be read again.
    pub(crate) fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Relaxed);
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Relaxed)
    }
}

/// A counter for metrics, which any shard may increase.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedCount(Arc<AtomicU64>);

impl SharedCount {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_ring_wakes_a_parked_fetch() {
        let bell = Bell::default();
        for wants in [Wants::Wakeup, Wants::Batches] {
            bell.clear();
            assert!(bell.park(wants));
            assert_eq!([bell.ring(), bell.ring()], [Some(wants), None]);
        }
    }

    #[test]
    fn a_fetch_cannot_park_after_a_ring_that_it_has_not_cleared() {
        let bell = Bell::default();
        assert_eq!(bell.ring(), None);
        assert!(!bell.park(Wants::Batches));
        bell.clear();
        assert!(bell.park(Wants::Batches));
    }
}
