//! Suggests replacements for unknown keys, such as Kafka's keys, topic configs, and keys in another
//! unit.

use controller::{ConfigRefusal, did_you_mean};

use super::error::NodeConfigError;
use super::kafka_names::{self, Equivalent, PROTOCOLS_DOC};
use super::key::{Key, nearest};
use super::kind::{InvalidValue, Kind, Unit};
use super::{node, quantity, topic_keys, unused_keys};

/// Unit suffixes of key names, each with the matching suffix for a value.
const UNITS: &[(&str, &str)] = &[
    ("ms", "ms"),
    ("seconds", "s"),
    ("secs", "s"),
    ("minutes", "m"),
    ("hours", "h"),
    ("days", "d"),
    ("bytes", "B"),
    ("kb", "kB"),
    ("mb", "MB"),
    ("gb", "GB"),
    ("kib", "KiB"),
    ("mib", "MiB"),
    ("gib", "GiB"),
];

const FIXED_TIMING: &str = "this timing cannot be configured";
const METADATA_LOG: &str = "the metadata log needs no such setting";
const NO_CLASSES: &str = "riverrun cannot load Java classes";
const NO_MOVES: &str = "partitions are not moved between data directories";
const NO_PURGATORY: &str = "waiting requests need no purging";
const NO_WINDOWS: &str = "quotas and throttles have no windows to configure";

/// Prefixes of Kafka keys that have no equivalent, each with the reason.
const UNSUPPORTED_PREFIXES: &[(&str, &str)] = &[
    ("zookeeper.", "there is no ZooKeeper"),
    (
        "controller.",
        "`quorum.voters` and `cluster.listen` configure the controller quorum",
    ),
    ("cluster.id", "a new cluster generates its own ID"),
    (
        "metadata.log.",
        "the first data directory stores the metadata",
    ),
    (
        "listener.name.",
        "only TLS and SASL can be set for one listener",
    ),
    (
        "transaction.state.log.segment.bytes",
        "set `segment.bytes` on the topic `__transaction_state`",
    ),
    (
        "transaction.state.log.load.",
        "the coordinator reads its log in small steps",
    ),
    (
        "transaction.partition.verification.enable",
        "every partition of a transaction is verified",
    ),
    (
        "transaction.abort.timed.out.",
        "each transaction is aborted at its timeout",
    ),
    (
        "transaction.remove.expired.",
        "each transactional ID is removed when it expires",
    ),
    (
        "transaction.two.phase.commit.enable",
        "there is no two-phase commit",
    ),
    (
        "replica.selector.class",
        "a consumer with client.rack reads from a replica in its rack without it",
    ),
    (
        "replica.",
        "followers receive records as soon as they are written",
    ),
    (
        "num.replica.fetchers",
        "each shard of a follower has its own connection to each leader",
    ),
    (
        "leader.imbalance.per.broker.percentage",
        "leadership is always moved back to preferred replicas",
    ),
    (
        "num.recovery.threads.per.data.dir",
        "each shard recovers its own logs",
    ),
    (
        "log.flush.",
        "`durability` determines when records are synced",
    ),
    (
        "log.cleaner.io.",
        "`log.cleaner.io.max.bytes.per.second` limits compaction",
    ),
    (
        "log.message.format.version",
        "all client versions are always supported",
    ),
    (
        "inter.broker.protocol.version",
        "all client versions are always supported",
    ),
    (
        "socket.send.buffer.bytes",
        "the kernel sets the size of socket buffers",
    ),
    (
        "socket.receive.buffer.bytes",
        "the kernel sets the size of socket buffers",
    ),
    (
        "queued.max.",
        "`request.memory.max.bytes` limits the memory of requests",
    ),
    ("metric", "`admin.listen` serves metrics"),
    ("kafka.metrics.", "`admin.listen` serves metrics"),
    (
        "group.consumer.",
        "the coordinator assigns partitions and resolves patterns without delay",
    ),
    ("group.share.", "share groups need no such setting"),
    ("remote.log.", "tiered storage needs no such setting"),
    ("rsm.config.", "`remote.storage.url` names the store"),
    (
        "rlmm.config.",
        "the controller keeps the metadata of tiered storage",
    ),
    ("group.streams.", "there are no Streams groups"),
    (
        "group.coordinator.",
        "each shard runs its own coordinators, which need no such setting",
    ),
    (
        "offsets.topic.segment.bytes",
        "set `segment.bytes` on the topic `__consumer_offsets`",
    ),
    (
        "offsets.topic.compression.codec",
        "set `compression.type` on the topic `__consumer_offsets`",
    ),
    (
        "offsets.load.",
        "the coordinator reads its log in small steps",
    ),
    ("offsets.commit.timeout.ms", FIXED_TIMING),
    ("add.partitions.to.txn.", FIXED_TIMING),
    ("broker.heartbeat.interval.ms", FIXED_TIMING),
    ("initial.broker.registration.", FIXED_TIMING),
    ("log.dir.failure.timeout.ms", FIXED_TIMING),
    ("log.initial.task.delay.ms", FIXED_TIMING),
    ("producer.id.expiration.check.", FIXED_TIMING),
    ("request.timeout.ms", FIXED_TIMING),
    ("server.max.startup.time.ms", FIXED_TIMING),
    ("socket.connection.setup.", FIXED_TIMING),
    ("alter.config.policy.", NO_CLASSES),
    ("client.quota.callback.", NO_CLASSES),
    ("create.topic.policy.", NO_CLASSES),
    ("alter.log.dirs.", NO_MOVES),
    ("num.replica.alter.log.dirs.", NO_MOVES),
    ("delete.records.purgatory.", NO_PURGATORY),
    ("fetch.purgatory.", NO_PURGATORY),
    ("producer.purgatory.", NO_PURGATORY),
    ("share.fetch.purgatory.", NO_PURGATORY),
    ("quota.window.", NO_WINDOWS),
    ("replication.quota.window.", NO_WINDOWS),
    ("metadata.max.", METADATA_LOG),
    ("internal.metadata.", METADATA_LOG),
    (
        "controlled.shutdown.",
        "a stopping node always hands its partitions over",
    ),
    ("early.start.listeners", "all listeners start together"),
    (
        "fetch.max.bytes",
        "the client's limit and `request.memory.max.bytes` bound a fetch",
    ),
    (
        "max.request.partition.size.limit",
        "requests have fixed limits",
    ),
    (
        "max.connections.per.ip.overrides",
        "it can only be set at runtime",
    ),
    (
        "socket.listen.backlog.size",
        "listeners have a fixed backlog",
    ),
    ("telemetry.", "there are no client metrics"),
    (
        "unclean.leader.election.",
        "there are no automatic unclean elections",
    ),
    ("unstable.", "there are no unstable APIs or features"),
    (
        "share.coordinator.",
        "the group coordinator stores the state of share groups",
    ),
];

