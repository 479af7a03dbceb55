//! Configuration: one table of keys, from which everything else follows.
//!
//! A row gives a key its name, kind, range, unit, default and text. Reading the file, `--set`,
//! `config explain`, docs/config.md and the answers to DescribeConfigs all look at the same rows.
//! Where a key means what one of Kafka's means, it has Kafka's name.
//!
//! | file | what |
//! |---|---|
//! | `kind`, `address`, `listeners`, `paths`, `voters` | kinds of values: text in, checked value out |
//! | `typed`, `quantity` | what people type (`7d`, `256MiB`), made into that text |
//! | `key` | a row of the table; finding the nearest name |
//! | `topic_keys` | the rows that are defaults of topics too, and may change while the node runs |
//! | `kept_keys` | topic configs of Kafka that change nothing here |
//! | `kafka_names` | Kafka's names for what has another name here |
//! | `node` | the other rows, and [`NodeConfig`] with a typed field for each |
//! | `encoding`, `file`, `bare` | a TOML file, with some habits of Java's properties, and `--set key=value`; every error with its place |
//! | `properties`, `server_properties` | Kafka's `server.properties` |
//! | `sources` | a file, the environment and `--set`, in this order |
//! | `advice` | what to write instead of a key that there is not |
//! | `layers` | who set a topic's config, in order of precedence |
//! | `topic` | [`TopicConfig`]: what is in force for one topic |
//! | `engine` | what the storage engine is told of it |
//! | `schema` | what the controller asks before it writes a config |
//! | `describe` | rows of an answer to DescribeConfigs |
//! | `document` | `config explain` and docs/config.md |

mod address;
mod advice;
mod bare;
mod broker_keys;
mod config_type;
mod describe;
mod document;
mod encoding;
mod engine;
mod file;
mod ignored;
mod internal_topics;
mod kafka_names;
mod kept_keys;
mod key;
mod kind;
mod layers;
mod listeners;
mod memory;
mod node;
mod paths;
mod properties;
mod quantity;
mod schema;
mod server_properties;
mod sources;
#[cfg(test)]
mod tests;
mod throttle;
mod topic;
mod topic_key;
mod topic_keys;
mod typed;
mod voters;

pub use address::{Address, AddressUse, InvalidAddress};
pub use config_type::ConfigType;
pub use describe::{
    ConfigEntry, ConfigSynonym, describe_all_brokers, describe_broker, describe_loggers,
    describe_topic,
};
pub use document::{explain, explain_all, markdown};
pub use encoding::NotText;
pub use file::{NodeConfigError, Place};
pub use ignored::Ignored;
pub use internal_topics::{OFFSETS_TOPIC, is_internal};
pub use kafka_names::is_kafkas_name;
pub use key::{Key, UnknownKey};
pub use kind::{InvalidValue, Kind, Unit, Value};
pub use layers::ConfigSource;
pub use listeners::{InvalidListeners, ListenerAddress};
pub use memory::Pool;
pub use node::{ConsoleUse, LogFormat, NodeConfig};
pub use paths::InvalidPaths;
pub use quantity::duration;
pub use schema::Schema;
pub use sources::{ConfigText, VARIABLE_PREFIX};
pub use throttle::leader_rate;
pub use topic::TopicConfig;
pub use typed::kafka_text;
pub use voters::{InvalidVoters, Voter};
