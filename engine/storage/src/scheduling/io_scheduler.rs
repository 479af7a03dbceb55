//! Divides the bandwidth of a data directory among all shards (decision 0059).
//!
//! Journal rounds never wait. Each piece of other work gets the next free start time. No start
//! depends on the end of another operation, so one that hangs blocks nothing.

use std::sync::Arc;
use std::time::Duration;

use types::Monotonic;

use super::bandwidth::Bandwidth;

/// Unused bandwidth is kept for this long, so that a writer can make up for its syncs.
const BURST_TIME: Duration = Duration::from_millis(5);

/// No piece waits longer, even if that exceeds the limit. A longer wait would look like a faulty
/// disk, and cancelled reads could leave a debt without bound.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// A piece pays for at most this many times its size in journal writes. Other work thus keeps a
/// quarter of the bandwidth, which the journal itself needs for its checkpoints.
const JOURNAL_FACTOR: u64 = 3;
const JOURNAL_DEBT_MAX: u64 = 4 * 1024 * 1024;

/// Under a limit, a segment write takes about 2 ms of the bandwidth. Its size is a multiple of what
/// cloud volumes count as one operation.
const PIECES_PER_SECOND: u64 = 500;
const PIECE_SIZE_MIN: u64 = 256 * 1024;

/// Beside small appends, the writers divide this size, so that a round queues behind little. Less
/// would leave the disk idle between the pieces.
const IN_FLIGHT_SIZE: u64 = 1024 * 1024;

/// The scheduler of one data directory. In its methods, `stated` is
/// [`crate::StoreOptions::bytes_per_second_max`].
#[derive(Debug)]
pub(crate) struct IoScheduler {
    bandwidth: Bandwidth,
    /// The time up to which the bandwidth has been given away.
    free_at: Monotonic,
    /// The bytes that journals have written ahead of waiting pieces.
    journal_debt: u64,
    /// Each task that is writing to a segment holds a clone.
    writers: Arc<()>,
}

impl IoScheduler {
    pub(crate) fn new() -> Self {
        Self {
            bandwidth: Bandwidth::new(),
            free_at: Monotonic::ZERO,
            journal_debt: 0,
            writers: Arc::new(()),
        }
    }

    /// Returns the time at which a read or write of `size` bytes may start.
    pub(crate) fn admit(&mut self, now: Monotonic, size: u64, stated: Option<u64>) -> Monotonic {
        self.bandwidth.add(now, size);
        let Some(rate) = self.limit(stated) else {
            return now;
        };
        let start = self.free_at.max(now);
        let paid = self.journal_debt.min(size * JOURNAL_FACTOR);
        self.journal_debt -= paid;
        self.charge(now, size + paid, rate);
        start
    }

    /// Accounts for a journal write of `size` bytes, which starts at once.
    pub(crate) fn add_journal_write(&mut self, now: Monotonic, size: u64, stated: Option<u64>) {
        self.bandwidth.add(now, size);
        match self.limit(stated) {
            Some(rate) if self.free_at <= now => self.charge(now, size, rate),
            Some(_) => self.journal_debt = (self.journal_debt + size).min(JOURNAL_DEBT_MAX),
            None => self.journal_debt = 0,
        }
    }

    /// Records the time of a synced round with `size` bytes of batches.
    pub(crate) fn observe_round(&mut self, began: Monotonic, ended: Monotonic, size: u64) {
        self.bandwidth.observe(began, ended, size);
    }

    /// Counts a task as writing to a segment until the result is dropped.
    pub(crate) fn add_writer(&self) -> Arc<()> {
        Arc::clone(&self.writers)
    }

    /// Returns the largest size of a segment write, if there is a limit or small appends need one.
    pub(crate) fn piece_size(&self, stated: Option<u64>) -> Option<u64> {
        let size = match self.limit(stated) {
            Some(rate) => rate / PIECES_PER_SECOND,
            None if self.bandwidth.has_small_appends() => {
                let writers = u64::try_from(Arc::strong_count(&self.writers) - 1).ok()?;
                IN_FLIGHT_SIZE.checked_div(writers)?
            }
            None => return None,
        };
        Some((size / PIECE_SIZE_MIN).max(1) * PIECE_SIZE_MIN)
    }

