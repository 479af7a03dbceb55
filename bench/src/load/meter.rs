//! Per-second counters for the threads of a run.
//!
//! Each thread counts on its own and sends its counts to the collector when a second ends, so
//! threads never wait for each other.

use std::collections::BTreeMap;
use std::mem;
use std::sync::mpsc::Sender;
use std::time::Duration;

use types::Monotonic;

use crate::tally::{Counts, Volume, Window};

/// The reporting interval.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// Responses that arrive within this time after the end count towards the last second.
const GRACE: Duration = Duration::from_millis(500);

/// The kind of latency that a thread records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The time until the broker's acknowledgement.
    Acked,
    /// The time until a consumer receives the record.
    EndToEnd,
}

/// One thread's counts for one second.
#[derive(Debug)]
pub(crate) struct ThreadSample {
    thread: usize,
    kind: Kind,
    origin: Monotonic,
    second: u64,
    counts: Counts,
}

/// One thread's counters.
#[derive(Debug)]
pub(crate) struct Meter {
    window: Window,
    sample: ThreadSample,
    collector: Sender<ThreadSample>,
}

impl Meter {
    pub(crate) fn new(
        window: Window,
        thread: usize,
        kind: Kind,
        collector: Sender<ThreadSample>,
    ) -> Self {
        Self {
            window,
            sample: ThreadSample {
                thread,
                kind,
                origin: window.start,
                second: 0,
                counts: Counts::new(),
            },
            collector,
        }
    }

    /// Counts one request and its size.
    pub(crate) fn count(&mut self, volume: Volume, now: Monotonic) {
        self.rotate(now);
        let counts = &mut self.sample.counts;
        counts.requests += 1;
        counts.volume.add(volume);
        counts.last = now;
    }

    /// Counts records of the warm-up, and the requests that had no others, once the warm-up is over.
    pub(crate) fn count_warm_up(&mut self, requests: u64, volume: Volume, now: Monotonic) {
        if now >= self.window.start {
            self.rotate(now);
            self.sample.counts.warm_up_requests += requests;
            self.sample.counts.warm_up.add(volume);
        }
    }

    /// Records the same latency for `records` records.
    pub(crate) fn record(&mut self, latency: Duration, records: u64) {
        self.sample.counts.latencies.record_many(latency, records);
    }

    /// Sends the counts to the collector if their second has ended.
    pub(crate) fn rotate(&mut self, now: Monotonic) {
        let second = second(&self.window, now);
        if second > self.sample.second {
            self.flush(second);
        }
    }

    /// Returns the end of the current second, when [`Self::rotate`] should be called.
    pub(crate) fn rotate_at(&self) -> Monotonic {
        let seconds = u32::try_from(self.sample.second + 1).unwrap_or(u32::MAX);
        let at = self.window.start.after(INTERVAL * seconds);
        // The last second includes the grace period. A thread would spin if it woke up earlier.
        if at >= self.window.end {
            at.max(self.window.end.after(GRACE))
        } else {
            at
        }
    }

    /// Sends the remaining counts to the collector.
    pub(crate) fn finish(mut self) {
        self.flush(u64::MAX);
    }

    fn flush(&mut self, next: u64) {
        let counts = mem::replace(&mut self.sample.counts, Counts::new());
        let sample = ThreadSample {
            counts,
            ..self.sample
        };
        self.sample.second = next;
        // The collector is only gone if the run has failed, and that error is reported elsewhere.
        drop(self.collector.send(sample));
    }
}

fn second(window: &Window, now: Monotonic) -> u64 {
    let is_last = now >= window.end && now.since(window.end) < GRACE;
    let nanos = if is_last {
        window.end.since(window.start).as_nanos().saturating_sub(1)
    } else {
        now.since(window.start).as_nanos()
    };
    u64::try_from(nanos / INTERVAL.as_nanos()).unwrap_or(u64::MAX)
}

/// The counts of all threads for one second.
#[derive(Clone, Debug)]
pub(crate) struct Second {
    /// The end of the warm-up, unless another process has measured this second.
    pub(crate) origin: Option<Monotonic>,
    /// Seconds since the end of the warm-up.
    pub(crate) index: u64,
    /// Records that brokers acknowledged.
    pub(crate) acked: Counts,
    /// Records that consumers received.
    pub(crate) end_to_end: Counts,
    /// The acknowledged records that the subscriptions had not read, if there are any.
    pub(crate) backlog: Option<u64>,
}

