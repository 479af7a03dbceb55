//! Tiered topics, with a directory as the store.

use std::net::SocketAddr;
use std::path::Path;

use record::Batches;
use serde_json::json;
use types::ErrorCode;
use wire::messages as m;
use wire::messages::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST_TIERED, MAX_TIMESTAMP,
};

use crate::support::admin::{get, sample};
use crate::support::requests::{creation, fetch_request, msg, produce_request};
use crate::support::tiered::{
    TASK_INTERVAL, TOPIC, await_eviction, create_topic, objects, offset, produce, read, settings,
    start, write,
};
use crate::support::{Caller, Node, Scratch, equal, riverrun, such_that, wait_for};

/// Fetches until there are records or an error.
fn fetch(address: SocketAddr, from: i64) -> ErrorCode {
    let mut request = fetch_request(TOPIC, 1 << 20);
    request.topics[0].partitions[0].fetch_offset = from;
    let mut caller = Caller::new(address, "test");
    let (code, _) = wait_for("records or an error", || {
        let partition = caller
            .call(&request, 12)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        let size = partition.records.map_or(0, |it| it.len());
        such_that((partition.error_code, size), |it| *it != (0, 0))
    });
    ErrorCode::from_wire(code).unwrap()
}

fn delete_records(address: SocketAddr, offset: i64) {
    let topics = vec![m::delete_records::Topic {
        name: TOPIC.to_owned(),
        partitions: vec![msg!(delete_records::Partition { offset })],
    }];
    let timeout_ms = 30_000;
    let request = m::delete_records::Request { topics, timeout_ms };
    let response = Caller::new(address, "test").call(&request, 2);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.low_watermark), (0, offset));
}

/// Replaces an object with a link to itself, which is neither readable nor missing.
fn make_unreadable(object: &Path) {
    std::fs::rename(object, object.with_extension("moved")).unwrap();
    std::os::unix::fs::symlink(object, object).unwrap();
}

#[test]
fn tiered_records_are_read_and_found_by_time_also_after_a_crash() {
    let scratch = Scratch::new("tiered-reads");
    let arguments = ["--cores", "2", "--set", TASK_INTERVAL];
    let mut broker = Node::dev(scratch.path()).args(&arguments).start();
    create_topic(broker.address(), TOPIC);
    assert_eq!(offset(broker.address(), TOPIC, LATEST_TIERED), -1);
    let mut written = vec![10, 30, 20, 90, 40, 50];
    for timestamps in written.chunks(2) {
        write(broker.address(), timestamps);
    }
    for _ in 0..2 {
        let address = broker.address();
        let end = i64::try_from(written.len()).unwrap();
        let sentinels = [
            EARLIEST,
            EARLIEST_LOCAL,
            LATEST_TIERED,
            EARLIEST_PENDING_UPLOAD,
        ];
        assert_eq!(
            sentinels.map(|it| offset(address, TOPIC, it)),
            [0, end, end - 1, end]
        );
        let times = [0, 15, 31, 91, MAX_TIMESTAMP];
        assert_eq!(times.map(|it| offset(address, TOPIC, it)), [0, 1, 3, -1, 3]);
        assert_eq!(read(&broker.bootstrap()), written);

        broker.kill();
        broker = Node::dev(scratch.path()).args(&arguments).start();
        let more = [60];
        written.extend(more);
        write(broker.address(), &more);
    }
}

#[test]
fn a_fetch_that_is_behind_does_not_wait_for_more_than_one_object_has() {
    let scratch = Scratch::new("tiered-min-bytes");
    let broker = Node::dev(scratch.path()).set(TASK_INTERVAL).start();
    create_topic(broker.address(), TOPIC);
    for timestamp in [10, 20] {
        write(broker.address(), &[timestamp]);
    }
    let mut request = fetch_request(TOPIC, 1 << 20);
    (request.min_bytes, request.max_wait_ms) = (1 << 20, i32::MAX);
    let response = Caller::new(broker.address(), "test").call(&request, 12);
    let records = response.responses[0].partitions[0].records.as_ref();
    assert_eq!(Batches::new(records.unwrap()).count(), 1);
}

