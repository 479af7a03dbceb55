//! The latency histogram used by metrics throughout the broker.

use std::time::Duration;

/// The number of buckets in a [`Latencies`] histogram.
pub const LATENCY_BUCKETS: usize = 26;

/// A histogram of durations with power-of-two buckets.
///
/// A duration goes into the first bucket `i` for which it is less than 2^i microseconds. The last
/// bucket is unbounded and counts everything from 2^24 us (16.8 s) up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Latencies {
    counts: [u64; LATENCY_BUCKETS],
    sum_us: u64,
}

impl Latencies {
    pub fn record(&mut self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bits = usize::try_from(u64::BITS - micros.leading_zeros()).unwrap_or(LATENCY_BUCKETS);
        if let Some(count) = self.counts.get_mut(bits.min(LATENCY_BUCKETS - 1)) {
            *count += 1;
        }
        self.sum_us = self.sum_us.saturating_add(micros);
    }

    /// Returns the count of each bucket, shortest durations first. The counts are not cumulative.
    pub fn counts(&self) -> &[u64; LATENCY_BUCKETS] {
        &self.counts
    }

    /// Returns the exclusive upper bound of bucket `index`, or `None` for the unbounded last
    /// bucket.
    pub fn bucket_end(index: usize) -> Option<Duration> {
        let shift = u32::try_from(index)
            .ok()
            .filter(|_| index + 1 < LATENCY_BUCKETS)?;
        Some(Duration::from_micros(1 << shift))
    }

    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all durations, each rounded down to whole microseconds.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// Adds the counts of `other`, typically from another shard.
    pub fn merge(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_falls_into_the_first_bucket_that_ends_after_it() {
        for micros in [0, 1, 2, 3, 4, 1000, 1023, 1024, 16_777_215] {
            let mut latencies = Latencies::default();
            let duration = Duration::from_micros(micros);
            latencies.record(duration);
            let bucket = latencies
                .counts()
                .iter()
                .position(|&count| count == 1)
                .unwrap();
            assert!(
                duration < Latencies::bucket_end(bucket).unwrap(),
                "{micros}"
            );
            if bucket > 0 {
                assert!(
                    duration >= Latencies::bucket_end(bucket - 1).unwrap(),
                    "{micros}"
                );
            }
        }
    }

    #[test]
    fn the_last_bucket_has_no_end() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_secs(17));
        latencies.record(Duration::MAX);
        assert_eq!(latencies.counts()[LATENCY_BUCKETS - 1], 2);
        assert_eq!(Latencies::bucket_end(LATENCY_BUCKETS - 1), None);
        assert_eq!(
            Latencies::bucket_end(LATENCY_BUCKETS - 2),
            Some(Duration::from_micros(1 << 24))
        );
    }
}
