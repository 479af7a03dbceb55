//! Configuration, driven by tables of keys.
//!
//! Each row defines a key's name, type, range, unit, default and description. The file parser,
//! `--set`, `config explain`, docs/config.md and DescribeConfigs all use the same rows. A key with
//! a Kafka equivalent generally has Kafka's name. To add a key, start in `node.rs` or
//! `topic_keys.rs`.

mod address;
mod advice;
mod authentication;
mod broker_keys;
mod describe;
mod document;
mod engine;
mod error;
mod file;
mod group_keys;
mod kafka_cluster;
mod kafka_names;
mod kafka_sources;
mod kept_keys;
mod key;
mod kind;
mod layers;
mod listeners;
mod memory;
mod misplaced;
mod node;
mod paths;
mod placeholders;
#[cfg(test)]
mod reference_doc;
mod remote_keys;
mod remote_store;
mod schema;
mod secrets;
mod security;
mod server_properties;
mod share_keys;
mod sources;
#[cfg(test)]
mod tests;
mod topic;
mod topic_keys;
mod typed;
mod voters;

use types::properties;

pub use address::{Address, AddressUse, InvalidAddress};
pub(crate) use authentication::{KeyLocation, SaslConfig};
pub(crate) use broker_keys::leader_rate;
pub(crate) use describe::{
    ConfigEntry, describe_all_brokers, describe_broker, describe_loggers, describe_topic,
    describe_topic_keys,
};
pub use document::{explain, explain_all};
pub use file::{EncodingError, Ignored, Location, NodeConfigError};
pub(crate) use group_keys::{consumer_settings, describe_group, group_timing};
pub use kafka_names::is_kafka_alias;
pub use kafka_sources::{KafkaSetting, read_properties};
pub(crate) use key::ConfigType;
pub use key::UnknownKey;
pub use kind::{InvalidValue, Unit};
pub use listeners::{InvalidListeners, ListenerAddress};
pub(crate) use memory::Pool;
pub(crate) use misplaced::missing_safeguards;
pub use node::{ConsoleAccess, LogFormat, NodeConfig};
pub use paths::InvalidPaths;
pub use remote_keys::RemoteConfig;
pub use remote_store::DEFAULT_REMOTE_DIRECTORY;
pub(crate) use remote_store::{RemoteRates, remote_rates};
pub(crate) use schema::Schema;
pub use security::{ListenerSecurity, Protocol, Scope, Security};
pub(crate) use share_keys::{OffsetReset, SHARE_PREFIX, ShareConfig};
pub use sources::ConfigText;
pub use topic::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
pub(crate) use topic::{TopicConfig, is_internal};
pub use typed::kafka_text;
pub use types::quantity::duration;
pub use voters::{InvalidVoters, Voter};
