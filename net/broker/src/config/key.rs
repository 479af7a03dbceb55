//! A row of the table of keys, and finding the row that somebody meant.

use super::kind::{InvalidValue, Kind, Unit, Value};

/// One configuration key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// Its name, words joined by dots.
    pub(super) name: &'static str,
    /// What values it takes.
    pub(super) kind: Kind,
    /// What its number counts.
    pub(super) unit: Unit,
    /// Its value if nobody sets it; `None`: it has no value then.
    pub(super) default: Option<&'static str>,
    /// What it does, in sentences.
    pub(super) doc: &'static str,
}

/// No key has this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown configuration key {name:?}{}", did_you_mean(*.nearest))]
pub struct UnknownKey {
    /// What was asked for.
    pub name: String,
    /// The key that is spelt most alike, if one is close.
    pub(super) nearest: Option<&'static str>,
}

fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

impl Key {
    /// Checks a value for this key, written as Kafka has it.
    pub(super) fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        self.kind.parse(text)
    }

    /// Returns the checked default.
    ///
    /// *Panics*: if the table's default is not one of its own kind, which a test rules out.
    pub(super) fn default_value(&self) -> Option<Value> {
        let value = |text| self.parse(text).expect("a default is of its key's kind");
        self.default.map(value)
    }
}

/// Returns the name that is spelt most like `wanted`: at most a third of it differs.
pub(super) fn nearest(
    wanted: &str,
    names: impl Iterator<Item = &'static str>,
) -> Option<&'static str> {
    /// Longer texts are not names, and comparing costs the product of the lengths.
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

/// The largest value of configs that Kafka keeps in 32 bits.
pub(super) const INT_MAX: i64 = i32::MAX as i64;

/// A topic config, and the node's key that is its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicKey {
    /// The topic config's name.
    pub(super) name: &'static str,
    /// The node's key; kind, unit, default and text are the topic config's too.
    pub(super) key: Key,
}

/// The type of a value. Numbered as on the wire.
///
/// *Source*: `DescribeConfigsResponse.ConfigType`, KIP-569.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub(crate) enum ConfigType {
    /// Not told: that of a level of a logger.
    Unknown = 0,
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// A number of 32 bits.
    Int = 3,
    /// A number of 64 bits.
    Long = 5,
    /// A number with a fraction.
    Double = 6,
    /// Words with commas between them.
    List = 7,
}

impl ConfigType {
    /// Returns the number on the wire.
    pub(crate) fn code(self) -> i8 {
        // The enum's representation is the wire's int8.
        self as i8
    }

    pub(crate) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Integer { .. } if kind.is_wide() => Self::Long,
            Kind::Integer { .. } | Kind::IntegerOr { .. } => Self::Int,
            Kind::Fraction => Self::Double,
            Kind::Boolean | Kind::Off { .. } => Self::Boolean,
            Kind::List(_) | Kind::Replicas | Kind::Paths { .. } | Kind::Voters => Self::List,
            Kind::Choice(_) | Kind::Address(_) | Kind::Listeners(_) | Kind::Text => Self::String,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_nearest_name_is_near() {
        let names = || ["listen", "log.retention.ms", "log.retention.bytes"].into_iter();
        assert_eq!(nearest("listne", names()), Some("listen"));
        assert_eq!(nearest("listeners", names()), Some("listen"));
        assert_eq!(nearest("log.retention", names()), Some("log.retention.ms"));
        assert_eq!(nearest("zookeeper.connect", names()), None);
        assert_eq!(nearest(&"l".repeat(65), names()), None);
    }
}
