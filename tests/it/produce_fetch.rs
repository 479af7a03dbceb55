//! Produce and fetch tests: round trips through librdkafka with every codec, and fetches from many
//! partitions.

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::testing::shows_page_cache;
use types::{ErrorCode, TimestampMs};
use wire::messages::fetch;

use crate::support::librdkafka::{Producer, read_partition};
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, wait_for};

/// Returns lines of the repository's licence, numbered to make them unique.
fn lines(count: usize) -> Vec<Vec<u8>> {
    let text = include_str!("../../LICENSE-APACHE");
    let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
    (0..count)
        .map(|n| format!("{n} {}", lines[n % lines.len()]).into_bytes())
        .collect()
}

fn round_trip(name: &str, settings: &[(&str, &str)]) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path()).set("num.partitions=3").start();
    let producer = Producer::new(&broker.bootstrap(), settings);
    let lines = lines(5_000);
    for (number, line) in lines.iter().enumerate() {
        let partition = i32::try_from(number % 3).unwrap();
        producer.send("text", partition, number, line);
    }
    let reports = producer.flush();
    assert_eq!(reports.len(), lines.len());
    assert!(
        reports.iter().all(|report| report.position.is_some()),
        "every record is acknowledged"
    );
    for partition in 0..3_usize {
        let want: Vec<&[u8]> = lines
            .iter()
            .skip(partition)
            .step_by(3)
            .map(Vec::as_slice)
            .collect();
        let got = read_partition(
            &broker.bootstrap(),
            "text",
            i32::try_from(partition).unwrap(),
        );
        let offsets: Vec<i64> = got.iter().map(|record| record.offset).collect();
        let count = i64::try_from(want.len()).unwrap();
        assert_eq!(offsets, (0..count).collect::<Vec<_>>());
        assert!(
            got.iter().map(|record| record.value.as_slice()).eq(want),
            "partition {partition}"
        );
    }
}

#[test]
fn uncompressed_records_round_trip() {
    round_trip("plain", &[("linger.ms", "5")]);
}

#[test]
fn idempotent_zstd_records_round_trip() {
    let settings = [
        ("enable.idempotence", "true"),
        ("compression.type", "zstd"),
        ("linger.ms", "5"),
    ];
    round_trip("zstd", &settings);
}

#[test]
fn gzip_records_round_trip() {
    round_trip("gzip", &[("compression.type", "gzip"), ("linger.ms", "5")]);
}

#[test]
fn snappy_records_round_trip() {
    round_trip(
        "snappy",
        &[("compression.type", "snappy"), ("linger.ms", "5")],
    );
}

#[test]
fn lz4_records_round_trip() {
    round_trip("lz4", &[("compression.type", "lz4"), ("linger.ms", "5")]);
}

#[test]
fn records_survive_a_clean_restart_and_another_core_count() {
    let scratch = Scratch::new("restart");
    let lines = lines(1_000);
    let broker = Node::dev(scratch.path()).cores(2).start();
    let producer = Producer::new(&broker.bootstrap(), &[]);
    for (number, line) in lines.iter().enumerate() {
        producer.send("kept", 0, number, line);
    }
    producer.flush();
    drop(producer);
    let (status, _) = broker.terminate();
    assert!(status.success(), "SIGTERM ends with {status}");

    let broker = Node::dev(scratch.path()).cores(1).start();
    let got = read_partition(&broker.bootstrap(), "kept", 0);
    assert!(got.iter().map(|record| &record.value).eq(&lines));
}

/// Fetches the first `count` partitions from offset 0, and returns the records of each.
fn fetch_all(caller: &mut Caller, topic: &str, count: i32, sizes: (i32, i32)) -> Vec<Bytes> {
    let (partition_max_bytes, max_bytes) = sizes;
    let partitions = (0..count).map(|partition| fetch::Partition {
        partition,
        partition_max_bytes,
        ..fetch::Partition::default()
    });
    let request = fetch::Request {
        topics: vec![fetch::Topic {
            topic: topic.to_owned(),
            partitions: partitions.collect(),
            ..fetch::Topic::default()
        }],
        max_bytes,
        ..fetch::Request::default()
    };
    let mut response = caller.call(&request, 11);
    let returned = response
        .responses
        .remove(0)
        .partitions
        .into_iter()
        .enumerate();
    let records = returned.map(|(slot, partition)| {
        assert_eq!(partition.error_code, 0);
        assert_eq!(usize::try_from(partition.partition_index), Ok(slot));
        partition.records.unwrap_or_default()
    });
    records.collect()
}

