//! Replication as clients see it: acknowledgements, reads from followers, and leadership.

use std::time::{Duration, Instant};

use record::{BatchBuilder, Compression, NewRecord, Producer};
use serde_json::json;
use types::{ErrorCode, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::messages::{
    alter_partition_reassignments as reassign, create_topics, delete_records, fetch, list_offsets,
    produce,
};

use crate::support::admin::{get, sample};
use crate::support::nodes::Nodes;
use crate::support::requests::{fetch_request, produce_request};
use crate::support::{Caller, Port, equal, wait_for};

/// Starts three nodes in separate racks, and creates topic `t` with these replicas.
pub(crate) fn start(name: &str, replicas: &[i32], setting: &str) -> Nodes {
    let mut nodes = Nodes::reserve(name, 3);
    (1..=3).for_each(|id| nodes.spawn(id, &[format!("rack=rack-{id}"), setting.to_owned()]));
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    create(&nodes, "t", replicas);
    nodes
}

/// Creates a topic with one partition and one record.
pub(crate) fn create(nodes: &Nodes, topic: &str, replicas: &[i32]) {
    create_partitions(nodes, topic, &[replicas]);
    nodes.run_ok(&format!("produce {topic}"), b"first\n");
}

fn create_partitions(nodes: &Nodes, topic: &str, partitions: &[&[i32]]) {
    let assignment = |(replicas, partition_index): (&&[i32], i32)| create_topics::Assignment {
        partition_index,
        broker_ids: replicas.to_vec(),
    };
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: topic.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: partitions.iter().zip(0..).map(assignment).collect(),
            ..create_topics::Topic::default()
        }],
        ..create_topics::Request::default()
    };
    assert_eq!(caller(nodes, 1).call(&request, 5).topics[0].error_code, 0);
}

pub(crate) fn caller(nodes: &Nodes, id: usize) -> Caller {
    Caller::new(nodes.client_port(id).address(), "test")
}

pub(crate) fn record(acks: i16, timeout_ms: i32) -> produce::Request {
    produce::Request {
        acks,
        timeout_ms,
        ..produce_request("t", b"value")
    }
}

fn numbered(acks: i16, sequence: i32) -> produce::Request {
    let mut batch = BatchBuilder::new(Compression::None).with_producer(Producer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    });
    let empty = NewRecord {
        timestamp: TimestampMs(1_700_000_000_000),
        key: None,
        value: None,
        headers: &[],
    };
    batch.push(&empty).unwrap();
    let mut request = record(acks, 30_000);
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
    request
}

pub(crate) fn code(response: &produce::Response) -> Option<ErrorCode> {
    let code = response.responses[0].partition_responses[0].error_code;
    ErrorCode::from_wire(code).filter(|_| code != 0)
}

fn read(nodes: &Nodes, id: usize, rack: &str) -> fetch::PartitionResponse {
    let request = fetch::Request {
        rack_id: rack.to_owned(),
        min_bytes: 1,
        max_wait_ms: 30_000,
        ..fetch_request("t", 1_000)
    };
    let mut response = caller(nodes, id).call(&request, 12);
    response.responses.remove(0).partitions.remove(0)
}

