//! Kafka broker configs that have a different name or a fixed value here. Tools request them with
//! DescribeConfigs, and users put them in configuration files out of habit.

use super::address::PLAINTEXT;
use super::key::ConfigType;

/// A Kafka broker config.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaName {
    pub(super) name: &'static str,
    pub(super) equivalent: Equivalent,
}

/// The source of the value that is reported for a Kafka config.
#[derive(Clone, Copy, Debug)]
pub(super) enum Equivalent {
    /// The value of this key.
    Key(&'static str),
    /// The addresses in this key, in Kafka's listener format.
    Listener(&'static str),
    /// The security protocol of each listener.
    Protocols,
    /// The number of shards.
    Shards,
    /// A constant.
    Fixed {
        kind: ConfigType,
        value: &'static str,
        why: &'static str,
    },
}

pub(super) const PROTOCOLS_DOC: &str = "The security protocol of each client listener.";

pub(super) fn find(name: &str) -> Option<&'static KafkaName> {
    KAFKA_NAMES.iter().find(|row| row.name == name)
}

/// Returns whether `name` is a Kafka broker config that is only reported for compatibility, and is
/// not a riverrun key.
pub fn is_kafka_alias(name: &str) -> bool {
    find(name).is_some()
}

/// Formats addresses as Kafka listeners, each prefixed with its name.
pub(super) fn listeners(addresses: &str) -> String {
    let named = |address: &str| {
        if address.contains("://") {
            address.to_owned()
        } else {
            format!("{PLAINTEXT}://{address}")
        }
    };
    addresses
        .split(',')
        .map(named)
        .collect::<Vec<_>>()
        .join(",")
}

/// The broker configs that kafka-configs, Connect, MirrorMaker 2, Debezium, Cruise Control and web
/// consoles request. Kafka's other configs have no meaningful value here.
///
/// Names and types match those that a Kafka 4.4 broker reports.
pub(super) const KAFKA_NAMES: &[KafkaName] = &[
    row("broker.id", Equivalent::Key("node.id")),
    row("broker.rack", Equivalent::Key("rack")),
    row("listeners", Equivalent::Listener("listen")),
    row("advertised.listeners", Equivalent::Listener("advertised")),
    row("controller.quorum.voters", Equivalent::Key("quorum.voters")),
    row("log.dirs", Equivalent::Key("data.dir")),
    row("log.dir", Equivalent::Key("data.dir")),
    row("max.connections", Equivalent::Key("connections.max")),
    row(
        "max.connections.per.ip",
        Equivalent::Key("connections.per.address.max"),
    ),
    row(
        "connections.max.idle.ms",
        Equivalent::Key("connections.idle.ms"),
    ),
    row(
        "max.incremental.fetch.session.cache.slots",
        Equivalent::Key("fetch.sessions.max"),
    ),
    row("num.io.threads", Equivalent::Shards),
    row("num.network.threads", Equivalent::Shards),
    fixed(
        "group.coordinator.rebalance.protocols",
        ConfigType::List,
        "classic,consumer",
        "Groups use the classic or the consumer protocol.",
    ),
    row("listener.security.protocol.map", Equivalent::Protocols),
    fixed(
        "inter.broker.listener.name",
        ConfigType::String,
        PLAINTEXT,
        "Nodes reach each other at the addresses in `quorum.voters`, or `cluster.listen`.",
    ),
    fixed(
        "security.inter.broker.protocol",
        ConfigType::String,
        PLAINTEXT,
        "Nodes encrypt their own connections and authenticate with `cluster.secret.file`.",
    ),
];

const fn row(name: &'static str, equivalent: Equivalent) -> KafkaName {
    KafkaName { name, equivalent }
}

const fn fixed(
    name: &'static str,
    kind: ConfigType,
    value: &'static str,
    why: &'static str,
) -> KafkaName {
    row(name, Equivalent::Fixed { kind, value, why })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{node, topic_keys};

    #[test]
    fn aliases_are_unique_and_refer_to_existing_keys() {
        let names: BTreeSet<_> = KAFKA_NAMES.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), KAFKA_NAMES.len());
        for row in KAFKA_NAMES {
            assert!(node::find(row.name).is_none(), "{}", row.name);
            assert!(topic_keys::find(row.name).is_none(), "{}", row.name);
            if let Equivalent::Key(key) | Equivalent::Listener(key) = row.equivalent {
                assert!(node::find(key).is_some(), "{}", row.name);
            }
        }
    }
}
