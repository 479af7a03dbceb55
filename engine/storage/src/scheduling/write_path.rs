//! Decides for a whole disk whether streams of batches bypass the journal (decision 0031).
//!
//! The journal writes every byte twice but needs few operations, and a direct write is the
//! opposite. Streams are written directly once the disk is the limit. A disk may run out of
//! operations instead, so the journal takes over again if less data gets through.

use std::time::Duration;

use types::Monotonic;

use super::estimator::SMALL_SIZE_MAX;
use super::limits::{Backoff, KnownDisk, TRIAL_WINDOWS, rate};

/// The disk is saturated from this percentage of its time or its stated bandwidth. Producers that
/// wait for their responses leave even a saturated disk idle for part of the time.
const SATURATED_PERCENT: u64 = 75;

/// The window over which the disk is measured.
pub(crate) const PATH_WINDOW: Duration = Duration::from_millis(250);

/// Its rounds also take this many times as long as the fastest. Otherwise they wait for the disk's
/// latency, which a direct write pays three times.
const QUEUED_FACTOR: u32 = 3;

/// Direct writes must store this percentage of what the journal did.
const KEPT_PERCENT: u64 = 95;

/// Single windows are noisy, so a verdict takes this many more for one side than for the other.
const LEAD: i8 = 4;

/// A new baseline slows producers down for a moment, so it is left out unless the disk is this busy.
const REMEASURED_PERCENT: u64 = 90;

/// The kinds of write that storing batches takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// The first and the second write of a journalled batch.
    Journal,
    WriteOut,
    /// The only write of a batch.
    Direct,
    /// The zeros of a new journal file.
    Fill,
}

/// What the disk has been doing since the last call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Activity {
    pub(super) is_writing: bool,
    pub(super) is_probing: bool,
}

#[derive(Debug, Default)]
pub(super) struct WritePath {
    window: Option<Duration>,
    known: Option<KnownDisk>,
    sample: Sample,
    /// The time up to which the sample has been counted.
    counted_to: Monotonic,
    /// The sum and the number of the consecutive windows in which the journal saturated the disk.
    baseline: Sample,
    saturated: u32,
    direct: Option<Direct>,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, Default)]
struct Direct {
    /// The windows that stored enough, less those that did not, and whether that has reached [`LEAD`].
    lead: i8,
    is_proven: bool,
    /// The wait until the baseline is measured again, because a disk's limits may change.
    renewal: Backoff,
}

/// The measurements of one window or of several.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    length: Duration,
    /// The time during which a write was in flight.
    busy: Duration,
    /// The number of rounds, their time, and what they would have taken on an idle disk.
    rounds: u64,
    round_time: Duration,
    idle_time: Duration,
    /// The bytes of each pass.
    journal: u64,
    write_out: u64,
    direct: u64,
    fill: u64,
}

impl Sample {
    fn add(&mut self, other: Self) {
        self.length += other.length;
        self.journal += other.journal;
        self.write_out += other.write_out;
        self.direct += other.direct;
        self.fill += other.fill;
    }

    fn written(self) -> u64 {
        self.journal + self.write_out + self.direct + self.fill
    }

    /// Zeros count as the journalled batches that the disk could have written instead.
    fn stored(self) -> u64 {
        self.journal.midpoint(self.write_out + self.fill) + self.direct
    }

    fn is_busy(self, percent: u64) -> bool {
        self.busy.as_micros() * 100 >= self.length.as_micros() * u128::from(percent)
    }

    /// Returns whether work from before the switch to direct writes took much of the disk.
    fn is_draining(self) -> bool {
        let drained = self.write_out.saturating_sub(self.journal) + self.fill;
        drained * 100 > self.written() * (100 - SATURATED_PERCENT)
    }

    /// Returns whether this sample stored more than `percent` of the baseline's bytes per second.
    fn exceeds(self, baseline: Self, percent: u64) -> bool {
        rate(self.stored(), self.length) * 100 > rate(baseline.stored(), baseline.length) * percent
    }
}

