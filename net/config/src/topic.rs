//! The effective configuration of a topic, and the list of internal topics.
//!
//! A topic's own configs override the broker's, which override the defaults.

use std::time::Duration;

use controller::Image;
use controller::image::{REMOTE_STORAGE_ENABLE, Topic};
use record::{Compression, Keys, TimestampType};
use storage::{Compaction, Durability, Window};
use types::ByteCount;
use types::limits::BATCH_SIZE_MAX;

use super::kind::Value;
use super::layers::layers;
use super::node::NodeConfig;
use super::remote_keys::{AS_RETENTION, COPY_DISABLE};
use super::topic_keys;

/// The effective configuration of one topic.
///
/// Regardless of its configs, an internal topic is always compacted, exempt from retention, and
/// synced before writes are acknowledged, because its records are the broker's own state. The only
/// exception is for plain offset commits, if `__consumer_offsets` itself has `durability=os`.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the settings are independent"
)]
pub struct TopicConfig {
    retention_age: Option<Duration>,
    retention_size: Option<ByteCount>,
    local_retention_age: Option<Duration>,
    local_retention_size: Option<ByteCount>,
    is_copy_disabled: bool,
    segment_size_max: ByteCount,
    segment_age_max: Duration,
    segment_jitter_max: Duration,
    index_interval: ByteCount,
    batch_size_max: ByteCount,
    record_size_max: ByteCount,
    compression: Option<Compression>,
    timestamp_type: TimestampType,
    timestamp_before_max_ms: u64,
    timestamp_after_max_ms: u64,
    keys: Keys,
    allows_delete_records: bool,
    is_mirror: bool,
    compaction: Option<Compaction>,
    durability: Durability,
    window: Option<Window>,
    is_internal: bool,
}

impl TopicConfig {
    /// Computes the effective configuration of `topic`.
    ///
    /// This parses every config, so cache the result until the image changes.
    pub fn effective(node: &NodeConfig, image: &Image, topic: &Topic) -> Self {
        let sources = Sources { node, image, topic };
        let is_internal = is_internal(topic.name.as_str());
        let mut policies = sources.list("cleanup.policy");
        if sources.is_on(REMOTE_STORAGE_ENABLE) {
            // The broker's default may have changed since the topic's configs were checked.
            policies.retain(|&policy| policy != "compact");
        }
        // The log start offset of a mirror follows that of its source.
        let is_mirror = topic.is_mirror();
        let deletes = policies.contains(&"delete") && !is_internal && !is_mirror;
        let retained = |name| sources.unsigned(name).filter(|_| deletes);
        let compacts = policies.contains(&"compact");
        let is_compacted = is_internal || (compacts && node.compacts(image));
        Self {
            retention_age: retained("retention.ms").map(Duration::from_millis),
            retention_size: retained("retention.bytes").map(ByteCount),
            local_retention_age: sources
                .local("local.retention.ms", "retention.ms")
                .map(Duration::from_millis),
            local_retention_size: sources
                .local("local.retention.bytes", "retention.bytes")
                .map(ByteCount),
            is_copy_disabled: sources.is_on(COPY_DISABLE),
            segment_size_max: sources.bytes("segment.bytes"),
            segment_age_max: sources.duration("segment.ms"),
            segment_jitter_max: sources.duration("segment.jitter.ms"),
            index_interval: sources.bytes("index.interval.bytes"),
            batch_size_max: sources.bytes("max.message.bytes").min(BATCH_SIZE_MAX),
            record_size_max: sources.bytes("max.decompressed.message.bytes"),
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
            compaction: is_compacted.then(|| sources.compaction()),
            keys: if compacts {
                Keys::Required
            } else {
                Keys::Optional
            },
            allows_delete_records: policies != ["compact"] && !is_mirror,
            is_mirror,
            durability: sources.durability(),
            window: sources.window(),
            is_internal,
        }
    }

    /// Returns the age of its newest record at which a segment is deleted, or `None` for no limit.
    pub fn retention_age(&self) -> Option<Duration> {
        self.retention_age
    }

    /// Returns the size that retention keeps per partition, or `None` for no limit.
    pub fn retention_size(&self) -> Option<ByteCount> {
        self.retention_size
    }

    /// Returns [`Self::retention_age`] for the segments that are in the store. It also applies to a
    /// topic that keeps its records forever, such as a mirror.
    pub fn local_retention_age(&self) -> Option<Duration> {
        self.local_retention_age
    }

    /// Like [`Self::local_retention_age`], for the size.
    pub fn local_retention_size(&self) -> Option<ByteCount> {
        self.local_retention_size
    }

    /// Returns whether a tiered topic has stopped uploading.
    pub fn is_copy_disabled(&self) -> bool {
        self.is_copy_disabled
    }

    pub(super) fn segment_size_max(&self) -> ByteCount {
        self.segment_size_max
    }

    /// Returns the age of its first batch at which a segment is rolled.
    pub(super) fn segment_age_max(&self) -> Duration {
        self.segment_age_max
    }

    /// Returns the maximum random time by which a segment is rolled early.
    pub(super) fn segment_jitter_max(&self) -> Duration {
        self.segment_jitter_max
    }

