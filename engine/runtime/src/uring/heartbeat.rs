//! A shard's progress counters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::contract::Stalls;

/// A turn that lasts at least this long counts as a stall, because it delays everything else on the
/// shard.
pub(super) const STALL_MIN: Duration = Duration::from_millis(100);

/// A shard's progress counters, read by the launcher thread. Only the shard writes them, so relaxed
/// loads and stores suffice.
#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    turns: AtomicU64,
    stalls: AtomicU64,
    longest_us: AtomicU64,
}

impl Heartbeat {
    pub(super) fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// Counts a turn. `ran` is the duration of the previous one.
    pub(super) fn turn(&self, ran: Duration) {
        self.turns
            .store(self.turns.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        if ran >= STALL_MIN {
            self.stall(ran);
        }
    }

    #[cold]
    fn stall(&self, ran: Duration) {
        let stalls = self.stalls.load(Ordering::Relaxed);
        self.stalls.store(stalls + 1, Ordering::Relaxed);
        let ran_us = u64::try_from(ran.as_micros()).unwrap_or(u64::MAX);
        let longest_us = self.longest_us.load(Ordering::Relaxed).max(ran_us);
        self.longest_us.store(longest_us, Ordering::Relaxed);
    }

    pub(super) fn stalls(&self) -> Stalls {
        Stalls {
            count: self.stalls.load(Ordering::Relaxed),
            longest: Duration::from_micros(self.longest_us.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalls_are_counted_from_the_limit_on_and_the_longest_is_kept() {
        let heartbeat = Heartbeat::default();
        for ran in [Duration::ZERO, STALL_MIN, STALL_MIN * 3, STALL_MIN * 2] {
            heartbeat.turn(ran);
        }
        let stalls = heartbeat.stalls();
        assert_eq!((stalls.count, stalls.longest), (3, STALL_MIN * 3));
    }
}
