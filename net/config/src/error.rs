//! Errors in a configuration, and settings without an effect. Both say where they were found.

use std::fmt;

use controller::ConfigRefusal;

use super::key::UnknownKey;
use super::kind::{InvalidValue, Unit};
use super::proxies::InvalidProxies;

/// The location at which a key was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// A line of the file, counted from 1.
    Line(usize),
    /// An environment variable.
    Environment,
    /// A `--set` argument.
    Setting,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Environment => f.write_str("environment"),
            Self::Setting => f.write_str("--set"),
        }
    }
}

/// An error in the configuration.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NodeConfigError {
    /// The file's encoding is invalid or unsupported.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The file is not valid TOML.
    #[error("line {line}: {message}")]
    Syntax {
        /// The line number, counted from 1.
        line: usize,
        /// The parser's message, without its excerpt of the file, which may hold a secret.
        message: String,
    },
    /// The key is unknown.
    #[error("{location}: {unknown}")]
    Unknown {
        location: Location,
        unknown: UnknownKey,
    },
    /// The key is unknown, but there is a known replacement or a reason to remove it.
    #[error("{location}: riverrun has no key {name}; {advice}")]
    Foreign {
        location: Location,
        name: String,
        /// The suggested fix.
        advice: String,
    },
    /// The file sets the same key twice.
    #[error("{location}: {key} is already set on {first}")]
    Duplicate {
        location: Location,
        key: &'static str,
        /// The location of the first occurrence.
        first: Location,
    },
    /// The value is invalid for the key.
    #[error("{location}: {key} = {typed}: {refusal}{}", format_hint(*.unit, .refusal))]
    Refused {
        location: Location,
        key: &'static str,
        /// The value as it was typed.
        typed: String,
        refusal: InvalidValue,
        /// The key's unit, used to suggest a valid format.
        unit: Unit,
    },
    /// A list was given for a single-valued key, or a list is nested in another.
    #[error("{location}: {key} takes {}", if *.is_list { "a list of values" } else { "one value, not a list" })]
    Nested {
        location: Location,
        key: &'static str,
        /// Whether the key takes a list.
        is_list: bool,
    },
    /// A Kafka setting cannot be honoured, and ignoring it would split or expose the cluster.
    #[error("{location}: {name} = {typed}: {why}")]
    Untranslatable {
        location: Location,
        name: String,
        typed: String,
        why: String,
    },
    /// A security setting is invalid or not supported. A secret value is never quoted.
    #[error("{location}: {name}: {why}")]
    Security {
        location: Location,
        name: String,
        why: String,
    },
    /// An advertised address refers to a listener that does not exist.
    #[error("advertised = {name}://...: listen has no listener called {name}; it has {known}")]
    NoListener {
        name: String,
        /// The names of the configured listeners.
        known: String,
    },
    #[error("proxy.protocol.sources: {0}")]
    Proxies(Box<InvalidProxies>),
    /// A listener would be plaintext, although its name or other settings suggest otherwise.
    #[error(
        "listen: the listener {name} has no security protocol; call it PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, or add it to listener.security.protocol.map"
    )]
    NoProtocol { name: String },
    /// A listener would be plaintext because it has no name.
    #[error(
        "listen: an address is missing or has no name, so it would serve plaintext although {key} is set; write SSL://, SASL_SSL://, SASL_PLAINTEXT:// or PLAINTEXT:// before it"
    )]
    Unnamed { key: &'static str },
    /// A key that restricts clients has no effect, and no setting says that this is intended.
    #[error(
        "{key} is set, but without authorizer.class.name every client may do everything; set that to org.apache.kafka.metadata.authorizer.StandardAuthorizer, or to \"\" to turn ACLs off"
    )]
    NoAuthorizer { key: &'static str },
    /// An entry of `super.users` has no principal type.
    #[error(
        "super.users: {entry:?} is not a principal; write User:NAME, and separate users with semicolons"
    )]
    SuperUser { entry: String },
    #[error(transparent)]
    Remote(#[from] object_store::InvalidSettings),
    /// A setting is not of the form `key=value`.
    #[error("--set expects key=value, found {text:?}")]
    NotKeyValue { text: String },
}

/// Returns a hint about the accepted formats if a number could not be parsed.
fn format_hint(unit: Unit, refusal: &InvalidValue) -> &'static str {
    match (refusal, unit) {
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Bytes) => {
            "; use bytes, or a size such as 256MiB or 1.5GB"
        }
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Milliseconds) => {
            "; use milliseconds, or a time such as 7d or 90s"
        }
        (InvalidValue::Config(ConfigRefusal::NotANumber { .. }), Unit::Minutes) => {
            "; use minutes, or a time such as 7d or 36h"
        }
        _ => "",
    }
}

/// An error in the encoding of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The file contains invalid UTF-8.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The line of the first invalid byte, counted from 1.
        line: usize,
    },
    /// The file has a UTF-16 byte-order mark but is not valid UTF-16.
    #[error("the file is not valid UTF-16: save it as UTF-8")]
    InvalidUtf16,
    /// The file contains NUL characters, as UTF-32 or UTF-16 without a byte-order mark does.
    #[error("the file looks like UTF-16 or UTF-32: save it as UTF-8")]
    Wide,
}

/// A setting that was accepted but has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ignored {
    pub location: Location,
    /// The name of the property or environment variable.
    pub name: String,
    pub why: String,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} has no effect: {}",
            self.location, self.name, self.why
        )
    }
}
