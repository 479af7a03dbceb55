//! The topic `__consumer_offsets`: its rules, and which of its partitions a group belongs to.

use controller::Image;
use coordinator::GroupId;
use types::TopicPartition;
use wire::messages::create_topics;

use crate::config::{NodeConfig, OFFSETS_TOPIC};

/// What the topic is created with. Clients may alter it: neither retention nor durability follows
/// ([`crate::config::TopicConfig`]). Small segments, since the last one is not compacted.
const CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.bytes", "4194304"),
    ("max.message.bytes", "3145728"),
    ("compression.type", "producer"),
    ("durability", "group"),
];

/// Returns the topic as it is to be created.
pub fn new_offsets_topic(config: &NodeConfig, is_clustered: bool) -> create_topics::Topic {
    let owned = |&(name, value): &(&str, &str)| create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    create_topics::Topic {
        name: OFFSETS_TOPIC.to_owned(),
        num_partitions: i32::try_from(config.offsets_partitions).unwrap_or(i32::MAX),
        replication_factor: if is_clustered {
            i16::try_from(config.offsets_replication_factor).unwrap_or(i16::MAX)
        } else {
            1
        },
        assignments: Vec::new(),
        configs: CONFIGS.iter().map(owned).collect(),
    }
}

/// Returns the partition that is the log of a group's coordinator; `None` before the topic is there.
pub fn partition_of(image: &Image, group: &GroupId) -> Option<TopicPartition> {
    let topic = image.topic_named(OFFSETS_TOPIC)?;
    let count = i32::try_from(topic.partitions.len()).ok()?;
    let partition = group.partition(count);
    Some(TopicPartition {
        topic: topic.id,
        partition,
    })
}
