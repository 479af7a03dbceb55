//! Lenient parsing of values from a file or the command line, which accepts `7d`, `256MiB`,
//! `268_435_456`, and keywords in any case. Values in Kafka requests are parsed strictly. Values
//! are shown to people in the same notation.

use super::key::Key;
use super::kind::{InvalidValue, Kind, Unit};
use super::quantity::{self, Ambiguity};
use super::{advice, broker_keys, group_keys, node, topic_keys};

impl Key {
    /// Validates a user's input and converts it to Kafka's text format.
    pub(super) fn read(&self, typed: &str) -> Result<String, InvalidValue> {
        let text = match self.kind {
            Kind::Integer { .. } | Kind::IntegerOr { .. } => self.unit.number(typed),
            Kind::Choice(allowed) | Kind::List(allowed) => {
                let word = |typed: &str| {
                    let word = typed.trim();
                    let known = allowed.iter().find(|it| it.eq_ignore_ascii_case(word));
                    known.map_or_else(|| word.to_owned(), |&word| word.to_owned())
                };
                Some(typed.split(',').map(word).collect::<Vec<_>>().join(","))
            }
            _ => None,
        };
        let value = self.parse(text.as_deref().unwrap_or(typed))?;
        Ok(value.to_string())
    }

    /// Describes the valid values, with units where a limit has one.
    pub(super) fn range(&self) -> String {
        let range = self.kind.range();
        let word = |word: &str| self.unit.format(word).unwrap_or_else(|| word.to_owned());
        range.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }
}

impl Unit {
    /// Returns the unit of a config or a quota. Those that only Kafka has end with their unit.
    fn of(name: &str) -> Self {
        match (find(name), name.rsplit('.').next()) {
            (Some(key), _) => key.unit,
            (None, Some("ms")) => Self::Milliseconds,
            (None, Some("bytes" | "producer_byte_rate" | "consumer_byte_rate")) => Self::Bytes,
            (None, _) => Self::None,
        }
    }

    /// Writes a number of this unit in a larger one, if that is exact.
    pub(super) fn format(self, number: &str) -> Option<String> {
        let number: u64 = number.parse().ok()?;
        match self {
            Self::None => None,
            Self::Bytes => quantity::format_size(number),
            Self::Milliseconds => quantity::format_duration(number),
            Self::Minutes => quantity::format_duration(number.checked_mul(60_000)?),
        }
    }

    pub(super) fn ambiguity(self, typed: &str) -> Option<Ambiguity> {
        self.number(typed).and_then(|_| quantity::ambiguity(typed))
    }

    /// Converts a duration or size to a number in the key's unit. A duration for a key in minutes
    /// must be a whole number of minutes.
    fn number(self, typed: &str) -> Option<String> {
        if let Some(number) = quantity::whole(typed) {
            return Some(number.to_string());
        }
        let milliseconds = || Some(quantity::duration(typed)?.as_millis());
        let number = match self {
            Self::None => None,
            Self::Bytes => quantity::size(typed).map(u128::from),
            Self::Milliseconds => milliseconds(),
            Self::Minutes => milliseconds()
                .filter(|it| it.is_multiple_of(60_000))
                .map(|it| it / 60_000),
        };
        number.map(|number| number.to_string())
    }
}

/// Converts a user's value for a topic, group or broker config to Kafka's text format. An invalid
/// value is returned unchanged. Ranges are left to the broker, because Kafka's differ from ours.
pub fn kafka_text(name: &str, typed: &str) -> String {
    let text = match Unit::of(name) {
        Unit::None => find(name).and_then(|key| key.read(typed).ok()),
        unit => unit.number(typed),
    };
    text.unwrap_or_else(|| typed.to_owned())
}

/// Returns both readings of a value for which [`kafka_text`] has to choose one.
pub fn ambiguity(name: &str, typed: &str) -> Option<Ambiguity> {
    Unit::of(name).ambiguity(typed)
}