pub(super) fn no_such_key(nearest: Option<&str>) -> String {
    format!("there is no such key{}", did_you_mean(nearest))
}

/// Suggests what to write instead of `name = typed`. Returns `None` if the name is not recognized.
pub(super) fn instead(name: &str, typed: &str) -> Option<String> {
    if let Some(row) = kafka_names::find(name) {
        return match row.equivalent {
            Equivalent::Key(key) | Equivalent::Listener(key) => Some(set(key, typed)),
            _ => no_effect(name).map(|why| format!("remove it: {why}")),
        };
    }
    if let Some(row) = topic_keys::find(name).filter(|row| node::find(row.key.name).is_some()) {
        return Some(set(row.key.name, typed));
    }
    if let Some((key, unit)) = in_another_unit(name) {
        return Some(set(key.name, &with_unit(typed, unit)));
    }
    no_effect(name).map(|why| format!("remove it: {why}"))
}

/// Explains why a Kafka key has no effect. Returns `None` if the key has an equivalent or is not
/// recognized.
pub(super) fn no_effect(name: &str) -> Option<String> {
    let of_kafka = || match kafka_names::find(name)?.equivalent {
        Equivalent::Shards => {
            Some("there is one thread per core; `cores` sets the number of cores")
        }
        Equivalent::Protocols => Some(PROTOCOLS_DOC),
        Equivalent::Fixed { why, .. } => Some(why),
        Equivalent::Key(_) | Equivalent::Listener(_) => None,
    };
    let of_topics = || {
        let row = topic_keys::rows().find(|row| [row.name, row.key.name].contains(&name))?;
        let why = row.key.no_effect();
        why.or(Some("it can only be set per topic, at runtime"))
    };
    let by_prefix = || {
        let row = UNSUPPORTED_PREFIXES
            .iter()
            .find(|(start, _)| name.starts_with(start));
        row.map(|&(_, why)| why)
    };
    let of_brokers = || unused_keys::find_of_broker(name)?.key.no_effect();
    let why = of_kafka()
        .or_else(of_topics)
        .or_else(of_brokers)
        .or_else(by_prefix)?;
    let why = why.trim_end_matches('.');
    let (first, rest) = why.split_at(why.chars().next().map_or(0, char::len_utf8));
    Some(format!("{}{rest}", first.to_lowercase()))
}

