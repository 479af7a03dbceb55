//! What is in force for one topic: its own configs over the broker's over the defaults.
//!
//! The topics that are the broker's own: clients do not write to them, and what is deleted there is not
//! for their configs to say.

use std::time::Duration;

use controller::Image;
use controller::image::Topic;
use record::{Compression, Keys, TimestampType};
use storage::{Compaction, Durability};
use types::ByteCount;

use super::kind::Value;
use super::layers::layers;
use super::node::NodeConfig;
use super::topic_keys;

/// The configuration in force for one topic.
///
/// An internal topic is compacted, never shortened, and durable, whatever its configs say: the last record
/// of each key is the broker's state.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TopicConfig {
    retention_age: Option<Duration>,
    retention_size: Option<ByteCount>,
    segment_size_max: ByteCount,
    segment_age_max: Duration,
    segment_jitter_max: Duration,
    index_interval: ByteCount,
    batch_size_max: ByteCount,
    compression: Option<Compression>,
    timestamp_type: TimestampType,
    timestamp_before_max_ms: u64,
    timestamp_after_max_ms: u64,
    min_insync_replicas: usize,
    keys: Keys,
    takes_deletions: bool,
    compaction: Option<Compaction>,
    durability: Durability,
}

impl TopicConfig {
    /// Works out what is in force for `topic`.
    ///
    /// *Cost*: reads every config's text; keep the result until the image changes it.
    pub(crate) fn effective(node: &NodeConfig, image: &Image, topic: &Topic) -> Self {
        let sources = Sources { node, image, topic };
        let is_internal = is_internal(topic.name.as_str());
        let policies = sources.list("cleanup.policy");
        let deletes = policies.contains(&"delete") && !is_internal;
        let retained = |name| sources.unsigned(name).filter(|_| deletes);
        let compacts = policies.contains(&"compact");
        let is_compacted = is_internal || (compacts && node.compaction_enabled);
        Self {
            retention_age: retained("retention.ms").map(Duration::from_millis),
            retention_size: retained("retention.bytes").map(ByteCount),
            segment_size_max: sources.bytes("segment.bytes"),
            segment_age_max: sources.duration("segment.ms"),
            segment_jitter_max: sources.duration("segment.jitter.ms"),
            index_interval: sources.bytes("index.interval.bytes"),
            batch_size_max: sources.bytes("max.message.bytes"),
            compression: match sources.word("compression.type") {
                "uncompressed" => Some(Compression::None),
                "gzip" => Some(Compression::Gzip),
                "snappy" => Some(Compression::Snappy),
                "lz4" => Some(Compression::Lz4),
                "zstd" => Some(Compression::Zstd),
                _ => None,
            },
            timestamp_type: match sources.word("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: sources.milliseconds("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: sources.milliseconds("message.timestamp.after.max.ms"),
            min_insync_replicas: sources.count("min.insync.replicas"),
            compaction: is_compacted.then(|| sources.compaction()),
            keys: if compacts {
                Keys::Required
            } else {
                Keys::Optional
            },
            takes_deletions: policies != ["compact"],
            durability: match sources.word("durability") {
                "os" if !is_internal => Durability::Os,
                _ => Durability::Group,
            },
        }
    }

    /// Returns how old a segment's newest record may become; `None`: as old as it likes.
    pub(super) fn retention_age(&self) -> Option<Duration> {
        self.retention_age
    }

    /// Returns how much a partition keeps; `None`: all of it.
    pub(super) fn retention_size(&self) -> Option<ByteCount> {
        self.retention_size
    }

    /// Returns the size beyond which no segment grows.
    pub(super) fn segment_size_max(&self) -> ByteCount {
        self.segment_size_max
    }

    /// Returns how old a segment's first batch may become before the segment is closed.
    pub(super) fn segment_age_max(&self) -> Duration {
        self.segment_age_max
    }

    /// Returns how much earlier a partition may close its segments.
    pub(super) fn segment_jitter_max(&self) -> Duration {
        self.segment_jitter_max
    }

    /// Returns how many bytes of log one index entry stands for.
    pub(super) fn index_interval(&self) -> ByteCount {
        self.index_interval
    }

    /// Returns the size of the largest batch that is accepted.
    pub(crate) fn batch_size_max(&self) -> ByteCount {
        self.batch_size_max
    }

    /// Returns how batches are to be compressed; `None`: as the producer sent them.
    pub(crate) fn compression(&self) -> Option<Compression> {
        self.compression
    }

    /// Returns whose clock timestamps are.
    pub(crate) fn timestamp_type(&self) -> TimestampType {
        self.timestamp_type
    }

    /// Returns how far in the past a timestamp may lie, in milliseconds.
    pub(crate) fn timestamp_before_max_ms(&self) -> u64 {
        self.timestamp_before_max_ms
    }

    /// Returns how far in the future a timestamp may lie, in milliseconds.
    pub(crate) fn timestamp_after_max_ms(&self) -> u64 {
        self.timestamp_after_max_ms
    }

    /// Returns how many replicas must be in sync for a write with acks=all.
    pub(crate) fn min_insync_replicas(&self) -> usize {
        self.min_insync_replicas
    }

    /// Returns whether every record must have a key.
    pub(crate) fn keys(&self) -> Keys {
        self.keys
    }

    /// Returns whether clients may delete the oldest records: not where records are only compacted.
    pub(crate) fn takes_deletions(&self) -> bool {
        self.takes_deletions
    }

    /// Returns when the topic's logs are compacted; `None`: never.
    pub(crate) fn compaction(&self) -> Option<Compaction> {
        self.compaction
    }

    /// Returns what an acknowledgement promises.
    pub(crate) fn durability(&self) -> Durability {
        self.durability
    }
}

/// Where the values of one topic come from.
struct Sources<'a> {
    node: &'a NodeConfig,
    image: &'a Image,
    topic: &'a Topic,
}