impl WritePath {
    /// Without a window, the threshold is never lowered.
    pub(super) fn new(window: Option<Duration>, known: Option<KnownDisk>) -> Self {
        Self {
            window,
            known,
            ..Self::default()
        }
    }

    /// A direct write takes two operations and saves half of the bytes, so on a known disk it pays
    /// from the bytes of one operation.
    pub(super) fn direct_size_min(&self) -> u64 {
        self.known.map_or(0, |it| it.bytes_per_operation)
    }

    pub(super) fn lowered_size_min(&self) -> Option<u64> {
        self.direct.map(|_| self.direct_size_min())
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.direct.is_some_and(|it| !it.is_proven)
    }

    pub(super) fn add(&mut self, pass: Pass, size: u64) {
        match pass {
            Pass::Journal => self.sample.journal += size,
            Pass::WriteOut => self.sample.write_out += size,
            Pass::Direct => self.sample.direct += size,
            Pass::Fill => self.sample.fill += size,
        }
    }

    pub(super) fn add_round(&mut self, took: Duration, fastest: Duration) {
        self.sample.rounds += 1;
        self.sample.round_time += took;
        self.sample.idle_time += fastest;
    }

    pub(super) fn advance(&mut self, now: Monotonic, activity: Activity) {
        let passed = now.since(self.counted_to);
        // Shards may report out of order.
        self.counted_to = self.counted_to.max(now);
        self.sample.length += passed;
        if activity.is_writing {
            self.sample.busy += passed;
        }
        let Some(window) = self.window.filter(|&it| self.sample.length >= it) else {
            return;
        };
        let sample = std::mem::take(&mut self.sample);
        if let Some(direct) = self.direct {
            self.direct = self.judge(direct, sample, window);
        } else if !self.is_saturated(sample) || !self.backoff.is_over(now) || activity.is_probing {
            self.saturated = 0;
        } else {
            if self.saturated == 0 {
                self.baseline = Sample::default();
            }
            self.baseline.add(sample);
            self.saturated = (self.saturated + 1) % TRIAL_WINDOWS;
            if self.saturated == 0 {
                let direct = self.direct.insert(Direct::default());
                direct.renewal.start(now, window, u32::MAX);
            }
        }
    }

    fn is_saturated(&self, sample: Sample) -> bool {
        // Small rounds do not lack bandwidth, and any later load would exceed their baseline.
        if sample.fill > sample.written() / 2 || sample.journal < sample.rounds * SMALL_SIZE_MAX {
            return false;
        }
        let written = rate(sample.written(), sample.length);
        let is_queued = sample.round_time >= sample.idle_time * QUEUED_FACTOR;
        (is_queued && sample.is_busy(SATURATED_PERCENT))
            || (self.known)
                .is_some_and(|it| written >= it.bytes_per_second / 100 * SATURATED_PERCENT)
    }