    /// Returns whether a large write to a journal would neither delay small appends nor take
    /// bandwidth that is needed.
    pub(crate) fn is_light(&self, now: Monotonic, stated: Option<u64>) -> bool {
        self.limit(stated).is_none() && self.bandwidth.is_light(now)
    }

    /// Returns the limit in bytes per second, if there is one.
    pub(crate) fn limit(&self, stated: Option<u64>) -> Option<u64> {
        stated
            .or_else(|| self.bandwidth.limit())
            .filter(|&it| it > 0)
    }

    fn charge(&mut self, now: Monotonic, size: u64, rate: u64) {
        let cost = Duration::from_nanos(size.saturating_mul(1_000_000_000) / rate);
        let earliest = Monotonic::from_start(now.since_start().saturating_sub(BURST_TIME));
        self.free_at = self
            .free_at
            .max(earliest)
            .after(cost)
            .min(now.after(WAIT_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SECOND: u64 = 1_000_000;

    /// Returns the end of a write, from its start and its size. Times are in microseconds.
    trait Disk: FnMut(u64, u64) -> u64 {}
    impl<F: FnMut(u64, u64) -> u64> Disk for F {}

    /// Serves one write after another.
    fn queue(mib_per_second: u64) -> impl Disk {
        let mut free = 0;
        move |now: u64, size: u64| {
            free = now.max(free) + size * SECOND / (mib_per_second * MIB);
            free + 100
        }
    }

    /// Grants a tenth of 125 MiB every 100 ms, as a cgroup does.
    fn slices() -> impl Disk {
        let grant = 125 * MIB / 10;
        let mut device = queue(1_000);
        let mut used = 0;
        move |now: u64, size: u64| {
            used = (now / 100_000 * grant).max(used) + size;
            device(now.max(used / grant * 100_000), size)
        }
    }

    fn at(us: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_micros(us))
    }

    /// Runs four bulk writers beside 100 rounds a second of `size` bytes. Returns the MiB a second
    /// of the writers and the p99 of the appends in milliseconds, for 30 s after the first three.
    fn run(disk: impl Disk, size: u64, stated: Option<u64>) -> (u64, u64) {
        let (rate, latencies) = run_all(disk, size, stated);
        (rate, latencies[latencies.len() * 99 / 100] / 1_000)
    }

    /// The same, with all latencies in microseconds and in ascending order.
    fn run_all(mut disk: impl Disk, size: u64, stated: Option<u64>) -> (u64, Vec<u64>) {
        let mut scheduler = IoScheduler::new();
        // The time of each task's next step, and its admitted size or the start of its round.
        let mut tasks = [(0, None); 5];
        let mut arrival = 0;
        let mut bytes = 0;
        let mut latencies = Vec::new();
        while arrival < 33 * SECOND {
            let index = (0..tasks.len()).min_by_key(|&it| tasks[it].0).unwrap();
            let (now, step) = tasks[index];
            tasks[index] = match (index, step) {
                (0, None) => {
                    scheduler.add_journal_write(at(now), 4096, stated);
                    (disk(now, 4096), Some(now))
                }
                (0, Some(began)) => {
                    scheduler.observe_round(at(began), at(now), size);
                    while arrival <= began {
                        latencies.extend((now > 3 * SECOND).then_some(now - arrival));
                        arrival += 9_973;
                    }
                    (arrival.max(now), None)
                }
                (_, None) => {
                    let piece = scheduler.piece_size(stated).unwrap_or(MIB);
                    let start = scheduler.admit(at(now), piece, stated).since_start();
                    (u64::try_from(start.as_micros()).unwrap(), Some(piece))
                }
                (_, Some(piece)) => {
                    bytes += piece * u64::from(now > 3 * SECOND);
                    (disk(now, piece), None)
                }
            };
        }
        latencies.sort_unstable();
        (bytes / 30 / MIB, latencies)
    }

    #[test]
    fn small_appends_stay_fast_beside_writers_that_saturate_a_capped_disk() {
        assert!(run(slices(), 100, Some(0)).1 > 50);
        assert!(run(queue(125), 100, Some(0)).1 > 50);
        for (stated, p99_max) in [(None, 15), (Some(112 * MIB), 5)] {
            for (rate, p99) in [run(slices(), 100, stated), run(queue(125), 100, stated)] {
                assert!(rate >= 107 && p99 <= p99_max, "{rate} MiB/s, {p99} ms");
            }
        }
    }

    #[test]
    fn a_probe_stalls_a_capped_disk_only_briefly() {
        for longest in [run_all(slices(), 100, None), run_all(queue(125), 100, None)] {
            assert!(
                longest.1.last() < Some(&30_000),
                "{:?} us",
                longest.1.last()
            );
        }
    }

    #[test]
    fn stalls_with_another_cause_before_a_probe_do_not_end_a_limit() {
        for from in (500_000..3 * SECOND).step_by(100_000) {
            let mut disk = slices();
            let mut hiccups = 2;
            let disk = |now, size| {
                let is_hit = size == 4096 && now > from && hiccups > 0;
                hiccups -= u32::from(is_hit);
                disk(now, size) + 11_000 * u64::from(is_hit)
            };
            let (_, latencies) = run_all(disk, 100, None);
            assert!(latencies[latencies.len() * 95 / 100] < 5_000, "{from}");
        }
    }

    #[test]
    fn there_is_no_limit_on_a_fast_disk_or_without_small_appends() {
        assert_eq!(
            run(queue(2_000), 100, None),
            run(queue(2_000), 100, Some(0))
        );
        assert_eq!(run(slices(), 0, None), run(slices(), 0, Some(0)));
    }

    #[test]
    fn a_limit_that_does_not_help_is_lifted() {
        let mut disk = queue(125);
        let slow_syncs = |now, size| disk(now, size) + if size == 4096 { 20_000 } else { 0 };
        assert!(run(slow_syncs, 100, None).0 >= 122);
    }

    #[test]
    fn a_limit_ends_soon_after_its_cause() {
        let mut slow = slices();
        let mut fast = queue(1_000);
        let disk = |now, size| {
            if now < 2 * SECOND {
                slow(now, size)
            } else {
                fast(now, size)
            }
        };
        assert!(run(disk, 100, None).0 >= 850);
    }

    #[test]
    fn writers_divide_a_mebibyte_only_beside_small_appends() {
        let mut scheduler = IoScheduler::new();
        let mut writers = vec![scheduler.add_writer(); 8];
        assert_eq!(scheduler.piece_size(None), None);
        scheduler.observe_round(at(0), at(100), 100);
        for (count, size) in [(8, MIB / 4), (2, MIB / 2), (1, MIB)] {
            writers.truncate(count);
            assert_eq!(scheduler.piece_size(None), Some(size));
        }
        scheduler.admit(at(SECOND), MIB, None);
        scheduler.admit(at(2 * SECOND), MIB, None);
        assert_eq!(scheduler.piece_size(None), None);
    }

    #[test]
    fn a_limit_from_a_busy_moment_does_not_survive_on_occasional_stalls() {
        for every in [150_000, 250_000] {
            let mut fast = queue(1_000);
            let disk = |now: u64, size: u64| {
                let (period, pause) = if now < 3 * SECOND / 2 {
                    (100_000, 95_000)
                } else {
                    (every, 22_000)
                };
                fast(now.max(now / period * period + pause), size)
            };
            let rate = run(disk, 100, None).0;
            assert!(rate >= 800, "{rate} MiB/s");
        }
    }

    #[test]
    fn a_journal_that_takes_all_bandwidth_starves_nothing() {
        let stated = Some(100 * MIB);
        let mut scheduler = IoScheduler::new();
        let mut start = Monotonic::ZERO;
        let mut pieces = 0;
        for ms in 0..1_000 {
            scheduler.add_journal_write(at(ms * 1_000), MIB, stated);
            if start <= at(ms * 1_000) {
                start = scheduler.admit(at(ms * 1_000), MIB, stated);
                pieces += 1;
            }
        }
        assert!((25..30).contains(&pieces), "{pieces}");
    }

    #[test]
    fn pieces_that_never_end_delay_others_for_a_bounded_time() {
        let mut scheduler = IoScheduler::new();
        for _ in 0..1_000 {
            assert!(scheduler.admit(at(0), MIB, Some(1)) <= at(0).after(WAIT_MAX));
        }
        assert_eq!(scheduler.admit(at(SECOND), MIB, Some(1)), at(SECOND));
    }
}
