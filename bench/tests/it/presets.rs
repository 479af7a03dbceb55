//! The subcommands that run a fixed load.

use std::process::Output;

use serde_json::Value;

use crate::broker::{Cluster, Fault};
use crate::{TempDir, bench, number};

fn run(name: &str, cluster: &Cluster, command: &str) -> Output {
    let command = format!("{command} --json --broker {}", cluster.address(0));
    let arguments: Vec<_> = command.split(' ').collect();
    cluster.serve(|| bench(&TempDir::new(name), &arguments))
}

fn result(name: &str, command: &str) -> Value {
    let output = run(name, &Cluster::new(1), command);
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn produce_divides_the_partitions_and_the_bytes_among_its_connections() {
    let shape = "--partitions 5 --connections 2 --batches-per-request 2 --batch-size 1KiB";
    let command = format!("produce {shape} --record-size 100 --bytes 20000 --seconds 600");
    let result = result("produce", &command);
    // Each connection needs 11 batches of 933 bytes. One sends 2 and 1 in turn, and the other 2.
    let fields = [
        "/requests",
        "/latency/count",
        "/batches",
        "/records",
        "/bytes",
    ];
    assert_eq!(
        fields.map(|it| number(&result, it)),
        [13, 13, 23, 23 * 8, 23 * 933]
    );
}

#[test]
fn unbatched_sends_one_record_per_request() {
    let result = result(
        "unbatched",
        "unbatched --connections 3 --record-size 0 --seconds 1",
    );
    assert!(number(&result, "/requests") >= 3, "{result}");
    assert_eq!(result["records"], result["requests"]);
    assert_eq!(result["latency_since"], "sent");
}

#[test]
fn an_open_loop_measures_every_record_that_is_due_after_the_warm_up() {
    let load = "--rate 200 --connections 2 --partitions 3 --warm-up 1 --seconds 1";
    let result = result("open-loop", &format!("open-loop {load} --end-to-end"));
    let fields = [
        "/requests",
        "/records",
        "/latency/count",
        "/end_to_end/count",
    ];
    assert_eq!(fields.map(|it| number(&result, it)), [200; 4]);
    assert_eq!(result["latency_since"], "due");
}

#[test]
fn a_preset_fails_instead_of_resending_or_using_several_brokers() {
    let (single, pair) = (Cluster::new(1), Cluster::new(2));
    single.fail_after(3, Fault::Disconnect);
    for (cluster, word) in [(single, "connection"), (pair, "same leader")] {
        let output = run("preset-fails", &cluster, "open-loop --partitions 2");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8(output.stderr).unwrap().contains(word));
        assert_eq!(cluster.topic_count(), 0);
    }
}

#[test]
fn an_open_loop_reads_the_records_beyond_a_trailing_high_watermark() {
    let cluster = Cluster::new(1);
    cluster.lag_by(20);
    let command = "open-loop --rate 200 --warm-up 0 --seconds 1 --acks 1 --end-to-end";
    let output = run("preset-lag", &cluster, command);
    assert!(output.status.success(), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(number(&result, "/end_to_end/count"), 200);
}

#[test]
fn a_preset_fails_if_its_consumer_loses_its_connection() {
    for command in ["open-loop --end-to-end", "cold --history 1MiB"] {
        for count in [1, u32::MAX] {
            let cluster = Cluster::new(1);
            cluster.drop_fetches(count);
            let output = run("preset-fetch", &cluster, &format!("{command} --seconds 1"));
            assert_eq!(output.status.code(), Some(1), "{output:?}");
            assert!(
                String::from_utf8(output.stderr)
                    .unwrap()
                    .contains("connection")
            );
            assert_eq!(cluster.topic_count(), 0);
        }
    }
}

#[test]
fn an_open_loop_sends_constant_values_after_the_stamp() {
    let cluster = Cluster::new(1);
    let command = "open-loop --topic t --rate 10 --warm-up 0 --seconds 1 --record-size 20";
    let output = run("preset-values", &cluster, command);
    assert!(output.status.success(), "{output:?}");
    // A record ends with its value and a header count.
    assert!(cluster.first_batch("t").ends_with(b"............\0"));
}
