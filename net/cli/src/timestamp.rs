//! Parses record timestamps, and relates them to this machine's clock.

use std::time::Duration;

use client::blocking::wall_clock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use types::TimestampMs;

/// Parses a time such as `2026-01-31T12:00:00Z` (RFC 3339) or `2026-01-31 13:00 +0100`, truncating
/// it to milliseconds. A date alone is the start of that day in UTC. A time of day needs a zone.
pub(crate) fn parse(text: &str) -> Option<TimestampMs> {
    let text = as_rfc_3339(text)?;
    let time = OffsetDateTime::parse(&text, &Rfc3339).ok()?;
    // The parser also takes leap seconds, which records cannot represent.
    if text.get(17..19) == Some("60") {
        return None;
    }
    let milliseconds = i64::from(time.millisecond());
    Some(TimestampMs(time.unix_timestamp() * 1000 + milliseconds))
}

/// Rewrites the spellings of `date`, SQL databases, Python, Java and Go, without checking the digits.
fn as_rfc_3339(text: &str) -> Option<String> {
    let (date, rest) = text.split_at_checked("2026-01-31".len())?;
    if rest.is_empty() {
        return Some(format!("{date}T00:00:00Z"));
    }
    let rest = rest.strip_prefix(['T', 't', ' '])?;
    let end = rest.find(|it: char| !matches!(it, '0'..='9' | ':' | '.' | ','))?;
    let (clock, zone) = rest.split_at(end);
    let clock = clock.replace(',', ".");
    let seconds = if clock.len() == "12:00".len() {
        ":00"
    } else {
        ""
    };
    let zone = match zone.strip_prefix(' ').unwrap_or(zone) {
        "UTC" | "GMT" | "+0000 UTC" => "Z".to_owned(),
        zone => match zone.split_at_checked("+01".len()) {
            Some((hours, "")) => format!("{hours}:00"),
            Some((hours, minutes)) if !minutes.starts_with(':') => format!("{hours}:{minutes}"),
            _ => zone.to_owned(),
        },
    };
    Some(format!("{date}T{clock}{seconds}{zone}"))
}

/// Returns the time that lies `duration` in the past, but not before 1970.
pub(crate) fn ago(duration: Duration) -> TimestampMs {
    let milliseconds = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(wall_clock().0.saturating_sub(milliseconds).max(0))
}

/// Returns the age of a timestamp, clamped to zero, or `None` if the timestamp is not set.
pub(crate) fn age(now: TimestampMs, timestamp: TimestampMs) -> Option<Duration> {
    let age = u64::try_from(now.0.saturating_sub(timestamp.0)).unwrap_or(0);
    (timestamp.0 >= 0).then(|| Duration::from_millis(age))
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn milliseconds(text: &str) -> Option<i64> {
        parse(text).map(|time| time.0)
    }

    fn days_of(year: i64, month: i64) -> i64 {
        let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        match month {
            2 => 28 + i64::from(leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    /// Formats a timestamp by stepping through the calendar from the year 2000, independently of
    /// the `time` crate.
    fn format_time(time: i64, ahead_minutes: i64) -> String {
        let local = time + ahead_minutes * 60_000;
        let (mut days, rest) = (
            local.div_euclid(86_400_000) - 10_957,
            local.rem_euclid(86_400_000),
        );
        let (mut year, mut month) = (2000, 1);
        while days < 0 {
            month -= 1;
            if month == 0 {
                (year, month) = (year - 1, 12);
            }
            days += days_of(year, month);
        }
        while days >= days_of(year, month) {
            days -= days_of(year, month);
            month += 1;
            if month == 13 {
                (year, month) = (year + 1, 1);
            }
        }
        let (hour, minute) = (rest / 3_600_000, rest / 60_000 % 60);
        let (second, fraction) = (rest / 1000 % 60, rest % 1000);
        let sign = if ahead_minutes < 0 { '-' } else { '+' };
        let (zone_hour, zone_minute) = (ahead_minutes.abs() / 60, ahead_minutes.abs() % 60);
        let day = days + 1;
        format!(
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{fraction:03}\
             {sign}{zone_hour:02}:{zone_minute:02}"
        )
    }

    #[test]
    fn known_times_match_the_date_command() {
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-02", 86_400),
            ("2000-02-29T23:59:59z", 951_868_799),
            ("2026-01-31t12:00:00+02:00", 1_769_853_600),
            ("1969-12-31T23:59:59Z", -1),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
            ("0001-01-01T00:00:00Z", -62_135_596_800),
            ("0000-01-01T00:00:00+23:59", -62_167_305_540),
            ("9999-12-31T23:59:59-23:59", 253_402_387_139),
        ] {
            assert_eq!(milliseconds(text), Some(seconds * 1000), "{text}");
        }
        assert_eq!(milliseconds("1970-01-01T00:00:00.5Z"), Some(500));
        assert_eq!(
            milliseconds("1970-01-01T00:00:00.0239999999999999999999Z"),
            Some(23)
        );
    }

    #[test]
    fn the_usual_spellings_mean_the_same_time() {
        for text in [
            "2027-01-03 12:00:00Z",
            "2027-01-03T12:00:00+0000",
            "2027-01-03T12:00Z",
            "2027-01-03 13:00:00+01",
            "2027-01-03 06:30:00.000 -0530",
            "2027-01-03T13:00:00,000000000+01:00",
            "2027-01-03 12:00:00 UTC",
            "2027-01-03 12:00:00 +0000 UTC",
        ] {
            assert_eq!(milliseconds(text), Some(1_798_977_600_000), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_rejected() {
        for text in [
            "",
            "2026-02-30",
            "2026-01-31T12:00:00",
            "2026-01-31 12:00:00",
            "2026-01-31_12:00:00Z",
            "2026-01-31T12Z",
            "2026-01-31T12:00:00 CET",
            "2026-01-31T12:00:00+010",
            "2026-01-31T12:00:00+0160",
            "2026-01-31T12:00:00.Z",
            "2026-01-31T12:00:00Z ",
            "2026-01-31T12:00:00+2:00",
            "2026-01-31T12:00:00+24:00",
            "2026-00-31T12:00:00Z",
            "2026-13-31T12:00:00Z",
            "2026-02-29T12:00:00Z",
            "2100-02-29T12:00:00Z",
            "2026-04-31T12:00:00Z",
            "2026-01-00T12:00:00Z",
            "2026-01-31T24:00:00Z",
            "2026-01-31T12:60:00Z",
            "2026-12-31T23:59:60Z",
            "+026-01-31T12:00:00Z",
        ] {
            assert_eq!(milliseconds(text), None, "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn formatted_times_round_trip(
            time in -60_000_000_000_000_i64..250_000_000_000_000,
            ahead in -1439_i64..1440,
        ) {
            let mut text = format_time(time, ahead);
            prop_assert_eq!(milliseconds(&text), Some(time));
            text.remove(text.len() - ":00".len());
            prop_assert_eq!(milliseconds(&text.replace('T', " ")), Some(time));
        }

        #[test]
        fn parsing_never_panics(text in "(2026-01-31 )?[0-9TZé :.,+-]{0,40}") {
            let _never_panics = parse(&text);
        }
    }
}
