//! Totals and latencies within a run's measurement window.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::Monotonic;

use crate::latency::Latencies;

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
    /// The time at which the last request was counted.
    pub(crate) last: Monotonic,
}

impl Counts {
    pub(crate) fn new() -> Self {
        Self {
            latencies: Latencies::new(),
            requests: 0,
            volume: Volume::default(),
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
        self.last = self.last.max(other.last);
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
}
