//! Creates, writes and reads tiered topics, with a directory as the store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use record::{BatchBuilder, Compression, NewRecord};
use types::TimestampMs;
use wire::messages as m;
use wire::messages::list_offsets::{EARLIEST_LOCAL, LATEST};

use super::librdkafka::read_partition;
use super::nodes::Nodes;
use super::requests::{creation, msg, produce_request};
use super::{Caller, Scratch, equal, such_that, wait_for};

pub(crate) const TOPIC: &str = "events";
pub(crate) const TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms=50";

/// Every record leaves the disk as soon as it is tiered.
pub(crate) const CONFIGS: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.ms", "1"),
];

pub(crate) fn create_topic(address: SocketAddr, name: &str) {
    let config = |(name, value): (&str, &str)| m::create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let mut request = creation(name);
    request.topics[0].configs = CONFIGS.map(config).into();
    let created = Caller::new(address, "test").call(&request, 7);
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
}

/// Returns the result of ListOffsets for partition 0, as soon as there is one.
pub(crate) fn offset(address: SocketAddr, topic: &str, timestamp: i64) -> i64 {
    offset_at_level(address, topic, timestamp, 0)
}

pub(crate) fn offset_at_level(
    address: SocketAddr,
    topic: &str,
    timestamp: i64,
    isolation_level: i8,
) -> i64 {
    let topics = vec![m::list_offsets::Topic {
        name: topic.to_owned(),
        partitions: vec![msg!(list_offsets::Partition { timestamp })],
    }];
    let request = msg!(list_offsets::Request {
        replica_id: -1,
        isolation_level,
        topics
    });
    let mut caller = Caller::new(address, "test");
    let found = wait_for("an offset", || {
        let partition = caller
            .call(&request, 11)
            .topics
            .remove(0)
            .partitions
            .remove(0);
        such_that(partition, |it| it.error_code == 0)
    });
    found.offset
}

/// Waits until the records of partition 0 are only in the store.
pub(crate) fn await_eviction(address: SocketAddr, topic: &str) {
    let end = offset(address, topic, LATEST);
    wait_for("the eviction", || {
        equal(&offset(address, topic, EARLIEST_LOCAL), &end)
    });
}

/// Produces a batch, and waits until it is evicted.
pub(crate) fn write(address: SocketAddr, timestamps: &[i64]) {
    produce(address, timestamps);
    await_eviction(address, TOPIC);
}

/// Produces a batch with these timestamps, which are also its values.
pub(crate) fn produce(address: SocketAddr, timestamps: &[i64]) {
    let mut batch = BatchBuilder::new(Compression::None);
    for &timestamp in timestamps {
        let record = NewRecord {
            timestamp: TimestampMs(timestamp),
            key: None,
            value: Some(&timestamp.to_be_bytes()),
            headers: &[],
        };
        batch.push(&record).unwrap();
    }
    let mut request = produce_request(TOPIC, b"");
    request.acks = -1;
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
    let mut caller = Caller::new(address, "test");
    wait_for("an acknowledgement", || {
        equal(
            &caller.call(&request, 9).responses[0].partition_responses[0].error_code,
            &0,
        )
    });
}

pub(crate) fn read(bootstrap: &str) -> Vec<i64> {
    let records = read_partition(bootstrap, TOPIC, 0).into_iter();
    let values = records.map(|it| i64::from_be_bytes(it.value.try_into().unwrap()));
    values.collect()
}

/// Returns the objects of all tiers below a directory, oldest first.
pub(crate) fn objects(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(objects(&path));
        } else if path.iter().any(|it| it == "tiers") {
            found.push(path);
        }
    }
    found.sort_unstable();
    found
}

pub(crate) fn settings(store: &Path) -> Vec<String> {
    vec![
        "default.replication.factor=1".to_owned(),
        "remote.log.storage.system.enable=true".to_owned(),
        format!("remote.storage.url=file://{}", store.display()),
        TASK_INTERVAL.to_owned(),
    ]
}

/// Starts a cluster with the topic, and returns it with the topic's leader.
pub(crate) fn start(name: &str, count: usize, store: &Scratch) -> (Nodes, usize) {
    let mut nodes = Nodes::reserve(name, count);
    for id in 1..=count {
        nodes.spawn(id, &settings(store.path()));
    }
    for id in 1..=count {
        nodes.await_log(id, " ready");
    }
    let configs = CONFIGS.map(|(name, value)| format!("-c {name}={value}"));
    nodes.run_ok(&format!("topic create {TOPIC} {}", configs.join(" ")), b"");
    let leader = nodes.partition(TOPIC)["leader"].as_u64().unwrap();
    (nodes, leader.try_into().unwrap())
}
