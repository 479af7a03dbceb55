//! Turns the progress of a copier into a rate and a remaining time.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};
use mirror::{Progress, State};
use serde_json::{Value, json};
use types::Monotonic;

use crate::duration;
use crate::output::counted;

/// The number of recent readings that the rates cover.
const READINGS_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Meter(VecDeque<(Monotonic, Reading)>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reading {
    topics: usize,
    stopped: usize,
    promoted: usize,
    partitions: usize,
    /// The lag of the mirroring topics, or `None` if that of one is not known.
    lag: Option<u64>,
    copied_bytes: u64,
    copied_offsets: u64,
    bytes_per_second: u64,
    /// `None` unless the lag is shrinking or gone.
    remaining: Option<Duration>,
}

impl Meter {
    pub(super) fn read(&mut self, now: Monotonic, progress: &Progress) -> Reading {
        let topics = || progress.topics.iter();
        let mirrors = || topics().filter(|it| it.state == State::Mirroring);
        let mut reading = Reading {
            topics: mirrors().count(),
            stopped: topics().filter(|it| !it.state.is_healthy()).count(),
            promoted: topics().filter(|it| it.state == State::Promoted).count(),
            partitions: mirrors().map(|it| it.partitions).sum(),
            lag: mirrors().try_fold(0, |sum: u64, it| Some(sum.saturating_add(it.lag?))),
            copied_bytes: progress.copied_bytes,
            copied_offsets: progress.copied_offsets,
            ..Reading::default()
        };
        if let Some((then, first)) = self.0.front() {
            let bytes = u128::from(reading.copied_bytes - first.copied_bytes);
            let rate = bytes * 1000 / now.since(*then).as_millis().max(1);
            reading.bytes_per_second = u64::try_from(rate).unwrap_or(u64::MAX);
        }
        // The lag's own trend allows for what producers add meanwhile.
        let first = self.0.iter().find_map(|(then, it)| Some((*then, it.lag?)));
        reading.remaining = match (reading.lag, first) {
            (Some(0), _) => Some(Duration::ZERO),
            (Some(lag), Some((then, before))) if lag < before => {
                let left = now.since(then).as_millis() * u128::from(lag) / u128::from(before - lag);
                u64::try_from(left).ok().map(Duration::from_millis)
            }
            _ => None,
        };
        if self.0.len() == READINGS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, reading));
        reading
    }
}

impl Reading {
    pub(super) fn to_json(self) -> Value {
        json!({
            "event": "progress",
            "topics": self.topics,
            "stopped": self.stopped,
            "promoted": self.promoted,
            "partitions": self.partitions,
            "lag": self.lag,
            "copied_bytes": self.copied_bytes,
            "copied_offsets": self.copied_offsets,
            "bytes_per_second": self.bytes_per_second,
            "remaining_seconds": self.remaining.map(|it| it.as_secs()),
        })
    }
}

impl fmt::Display for Reading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mirroring {}", counted(self.topics, "topic"))?;
        for (count, state) in [(self.promoted, "promoted"), (self.stopped, "not copied")] {
            if count > 0 {
                write!(f, ", {count} {state}")?;
            }
        }
        let (copied, rate) = (
            HumanBytes(self.copied_bytes),
            HumanBytes(self.bytes_per_second),
        );
        write!(f, "  {copied} at {rate}/s  ")?;
        match (self.lag, self.remaining) {
            (None, _) => write!(f, "lag unknown"),
            (Some(lag), Some(left)) if lag > 0 => {
                write!(
                    f,
                    "lag {}, {} left",
                    HumanCount(lag),
                    duration::format(left)
                )
            }
            (Some(lag), _) => write!(f, "lag {}", HumanCount(lag)),
        }
    }
}

#[cfg(test)]
mod tests {
    use mirror::TopicStatus;

    use super::*;

    #[test]
    fn the_remaining_time_follows_from_how_fast_the_lag_shrinks() {
        let mut meter = Meter::default();
        let mut read = |second: u64, lag| {
            let topic = TopicStatus {
                topic: "t".to_owned(),
                state: State::Mirroring,
                reason: None,
                partitions: 1,
                lag,
                is_compacted: false,
                is_awaited: true,
                has_aged: false,
                doubt: None,
                groups: Vec::new(),
            };
            let progress = Progress {
                topics: vec![topic],
                copied_bytes: second << 20,
                ..Progress::default()
            };
            let now = Monotonic::from_start(Duration::from_secs(second));
            meter.read(now, &progress).to_string()
        };
        assert!(read(0, None).ends_with("lag unknown"));
        assert!(read(1, Some(9_000)).ends_with("lag 9,000"));
        let want = "mirroring 1 topic  3.00 MiB at 1.00 MiB/s  lag 8,800, 1m 28s left";
        assert_eq!(read(3, Some(8_800)), want);
        assert!(read(4, Some(9_500)).ends_with("lag 9,500"));
    }
}
