//! Spreads the writes for which nobody waits over time (decision 0075): those of tails, the syncs of
//! checkpoints, and the zeros of new journal files.
//!
//! Such work falls due in large amounts at once, and a journal sync would queue behind all of it. It therefore
//! flows at a multiple of the journals' rate, one piece at a time, and faster only as its store runs out of room.

use std::time::Duration;

use types::Monotonic;

use super::limits::{rate, time_for};
use super::pace::smooth;

/// The work flows at this multiple of the journals' rate. A checkpoint then ends well before its ring is full.
const RATE_FACTOR: u64 = 3;
const BYTES_PER_SECOND_MIN: u64 = 4 * 1024 * 1024;

/// The time over which the journals' rate is measured.
const RATE_WINDOW: Duration = Duration::from_millis(100);

/// After this time without a journal write, there is no sync that the work could delay.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// A smaller write, or a sync, counts as this many bytes.
const SIZE_MIN: u64 = 32 * 1024;

/// A piece has the bytes of this time, so that a busy disk gets large writes.
const PIECE_TIME: Duration = Duration::from_millis(2);

/// A slower piece counts as this, so that one that hangs does not hold up the others.
const DURATION_MAX: Duration = Duration::from_millis(20);

/// No start time is given further ahead, because the rate may rise meanwhile.
const HORIZON: Duration = Duration::from_millis(100);

/// A shorter wait is not worth a timer.
const WAIT_MIN: Duration = Duration::from_micros(200);

/// The share of its usual pauses that a store can afford, per mille.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Patience(u32);

impl Patience {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const FULL: Self = Self(1000);

    /// The pauses shrink once a quarter of the `usual` room is gone, and end when only a quarter is left.
    pub(crate) fn with_room(left: u64, usual: u64) -> Self {
        let permille = (left * 2000 / usual.max(1)).saturating_sub(500);
        Self(u32::try_from(permille).unwrap_or(u32::MAX)).min(Self::FULL)
    }
}

#[derive(Debug, Default)]
pub(super) struct LazyWork {
    window_began: Monotonic,
    window_size: u64,
    last_rate: u64,
    busy_until: Monotonic,
    /// The earliest start of the next piece.
    free_at: Monotonic,
    /// The moving average of the time of a piece.
    duration: Duration,
}

impl LazyWork {
    pub(super) fn add_journal_write(&mut self, now: Monotonic, size: u64) {
        let length = now.since(self.window_began);
        if length >= RATE_WINDOW {
            self.last_rate = rate(std::mem::take(&mut self.window_size), length);
            self.window_began = now;
        }
        self.window_size += size;
        self.busy_until = now.after(IDLE_TIME);
    }

    fn bytes_per_second(&self) -> u64 {
        let journals = self.last_rate.max(rate(self.window_size, RATE_WINDOW));
        (journals * RATE_FACTOR).max(BYTES_PER_SECOND_MIN)
    }

    /// Returns the size that a piece should not exceed.
    pub(super) fn piece_size(&self, now: Monotonic) -> u64 {
        if now >= self.busy_until {
            return u64::MAX;
        }
        self.bytes_per_second() / rate(1, PIECE_TIME)
    }

    /// Returns the time at which a piece may start, or else the time to ask again. A sync has size zero.
    pub(super) fn admit(
        &mut self,
        now: Monotonic,
        size: u64,
        patience: Patience,
    ) -> Result<Monotonic, Monotonic> {
        if now >= self.busy_until {
            return Ok(now);
        }
        let queue = self.free_at.since(now);
        let wait = queue * patience.0 / 1000;
        if wait > HORIZON {
            return Err(now.after(HORIZON / 2));
        }
        let pause = time_for(size.max(SIZE_MIN), self.bytes_per_second()).max(self.duration);
        // Stores that hardly wait must not build up a debt for the others.
        self.free_at = now.after(queue.min(HORIZON) + pause * patience.0 / 1000);
        Ok(if wait < WAIT_MIN {
            now
        } else {
            now.after(wait)
        })
    }

    pub(super) fn record_piece(&mut self, took: Duration) {
        self.duration = smooth(self.duration, took.min(DURATION_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the MiB that 64 stores write in the second after the first, in pieces of 256 KiB that take `took`.
    fn flow(journal_mib: u64, took: Duration, patience: Patience) -> u64 {
        let mut work = LazyWork::default();
        let mut starts = [Monotonic::ZERO; 64];
        let mut pieces = 0;
        for step in 0..20_000 {
            let now = Monotonic::from_start(Duration::from_micros(100 * step));
            work.add_journal_write(now, journal_mib * MIB / 10_000);
            for start in starts.iter_mut().filter(|it| it.after(took) <= now) {
                work.record_piece(took);
                let admitted = work.admit(now, MIB / 4, patience);
                pieces += u64::from(step >= 10_000 && admitted.is_ok());
                *start = admitted.unwrap_or_else(|retry_at| retry_at);
            }
        }
        pieces / 4
    }

    #[test]
    fn many_stores_together_write_three_times_as_fast_as_the_journals_and_one_piece_at_a_time() {
        let fast = Duration::from_micros(100);
        assert!((145..=155).contains(&flow(50, fast, Patience::FULL)));
        assert!((48..=52).contains(&flow(50, fast * 50, Patience::FULL)));
    }

    #[test]
    fn the_pauses_shrink_with_the_room() {
        let patience = [100, 75, 50, 25, 0].map(|left| Patience::with_room(left, 100).0);
        assert_eq!(patience, [1000, 1000, 500, 0, 0]);
        let took = Duration::from_millis(5);
        assert!(flow(50, took, Patience(500)) >= 95);
        assert!(flow(50, took, Patience::NONE) >= 3_000);
    }

    #[test]
    fn nothing_waits_on_a_disk_without_journal_writes() {
        let (mut work, now) = (LazyWork::default(), Monotonic::from_start(IDLE_TIME));
        work.add_journal_write(Monotonic::ZERO, 4096);
        assert!((0..9).all(|_| work.admit(now, MIB, Patience::FULL) == Ok(now)));
    }
}
