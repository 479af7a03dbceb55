//! Kafka's configs of groups and brokers that can be set at runtime, but have no effect here. Tools
//! set them and read them back, so they are validated, stored and reported, with a warning.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::kept_keys::KEPT_KEYS;
use super::key::{INT_MAX, Key, TopicKey};
use super::kind::{Kind, Unit};

/// Every config of Kafka.
pub(super) const KAFKA_CONFIGS: &str = include_str!("kafka_configs.txt");

const NO_STREAMS: &str = "No effect: there are no Streams groups.";
const NO_OFFLOAD: &str = "No effect: the coordinator computes assignments itself.";
const NO_POOLS: &str = "No effect: there is one thread per core, and no such pool.";
const NO_BUFFERS: &str = "No effect: the coordinator needs no such setting.";
const NO_CLEANER_BUFFER: &str =
    "No effect: `log.cleaner.io.max.bytes.per.second` limits compaction.";
const NO_TIER_SETTING: &str = "No effect: tiered storage needs no such setting.";

pub(super) const UNUSED_GROUP_KEYS: &[Key] = &[
    key(
        "consumer.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_OFFLOAD,
    ),
    key(
        "share.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_OFFLOAD,
    ),
    key(
        "streams.acceptable.recovery.lag",
        long(0),
        "10000",
        NO_STREAMS,
    ),
    time(key(
        "streams.assignment.interval.ms",
        int(0),
        "1000",
        NO_STREAMS,
    )),
    Key {
        default: None,
        ..key("streams.assignor.name", Kind::Text, "", NO_STREAMS)
    },
    key(
        "streams.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_STREAMS,
    ),
    time(key(
        "streams.heartbeat.interval.ms",
        int(1),
        "5000",
        NO_STREAMS,
    )),
    time(key(
        "streams.initial.rebalance.delay.ms",
        int(0),
        "3000",
        NO_STREAMS,
    )),
    key("streams.num.standby.replicas", int(0), "0", NO_STREAMS),
    key("streams.num.warmup.replicas", int(0), "2", NO_STREAMS),
    key(
        "streams.rack.aware.assignment.tags",
        Kind::Words,
        "",
        NO_STREAMS,
    ),
    time(key(
        "streams.session.timeout.ms",
        int(1),
        "45000",
        NO_STREAMS,
    )),
    time(key(
        "streams.task.offset.interval.ms",
        int(1),
        "60000",
        NO_STREAMS,
    )),
];

