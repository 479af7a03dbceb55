//! Leaky buckets that track quota usage and compute throttle times.
//!
//! A bucket fills with usage and drains at the quota's rate. Its capacity is [`WINDOW`] times the
//! rate. A client that overfills it is throttled until the excess has drained.
//!
//! ```text
//!  usage ──► │      │ ─┐
//!            │      │  ├ excess: the time it takes to drain is the throttle time
//!            ├──────┤ ─┘
//!            │//////│    capacity, WINDOW x rate: the burst allowed after a pause
//!            └──┐┌──┘
//!               └┘ rate
//! ```
//!
//! Kafka allows the same burst. A client that added it to its full rate would get a third more than
//! its quota in 30 seconds, so each key has two buckets, and is throttled only while both overflow.
//! The one with the whole burst drains a little more slowly, and the other is smaller. Over any 30
//! seconds, a client can therefore use at most 37 seconds of its rate, plus one request.
//!
//! This module has no clock and knows nothing about connections. Invariants:
//! 1. There are at most `count_max` buckets. An empty bucket is equivalent to no bucket and is
//!    evicted first. If none is empty, those that would drain soonest are evicted.
//! 2. A level is never negative or NaN.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Monotonic;

/// The period over which usage is averaged, which determines the allowed burst.
///
/// This matches Kafka's defaults: `quota.window.num` is 11, of which the last is still being
/// filled, and `quota.window.size.seconds` is 1.
pub const WINDOW: Duration = Duration::from_secs(10);

/// The part of the rate at which the bucket with the whole burst drains.
const BURST_DRAIN: f64 = 0.9;

/// The capacity of the bucket that drains at the full rate.
const SUSTAINED_WINDOW: Duration = Duration::from_secs(7);

/// If no bucket is empty, one in this many is evicted.
const EVICTION_DIVISOR: usize = 10;

/// A bounded set of buckets, keyed by quota entity.
#[derive(Debug)]
pub struct Buckets<K> {
    by_key: BTreeMap<K, Bucket>,
    count_max: usize,
    /// The capacity of a single bucket that replaces the two.
    fixed_window: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Bucket {
    level: f64,
    /// The drain rate, in units per second.
    rate: f64,
    /// The time at which `level` was last updated.
    at: Monotonic,
    /// The level of the bucket with the whole burst, at the same time.
    burst_level: f64,
}

impl<K: Ord + Clone> Buckets<K> {
    /// Creates an empty set of at most `count_max` buckets. Panics if `count_max` is zero.
    pub fn new(count_max: usize) -> Self {
        assert!(count_max > 0, "count_max must be positive");
        Self {
            by_key: BTreeMap::new(),
            count_max,
            fixed_window: None,
        }
    }

    /// Gives every bucket a capacity of `window` times its rate, however long it is in use.
    #[must_use]
    pub fn with_fixed_window(mut self, window: Duration) -> Self {
        self.fixed_window = Some(window);
        self
    }

    /// Adds `amount` to the usage of `key` and returns its throttle time.
    ///
    /// `rate` is in units of `amount` per second and must be positive. A negative `amount` is a
    /// refund. A changed rate applies from `now` on.
    pub fn charge(&mut self, now: Monotonic, key: K, rate: f64, amount: f64) -> Duration {
        if self.by_key.len() >= self.count_max && !self.by_key.contains_key(&key) {
            self.evict(now);
        }
        let fresh = Bucket {
            level: 0.0,
            rate,
            at: now,
            burst_level: 0.0,
        };
        let bucket = self.by_key.entry(key).or_insert(fresh);
        let drained = BURST_DRAIN * bucket.rate * now.since(bucket.at).as_secs_f64();
        bucket.burst_level = ((bucket.burst_level - drained).max(0.0) + amount).max(0.0);
        bucket.level = (bucket.level_at(now) + amount).max(0.0);
        bucket.rate = rate;
        bucket.at = now;
        let wait = |level: f64, window: Duration, drain: f64| {
            let seconds = (level - rate * window.as_secs_f64()) / (rate * drain);
            Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
        };
        match self.fixed_window {
            Some(window) => wait(bucket.level, window, 1.0),
            None => wait(bucket.level, SUSTAINED_WINDOW, 1.0).min(wait(
                bucket.burst_level,
                WINDOW,
                BURST_DRAIN,
            )),
        }
    }

    /// Like [`Self::charge`], unless the key is throttled already. It then fails with the throttle
    /// time, and adds nothing.
    pub fn try_charge(
        &mut self,
        now: Monotonic,
        key: K,
        rate: f64,
        amount: f64,
    ) -> Result<Duration, Duration> {
        let debt = self.charge(now, key.clone(), rate, 0.0);
        if debt.is_zero() {
            Ok(self.charge(now, key, rate, amount))
        } else {
            Err(debt)
        }
    }

    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    fn evict(&mut self, now: Monotonic) {
        self.by_key.retain(|_, bucket| bucket.level_at(now) > 0.0);
        if self.by_key.len() < self.count_max {
            return;
        }
        let drains_in = |(key, bucket): (&K, &Bucket)| {
            let seconds = bucket.level_at(now) / bucket.rate;
            (seconds, key.clone())
        };
        let mut soonest: Vec<(f64, K)> = self.by_key.iter().map(drains_in).collect();
        soonest.sort_by(|(left, _), (right, _)| left.total_cmp(right));
        for (_, key) in soonest.drain(..self.count_max.div_ceil(EVICTION_DIVISOR)) {
            self.by_key.remove(&key); // Invariant 1.
        }
    }
}

impl Bucket {
    fn level_at(&self, now: Monotonic) -> f64 {
        let drained = self.rate * now.since(self.at).as_secs_f64();
        // An infinite rate can produce NaN here, which `max` turns into zero (invariant 2).
        (self.level - drained).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(count: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(count))
    }