#[test]
fn large_batches_are_tiered_and_read_within_the_memory_budget() {
    // Together they exceed the budget, so no helper thread may keep a copy of each.
    const BATCHES: u16 = 8;
    const BATCHES_READ: u16 = 3;
    let scratch = Scratch::new("tiered-memory");
    let broker = Node::dev(scratch.path())
        .cores(2)
        .set(TASK_INTERVAL)
        .set("memory.max.bytes=96MiB")
        .set("message.max.bytes=4000000")
        .start();
    let (mut caller, value) = (Caller::new(broker.address(), "test"), vec![7; 3_000_000]);
    let mut request = fetch_request(TOPIC, 1 << 20);
    (request.min_bytes, request.max_wait_ms) = (1, 100);
    request.topics.clear();
    for name in ["a", "b", "c", "d", "e", "f"] {
        create_topic(broker.address(), name);
        let batch = produce_request(name, &value);
        for _ in 0..BATCHES {
            wait_for("an acknowledgement", || {
                equal(
                    &caller.call(&batch, 9).responses[0].partition_responses[0].error_code,
                    &0,
                )
            });
        }
        await_eviction(broker.address(), name);
        let mut topics = fetch_request(name, 1 << 20).topics;
        topics[0].partitions[0].fetch_offset = i64::from(BATCHES - BATCHES_READ);
        request.topics.extend(topics);
    }
    for mut request in [request.clone(), request] {
        wait_for("the last batch of every topic", || {
            let responses = caller.call(&request, 12).responses;
            for (topic, response) in request.topics.iter_mut().zip(responses) {
                let records = response.partitions[0].records.as_deref();
                let count = Batches::new(records.unwrap_or_default()).count();
                topic.partitions[0].fetch_offset += i64::try_from(count).unwrap();
            }
            (request.topics).retain(|it| it.partitions[0].fetch_offset < i64::from(BATCHES));
            such_that(request.topics.clone(), Vec::is_empty)
        });
        let used = broker.memory_kib();
        assert!(used < 96 << 10, "{used} KiB");
    }
}

#[test]
fn a_fetch_gets_its_local_records_while_slow_readers_leave_no_memory_for_tiered_ones() {
    let scratch = Scratch::new("tiered-slow-readers");
    let memory = "request.memory.max.bytes=4MiB";
    let broker = Node::dev(scratch.path())
        .cores(1)
        .set(TASK_INTERVAL)
        .set(memory)
        .start();
    let mut caller = Caller::new(broker.address(), "test");
    create_topic(broker.address(), TOPIC);
    caller.call(&creation("local"), 7);
    for (topic, size) in [(TOPIC, 1_000_000), ("local", 1)] {
        let batch = produce_request(topic, &vec![7; size]);
        wait_for("an acknowledgement", || {
            equal(
                &caller.call(&batch, 9).responses[0].partition_responses[0].error_code,
                &0,
            )
        });
    }
    await_eviction(broker.address(), TOPIC);
    assert_eq!(fetch(broker.address(), 0), ErrorCode::None);

    let mut request = fetch_request(TOPIC, 1 << 20);
    let _slow = [(); 8].map(|()| {
        let mut slow = Caller::new(broker.address(), "slow");
        for _ in 0..32 {
            slow.send(&request, 12);
        }
        slow
    });
    request.topics.extend(fetch_request("local", 1).topics);
    wait_for("a response with only the local records", || {
        let responses = caller.call(&request, 12).responses;
        let records = |index: usize| responses[index].partitions[0].records.as_deref();
        let are_empty = [0, 1].map(|it| records(it).unwrap_or_default().is_empty());
        equal(&are_empty, &[true, false])
    });
}

#[test]
fn a_lookup_by_time_does_not_wait_for_the_limit_on_fetches() {
    let scratch = Scratch::new("tiered-rate");
    let limit = "remote.log.manager.fetch.max.bytes.per.second=1";
    let broker = Node::dev(scratch.path())
        .set(TASK_INTERVAL)
        .set(limit)
        .start();
    create_topic(broker.address(), TOPIC);
    write(broker.address(), &[10; 50]);
    write(broker.address(), &[20]);
    // The first download is free, and uses up the rate for longer than a test may take.
    assert_eq!(fetch(broker.address(), 0), ErrorCode::None);
    assert_eq!(offset(broker.address(), TOPIC, 20), 50);
}

