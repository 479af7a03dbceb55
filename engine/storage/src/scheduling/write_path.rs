//! Decides from which size a log's pending batches bypass the journal (decision 0031).
//!
//! The journal writes every byte twice but needs few operations, and a direct write is the
//! opposite. Which is faster depends on whether the disk runs out of bandwidth or of operations
//! first, and a cloud volume reveals that only under load. So when the disk is saturated, the store
//! tries a lower threshold, and keeps it only if clearly more data gets through.
//!
//! All shards share the disk, and one that tries alone gains little, because the others take the
//! bandwidth that it saves. Windows and trials therefore begin at multiples of their period on the
//! node's clock, which keeps the shards in step without any messages.
//!
//! Without a window (`direct.write.trials.enable=false`), there are no trials.

use std::time::Duration;

use types::{ByteCount, Monotonic};

/// The disk is saturated if a write was in flight for this percentage of a window. Producers that
/// wait for their responses leave even a saturated disk idle for part of the time.
const SATURATED_PERCENT: u64 = 75;

/// Direct writes must reach this percentage of the journal's rate or capacity. They cost more CPU,
/// and a limit on bandwidth gives nearly 200.
const GAIN_PERCENT: u64 = 130;

/// Below this percentage of the journal's rate, the journal can carry the load again.
const LIGHT_LOAD_PERCENT: u64 = 60;

/// The following durations are in windows. The journal is measured for this long before a trial.
const BASELINE: u32 = 2;

/// A trial succeeds once this many windows show a gain, and fails after as many in a row without.
const TRIAL_WINDOWS: u32 = 2;

/// After a successful trial, the journal returns after this many windows in a row without a gain.
const MISSES_MAX: u32 = 4;

/// The wait after a failed trial, which doubles with each failure.
const BACKOFF_MIN: u32 = 8;
const BACKOFF_MAX: u32 = 256;

/// A saturated disk has its baseline measured again after this long, because its limits may change.
const BASELINE_AGE_MAX: u32 = 256;

/// That slows producers down for a moment, so it is left out unless the disk is this busy.
const REMEASURED_PERCENT: u64 = 90;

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
    window: Option<Duration>,
    began: Monotonic,
    sample: Sample,
    /// The time up to which the sample has been counted.
    counted_to: Monotonic,
    in_flight: u32,
    mode: Mode,
    backoff: u32,
}

/// The measurements of one window or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sample {
    length: Duration,
    /// The time during which a write was in flight.
    busy: Duration,
    /// Twice the bytes stored, so that each pass adds a whole number.
    half_bytes: u64,
}

impl Sample {
    fn plus(self, other: Self) -> Self {
        Self {
            length: self.length + other.length,
            busy: self.busy + other.busy,
            half_bytes: self.half_bytes + other.half_bytes,
        }
    }

    fn is_busy(self, percent: u64) -> bool {
        self.busy.as_micros() * 100 >= self.length.as_micros() * u128::from(percent)
    }

    /// Returns whether this sample stored more than `percent` of the baseline's bytes, per unit of
    /// the given kind of time.
    fn exceeds(self, baseline: Self, percent: u64, time: fn(Self) -> Duration) -> bool {
        let scaled = |sample: Self, other: Self, percent: u64| {
            u128::from(sample.half_bytes) * time(other).as_micros() * u128::from(percent)
        };
        scaled(self, baseline, 100) > scaled(baseline, self, percent)
    }

