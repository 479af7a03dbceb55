//! What the controller asks about configs: names and values mean nothing to it, except for
//! `min.insync.replicas`.

use crate::image::{Configs, Image, Topic};
use crate::record::ConfigScope;

/// What kind of thing a config belongs to; each kind has its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Topic,
    Broker,
}

/// Knows the names of configs and the values they may have.
pub trait ConfigSchema {
    /// Returns the text to keep when `name` is set to `value`, or why it may not be.
    fn check(&self, kind: ResourceKind, name: &str, value: &str) -> Result<String, ConfigRefusal>;

    /// Checks that a config has an effect when it is set in this scope.
    fn check_scope(&self, _scope: ConfigScope, _name: &str) -> Result<(), ConfigRefusal> {
        Ok(())
    }

    /// Returns whether `configs`, each of them checked, go together as all that is set for one
    /// resource; else the name of one that does not, and why.
    fn check_together(
        &self,
        image: &Image,
        kind: ResourceKind,
        configs: &Configs,
    ) -> Result<(), (&'static str, ConfigRefusal)>;

    /// Returns the default of a config that is a comma-separated list; `None` if `name` is none.
    fn list_default(&self, kind: ResourceKind, name: &str) -> Option<&str>;

    /// Returns whether the acknowledged records of a topic outlast a power failure of all its
    /// replicas, by this node's configuration. It counts for replicas that do not report their own.
    fn survives_power_loss(&self, image: &Image, topic: &Topic) -> bool;
}

/// Why a config cannot be set so. Shown to the client behind the config's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigRefusal {
    /// There is no config of this name.
    #[error("unknown config{}", did_you_mean(*.nearest))]
    Unknown {
        /// The known name that is spelt most alike, if one is close.
        nearest: Option<&'static str>,
    },
    /// The value is fixed when the broker starts.
    #[error("it can only be set in the configuration file, which takes effect at a restart")]
    ReadOnly,
    /// The config would have no effect in the scope of the request.
    #[error("it can only be set for {allowed}")]
    Scope { allowed: &'static str },
    /// The text is no whole number.
    #[error("the value is not a {bits}-bit integer")]
    NotANumber {
        /// The width of the signed number that is wanted.
        bits: u32,
    },
    /// The number lies outside `[min, max]`, both included.
    #[error("the value is {value}; it must be from {min} to {max}")]
    OutOfRange {
        /// The number given.
        value: i64,
        /// The least that is allowed.
        min: i64,
        /// The most that is allowed.
        max: i64,
    },
    /// The number is larger than that of another config.
    #[error("the value is {value}; it must not exceed {other}, which is {max}")]
    MoreThan {
        /// The number given.
        value: i64,
        /// The config that it may not be larger than.
        other: &'static str,
        max: i64,
    },
    /// The text is no number from 0 to 1.
    #[error("the value is not a number from 0 to 1")]
    NotAFraction,
    /// The text is neither `true` nor `false`.
    #[error("the value must be true or false")]
    NotABoolean,
    /// It would switch on what this cluster does not have.
    #[error("riverrun does not support {missing}")]
    NotThere {
        /// What it does not have.
        missing: &'static str,
    },
    /// The text names no replicas.
    #[error("the value must be * or a list of replicas: partition:broker,partition:broker")]
    NotReplicas,
    /// The text is none of the allowed words.
    #[error("the value must be one of: {}", .allowed.join(", "))]
    NotOneOf {
        /// Every allowed word.
        allowed: &'static [&'static str],
    },
    /// The text is empty where it may not be.
    #[error("the value is empty")]
    Empty,
    /// The text is longer than any value may be.
    #[error("the value has {length} bytes; the maximum is {max}")]
    TooLong {
        /// The length in bytes.
        length: usize,
        /// The longest allowed, in bytes.
        max: usize,
    },
}

fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map_or_else(String::new, |name| format!("; did you mean {name}?"))
}
