//! Node keys that supply topic defaults. Each can be changed at runtime and overridden by a topic
//! config.
//!
//! Names, types, ranges and defaults match those that a Kafka 4.4 broker reports. Only `durability`
//! and `mirror.source` are specific to riverrun.

use types::mirror::SOURCE_KEY;

use super::kept_keys::KEPT_KEYS;
use super::key::{INT_MAX, Key, TopicKey};
use super::kind::{Kind, Unit};
use super::remote_keys::{AS_RETENTION, SWITCHES};

/// Returns every topic config, starting with those that have a node key.
pub(super) fn rows() -> impl Iterator<Item = &'static TopicKey> {
    let own = TOPIC_KEYS.iter().chain(SWITCHES);
    own.chain([&MIRROR_SOURCE]).chain(KEPT_KEYS)
}

/// Finds a topic config by name.
pub(super) fn find(name: &str) -> Option<&'static TopicKey> {
    rows().find(|row| row.name == name)
}

/// Finds a topic config by the name of its node key.
pub(super) fn find_by_key(name: &str) -> Option<&'static TopicKey> {
    TOPIC_KEYS.iter().find(|row| row.key.name == name)
}

/// The same minimum as in Kafka.
pub(super) const SEGMENT_BYTES_MIN: i64 = 1 << 20;
const ANY_TIME: Kind = Kind::Integer {
    min: 0,
    max: i64::MAX,
};
const LOCAL_RETENTION: Kind = Kind::Integer {
    min: AS_RETENTION,
    max: i64::MAX,
};
const COMPRESSIONS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];
const DURABILITIES: &[&str] = &["group", "os"];
const CLEANUP_POLICIES: Kind = Kind::List(&["compact", "delete"]);

/// It has no node key, because it is a topic's own.
static MIRROR_SOURCE: TopicKey = TopicKey {
    name: SOURCE_KEY,
    key: Key {
        name: SOURCE_KEY,
        kind: Kind::MirrorSource,
        unit: Unit::None,
        default: Some(""),
        doc: "The topic of another cluster that this one mirrors. `riverrun mirror run` sets it when \
              it creates the topic. A mirror has no other writer and no retention of its own. The \
              only change allowed is to the empty string, which promotes the mirror to an ordinary \
              topic.",
    },
};

