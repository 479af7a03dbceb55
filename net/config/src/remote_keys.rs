//! The keys of tiered storage, and the rules that tie its topic configs together.

use std::time::Duration;

use controller::ConfigRefusal;
use controller::image::REMOTE_STORAGE_ENABLE;
use types::ByteCount;

use super::key::{Key, TopicKey};
use super::kind::{Kind, Unit, Value};

const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub(super) const URL: &str = "remote.storage.url";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
const TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms";

/// The value of `local.retention.*` that stands for the value of `retention.*`.
pub(super) const AS_RETENTION: i64 = -2;

const POSITIVE: Kind = Kind::Integer {
    min: 1,
    max: i64::MAX,
};
const UNLIMITED: Option<&str> = Some("9223372036854775807");

/// The node keys that take effect at a restart, in documentation order.
pub(super) const REMOTE_KEYS: &[Key] = &[
    key(
        SYSTEM_ENABLE,
        Kind::Boolean,
        Some("false"),
        "Whether topics may use tiered storage. Use the same value and the same store on every \
         node, including dedicated controllers. `riverrun dev` enables it.",
    ),
    key(
        URL,
        Kind::Text,
        None,
        "The store for tiered records: `s3://bucket/prefix` or `file:///path`. A cluster must set \
         it. A standalone node uses `remote` in its first data directory by default.",
    ),
    key(
        "remote.storage.endpoint",
        Kind::Text,
        None,
        "The address of an S3 service other than Amazon's, such as `https://s3.example.com:9000`.",
    ),
    key(
        "remote.storage.addressing",
        Kind::Choice(&["auto", "path", "virtual"]),
        Some("auto"),
        "Whether requests have the bucket in their `path`, or in a `virtual` host name. `auto` \
         uses the path with `remote.storage.endpoint`, and for a bucket with a dot in its name.",
    ),
    key(
        "remote.storage.proxy",
        Kind::Text,
        None,
        "An HTTP proxy that opens tunnels to S3 and to STS, as `http://host:port` or \
         `http://user:password@host:port`. Variables such as `HTTPS_PROXY` have no effect.",
    ),
    key(
        "remote.storage.region",
        Kind::Text,
        None,
        "The region of the bucket. It is required for S3, because requests are signed with it.",
    ),
    key(
        "remote.storage.credentials.source",
        Kind::Choice(&["static", "web-identity", "container", "instance"]),
        Some("static"),
        "The only source of credentials for S3: a fixed key, the web identity token of a pod, the \
         endpoint of ECS or EKS Pod Identity, or the metadata service of an EC2 instance.",
    ),
    key(
        "remote.storage.credentials.file",
        Kind::Paths { count_max: 1 },
        None,
        "A file with static credentials as one line, `key:secret`. A change takes effect at once. \
         If not set, `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN` apply.",
    ),
    key(
        "remote.storage.truststore.location",
        Kind::Paths { count_max: 1 },
        None,
        "A PEM file with the authorities that HTTPS trusts, for the store and for the source of \
         credentials. If not set, those of the system apply.",
    ),
    Key {
        unit: Unit::Milliseconds,
        ..key(
            TASK_INTERVAL,
            POSITIVE,
            Some("30000"),
            "How often a node checks that the store is its cluster's, and the objects of deleted \
             topics are removed. A partition uploads at most one object that is not full in this \
             time.",
        )
    },
];

/// The node keys that can also be changed at runtime.
pub(super) const RATE_KEYS: &[TopicKey; 2] = &[
    rate(
        "remote.log.manager.copy.max.bytes.per.second",
        "The maximum rate of a broker's uploads, divided evenly among the shards. It can be changed \
         at runtime.",
    ),
    rate(
        "remote.log.manager.fetch.max.bytes.per.second",
        "The maximum rate of a broker's downloads, divided evenly among the shards. It can be \
         changed at runtime.",
    ),
];

