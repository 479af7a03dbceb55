//! Compaction keeps the last value of each key, as seen by librdkafka.

use std::collections::BTreeMap;

use record::{BatchBuilder, Compression, NewRecord};
use types::{ErrorCode, TimestampMs};
use wire::messages::{create_topics, produce};

use crate::support::admin::{get, sample};
use crate::support::librdkafka::{Consumed, read_partition};
use crate::support::requests::produce_request;
use crate::support::{Caller, Node, Scratch, riverrun, such_that, wait_for};

const TOPIC: &str = "latest";

const KEYS: usize = 10;
const RECORDS: usize = 5_000;

const SETTINGS: [&str; 4] = [
    "--set",
    "log.cleaner.backoff.ms=50",
    "--admin",
    "127.0.0.1:0",
];

/// Creates a topic that is compacted as often as possible.
fn create_compacted(caller: &mut Caller) {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    create(caller, &configs);
}

fn create(caller: &mut Caller, configs: &[(&str, &str)]) {
    let config = |&(name, value): &(&str, &str)| create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: TOPIC.to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..create_topics::Topic::default()
        }],
        ..create_topics::Request::default()
    };
    let created = caller.call(&request, 5);
    assert_eq!(created.topics[0].error_code, 0);
}

/// Produces one batch of keyed records. A value of `None` is a tombstone.
fn send(caller: &mut Caller, records: &[(String, Option<String>)], compression: Compression) {
    let mut batch = BatchBuilder::new(compression);
    let now = std::time::SystemTime::now();
    let now = now.duration_since(std::time::UNIX_EPOCH).unwrap();
    for (key, value) in records {
        let record = NewRecord {
            timestamp: TimestampMs(now.as_millis().try_into().unwrap()),
            key: Some(key.as_bytes()),
            value: value.as_ref().map(String::as_bytes),
            headers: &[],
        };
        batch.push(&record).unwrap();
    }
    let mut request = produce_request(TOPIC, b"");
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
    let response: produce::Response = caller.call(&request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Rereads the topic until its records satisfy the predicate.
fn read_until(broker: &Node, predicate: impl Fn(&[Consumed]) -> bool) -> Vec<Consumed> {
    wait_for("the compacted records", || {
        let found = read_partition(&broker.bootstrap(), TOPIC, 0);
        such_that(found, |it| predicate(it)).map_err(|it| format!("{} records", it.len()))
    })
}

/// Produces many values for a few keys, using every codec. Returns the last offset and value of
/// each key, in offset order.
fn fill(caller: &mut Caller) -> Vec<(usize, Vec<u8>)> {
    let mut last = BTreeMap::new();
    for first in (0..RECORDS).step_by(50) {
        let record = |number: usize| {
            let value = format!("{number} {}", "x".repeat(200));
            (format!("key {}", number % KEYS), Some(value))
        };
        let records: Vec<_> = (first..first + 50).map(record).collect();
        for (offset, (key, value)) in (first..).zip(&records) {
            let value = value.clone().unwrap().into_bytes();
            last.insert(key.clone(), (offset, value));
        }
        let codec = Compression::ALL[first / 50 % Compression::ALL.len()];
        send(caller, &records, codec);
    }
    let mut last: Vec<_> = last.into_values().collect();
    last.sort();
    last
}

#[test]
fn compaction_keeps_the_last_value_of_each_key() {
    let scratch = Scratch::new("compaction");
    let broker = Node::dev(scratch.path()).args(&SETTINGS).start();
    let mut caller = Caller::new(broker.address(), "compaction");
    create_compacted(&mut caller);
    let refused = caller.call(&produce_request(TOPIC, b"without a key"), 9);
    let code = refused.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::InvalidRecord.code());
    let want = fill(&mut caller);
    let left: Vec<_> = read_until(&broker, |found| found.len() == KEYS)
        .into_iter()
        .map(|it| (usize::try_from(it.offset).unwrap(), it.value))
        .collect();
    assert!(left == want, "records keep their offsets");
    let (_, page) = get(broker.admin(), "/metrics");
    let removed: f64 = page
        .lines()
        .filter(|line| line.starts_with("riverrun_compaction_removed_bytes_total{"))
        .map(|line| sample(line, "riverrun"))
        .sum();
    assert!(removed > 100_000.0, "{removed} bytes were removed");
}

#[test]
fn a_new_rate_of_compaction_applies_to_the_pass_that_is_running() {
    let scratch = Scratch::new("compaction-rate");
    let broker = Node::dev(scratch.path()).args(&SETTINGS).start();
    let set_rate = |rate: &str| {
        let address = broker.bootstrap();
        let args =
            format!("config set --brokers log.cleaner.io.max.bytes.per.second={rate} -b {address}");
        assert!(riverrun(&args).output().unwrap().status.success());
    };
    set_rate("1");
    let mut caller = Caller::new(broker.address(), "compaction");
    create_compacted(&mut caller);
    fill(&mut caller);
    // This shows that nothing happens. Without a limit, a pass takes a fraction of the time.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(read_partition(&broker.bootstrap(), TOPIC, 0).len(), RECORDS);
    set_rate("1.0E9");
    read_until(&broker, |found| found.len() == KEYS);
}

#[test]
fn compaction_removes_a_deleted_key_permanently() {
    let scratch = Scratch::new("compaction-deleted");
    let broker = Node::dev(scratch.path()).args(&SETTINGS).start();
    let mut caller = Caller::new(broker.address(), "compaction");
    create_compacted(&mut caller);
    let (deleted, _) = fill(&mut caller).swap_remove(3);
    send(
        &mut caller,
        &[("key 3".to_owned(), None)],
        Compression::None,
    );
    let tombstone = i64::try_from(RECORDS).unwrap();
    let has_deleted_key = |found: &[Consumed]| {
        let offsets = [i64::try_from(deleted).unwrap(), tombstone];
        found.iter().any(|it| offsets.contains(&it.offset))
    };
    // The tombstone is removed too, once a later record follows it.
    let mut number = 0;
    wait_for("the removal of the deleted key", || {
        number += 1;
        let other = ("another".to_owned(), Some(number.to_string()));
        send(&mut caller, &[other], Compression::None);
        !has_deleted_key(&read_partition(&broker.bootstrap(), TOPIC, 0))
    });
    broker.kill();
    let broker = Node::dev(scratch.path()).args(&SETTINGS).start();
    let after = read_until(&broker, |found| !found.is_empty());
    let others = after.iter().filter(|it| it.offset < tombstone).count();
    assert!(!has_deleted_key(&after) && others == KEYS - 1);
}