/// Lists the valid units if the value of a duration or a size has none of them.
pub fn unit_error(name: &str, typed: &str) -> Option<String> {
    let unit = Unit::of(name);
    // Kafka keeps some rates as floating-point numbers.
    if unit.number(typed).is_some() || typed.is_empty() || typed.parse::<f64>().is_ok() {
        return None;
    }
    let valid = match unit {
        Unit::None => return None,
        Unit::Bytes => {
            "a size; the units are B, kB, MB, GB, TB, KiB, MiB, GiB and TiB, as in 10GiB"
        }
        Unit::Milliseconds => {
            "a duration; the units are ms, s, m, h, d and w, so write a month as 30d and a year \
             as 365d"
        }
        Unit::Minutes => "a duration in whole minutes; the units are m, h, d and w, as in 7d",
    };
    Some(format!("{typed:?} is not {valid}"))
}

/// Formats a value as people write it, such as `30d`. [`kafka_text`] restores it exactly.
pub fn readable(name: &str, value: &str) -> String {
    Unit::of(name)
        .format(value)
        .unwrap_or_else(|| value.to_owned())
}

/// Formats a value both for Kafka's tools and for people, as in `60000 (1m)`.
pub fn annotated(name: &str, value: &str) -> String {
    let readable = Unit::of(name).format(value);
    readable.map_or_else(|| value.to_owned(), |it| format!("{value} ({it})"))
}

/// Returns the name of every topic config, with the name of the broker's default for it.
pub fn topic_configs() -> impl Iterator<Item = (&'static str, &'static str)> {
    topic_keys::rows().map(|row| (row.name, row.key.name))
}

/// Translates a broker's setting, such as `log.retention.hours`, into a topic config and its value.
pub fn topic_config_for(name: &str, typed: &str) -> Option<(&'static str, String)> {
    let in_unit = advice::in_another_unit(name);
    let in_unit = in_unit.or_else(|| advice::in_another_unit(&format!("log.{name}")));
    let (key, unit) = in_unit.map_or((name, ""), |(key, unit)| (key.name, unit));
    let row = topic_keys::find_by_key(key).filter(|row| row.name != name)?;
    let value = kafka_text(key, &advice::with_unit(typed, unit));
    Some((row.name, readable(key, &value)))
}

fn find(name: &str) -> Option<&'static Key> {
    let row = topic_keys::find(name).or_else(|| broker_keys::find(name));
    let row = row.or_else(|| crate::unused_keys::find_of_broker(name));
    row.map(|row| &row.key)
        .or_else(|| node::find(name))
        .or_else(|| group_keys::find(name))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn user_input_is_converted_to_kafkas_format() {
        for (name, typed, want) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", " -1 ", "-1"),
            ("log.retention.ms", "604_800_000", "604800000"),
            ("segment.bytes", "256MiB", "268435456"),
            ("leader.replication.throttled.rate", "5MB", "5000000"),
            ("offsets.retention.minutes", "7 days", "10080"),
            ("compression.type", "ZSTD", "zstd"),
            ("cleanup.policy", "Compact, DELETE", "compact,delete"),
            ("cleanup.policy", "", ""),
            ("message.timestamp.type", "logappendtime", "LogAppendTime"),
            ("preallocate", "True", "true"),
            // Another broker may have a wider range, or more configs.
            ("segment.bytes", "1kB", "1000"),
            ("max.message.bytes", "200MiB", "209715200"),
            ("replica.fetch.max.bytes", "2MiB", "2097152"),
            // Passed through unchanged: wrong units and unknown configs.
            ("retention.ms", "256MiB", "256MiB"),
            ("num.partitions", "3d", "3d"),
            ("offsets.retention.minutes", "90s", "90s"),
            ("no.such.config", "5MB", "5MB"),
        ] {
            assert_eq!(kafka_text(name, typed), want, "{name}={typed}");
        }
    }
}
