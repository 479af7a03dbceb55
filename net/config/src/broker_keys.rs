//! Broker configs that can only be set at runtime and are not topic defaults: draining, quorum
//! membership, replication throttles and the connection limits of single addresses.
//!
//! As in Kafka (KIP-73), a throttle consists of a rate for each broker and a list of throttled
//! replicas for each topic.

use controller::Image;
use controller::image::{DRAINED, VOTE};
use types::{NodeId, TopicPartition};

use super::key::{Key, TopicKey};
use super::kind::{Kind, Unit};

const DRAINED_KEY: TopicKey = TopicKey {
    name: DRAINED,
    key: Key {
        name: DRAINED,
        kind: Kind::Boolean,
        unit: Unit::None,
        default: Some("false"),
        doc: "If true, replicas of new partitions are not placed on this broker. Set by `riverrun \
              cluster drain`.",
    },
};

const VOTE_KEY: TopicKey = TopicKey {
    name: VOTE,
    key: Key {
        name: VOTE,
        kind: Kind::Choice(&["configured", "true", "false"]),
        unit: Unit::None,
        default: Some("configured"),
        doc: "Whether the node is a voter of the controller quorum. `configured` leaves this to \
              `quorum.voters`. Set by `riverrun cluster quorum --add` and `--remove`.",
    },
};

pub(super) const ADDRESS_LIMITS: &str = "max.connections.per.ip.overrides";

const ADDRESS_LIMITS_KEY: TopicKey = TopicKey {
    name: ADDRESS_LIMITS,
    key: Key {
        name: ADDRESS_LIMITS,
        kind: Kind::Text,
        unit: Unit::None,
        default: None,
        doc: "The IP addresses that have their own limit in place of `connections.per.address.max`, \
              as in `10.0.0.7:0,10.0.0.8:500`. A limit of 0 refuses all new connections.",
    },
};

/// Returns all of these configs, in documentation order.
pub(super) fn rows() -> impl Iterator<Item = &'static TopicKey> {
    THROTTLE_KEYS
        .iter()
        .chain([&DRAINED_KEY, &VOTE_KEY, &ADDRESS_LIMITS_KEY])
}

pub(super) fn find(name: &str) -> Option<&'static TopicKey> {
    rows().find(|row| row.name == name)
}

/// The topic configs that list the replicas to which each throttle applies.
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

const THROTTLE_KEYS: &[TopicKey] = &[
    rate(
        LEADER_RATE,
        "The maximum number of bytes per second that a leader sends to out-of-sync followers. Applies to the replicas in \
         `leader.replication.throttled.replicas`.",
    ),
    rate(
        FOLLOWER_RATE,
        "The maximum number of bytes per second that a broker receives for its out-of-sync replicas, from all leaders together. \
         Applies to the replicas in `follower.replication.throttled.replicas`.",
    ),
];

const fn rate(name: &'static str, doc: &'static str) -> TopicKey {
    let kind = Kind::Integer {
        min: 0,
        max: i64::MAX,
    };
    let key = Key {
        name,
        kind,
        unit: Unit::Bytes,
        default: Some("9223372036854775807"),
        doc,
    };
    TopicKey { name, key }
}

/// Returns the rate, in bytes per second, at which a leader may send records to followers outside
/// the ISR. Returns `None` if the partition is not throttled.
pub fn leader_rate(image: &Image, leader: NodeId, id: TopicPartition) -> Option<u64> {
    throttle_rate(image, (LEADER_REPLICAS, LEADER_RATE), leader, id)
}

/// Like [`leader_rate`], for what a follower outside the ISR may receive from all leaders.
pub fn follower_rate(image: &Image, follower: NodeId, id: TopicPartition) -> Option<u64> {
    throttle_rate(image, (FOLLOWER_REPLICAS, FOLLOWER_RATE), follower, id)
}

fn throttle_rate(
    image: &Image,
    (replicas, rate): (&str, &str),
    node: NodeId,
    id: TopicPartition,
) -> Option<u64> {
    let listed = image.topic(id.topic)?.configs.get(replicas)?;
    if !contains_replica(listed, id.partition.get(), node) {
        return None;
    }
    let own = image.broker_configs(node).and_then(|it| it.get(rate));
    let rate = own.or_else(|| image.all_brokers_configs().get(rate))?;
    rate.parse().ok()
}

/// Returns whether a list of `partition:broker` pairs contains a replica. `*` matches all replicas.
fn contains_replica(replicas: &str, partition: i32, node: NodeId) -> bool {
    let wanted = format!("{partition}:{node}");
    replicas == "*" || replicas.split(',').any(|replica| replica.trim() == wanted)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_replica_is_listed_by_its_partition_and_broker() {
        let contains =
            |replicas, partition, node| contains_replica(replicas, partition, NodeId(node));
        assert!(contains("*", 3, 7) && contains("0:1, 3:7", 3, 7));
        assert!(!contains("", 3, 7) && !contains("3:77,7:3,13:7", 3, 7));
    }
}
