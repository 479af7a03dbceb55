//! Decides from which size a log's pending batches bypass the journal (decision 0031).
//!
//! The journal writes every byte twice but needs few operations, and a direct write is the
//! opposite. Which is faster depends on whether the disk runs out of bandwidth or of operations
//! first, and a cloud volume reveals that only under load. So when the disk is saturated, the store
//! tries a lower threshold, and keeps it only if clearly more data gets through.

use std::time::Duration;

use types::{ByteCount, Monotonic};

/// The disk is saturated if a write was in flight for this percentage of a window.
const SATURATED_PERCENT: u128 = 90;

/// On a saturated disk, direct writes must reach this percentage of the journal's rate. They cost
/// more CPU, and a limit on bandwidth gives nearly 200.
const GAIN_PERCENT: u64 = 130;

/// Below this percentage of the journal's rate, the journal can carry the load again.
const LIGHT_LOAD_PERCENT: u64 = 60;

/// The following durations are in windows. The journal is measured for this long before a trial.
const BASELINE: u32 = 2;

/// Direct writes that have not paid off for this long are given up, during a trial and after it.
const TRIAL_PATIENCE: u32 = 2;
const PATIENCE: u32 = 8;

/// The wait after a failed trial, which doubles with each failure.
const BACKOFF_MIN: u32 = 32;
const BACKOFF_MAX: u32 = 512;

/// A saturated disk has its baseline measured again after this long, because its limits may change.
const BASELINE_AGE_MAX: u32 = 256;

/// The kinds of write that carry batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// One of the two writes of a journalled batch.
    OneOfTwo,
    /// The only write of a batch.
    Direct,
}

/// Measures a store's writes, and chooses the threshold for direct writes.
#[derive(Debug)]
pub(crate) struct WritePath {
    window: Duration,
    began: Monotonic,
    /// The time in this window during which a write was in flight.
    busy: Duration,
    /// The time up to which `busy` has been counted.
    counted_to: Monotonic,
    in_flight: u32,
    /// Twice the bytes stored in this window, so that each pass adds a whole number.
    half_bytes: u64,
    mode: Mode,
    backoff: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Journal {
        /// The number of consecutive saturated windows, and their best rate.
        saturated: u32,
        rate: u64,
        trial_at: Monotonic,
    },
    Direct {
        /// The journal's rate on the saturated disk.
        baseline: u64,
        since: Monotonic,
        /// The end of the last window in which direct writes paid off.
        paid_at: Monotonic,
        paid_count: u32,
    },
}

impl Mode {
    fn journal(trial_at: Monotonic) -> Self {
        Self::Journal {
            saturated: 0,
            rate: 0,
            trial_at,
        }
    }
}

impl WritePath {
    pub(crate) fn new(window: Duration) -> Self {
        Self {
            window,
            began: Monotonic::ZERO,
            busy: Duration::ZERO,
            counted_to: Monotonic::ZERO,
            in_flight: 0,
            half_bytes: 0,
            mode: Mode::journal(Monotonic::ZERO),
            backoff: BACKOFF_MIN,
        }
    }

    /// Returns the size from which a log's pending batches are written directly. With the default
    /// journal files of 4 MiB, it is 512 KiB or 32 KiB.
    pub(crate) fn direct_size_min(&self, journal_file_size: ByteCount) -> u64 {
        match self.mode {
            Mode::Journal { .. } => journal_file_size.0 / 8,
            Mode::Direct { .. } => journal_file_size.0 / 128,
        }
    }

    /// Records the start of a write.
    pub(crate) fn begin(&mut self, now: Monotonic) {
        self.advance(now);
        self.in_flight += 1;
    }

    /// Records that a write in flight has stored `size` bytes of batches.
    pub(crate) fn add(&mut self, now: Monotonic, pass: Pass, size: u64) {
        self.half_bytes += match pass {
            Pass::OneOfTwo => size,
            Pass::Direct => 2 * size,
        };
        self.advance(now);
    }

    /// Records the end of a write, whether or not it succeeded.
    pub(crate) fn end(&mut self) {
        self.in_flight -= 1;
    }

    fn advance(&mut self, now: Monotonic) {
        if self.in_flight > 0 {
            self.busy += now.since(self.counted_to);
        }
        self.counted_to = now;
        let length = now.since(self.began);
        if length < self.window {
            return;
        }
        let micros = length.as_micros().max(1);
        let is_saturated = self.busy.as_micros() * 100 >= micros * SATURATED_PERCENT;
        let rate = u128::from(self.half_bytes) * 500_000 / micros;
        (self.began, self.busy, self.half_bytes) = (now, Duration::ZERO, 0);
        self.mode = self.next_mode(now, is_saturated, u64::try_from(rate).unwrap_or(u64::MAX));
    }

