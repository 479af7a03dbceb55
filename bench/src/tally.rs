//! Totals and latencies within a run's measurement window.

use std::time::Duration;

use types::Monotonic;

use crate::latency::Latencies;

/// An amount of data, in batches, records and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// The encoded size of the batches.
    pub(crate) bytes: u64,
}

impl Volume {
    pub(crate) fn add(&mut self, other: Self) {
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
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

/// The counts of one thread, or of a whole run, within the window.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// The number of completed requests.
    pub(crate) requests: u64,
    pub(crate) volume: Volume,
    pub(crate) latencies: Latencies,
    /// The arrival time of the last response.
    last: Monotonic,
    start: Monotonic,
}

impl Tally {
    pub(crate) fn new(window: &Window) -> Self {
        Self {
            requests: 0,
            volume: Volume::default(),
            latencies: Latencies::new(),
            last: window.start,
            start: window.start,
        }
    }

    /// Counts a response, unless it arrived during the warm-up.
    pub(crate) fn count(&mut self, volume: Volume, since: Monotonic, now: Monotonic) {
        if now < self.start {
            return;
        }
        self.requests += 1;
        self.volume.add(volume);
        self.latencies.record(now.since(since));
        self.last = now;
    }

    /// Sums the threads' tallies. Also returns the time from the start of the window to the last
    /// response.
    pub(crate) fn sum(window: &Window, tallies: &[Self]) -> (Self, Duration) {
        let mut sum = Self::new(window);
        for tally in tallies {
            sum.requests += tally.requests;
            sum.volume.add(tally.volume);
            sum.latencies.merge(&tally.latencies);
            sum.last = sum.last.max(tally.last);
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
        };
        let (mut one, mut other) = (Tally::new(&window), Tally::new(&window));
        one.count(volume, at(1400), at(1499));
        one.count(volume, at(1490), at(1510));
        other.count(volume, at(2400), at(2600));
        let (sum, elapsed) = Tally::sum(&window, &[one, other]);
        assert_eq!(sum.requests, 2);
        assert_eq!(sum.volume.bytes, 200);
        assert_eq!(sum.latencies.count(), 2);
        assert_eq!(elapsed, Duration::from_millis(1100));
    }
}
