//! Values as people type them, in a file or on the command line: also `7d`, `256MiB`, `268_435_456`, and
//! words in any case. What comes over the wire is Kafka's text, and read more strictly.

use super::key::Key;
use super::kind::{InvalidValue, Kind, Unit};
use super::{broker_keys, node, quantity, topic_keys};

impl Key {
    /// Returns the text that Kafka has for what was typed.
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

    /// Returns a time or a size as a number of the key's unit, if it is a whole number of them.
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

/// Returns what a person typed for a topic's or a broker's config as Kafka's text; as it is where it has
/// no such meaning, or the config is not one of ours: the broker that is asked judges it.
pub fn kafka_text(name: &str, typed: &str) -> String {
    let row = topic_keys::find(name).or_else(|| broker_keys::find(name));
    let text = row
        .map(|row| &row.key)
        .or_else(|| node::find(name))
        .map(|key| key.read(typed));
    text.and_then(Result::ok)
        .unwrap_or_else(|| typed.to_owned())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn what_people_type_becomes_kafkas_text() {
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
            // Left to the broker: without a meaning here, out of range, or not ours.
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
