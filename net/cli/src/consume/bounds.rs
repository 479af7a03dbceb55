//! The value of `consume --offset`: a start, an end or both, as rpk and kcat write them.

use std::str::FromStr;

use client::consumer::Start;
use types::TimestampMs;

use super::position::{InvalidPosition, Position};
use crate::duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bounds {
    start: Option<Position>,
    /// The first position that is not read.
    pub(super) end: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidBounds {
    #[error("{InvalidPosition}, or two of these as START:END")]
    Syntax,
    #[error("--offset has more than one start or end")]
    Repeated,
    #[error("--offset ends before it starts")]
    Reversed,
}

impl FromStr for Bounds {
    type Err = InvalidBounds;

    fn from_str(text: &str) -> Result<Self, InvalidBounds> {
        let bounds = match text.strip_prefix("e@") {
            Some("") => None,
            Some(time) => Self::of("@", time),
            // A time contains colons too.
            None => text
                .parse()
                .ok()
                .map(|it| Self {
                    start: Some(it),
                    end: None,
                })
                .or_else(|| {
                    let mut colons = text.match_indices(':');
                    colons.find_map(|(at, _)| Self::of(&text[..at], &text[at + 1..]))
                }),
        };
        let bounds = bounds.filter(|it| *it != Self::default());
        Self::combine(&[bounds.ok_or(InvalidBounds::Syntax)?])
    }
}

impl Bounds {
    /// Parses the two sides of a colon. After `@`, both are times.
    fn of(first: &str, second: &str) -> Option<Self> {
        let start = match first {
            "" | "@" => None,
            _ => Some(first.parse().ok()?),
        };
        let time = format!("@{second}")
            .parse()
            .ok()
            .filter(|_| first.contains('@'));
        let end = time
            .or_else(|| second.parse().ok())
            .or_else(|| later(start?, second));
        (end.is_some() || second.is_empty()).then_some(Self { start, end })
    }

    /// Joins the values of several options.
    pub(super) fn combine(all: &[Self]) -> Result<Self, InvalidBounds> {
        use Position::{Absolute, AfterStart, BeforeEnd};
        let mut starts = all.iter().filter_map(|it| it.start);
        let mut ends = all.iter().filter_map(|it| it.end);
        let bounds = Self {
            start: starts.next(),
            end: ends.next(),
        };
        if starts.chain(ends).next().is_some() {
            return Err(InvalidBounds::Repeated);
        }
        let is_ordered = match bounds.start.zip(bounds.end) {
            Some((Absolute(Start::At(start)), Absolute(Start::At(end)))) => start <= end,
            Some((Absolute(Start::Since(start)), Absolute(Start::Since(end)))) => start <= end,
            Some((AfterStart(start), AfterStart(end))) => start <= end,
            Some((BeforeEnd(start), BeforeEnd(end))) => start >= end,
            _ => true,
        };
        is_ordered.then_some(bounds).ok_or(InvalidBounds::Reversed)
    }

    pub(super) fn start(self) -> Position {
        self.start.unwrap_or(Position::Absolute(Start::Beginning))
    }
}

/// Adds a duration to a position that is a time.
fn later(start: Position, duration: &str) -> Option<Position> {
    let Position::Absolute(Start::Since(time)) = start else {
        return None;
    };
    let milliseconds = duration::parse(duration)
        .ok()?
        .as_millis()
        .try_into()
        .ok()?;
    Some(Position::Absolute(Start::Since(TimestampMs(
        time.0.checked_add(milliseconds)?,
    ))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_ranges_of_rpk_and_kcat_are_parsed() {
        for (text, start, end) in [
            ("3:7", "3", "7"),
            ("3:", "3", ""),
            (":end", "", "end"),
            ("-7:-3", "-7", "-3"),
            ("e@5", "", "@5"),
            ("@3:7", "@3", "@7"),
            ("@3:end", "@3", "end"),
            ("@1970-01-01:1h", "@0", "@3600000"),
            (
                "1970-01-01T01:00:01+01:00:1970-01-01T00:00:02Z",
                "@1000",
                "@2000",
            ),
        ] {
            let want = Bounds {
                start: start.parse().ok(),
                end: end.parse().ok(),
            };
            assert_eq!(text.parse(), Ok(want), "{text}");
        }
        for text in [
            "", ":", "@", "e@", "1:2:3", "1:x", "1:1h", "7:3", "-3:-7", "@-1h:-2h",
        ] {
            assert!(text.parse::<Bounds>().is_err(), "{text}");
        }
        let twice = ["1:2", "e@5"].map(|it| it.parse().unwrap());
        assert_eq!(Bounds::combine(&twice), Err(InvalidBounds::Repeated));
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "[0-9@:ehsTZä+-]{0,30}") {
            let _never_panics = text.parse::<Bounds>();
        }
    }
}
