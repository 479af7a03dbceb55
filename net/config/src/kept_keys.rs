//! Kafka topic configs that have no node-level default. Most have no effect, and their descriptions
//! explain why. Tools and applications set them and read them back, so they are validated, stored
//! and reported as in Kafka.
//!
//! Names, types, ranges and defaults match those that a Kafka 4.4 broker reports.

use super::key::{INT_MAX, Key, TopicKey};
use super::kind::{Kind, Unit};

/// The only topic config without a default. As in Kafka, it is described only where it is set.
pub(super) const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

const ANY_TIME: Kind = Kind::Integer {
    min: 0,
    max: i64::MAX,
};
const NO_UNCLEAN_ELECTION: &str =
    "No effect: a replica that may lack committed records is never elected automatically.";
const LEADERS_THROTTLED: &str = "The replicas that are throttled as leaders: they send to out-of-sync followers \
                                 no faster than the broker's `leader.replication.throttled.rate`.";
const FOLLOWERS_THROTTLED: &str = "The replicas that are throttled as followers: while they are out of sync, they receive \
                                   no more than the broker's `follower.replication.throttled.rate`.";
const FLUSH_MESSAGES: &str = "With `durability=os`, a partition may leave fewer than this many records unsynced, \
                              besides the usual 50 ms or 1 MiB. It applies only if the topic sets this config or \
                              `flush.ms`.";
const FLUSH_MS: &str = "With `durability=os`, a record may stay unsynced for this long instead of 50 ms, whatever \
                        its partition holds. It applies only if the topic sets this config or `flush.messages`.";
const LEVELS: &str = "No effect: the broker recompresses at the default level of the codec.";
const UPLOAD_LAG: Kind = Kind::Integer {
    min: -1,
    max: i64::MAX,
};
const NO_UPLOAD_LAG: &str = "No effect: tiered storage does not delay its uploads.";

/// In each row, `key.name` is the name of Kafka's broker-level default, which has no effect here.
pub(super) const KEPT_KEYS: &[TopicKey] = &[
    kept(
        ["flush.messages", "log.flush.interval.messages"],
        Kind::Integer {
            min: 1,
            max: i64::MAX,
        },
        Unit::None,
        "9223372036854775807",
        FLUSH_MESSAGES,
    ),
    kept(
        ["flush.ms", "log.flush.interval.ms"],
        ANY_TIME,
        Unit::Milliseconds,
        "9223372036854775807",
        FLUSH_MS,
    ),
    kept(
        ["file.delete.delay.ms", "log.segment.delete.delay.ms"],
        ANY_TIME,
        Unit::Milliseconds,
        "60000",
        "No effect: the files of deleted segments are removed immediately.",
    ),
    kept(
        ["preallocate", "log.preallocate"],
        Kind::Boolean,
        Unit::None,
        "false",
        "No effect: segment files grow as they are written.",
    ),
    kept(
        ["segment.index.bytes", "log.index.size.max.bytes"],
        Kind::Integer {
            min: 4,
            max: INT_MAX,
        },
        Unit::Bytes,
        "10485760",
        "No effect: `index.interval.bytes` determines the size of an index.",
    ),
    kept(
        ["compression.gzip.level"; 2],
        Kind::IntegerOr {
            other: -1,
            min: 1,
            max: 9,
        },
        Unit::None,
        "-1",
        LEVELS,
    ),
    kept(
        ["compression.lz4.level"; 2],
        Kind::Integer { min: 1, max: 17 },
        Unit::None,
        "9",
        LEVELS,
    ),
    kept(
        ["compression.zstd.level"; 2],
        Kind::Integer {
            min: -131_072,
            max: 22,
        },
        Unit::None,
        "3",
        LEVELS,
    ),
    kept(
        ["unclean.leader.election.enable"; 2],
        Kind::Boolean,
        Unit::None,
        "false",
        NO_UNCLEAN_ELECTION,
    ),
    kept(
        ["leader.replication.throttled.replicas"; 2],
        Kind::Replicas,
        Unit::None,
        "",
        LEADERS_THROTTLED,
    ),
    kept(
        ["follower.replication.throttled.replicas"; 2],
        Kind::Replicas,
        Unit::None,
        "",
        FOLLOWERS_THROTTLED,
    ),
    kept(
        ["remote.copy.lag.ms", "log.remote.copy.lag.ms"],
        UPLOAD_LAG,
        Unit::Milliseconds,
        "0",
        NO_UPLOAD_LAG,
    ),
    kept(
        ["remote.copy.lag.bytes", "log.remote.copy.lag.bytes"],
        UPLOAD_LAG,
        Unit::Bytes,
        "-1",
        NO_UPLOAD_LAG,
    ),
    TopicKey {
        name: INTERNAL_SEGMENT_BYTES,
        key: Key {
            name: INTERNAL_SEGMENT_BYTES,
            kind: Kind::Integer {
                min: -INT_MAX - 1,
                max: INT_MAX,
            },
            unit: Unit::Bytes,
            default: None,
            doc: "No effect: Kafka has it for its own tests; use `segment.bytes`.",
        },
    },
    kept(
        ["errors.deadletterqueue.group.enable"; 2],
        Kind::Boolean,
        Unit::None,
        "false",
        "Whether share groups may use the topic as their dead-letter topic.",
    ),
];

/// Returns whether Kafka reports no broker-level synonym for a topic config.
pub(super) fn is_topic_only(name: &str) -> bool {
    (name.starts_with("remote.") && !name.starts_with("remote.copy.lag."))
        || name.starts_with("errors.")
        || name.ends_with(".throttled.replicas")
        || name == "flush.ms"
}

/// Builds a row from the names of a topic config and of its broker-level default.
const fn kept(
    [name, default_name]: [&'static str; 2],
    kind: Kind,
    unit: Unit,
    default: &'static str,
    doc: &'static str,
) -> TopicKey {
    let key = Key {
        name: default_name,
        kind,
        unit,
        default: Some(default),
        doc,
    };
    TopicKey { name, key }
}
