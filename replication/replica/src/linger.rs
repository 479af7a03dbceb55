//! Decides how long a busy leader collects small responses for one frame (decision 0067).
//!
//! Each frame costs a wake-up, a sync and a report. As in Nagle's algorithm, the next one therefore
//! waits for the report of the last. The wait is limited by the jitter of the reports, which comes
//! from queues and not from distance, so a long link still has many frames in flight.

use std::time::Duration;

use types::{ByteCount, Monotonic, Offset, TopicPartition};

use crate::mutants::{self, Mutant};

/// A frame with this many bytes of records is worth its cost, and delays no other.
const FRAME_SIZE_MAX: ByteCount = ByteCount::kib(64);

/// The longest wait, as a multiple of the jitter and as a time.
const JITTER_FACTOR: u32 = 4;
const LINGER_MAX: Duration = Duration::from_millis(20);

/// Between these percentages of the shard's time, the wait rises from zero to its full length.
const BUSY_FROM: u32 = 15;
const BUSY_TO: u32 = 50;

/// A new measurement has a weight of one in this many in the moving averages.
const SMOOTHING: u32 = 8;

/// A frame without a report is timed for this long, and a longer period counts as this long.
const SAMPLE_MAX: Duration = Duration::from_millis(250);

/// The timing of one shard's frames on one connection. One frame is timed at a time.
#[derive(Debug, Default)]
pub struct Linger {
    /// The latest frame, if it is small and has not been reported.
    awaited: Option<Sent>,
    timed: Option<Sent>,
    /// The moving averages of the time from a frame to its report, and of its deviation.
    delay: Option<Duration>,
    jitter: Duration,
    /// The time of the last measurement, and the shard's total busy time then.
    measured: Option<(Monotonic, Duration)>,
    /// The moving averages of the time between measurements, and of the busy time within it.
    period: Duration,
    busy: Duration,
    limit: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    id: TopicPartition,
    end: Offset,
    at: Monotonic,
}

impl Linger {
    /// Returns the time until which the next frame waits, unless a report arrives.
    pub fn until(&self) -> Option<Monotonic> {
        let awaited = self.awaited?;
        if mutants::is_on(Mutant::FrameAwaitsReport) {
            return Some(awaited.at.after(SAMPLE_MAX));
        }
        (!self.limit.is_zero()).then(|| awaited.at.after(self.limit))
    }

    /// Records a frame of `size` bytes, which has a partition's records up to `end`.
    pub fn sent(&mut self, id: TopicPartition, end: Offset, size: ByteCount, at: Monotonic) {
        self.awaited = (size < FRAME_SIZE_MAX).then_some(Sent { id, end, at });
        if self.timed.is_none_or(|it| at.since(it.at) >= SAMPLE_MAX) {
            self.timed = self.awaited;
        }
    }

    /// Records a follower's persisted end. `clocks` returns the current time, and the total time
    /// for which the shard has been busy.
    pub fn persisted(
        &mut self,
        id: TopicPartition,
        end: Offset,
        clocks: impl FnOnce() -> (Monotonic, Duration),
    ) {
        let is_covered = |it: &mut Sent| it.id == id && it.end <= end;
        self.awaited.take_if(is_covered);
        if let Some(timed) = self.timed.take_if(is_covered) {
            let (now, busy_time) = clocks();
            self.measure(now.since(timed.at).min(SAMPLE_MAX), now, busy_time);
        }
    }

    /// Ends the current wait.
    pub fn cancel(&mut self) {
        self.awaited = None;
    }

    fn measure(&mut self, delay: Duration, now: Monotonic, busy_time: Duration) {
        let usual = self.delay.unwrap_or(delay);
        self.delay = Some(smooth(usual, delay));
        self.jitter = smooth(self.jitter, usual.abs_diff(delay));
        if let Some((at, before)) = self.measured.replace((now, busy_time)) {
            let period = now.since(at);
            let busy = if period < SAMPLE_MAX {
                busy_time.saturating_sub(before)
            } else {
                Duration::ZERO
            };
            self.period = smooth(self.period, period.min(SAMPLE_MAX));
            self.busy = smooth(self.busy, busy);
        }
        let percent = self.busy.as_nanos() * 100 / self.period.as_nanos().max(1);
        let percent = u32::try_from(percent).map_or(BUSY_TO, |it| it.clamp(BUSY_FROM, BUSY_TO));
        let full = self.jitter * JITTER_FACTOR;
        self.limit = (full * (percent - BUSY_FROM) / (BUSY_TO - BUSY_FROM)).min(LINGER_MAX);
    }
}

fn smooth(average: Duration, sample: Duration) -> Duration {
    (average * (SMOOTHING - 1) + sample) / SMOOTHING
}