/// Merges the samples of all threads, second by second.
#[derive(Debug)]
pub(crate) struct Collector {
    /// The last second that each thread has reported.
    reported: Vec<Option<u64>>,
    open: BTreeMap<u64, Second>,
}

impl Collector {
    pub(crate) fn new(threads: usize) -> Self {
        Self {
            reported: vec![None; threads],
            open: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, sample: &ThreadSample) {
        let index = sample.second;
        let second = self.open.entry(index).or_insert_with(|| Second {
            origin: Some(sample.origin),
            index,
            acked: Counts::new(),
            end_to_end: Counts::new(),
            backlog: None,
        });
        match sample.kind {
            Kind::Acked => second.acked.add(&sample.counts),
            Kind::EndToEnd => second.end_to_end.add(&sample.counts),
        }
        self.reported[sample.thread] = Some(index);
    }

    /// Returns the next second that every thread has reported or moved past.
    pub(crate) fn take(&mut self) -> Option<Second> {
        let first = self.open.first_entry()?;
        let has_reported = |it: &Option<u64>| it.is_some_and(|second| second >= *first.key());
        self.reported
            .iter()
            .all(has_reported)
            .then(|| first.remove())
    }

    /// Returns the incomplete seconds that remain at the end of a run.
    pub(crate) fn rest(self) -> impl Iterator<Item = Second> {
        self.open.into_values()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn at(millis: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn the_next_rotation_is_never_in_the_past() {
        for (length, expected) in [
            (2000, [1000, 2500, 3000, 4000]),
            (2300, [1000, 2000, 3000, 4000]),
            (2700, [1000, 2000, 3200, 4000]),
        ] {
            let window = Window::new(at(0), Duration::ZERO, Duration::from_millis(length));
            let mut meter = Meter::new(window, 0, Kind::Acked, mpsc::channel().0);
            let mut rotations = Vec::new();
            for now in (0..4000).map(at) {
                meter.rotate(now);
                assert!(meter.rotate_at() > now, "{length} ms, at {now:?}");
                rotations.push(meter.rotate_at());
            }
            rotations.dedup();
            assert_eq!(rotations, expected.map(at));
        }
    }

    #[test]
    fn a_second_is_complete_once_every_thread_has_reported_it() {
        let window = Window::new(at(1000), Duration::ZERO, Duration::from_secs(3));
        let (sender, receiver) = mpsc::channel();
        let meter = |thread, kind| Meter::new(window, thread, kind, sender.clone());
        let mut one = meter(0, Kind::Acked);
        let mut other = meter(1, Kind::EndToEnd);
        let volume = Volume {
            batches: 1,
            records: 5,
            bytes: 500,
            payload_bytes: 0,
        };
        let mut collector = Collector::new(2);
        let take_complete = |collector: &mut Collector| -> Vec<(u64, u64, u64)> {
            for sample in receiver.try_iter() {
                collector.add(&sample);
            }
            std::iter::from_fn(|| collector.take())
                .map(|it| {
                    let latencies = it.end_to_end.latencies.count();
                    (it.index, it.acked.volume.records, latencies)
                })
                .collect()
        };
        one.count(volume, at(1100));
        one.count(volume, at(2100));
        other.record(Duration::from_millis(1), 7);
        assert_eq!(
            take_complete(&mut collector),
            [],
            "the other thread has not reported yet"
        );
        other.rotate(at(2000));
        assert_eq!(take_complete(&mut collector), [(0, 5, 7)]);
        // A response just after the end counts towards the last second. A much later one gets its
        // own second.
        one.count(volume, at(4400));
        one.count(volume, at(6100));
        one.finish();
        other.finish();
        let complete = take_complete(&mut collector);
        assert_eq!(complete, [(1, 5, 0)]);
        let rest: Vec<_> = collector
            .rest()
            .map(|it| (it.index, it.acked.requests))
            .collect();
        assert_eq!(rest, [(2, 1), (5, 1)]);
    }
}
