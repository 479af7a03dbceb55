//! Parsing of sizes and durations, and numeric conversions.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Serialize, Serializer};
use types::ByteCount;
use types::quantity::{self, Ambiguity};

const SIZE_LETTERS: [char; 5] = ['K', 'k', 'M', 'G', 'T'];

/// A size as in the broker's configuration, such as `64KiB`, `1MB` or `900`. A single letter, as in
/// `64K`, is a binary unit and gives a warning. It is serialized as a number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Size(pub(crate) ByteCount);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a number with an optional unit, such as 900, 64KiB or 1MB")]
pub(crate) struct InvalidSize;

impl Size {
    pub(crate) fn as_usize(self) -> usize {
        self.0.as_usize()
    }
}

impl FromStr for Size {
    type Err = InvalidSize;

    fn from_str(text: &str) -> Result<Self, InvalidSize> {
        let bytes = match text.trim_end() {
            text if text.ends_with(SIZE_LETTERS) => quantity::size(&format!("{text}iB")),
            text => text.parse().ok().or_else(|| quantity::size(text)),
        };
        let bytes = bytes.ok_or(InvalidSize)?;
        warn(size_ambiguity(text.trim()));
        Ok(Self(ByteCount(bytes)))
    }
}

fn size_ambiguity(text: &str) -> Option<Ambiguity> {
    if !text.ends_with(SIZE_LETTERS) {
        return quantity::ambiguity(text);
    }
    Some(Ambiguity {
        text: text.to_owned(),
        taken: format!("{}iB", text.replace('k', "K")),
        other: format!("{}B", text.replace('K', "k")),
    })
}

fn warn(ambiguity: Option<Ambiguity>) {
    if let Some(ambiguity) = ambiguity {
        perf::log!("riverrun-bench: warning: {}", ambiguity.warning());
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0.0)
    }
}

/// A duration such as `1.5ms`, `500us` or `2s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time(pub(crate) Duration);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a number with a unit, such as 500us, 1.5ms or 2s")]
pub(crate) struct InvalidTime;

/// Serializes the time as a number of seconds.
impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.0.as_secs_f64())
    }
}

impl FromStr for Time {
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        // The broker's parser counts in milliseconds, so these units are read a thousand times too
        // long.
        let text = text.trim();
        let scaled = [("us", "ms"), ("µs", "ms"), ("ms", "s")]
            .into_iter()
            .find_map(|(unit, larger)| {
                let number = text.strip_suffix(unit)?.trim_end();
                number.parse::<f64>().ok()?;
                Some(quantity::duration(&format!("{number}{larger}"))? / 1000)
            });
        let time = scaled.or_else(|| quantity::duration(text));
        let time = time.ok_or(InvalidTime)?;
        warn(quantity::ambiguity(text));
        Ok(Self(time))
    }
}

/// Parses a whole number of seconds, which may also be written with a unit, as in `2m`.
pub(crate) fn seconds<T: FromStr>(text: &str) -> Result<T, &'static str> {
    whole(text, Duration::from_secs(1))
        .ok_or("expected whole seconds in the allowed range, such as 30, 30s or 2m")
}

/// Parses a whole number of milliseconds, which may also be written with a unit, as in `1s`.
pub(crate) fn millis<T: FromStr>(text: &str) -> Result<T, &'static str> {
    whole(text, Duration::from_millis(1))
        .ok_or("expected whole milliseconds in the allowed range, such as 5, 5ms or 1s")
}

fn whole<T: FromStr>(text: &str, unit: Duration) -> Option<T> {
    text.parse().ok().or_else(|| {
        let nanos = text.parse::<Time>().ok()?.0.as_nanos();
        let count = nanos
            .is_multiple_of(unit.as_nanos())
            .then(|| nanos / unit.as_nanos());
        count?.to_string().parse().ok()
    })
}