    fn charge(buckets: &mut Buckets<u32>, at: u64, key: u32, amount: f64) -> Duration {
        buckets.charge(second(at), key, 100.0, amount)
    }

    #[test]
    fn usage_beyond_ten_seconds_of_the_rate_is_throttled() {
        let mut buckets = Buckets::new(10);
        assert_eq!(charge(&mut buckets, 0, 1, 1000.0), Duration::ZERO);
        assert_eq!(charge(&mut buckets, 0, 1, 45.0), Duration::from_millis(500));
        assert_eq!(
            charge(&mut buckets, 0, 1, 90.0),
            Duration::from_millis(1500)
        );
        assert_eq!(
            charge(&mut buckets, 0, 2, 1000.0),
            Duration::ZERO,
            "each key has its own bucket"
        );
        assert_eq!(charge(&mut buckets, 2, 1, 0.0), Duration::ZERO);
        assert_eq!(charge(&mut buckets, 2, 1, 45.0), Duration::ZERO);
        assert_eq!(charge(&mut buckets, 2, 1, 90.0), Duration::from_secs(1));
    }

    #[test]
    fn a_client_that_obeys_the_throttle_time_stays_within_the_rate() {
        let mut buckets = Buckets::new(10);
        let (mut now, mut used) = (Monotonic::ZERO, 0.0);
        while now < second(1000) {
            used += 730.0;
            let wait = buckets.charge(now, 1, 100.0, 730.0);
            now = now.after(wait);
        }
        let most = 100.0 * (1000.0 + WINDOW.as_secs_f64()) + 730.0;
        assert!(used <= most && used > most - 2.0 * 730.0, "{used}");
    }

    #[test]
    fn a_client_that_never_waits_gets_at_most_1_3_times_its_rate_in_30_seconds() {
        // It first stays just below its rate, so that its burst comes at any point of the period.
        for modest_ms in (0..30_000).step_by(1_000) {
            let mut buckets = Buckets::new(10);
            let attempts = (0..30_000).filter(|ms| *ms >= modest_ms || ms % 2_020 == 0);
            let times = attempts.map(|ms| Monotonic::from_start(Duration::from_millis(ms)));
            let accepted = times.filter(|&now| buckets.try_charge(now, 1, 100.0, 200.0).is_ok());
            assert_eq!(accepted.count() * 200, 3_800, "{modest_ms}");
        }
    }

    #[test]
    fn a_fixed_window_does_not_shrink_and_a_refund_ends_a_debt() {
        let mut buckets = Buckets::new(10).with_fixed_window(Duration::from_secs(11));
        assert_eq!(charge(&mut buckets, 0, 1, 4000.0), Duration::from_secs(29));
        let refused = buckets.try_charge(second(20), 1, 100.0, 1.0);
        assert_eq!(refused, Err(Duration::from_secs(9)));
        assert_eq!(charge(&mut buckets, 20, 1, -4000.0), Duration::ZERO);
        assert_eq!(charge(&mut buckets, 20, 1, 1200.0), Duration::from_secs(1));
    }

    #[test]
    fn a_new_rate_applies_from_now_on() {
        let mut buckets = Buckets::new(10);
        assert_eq!(
            buckets.charge(second(0), 1, 100.0, 2800.0),
            Duration::from_secs(20)
        );
        assert_eq!(buckets.charge(second(5), 1, 250.0, 0.0), Duration::ZERO);
        assert_eq!(
            buckets.charge(second(5), 1, 50.0, 0.0),
            Duration::from_secs(39)
        );
    }

    #[test]
    fn an_infinite_rate_never_throttles() {
        let mut buckets = Buckets::new(10);
        for at in [0, 0, 5] {
            assert_eq!(
                buckets.charge(second(at), 1, f64::INFINITY, 1e18),
                Duration::ZERO
            );
        }
        assert_eq!(buckets.charge(second(6), 1, 1.0, 10.0), Duration::ZERO);
    }

    #[test]
    fn the_throttle_time_saturates() {
        let mut buckets = Buckets::new(10);
        assert_eq!(buckets.charge(second(0), 1, 1e-9, 1e18), Duration::MAX);
    }

    #[test]
    fn empty_buckets_are_evicted_first_then_those_that_drain_soonest() {
        let mut buckets = Buckets::new(20);
        for key in 0..20 {
            charge(&mut buckets, 0, key, 100.0 * f64::from(key + 1));
        }
        charge(&mut buckets, 5, 100, 1.0);
        assert_eq!(buckets.count(), 16, "five were empty");
        for key in 101..105 {
            charge(&mut buckets, 5, key, 1.0);
        }
        assert_eq!(buckets.count(), 20);
        charge(&mut buckets, 5, 200, 1.0);
        assert_eq!(buckets.count(), 19, "two were evicted");
        assert_eq!(
            charge(&mut buckets, 5, 19, 80.0),
            Duration::from_secs(7),
            "the fullest bucket is kept"
        );
    }

    #[test]
    fn the_count_stays_within_its_bound() {
        let mut buckets = Buckets::new(3);
        for key in 0..1000 {
            charge(&mut buckets, 0, key, 1e6);
            assert!(buckets.count() <= 3);
        }
    }
}
