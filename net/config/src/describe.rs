//! Builds the entries of a DescribeConfigs response.

use std::borrow::Cow;
use std::collections::BTreeMap;

use controller::Image;
use controller::image::{Configs, MIN_INSYNC_REPLICAS};
use types::mirror::SOURCE_KEY;

use super::broker_keys;
use super::kafka_names::{Equivalent, KAFKA_NAMES, KafkaName, PROTOCOLS_DOC, listeners};
use super::kept_keys::{INTERNAL_SEGMENT_BYTES, is_topic_only};
use super::key::{ConfigType, Key, TopicKey};
use super::layers::{ConfigSource, Layer, layers};
use super::node::{self, NodeConfig};
use super::remote_keys::{RATE_KEYS, find_rate};
use super::runtime_keys;
use super::security::{self, SecurityKey};
use super::stored_defaults;
use super::topic_keys::{self, TOPIC_KEYS};
use super::unused_keys;

/// One config of a resource. One of type [`ConfigType::Password`] has no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: Cow<'static, str>,
    /// The effective value, if there is one.
    pub value: Option<String>,
    /// The source of the effective value.
    pub source: ConfigSource,
    pub kind: ConfigType,
    /// Whether requests cannot change the config.
    pub read_only: bool,
    /// The value from each source, in order of precedence.
    pub synonyms: Vec<ConfigSynonym>,
    pub documentation: &'static str,
}

/// The value of a config in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name of the config in that source.
    pub name: Cow<'static, str>,
    pub value: String,
    pub source: ConfigSource,
}

const DEFAULT_REPLICAS: &str = "default.replication.factor";

/// Describes every config of a topic whose overrides are `set`, and whose partitions have this many
/// replicas.
pub fn describe_topic(
    node: &NodeConfig,
    image: &Image,
    set: &Configs,
    replicas: usize,
) -> Vec<ConfigEntry> {
    describe_topic_keys(node, image, set, replicas, |_| true)
}

/// Describes only the wanted configs, which is much cheaper for a request that names every topic.
pub fn describe_topic_keys(
    node: &NodeConfig,
    image: &Image,
    set: &Configs,
    replicas: usize,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<ConfigEntry> {
    let describe = |row: &'static TopicKey| {
        let mut entry = dynamic_entry(row.name, &row.key, &layers(row, Some(set), node, image));
        // Tools that copy a topic's configs skip those that are read-only.
        entry.read_only = row.name == SOURCE_KEY;
        if is_topic_only(row.name) || entry.read_only {
            let is_set = |synonym: &ConfigSynonym| synonym.source == ConfigSource::Topic;
            entry.synonyms.retain(is_set);
        }
        with_replicas(entry, image, replicas)
    };
    let is_mirror = set.get(SOURCE_KEY).is_some_and(|it| !it.is_empty());
    let rows = topic_keys::rows().filter(|row| row.name != SOURCE_KEY || is_mirror);
    let rows = rows.filter(|row| row.name != INTERNAL_SEGMENT_BYTES || set.contains_key(row.name));
    let rows = rows.filter(|row| is_wanted(row.name));
    rows.map(describe).collect()
}

/// Describes every config of this node, followed by the Kafka names that tools look for.
pub fn describe_broker(node: &NodeConfig, image: &Image, shards: u16) -> Vec<ConfigEntry> {
    let describe = |key: &'static Key| match topic_keys::find_by_key(key.name)
        .or_else(|| find_rate(key.name))
    {
        Some(row) => dynamic_entry(key.name, key, &layers(row, None, node, image)),
        None => node_entry(key, node, image),
    };
    let at_runtime = broker_keys::rows()
        .map(|row| dynamic_entry(row.name, &row.key, &layers(row, None, node, image)));
    let aliases = KAFKA_NAMES
        .iter()
        .map(|row| kafka_alias(row, node, image, shards));
    let unused = unused_keys::of_brokers()
        .map(|row| dynamic_entry(row.key.name, &row.key, &layers(row, None, node, image)))
        .filter(|entry| entry.source != ConfigSource::Default);
    let replicas = node.default_replication_factor;
    let replicas = replicas.unwrap_or_else(|| image.default_replicas());
    let own = node::keys().map(|key| with_replicas(describe(key), image, replicas));
    let entries = own.chain(at_runtime).chain(unused).chain(aliases);
    entries.chain(security_entries(node)).collect()
}

/// Fills in the built-in defaults that depend on the number of replicas.
fn with_replicas(mut entry: ConfigEntry, image: &Image, replicas: usize) -> ConfigEntry {
    let value = match &*entry.name {
        MIN_INSYNC_REPLICAS => image.default_min_isr().with_replicas(replicas),
        DEFAULT_REPLICAS => image.default_replicas(),
        _ => return entry,
    };
    let source = ConfigSource::Default;
    entry.synonyms.retain(|it| it.source != source);
    entry.synonyms.push(ConfigSynonym {
        name: entry.name.clone(),
        value: value.to_string(),
        source,
    });
    entry.value = entry.synonyms.first().map(|it| it.value.clone());
    entry
}

