//! The atomics that a fetch shares with the shards that own its partitions (decision 0046).
//!
//! ```text
//!   owner                          fetch
//!   change the partition           bell.clear()
//!   slot.count_change()            news.take(), and read those slots if their count has changed
//!   bell.ring(), and wake it       bell.park(), or start over if that fails
//! ```
//!
//! No wake-up is lost. Every access to the bell is a read-modify-write with acquire and release
//! ordering, so the accesses have one order and need no fences. If `ring` precedes `clear`, the
//! fetch sees the new count. If it lies between `clear` and `park`, `park` fails. If it follows
//! `park`, either this owner or an earlier one wakes the fetch.
//!
//! A fetch with a minimum size sets the bytes that it lacks before `clear`, and subtracts what it has
//! found before `park`. An owner subtracts what becomes visible after it has counted the change, and
//! rings only once nothing is lacking. Bytes that were subtracted before the reset belong to a change
//! that the fetch sees, so none is missed. Those that both subtract only wake the fetch early.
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
pub(crate) struct Bell {
    state: AtomicU8,
    /// The bytes that the fetch still waits for. With zero, any change wakes it.
    lacking: AtomicU64,
}

impl Bell {
    pub(crate) fn set_lacking(&self, size: u64) {
        self.lacking.swap(size, AcqRel);
    }

    /// An owner may see an old value, with which it at worst rings early.
    pub(crate) fn has_minimum(&self) -> bool {
        self.lacking.load(Relaxed) > 0
    }

    /// Subtracts bytes from those that the fetch lacks, and returns whether it has enough.
    pub(crate) fn supply(&self, size: u64) -> bool {
        subtract(&self.lacking, size) <= size
    }

    /// Forgets earlier rings. The fetch must then check all of its slots.
    pub(crate) fn clear(&self) {
        self.state.swap(CLEAR, AcqRel);
    }

    /// Asks for a wake-up. Returns `false` if the bell has rung since [`Self::clear`].
    pub(crate) fn park(&self, wants: Wants) -> bool {
        let parked = match wants {
            Wants::Wakeup => WANTS_WAKEUP,
            Wants::Batches => WANTS_BATCHES,
        };
        let exchanged = self.state.compare_exchange(CLEAR, parked, AcqRel, Acquire);
        exchanged.is_ok()
    }

    /// Announces a counted change. If this returns a value, the caller must wake the fetch.
    pub(crate) fn ring(&self) -> Option<Wants> {
        match self.state.swap(RUNG, AcqRel) {
            WANTS_WAKEUP => Some(Wants::Wakeup),
            WANTS_BATCHES => Some(Wants::Batches),
            _ => None,
        }
    }
}

/// Subtracts down to zero, and returns the value before.
fn subtract(value: &AtomicU64, amount: u64) -> u64 {
    let updated = value.try_update(AcqRel, Acquire, |it| Some(it.saturating_sub(amount)));
    let (Ok(before) | Err(before)) = updated;
    before
}

/// One bit for each of 64 slots, so that a fetch finds the changed ones without visiting all.
#[derive(Clone, Debug, Default)]
pub(crate) struct News(Arc<AtomicU64>);

impl News {
    pub(crate) const SLOTS: usize = 64;

    /// Creates the slot for a bit.
    pub(crate) fn slot(&self, bit: usize) -> SharedSlot {
        SharedSlot {
            news: (self.clone(), 1 << bit),
            ..SharedSlot::default()
        }
    }

    /// Returns and clears the bits of the slots that have news.
    pub(crate) fn take(&self) -> u64 {
        match self.0.load(Relaxed) {
            0 => 0,
            _ => self.0.swap(0, Acquire),
        }
    }
}

/// The shared state of one partition in a watchlist.
#[derive(Debug, Default)]
pub(crate) struct SharedSlot {
    news: (News, u64),
    /// Written by the owner.
    changes: AtomicU64,
    /// Written by the fetch.
    is_wanted: AtomicBool,
    /// The bytes that the partition can still add to a minimum. It is set after the bell's.
    room: AtomicU64,
    /// The bytes that the fetch has read and dropped, which its next read must not count as sent again.
    dropped: AtomicU64,
}

impl SharedSlot {
    pub(crate) fn set_room(&self, size: u64) {
        self.room.swap(size, AcqRel);
    }

    /// Returns `size`, or zero if the partition had already filled its part of a response. A first batch
    /// is returned whole, so the bytes that fill it count in full.
    pub(crate) fn take_room(&self, size: u64) -> u64 {
        if subtract(&self.room, size) > 0 {
            size
        } else {
            0
        }
    }

    pub(crate) fn set_dropped(&self, size: u64) {
        self.dropped.store(size, Relaxed);
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    pub(crate) fn count_change(&self) {
        self.changes.fetch_add(1, Release);
        self.add_news();
    }

    /// Makes the next check include this slot.
    pub(crate) fn add_news(&self) {
        let (news, bit) = &self.news;
        news.0.fetch_or(*bit, Release);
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