    /// Returns the number of log bytes between index entries.
    pub(super) fn index_interval(&self) -> ByteCount {
        self.index_interval
    }

    pub fn batch_size_max(&self) -> ByteCount {
        self.batch_size_max
    }

    /// Returns the maximum size of a record in a compressed batch.
    pub fn record_size_max(&self) -> ByteCount {
        self.record_size_max
    }

    /// Returns the codec for stored batches, or `None` to keep the producer's.
    pub fn compression(&self) -> Option<Compression> {
        self.compression
    }

    pub fn timestamp_type(&self) -> TimestampType {
        self.timestamp_type
    }

    /// Returns how far in the past a record's timestamp may be.
    pub fn timestamp_before_max_ms(&self) -> u64 {
        self.timestamp_before_max_ms
    }

    /// Returns how far in the future a record's timestamp may be.
    pub fn timestamp_after_max_ms(&self) -> u64 {
        self.timestamp_after_max_ms
    }

    /// Returns whether every record must have a key.
    pub fn keys(&self) -> Keys {
        self.keys
    }

    /// Returns whether DeleteRecords is allowed. It is not for a mirror, or if the only cleanup
    /// policy is `compact`.
    pub fn allows_delete_records(&self) -> bool {
        self.allows_delete_records
    }

    pub fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    /// Returns the compaction settings, or `None` if the topic is not compacted.
    pub fn compaction(&self) -> Option<Compaction> {
        self.compaction
    }

    pub fn durability(&self) -> Durability {
        self.durability
    }

    pub(super) fn window(&self) -> Option<Window> {
        self.window
    }

    pub(super) fn is_internal(&self) -> bool {
        self.is_internal
    }
}

/// Looks up the effective values of one topic's configs.
struct Sources<'a> {
    node: &'a NodeConfig,
    image: &'a Image,
    topic: &'a Topic,
}

impl Sources<'_> {
    fn value(&self, name: &str) -> Value {
        let row = topic_keys::find(name).expect("the config is in the table");
        let layers = layers(row, Some(&self.topic.configs), self.node, self.image);
        let text = layers.first().expect("the last layer is the default").value;
        row.key
            .parse(text)
            .expect("layers hold values that were checked")
    }

    /// Returns a number, or `None` if it is negative, which means unlimited.
    fn unsigned(&self, name: &str) -> Option<u64> {
        match self.value(name) {
            Value::Integer(number) => u64::try_from(number).ok(),
            _ => None,
        }
    }

    /// Returns a limit of local retention, which may refer to the total one.
    fn local(&self, name: &str, total: &str) -> Option<u64> {
        let is_total = self.value(name) == Value::Integer(AS_RETENTION);
        self.unsigned(if is_total { total } else { name })
    }

    fn is_on(&self, name: &str) -> bool {
        self.value(name) == Value::Boolean(true)
    }

    fn milliseconds(&self, name: &str) -> u64 {
        self.unsigned(name)
            .expect("the key is a number that is not negative")
    }

    fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.milliseconds(name))
    }

    fn durability(&self) -> Durability {
        let name = self.topic.name.as_str();
        match self.word("durability") {
            "os" if !is_internal(name) => Durability::Os,
            "os" if name == OFFSETS_TOPIC && self.topic.configs.contains_key("durability") => {
                Durability::OsForKeys(OFFSET_KEY_PREFIX)
            }
            _ => Durability::Group,
        }
    }

    /// Kafka's defaults mean "never", so they count only once a topic sets one of the two configs.
    fn window(&self) -> Option<Window> {
        let is_set = |name| self.topic.configs.contains_key(name);
        // A broker's defaults for them have no effect.
        let own = |name| {
            if is_set(name) {
                self.milliseconds(name)
            } else {
                i64::MAX.unsigned_abs()
            }
        };
        (is_set("flush.ms") || is_set("flush.messages")).then(|| Window {
            age: Duration::from_millis(own("flush.ms")),
            records: own("flush.messages"),
        })
    }

    fn compaction(&self) -> Compaction {
        let lag_min = self.duration("min.compaction.lag.ms");
        Compaction {
            dirty_ratio_min: match self.value("min.cleanable.dirty.ratio") {
                Value::Fraction(share) => share,
                _ => 0.0,
            },
            lag_min,
            // The broker's maximum may have been lowered below the topic's minimum.
            lag_max: self.duration("max.compaction.lag.ms").max(lag_min),
            delete_retention: self.duration("delete.retention.ms"),
        }
    }

    fn bytes(&self, name: &str) -> ByteCount {
        ByteCount(self.milliseconds(name))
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

/// The topic that stores consumer groups and their offsets, as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The version with which the key of a committed offset begins, in Kafka's format.
const OFFSET_KEY_PREFIX: [u8; 2] = 1_i16.to_be_bytes();

/// The topic in which the transaction coordinators keep their state.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Matches Kafka's `Topic.INTERNAL_TOPICS`.
const INTERNAL_TOPICS: &[&str] = &[OFFSETS_TOPIC, TRANSACTIONS_TOPIC];

/// Returns whether a topic is internal. Clients may not write to it or delete its records.
pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}