    /// Judges a window of direct writes. Returns `None` if the journal takes over again.
    fn judge(&mut self, mut direct: Direct, sample: Sample, window: Duration) -> Option<Direct> {
        let now = self.counted_to;
        let is_trial = self.is_on_trial();
        if !sample.is_draining() {
            let is_enough = sample.exceeds(self.baseline, KEPT_PERCENT);
            // A clear loss counts twice, so that it ends sooner.
            let is_far_below = !sample.exceeds(self.baseline, SATURATED_PERCENT);
            let step = if is_enough { 1 } else { -1 } - i8::from(is_far_below);
            direct.lead = (direct.lead + step).min(LEAD);
            direct.is_proven |= direct.lead == LEAD;
        }
        let is_old = direct.renewal.is_over(now)
            && sample.is_busy(REMEASURED_PERCENT)
            && self.known.is_none();
        let was_idle = sample.length >= window * TRIAL_WINDOWS * if is_trial { 2 } else { 4 };
        if direct.lead > -LEAD && !was_idle && !is_old {
            return Some(direct);
        }
        if is_trial {
            self.backoff.fail(now, window);
            // A trial that has slowed a busy disk down counts twice.
            if sample.is_busy(SATURATED_PERCENT) {
                self.backoff.fail(now, window);
            }
        } else {
            self.backoff = Backoff::default();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk that stores `journal` or `direct` MB/s, depending on the path.
    struct Disk {
        path: WritePath,
        now: Monotonic,
        journal: u64,
        direct: u64,
        /// How many times as long as on the idle disk a round takes.
        queueing: u32,
    }

    fn activity(is_writing: bool) -> Activity {
        Activity {
            is_writing,
            is_probing: false,
        }
    }

    impl Disk {
        fn new(journal: u64, direct: u64) -> Self {
            Self {
                path: WritePath::new(Some(PATH_WINDOW), None),
                now: Monotonic::ZERO,
                journal,
                direct,
                queueing: QUEUED_FACTOR,
            }
        }

        fn is_direct(&self) -> bool {
            self.path.lowered_size_min().is_some()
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
                    (Pass::Journal, self.journal, 2)
                };
                let stored = load.min(capacity);
                let busy = Duration::from_micros(10_000 * stored / capacity);
                self.path.advance(self.now, activity(false));
                let size = passes * stored * 10_000;
                self.path.add(pass, size);
                self.path.add_round(busy, busy / self.queueing);
                self.path.advance(self.now.after(busy), activity(true));
                self.now = self.now.after(Duration::from_millis(10));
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
        // The baseline is measured again from time to time.
        assert_eq!(disk.run(1_000, 600).0, 99);
    }

    #[test]
    fn direct_writes_that_store_less_are_rarely_tried() {
        for direct in [27, 55] {
            let mut disk = Disk::new(65, direct);
            let (percent, switches) = disk.run(1_000, 600);
            assert!(percent <= 1, "{direct}: {percent}");
            assert!((2..=24).contains(&switches), "{direct}: {switches}");
        }
    }

    #[test]
    fn an_occasional_good_window_does_not_keep_slower_direct_writes() {
        let (mut disk, mut percent_sum) = (Disk::new(65, 0), 0);
        for second in 0..300 {
            disk.direct = if second % 4 == 1 { 64 } else { 50 };
            percent_sum += disk.run(1_000, 1).0;
        }
        assert!(percent_sum / 300 <= 10, "{percent_sum}");
    }

    #[test]
    fn a_disk_whose_rounds_only_wait_for_its_latency_keeps_the_journal() {
        let mut disk = Disk::new(65, 125);
        disk.queueing = QUEUED_FACTOR - 1;
        assert_eq!(disk.run(1_000, 600), (0, 0));
    }

    #[test]
    fn a_disk_that_is_busy_with_small_rounds_keeps_the_journal() {
        assert_eq!(Disk::new(1, 125).run(1_000, 600), (0, 0));
    }

    #[test]
    fn without_a_window_the_threshold_never_changes() {
        let mut disk = Disk::new(65, 125);
        disk.path = WritePath::new(None, None);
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
    fn a_trial_waits_until_the_tails_are_written_out() {
        let mut disk = Disk::new(65, 125);
        while !disk.is_direct() {
            disk.now = disk.now.after(PATH_WINDOW);
            disk.path.add(Pass::Journal, 31_000_000);
            disk.path.advance(disk.now, activity(true));
        }
        for _ in 0..4 {
            disk.now = disk.now.after(PATH_WINDOW);
            disk.path.add(Pass::WriteOut, 31_000_000);
            disk.path.advance(disk.now, activity(true));
        }
        assert_eq!(disk.run(1_000, 10), (100, 0));
    }

    #[test]
    fn stated_limits_replace_the_trials() {
        let known = |journal| {
            let disk = KnownDisk {
                bytes_per_second: 125_000_000,
                bytes_per_operation: 40_000,
            };
            Disk {
                path: WritePath::new(Some(PATH_WINDOW), Some(disk)),
                ..Disk::new(journal, 125)
            }
        };
        let mut disk = known(62);
        assert_eq!(disk.run(1_000, 600), (99, 1));
        assert_eq!(disk.path.lowered_size_min(), Some(40_000));
        assert_eq!(disk.run(20, 600), (0, 1));
    }
}
