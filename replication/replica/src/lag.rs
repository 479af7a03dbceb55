//! Measures the time that a follower takes to persist the leader's appends.
//!
//! As with TCP's round-trip time, one append is timed at a time, from the leader's write until the
//! follower reports it as persisted. The memory for this does not depend on the number of appends
//! in flight.

use std::time::Duration;

use types::{Monotonic, Offset};

use crate::mutants::{self, Mutant};

/// The longest wait for a fetch that does not count as latency.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(250);

/// A follower is slow if its latency exceeds the median of its peers by this factor.
pub(crate) const SLOW_FACTOR: u32 = 4;

/// A follower must be slow for this long to be removed, and idle for this long to count as fast
/// again.
pub(crate) const SLOW_FOR: Duration = Duration::from_secs(1);

/// A follower whose node reports a hung disk is removed after being slow for this long. It is not
/// zero, because only a latency above [`LagLimits::latency`] is compared with those of the peers.
const HUNG_SLOW_FOR: Duration = Duration::from_millis(50);

/// The limits beyond which a follower leaves the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagLimits {
    /// `replica.lag.time.max.ms`.
    pub time: Duration,
    /// `replica.latency.max.ms`. A follower within it is never slow, however fast its peers are.
    pub latency: Duration,
}

/// Returns the latency up to which a follower may join the ISR, if it would leave above `limit`.
pub fn join_limit(limit: Duration) -> Duration {
    limit.saturating_sub(limit / 10)
}

/// One measurement of a follower, compared with the other replicas of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sample {
    Fast,
    /// An in-sync follower was slow with the append of this time.
    Slow {
        latency: Duration,
        began: Monotonic,
    },
    /// A follower outside the ISR was slow.
    Behind,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    /// The leader's log end offset that is being timed. `None` while the follower is caught up.
    target: Option<Offset>,
    /// The start of the current measurement, or the end of the last one.
    since: Monotonic,
    /// The result of the last measurement.
    last: Duration,
    /// The start of the current streak of slow measurements.
    slow_since: Option<Monotonic>,
    /// Whether the follower has requested records since the measurement began.
    has_fetched: bool,
    /// Whether the measurement began with an append, and not with records that were already there.
    is_of_append: bool,
    /// The time of the leader's last append.
    appended_at: Monotonic,
    /// Whether the follower's node reports a hung disk.
    pub(crate) has_hung_disk: bool,
}

impl Lag {
    /// Starts timing a follower that has not fetched yet.
    pub(crate) fn new(log_end: Offset, now: Monotonic) -> Self {
        Self {
            target: Some(log_end),
            since: now,
            last: Duration::ZERO,
            slow_since: None,
            has_fetched: false,
            is_of_append: false,
            appended_at: now,
            has_hung_disk: false,
        }
    }

    /// Starts a new measurement, as if the follower had not fetched yet.
    pub(crate) fn restart(&mut self, log_end: Offset, now: Monotonic) {
        self.begin(Some(log_end), now);
    }

    fn begin(&mut self, target: Option<Offset>, now: Monotonic) {
        (self.target, self.since, self.has_fetched) = (target, now, false);
        self.is_of_append = false;
    }

    /// Starts a new measurement unless the follower has persisted the whole log.
    pub(crate) fn reset(&mut self, persisted_end: Offset, log_end: Offset, now: Monotonic) {
        self.begin((persisted_end < log_end).then_some(log_end), now);
    }

    /// Records that the follower requested records from `offset`.
    ///
    /// Outside a stream, a record waits up to one round trip for the next fetch, and its
    /// acknowledgement takes another. Up to [`FETCH_WAIT_MAX`] of the wait is excluded, so that
    /// network latency counts only once.
    pub(crate) fn fetched(&mut self, offset: Offset, now: Monotonic) {
        let is_first = !std::mem::replace(&mut self.has_fetched, true);
        if is_first && self.target.is_some_and(|target| offset < target) {
            self.since = self.since.after(FETCH_WAIT_MAX).min(now);
        }
    }

    /// Starts timing an append unless a measurement is already in progress.
    pub(crate) fn appended(&mut self, log_end: Offset, now: Monotonic) {
        self.appended_at = now;
        if self.target.is_some() {
            return;
        }
        if now.since(self.since) >= SLOW_FOR {
            (self.last, self.slow_since) = (Duration::ZERO, None);
        }
        self.begin(Some(log_end), now);
        self.is_of_append = true;
    }

    /// Returns the start of the current measurement, if it is that of an append.
    pub(crate) fn timed_append(&self) -> Option<Monotonic> {
        self.is_of_append.then_some(self.since)
    }