/// The topic configs that have no node key.
pub(super) const SWITCHES: &[TopicKey] = &[
    switch(
        REMOTE_STORAGE_ENABLE,
        "Whether the topic's records are copied to the remote store, and then kept locally only for \
         `local.retention.ms` and `local.retention.bytes`. A compacted topic cannot be tiered.",
    ),
    switch(
        COPY_DISABLE,
        "Whether a tiered topic stops uploading. Its tiered records stay readable. Local retention \
         must then equal the total retention.",
    ),
    switch(
        "remote.log.delete.on.disable",
        "Must be true to turn `remote.storage.enable` off, which deletes the records that are only \
         in the store.",
    ),
];

const fn key(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    doc: &'static str,
) -> Key {
    Key {
        name,
        kind,
        unit: Unit::None,
        default,
        doc,
    }
}

const fn rate(name: &'static str, doc: &'static str) -> TopicKey {
    let key = Key {
        unit: Unit::Bytes,
        ..key(name, POSITIVE, UNLIMITED, doc)
    };
    TopicKey { name, key }
}

const fn switch(name: &'static str, doc: &'static str) -> TopicKey {
    let key = key(name, Kind::Boolean, Some("false"), doc);
    TopicKey { name, key }
}

pub(super) fn find_rate(name: &str) -> Option<&'static TopicKey> {
    RATE_KEYS.iter().find(|row| row.name == name)
}

/// A node's settings for tiered storage. The simulator lowers the limits, which have no keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteConfig {
    pub is_enabled: bool,
    /// Whether the feature is off only because `remote.storage.url` is not set.
    pub(super) lacks_url: bool,
    pub task_interval: Duration,
    /// The size of the batches in a full object.
    pub object_size_max: ByteCount,
    pub block_size_max: ByteCount,
    /// The number of objects in a page of the directory.
    pub page_length: usize,
    /// The time for which records wait for a full object.
    pub pending_age_max: Duration,
}

impl RemoteConfig {
    pub(super) fn new(value: impl Fn(&str) -> Option<Value>) -> Self {
        let Some(Value::Integer(interval_ms)) = value(TASK_INTERVAL) else {
            unreachable!("the key is a number with a default");
        };
        Self {
            is_enabled: value(SYSTEM_ENABLE) == Some(Value::Boolean(true)),
            lacks_url: false,
            task_interval: Duration::from_millis(interval_ms.unsigned_abs()),
            object_size_max: ByteCount::mib(16),
            block_size_max: ByteCount::mib(1),
            page_length: 512,
            pending_age_max: Duration::from_hours(1),
        }
    }
}

/// Checks the effective configs of a topic as Kafka does, if it is tiered.
pub(super) fn check_topic(
    value: impl Fn(&str) -> Option<Value>,
) -> Result<(), (&'static str, ConfigRefusal)> {
    let is_on = |name| value(name) == Some(Value::Boolean(true));
    let conflict = |name, reason| Err((name, ConfigRefusal::Conflict { reason }));
    if !is_on(REMOTE_STORAGE_ENABLE) {
        return Ok(());
    }
    if matches!(value("cleanup.policy"), Some(Value::List(all)) if all.contains(&"compact")) {
        return conflict(
            "cleanup.policy",
            "a topic with remote.storage.enable cannot be compacted",
        );
    }
    for (name, other) in [
        ("local.retention.bytes", "retention.bytes"),
        ("local.retention.ms", "retention.ms"),
    ] {
        let (Some(Value::Integer(value)), Some(Value::Integer(max))) = (value(name), value(other))
        else {
            continue;
        };
        if value == AS_RETENTION || value == max {
            continue;
        }
        if max >= 0 && value > max {
            return Err((name, ConfigRefusal::MoreThan { value, other, max }));
        }
        if max >= 0 && value < 0 {
            return conflict(
                name,
                "it cannot be unlimited while the total retention has a limit",
            );
        }
        if is_on(COPY_DISABLE) {
            return conflict(
                name,
                "with remote.log.copy.disable, it must be -2 or the total retention",
            );
        }
    }
    Ok(())
}