#[test]
fn an_upload_holds_no_memory_while_its_head_keeps_failing() {
    let scratch = Scratch::new("tiered-failing-head");
    let arguments = [
        "--cores",
        "1",
        "--admin",
        "127.0.0.1:0",
        "--set",
        TASK_INTERVAL,
    ];
    let broker = Node::dev(scratch.path()).args(&arguments).start();
    create_topic(broker.address(), TOPIC);
    write(broker.address(), &[5]);
    write(broker.address(), &[10]);
    broker.kill();
    // The head's predecessor would replace it.
    let uploaded = objects(&scratch.path().join("remote"));
    for object in &uploaded {
        make_unreadable(object);
    }

    let broker = Node::dev(scratch.path()).args(&arguments).start();
    produce(broker.address(), &[20]);
    let metric = |name: &str| sample(&get(broker.admin(), "/metrics").1, name);
    let failed = "riverrun_remote_requests_total{operation=\"get\",result=\"failed\"}";
    wait_for("four failed reads", || {
        such_that(metric(failed), |it| *it >= 4.0)
    });
    wait_for("another failed read", || {
        let used = metric("riverrun_memory_pool_used_bytes{shard=\"0\",pool=\"remote\"}");
        assert!(used < 1.0, "{used}");
        such_that(metric(failed), |it| *it >= 5.0)
    });
    for object in &uploaded {
        std::fs::rename(object.with_extension("moved"), object).unwrap();
    }
    await_eviction(broker.address(), TOPIC);
}

#[test]
fn deletions_and_retention_raise_the_log_start_and_remove_the_objects() {
    let store = Scratch::new("tiered-deletions-store");
    let (nodes, leader) = start("tiered-deletions", 1, &store);
    let address = nodes.client_port(leader).address();
    for timestamps in [[10, 20], [90, 30], [40, 50]] {
        write(address, &timestamps);
    }
    let uploaded = objects(store.path());
    assert_eq!(uploaded.len(), 3);

    delete_records(address, 3);
    assert_eq!(fetch(address, 2), ErrorCode::OffsetOutOfRange);
    assert_eq!(read(&nodes.bootstrap()), [30, 40, 50]);
    let times = [EARLIEST, 0, 60, MAX_TIMESTAMP];
    assert_eq!(times.map(|it| offset(address, TOPIC, it)), [3, 3, -1, 5]);
    wait_for("the removal of the first object", || {
        equal(&objects(store.path()), &uploaded[1..])
    });

    nodes.run_ok(&format!("config set --topic {TOPIC} retention.ms=1"), b"");
    wait_for("retention", || equal(&offset(address, TOPIC, EARLIEST), &6));
    wait_for("the removal of the expired objects", || {
        such_that(uploaded.iter().find(|it| it.exists()), Option::is_none)
    });
    nodes.run_ok(&format!("topic delete {TOPIC}"), b"");
    wait_for("the removal of all objects", || {
        such_that(objects(store.path()), Vec::is_empty)
    });
}

#[test]
fn a_damaged_or_missing_object_costs_only_its_own_records_and_is_reported() {
    let store = Scratch::new("tiered-damage-store");
    let (nodes, leader) = start("tiered-damage", 1, &store);
    let address = nodes.client_port(leader).address();
    for timestamp in [10, 20, 30] {
        write(address, &[timestamp]);
    }
    let uploaded = objects(store.path());
    let mut bytes = std::fs::read(&uploaded[0]).unwrap();
    // This is in the base offset, which a batch's own checksum does not cover.
    bytes[7] ^= 1;
    std::fs::write(&uploaded[0], bytes).unwrap();
    std::fs::remove_file(&uploaded[1]).unwrap();

    assert_eq!(fetch(address, 0), ErrorCode::CorruptMessage);
    assert_eq!(fetch(address, 1), ErrorCode::KafkaStorageError);
    assert_eq!(fetch(address, 2), ErrorCode::None);
    nodes.await_problem("/tiers/");
    nodes.await_problem("give up the records before offset 2 ");
    delete_records(address, 2);
    nodes.await_health();
    assert_eq!(read(&nodes.bootstrap()), [30]);
}

