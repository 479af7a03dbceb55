//! Lenient parsing of values from a file or the command line, which accepts `7d`, `256MiB`,
//! `268_435_456`, and keywords in any case. Values in Kafka requests are parsed strictly.

use types::quantity;

use super::key::Key;
use super::kind::{InvalidValue, Kind, Unit};
use super::{broker_keys, group_keys, node, topic_keys};

impl Key {
    /// Validates a user's input and converts it to Kafka's text format.
    pub(super) fn read(&self, typed: &str) -> Result<String, InvalidValue> {
        let text = match self.kind {
            Kind::Integer { .. } | Kind::IntegerOr { .. } => self.number(typed),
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

    /// Converts a duration or size to a number in the key's unit. A duration for a key in minutes
    /// must be a whole number of minutes.
    fn number(&self, typed: &str) -> Option<String> {
        if let Some(number) = quantity::whole(typed) {
            return Some(number.to_string());
        }
        let milliseconds = || Some(quantity::duration(typed)?.as_millis());
        let number = match self.unit {
            Unit::None => None,
            Unit::Bytes => quantity::size(typed).map(u128::from),
            Unit::Milliseconds => milliseconds(),
            Unit::Minutes => milliseconds()
                .filter(|it| it.is_multiple_of(60_000))
                .map(|it| it / 60_000),
        };
        number.map(|number| number.to_string())
    }
}

/// Converts a user's value for a topic, group or broker config to Kafka's text format. If the config is
/// unknown or the value is invalid, the value is returned unchanged for the broker to validate.
pub fn kafka_text(name: &str, typed: &str) -> String {
    let row = topic_keys::find(name).or_else(|| broker_keys::find(name));
    let text = row
        .map(|row| &row.key)
        .or_else(|| node::find(name))
        .or_else(|| group_keys::find(name))
        .map(|key| key.read(typed));
    text.and_then(Result::ok)
        .unwrap_or_else(|| typed.to_owned())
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
            // Passed through unchanged: wrong units, values out of range, and unknown configs.
            ("retention.ms", "256MiB", "256MiB"),
            ("num.partitions", "3d", "3d"),
            ("offsets.retention.minutes", "90s", "90s"),
            ("segment.bytes", "1kB", "1kB"),
            ("no.such.config", "5MB", "5MB"),
        ] {
            assert_eq!(kafka_text(name, typed), want, "{name}={typed}");
        }
    }
}
