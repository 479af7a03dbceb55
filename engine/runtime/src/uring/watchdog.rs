//! Detects stalled shards, and wakes shards that have lost a wake-up.
//!
//! Each shard counts its turns in a [`Heartbeat`]. The launcher thread checks it once a second, and
//! rings the doorbell of any shard that has not advanced:
//!
//! - An idle shard takes one turn and goes back to sleep. That takes tens of microseconds, or about
//!   0.003% of a core.
//! - A shard that glommio put to sleep with runnable tasks wakes up and runs them. So does one with
//!   an event that only glommio's reactor knows about.
//! - A shard that is stuck in a task does not respond, and a warning is logged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use types::ShardId;

use super::mesh::Doorbell;
use crate::contract::Stalls;

/// The interval between watchdog checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The launcher thread's view of one shard's progress.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    turns: u64,
    missed: u32,
}

impl Watchdog {
    /// Wakes a shard if it has not taken a turn since the last check, and logs a warning if the
    /// previous wake-up had no effect. Returns the number of consecutive checks without progress.
    pub(super) fn check(
        &mut self,
        shard: ShardId,
        heartbeat: &Heartbeat,
        doorbell: &Doorbell,
    ) -> u32 {
        let turns = heartbeat.turns();
        if turns != std::mem::replace(&mut self.turns, turns) {
            self.missed = 0;
            return 0;
        }
        self.missed = self.missed.saturating_add(1);
        if self.missed > 1 {
            // The shard was woken at the last check and still has not taken a turn.
            let seconds = CHECK_INTERVAL.as_secs() * u64::from(self.missed - 1);
            tracing::warn!(%shard, seconds, "the shard is blocked by a task that does not yield");
        }
        doorbell.kick();
        self.missed
    }
}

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
    use crate::uring::mesh;

    #[test]
    fn missed_checks_are_counted_until_the_shard_takes_a_turn() {
        let (_ports, doorbells) = mesh::fabric::<(), ()>(1).unwrap();
        let doorbell = doorbells.first().unwrap();
        let heartbeat = Heartbeat::default();
        let mut watchdog = Watchdog::default();
        let mut check = |turned: bool| {
            if turned {
                heartbeat.turn(Duration::ZERO);
            }
            watchdog.check(ShardId(0), &heartbeat, doorbell)
        };
        assert_eq!(check(true), 0);
        assert_eq!(check(false), 1, "the shard may just be asleep");
        assert_eq!(check(true), 0, "the shard woke up");
        assert_eq!(check(false), 1);
        assert_eq!(check(false), 2, "the shard did not wake up");
        assert_eq!(check(false), 3);
        assert_eq!(check(true), 0, "the shard has recovered");
    }

    #[test]
    fn turns_at_or_above_the_threshold_count_as_stalls() {
        let heartbeat = Heartbeat::default();
        for ran in [Duration::ZERO, STALL_MIN, STALL_MIN * 3, STALL_MIN * 2] {
            heartbeat.turn(ran);
        }
        let stalls = heartbeat.stalls();
        assert_eq!((stalls.count, stalls.longest), (3, STALL_MIN * 3));
    }
}
