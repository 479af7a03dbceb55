//! The value of `consume --offset`, which may be relative to either end of a partition.

use std::str::FromStr;

use client::consumer::Start;
use types::{Offset, OffsetRange};

use crate::{duration, start_at, timestamp};

/// Where to start reading each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Absolute(Start),
    /// This many offsets after the log start offset.
    AfterStart(i64),
    /// This many offsets before the end.
    BeforeEnd(i64),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected beginning, end, an offset, -N for the last N records, a time such as \
     2026-01-31T12:00:00Z, @MILLISECONDS, or @-15m for the last 15 minutes"
)]
pub(crate) struct InvalidPosition;

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let count = |sign| text.strip_prefix(sign).and_then(start_at::digits);
        if let Some(count) = count('-') {
            return Ok(Self::BeforeEnd(count));
        }
        if let Some(count) = count('+') {
            return Ok(Self::AfterStart(count));
        }
        if let Some(age) = text.strip_prefix("@-") {
            let age = duration::parse(age).map_err(|_| InvalidPosition)?;
            return Ok(Self::Absolute(Start::Since(timestamp::ago(age))));
        }
        // These are the spellings of kcat, rpk and Kafka's console consumer.
        let text = match text {
            "start" | "oldest" | "earliest" => "beginning",
            "newest" | "latest" => "end",
            _ if text.starts_with("s@") => &text[1..],
            _ => text,
        };
        let start = start_at::parse(text).map_err(|_| InvalidPosition)?;
        Ok(Self::Absolute(start))
    }
}

impl Position {
    /// Resolves the position in a log. A relative position stays within the log.
    pub(crate) fn within(self, log: OffsetRange) -> Start {
        let offset = match self {
            Self::Absolute(start) => return start,
            Self::AfterStart(count) => log.start.get().saturating_add(count),
            Self::BeforeEnd(count) => log.end.get().saturating_sub(count),
        };
        match Offset::new(offset.min(log.end.get())) {
            Some(offset) if offset > log.start => Start::At(offset),
            // Retention may move the log start offset before the first fetch.
            _ => Start::Beginning,
        }
    }
}

#[cfg(test)]
mod tests {
    use types::TimestampMs;

    use super::*;

    #[test]
    fn relative_positions_stay_within_the_log() {
        let at = |offset| Offset::ZERO.advance(offset);
        let (start, end) = (at(10), at(20));
        for (text, want) in [
            ("-3", Start::At(at(17))),
            ("-0", Start::At(at(20))),
            ("-11", Start::Beginning),
            ("-9223372036854775807", Start::Beginning),
            ("+3", Start::At(at(13))),
            ("+9223372036854775807", Start::At(at(20))),
            ("oldest", Start::Beginning),
            ("latest", Start::End),
            ("s@5", Start::Since(TimestampMs(5))),
        ] {
            let position: Position = text.parse().unwrap();
            assert_eq!(position.within(OffsetRange { start, end }), want, "{text}");
        }
        for text in ["", "-", "--3", "-3s", "@-3", "s@"] {
            assert_eq!(text.parse::<Position>(), Err(InvalidPosition), "{text}");
        }
    }
}
