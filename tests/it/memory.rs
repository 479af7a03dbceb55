//! Requests wait or shrink to stay within the memory budget, and the metrics report the budget.

use types::ErrorCode;
use wire::messages::{fetch, list_offsets};

use crate::support::admin::{get, sample};
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, wait_for};

const TOPIC: &str = "events";

/// Starts a one-shard node with the minimum request memory, and creates a topic with one record.
fn start(name: &str) -> (Scratch, Node, Caller) {
    start_with(name, &[])
}

fn start_with(name: &str, further: &[&str]) -> (Scratch, Node, Caller) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path())
        .cores(1)
        .admin()
        .set("memory.max.bytes=256MiB")
        .set("request.memory.max.bytes=4MiB")
        .args(further)
        .start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, TOPIC, 1);
    produce(&mut caller, b"value");
    (scratch, broker, caller)
}

fn produce(caller: &mut Caller, value: &[u8]) {
    let response = caller.call(&produce_request(TOPIC, value), 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn the_allocator_leaves_huge_pages_enabled() {
    let (_scratch, broker, _) = start("memory-huge-pages");
    let state = |process: &str| {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let line = status.lines().find(|it| it.starts_with("THP_enabled:"));
        line.map(|it| it.ends_with('1'))
    };
    // A kernel without huge pages reports 0 for this process too, which has another allocator.
    assert!(state(&broker.pid().to_string()) >= state("self"));
}

/// Returns a fetch request for this many partitions, of which only the first exists.
fn wide_fetch(partitions: i32, fetch_offset: i64) -> fetch::Request {
    let mut request = fetch_request(TOPIC, i32::MAX);
    let partition = |partition| fetch::Partition {
        partition,
        fetch_offset,
        partition_max_bytes: i32::MAX,
        ..Default::default()
    };
    request.topics[0].partitions = (0..partitions).map(partition).collect();
    request
}

fn record_bytes(response: &fetch::Response) -> usize {
    let records = response.responses[0].partitions[0].records.as_ref();
    records.map_or(0, bytes::Bytes::len)
}

#[test]
fn metrics_report_the_budget_and_its_pools() {
    let (_scratch, broker, _caller) = start("memory-metrics");
    let (_, page) = get(broker.admin(), "/metrics");
    let mib = |name: &str| sample(&page, name) / f64::from(1 << 20);
    assert_eq!(
        mib("riverrun_memory_budget_bytes").to_bits(),
        256_f64.to_bits()
    );
    let requests = mib("riverrun_memory_pool_size_bytes{shard=\"0\",pool=\"requests\"}");
    assert_eq!(requests.to_bits(), 4_f64.to_bits());
    let sizes = page
        .lines()
        .filter(|it| it.starts_with("riverrun_memory_pool_size_bytes{"));
    let pools: f64 = sizes.map(mib).sum();
    assert!((127.0..=128.0).contains(&pools), "{pools}");
    assert!(mib("riverrun_memory_pool_used_bytes{shard=\"0\",pool=\"tail\"}") > 0.0);
}

#[test]
fn a_fetch_of_more_partitions_than_a_cluster_has_closes_its_connection() {
    let (_scratch, broker, mut caller) = start("memory-huge-fetch");
    assert!(caller.try_call(&wide_fetch(200_001, 0), 4).is_none());
    let mut other = Caller::new(broker.address(), "other");
    assert!(record_bytes(&other.call(&wide_fetch(1, 0), 4)) > 0);
}

#[test]
fn fetches_that_wait_for_data_make_room_for_others() {
    let (_scratch, broker, mut caller) = start("memory-waiting");
    let waiting = fetch::Request {
        max_wait_ms: i32::MAX,
        min_bytes: 1,
        ..wide_fetch(2_000, 1)
    };
    let mut first = Caller::new(broker.address(), "first");
    let mut second = Caller::new(broker.address(), "second");
    // Each fetch needs all the memory for large requests, so one of them must return without
    // records.
    first.send(&waiting, 4);
    second.send(&waiting, 4);
    assert!(record_bytes(&caller.call(&wide_fetch(1, 0), 4)) > 0);
    wait_for("one of the fetches to return", || {
        first.has_response() || second.has_response()
    });
    produce(&mut caller, b"next");
    let sizes = [first, second].map(|mut it| record_bytes(&it.receive::<fetch::Request>(4)));
    assert!(sizes.contains(&0), "{sizes:?}");
}

#[test]
fn a_batch_larger_than_the_share_of_a_response_is_sent_whole() {
    // Both batches must stay in memory, because a range of a file takes none of the share.
    let tail = ["--set", "tail.memory.max.bytes=16MiB"];
    let (_scratch, _broker, mut caller) = start_with("memory-first-batch", &tail);
    produce(&mut caller, &vec![7; 1_000_000]);
    produce(&mut caller, &vec![8; 1_000_000]);
    let size = record_bytes(&caller.call(&wide_fetch(1, 1), 4));
    assert!((1_000_000..2_000_000).contains(&size), "{size}");
}

#[test]
fn repeated_lookups_of_a_partition_are_capped_in_a_request() {
    let (_scratch, _broker, mut caller) = start("memory-repeats");
    let request = list_offsets::Request {
        topics: vec![list_offsets::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![list_offsets::Partition::default(); 100],
        }],
        ..Default::default()
    };
    let response = caller.call(&request, 7);
    let (found, refused) = response.topics[0].partitions.split_at(17);
    assert!(found.iter().all(|it| (it.error_code, it.offset) == (0, 0)));
    assert_eq!(refused.len(), 83);
    let invalid = ErrorCode::InvalidRequest.code();
    assert!(refused.iter().all(|it| it.error_code == invalid));
}