    /// Records the follower's persisted end. If this completes a measurement, returns whether that
    /// is within `limit`. A longer one counts as slow.
    pub(crate) fn persisted(
        &mut self,
        persisted_end: Offset,
        log_end: Offset,
        limit: Duration,
        now: Monotonic,
    ) -> Option<bool> {
        if self.target.is_none_or(|target| persisted_end < target) {
            return None;
        }
        self.last = now.since(self.since);
        if self.last > limit {
            let over = self.since.after(limit);
            self.slow_since.get_or_insert(over);
        } else {
            self.slow_since = None;
        }
        let began = self.since;
        self.reset(persisted_end, log_end, now);
        // The log's last records have been on their way since they were appended.
        if self.target.is_some() && !mutants::is_on(Mutant::LatencyTimedFromReport) {
            (self.since, self.is_of_append) = (self.appended_at.max(began), true);
        }
        Some(self.slow_since.is_none())
    }

    /// Returns the follower's current latency.
    pub(crate) fn latency(&self, now: Monotonic) -> Duration {
        match self.target {
            Some(_) => self.last.max(now.since(self.since)),
            None => self.last,
        }
    }

    /// Returns whether an append is being timed, or was a moment ago.
    pub(crate) fn is_active(&self, now: Monotonic) -> bool {
        self.target.is_some() || (!self.last.is_zero() && now.since(self.since) < SLOW_FOR)
    }

    pub(crate) fn is_slow(&self, now: Monotonic) -> bool {
        self.slow_since.is_some() && self.fast_at().is_none_or(|at| now < at)
    }

    /// Returns the time at which a slow follower counts as fast again if it stays idle.
    pub(crate) fn fast_at(&self) -> Option<Monotonic> {
        let is_idle = self.slow_since.is_some() && self.target.is_none();
        is_idle.then(|| self.since.after(SLOW_FOR))
    }

    /// Returns the time at which the follower is due for removal as slow, if it makes no progress.
    pub(crate) fn slow_at(&self, limit: Duration) -> Option<Monotonic> {
        self.target?;
        let over = self.since.after(limit);
        let slow_since = self.slow_since.unwrap_or(over);
        let slow_for = if self.has_hung_disk {
            HUNG_SLOW_FOR
        } else {
            SLOW_FOR
        };
        Some(over.max(slow_since.after(slow_for)))
    }

    /// Returns the time at which the follower will have lagged for `time`, if it makes no progress.
    pub(crate) fn behind_at(&self, time: Duration) -> Option<Monotonic> {
        self.target.map(|_| self.since.after(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW_LATENCY_MIN: Duration = Duration::from_millis(250);

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns a follower that is caught up at 0 ms.
    fn idle() -> Lag {
        let mut lag = Lag::new(offset(0), at(0));
        persist(&mut lag, 0, 0);
        lag
    }

    fn persist(lag: &mut Lag, end: i64, ms: u64) {
        lag.persisted(offset(end), offset(end), SLOW_LATENCY_MIN, at(ms));
    }

    #[test]
    fn a_stalled_follower_is_slow_one_second_after_the_limit() {
        let mut lag = idle();
        assert_eq!(lag.slow_at(SLOW_LATENCY_MIN), None);
        lag.appended(offset(5), at(100));
        lag.appended(offset(9), at(200));
        persist(&mut lag, 4, 300);
        assert_eq!(lag.slow_at(SLOW_LATENCY_MIN), Some(at(1_350)));
        assert_eq!(lag.behind_at(Duration::from_secs(30)), Some(at(30_100)));
        persist(&mut lag, 5, 300);
        assert_eq!(lag.slow_at(SLOW_LATENCY_MIN), None);
    }

    #[test]
    fn a_fast_measurement_ends_a_slow_streak() {
        let mut lag = idle();
        for (end, ms) in [(1, 0), (2, 301), (3, 602)] {
            lag.appended(offset(end), at(ms));
            persist(&mut lag, end, ms + 300);
        }
        lag.appended(offset(4), at(903));
        assert_eq!(lag.slow_at(SLOW_LATENCY_MIN), Some(at(1_250)));
        assert!(lag.is_slow(at(903)));
        persist(&mut lag, 4, 1_000);
        assert!(!lag.is_slow(at(1_000)));
    }

    #[test]
    fn a_slow_measurement_is_forgotten_after_a_pause() {
        let mut lag = idle();
        lag.appended(offset(1), at(0));
        persist(&mut lag, 1, 300);
        assert!(lag.is_slow(at(1_299)) && !lag.is_slow(at(1_300)));
        lag.appended(offset(2), at(5_000));
        assert_eq!(lag.slow_at(SLOW_LATENCY_MIN), Some(at(6_250)));
        assert_eq!(lag.latency(at(5_010)), Duration::from_millis(10));
    }
}