/// Starts a reassignment, or cancels it if `replicas` is `None`.
fn reassign(nodes: &Nodes, replicas: Option<&[i32]>) {
    let request = reassign::Request {
        topics: vec![reassign::Topic {
            name: "t".to_owned(),
            partitions: vec![reassign::Partition {
                partition_index: 0,
                replicas: replicas.map(<[i32]>::to_vec),
            }],
        }],
        ..reassign::Request::default()
    };
    let response = caller(nodes, 1).call(&request, 0);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

#[test]
fn a_record_is_committed_when_the_whole_isr_has_it() {
    let nodes = start("replicas-acks", &[1, 2], "broker.session.timeout.ms=60000");
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    nodes.signal(2, "-STOP");
    let mut producer = caller(&nodes, 1);
    assert_eq!(code(&producer.call(&record(1, 30_000), 9)), None);
    let unconfirmed = producer.call(&record(-1, 200), 9);
    assert_eq!(code(&unconfirmed), Some(ErrorCode::RequestTimedOut));
    assert_eq!(read(&nodes, 1, "").high_watermark, 1);
    let end = |replica_id| list_offset_as(replica_id, &nodes, 1, list_offsets::LATEST, 7);
    assert_eq!(end(-1), (0, 1));
    assert_eq!(end(list_offsets::DEBUGGING_REPLICA_ID), (0, 3));
    nodes.signal(2, "-CONT");
    assert_eq!(code(&producer.call(&record(-1, 30_000), 9)), None);
    assert_eq!(read(&nodes, 1, "").high_watermark, 4);
}

#[test]
fn writes_that_wait_for_a_follower_hold_no_request_memory() {
    let nodes = start("replicas-stalled", &[1, 2], "request.memory.max.bytes=4MiB");
    create(&nodes, "healthy", &[1]);
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    nodes.signal(2, "-STOP");
    let large = |topic| produce::Request {
        acks: -1,
        timeout_ms: 600_000,
        ..produce_request(topic, &vec![7; 500_000])
    };
    let mut stalled = caller(&nodes, 1);
    for _ in 0..12 {
        stalled.send(&large("t"), 9);
    }
    assert_eq!(code(&caller(&nodes, 1).call(&large("healthy"), 9)), None);
    assert!(!stalled.has_response());
    nodes.signal(2, "-CONT");
}

#[test]
fn a_waiting_fetch_ends_when_the_leader_changes() {
    let often = "leader.imbalance.check.interval.ms=1000";
    let nodes = start("replicas-deposed", &[1, 2], often);
    let mut request = fetch::Request {
        min_bytes: 1,
        max_wait_ms: 600_000,
        ..fetch_request("t", 1_000)
    };
    request.topics[0].partitions[0].fetch_offset = 1;
    let mut consumer = caller(&nodes, 1);
    consumer.send(&request, 10);
    reassign(&nodes, Some(&[2, 1]));
    let response = consumer.receive::<fetch::Request>(10);
    let code = response.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn the_error_shows_whether_the_isr_shrank_before_or_after_the_append() {
    let mut nodes = start(
        "replicas-minimum",
        &[1, 2],
        "broker.session.timeout.ms=60000",
    );
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    nodes.signal(2, "-STOP");
    let (mut waiting, mut other) = (caller(&nodes, 1), caller(&nodes, 1));
    waiting.send(&record(-1, 30_000), 9);
    // The waiting record has been appended once the other producer's offsets skip one.
    let mut next =
        || other.call(&record(1, 30_000), 9).responses[0].partition_responses[0].base_offset;
    let mut offsets = 1..;
    wait_for("a skipped offset", || next() > offsets.next().unwrap());
    nodes.kill(2);
    let after = waiting.receive::<produce::Request>(9);
    assert_eq!(code(&after), Some(ErrorCode::NotEnoughReplicasAfterAppend));
    let before = waiting.call(&record(-1, 30_000), 9);
    assert_eq!(code(&before), Some(ErrorCode::NotEnoughReplicas));
}

#[test]
fn a_batch_after_a_rejected_one_gets_the_same_error() {
    let mut nodes = start("replicas-gap", &[1, 2], "broker.session.timeout.ms=60000");
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    let mut producer = caller(&nodes, 1);
    let mut send = |request| code(&producer.call(&request, 9));
    assert_eq!(send(numbered(-1, 0)), None);
    nodes.kill(2);
    let refused = Some(ErrorCode::NotEnoughReplicas);
    wait_for("the ISR to shrink", || {
        equal(&send(record(-1, 100)), &refused)
    });
    assert_eq!(send(numbered(-1, 1)), refused);
    // With acks=1 the original error no longer applies, as if the follower had just returned.
    assert_eq!(send(numbered(1, 2)), refused);
    assert_eq!(send(numbered(1, 1)), None);
    let gap = Some(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send(numbered(1, 3)), gap);
}

#[test]
fn the_second_batch_of_a_producer_is_not_stored_before_its_refused_first() {
    let mut nodes = start("replicas-first", &[1, 2], "broker.session.timeout.ms=60000");
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    let (mut producer, mut other) = (caller(&nodes, 1), caller(&nodes, 1));
    let mut send = |request| code(&producer.call(&request, 9));
    let early = |sequence| {
        let mut request = numbered(1, sequence);
        request.topic_data[0].name = "new".to_owned();
        request
    };
    assert_eq!(send(early(0)), Some(ErrorCode::UnknownTopicOrPartition));
    create(&nodes, "new", &[1]);
    assert_eq!(send(early(1)), Some(ErrorCode::UnknownTopicOrPartition));
    // This connection sent no first batch, so the log may simply have expired the producer.
    assert_eq!(code(&other.call(&early(7), 9)), None);

    nodes.kill(2);
    let refused = Some(ErrorCode::NotEnoughReplicas);
    wait_for("the ISR to shrink", || {
        equal(&send(record(-1, 100)), &refused)
    });
    assert_eq!(send(numbered(-1, 0)), refused);
    // With acks=1 the original error no longer applies, as if the follower had just returned.
    assert_eq!(send(numbered(1, 1)), refused);
    assert_eq!(send(numbered(1, 2)), refused);
    assert_eq!(send(numbered(1, 0)), None);
    assert_eq!(send(numbered(1, 1)), None);
}

#[test]
fn a_consumer_is_sent_to_the_replica_in_its_rack_while_that_is_in_sync() {
    let mut nodes = start("replicas-racks", &[1, 2], "broker.session.timeout.ms=60000");
    let at_leader = read(&nodes, 1, "rack-1");
    assert_eq!(at_leader.preferred_read_replica, -1);
    assert_eq!(read(&nodes, 1, "rack-3"), at_leader);
    assert_eq!(read(&nodes, 1, "rack-2").preferred_read_replica, 2);
    assert_eq!(read(&nodes, 2, "rack-2"), at_leader);
    nodes.kill(2);
    // This is acknowledged once the ISR has shrunk to the leader.
    assert_eq!(code(&caller(&nodes, 1).call(&record(-1, 30_000), 9)), None);
    assert_eq!(read(&nodes, 1, "rack-2").preferred_read_replica, -1);
}

#[test]
fn the_leader_logs_and_counts_each_change_of_the_isr_with_its_reason() {
    let mut nodes = Nodes::reserve("replicas-changes", 3);
    let admin = Port::reserve();
    let patient = || "broker.session.timeout.ms=60000".to_owned();
    nodes.spawn(1, &[patient(), format!("admin.listen={}", admin.address())]);
    (2..=3).for_each(|id| nodes.spawn(id, &[patient()]));
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    create(&nodes, "t", &[1, 2, 3]);
    nodes.stop(3);
    let left = nodes.await_log(1, "its node is shutting down");
    assert!(
        left.contains("has left the ISR") && left.contains("replica=3"),
        "{left}"
    );
    nodes.spawn(3, &[patient()]);
    let joined = nodes.await_log(1, "has joined the ISR");
    assert!(joined.contains("caught_up"), "{joined}");
    // The leader makes this change, and the controller has made the first.
    nodes.signal(3, "-STOP");
    assert_eq!(code(&caller(&nodes, 1).call(&record(-1, 60_000), 9)), None);
    let left = nodes.await_log(1, "has left the ISR");
    assert!(
        left.contains("slow") || left.contains("unreachable"),
        "{left}"
    );
    let (_, page) = get(admin.address(), "/metrics");
    assert!(sample(&page, "riverrun_isr_shrinks_total{reason=\"shutdown\"}") >= 1.0);
    assert!(sample(&page, "riverrun_isr_expands_total") >= 1.0);
    nodes.signal(3, "-CONT");
}

#[test]
fn the_preferred_replica_leads_again_after_its_return() {
    let often = "leader.imbalance.check.interval.ms=1000";
    let mut nodes = start("replicas-balance", &[1, 2, 3], often);
    nodes.kill(1);
    nodes.await_partition("t", |it| it["leader"] == 2);
    nodes.spawn(1, &[often.to_owned()]);
    nodes.await_partition("t", |it| it["leader"] == 1);
}

#[test]
fn a_throttled_reassignment_is_slow_and_can_be_cancelled() {
    let nodes = start("replicas-move", &[1], "min.insync.replicas=1");
    let lines = format!("{}\n", "line ".repeat(200)).repeat(8_000);
    nodes.run_ok("produce t", lines.as_bytes());
    nodes.run_ok(
        "config set --topic t leader.replication.throttled.replicas=*",
        b"",
    );
    nodes.run_ok(
        "config set --brokers leader.replication.throttled.rate=1MB",
        b"",
    );
    reassign(&nodes, Some(&[2]));
    reassign(&nodes, None);
    nodes.await_partition("t", |it| it["replicas"] == json!([1]));
    let began = Instant::now();
    reassign(&nodes, Some(&[3]));
    nodes.await_partition("t", |it| it["replicas"] == json!([3]));
    // Moving 8 MB takes less than 8 s, because the first read is not delayed.
    assert!(began.elapsed() > Duration::from_secs(4));
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, format!("first\n{lines}"));
}

#[test]
fn delete_records_waits_for_all_replicas() {
    let mut nodes = start(
        "replicas-deletion",
        &[1, 2],
        "broker.session.timeout.ms=60000",
    );
    let mut admin = caller(&nodes, 1);
    let mut delete = |timeout_ms| {
        let partition = delete_records::Partition {
            partition_index: 0,
            offset: 1,
        };
        let topic = delete_records::Topic {
            name: "t".to_owned(),
            partitions: vec![partition],
        };
        let request = delete_records::Request {
            topics: vec![topic],
            timeout_ms,
        };
        admin.call(&request, 2).topics[0].partitions[0].error_code
    };
    nodes.signal(2, "-STOP");
    assert_eq!(delete(200), ErrorCode::RequestTimedOut.code());
    nodes.signal(2, "-CONT");
    assert_eq!(delete(20_000), 0);
    nodes.kill(1);
    assert_eq!(
        read(&nodes, 2, "").error_code,
        ErrorCode::OffsetOutOfRange.code()
    );
}

#[test]
fn a_follower_defers_out_of_range_offsets_to_the_leader() {
    let nodes = start("replicas-range", &[1, 2], "min.insync.replicas=1");
    let mut request = fetch_request("t", 1_000);
    request.topics[0].partitions[0].fetch_offset = 100;
    let code = |id| caller(&nodes, id).call(&request, 12).responses[0].partitions[0].error_code;
    assert_eq!(code(2), ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(code(1), ErrorCode::OffsetOutOfRange.code());
}

/// Returns the error code and the offset from ListOffsets for a timestamp.
pub(crate) fn list_offset(nodes: &Nodes, id: usize, timestamp: i64, version: i16) -> (i16, i64) {
    list_offset_as(-1, nodes, id, timestamp, version)
}

fn list_offset_as(
    replica_id: i32,
    nodes: &Nodes,
    id: usize,
    timestamp: i64,
    version: i16,
) -> (i16, i64) {
    let request = list_offsets::Request {
        replica_id,
        topics: vec![list_offsets::Topic {
            name: "t".to_owned(),
            partitions: vec![list_offsets::Partition {
                timestamp,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    let response = caller(nodes, id).call(&request, version);
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.offset)
}

#[test]
fn the_earliest_offset_is_listed_while_the_latest_is_not_known() {
    let mut nodes = start("replicas-earliest", &[1, 2], "min.insync.replicas=2");
    nodes.stop(2);
    assert_eq!(code(&caller(&nodes, 1).call(&record(1, 30_000), 9)), None);
    nodes.stop(1);
    nodes.spawn(1, &[]);
    nodes.await_log(1, " ready");
    nodes.await_partition("t", |it| it["leader"] == 1);
    assert_eq!(list_offset(&nodes, 1, list_offsets::EARLIEST, 7), (0, 0));
    let latest = |version| list_offset(&nodes, 1, list_offsets::LATEST, version).0;
    assert_eq!(latest(5), ErrorCode::OffsetNotAvailable.code());
    assert_eq!(latest(4), ErrorCode::LeaderNotAvailable.code());
}

#[test]
fn followers_delete_expired_records_of_an_idle_partition() {
    let often = "log.retention.check.interval.ms=100";
    let nodes = start("replicas-expiry", &[1, 2], often);
    nodes.run_ok("config set --topic t retention.ms=1", b"");
    let request = fetch_request("t", 1_000);
    let mut consumer = caller(&nodes, 2);
    wait_for("the follower to delete the record", || {
        let code = consumer.call(&request, 12).responses[0].partitions[0].error_code;
        equal(&code, &ErrorCode::OffsetOutOfRange.code())
    });
}

#[test]
fn a_node_that_stops_responds_to_requests_that_are_still_waiting() {
    let mut nodes = start("replicas-stop", &[1, 2], "broker.session.timeout.ms=60000");
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    nodes.stop(2);
    let mut consumer = caller(&nodes, 1);
    let mut waiting = fetch::Request {
        min_bytes: 1,
        max_wait_ms: 600_000,
        ..fetch_request("t", 1_000)
    };
    waiting.topics[0].partitions[0].fetch_offset = 1;
    // The broker reads the second request together with the first, which completes immediately.
    consumer.send(&fetch_request("t", 1_000), 12);
    consumer.send(&waiting, 12);
    consumer.receive::<fetch::Request>(12);
    nodes.stop(1);
    assert!(consumer.try_receive::<fetch::Request>(12).is_some());
}

#[test]
fn a_leader_that_reaches_no_other_node_refuses_clients_until_one_returns() {
    let nodes = start("replicas-cut-off", &[1, 2, 3], "min.insync.replicas=2");
    let leader = nodes.partition("t")["leader"].as_u64().unwrap();
    let leader = usize::try_from(leader).unwrap();
    let others = || (1..=3).filter(|&id| id != leader);
    others().for_each(|id| nodes.signal(id, "-STOP"));
    let mut client = caller(&nodes, leader);
    let refusal = wait_for("a refusal", || code(&client.call(&record(1, 30_000), 9)));
    assert_eq!(refusal, ErrorCode::NotLeaderOrFollower);
    assert_eq!(read(&nodes, leader, "").error_code, refusal.code());
    others().for_each(|id| nodes.signal(id, "-CONT"));
    nodes.await_health();
    nodes.run_ok("produce t", b"last\n");
}

#[test]
fn cluster_health_names_the_cause_of_a_fenced_broker() {
    let mut nodes = start("replicas-cause", &[1, 2, 3], "min.insync.replicas=2");
    nodes.kill(3);
    let fenced = wait_for("a fenced broker", || {
        let output = nodes.run("cluster health -o json", b"").stdout;
        let health: serde_json::Value = serde_json::from_slice(&output).unwrap_or_default();
        let mut problems = health["problems"].as_array().into_iter().flatten();
        let fenced = problems.find(|it| it["kind"] == "broker_fenced").cloned();
        fenced.ok_or_else(|| health.to_string())
    });
    assert_eq!(fenced["broker"], 3);
    assert_eq!(fenced["cause"], "no_heartbeat");
}

#[test]
fn a_stopping_leader_returns_not_leader_to_an_old_producer_before_closing() {
    let nodes = start("replicas-old", &[1, 2, 3], "min.insync.replicas=2");
    let mut producer = caller(&nodes, 1);
    assert_eq!(code(&producer.call(&record(-1, 30_000), 7)), None);
    nodes.signal(1, "-TERM");
    let mut responses = std::iter::repeat_with(|| producer.call(&record(-1, 30_000), 7));
    let error = responses.find_map(|response| code(&response));
    assert_eq!(error, Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn only_the_late_partition_of_a_request_times_out() {
    let nodes = start("replicas-late", &[1], "broker.session.timeout.ms=60000");
    create_partitions(&nodes, "three", &[&[1, 3], &[1, 2], &[1, 3]]);
    nodes.run_ok("config set --topic three min.insync.replicas=2", b"");
    let mut request = record(-1, 3_000);
    let topic = &mut request.topic_data[0];
    let first = topic.partition_data.remove(0);
    let partition = |index| produce::PartitionData {
        index,
        ..first.clone()
    };
    (topic.name, topic.partition_data) = ("three".to_owned(), [0, 1, 2].map(partition).into());
    nodes.signal(2, "-STOP");
    let response = caller(&nodes, 1).call(&request, 9);
    let partitions = response.responses[0].partition_responses.iter();
    let codes: Vec<i16> = partitions.map(|it| it.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::RequestTimedOut.code(), 0]);
}
