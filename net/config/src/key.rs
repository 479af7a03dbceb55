//! The definition of a configuration key, and suggestions for misspelled names.

use controller::did_you_mean;

use super::kind::{InvalidValue, Kind, Unit, Value};

/// One configuration key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// The name, with words separated by dots.
    pub(super) name: &'static str,
    /// The type and range of the value.
    pub(super) kind: Kind,
    pub(super) unit: Unit,
    /// The default value, or `None` if the key is unset by default.
    pub(super) default: Option<&'static str>,
    /// The description in `config explain`, DescribeConfigs and docs/config.md.
    pub(super) doc: &'static str,
}

/// The error for a name that matches no key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown configuration key {name:?}{}", did_you_mean(*.nearest))]
pub struct UnknownKey {
    pub name: String,
    /// The key with the closest spelling, if any is close.
    pub(super) nearest: Option<&'static str>,
}

impl Key {
    /// Parses and validates a value in Kafka's text format.
    pub(super) fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        self.kind.parse(text)
    }

    /// Returns the reason if the key never has an effect, which its description gives.
    pub(super) fn no_effect(&self) -> Option<&'static str> {
        let why = self.doc.trim_start().strip_prefix("No effect: ")?;
        Some(why.trim_end_matches('.'))
    }

    /// Returns the parsed default.
    ///
    /// Panics if the default is invalid for the key, which a test rules out.
    pub(super) fn default_value(&self) -> Option<Value> {
        let value = |text| self.parse(text).expect("the default is valid for its key");
        self.default.map(value)
    }
}

/// Strips surrounding quotes, which TOML needs but `--set` does not.
pub(super) fn unquoted(text: &str) -> &str {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// Converts a key name to lower case, with dots as separators.
pub(super) fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// Returns the name with the closest spelling to `wanted`, if at most a third of it (or two
/// characters) differs.
pub(super) fn nearest(
    wanted: &str,
    names: impl Iterator<Item = &'static str>,
) -> Option<&'static str> {
    /// No key is this long, and computing the edit distance takes quadratic time.
    const LENGTH_MAX: usize = 64;
    if wanted.len() > LENGTH_MAX {
        return None;
    }
    let close = (wanted.len() / 3).max(2);
    names
        .map(|name| (strsim::levenshtein(wanted, name), name))
        .filter(|&(distance, _)| distance <= close)
        .min()
        .map(|(_, name)| name)
}

/// The maximum value of configs that Kafka stores in 32 bits.
pub(super) const INT_MAX: i64 = i32::MAX as i64;

/// A topic config and the node key that supplies its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicKey {
    /// The topic config's name.
    pub(super) name: &'static str,
    /// The node key. The topic config shares its kind, unit, default and description.
    pub(super) key: Key,
}

/// The type of a config, numbered as in Kafka's `DescribeConfigsResponse.ConfigType` (KIP-569).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    /// Used for logger levels.
    Unknown = 0,
    Boolean = 1,
    String = 2,
    /// A 32-bit integer.
    Int = 3,
    /// A 64-bit integer.
    Long = 5,
    Double = 6,
    /// A comma-separated list.
    List = 7,
    /// A secret, whose value is never returned.
    Password = 9,
}

impl ConfigType {
    /// Returns the value used on the wire.
    pub fn code(self) -> i8 {
        self as i8
    }

    pub fn of(kind: Kind) -> Self {
        match kind {
            Kind::Integer { .. } if kind.is_wide() => Self::Long,
            Kind::Integer { .. } | Kind::IntegerOr { .. } => Self::Int,
            Kind::Fraction => Self::Double,
            Kind::Boolean => Self::Boolean,
            Kind::List(_)
            | Kind::Words
            | Kind::Replicas
            | Kind::Paths { .. }
            | Kind::Voters
            | Kind::Proxies => Self::List,
            Kind::Choice(_)
            | Kind::Address(_)
            | Kind::Listeners(_)
            | Kind::MirrorSource
            | Kind::Text
            | Kind::TextOrEmpty => Self::String,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let names = || ["listen", "log.retention.ms", "log.retention.bytes"].into_iter();
        assert_eq!(nearest("listne", names()), Some("listen"));
        assert_eq!(nearest("listeners", names()), Some("listen"));
        assert_eq!(nearest("log.retention", names()), Some("log.retention.ms"));
        assert_eq!(nearest("zookeeper.connect", names()), None);
        assert_eq!(nearest(&"l".repeat(65), names()), None);
    }
}
