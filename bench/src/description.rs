//! A topic as its broker describes it, which need not be what the run asked for.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::connection::Connection;
use crate::error::Error;
use crate::identity::Software;
use crate::topic::Topic;
use crate::topic_configs::TopicConfigs;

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
    pub(crate) fn fetch(address: &str, topic: &Topic) -> Result<Self, Error> {
        let connection = &mut Connection::open(address)?;
        let configs = TopicConfigs::fetch(connection, &topic.name);
        Ok(Self::new(topic, &configs, &Software::find(connection, &[])))
    }

    pub(crate) fn new(topic: &Topic, configs: &TopicConfigs, software: &Software) -> Self {
        let (durability, key) = durability(|name| configs.get(name), &software.name);
        let stated = key.into_iter().chain(["min.insync.replicas"]);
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

/// Also returns the config that decides. Brokers other than Kafka list `flush.messages` without
/// following it, so it is no evidence there.
fn durability<'a>(
    config: impl Fn(&str) -> Option<&'a str>,
    software: &str,
) -> (Durability, Option<&'static str>) {
    let (key, synced) = match software {
        _ if config("durability").is_some() => ("durability", "group"),
        "Redpanda" => ("write.caching", "false"),
        "Kafka" if config("flush.ms") == Some("0") => ("flush.ms", "0"),
        "Kafka" => ("flush.messages", "1"),
        _ => return (Durability::Unknown, None),
    };
    let durability = match config(key) {
        Some(value) if value == synced => Durability::Synced,
        None | Some("disabled") => Durability::Unknown,
        Some(_) => Durability::Unsynced,
    };
    (durability, Some(key))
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
        configs.try_for_each(|(name, value)| write!(f, ", {name}={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("Kafka", "cleanup.policy", "delete", Durability::Unknown),
            ("Redpanda", "write.caching", "true", Durability::Unsynced),
            (
                "Kafka-compatible broker",
                "flush.messages",
                "1",
                Durability::Unknown,
            ),
        ] {
            let found = durability(|it| (it == name).then_some(value), software);
            assert_eq!(found.0, wanted, "{software} {name}={value}");
        }
    }
}
