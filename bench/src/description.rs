//! A topic as its broker describes it, which need not be what the run asked for.

use std::collections::BTreeMap;
use std::fmt;

use perf::terminal::one_line;
use serde::Serialize;

use crate::connection::Connection;
use crate::error::Error;
use crate::identity::Software;
use crate::topic::Topic;
use crate::topic_configs::TopicConfigs;
use crate::workload::Acks;

/// The default of Kafka's `flush.messages`.
const NEVER: &str = "9223372036854775807";

/// The topic of a result.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Description {
    name: String,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: usize,
    durability: Durability,
    /// The configs that determine what an acknowledgement promises.
    configs: BTreeMap<&'static str, String>,
}

/// Whether a record is on disk when it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Durability {
    Synced,
    Unsynced,
    Unknown,
}

impl Description {
    /// Asks the one broker at `address`.
    pub(crate) fn fetch(address: &str, topic: &Topic, acks: Acks) -> Result<Self, Error> {
        let connection = &mut Connection::open(address)?;
        let configs = TopicConfigs::fetch(connection, &topic.name);
        Ok(Self::new(
            topic,
            &configs,
            &Software::find(connection, &[]),
            acks,
        ))
    }

    pub(crate) fn new(
        topic: &Topic,
        configs: &TopicConfigs,
        software: &Software,
        acks: Acks,
    ) -> Self {
        let (durability, key) = durability(|name| configs.get(name), &software.name, acks);
        let stated = [key, "min.insync.replicas"].into_iter();
        let stated = stated.filter_map(|name| Some((name, configs.get(name)?.to_owned())));
        Self {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication_factor: topic.replicas,
            durability,
            configs: stated.collect(),
        }
    }
}

/// Returns what the broker's own documentation promises, and the config that decides. Brokers list
/// each other's configs without following them, and Kafka reads `flush.ms` only in the background.
fn durability<'a>(
    config: impl Fn(&str) -> Option<&'a str>,
    software: &str,
    acks: Acks,
) -> (Durability, &'static str) {
    let key = match software {
        "Redpanda" => "write.caching",
        "Kafka" => "flush.messages",
        _ => "durability",
    };
    let durability = match (software, config(key), acks) {
        // There is no acknowledgement that could promise anything.
        (_, _, Acks::None) => Durability::Unknown,
        ("riverrun", Some("group"), _)
        | ("Kafka", Some("1"), _)
        | ("Redpanda", Some("false"), Acks::All) => Durability::Synced,
        ("riverrun", Some("os"), _)
        | ("Kafka", Some(NEVER), _)
        | ("Redpanda", Some("true"), _)
        | ("Redpanda", _, Acks::Leader) => Durability::Unsynced,
        _ => Durability::Unknown,
    };
    (durability, key)
}

impl fmt::Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let durability = match self.durability {
            Durability::Synced => "synced to disk before the acknowledgement",
            Durability::Unsynced => "acknowledged before it is synced to disk",
            Durability::Unknown => "durability unknown",
        };
        write!(
            f,
            "partitions {}, replicas {}, {durability}",
            self.partitions, self.replication_factor
        )?;
        let mut configs = self.configs.iter();
        configs.try_for_each(|(name, value)| write!(f, ", {name}={}", one_line(value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durability_depends_on_the_acknowledgement() {
        use Durability::{Synced, Unknown, Unsynced};
        for (software, value, wanted) in [
            ("riverrun", "group", [Unknown, Synced, Synced]),
            ("Kafka", "1", [Unknown, Synced, Synced]),
            ("Redpanda", "false", [Unknown, Unsynced, Synced]),
        ] {
            let label = |acks| durability(|_| Some(value), software, acks).0;
            assert_eq!([Acks::None, Acks::Leader, Acks::All].map(label), wanted);
        }
    }

    #[test]
    fn durability_follows_the_config_that_the_broker_obeys() {
        for (software, name, value, wanted) in [
            ("riverrun", "durability", "group", Durability::Synced),
            ("riverrun", "durability", "os", Durability::Unsynced),
            ("riverrun", "flush.messages", "1", Durability::Unknown),
            ("Kafka", "flush.messages", "1", Durability::Synced),
            (
                "Kafka",
                "flush.messages",
                "9223372036854775807",
                Durability::Unsynced,
            ),
            ("Kafka", "flush.ms", "0", Durability::Unknown),
            ("Kafka", "flush.messages", "10", Durability::Unknown),
            ("another broker", "durability", "group", Durability::Unknown),
            ("another broker", "durability", "os", Durability::Unknown),
            ("Kafka", "cleanup.policy", "delete", Durability::Unknown),
            ("Redpanda", "write.caching", "true", Durability::Unsynced),
            (
                "Kafka-compatible broker",
                "flush.messages",
                "1",
                Durability::Unknown,
            ),
        ] {
            let found = durability(|it| (it == name).then_some(value), software, Acks::All);
            assert_eq!(found.0, wanted, "{software} {name}={value}");
        }
    }
}
