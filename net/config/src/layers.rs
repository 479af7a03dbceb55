//! The precedence of config sources: the topic, this broker, all brokers, the file, and the
//! default.

use std::collections::BTreeMap;

use controller::Image;
use controller::image::{MIN_INSYNC_REPLICAS, VOTE};

use super::key::TopicKey;
use super::node::NodeConfig;
use crate::mutants::{self, Mutant};

/// The source of a value, numbered as in Kafka's `DescribeConfigsResponse.ConfigSource` (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set for this topic.
    Topic = 1,
    /// Set at runtime for this broker.
    Broker = 2,
    /// Set at runtime for all brokers.
    AllBrokers = 3,
    /// Set in the file, in the environment or with `--set`. For a key that the cluster stores, that
    /// may be another node's file, or an earlier one.
    File = 4,
    Default = 5,
    /// The level of a logger.
    Logger = 6,
    /// Set for this group.
    Group = 8,
}

impl ConfigSource {
    /// Returns the value used on the wire.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// The value of a config in one source. A source with higher precedence may override it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layer<'a> {
    pub(super) source: ConfigSource,
    pub(super) name: &'static str,
    pub(super) value: &'a str,
}

/// If `key` has no effect when set in `source`, returns the scopes in which it can be set instead.
///
/// In a cluster, all leaders and the controller must agree on `min.insync.replicas`, so they read
/// only the topic's value and the cluster-wide default. The controller derives that default from
/// the files.
pub(super) fn restriction(
    node: &NodeConfig,
    key: &str,
    source: ConfigSource,
) -> Option<&'static str> {
    match source {
        ConfigSource::Broker | ConfigSource::File
            if key == MIN_INSYNC_REPLICAS
                && !node.quorum_voters.is_empty()
                && !mutants::is_on(Mutant::MinIsrShownNotEnforced) =>
        {
            Some("a topic or for all brokers")
        }
        ConfigSource::AllBrokers if key == VOTE => Some("a single broker"),
        _ => None,
    }
}

/// Returns the values of a topic config in order of precedence. The last one is always the default.
///
/// `overrides` holds the topic's own configs. Pass `None` to look up only the broker's key.
///
/// A stored value that this version cannot parse is treated as unset, so that a node can start with
/// metadata written by another version.
pub(super) fn layers<'a>(
    row: &'static TopicKey,
    overrides: Option<&'a BTreeMap<String, String>>,
    node: &'a NodeConfig,
    image: &'a Image,
) -> Vec<Layer<'a>> {
    let key = &row.key;
    let set = |configs: Option<&'a BTreeMap<String, String>>, name: &str| {
        let value = configs?.get(name)?.as_str();
        key.parse(value).is_ok().then_some(value)
    };
    let layer = |source, name, value: Option<&'a str>| {
        value.map(|value| Layer {
            source,
            name,
            value,
        })
    };
    let broker = image.broker_configs(node.node_id);
    let all_brokers = Some(image.all_brokers_configs());
    [
        layer(ConfigSource::Topic, row.name, set(overrides, row.name)),
        layer(ConfigSource::Broker, key.name, set(broker, key.name)),
        layer(
            ConfigSource::AllBrokers,
            key.name,
            set(all_brokers, key.name),
        ),
        layer(
            ConfigSource::File,
            key.name,
            node.file_value(image, key.name),
        ),
        layer(ConfigSource::Default, key.name, key.default),
    ]
    .into_iter()
    .flatten()
    .filter(|layer| restriction(node, key.name, layer.source).is_none())
    .collect()
}
