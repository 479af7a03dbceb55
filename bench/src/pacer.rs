//! The schedule of an open loop, and the generator's delay behind it.
//!
//! The n-th request is due at `start + n / rate`, regardless of earlier requests. A slow response
//! therefore does not reduce the load, and the queueing that it causes counts as latency. Delay
//! that the generator itself adds is reported separately as *slip*. Too much slip makes a run
//! invalid.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::Serialize;
use types::Monotonic;

use crate::latency::{Latencies, Micros};
use crate::statistics::percent;

/// By default, a request is late if it is sent more than this long after its due time.
pub(crate) const SLIP_MAX: Duration = Duration::from_millis(1);

pub(crate) const REMEDY: &str = "stop other programs, give the generator its own machine or real-time \
    priority (chrt -f 1), or allow more delay with --slip-max";

/// A run is invalid if a higher percentage of its requests is late.
const LATE_PERCENT_MAX: f64 = 1.0;

/// The due times of a run's requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// The due time of the first request.
    pub(crate) start: Monotonic,
    /// The total rate, across all connections.
    pub(crate) rate_per_second: NonZeroU32,
}

impl Schedule {
    /// Returns the due time of request `index`, counting from 0.
    pub(crate) fn due(&self, index: u64) -> Monotonic {
        self.start.after(self.offset(index))
    }

    /// Returns the number of requests that are due before `start + duration`.
    pub(crate) fn count_within(&self, duration: Duration) -> u64 {
        let nanos = duration.as_nanos();
        let count = (nanos * u128::from(self.rate_per_second.get())).div_ceil(1_000_000_000);
        u64::try_from(count).unwrap_or(u64::MAX)
    }

    /// Returns the due times of one of `senders` senders, which take turns at `count` requests.
    pub(crate) fn share(
        self,
        count: u64,
        sender: usize,
        senders: usize,
    ) -> impl Iterator<Item = Monotonic> {
        let indexes = (0..count).skip(sender).step_by(senders);
        indexes.map(move |index| self.due(index))
    }

    /// Computes the offset directly from the index, so that rounding errors do not accumulate.
    fn offset(&self, index: u64) -> Duration {
        let rate = u64::from(self.rate_per_second.get());
        let rest_nanos = (index % rate) * 1_000_000_000 / rate;
        Duration::from_secs(index / rate) + Duration::from_nanos(rest_nanos)
    }
}

/// The delays between the due times and send times of requests.
#[derive(Clone, Debug)]
pub(crate) struct Slips {
    slips: Latencies,
}

/// A summary of [`Slips`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Slip {
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) max_us: f64,
    limit_us: f64,
    /// The percentage of requests sent later than the limit.
    pub(crate) late_percent: f64,
    /// Whether few enough requests were late for the run to be valid.
    pub(crate) valid: bool,
}

impl Slips {
    pub(crate) fn new() -> Self {
        Self {
            slips: Latencies::new(),
        }
    }

    /// Records a request that is sent at `now`. An early request has zero slip.
    pub(crate) fn record(&mut self, due: Monotonic, now: Monotonic) {
        self.slips.record(now.since(due));
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.slips.merge(&other.slips);
    }

    pub(crate) fn slip(&self) -> Slip {
        self.slip_within(SLIP_MAX)
    }

    pub(crate) fn slip_within(&self, limit: Duration) -> Slip {
        let percentiles = self.slips.percentiles();
        let late_percent = percent(self.slips.count_above(limit), self.slips.count());
        Slip {
            p50_us: percentiles.p50_us,
            p99_us: percentiles.p99_us,
            max_us: percentiles.max_us,
            limit_us: limit.as_secs_f64() * 1e6,
            late_percent,
            valid: late_percent <= LATE_PERCENT_MAX,
        }
    }
}

impl fmt::Display for Slip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (p50, p99, max) = (
            Micros(self.p50_us),
            Micros(self.p99_us),
            Micros(self.max_us),
        );
        let limit = Micros(self.limit_us);
        write!(
            f,
            "p50 {p50} p99 {p99} max {max}, {:.2} % later than {limit}{}",
            self.late_percent,
            if self.valid { "" } else { " - INVALID RUN" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(rate: u32) -> Schedule {
        Schedule {
            start: Monotonic::from_start(Duration::from_secs(5)),
            rate_per_second: NonZeroU32::new(rate).unwrap(),
        }
    }

    fn since_start(schedule: &Schedule, index: u64) -> Duration {
        schedule.due(index).since(schedule.start)
    }

    #[test]
    fn due_times_do_not_drift_at_a_rate_that_does_not_divide_a_second() {
        let thirds = schedule(3);
        assert_eq!(since_start(&thirds, 0), Duration::ZERO);
        assert_eq!(since_start(&thirds, 1), Duration::from_nanos(333_333_333));
        assert_eq!(since_start(&thirds, 2), Duration::from_nanos(666_666_666));
        assert_eq!(since_start(&thirds, 3), Duration::from_secs(1));
        assert_eq!(
            since_start(&thirds, 3_000_000),
            Duration::from_secs(1_000_000)
        );
    }

    #[test]
    fn count_within_counts_requests_due_before_the_end() {
        let schedule = schedule(1000);
        assert_eq!(schedule.count_within(Duration::ZERO), 0);
        assert_eq!(schedule.count_within(Duration::from_secs(10)), 10_000);
        let count = schedule.count_within(Duration::from_micros(2500));
        assert_eq!(count, 3);
        assert!(since_start(&schedule, count - 1) < Duration::from_micros(2500));
        assert!(since_start(&schedule, count) >= Duration::from_micros(2500));
    }

    #[test]
    fn slip_is_measured_from_the_due_time_and_is_zero_when_early() {
        let due = |micros| Monotonic::from_start(Duration::from_micros(micros));
        let mut slips = Slips::new();
        slips.record(due(1000), due(900));
        slips.record(due(1000), due(1000));
        slips.record(due(1000), due(2000));
        assert_eq!(slips.slips.count_above(SLIP_MAX), 0, "1 ms is not yet late");
        slips.record(due(1000), due(2001));
        assert_eq!(slips.slips.count_above(SLIP_MAX), 1);
        let slip = slips.slip();
        assert!((slip.late_percent - 25.0).abs() < f64::EPSILON);
        assert!((slip.max_us - 1001.0).abs() <= 1.001);
        assert!(!slip.valid);
        assert!(slips.slip_within(Duration::from_millis(2)).valid);
    }

    #[test]
    fn a_run_is_valid_with_one_late_request_in_a_hundred() {
        let due = Monotonic::ZERO;
        let late = due.after(Duration::from_millis(40));
        let mut slips = Slips::new();
        for index in 0..200 {
            slips.record(due, if index < 2 { late } else { due });
        }
        assert!(slips.slip().valid);
        let mut more = Slips::new();
        more.record(due, late);
        slips.merge(&more);
        assert!(!slips.slip().valid, "three in 201 exceeds the limit");
    }

    #[test]
    fn the_shares_of_all_senders_cover_the_schedule() {
        let schedule = Schedule {
            start: Monotonic::ZERO,
            rate_per_second: NonZeroU32::new(100).unwrap(),
        };
        let shares = (0..3).flat_map(|sender| schedule.share(10, sender, 3));
        let mut due_times: Vec<_> = shares.collect();
        due_times.sort_unstable();
        let want = (0..10).map(|index| Monotonic::from_start(Duration::from_millis(index * 10)));
        assert_eq!(due_times, want.collect::<Vec<_>>());
    }
}
