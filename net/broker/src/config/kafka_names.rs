//! Kafka's names for what has another name here, or a fixed value: tools ask a broker for them, and people
//! write them into the file from habit.

use super::address::PLAINTEXT;
use super::key::ConfigType;

/// A config of a Kafka broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaName {
    /// Kafka's name.
    pub(super) name: &'static str,
    /// What stands for it here.
    pub(super) fact: Fact,
}

/// What stands for a config of Kafka's.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fact {
    /// The value of this key.
    Key(&'static str),
    /// The addresses in this key, as Kafka writes listeners.
    Listener(&'static str),
    /// What is spoken on each listener.
    Protocols,
    /// How many shards run.
    Shards,
    /// Always the same.
    Fixed {
        kind: ConfigType,
        value: &'static str,
        why: &'static str,
    },
}

/// Why every listener speaks the same.
pub(super) const NO_ENCRYPTION: &str = "There is no TLS or SASL yet.";

/// Finds a config of Kafka's by its name.
pub(super) fn find(name: &str) -> Option<&'static KafkaName> {
    KAFKA_NAMES.iter().find(|row| row.name == name)
}

/// Returns whether a config of a broker says again under Kafka's name what another one says.
pub fn is_kafkas_name(name: &str) -> bool {
    find(name).is_some()
}

/// Returns addresses as Kafka writes listeners: each with its name.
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

/// What tools ask a broker for: kafka-configs, Connect, MirrorMaker 2, Debezium, Cruise Control and the
/// consoles. Of the rest of Kafka's configs nothing here would be true.
///
/// *Source*: names and types as a Kafka 4.3 broker describes them.
pub(super) const KAFKA_NAMES: &[KafkaName] = &[
    row("broker.id", Fact::Key("node.id")),
    row("broker.rack", Fact::Key("rack")),
    row("listeners", Fact::Listener("listen")),
    row("advertised.listeners", Fact::Listener("advertised")),
    row("controller.quorum.voters", Fact::Key("quorum.voters")),
    row("log.dirs", Fact::Key("data.dir")),
    row("log.dir", Fact::Key("data.dir")),
    row("max.connections", Fact::Key("connections.max")),
    row(
        "max.connections.per.ip",
        Fact::Key("connections.per.address.max"),
    ),
    row("connections.max.idle.ms", Fact::Key("connections.idle.ms")),
    row(
        "max.incremental.fetch.session.cache.slots",
        Fact::Key("fetch.sessions.max"),
    ),
    row("num.io.threads", Fact::Shards),
    row("num.network.threads", Fact::Shards),
    fixed(
        "delete.topic.enable",
        ConfigType::Boolean,
        "true",
        "Topics can always be deleted.",
    ),
    fixed(
        "remote.log.storage.system.enable",
        ConfigType::Boolean,
        "false",
        "There is no tiered storage.",
    ),
    fixed(
        "group.coordinator.rebalance.protocols",
        ConfigType::List,
        "classic",
        "Consumer groups use the classic protocol.",
    ),
    fixed(
        "process.roles",
        ConfigType::List,
        "broker,controller",
        "Each node is a broker and a controller.",
    ),
    row("listener.security.protocol.map", Fact::Protocols),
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
        NO_ENCRYPTION,
    ),
    fixed(
        "authorizer.class.name",
        ConfigType::String,
        "",
        "There is no authorization: clients can do everything.",
    ),
];

const fn row(name: &'static str, fact: Fact) -> KafkaName {
    KafkaName { name, fact }
}

const fn fixed(
    name: &'static str,
    kind: ConfigType,
    value: &'static str,
    why: &'static str,
) -> KafkaName {
    row(name, Fact::Fixed { kind, value, why })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::config::{node, topic_keys};

    #[test]
    fn every_name_is_kafkas_alone_and_stands_for_a_key_that_is_there() {
        let names: BTreeSet<_> = KAFKA_NAMES.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), KAFKA_NAMES.len());
        for row in KAFKA_NAMES {
            assert!(node::find(row.name).is_none(), "{}", row.name);
            assert!(topic_keys::find(row.name).is_none(), "{}", row.name);
            if let Fact::Key(key) | Fact::Listener(key) = row.fact {
                assert!(node::find(key).is_some(), "{}", row.name);
            }
        }
    }
}
