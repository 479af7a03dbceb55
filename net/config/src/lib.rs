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
mod dead_letter_keys;
pub mod dead_letters;
mod describe;
mod document;
mod engine;
mod error;
mod file;
mod group_keys;
mod ineffective;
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
pub mod mutants;
mod node;
mod paths;
mod placeholders;
mod protections;
mod proxies;
mod reachable;
#[cfg(test)]
mod reference_doc;
mod refusals;
mod remote_keys;
mod remote_store;
mod runtime_keys;
mod schema;
mod secrets;
mod security;
mod server_properties;
mod setting;
mod share_keys;
mod sources;
mod stored_defaults;
#[cfg(test)]
mod tests;
mod topic;
mod topic_keys;
mod typed;
mod unused_keys;
mod voters;

use types::properties;

pub use address::{Address, AddressUse, InvalidAddress};
pub use authentication::{KeyLocation, SaslConfig, TokenConfig};
pub use broker_keys::{follower_rate, leader_rate};
pub use describe::{
    ConfigEntry, ConfigSynonym, describe_all_brokers, describe_broker, describe_logger,
    describe_topic, describe_topic_keys,
};
pub use document::{explain, explain_all};
pub use file::{EncodingError, Ignored, Location, NodeConfigError};
pub use group_keys::{consumer_settings, describe_group, group_timing};
pub use ineffective::{broker_config_warning, group_config_warning, topic_config_warning};
pub use kafka_names::is_kafka_alias;
pub use kafka_sources::{KafkaSetting, read_properties};
pub use key::{ConfigType, UnknownKey};
pub use kind::{InvalidValue, Kind, Unit, Value};
pub use layers::ConfigSource;
pub use listeners::{InvalidListeners, ListenerAddress};
pub use memory::Pool;
pub use misplaced::missing_safeguards;
pub use node::{ConsoleAccess, LogFormat, NodeConfig};
pub use paths::InvalidPaths;
pub use protections::node_without_authorizer;
pub use proxies::{InvalidProxies, ProxySource};
pub use remote_keys::RemoteConfig;
pub use remote_store::{DEFAULT_REMOTE_DIRECTORY, RemoteRates, remote_rates};
pub use runtime_keys::{RuntimeSettings, other_broker_config_name};
pub use schema::Schema;
pub use security::{ListenerSecurity, Protocol, Scope, Security};
pub use share_keys::{OffsetReset, SHARE_PREFIX, ShareConfig, ShareDefaults};
pub use sources::{ConfigText, Reading};
pub use topic::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicConfig, is_internal};
pub use typed::{
    ambiguity, annotated, kafka_text, readable, topic_config_for, topic_configs, unit_error,
};
pub use types::quantity;
pub use voters::{InvalidVoters, Voter};
