//! Finds a queue that grew while the load was on. The end of a run does not show it, because a
//! broker whose writes starve its reads catches up as soon as the producers stop.
//!
//! Threads count the records that reach each stage in each slice of the measurement. The queue
//! between two stages is the difference of their running totals. Only its lowest level over a long
//! span counts, so a short pause or a periodic flush is not growth.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use types::Monotonic;

use crate::overload::{JITTER_S, THROUGHPUT_FRACTION_MIN};
use crate::tally::Window;
use crate::units::{self, as_f64};

const SLICES: u16 = 1000;

/// A queue must stand for a quarter of the load or for its last tenth, and at least for this long.
const SPAN_MIN: Duration = Duration::from_millis(250);

/// The stages that the records of a run pass.
#[derive(Debug)]
pub(crate) struct Queues {
    pub(super) ready: Stage,
    pub(super) acked: Stage,
    pub(super) consumed: Stage,
}

impl Queues {
    pub(super) fn new(window: Window) -> Self {
        Self {
            ready: Stage::new(window),
            acked: Stage::new(window),
            consumed: Stage::new(window),
        }
    }
}

#[derive(Debug)]
pub(super) struct Stage {
    start: Monotonic,
    slice: Duration,
    /// The first count is that of the warm-up.
    counts: Vec<AtomicU64>,
    /// The shortest time that any record took to get here, which is latency and not queueing.
    transit_ns: AtomicU64,
}

impl Stage {
    fn new(window: Window) -> Self {
        Self {
            start: window.start,
            slice: window.end.since(window.start) / u32::from(SLICES),
            counts: (0..=SLICES).map(|_| AtomicU64::new(0)).collect(),
            transit_ns: AtomicU64::new(u64::MAX),
        }
    }

    /// Counts records that have reached this stage at the given time, with the given age.
    pub(super) fn add(&self, records: u64, at: Monotonic, age: Duration) {
        if let Some(count) = self.counts.get(self.slices(at.since(self.start))) {
            count.fetch_add(records, Ordering::Relaxed);
        }
        if age < self.transit() {
            let nanos = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
            self.transit_ns.fetch_min(nanos, Ordering::Relaxed);
        }
    }

    /// Returns the growth of the queue in front of this stage, or 0 if it is within the tolerance.
    /// Each record of `source` must arrive `copies` times, and may wait for `wait` on purpose.
    pub(super) fn growth(&self, source: &Self, copies: u64, wait: Duration) -> u64 {
        let entered = source.totals(copies);
        let left = self.totals(1);
        // The producers of other processes may start late and stop early.
        let first = entered.partition_point(|&it| it == entered[0]) - 1;
        let last = entered.partition_point(|&it| it < entered[usize::from(SLICES)]);
        let length = last.saturating_sub(first);
        let span = |divisor: usize| (length / divisor).max(self.slices(SPAN_MIN));
        if length < span(4) {
            return 0;
        }
        let transit = self.slices(self.transit().saturating_sub(source.transit()));
        // A run cannot show that a latency of most of its length is steady.
        let delay = transit.min(length / 2) + self.slices(wait);
        let overdue = |at: usize| entered[at.saturating_sub(delay)].saturating_sub(left[at]);
        let queue: Vec<_> = (first..=last).map(overdue).collect();
        let spans = queue.windows(span(4)).chain([&queue[length - span(10)..]]);
        let standing = spans.filter_map(|it| it.iter().min()).max();
        let growth = standing.map_or(0, |it| it.saturating_sub(queue[0]));
        let seconds = self.slice.as_secs_f64() * as_f64(units::count(length));
        let share = 1.0 - THROUGHPUT_FRACTION_MIN + JITTER_S / seconds;
        // One batch in transit is not a queue, however large it is.
        let steps = entered.windows(2).map(|it| it[1] - it[0]);
        let batch = steps.filter(|&it| it > 0).min().unwrap_or_default();
        let tolerance = share * as_f64(entered[last] - entered[first]) + as_f64(batch);
        if as_f64(growth) > tolerance {
            growth
        } else {
            0
        }
    }

    fn totals(&self, copies: u64) -> Vec<u64> {
        let totals = self.counts.iter().scan(0, |sum, it| {
            *sum += it.load(Ordering::Relaxed) * copies;
            Some(*sum)
        });
        totals.collect()
    }

    fn slices(&self, time: Duration) -> usize {
        let count = time.as_nanos().div_ceil(self.slice.as_nanos().max(1));
        usize::try_from(count).unwrap_or(usize::MAX)
    }

    fn transit(&self) -> Duration {
        Duration::from_nanos(self.transit_ns.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// One record enters in each millisecond of `load`. The measurement is from 2 s to 12 s.
    fn grows(load: Range<u64>, leaves_at: fn(u64) -> u64) -> bool {
        let at = |millis| Monotonic::from_start(Duration::from_millis(millis));
        let queues = Queues::new(Window {
            start: at(2000),
            end: at(12_000),
        });
        for millis in load {
            let left = at(leaves_at(millis).max(millis));
            queues.acked.add(1, at(millis), Duration::ZERO);
            queues.consumed.add(1, left, left.since(at(millis)));
        }
        queues.consumed.growth(&queues.acked, 1, Duration::ZERO) > 0
    }

    #[test]
    fn a_queue_counts_although_it_is_gone_when_the_run_ends() {
        assert!(grows(0..12_000, |it| (it * 11 / 10).min(12_000)));
        assert!(grows(0..12_000, |it| (it * 2).min(8000)));
        assert!(grows(0..12_000, |it| if it > 10_000 { 12_001 } else { it }));
        assert!(grows(3000..4000, |it| 2 * it - 3000));
        assert!(grows(2000..12_000, |_| 25_000));
        assert!(grows(0..12_000, |_| 25_000));
    }

    #[test]
    fn steady_latency_periodic_flushes_a_pause_and_a_shrinking_queue_are_not_growth() {
        assert!(!grows(2000..12_000, |it| it + 4000));
        assert!(!grows(0..12_000, |it| it.next_multiple_of(1500)));
        assert!(!grows(0..12_000, |it| if it > 5000 { 7500 } else { it }));
        assert!(!grows(0..12_000, |it| 2000 + it * 9 / 10));
        assert!(!grows(0..0, |it| it));
    }
}