impl Sources<'_> {
    fn value(&self, name: &str) -> Value {
        let row = topic_keys::find(name).expect("the name stands in the table");
        let layers = layers(row, Some(&self.topic.configs), self.node, self.image);
        let text = layers.first().expect("the last layer is the default").value;
        row.key
            .parse(text)
            .expect("layers hold values that were checked")
    }

    /// Returns a number; `None` if it is negative, which means "no bound".
    fn unsigned(&self, name: &str) -> Option<u64> {
        match self.value(name) {
            Value::Integer(number) => u64::try_from(number).ok(),
            _ => None,
        }
    }

    fn milliseconds(&self, name: &str) -> u64 {
        self.unsigned(name)
            .expect("the key is a number that is not negative")
    }

    fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.milliseconds(name))
    }

    fn compaction(&self) -> Compaction {
        let lag_min = self.duration("min.compaction.lag.ms");
        Compaction {
            dirty_ratio_min: match self.value("min.cleanable.dirty.ratio") {
                Value::Fraction(share) => share,
                _ => 0.0,
            },
            lag_min,
            // The broker's value may have changed under the topic's.
            lag_max: self.duration("max.compaction.lag.ms").max(lag_min),
            delete_retention: self.duration("delete.retention.ms"),
        }
    }

    fn bytes(&self, name: &str) -> ByteCount {
        ByteCount(self.milliseconds(name))
    }

    fn count(&self, name: &str) -> usize {
        let count = usize::try_from(self.milliseconds(name));
        count.expect("the key is a 32-bit number")
    }

    fn word(&self, name: &str) -> &'static str {
        match self.value(name) {
            Value::Choice(word) => word,
            _ => "",
        }
    }

    fn list(&self, name: &str) -> Vec<&'static str> {
        match self.value(name) {
            Value::List(words) => words,
            _ => Vec::new(),
        }
    }
}

/// The topic of the groups, as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// *Source*: Kafka's `Topic.INTERNAL_TOPICS`.
const INTERNAL_TOPICS: &[&str] = &[OFFSETS_TOPIC, "__transaction_state"];

/// Returns whether only the broker itself may write to a topic of this name, and delete from it.
pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}
