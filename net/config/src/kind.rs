//! The types of config values, and how each is parsed and validated.

use std::fmt;
use std::path::PathBuf;

use controller::ConfigRefusal;
use types::mirror::Source;

use super::address::{Address, AddressUse, InvalidAddress};
use super::listeners::{self, InvalidListeners, ListenerAddress};
use super::paths::{self, InvalidPaths};
use super::proxies::{self, InvalidProxies, ProxySource};
use super::voters::{self, InvalidVoters, Voter};

/// The unit of a numeric config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A plain count, or a value that is not a number.
    None,
    Bytes,
    Milliseconds,
    Minutes,
}

impl Unit {
    /// Returns the unit's display name, or `None` for [`Unit::None`].
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Bytes => Some("bytes"),
            Self::Milliseconds => Some("milliseconds"),
            Self::Minutes => Some("minutes"),
        }
    }
}

/// The type of a value, with its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An integer in `min..=max`.
    Integer {
        min: i64,
        max: i64,
    },
    /// An integer in `min..=max`, or the special value `other`.
    IntegerOr {
        other: i64,
        min: i64,
        max: i64,
    },
    /// A number from 0 to 1.
    Fraction,
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A comma-separated list of these words, possibly empty. Duplicates are dropped.
    List(&'static [&'static str]),
    /// A comma-separated list of any words, possibly empty.
    Words,
    /// A comma-separated list of `partition:broker` pairs, possibly empty, or `*` for all replicas.
    Replicas,
    /// `host:port`.
    Address(AddressUse),
    /// `host:port`, or a comma-separated list of `name://host:port`.
    Listeners(AddressUse),
    /// A non-empty, comma-separated list of distinct paths.
    Paths {
        count_max: usize,
    },
    /// A non-empty, comma-separated list of `id@host:port` with distinct IDs.
    Voters,
    /// A comma-separated list of `name://range`, possibly empty.
    Proxies,
    /// A cluster ID and a topic ID, or empty.
    MirrorSource,
    /// Any non-empty string.
    Text,
    TextOrEmpty,
}

/// An error from parsing a config value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// An error that the controller can also return for a dynamic config.
    #[error(transparent)]
    Config(#[from] ConfigRefusal),
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error(transparent)]
    Listeners(#[from] InvalidListeners),
    #[error(transparent)]
    Paths(#[from] InvalidPaths),
    #[error(transparent)]
    Voters(#[from] InvalidVoters),
    #[error(transparent)]
    Proxies(Box<InvalidProxies>),
}

/// A parsed and validated value. Lists keep the order in which they were written.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A value of [`Kind::Integer`] or [`Kind::IntegerOr`].
    Integer(i64),
    Fraction(f64),
    Boolean(bool),
    Choice(&'static str),
    List(Vec<&'static str>),
    Address(Address),
    Listeners(Vec<ListenerAddress>),
    Paths(Vec<PathBuf>),
    Voters(Vec<Voter>),
    Proxies(Vec<ProxySource>),
    /// A value of a kind of text, of [`Kind::Replicas`] or of [`Kind::MirrorSource`].
    Text(String),
}

/// Formats the value as it is stored and reported. Types that Kafka also has use Kafka's format.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(number) => number.fmt(f),
            // Always print a decimal point, as Java does.
            Self::Fraction(number) => write!(f, "{number:?}"),
            Self::Boolean(value) => value.fmt(f),
            Self::Choice(word) => f.write_str(word),
            Self::List(words) => f.write_str(&words.join(",")),
            Self::Address(address) => address.fmt(f),
            Self::Listeners(listeners) => f.write_str(&with_commas(listeners)),
            Self::Paths(paths) => {
                let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
                f.write_str(&paths.join(","))
            }
            Self::Voters(voters) => f.write_str(&with_commas(voters)),
            Self::Proxies(sources) => f.write_str(&with_commas(sources)),
            Self::Text(text) => f.write_str(text),
        }
    }
}

fn with_commas(items: &[impl ToString]) -> String {
    let items: Vec<_> = items.iter().map(ToString::to_string).collect();
    items.join(",")
}

