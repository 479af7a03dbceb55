//! Who set a topic's config: the topic, this broker, all brokers, the file, or nobody.

use std::collections::BTreeMap;

use controller::Image;
use controller::image::{MIN_INSYNC_REPLICAS, VOTE};

use super::key::TopicKey;
use super::node::NodeConfig;
use crate::mutants::{self, Mutant};

/// Where a value comes from. Numbered as on the wire.
///
/// *Source*: `DescribeConfigsResponse.ConfigSource`, KIP-226.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub(crate) enum ConfigSource {
    /// Set for this topic.
    Topic = 1,
    /// Set for this broker while it ran.
    Broker = 2,
    /// Set for all brokers while they ran.
    AllBrokers = 3,
    /// In the file, or by `--set`.
    File = 4,
    Default = 5,
    /// The level of a logger.
    Logger = 6,
}

impl ConfigSource {
    /// Returns the number on the wire.
    pub(crate) fn code(self) -> i8 {
        // The enum's representation is the wire's int8.
        self as i8
    }
}

/// One value that a config has, or would have if those before it were not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layer<'a> {
    pub(super) source: ConfigSource,
    pub(super) name: &'static str,
    pub(super) value: &'a str,
}

/// Returns where a key can be set, if it has no effect when it is set at `source`; `None` if it has one.
///
/// In a cluster, all leaders and the controller must agree on `min.insync.replicas`, so they only read the value
/// of the topic and that of all brokers. The file supplies the first value for all brokers.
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

/// Returns every layer of a topic's config that has a value, the one in force first.
///
/// A stored value that this version would refuse counts as not set: a node that starts with the
/// metadata of another version must not stop at it. The last layer is always the default.
/// *Layout*: `overrides` are the topic's; `None` asks for the broker's key alone.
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
        layer(ConfigSource::File, key.name, node.given(key.name)),
        layer(ConfigSource::Default, key.name, key.default),
    ]
    .into_iter()
    .flatten()
    .filter(|layer| restriction(node, key.name, layer.source).is_none())
    .collect()
}