    /// Returns whether direct writes stored clearly more than the journal did, or
    /// at least `load_percent` as much with clearly less of the disk's time.
    fn shows_gain(self, baseline: Self, load_percent: u64) -> bool {
        let has_rate = |percent| self.exceeds(baseline, percent, |it| it.length);
        let has_capacity = self.exceeds(baseline, GAIN_PERCENT, |it| it.busy);
        has_rate(GAIN_PERCENT) || (has_capacity && has_rate(load_percent))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Journal {
        /// The number of consecutive saturated windows, and their sum. A single window says little,
        /// because a throttled disk allows a burst after each pause.
        saturated: u32,
        sum: Sample,
        trial_at: Monotonic,
    },
    Direct {
        /// The journal on the saturated disk.
        baseline: Sample,
        since: Monotonic,
        /// The number of windows in a row without a gain, and the total number with one.
        misses: u32,
        gains: u32,
    },
}

impl Mode {
    fn journal(trial_at: Monotonic) -> Self {
        Self::Journal {
            saturated: 0,
            sum: Sample::default(),
            trial_at,
        }
    }
}

impl WritePath {
    pub(crate) fn new(window: Option<Duration>) -> Self {
        Self {
            window,
            began: Monotonic::ZERO,
            sample: Sample::default(),
            counted_to: Monotonic::ZERO,
            in_flight: 0,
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

    /// Returns whether the threshold is lowered because the disk is saturated.
    pub(crate) fn is_lowered(&self) -> bool {
        matches!(self.mode, Mode::Direct { .. })
    }

    /// Records the start of a write.
    pub(crate) fn begin(&mut self, now: Monotonic) {
        self.advance(now);
        self.in_flight += 1;
    }

    /// Records that a write in flight has stored `size` bytes of batches.
    pub(crate) fn add(&mut self, now: Monotonic, pass: Pass, size: u64) {
        self.sample.half_bytes += match pass {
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
            self.sample.busy += now.since(self.counted_to);
        }
        self.counted_to = now;
        self.sample.length = now.since(self.began);
        let has_ended = |&window: &Duration| now >= next_period(self.began, window);
        let Some(window) = self.window.filter(has_ended) else {
            return;
        };
        self.began = now;
        let sample = std::mem::take(&mut self.sample);
        self.mode = self.next_mode(now, window, sample);
    }

    /// Judges the window that has just ended.
    fn next_mode(&mut self, now: Monotonic, window: Duration, sample: Sample) -> Mode {
        let is_saturated = sample.is_busy(SATURATED_PERCENT);
        match self.mode {
            Mode::Journal { trial_at, .. } if !is_saturated || now < trial_at => {
                Mode::journal(trial_at)
            }
            Mode::Journal {
                saturated,
                sum,
                trial_at,
            } if saturated + 1 < BASELINE => Mode::Journal {
                saturated: saturated + 1,
                sum: sum.plus(sample),
                trial_at,
            },
            Mode::Journal { sum, .. } => Mode::Direct {
                baseline: sum.plus(sample),
                since: now,
                misses: 0,
                gains: 0,
            },
            Mode::Direct {
                baseline,
                since,
                misses,
                gains,
            } => {
                let is_trial = gains < TRIAL_WINDOWS;
                let load = if is_trial { 100 } else { LIGHT_LOAD_PERCENT };
                let misses_max = if is_trial { TRIAL_WINDOWS } else { MISSES_MAX };
                let is_old = now >= next_period(since, window * BASELINE_AGE_MAX);
                if is_old && sample.is_busy(REMEASURED_PERCENT) {
                    Mode::journal(now)
                } else if sample.shows_gain(baseline, load) {
                    Mode::Direct {
                        baseline,
                        since,
                        misses: 0,
                        gains: gains.saturating_add(1),
                    }
                } else if misses + 1 < misses_max && sample.length < window * misses_max {
                    Mode::Direct {
                        baseline,
                        since,
                        misses: misses + 1,
                        gains,
                    }
                } else if is_trial {
                    let wait = window * self.backoff;
                    self.backoff = BACKOFF_MAX.min(2 * self.backoff);
                    Mode::journal(next_period(now, wait))
                } else {
                    self.backoff = BACKOFF_MIN;
                    Mode::journal(now)
                }
            }
        }
    }
}

/// Returns the first multiple of `period` that is at least half a period after `from`.
fn next_period(from: Monotonic, period: Duration) -> Monotonic {
    let earliest = from.after(period / 2).since_start().as_micros();
    let micros = earliest.next_multiple_of(period.as_micros().max(1));
    Monotonic::from_start(Duration::from_micros(
        u64::try_from(micros).unwrap_or(u64::MAX),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_millis(500);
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
                path: WritePath::new(Some(WINDOW)),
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
    fn a_disk_that_lacks_bandwidth_is_written_directly_within_two_seconds() {
        let mut disk = Disk::new(65, 125);
        assert_eq!(disk.run(1_000, 2).1, 1);
        assert_eq!(disk.run(1_000, 60), (100, 0));
        // The baseline is measured again about every two minutes.
        assert_eq!(disk.run(1_000, 600).0, 99);
    }

    #[test]
    fn direct_writes_that_gain_too_little_are_rarely_tried() {
        for direct in [27, 70, 80] {
            let mut disk = Disk::new(65, direct);
            let (percent, switches) = disk.run(1_000, 600);
            assert!(percent <= 1, "{direct}: {percent}");
            assert!((2..=24).contains(&switches), "{direct}: {switches}");
        }
    }

    #[test]
    fn without_a_window_the_threshold_never_changes() {
        let mut disk = Disk::new(65, 125);
        disk.path = WritePath::new(None);
        assert_eq!(disk.run(1_000, 600), (0, 0));
    }

    #[test]
    fn a_load_that_the_journal_can_carry_is_never_written_directly() {
        assert_eq!(Disk::new(65, 125).run(45, 600), (0, 0));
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

    #[test]
    fn shards_that_became_saturated_at_different_times_soon_try_together() {
        let (mut early, mut late) = (Disk::new(65, 70), Disk::new(65, 70));
        late.run(1, 3);
        early.run(1_000, 30);
        late.run(1_000, 27);
        let mut trials = 0;
        for _ in 0..600 {
            trials += early.run(1_000, 1).1;
            late.run(1_000, 1);
            assert_eq!(early.is_direct(), late.is_direct(), "{:?}", early.now);
        }
        assert!(trials > 0);
    }
}