impl Kind {
    /// Parses and validates a value. As in Kafka, surrounding white space is ignored.
    pub fn parse(self, text: &str) -> Result<Value, InvalidValue> {
        let text = text.trim();
        match self {
            Self::Integer { min, max } => Ok(Value::Integer(self.integer(text, min, max)?)),
            Self::IntegerOr { other, min, max } => match self.integer(text, min, max) {
                Err(ConfigRefusal::OutOfRange { value, .. }) if value == other => {
                    Ok(Value::Integer(value))
                }
                checked => Ok(Value::Integer(checked?)),
            },
            Self::Fraction => {
                let number = text.parse().ok();
                let number = number.filter(|number| (0.0..=1.0).contains(number));
                Ok(Value::Fraction(number.ok_or(ConfigRefusal::NotAFraction)?))
            }
            Self::Boolean => Ok(Value::Boolean(boolean(text)?)),
            Self::Choice(allowed) => Ok(Value::Choice(word(text, allowed)?)),
            Self::List(allowed) => Ok(Value::List(list(text, allowed)?)),
            Self::Replicas => Ok(Value::Text(replicas(text)?)),
            Self::Address(purpose) => Ok(Value::Address(Address::parse(text, purpose)?)),
            Self::Listeners(purpose) => Ok(Value::Listeners(listeners::parse(text, purpose)?)),
            Self::Paths { count_max } => Ok(Value::Paths(paths::parse(text, count_max)?)),
            Self::Voters => Ok(Value::Voters(voters::parse(text)?)),
            Self::Proxies => proxies::parse(text)
                .map(Value::Proxies)
                .map_err(|it| InvalidValue::Proxies(Box::new(it))),
            Self::MirrorSource if text.is_empty() => Ok(Value::Text(String::new())),
            Self::MirrorSource => {
                let source: Source = text.parse().map_err(ConfigRefusal::from)?;
                Ok(Value::Text(source.to_string()))
            }
            Self::Text if text.is_empty() => Err(ConfigRefusal::Empty.into()),
            Self::Text | Self::TextOrEmpty | Self::Words => Ok(Value::Text(text.to_owned())),
        }
    }

    fn integer(self, text: &str, min: i64, max: i64) -> Result<i64, ConfigRefusal> {
        let bits = if self.is_wide() { 64 } else { 32 };
        let number = text.parse::<i64>();
        let value = number.map_err(|_| ConfigRefusal::NotANumber { bits })?;
        if (min..=max).contains(&value) {
            Ok(value)
        } else {
            Err(ConfigRefusal::OutOfRange { value, min, max })
        }
    }

    /// Returns whether a number of this kind may need more than 32 bits.
    pub(super) fn is_wide(self) -> bool {
        matches!(self, Self::Integer { max, .. } if max > i64::from(i32::MAX))
    }

    /// Describes the valid values, for documentation.
    pub fn range(self) -> String {
        match self {
            Self::Integer {
                min: i64::MIN,
                max: i64::MAX,
            } => "any whole number".to_owned(),
            Self::Integer { min, max: i64::MAX } => format!("{min} or more"),
            Self::Integer { min, max } => format!("{min} to {max}"),
            Self::IntegerOr { other, min, max } => format!("{min} to {max}, or {other}"),
            Self::Fraction => "0 to 1".to_owned(),
            Self::Boolean => "true, false".to_owned(),
            Self::Choice([word, ""]) => format!("{word}, or empty"),
            Self::Choice(allowed) => allowed.join(", "),
            Self::List(allowed) => format!("a list of: {}; or empty", allowed.join(", ")),
            Self::Words => "a list; or empty".to_owned(),
            Self::Replicas => "a list of partition:broker; or *; or empty".to_owned(),
            Self::Address(_) => "host:port".to_owned(),
            Self::Listeners(_) => {
                "host:port; or several name://host:port, separated by commas".to_owned()
            }
            Self::Paths { count_max: 1 } => "one path".to_owned(),
            Self::Paths { count_max } => {
                format!("1 to {count_max} paths, separated by commas")
            }
            Self::Voters => "id@host:port, separated by commas".to_owned(),
            Self::Proxies => {
                "name://address or name://network/bits, separated by commas; or empty".to_owned()
            }
            Self::MirrorSource => "cluster ID/topic ID; or empty".to_owned(),
            Self::Text => "any text".to_owned(),
            Self::TextOrEmpty => "any text; or empty".to_owned(),
        }
    }
}

