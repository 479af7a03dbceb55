//! Parses a start position for consuming: either end of the log, an offset or a timestamp.

use client::consumer::Start;
use types::{Offset, TimestampMs};

use crate::timestamp;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected beginning, end, an offset, a time such as 2026-01-31T12:00:00Z, or @MILLISECONDS"
)]
pub(crate) struct InvalidStart;

pub(crate) fn parse(text: &str) -> Result<Start, InvalidStart> {
    match text {
        "beginning" => return Ok(Start::Beginning),
        "end" => return Ok(Start::End),
        _ => {}
    }
    let time = match text.strip_prefix('@') {
        Some(time) => digits(time)
            .map(TimestampMs)
            .or_else(|| timestamp::parse(time)),
        None => timestamp::parse(text),
    };
    let start = time.map(Start::Since);
    start
        .or_else(|| digits(text).and_then(Offset::new).map(Start::At))
        .ok_or(InvalidStart)
}

/// Parses decimal digits, with no sign or whitespace.
pub(crate) fn digits(text: &str) -> Option<i64> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| plain)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_kind_of_start_position_is_parsed() {
        let since = |time| Ok(Start::Since(TimestampMs(time)));
        assert_eq!(parse("beginning"), Ok(Start::Beginning));
        assert_eq!(parse("end"), Ok(Start::End));
        assert_eq!(parse("0"), Ok(Start::At(Offset::ZERO)));
        assert_eq!(parse("1000"), Ok(Start::At(Offset::ZERO.advance(1000))));
        assert_eq!(parse("@1767225600000"), since(1_767_225_600_000));
        assert_eq!(parse("2026-01-01T00:00:00Z"), since(1_767_225_600_000));
    }

    #[test]
    fn other_values_are_rejected() {
        for text in [
            "",
            "-1",
            "+1",
            "start",
            "1.5",
            "@",
            "@-1",
            "2026-01",
            "9223372036854775808",
        ] {
            assert_eq!(parse(text), Err(InvalidStart), "{text:?}");
        }
    }
}