    /// Judges a window in which `rate` bytes per second were stored.
    fn next_mode(&mut self, now: Monotonic, is_saturated: bool, rate: u64) -> Mode {
        match self.mode {
            Mode::Journal { trial_at, .. } if !is_saturated || now < trial_at => {
                Mode::journal(trial_at)
            }
            Mode::Journal {
                saturated,
                rate: best,
                trial_at,
            } if saturated + 1 < BASELINE => Mode::Journal {
                saturated: saturated + 1,
                rate: best.max(rate),
                trial_at,
            },
            Mode::Journal { rate: best, .. } => Mode::Direct {
                baseline: best.max(rate),
                since: now,
                paid_at: now,
                paid_count: 0,
            },
            Mode::Direct {
                baseline,
                since,
                paid_at,
                paid_count,
            } => {
                let is_trial = paid_count < TRIAL_PATIENCE;
                let needed = match (is_saturated, is_trial) {
                    (true, _) => GAIN_PERCENT,
                    (false, true) => 100,
                    (false, false) => LIGHT_LOAD_PERCENT,
                };
                let patience = if is_trial { TRIAL_PATIENCE } else { PATIENCE };
                if is_saturated && now.since(since) >= self.window * BASELINE_AGE_MAX {
                    Mode::journal(now)
                } else if rate > baseline.saturating_mul(needed) / 100 {
                    Mode::Direct {
                        baseline,
                        since,
                        paid_at: now,
                        paid_count: paid_count.saturating_add(1),
                    }
                } else if now.since(paid_at) < self.window * patience {
                    self.mode
                } else if is_trial {
                    let wait = self.window * self.backoff;
                    self.backoff = BACKOFF_MAX.min(2 * self.backoff);
                    Mode::journal(now.after(wait))
                } else {
                    self.backoff = BACKOFF_MIN;
                    Mode::journal(now)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_millis(250);
    const STEP: Duration = Duration::from_millis(10);
    const FILE: ByteCount = ByteCount::mib(4);

    /// A disk that stores `journal` or `direct` MB/s, depending on the path.
    struct Disk {
        path: WritePath,
        now: Monotonic,
        journal: u64,
        direct: u64,
    }

    impl Disk {
        fn new(journal: u64, direct: u64) -> Self {
            Self {
                path: WritePath::new(WINDOW),
                now: Monotonic::ZERO,
                journal,
                direct,
            }
        }

        fn is_direct(&self) -> bool {
            self.path.direct_size_min(FILE) == 32 * 1024
        }

        /// Offers `load` MB/s. Returns the percentage of the time with direct writes, and the
        /// number of switches.
        fn run(&mut self, load: u64, seconds: u64) -> (u64, u64) {
            let (mut direct_steps, mut switches) = (0, 0);
            for _ in 0..seconds * 100 {
                let is_direct = self.is_direct();
                let (pass, capacity, passes) = if is_direct {
                    (Pass::Direct, self.direct, 1)
                } else {
                    (Pass::OneOfTwo, self.journal, 2)
                };
                let stored = load.min(capacity);
                let busy = Duration::from_micros(10_000 * stored / capacity);
                self.path.begin(self.now);
                let size = passes * stored * 10_000;
                self.path.add(self.now.after(busy), pass, size);
                self.path.end();
                self.now = self.now.after(STEP);
                direct_steps += u64::from(is_direct);
                switches += u64::from(is_direct != self.is_direct());
            }
            (direct_steps / seconds, switches)
        }
    }

    #[test]
    fn a_disk_that_lacks_bandwidth_is_written_directly_within_a_second() {
        let mut disk = Disk::new(65, 125);
        assert_eq!(disk.run(1_000, 1).1, 1);
        assert_eq!(disk.run(1_000, 60), (100, 0));
        // The baseline is measured again about once a minute.
        assert_eq!(disk.run(1_000, 600).0, 99);
    }

    #[test]
    fn direct_writes_that_gain_too_little_are_rarely_tried() {
        for direct in [27, 70, 80] {
            let mut disk = Disk::new(65, direct);
            let (percent, switches) = disk.run(1_000, 600);
            assert_eq!(percent, 0, "{direct}");
            assert!((2..=18).contains(&switches), "{direct}: {switches}");
        }
    }

    #[test]
    fn a_load_that_the_journal_can_carry_is_never_written_directly() {
        assert_eq!(Disk::new(65, 125).run(55, 600), (0, 0));
    }

    #[test]
    fn a_load_between_the_two_limits_does_not_oscillate() {
        for load in [70, 80, 100] {
            assert_eq!(Disk::new(65, 125).run(load, 600), (99, 1), "{load}");
        }
    }

    #[test]
    fn the_journal_returns_when_the_load_falls_or_operations_become_the_limit() {
        let mut disk = Disk::new(65, 125);
        disk.run(1_000, 5);
        assert_eq!(disk.run(20, 3).1, 1);
        assert!(!disk.is_direct());
        disk.run(1_000, 5);
        disk.direct = 27;
        disk.run(1_000, 4);
        assert!(!disk.is_direct());
    }
}