/// Converts a count to `f64`. Values above 2^53 are rounded to the nearest representable number.
pub(crate) fn as_f64(count: u64) -> f64 {
    let half = |half: u64| f64::from(u32::try_from(half).expect("each half fits in u32"));
    half(count >> 32) * 4_294_967_296.0 + half(count & 0xffff_ffff)
}

/// Converts a length to `u64`.
pub(crate) fn count(length: usize) -> u64 {
    u64::try_from(length).expect("usize fits in u64")
}

/// Converts bytes to GiB.
pub(crate) fn gib(bytes: u64) -> f64 {
    as_f64(bytes) / as_f64(1 << 30)
}

/// Converts bytes to MiB.
pub(crate) fn mib(bytes: u64) -> f64 {
    as_f64(bytes) / as_f64(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_and_without_units() {
        let bytes = |text: &str| text.parse().map(|size: Size| size.0.0);
        assert_eq!(bytes("900"), Ok(900));
        assert_eq!(bytes("64KiB"), Ok(65_536));
        assert_eq!(bytes("64 KiB"), Ok(65_536));
        assert_eq!(bytes("10GiB"), Ok(10 << 30));
        assert_eq!(bytes("1.5GiB"), Ok(3 << 29));
        assert_eq!(["64k", "1 M"].map(bytes), [Ok(65_536), Ok(1 << 20)]);
        assert_eq!(["64kb", "1MB"].map(bytes), [Ok(64_000), Ok(1_000_000)]);
        for wrong in ["", "KiB", "-1", "1.5", "1m", "1Mi", "99999999999TiB"] {
            assert_eq!(bytes(wrong), Err(InvalidSize), "{wrong:?}");
        }
    }

    #[test]
    fn a_size_with_one_letter_or_in_bits_is_ambiguous() {
        let spellings = |text| size_ambiguity(text).map(|it| [it.taken, it.other]);
        assert_eq!(spellings("1M").unwrap(), ["1MiB", "1MB"]);
        assert_eq!(spellings("64k").unwrap(), ["64KiB", "64kB"]);
        assert_eq!(spellings("8Mb").unwrap(), ["8MB (bytes)", "1MB (bits)"]);
        assert_eq!(spellings("1MiB"), None);
    }

    #[test]
    fn times_are_read_with_their_unit() {
        let time = |text: &str| text.parse().map(|time: Time| time.0);
        assert_eq!(time("10ms"), Ok(Duration::from_millis(10)));
        assert_eq!(time("500 us"), Ok(Duration::from_micros(500)));
        assert_eq!(time("2s"), Ok(Duration::from_secs(2)));
        assert_eq!(time("1.5ms"), Ok(Duration::from_micros(1500)));
        assert_eq!(time("1m30s"), Ok(Duration::from_secs(90)));
        for wrong in ["", "10", "ms", "-1s", "-1ms", "1e3us"] {
            assert_eq!(time(wrong), Err(InvalidTime), "{wrong:?}");
        }
    }

    #[test]
    fn a_count_of_seconds_may_have_a_unit_but_no_fraction() {
        assert_eq!(
            ["30", "30s", "2m", "2000ms"].map(seconds),
            [30_u32, 30, 120, 2].map(Ok)
        );
        assert_eq!(["5", "5ms", "1.5s"].map(millis), [5_u32, 5, 1500].map(Ok));
        assert!(seconds::<u32>("1500ms").is_err() && millis::<u16>("2m").is_err());
        assert!(seconds::<std::num::NonZeroU32>("0s").is_err());
    }

    #[test]
    fn counts_convert_to_f64_exactly() {
        assert!((as_f64(0) - 0.0).abs() < f64::EPSILON);
        assert!((as_f64(1 << 40) - 2f64.powi(40)).abs() < f64::EPSILON);
        assert!((as_f64((1 << 33) + 1) - 8_589_934_593.0).abs() < f64::EPSILON);
        assert!((gib(3 << 29) - 1.5).abs() < f64::EPSILON);
    }
}