#[test]
fn many_partitions_are_read_from_the_disk_at_once_within_the_limits() {
    const PARTITIONS: usize = 50;
    const FITTING: usize = 20;
    /// The broker rewrites the first bytes of a batch: base offset, length and leader epoch.
    const REWRITTEN_BYTES: usize = 16;
    let scratch = Scratch::new("many-cold");
    let broker = Node::dev(scratch.path()).cores(1).start();
    let mut caller = Caller::new(broker.address(), "many-cold");
    let count = i32::try_from(PARTITIONS).unwrap();
    create_topic(&mut caller, "many", count);
    let batches: Vec<Bytes> = (0..count)
        .map(|partition| {
            let value = format!("{partition:8000}");
            let mut request = produce_request("many", value.as_bytes());
            let data = &mut request.topic_data[0].partition_data[0];
            data.index = partition;
            let batch = data.records.clone().unwrap();
            let response = caller.call(&request, 7);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            batch
        })
        .collect();
    let size = i32::try_from(batches[0].len()).unwrap();
    assert!(batches.iter().all(|batch| batch.len() == batches[0].len()));
    broker.kill();

    // After the restart, all reads come from disk.
    let broker = Node::dev(scratch.path()).cores(1).start();
    let mut caller = Caller::new(broker.address(), "many-cold");
    let is_like = |read: &Bytes, written: &Bytes| {
        read.get(REWRITTEN_BYTES..) == written.get(REWRITTEN_BYTES..)
    };
    let read = fetch_all(&mut caller, "many", count, (size, i32::MAX));
    assert_eq!(read.len(), PARTITIONS);
    assert!(read.iter().zip(&batches).all(|(r, w)| is_like(r, w)));

    // A consumer makes progress even with a partition limit of zero. As in Kafka, it gets the first
    // batch. It gets the others too once they are checked in the page cache and need no memory.
    let read = fetch_all(&mut caller, "many", count, (0, i32::MAX));
    assert!(is_like(&read[0], &batches[0]));
    let gets_all = || {
        let read = fetch_all(&mut caller, "many", count, (0, i32::MAX));
        assert!(is_like(&read[0], &batches[0]));
        fetch_all(&mut caller, "many", count, (size, i32::MAX));
        read.iter().zip(&batches).all(|(r, w)| is_like(r, w))
    };
    if shows_page_cache(scratch.path()) {
        wait_for("a response with all batches", gets_all);
    }

    let max_bytes = size * i32::try_from(FITTING).unwrap() + size / 2;
    // The response limit holds whether the partition limit is one batch or the whole response.
    for partition_max_bytes in [size, max_bytes] {
        let read = fetch_all(&mut caller, "many", count, (partition_max_bytes, max_bytes));
        let (full, empty) = read.split_at(FITTING);
        assert!(full.iter().zip(&batches).all(|(r, w)| is_like(r, w)));
        assert!(empty.iter().all(Bytes::is_empty));
    }
}

/// Returns the CPU time of a process in milliseconds.
fn cpu_ms(pid: u32) -> u64 {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("it is running");
    let used = tasks.map(|task| {
        let task = task.expect("it is running").path().join("schedstat");
        let used = std::fs::read_to_string(task).unwrap_or_default();
        let ns: u64 = used
            .split(' ')
            .next()
            .map_or(0, |ns| ns.parse().unwrap_or(0));
        ns / 1_000_000
    });
    used.sum()
}

#[test]
fn a_fetch_below_min_bytes_waits_without_using_cpu() {
    const WAIT_MS: i32 = 2_000;
    let scratch = Scratch::new("fetch-waits");
    let broker = Node::dev(scratch.path()).cores(2).start();
    let mut caller = Caller::new(broker.address(), "waiting");
    create_topic(&mut caller, "little", 8);
    // Give each shard some data, and leave some partitions empty.
    for index in 0..4 {
        let mut request = produce_request("little", b"a little");
        request.topic_data[0].partition_data[0].index = index;
        let response = caller.call(&request, 7);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    let mut request = fetch_request("little", 1_000_000);
    let partition = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..8)
        .map(|index| fetch::Partition {
            partition: index,
            ..partition.clone()
        })
        .collect();
    (request.min_bytes, request.max_wait_ms) = (100_000, WAIT_MS);
    let before = cpu_ms(broker.pid());
    let response = caller.call(&request, 11);
    let used = cpu_ms(broker.pid()) - before;
    let records = response.responses[0].partitions.iter();
    let with_records = records.filter(|it| {
        it.records
            .as_ref()
            .is_some_and(|records| !records.is_empty())
    });
    assert_eq!(with_records.count(), 4);
    let wait = u64::try_from(WAIT_MS).unwrap();
    assert!(
        used < wait / 4,
        "{used} ms of processor time to wait {wait} ms"
    );

    // Reaching `min_bytes` ends the wait.
    request.max_wait_ms = i32::MAX;
    caller.send(&request, 11);
    let mut other = Caller::new(broker.address(), "writing");
    other.call(&produce_request("little", &vec![b'x'; 100_000]), 7);
    let response: fetch::Response = caller.receive::<fetch::Request>(11);
    let read = response.responses[0].partitions[0].records.as_ref();
    assert!(read.is_some_and(|records| records.len() > 100_000));
}

#[test]
fn a_highly_compressed_batch_round_trips() {
    let scratch = Scratch::new("large-inside");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "large");
    create_topic(&mut caller, "large", 1);
    let value = vec![7; 16 << 20];
    let record = NewRecord {
        timestamp: TimestampMs(1_700_000_000_000),
        key: None,
        value: Some(&value),
        headers: &[],
    };
    let mut batch = BatchBuilder::new(Compression::Zstd);
    batch.push(&record).unwrap();
    let written = batch.build().unwrap();
    assert!(written.len() < 100_000);
    let mut request = produce_request("large", b"");
    request.topic_data[0].partition_data[0].records = Some(written.clone());
    let response = caller.call(&request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let read = fetch_all(&mut caller, "large", 1, (1_000_000, 1_000_000));
    assert_eq!(read[0].get(16..), written.get(16..));
    // A corrupt batch of this kind is rejected too.
    let mut garbled = written.to_vec();
    let last = garbled.len() - 1;
    garbled[last] ^= 1;
    request.topic_data[0].partition_data[0].records = Some(garbled.into());
    let response = caller.call(&request, 9);
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::CorruptMessage.code());
}
