//! Tests of `__consumer_offsets` as a topic: protection from clients, compaction, and the records
//! that tools read from it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use coordinator::Record;
use storage::LogId;
use types::{ErrorCode, TopicId};
use wire::messages::{
    create_partitions, delete_topics, describe_log_dirs, metadata, offset_commit, offset_fetch,
};

use crate::support::librdkafka::read_partition;
use crate::support::requests::{self, await_coordinators, call_latest, create_topic};
use crate::support::{Caller, Node, Port, Scratch, such_that, wait_for};

const TOPIC: &str = "read";

/// Settings for an offsets topic with a single partition.
const ONE_PARTITION: [&str; 4] = [
    "--set",
    "offsets.topic.num.partitions=1",
    "--set",
    "log.cleaner.backoff.ms=50",
];

/// Returns a group's committed offset and its metadata.
fn fetch(caller: &mut Caller, group: &str, topic: &str, partition: i32) -> (i64, String) {
    let request = offset_fetch::Request {
        group_id: group.to_owned(),
        topics: Some(vec![offset_fetch::Topic {
            name: topic.to_owned(),
            partition_indexes: vec![partition],
        }]),
        ..Default::default()
    };
    let mut fetched = caller.call(&request, 7);
    assert_eq!(fetched.error_code, 0);
    let found = fetched.topics[0].partitions.remove(0);
    (found.committed_offset, found.metadata.unwrap_or_default())
}

/// Replays the offsets topic as an external tool would, and returns the offsets by group, topic and
/// partition.
fn replay_offsets(broker: &Node) -> BTreeMap<(String, String, i32), i64> {
    let mut offsets = BTreeMap::new();
    for read in read_partition(&broker.bootstrap(), "__consumer_offsets", 0) {
        let value = Some(read.value).filter(|value| !value.is_empty());
        let record = Record::decode(read.key.as_deref(), value.as_deref()).unwrap();
        if let Some(Record::Offset {
            group,
            topic,
            partition,
            value,
        }) = record
        {
            // Storage recognizes the commits that need no sync by this prefix.
            assert!(read.key.as_ref().unwrap().starts_with(&[0, 1]));
            let key = (group.to_string(), topic.to_string(), partition.get());
            match value {
                Some(committed) => offsets.insert(key, committed.offset),
                None => offsets.remove(&key),
            };
        }
    }
    offsets
}

fn metadata_request(topic: &str) -> metadata::Request {
    metadata::Request {
        topics: Some(vec![metadata::RequestTopic {
            name: Some(topic.to_owned()),
            ..Default::default()
        }]),
        ..Default::default()
    }
}

#[test]
fn clients_cannot_resize_or_delete_the_offsets_topic() {
    let scratch = Scratch::new("group-topic");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, TOPIC, 1);
    await_coordinators(&mut caller);
    let groups: Vec<String> = (0..20).map(|number| format!("group-{number}")).collect();
    for group in &groups {
        requests::commit(&mut caller, group, TOPIC, 0, 7);
    }
    let known = caller
        .call(&metadata_request("__consumer_offsets"), 12)
        .topics
        .remove(0);
    let more = create_partitions::Request {
        topics: vec![create_partitions::Topic {
            name: "__consumer_offsets".to_owned(),
            count: i32::try_from(known.partitions.len()).unwrap() + 1,
            assignments: None,
        }],
        timeout_ms: 30_000,
        validate_only: false,
        only_mirrors: false,
    };
    let refused = caller.call(&more, 3).results.remove(0);
    assert_eq!(refused.error_code, ErrorCode::InvalidTopic.code());
    let reason = refused.error_message.unwrap();
    assert!(reason.contains("which coordinator has each ID"), "{reason}");
    let by_name = delete_topics::Topic {
        name: known.name,
        ..Default::default()
    };
    let by_id = delete_topics::Topic {
        topic_id: known.topic_id,
        ..Default::default()
    };
    for topic in [by_name, by_id] {
        let delete = delete_topics::Request {
            topics: vec![topic],
            timeout_ms: 30_000,
            ..Default::default()
        };
        let refused = caller.call(&delete, 6).responses.remove(0);
        assert_eq!(refused.error_code, ErrorCode::InvalidTopic.code());
        let reason = refused.error_message.unwrap();
        assert!(reason.contains("offsets of all groups"), "{reason}");
    }
    for group in &groups {
        assert_eq!(fetch(&mut caller, group, TOPIC, 0).0, 7, "{group}");
    }
}