/// The topic configs that have a node key, in documentation order.
pub(super) const TOPIC_KEYS: &[TopicKey] = &[
    TopicKey {
        name: "retention.ms",
        key: Key {
            name: "log.retention.ms",
            kind: Kind::Integer {
                min: -1,
                max: i64::MAX,
            },
            unit: Unit::Milliseconds,
            default: Some("604800000"),
            doc: "Segments are deleted once their newest timestamp and their last append are \
                  older than this. -1 disables deletion by age.",
        },
    },
    TopicKey {
        name: "retention.bytes",
        key: Key {
            name: "log.retention.bytes",
            kind: Kind::Integer {
                min: i64::MIN,
                max: i64::MAX,
            },
            unit: Unit::Bytes,
            default: Some("-1"),
            doc: "The oldest segments of a partition are deleted as long as the remaining ones \
                  still total this size. A negative value disables deletion by size.",
        },
    },
    TopicKey {
        name: "local.retention.ms",
        key: Key {
            name: "log.local.retention.ms",
            kind: LOCAL_RETENTION,
            unit: Unit::Milliseconds,
            default: Some("-2"),
            doc: "Like `retention.ms`, for the local segments of a tiered topic. They are deleted \
                  only once they are in the store. -2 means the value of `retention.ms`.",
        },
    },
    TopicKey {
        name: "local.retention.bytes",
        key: Key {
            name: "log.local.retention.bytes",
            kind: LOCAL_RETENTION,
            unit: Unit::Bytes,
            default: Some("-2"),
            doc: "Like `retention.bytes`, for the local segments of a tiered topic. They are deleted \
                  only once they are in the store. -2 means the value of `retention.bytes`.",
        },
    },
    TopicKey {
        name: "segment.bytes",
        key: Key {
            name: "log.segment.bytes",
            kind: Kind::Integer {
                min: SEGMENT_BYTES_MIN,
                max: INT_MAX,
            },
            unit: Unit::Bytes,
            default: Some("1073741824"),
            doc: "The maximum size of a segment. Retention deletes whole segments.",
        },
    },
    TopicKey {
        name: "segment.ms",
        key: Key {
            name: "log.roll.ms",
            kind: Kind::Integer {
                min: 1,
                max: i64::MAX,
            },
            unit: Unit::Milliseconds,
            default: Some("604800000"),
            doc: "A segment is rolled when the timestamp or the append of a new batch is this much \
                  later than that of its first batch, so that retention can delete it.",
        },
    },
    TopicKey {
        name: "segment.jitter.ms",
        key: Key {
            name: "log.roll.jitter.ms",
            kind: ANY_TIME,
            unit: Unit::Milliseconds,
            default: Some("0"),
            doc: "The maximum random time subtracted from `segment.ms`, so that partitions do not \
                  all roll their segments at the same time.",
        },
    },
    TopicKey {
        name: "index.interval.bytes",
        key: Key {
            name: "log.index.interval.bytes",
            kind: Kind::Integer {
                min: 0,
                max: INT_MAX,
            },
            unit: Unit::Bytes,
            default: Some("4096"),
            doc: "The number of log bytes between index entries. Lower values speed up offset \
                  lookups, and higher values keep the index smaller.",
        },
    },
    TopicKey {
        name: "max.message.bytes",
        key: Key {
            name: "message.max.bytes",
            kind: Kind::Integer {
                min: 0,
                max: INT_MAX,
            },
            unit: Unit::Bytes,
            default: Some("1048588"),
            doc: "The maximum size of a record batch, as the producer sent it. A value above \
                  100 MiB has the effect of 100 MiB.",
        },
    },
    TopicKey {
        name: "max.decompressed.message.bytes",
        key: Key {
            name: "max.decompressed.message.bytes",
            kind: Kind::Integer {
                min: 1,
                max: INT_MAX - 8,
            },
            unit: Unit::Bytes,
            default: Some("2147483639"),
            doc: "The maximum size of one record in a batch that its producer has compressed. The \
                  whole batch may never decompress to more than 100 MiB.",
        },
    },
    TopicKey {
        name: "compression.type",
        key: Key {
            name: "compression.type",
            kind: Kind::Choice(COMPRESSIONS),
            unit: Unit::None,
            default: Some("producer"),
            doc: "The codec of stored batches. `producer` keeps them as they were sent. With any \
                  other value, the broker recompresses them.",
        },
    },
    TopicKey {
        name: "message.timestamp.type",
        key: Key {
            name: "log.message.timestamp.type",
            kind: Kind::Choice(TIMESTAMP_TYPES),
            unit: Unit::None,
            default: Some("CreateTime"),
            doc: "Whether records keep the producer's timestamp (`CreateTime`) or get the time at \
                  which the broker appends them (`LogAppendTime`).",
        },
    },
    TopicKey {
        name: "message.timestamp.before.max.ms",
        key: Key {
            name: "log.message.timestamp.before.max.ms",
            kind: Kind::Integer {
                min: 0,
                max: i64::MAX,
            },
            unit: Unit::Milliseconds,
            default: Some("9223372036854775807"),
            doc: "A record whose timestamp is further in the past than this is rejected. Applies \
                  only with `CreateTime`.",
        },
    },
    TopicKey {
        name: "message.timestamp.after.max.ms",
        key: Key {
            name: "log.message.timestamp.after.max.ms",
            kind: Kind::Integer {
                min: 0,
                max: i64::MAX,
            },
            unit: Unit::Milliseconds,
            default: Some("3600000"),
            doc: "A record whose timestamp is further in the future than this is rejected. Applies \
                  only with `CreateTime`.",
        },
    },
    TopicKey {
        name: "min.insync.replicas",
        key: Key {
            name: "min.insync.replicas",
            kind: Kind::Integer {
                min: 1,
                max: INT_MAX,
            },
            unit: Unit::None,
            default: Some("1"),
            doc: "A write with `acks=all` is rejected while fewer replicas than this are in sync. \
                  A value above the replication factor counts as the replication factor. If not \
                  set, it is 2 for a partition with at least three replicas.",
        },
    },
    TopicKey {
        name: "cleanup.policy",
        key: Key {
            name: "log.cleanup.policy",
            kind: CLEANUP_POLICIES,
            unit: Unit::None,
            default: Some("delete"),
            doc: "The way old data is removed. With `delete`, segments are deleted according to \
                  the retention limits. With `compact`, records must have keys, and only the last \
                  record of each key is kept. Without `delete`, nothing is deleted by age or size.",
        },
    },
    TopicKey {
        name: "min.cleanable.dirty.ratio",
        key: Key {
            name: "log.cleaner.min.cleanable.ratio",
            kind: Kind::Fraction,
            unit: Unit::None,
            default: Some("0.5"),
            doc: "The fraction of a partition's log that must be uncompacted before compaction \
                  runs again.",
        },
    },
    TopicKey {
        name: "min.compaction.lag.ms",
        key: Key {
            name: "log.cleaner.min.compaction.lag.ms",
            kind: ANY_TIME,
            unit: Unit::Milliseconds,
            default: Some("0"),
            doc: "The minimum time before a record of a compacted topic can be removed.",
        },
    },
    TopicKey {
        name: "max.compaction.lag.ms",
        key: Key {
            name: "log.cleaner.max.compaction.lag.ms",
            kind: Kind::Integer {
                min: 1,
                max: i64::MAX,
            },
            unit: Unit::Milliseconds,
            default: Some("9223372036854775807"),
            doc: "The maximum time before a record of a compacted topic is compacted. It also \
                  limits the age of the active segment.",
        },
    },
    TopicKey {
        name: "delete.retention.ms",
        key: Key {
            name: "log.cleaner.delete.retention.ms",
            kind: ANY_TIME,
            unit: Unit::Milliseconds,
            default: Some("86400000"),
            doc: "How long a compacted topic keeps the tombstone of a deleted key, counted from \
                  the first compaction of the tombstone.",
        },
    },
    TopicKey {
        name: "durability",
        key: Key {
            name: "durability",
            kind: Kind::Choice(DURABILITIES),
            unit: Unit::None,
            default: Some("group"),
            doc: "With `group`, a write is acknowledged after it is synced to disk, and all \
                  partitions of a shard share one sync. With `os`, it is acknowledged once the \
                  operating system has it, and its sync starts within 50 ms or 1 MiB, unless the \
                  topic sets `flush.ms` or `flush.messages`. Internal topics do \
                  not inherit `os`. If it is set on `__consumer_offsets` itself, it applies to \
                  offset commits outside transactions.",
        },
    },
];

#[cfg(test)]
mod tests {

    use types::limits::BATCH_SIZE_MAX_DEFAULT;

    use super::*;

    #[test]
    fn every_default_is_valid() {
        for row in rows() {
            let has_default = row.name != crate::kept_keys::INTERNAL_SEGMENT_BYTES;
            assert_eq!(
                row.key.default_value().is_some(),
                has_default,
                "{}",
                row.name
            );
        }
    }

    #[test]
    fn the_default_batch_size_matches_the_limits() {
        let default = find("max.message.bytes").and_then(|row| row.key.default);
        assert_eq!(default, Some(BATCH_SIZE_MAX_DEFAULT.0.to_string().as_str()));
    }
}
