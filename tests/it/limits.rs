//! Tests with more partitions and more clients than the node has file descriptors.

use std::net::TcpStream;

use wire::messages::{fetch, produce};

use crate::support::admin::{get, sample};
use crate::support::raw::{Raw, api_versions};
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, wait_for};

const TOPIC: &str = "wide";

/// The node's limit on open files.
const OPEN_FILES: u64 = 1_024;

/// More than `OPEN_FILES`.
const PARTITIONS: i32 = 1_100;

/// More than `OPEN_FILES`.
const CLIENTS: usize = 1_100;

/// Large enough that the tails of all partitions exceed the shard's tail memory.
const VALUE: [u8; 16 * 1024] = [7; 16 * 1024];

const ARGUMENTS: &[&str] = &[
    "--admin",
    "127.0.0.1:0",
    "--cores",
    "1",
    "--set",
    "tail.memory.max.bytes=8388608",
    "--set",
    "journal.max.bytes=16777216",
];

/// Writes a record to each partition, 100 partitions per request.
fn write_all(client: &mut Caller) {
    let one = produce_request(TOPIC, &VALUE);
    let records = one.topic_data[0].partition_data[0].records.clone();
    let indexes: Vec<i32> = (0..PARTITIONS).collect();
    for indexes in indexes.chunks(100) {
        let partition = |&index| produce::PartitionData {
            index,
            records: records.clone(),
        };
        let mut request = one.clone();
        request.acks = -1;
        request.topic_data[0].partition_data = indexes.iter().map(partition).collect();
        let response = client.call(&request, 9);
        for partition in &response.responses[0].partition_responses {
            assert_eq!(partition.error_code, 0, "{partition:?}");
        }
    }
}

/// Fetches from every partition, 100 per request, and returns the number that had records.
fn read_all(client: &mut Caller, fetch_offset: i64) -> usize {
    let one = fetch_request(TOPIC, 64 * 1024);
    let indexes: Vec<i32> = (0..PARTITIONS).collect();
    let mut found = 0;
    for indexes in indexes.chunks(100) {
        let partition = |&partition| fetch::Partition {
            partition,
            fetch_offset,
            ..one.topics[0].partitions[0].clone()
        };
        let mut request = one.clone();
        request.max_bytes = i32::MAX;
        request.topics[0].partitions = indexes.iter().map(partition).collect();
        let response = client.call(&request, 11);
        for partition in &response.responses[0].partitions {
            assert_eq!(partition.error_code, 0, "{partition:?}");
            let records = partition.records.as_ref();
            found += usize::from(records.is_some_and(|records| !records.is_empty()));
        }
    }
    found
}

fn open_files(broker: &Node) -> usize {
    let descriptors = format!("/proc/{}/fd", broker.pid());
    std::fs::read_dir(descriptors).unwrap().count()
}

#[test]
fn partitions_and_clients_beyond_the_limit_take_nothing_offline() {
    runtime::raise_limits();
    let all = usize::try_from(PARTITIONS).unwrap();
    let scratch = Scratch::new("limits");
    let broker = Node::dev(scratch.path())
        .open_files_max(OPEN_FILES)
        .args(ARGUMENTS)
        .start();
    let mut client = Caller::new(broker.address(), "steady");
    create_topic(&mut client, TOPIC, PARTITIONS);
    write_all(&mut client);

    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.extend(TcpStream::connect(broker.address()));
    }
    write_all(&mut client);
    assert_eq!(read_all(&mut client, 0), all);
    assert_eq!(get(broker.admin(), "/healthz"), (200, "ok\n".to_owned()));
    let (_, page) = get(broker.admin(), "/metrics");
    assert!(sample(&page, "riverrun_connections_refused_total{bound=\"total\"}") > 100.0);
    let open = open_files(&broker);
    assert!(open < 1_024, "{open} descriptors");

    drop(clients);
    wait_for("the broker to notice the closed connections", || {
        let mut client = Raw::connect(broker.address());
        client.send_frame(&api_versions(1));
        client.frame()
    });
    let mut late = Caller::new(broker.address(), "late");
    write_all(&mut late);
    assert_eq!(read_all(&mut late, 2), all);
    let (status, _) = broker.terminate();
    assert!(status.success(), "{status}");

    let broker = Node::dev(scratch.path())
        .open_files_max(OPEN_FILES)
        .args(ARGUMENTS)
        .start();
    let mut client = Caller::new(broker.address(), "afterwards");
    for offset in 0..3 {
        assert_eq!(read_all(&mut client, offset), all);
    }
    assert_eq!(read_all(&mut client, 3), 0);
    assert_eq!(get(broker.admin(), "/healthz"), (200, "ok\n".to_owned()));
}

#[test]
fn a_low_open_file_limit_is_reported_at_startup() {
    let scratch = Scratch::new("few-files");
    let data = scratch.path().join("data");
    let text = Node::dev(&data).cores(1).open_files_max(100).fail();
    assert!(text.contains("the limit on open files is 100"), "{text}");
    let needed = text.split("but ").nth(1).unwrap();
    let needed: u64 = needed.split(' ').next().unwrap().parse().unwrap();
    let broker = Node::dev(&data).open_files_max(needed).cores(1).start();
    let mut client = Caller::new(broker.address(), "client");
    create_topic(&mut client, "t", 1);
}