fn boolean(text: &str) -> Result<bool, ConfigRefusal> {
    let text = text.to_ascii_lowercase();
    text.parse().map_err(|_| ConfigRefusal::NotABoolean)
}

fn word(text: &str, allowed: &'static [&'static str]) -> Result<&'static str, ConfigRefusal> {
    let word = allowed.iter().copied().find(|&word| word == text);
    word.ok_or(ConfigRefusal::NotOneOf { allowed })
}

fn list(text: &str, allowed: &'static [&'static str]) -> Result<Vec<&'static str>, ConfigRefusal> {
    let mut words = Vec::new();
    let items = text.split(',').map(str::trim);
    for item in items.filter(|_| !text.is_empty()) {
        if item.is_empty() {
            return Err(ConfigRefusal::Empty);
        }
        let word = word(item, allowed)?;
        if !words.contains(&word) {
            words.push(word);
        }
    }
    Ok(words)
}

fn replicas(text: &str) -> Result<String, ConfigRefusal> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let is_replica = |item: &&str| {
        let (partition, broker) = item.split_once(':').unwrap_or_default();
        is_number(partition) && is_number(broker)
    };
    // Kafka's parser drops trailing empty items.
    let text = text.trim_end_matches([',', ' ']);
    let items: Vec<&str> = text.split(',').map(str::trim).collect();
    if text.is_empty() || text == "*" || items.iter().all(is_replica) {
        Ok(items.join(","))
    } else {
        Err(ConfigRefusal::NotReplicas)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const SMALL: Kind = Kind::Integer { min: -1, max: 7 };

    fn refused(refusal: ConfigRefusal) -> Result<Value, InvalidValue> {
        Err(InvalidValue::Config(refusal))
    }

    #[test]
    fn numbers_are_read_as_kafka_reads_them() {
        for (text, want) in [("-1", -1), ("7", 7), (" 5 ", 5), ("+5", 5)] {
            assert_eq!(SMALL.parse(text), Ok(Value::Integer(want)));
        }
        let out_of_range = |value| {
            let (min, max) = (-1, 7);
            refused(ConfigRefusal::OutOfRange { value, min, max })
        };
        assert_eq!(SMALL.parse("-2"), out_of_range(-2));
        assert_eq!(SMALL.parse("8"), out_of_range(8));
        for text in ["", "x", "1.5", "5s", "9223372036854775808"] {
            let not_a_number = ConfigRefusal::NotANumber { bits: 32 };
            assert_eq!(SMALL.parse(text), refused(not_a_number));
        }
    }

    #[test]
    fn choices_are_case_sensitive() {
        let kind = Kind::Choice(&["gzip", "zstd"]);
        assert_eq!(kind.parse("zstd"), Ok(Value::Choice("zstd")));
        let allowed: &[&str] = &["gzip", "zstd"];
        let not_one_of = ConfigRefusal::NotOneOf { allowed };
        assert_eq!(kind.parse("GZIP"), refused(not_one_of));
        assert_eq!(Kind::Text.parse(" "), refused(ConfigRefusal::Empty));
    }

    #[test]
    fn lists_hold_each_word_once_and_may_be_empty() {
        let kind = Kind::List(&["delete", "keep"]);
        assert_eq!(kind.parse(""), Ok(Value::List(vec![])));
        let both = Ok(Value::List(vec!["delete", "keep"]));
        assert_eq!(kind.parse(" delete , keep,delete"), both);
        assert_eq!(kind.parse("keep,"), refused(ConfigRefusal::Empty));
        let allowed: &[&str] = &["delete", "keep"];
        assert_eq!(
            kind.parse("x"),
            refused(ConfigRefusal::NotOneOf { allowed })
        );
    }
}