/// Describes every security key, and every setting of one that has a prefix.
fn security_entries(node: &NodeConfig) -> impl Iterator<Item = ConfigEntry> {
    let entry = |name: &str, row: &SecurityKey, source, value: Option<&str>| ConfigEntry {
        name: name.to_owned().into(),
        value: value.map(str::to_owned),
        source,
        kind: if row.is_secret {
            ConfigType::Password
        } else {
            ConfigType::of(row.key.kind)
        },
        read_only: true,
        synonyms: Vec::from_iter((source == ConfigSource::File || value.is_some()).then(|| {
            ConfigSynonym {
                name: name.to_owned().into(),
                value: value.unwrap_or_default().to_owned(),
                source,
            }
        })),
        documentation: row.key.doc,
    };
    let mut entries = BTreeMap::new();
    for row in security::keys() {
        let Key { name, default, .. } = row.key;
        entries.insert(
            name.to_owned(),
            entry(name, row, ConfigSource::Default, default),
        );
    }
    for (name, row, value) in node.security.given() {
        let has_prefix = name.len() > row.key.name.len();
        let name = if has_prefix { name } else { row.key.name };
        entries.insert(name.to_owned(), entry(name, row, ConfigSource::File, value));
    }
    entries.retain(|name, _| KAFKA_NAMES.iter().all(|row| row.name != name));
    entries.into_values()
}

/// Describes one of this node's loggers.
pub fn describe_logger(name: &'static str, level: &str) -> ConfigEntry {
    ConfigEntry {
        name: name.into(),
        value: Some(level.to_ascii_uppercase()),
        source: ConfigSource::Logger,
        kind: ConfigType::Unknown,
        read_only: false,
        synonyms: Vec::new(),
        documentation: "",
    }
}

/// Describes the cluster-wide defaults. As in Kafka, only configs that have been set are listed.
pub fn describe_all_brokers(image: &Image) -> Vec<ConfigEntry> {
    let set: &BTreeMap<String, String> = image.all_brokers_configs();
    let describe = |(name, key): (&'static str, &Key)| {
        let source = ConfigSource::AllBrokers;
        let value = set.get(name).filter(|value| key.parse(value).is_ok())?;
        Some(dynamic_entry(
            name,
            key,
            &[Layer {
                source,
                name,
                value,
            }],
        ))
    };
    let rows = TOPIC_KEYS
        .iter()
        .chain(RATE_KEYS)
        .chain(broker_keys::rows())
        .chain(unused_keys::of_brokers());
    let others = runtime_keys::names().filter_map(|name| Some((name, runtime_keys::find(name)?)));
    let keys = rows.map(|row| (row.key.name, &row.key)).chain(others);
    keys.filter_map(describe).collect()
}

pub(super) fn dynamic_entry(name: &'static str, key: &Key, layers: &[Layer<'_>]) -> ConfigEntry {
    let synonym = |layer: &Layer<'_>| ConfigSynonym {
        name: layer.name.into(),
        value: layer.value.to_owned(),
        source: layer.source,
    };
    ConfigEntry {
        name: name.into(),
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

/// Describes a config under its Kafka name.
fn kafka_alias(row: &KafkaName, node: &NodeConfig, image: &Image, shards: u16) -> ConfigEntry {
    let entry = |name| {
        let key = node::find(name).expect("the table refers to existing keys");
        node_entry(key, node, image)
    };
    let described = match row.equivalent {
        Equivalent::Key(key) => entry(key),
        Equivalent::Shards => ConfigEntry {
            value: Some(shards.to_string()),
            ..entry("cores")
        },
        Equivalent::Listener(key) => {
            // If `advertised` is not set, clients get the address that they connected to. That is
            // the listen address, unless it is a wildcard.
            let is_wildcard = node.listen.iter().any(|it| it.address.is_wildcard());
            let uses_listen_address = entry(key).value.is_none() && !is_wildcard;
            let mut entry = entry(if uses_listen_address { "listen" } else { key });
            entry.value = entry.value.map(|value| listeners(&value));
            for synonym in &mut entry.synonyms {
                synonym.value = listeners(&synonym.value);
            }
            entry.kind = ConfigType::List;
            entry
        }
        Equivalent::Protocols => {
            let listeners = node.security.listeners().iter();
            let protocols = listeners.map(|it| format!("{}:{}", it.name, it.protocol.name()));
            let protocols = protocols.collect::<Vec<_>>().join(",");
            computed(row.name, ConfigType::String, protocols, PROTOCOLS_DOC)
        }
        Equivalent::Fixed { kind, value, why } => computed(row.name, kind, value.to_owned(), why),
    };
    ConfigEntry {
        name: row.name.into(),
        ..described
    }
}

/// Describes a config whose value cannot be set.
fn computed(
    name: &'static str,
    kind: ConfigType,
    value: String,
    documentation: &'static str,
) -> ConfigEntry {
    let source = ConfigSource::Default;
    ConfigEntry {
        name: name.into(),
        value: Some(value.clone()),
        source,
        kind,
        read_only: true,
        synonyms: vec![ConfigSynonym {
            name: name.into(),
            value,
            source,
        }],
        documentation,
    }
}

fn node_entry(key: &Key, node: &NodeConfig, image: &Image) -> ConfigEntry {
    if runtime_keys::find(key.name).is_some() {
        return dynamic_entry(key.name, key, &runtime_keys::layers(key, node, image));
    }
    let layer = |source, value| Layer {
        source,
        name: key.name,
        value,
    };
    let given = if stored_defaults::is_stored(key.name) {
        node.file_value(image, key.name)
    } else {
        node.shown(key.name)
    };
    let given = given.map(|value| layer(ConfigSource::File, value));
    let default = key.default.map(|value| layer(ConfigSource::Default, value));
    let layers: Vec<_> = given.into_iter().chain(default).collect();
    ConfigEntry {
        read_only: true,
        ..dynamic_entry(key.name, key, &layers)
    }
}
