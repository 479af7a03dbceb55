//! The interface through which the controller validates configs. The controller treats names and
//! values as opaque, apart from a few such as `min.insync.replicas`.

use crate::image::{Configs, Image, Topic};
use crate::record::ConfigScope;

/// The type of resource that a config belongs to. Each type has its own config names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Topic,
    Broker,
    Group,
}

/// Defines the valid config names and values.
pub trait ConfigSchema {
    /// Validates one config and returns the normalized value to store.
    fn check(&self, kind: ResourceKind, name: &str, value: &str) -> Result<String, ConfigRefusal>;

    /// Checks that a config has an effect when it is set in this scope.
    fn check_scope(&self, _scope: ConfigScope, _name: &str) -> Result<(), ConfigRefusal> {
        Ok(())
    }

    /// Checks that the individually valid `configs` of one resource are consistent with each other.
    /// An error names one of the conflicting configs.
    fn check_together(
        &self,
        image: &Image,
        kind: ResourceKind,
        configs: &Configs,
    ) -> Result<(), (&'static str, ConfigRefusal)>;

    /// Returns whether the brokers keep their own state in a topic.
    fn is_internal(&self, _topic: &str) -> bool {
        false
    }

    /// Returns the default of a comma-separated list config, or `None` if `name` is not a list.
    fn list_default<'a>(
        &'a self,
        image: &'a Image,
        kind: ResourceKind,
        name: &str,
    ) -> Option<&'a str>;

    /// Returns a value of a node key that keeps all data that `one` or `other` keeps. Each of them
    /// may be [`crate::image::UNSET`]. Returns `None` if the cluster does not store the key, or if a
    /// value is invalid.
    fn keeps_more<'a>(&self, _key: &str, _one: &'a str, _other: &'a str) -> Option<&'a str> {
        None
    }

    /// Returns whether a topic's acknowledged records survive a power failure of all replicas,
    /// according to this node's configuration. This is the fallback for replicas that do not report
    /// their own durability.
    fn survives_power_loss(&self, image: &Image, topic: &Topic) -> bool;
}

/// The reason why a config was rejected. Clients see it after the config's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigRefusal {
    #[error("unknown config{}", did_you_mean(*.nearest))]
    Unknown {
        /// The most similar known name, if any is close.
        nearest: Option<&'static str>,
    },
    /// The config is read only at startup.
    #[error("it can only be set in the configuration file, which takes effect at a restart")]
    ReadOnly,
    /// The config would have no effect in the scope of the request.
    #[error("it can only be set for {allowed}")]
    Scope { allowed: &'static str },
    #[error("the value is not a {bits}-bit integer")]
    NotANumber {
        /// The width of the expected signed integer.
        bits: u32,
    },
    /// The value is outside the inclusive range from `min` to `max`.
    #[error("the value is {value}; it must be from {min} to {max}")]
    OutOfRange { value: i64, min: i64, max: i64 },
    /// The value exceeds that of another config.
    #[error("the value is {value}; it must not exceed {other}, which is {max}")]
    MoreThan {
        value: i64,
        /// The name of the limiting config.
        other: &'static str,
        max: i64,
    },
    #[error("the value is not a number from 0 to 1")]
    NotAFraction,
    #[error("the value must be true or false")]
    NotABoolean,
    #[error("the value must be * or a list of replicas: partition:broker,partition:broker")]
    NotReplicas,
    #[error("the value must be one of: {}", .allowed.join(", "))]
    NotOneOf { allowed: &'static [&'static str] },
    #[error(transparent)]
    NotATopicName(#[from] types::InvalidTopicName),
    /// The value lacks the prefix that another config prescribes.
    #[error("the value must begin with {prefix:?}, which is the value of {other}")]
    WrongPrefix { prefix: String, other: &'static str },
    #[error(transparent)]
    NotMirrorSource(#[from] types::mirror::InvalidSource),
    #[error(
        "it can only be set when a topic is created; to make a mirror writable, run `riverrun mirror promote`"
    )]
    MirrorSourceFixed,
    /// The value does not fit the resource or its other configs.
    #[error("{reason}")]
    Conflict { reason: &'static str },
    #[error("the value is empty")]
    Empty,
    #[error("the value has {length} bytes; the maximum is {max}")]
    TooLong { length: usize, max: usize },
}

/// Returns the end of a message about an unknown key. It names the unit, because to correct only the
/// key could turn 720 hours into 720 ms.
pub fn did_you_mean(nearest: Option<&str>) -> String {
    let Some(name) = nearest else {
        return String::new();
    };
    let last = name.rsplit(['.', '_']).next().unwrap_or_default();
    let unit = match last.to_ascii_lowercase().as_str() {
        "ms" => " Its unit is milliseconds",
        "minutes" => " Its unit is minutes",
        "bytes" => " Its unit is bytes",
        _ => "",
    };
    format!("; did you mean {name}?{unit}")
}