/// Returns the size of the offsets topic in bytes.
fn size(broker: &Node) -> i64 {
    let described = call_latest(broker, &describe_log_dirs::Request::default());
    let topics = described.results.into_iter().flat_map(|it| it.topics);
    let ours = topics.filter(|it| it.name == "__consumer_offsets");
    let partitions = ours.flat_map(|it| it.partitions);
    partitions.map(|it| it.partition_size).sum()
}

#[test]
fn offsets_survive_compaction_and_can_be_read_from_the_topic() {
    let scratch = Scratch::new("group-compaction");
    let port = Port::reserve();
    let broker = Node::dev(scratch.path())
        .port(&port)
        .args(&ONE_PARTITION)
        .start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, TOPIC, 1);
    await_coordinators(&mut caller);
    // Metadata of the maximum length fills several segments. One group commits only once.
    let offset_metadata = "n".repeat(4_096);
    let mut commit = |group: &str, offset| {
        let request = offset_commit::Request {
            group_id: group.to_owned(),
            generation_id_or_member_epoch: -1,
            topics: vec![offset_commit::Topic {
                name: TOPIC.to_owned(),
                partitions: vec![offset_commit::Partition {
                    committed_offset: offset,
                    committed_metadata: Some(offset_metadata.clone()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let committed = caller.call(&request, 7);
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    };
    commit("early", 7);
    for offset in 0..2_500 {
        commit("busy", offset);
    }
    // The active segment, of up to 4 MiB, is not compacted.
    wait_for("a compaction", || {
        such_that(size(&broker), |it| *it <= 5_000_000)
    });
    broker.kill();
    let broker = Node::dev(scratch.path())
        .port(&port)
        .args(&ONE_PARTITION)
        .start();
    let mut caller = Caller::new(broker.address(), "client");
    await_coordinators(&mut caller);
    let want = [("early", 7), ("busy", 2_499)];
    for (group, offset) in want {
        assert_eq!(
            fetch(&mut caller, group, TOPIC, 0),
            (offset, offset_metadata.clone())
        );
    }
    let key = |group: &str| (group.to_owned(), TOPIC.to_owned(), 0);
    let want = want.map(|(group, offset)| (key(group), offset));
    assert_eq!(replay_offsets(&broker), BTreeMap::from(want));
}

/// Returns where release 0.1.0 kept the snapshot of the only coordinator.
fn snapshot_path(scratch: &Scratch, topic: TopicId) -> PathBuf {
    let logs = std::fs::read_dir(scratch.path().join("logs")).unwrap();
    let mut logs = logs.map(|entry| entry.unwrap());
    let log = logs.find(|entry| {
        let name = entry.file_name().into_string().unwrap();
        LogId::from_directory_name(&name).is_some_and(|log| log.partition.topic == topic)
    });
    log.unwrap().path().join("state")
}

#[test]
fn the_snapshot_of_release_0_1_0_moves_into_the_log() {
    let scratch = Scratch::new("group-upgrade");
    let port = Port::reserve();
    let broker = Node::dev(scratch.path())
        .port(&port)
        .args(&ONE_PARTITION)
        .start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, "t", 3);
    create_topic(&mut caller, "u", 6);
    await_coordinators(&mut caller);
    // The snapshot covers the log up to offset 17. Both of its memberless groups commit again after
    // that.
    for offset in 0..20 {
        requests::commit(&mut caller, "later", "t", 0, offset);
    }
    requests::commit(&mut caller, "simple", "u", 5, 77);
    let known = caller.call(&metadata_request("__consumer_offsets"), 12);
    assert!(broker.terminate().0.success());
    let path = snapshot_path(&scratch, known.topics[0].topic_id);
    let snapshot = include_bytes!("../../replication/coordinator/tests/golden/state.v1.snapshot");
    std::fs::write(&path, snapshot).unwrap();
    let want = [
        ("g", "t", 0, 100),
        ("g", "t", 1, 101),
        ("g", "t", 2, 102),
        ("later", "t", 0, 19),
        ("simple", "u", 5, 77),
    ];
    for _ in 0..2 {
        let broker = Node::dev(scratch.path())
            .port(&port)
            .args(&ONE_PARTITION)
            .start();
        let mut caller = Caller::new(broker.address(), "client");
        await_coordinators(&mut caller);
        assert!(!path.exists());
        for (group, topic, partition, offset) in want {
            let found = fetch(&mut caller, group, topic, partition).0;
            assert_eq!(found, offset, "{group} {topic}-{partition}");
        }
        let key = |(group, topic, partition, offset): (&str, &str, i32, i64)| {
            ((group.to_owned(), topic.to_owned(), partition), offset)
        };
        assert_eq!(replay_offsets(&broker), BTreeMap::from(want.map(key)));
        broker.kill();
    }
}