/// Appends a unit to a value that names none, so that no other key can read it in its own unit.
/// Negative numbers are left alone, because they mean the same in every unit.
pub(super) fn with_unit(typed: &str, unit: &str) -> String {
    match quantity::whole(typed) {
        Some(..0) => typed.to_owned(),
        Some(number) => format!("{number}{unit}"),
        None if typed.trim().is_empty() || typed.contains(char::is_alphabetic) => typed.to_owned(),
        None => format!("{}{unit}", typed.trim()),
    }
}

/// Restates the refusal of a value that [`with_unit`] has translated, under the key that the user
/// wrote and in its unit.
pub(super) fn in_own_unit(error: NodeConfigError, name: String, written: &str) -> NodeConfigError {
    let NodeConfigError::Refused {
        location,
        key,
        typed,
        refusal,
        unit,
    } = &error
    else {
        return error;
    };
    let why = if matches!(
        refusal,
        InvalidValue::Config(ConfigRefusal::NotANumber { .. })
    ) {
        let word = name
            .rsplit(['.', '_', '-'])
            .next()
            .map_or_default(str::to_lowercase);
        let example = match unit {
            Unit::Bytes => "a size such as 10GiB",
            Unit::Minutes => "a duration such as 7d, in whole minutes",
            Unit::Milliseconds | Unit::None => "a duration such as 7d",
        };
        format!("write a number of {word}, or {example}")
    } else {
        format!("that means {key} = {typed}: {refusal}")
    };
    NodeConfigError::Untranslatable {
        location: *location,
        name,
        typed: written.to_owned(),
        why,
    }
}

/// Returns a sort key that orders smaller units first.
pub(super) fn rank(unit: &str) -> usize {
    let known = UNITS.iter().position(|&(_, it)| it == unit);
    known.unwrap_or(UNITS.len())
}

/// Suggests setting `key`, and includes the value if it is valid for that key.
fn set(key: &'static str, typed: &str) -> String {
    let row = node::find(key).expect("the table refers to existing keys");
    let Ok(value) = row.read(typed) else {
        return format!("use {key}");
    };
    match row.kind {
        Kind::Integer { .. } | Kind::Boolean => format!("use {key} = {value}"),
        _ => format!("use {key} = {value:?}"),
    }
}

/// Returns the unit for a word in its singular or plural form.
pub(super) fn unit_of(word: &str) -> Option<&'static str> {
    let is_match =
        |known: &str| known == word || known.len() > 2 && known.strip_suffix('s') == Some(word);
    let found = UNITS.iter().find(|(known, _)| is_match(known));
    found.map(|&(_, unit)| unit)
}

/// Finds the key that differs from `name` only in its unit. Returns that key and the unit of
/// `name`.
pub(super) fn in_another_unit(name: &str) -> Option<(&'static Key, &'static str)> {
    let (stem, word) = name.rsplit_once('.')?;
    let unit = unit_of(word)?;
    let is_equivalent = |key: &&Key| {
        let split = key.name.rsplit_once('.');
        let has_unit = split.is_some_and(|(known, word)| known == stem && unit_of(word).is_some());
        has_unit && measures(key, unit)
    };
    node::keys().find(is_equivalent).map(|key| (key, unit))
}

/// Returns whether a key and a unit measure the same quantity, size or time.
fn measures(key: &Key, unit: &str) -> bool {
    let is_size = unit.ends_with('B');
    match key.unit {
        Unit::None => false,
        Unit::Bytes => is_size,
        Unit::Milliseconds | Unit::Minutes => !is_size,
    }
}

/// Returns the key with the closest spelling to `name`, ignoring keys that end in a different unit.
pub(super) fn nearest_key(name: &str) -> Option<&'static str> {
    let last = |name: &str| name.rsplit('.').next().map_or_default(str::to_owned);
    let wanted = last(name);
    let fits = |known: &&str| {
        let is_shorter = name.matches('.').count() < known.matches('.').count();
        let word = last(known);
        is_shorter || unit_of(&word).is_none() || strsim::levenshtein(&word, &wanted) <= 1
    };
    nearest(name, node::keys().map(|key| key.name).filter(fits))
}