#[test]
fn a_lost_directory_that_stops_the_uploads_is_reported_until_its_records_are_deleted() {
    let store = Scratch::new("tiered-directory-store");
    let (mut nodes, _) = start("tiered-directory", 1, &store);
    let address = nodes.client_port(1).address();
    for timestamp in [10, 20, 30] {
        write(address, &[timestamp]);
    }
    nodes.stop(1);
    for object in &objects(store.path())[1..] {
        std::fs::remove_file(object).unwrap();
    }
    nodes.spawn(1, &settings(store.path()));
    nodes.await_log(1, " ready");
    produce(address, &[40]);
    nodes.await_problem("the records below offset 3 are deleted");

    delete_records(address, 3);
    await_eviction(address, TOPIC);
    nodes.await_health();
    assert_eq!(read(&nodes.bootstrap()), [40]);
}

#[test]
fn a_node_reports_the_wrong_store_and_does_not_start_without_one() {
    let [store, wrong] = ["tiered-claim-store", "tiered-claim-wrong"].map(Scratch::new);
    let (mut nodes, _) = start("tiered-claim", 1, &store);
    write(nodes.client_port(1).address(), &[10]);
    nodes.stop(1);

    nodes.spawn(1, &[]);
    nodes.await_failure(1, "remote.log.storage.system.enable");
    nodes.spawn(1, &settings(wrong.path()));
    nodes.await_log(1, " ready");
    nodes.await_problem("claim");
    nodes.stop(1);
    assert_eq!(std::fs::read_dir(wrong.path()).unwrap().count(), 0);

    nodes.spawn(1, &settings(store.path()));
    nodes.await_log(1, " ready");
    write(nodes.client_port(1).address(), &[20]);
    assert_eq!(read(&nodes.bootstrap()), [10, 20]);
}

#[test]
fn a_description_shows_how_long_records_have_waited_for_their_upload() {
    let store = Scratch::new("tiered-wait-store");
    let (nodes, leader) = start("tiered-wait", 1, &store);
    let configure = |ms: i64| {
        let command = format!("config set --topic {TOPIC} local.retention.ms={ms}");
        nodes.run_ok(&command, b"");
    };
    let uploads = || {
        let output = nodes.run_ok(&format!("topic describe {TOPIC} -o json"), b"");
        serde_json::from_str::<serde_json::Value>(&output).unwrap()["uploads"].take()
    };
    configure(-2);
    wait_for("a waiting record", || {
        produce(nodes.client_port(leader).address(), &[10]);
        such_that(uploads(), |it| it["wait_seconds"].as_u64() >= Some(1))
    });
    configure(1);
    wait_for("the upload", || {
        equal(&uploads(), &json!({ "wait_seconds": 0, "overdue": false }))
    });

    wait_for("the size of the tier", || {
        let output = nodes.run_ok(&format!("topic describe {TOPIC} -o json"), b"");
        let topic: serde_json::Value = serde_json::from_str(&output).unwrap();
        let sizes = ["tiered_bytes", "total_bytes"].map(|it| topic[it].as_u64());
        such_that(sizes, |[tiered, total]| {
            *tiered > Some(0) && total >= tiered
        })
    });
}

#[test]
fn doctor_warns_of_a_store_that_is_named_but_not_enabled() {
    let scratch = Scratch::new("tiered-doctor");
    let (root, file) = (scratch.path().display(), scratch.path().join("node.toml"));
    let config = format!("data.dir = '{root}/data'\nremote.storage.url = 'file://{root}/store'\n");
    std::fs::write(&file, config).unwrap();
    let output = riverrun("doctor --config").arg(file).output().unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(report.contains("warning remote store"), "{report}");
}
