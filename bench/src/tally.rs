//! Totals and latencies within a run's measurement window.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::Monotonic;

use crate::latency::Latencies;
use crate::units::as_f64;

/// An amount of data, in batches, records and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Volume {
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// The encoded size of the batches.
    pub(crate) bytes: u64,
    /// The size of the values. Only producers count it.
    pub(crate) payload_bytes: u64,
}

impl Volume {
    pub(crate) fn add(&mut self, other: Self) {
        self.batches = self.batches.saturating_add(other.batches);
        self.records = self.records.saturating_add(other.records);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.payload_bytes = self.payload_bytes.saturating_add(other.payload_bytes);
    }
}

/// The measured part of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// The end of the warm-up.
    pub(crate) start: Monotonic,
    /// No new request is sent at or after this time.
    pub(crate) end: Monotonic,
}

impl Window {
    /// Creates a window that starts `warm_up` after `now`.
    pub(crate) fn new(now: Monotonic, warm_up: Duration, measured: Duration) -> Self {
        let start = now.after(warm_up);
        Self {
            start,
            end: start.after(measured),
        }
    }
}

/// Latencies and totals for a period of time.
#[derive(Clone, Debug)]
pub(crate) struct Counts {
    pub(crate) latencies: Latencies,
    pub(crate) requests: u64,
    pub(crate) volume: Volume,
    /// Requests and records that were due in the warm-up, but completed in this period.
    pub(crate) warm_up_requests: u64,
    pub(crate) warm_up: Volume,
    /// The time at which the last request was counted.
    pub(crate) last: Monotonic,
}

impl Counts {
    pub(crate) fn new() -> Self {
        Self {
            latencies: Latencies::new(),
            requests: 0,
            volume: Volume::default(),
            warm_up_requests: 0,
            warm_up: Volume::default(),
            last: Monotonic::ZERO,
        }
    }

    /// Counts a response and its latency, unless it arrived during the warm-up.
    pub(crate) fn count(
        &mut self,
        window: &Window,
        volume: Volume,
        since: Monotonic,
        now: Monotonic,
    ) {
        if now >= window.start {
            self.requests += 1;
            self.volume.add(volume);
            self.latencies.record(now.since(since));
            self.last = now;
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.latencies.merge(&other.latencies);
        self.requests = self.requests.saturating_add(other.requests);
        self.volume.add(other.volume);
        self.warm_up_requests = self.warm_up_requests.saturating_add(other.warm_up_requests);
        self.warm_up.add(other.warm_up);
        self.last = self.last.max(other.last);
    }

    /// Returns the totals of all work that the broker did in this period, without latencies.
    pub(crate) fn with_warm_up(&self) -> Self {
        let mut all = Self::new();
        all.requests = self.requests.saturating_add(self.warm_up_requests);
        all.volume = self.volume;
        all.volume.add(self.warm_up);
        all
    }

    /// Returns the share of `elapsed` that was not spent on the warm-up's queue. It is no shorter
    /// than `schedule`, so that a stall in the warm-up cannot raise a rate above the offered one.
    pub(crate) fn own_time(&self, elapsed: Duration, schedule: Duration) -> Duration {
        let own = as_f64(self.volume.records.max(1));
        let share = elapsed.mul_f64(own / (own + as_f64(self.warm_up.records)));
        share.max(schedule).min(elapsed)
    }

    /// Adds records of the warm-up of which only the number is known. They resemble the others.
    pub(crate) fn inherit(&mut self, records: u64) {
        let own = u128::from(self.volume.records.max(1));
        let scaled =
            |it: u64| u64::try_from(u128::from(it) * u128::from(records) / own).unwrap_or_default();
        self.warm_up_requests += scaled(self.requests);
        self.warm_up.add(Volume {
            batches: scaled(self.volume.batches),
            records,
            bytes: scaled(self.volume.bytes),
            payload_bytes: scaled(self.volume.payload_bytes),
        });
    }

    /// Sums the counts of several threads. Also returns the time from the start of the window to
    /// the last response.
    pub(crate) fn sum(window: &Window, all: &[Self]) -> (Self, Duration) {
        let mut sum = Self::new();
        for counts in all {
            sum.add(counts);
        }
        let elapsed = sum.last.since(window.start);
        (sum, elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_counted_from_the_end_of_the_warm_up() {
        let at = |millis| Monotonic::from_start(Duration::from_millis(millis));
        let (warm_up, measured) = (Duration::from_millis(500), Duration::from_secs(1));
        let window = Window::new(at(1000), warm_up, measured);
        assert_eq!((window.start, window.end), (at(1500), at(2500)));
        let volume = Volume {
            batches: 1,
            records: 10,
            bytes: 100,
            payload_bytes: 0,
        };
        let (mut one, mut other) = (Counts::new(), Counts::new());
        one.count(&window, volume, at(1400), at(1499));
        one.count(&window, volume, at(1490), at(1510));
        other.count(&window, volume, at(2400), at(2600));
        let (sum, elapsed) = Counts::sum(&window, &[one, other]);
        assert_eq!(sum.requests, 2);
        assert_eq!(sum.volume.bytes, 200);
        assert_eq!(sum.latencies.count(), 2);
        assert_eq!(elapsed, Duration::from_millis(1100));
    }

    #[test]
    fn the_queue_of_the_warm_up_neither_lowers_nor_raises_a_rate() {
        let mut counts = Counts::new();
        counts.volume.records = 400;
        counts.requests = 40;
        counts.inherit(400);
        assert_eq!(counts.with_warm_up().requests, 80);
        let own = |seconds| counts.own_time(Duration::from_secs(seconds), Duration::from_secs(2));
        assert_eq!([8, 2].map(own), [4, 2].map(Duration::from_secs));
    }
}
