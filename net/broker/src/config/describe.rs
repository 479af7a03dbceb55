//! Rows of an answer to DescribeConfigs.

use std::collections::BTreeMap;

use controller::Image;
use controller::image::Configs;

use super::broker_keys;
use super::kafka_names::{Fact, KAFKA_NAMES, KafkaName, NO_ENCRYPTION, listeners};
use super::kept_keys::is_of_topics_alone;
use super::key::{ConfigType, Key, TopicKey};
use super::layers::{ConfigSource, Layer, layers};
use super::node::{self, NodeConfig};
use super::topic_keys::{self, TOPIC_KEYS};

/// One config of a resource. No value of ours is secret, so none is marked sensitive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigEntry {
    pub(crate) name: &'static str,
    /// The value in force; `None`: it has none.
    pub(crate) value: Option<String>,
    /// Where that value comes from.
    pub(crate) source: ConfigSource,
    /// The value's type.
    pub(crate) kind: ConfigType,
    /// Whether it changes only at a restart.
    pub(crate) read_only: bool,
    /// All values it has or would have, the one in force first.
    pub(crate) synonyms: Vec<ConfigSynonym>,
    /// What it does.
    pub(crate) documentation: &'static str,
}

/// A value of a config, and who set it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigSynonym {
    /// The name under which it is set there.
    pub(crate) name: &'static str,
    pub(crate) value: String,
    /// Where it comes from.
    pub(crate) source: ConfigSource,
}

/// Describes every config of a topic for which some are `set`.
pub(crate) fn describe_topic(node: &NodeConfig, image: &Image, set: &Configs) -> Vec<ConfigEntry> {
    let describe = |row: &'static TopicKey| {
        let mut entry = live(row.name, &row.key, &layers(row, Some(set), node, image));
        if is_of_topics_alone(row.name) {
            let is_set = |synonym: &ConfigSynonym| synonym.source == ConfigSource::Topic;
            entry.synonyms.retain(is_set);
        }
        entry
    };
    topic_keys::rows().map(describe).collect()
}

/// Describes every config of this node that runs so many shards, then what Kafka's tools ask for under
/// other names.
pub(crate) fn describe_broker(node: &NodeConfig, image: &Image, shards: u16) -> Vec<ConfigEntry> {
    let describe = |key: &'static Key| match topic_keys::find_by_key(key.name) {
        Some(row) => live(key.name, key, &layers(row, None, node, image)),
        None => fixed(key, node),
    };
    let at_runtime =
        broker_keys::rows().map(|row| live(row.name, &row.key, &layers(row, None, node, image)));
    let kafkas = KAFKA_NAMES.iter().map(|row| kafkas(row, node, shards));
    let own = node::keys().map(describe);
    own.chain(at_runtime).chain(kafkas).collect()
}

/// Describes the loggers of this node: there is one level for all of them.
pub(crate) fn describe_loggers(node: &NodeConfig) -> Vec<ConfigEntry> {
    vec![ConfigEntry {
        name: "root",
        value: Some(node.log_level.to_ascii_uppercase()),
        source: ConfigSource::Logger,
        kind: ConfigType::Unknown,
        read_only: true,
        synonyms: Vec::new(),
        documentation: "",
    }]
}

/// Describes what is set for all brokers together: only that, as Kafka does.
pub(crate) fn describe_all_brokers(image: &Image) -> Vec<ConfigEntry> {
    let set: &BTreeMap<String, String> = image.all_brokers_configs();
    let describe = |row: &'static TopicKey| {
        let (source, name) = (ConfigSource::AllBrokers, row.key.name);
        let value = set.get(name).filter(|value| row.key.parse(value).is_ok())?;
        Some(live(
            name,
            &row.key,
            &[Layer {
                source,
                name,
                value,
            }],
        ))
    };
    let rows = TOPIC_KEYS.iter().chain(broker_keys::rows());
    rows.filter_map(describe).collect()
}

fn live(name: &'static str, key: &Key, layers: &[Layer<'_>]) -> ConfigEntry {
    let synonym = |layer: &Layer<'_>| ConfigSynonym {
        name: layer.name,
        value: layer.value.to_owned(),
        source: layer.source,
    };
    ConfigEntry {
        name,
        value: layers.first().map(|layer| layer.value.to_owned()),
        source: layers
            .first()
            .map_or(ConfigSource::Default, |layer| layer.source),
        kind: ConfigType::of(key.kind),
        read_only: false,
        synonyms: layers.iter().map(synonym).collect(),
        documentation: key.doc,
    }
}

/// Describes a config under Kafka's name.
fn kafkas(row: &KafkaName, node: &NodeConfig, shards: u16) -> ConfigEntry {
    let entry = |name| fixed(node::find(name).expect("the table names keys"), node);
    let described = match row.fact {
        Fact::Key(key) => entry(key),
        Fact::Shards => ConfigEntry {
            value: Some(shards.to_string()),
            ..entry("cores")
        },
        Fact::Listener(key) => {
            // Clients are told the address that they dialled: the one to listen on, if it is one.
            let is_any = node.listen.iter().any(|it| it.address.is_any());
            let is_dialled = entry(key).value.is_none() && !is_any;
            let mut entry = entry(if is_dialled { "listen" } else { key });
            entry.value = entry.value.map(|value| listeners(&value));
            for synonym in &mut entry.synonyms {
                synonym.value = listeners(&synonym.value);
            }
            entry.kind = ConfigType::List;
            entry
        }
        Fact::Protocols => {
            let protocols = node
                .listen
                .iter()
                .map(|it| format!("{}:PLAINTEXT", it.name));
            let protocols = protocols.collect::<Vec<_>>().join(",");
            computed(row.name, ConfigType::String, protocols, NO_ENCRYPTION)
        }
        Fact::Fixed { kind, value, why } => computed(row.name, kind, value.to_owned(), why),
    };
    ConfigEntry {
        name: row.name,
        ..described
    }
}

/// Describes what nobody sets.
fn computed(
    name: &'static str,
    kind: ConfigType,
    value: String,
    documentation: &'static str,
) -> ConfigEntry {
    let source = ConfigSource::Default;
    ConfigEntry {
        name,
        value: Some(value.clone()),
        source,
        kind,
        read_only: true,
        synonyms: vec![ConfigSynonym {
            name,
            value,
            source,
        }],
        documentation,
    }
}

fn fixed(key: &Key, node: &NodeConfig) -> ConfigEntry {
    let layer = |source, value| Layer {
        source,
        name: key.name,
        value,
    };
    let given = node
        .given(key.name)
        .map(|value| layer(ConfigSource::File, value));
    let default = key.default.map(|value| layer(ConfigSource::Default, value));
    let layers: Vec<_> = given.into_iter().chain(default).collect();
    ConfigEntry {
        read_only: true,
        ..live(key.name, key, &layers)
    }
}