const UNUSED_BROKER_KEYS: &[TopicKey] = &[
    row(key("background.threads", int(1), "10", NO_POOLS)),
    row(key(
        "cordoned.log.dirs",
        Kind::Words,
        "",
        "No effect: only a whole broker can be closed to new replicas, with `riverrun cluster drain`.",
    )),
    row(key(
        "follower.fetch.last.tiered.offset.enable",
        Kind::Boolean,
        "false",
        NO_TIER_SETTING,
    )),
    row(key(
        "group.consumer.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_OFFLOAD,
    )),
    row(size(key(
        "group.coordinator.cached.buffer.max.bytes",
        int(524_288),
        "1048588",
        NO_BUFFERS,
    ))),
    row(key(
        "group.share.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_OFFLOAD,
    )),
    row(time(key(
        "group.streams.assignment.interval.ms",
        int(0),
        "1000",
        NO_STREAMS,
    ))),
    row(key(
        "group.streams.assignor.offload.enable",
        Kind::Boolean,
        "true",
        NO_STREAMS,
    )),
    row(key(
        "log.cleaner.io.buffer.load.factor",
        Kind::Fraction,
        "0.9",
        NO_CLEANER_BUFFER,
    )),
    row(size(key(
        "log.cleaner.io.buffer.size",
        int(0),
        "524288",
        NO_CLEANER_BUFFER,
    ))),
    row(key(
        "max.connection.creation.rate",
        int(0),
        "2147483647",
        "No effect: only the number of connections is limited.",
    )),
    row(key(
        "metric.reporters",
        Kind::Words,
        "org.apache.kafka.common.metrics.JmxReporter",
        "No effect: `admin.listen` serves metrics.",
    )),
    row(key(
        "num.recovery.threads.per.data.dir",
        int(1),
        "2",
        "No effect: each shard recovers its own logs.",
    )),
    row(key(
        "num.replica.fetchers",
        int(1),
        "1",
        "No effect: each shard of a follower has its own connection to each leader.",
    )),
    row(time(key(
        "remote.fetch.max.wait.ms",
        int(1),
        "500",
        NO_TIER_SETTING,
    ))),
    row(time(key(
        "remote.list.offsets.request.timeout.ms",
        long(1),
        "30000",
        NO_TIER_SETTING,
    ))),
    row(size(key(
        "remote.log.index.file.cache.total.size.bytes",
        long(1),
        "1073741824",
        NO_TIER_SETTING,
    ))),
    row(key(
        "remote.log.manager.copier.thread.pool.size",
        int(1),
        "10",
        NO_POOLS,
    )),
    row(key(
        "remote.log.manager.expiration.thread.pool.size",
        int(1),
        "10",
        NO_POOLS,
    )),
    row(key(
        "remote.log.manager.follower.thread.pool.size",
        int(1),
        "2",
        NO_POOLS,
    )),
    row(key("remote.log.reader.threads", int(1), "10", NO_POOLS)),
    row(size(key(
        "share.coordinator.cached.buffer.max.bytes",
        int(524_288),
        "1048588",
        NO_BUFFERS,
    ))),
    row(key(
        "transaction.partition.verification.enable",
        Kind::Boolean,
        "true",
        "No effect: every partition of a transaction is verified.",
    )),
];

/// Returns the configs of brokers, whose names are in `key.name`. They include Kafka's defaults for
/// the topic configs that have no node key.
pub(super) fn of_brokers() -> impl Iterator<Item = &'static TopicKey> {
    let defaults = KEPT_KEYS.iter();
    let defaults = defaults.filter(|row| is_kafka_broker_key(row.key.name));
    UNUSED_BROKER_KEYS.iter().chain(defaults)
}

pub(super) fn find_of_broker(name: &str) -> Option<&'static TopicKey> {
    let mut rows = UNUSED_BROKER_KEYS.iter().chain(KEPT_KEYS);
    let row = rows.find(|row| row.key.name == name)?;
    is_kafka_broker_key(name).then_some(row)
}

/// The configs of Kafka's brokers, each with its default unless it has none.
static KAFKA_BROKER_KEYS: LazyLock<BTreeMap<&str, Option<&str>>> = LazyLock::new(|| {
    let rows = KAFKA_CONFIGS.lines().filter_map(|it| it.split_once(' '));
    let rows = rows.filter(|(resource, _)| matches!(*resource, "static" | "dynamic"));
    rows.map(|(_, it)| (it.split_once('=')).map_or((it, None), |it| (it.0, Some(it.1))))
        .collect()
});

/// Returns whether Kafka's brokers have a config of this name.
pub(super) fn is_kafka_broker_key(name: &str) -> bool {
    KAFKA_BROKER_KEYS.contains_key(name)
}

/// Returns the default of a config of Kafka's brokers, unless it has none.
pub(super) fn kafka_default(name: &str) -> Option<&'static str> {
    *KAFKA_BROKER_KEYS.get(name)?
}

const fn int(min: i64) -> Kind {
    Kind::Integer { min, max: INT_MAX }
}

const fn long(min: i64) -> Kind {
    Kind::Integer { min, max: i64::MAX }
}

const fn key(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Key {
    Key {
        name,
        kind,
        unit: Unit::None,
        default: Some(default),
        doc,
    }
}

const fn time(key: Key) -> Key {
    Key {
        unit: Unit::Milliseconds,
        ..key
    }
}

const fn size(key: Key) -> Key {
    Key {
        unit: Unit::Bytes,
        ..key
    }
}

const fn row(key: Key) -> TopicKey {
    TopicKey {
        name: key.name,
        key,
    }
}
