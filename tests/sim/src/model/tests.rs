//! Checks the model against results that follow from its description alone.

use std::ops::Range;

use clap::Parser as _;
use serde_json::Value;

use super::options::Options;
use super::run::run;
use crate::work::Failed;

/// One request at a time.
const LONE: &str = "--shards 1 --partitions 1 --clients 1 --in-flight 1 --rate max";

fn try_model(line: &str) -> Result<Value, Failed> {
    let line = format!("model --warm-up 0.2 --seconds 0.5 {line}");
    let options = Options::try_parse_from(line.split_whitespace()).unwrap();
    Ok(run(&options)?.json())
}

fn model(line: &str) -> Value {
    try_model(line).unwrap()
}

#[track_caller]
fn check(report: &Value, pointer: &str, expected: Range<f64>) {
    let value = report.pointer(pointer).unwrap().as_f64().unwrap();
    assert!(expected.contains(&value), "{pointer} in {report:#}");
}

#[test]
fn a_lone_record_takes_one_sync_and_one_round_trip_for_each_link() {
    let alone = model(&format!("{LONE} --disk gp3 --client-rtt-us 3000"));
    check(&alone, "/p50_ms", 3.9..4.1);
    check(&alone, "/per_second", 245.0..255.0);
    check(&alone, "/nodes/0/syncs_per_second", 245.0..260.0);
    check(&alone, "/nodes/0/connections_from_clients", 1.0..1.1);
    check(&alone, "/work/requests_between_shards", 0.0..0.001);
    let replicated = model(&format!("{LONE} --disk gp3 --nodes 3 --rtt-us 20000"));
    check(&replicated, "/p50_ms", 21.0..21.6);
}

#[test]
fn a_record_in_a_stream_takes_one_round_trip() {
    let line = "--shards 2,1,3 --rtt-us 20000 --partitions 3 --clients 3 --rate 500";
    let report = model(line);
    check(&report, "/p50_ms", 20.0..21.0);
    check(&report, "/p99_ms", 20.0..22.0);
    let mutant = crate::mutant::Mutant::Replica(replica::mutants::Mutant::FrameAwaitsReport);
    let report = crate::mutant::with(&[mutant], || model(line));
    check(&report, "/p99_ms", 30.0..100.0);
}

#[test]
fn a_replica_that_is_rebuilt_fills_the_link_and_barely_delays_a_small_partition() {
    let line = "--shards 1,1 --partitions 1 --clients 1 --record-size 1000 --link-mbit 2000 --seconds 0.15 --rebuild-mib 40";
    let report = model(line);
    check(&report, "/p99_ms", 0.4..2.4);
    check(&report, "/percent_rebuilt", 70.0..95.0);
    let mutant = crate::mutant::Mutant::Replica(replica::mutants::Mutant::CatchUpNotLimited);
    check(
        &crate::mutant::with(&[mutant], || model(line)),
        "/p99_ms",
        5.0..100.0,
    );
}

#[test]
fn a_disk_keeps_to_its_operations_and_a_flush_counts_as_one() {
    for (disk, rate) in [("gp3", 195.0..205.0), ("cgroup", 95.0..105.0)] {
        let report = model(&format!("{LONE} --disk {disk} --disk-iops 200"));
        check(&report, "/nodes/0/disk_operations_per_second", 195.0..205.0);
        check(&report, "/per_second", rate);
    }
}

#[test]
fn disks_and_links_keep_to_their_bandwidth() {
    let bulk = format!("{LONE} --in-flight 4 --record-size 20000 --seconds 2");
    let disk = model(&format!("{bulk} --disk-mib 8"));
    check(&disk, "/nodes/0/mib_written_per_second", 7.0..9.0);
    let link = model(&format!("{bulk} --link-mbit 16"));
    check(&link, "/mib_per_second", 1.85..1.92);
    let far = "--in-flight 64 --client-rtt-us 50000 --tcp-window-kib 100";
    check(
        &model(&format!("{bulk} {far}")),
        "/mib_per_second",
        1.85..2.0,
    );
}

#[test]
fn a_stated_bandwidth_holds_with_many_shards() {
    use storage::mutants::Mutant::{JournalNotCharged, LongQueueExceedsLimit};

    let line = "--shards 8 --partitions 32 --clients 32 --in-flight 1 --rate max --record-size 25000 \
        --set journal.max.bytes=4MiB --set disk.max.bytes.per.second=4MiB \
        --set direct.write.trials.enable=false --warm-up 20 --seconds 20";
    let written = "/nodes/0/mib_written_per_second";
    check(&model(line), written, 3.0..5.0);
    for (mutant, time) in [
        (JournalNotCharged, ""),
        (LongQueueExceedsLimit, "--warm-up 1 --seconds 1"),
    ] {
        let mutant = crate::mutant::Mutant::Storage(mutant);
        let report = crate::mutant::with(&[mutant], || model(&format!("{line} {time}")));
        check(&report, written, 6.0..1_000.0);
    }
}

#[test]
fn a_pausing_host_raises_the_tail_only_above_its_rate() {
    let host = "--shards 1 --partitions 1 --disk pausing --set disk.max.syncs.per.second=0";
    check(&model(&format!("{host} --rate 1000")), "/p99_ms", 0.3..0.6);
    check(&model(&format!("{host} --rate 3000")), "/p99_ms", 8.0..11.0);
}

#[test]
fn an_overload_is_reported_and_its_queue_counts_as_latency() {
    let report = model(&format!("{LONE} --disk slow --rate 1000"));
    assert_eq!(report["overloaded"], true);
    check(&report, "/p99_ms", 550.0..700.0);
}

#[test]
fn a_run_with_unequal_nodes_repeats_exactly_and_accounts_for_every_replica() {
    let line = "--shards 3,1,2 --partitions 6 --clients 3 --consumers 2 --rate 200 --kill";
    let report = model(line);
    assert_eq!(report, model(line));
    assert_eq!(report["overloaded"], false);
    for (node, count) in [3, 1, 2].into_iter().enumerate() {
        let shards = report["nodes"][node]["shards"].as_array().unwrap();
        assert_eq!(shards.len(), count);
        for (key, total) in [
            ("replicas", 6.0),
            ("leaders", 2.0),
            ("percent_of_polls", 100.0),
        ] {
            let sum: f64 = shards.iter().map(|it| it[key].as_f64().unwrap()).sum();
            assert!((sum - total).abs() < 0.001, "{key} in {report:#}");
        }
    }
    let rate = report["per_second"].as_f64().unwrap();
    check(
        &report,
        "/records_consumed_per_second",
        rate - 5.0..rate + 5.0,
    );
    check(&report, "/seconds_to_start_after_a_kill", 0.001..10.0);
}

#[test]
fn a_fetch_from_many_shards_spawns_no_task_on_each() {
    let load = "--load openmessaging --keyed --clients 1 --linger-ms 20 --consumers 1";
    let report = model(&format!("{load} --shards 16 --partitions 16"));
    let requests = report["work"]["client_requests"].as_f64().unwrap();
    check(
        &report,
        "/work/requests_between_shards",
        requests * 5.0..2.0,
    );
    check(&report, "/work/task_spawns", 0.0..requests);
}

#[test]
fn a_run_without_valid_figures_fails_with_the_reason() {
    for (line, reason) in [
        ("--set no.such.key=1", "no.such.key"),
        ("--record-size 2000000", "MESSAGE_TOO_LARGE"),
        ("--client-rtt-us 2000000", "nothing was acknowledged"),
    ] {
        let error = try_model(&format!("{LONE} {line}")).unwrap_err();
        assert!(error.to_string().contains(reason), "{line}: {error}");
    }
}

/// Returns the largest burst of an even load on an NVMe disk or a cloud volume.
fn burst_mib(disk: &str, shards: u16) -> f64 {
    let line = format!(
        "--disk {disk} --shards {shards} --load openmessaging --rate 25000 --partitions 16 --clients 1 --warm-up 0.5 --seconds 0.6"
    );
    let burst = &model(&line)["nodes"][0]["mib_in_the_largest_burst"];
    burst.as_f64().unwrap()
}

#[test]
fn an_even_load_causes_no_burst_of_writes() {
    let mutant = crate::mutant::Mutant::Storage(storage::mutants::Mutant::LazyWorkNotPaced);
    for (disk, shards) in [("nvme", 2), ("gp3", 8)] {
        let paced = burst_mib(disk, shards);
        let unpaced = crate::mutant::with(&[mutant], || burst_mib(disk, shards));
        assert!(
            paced < 1.5 && unpaced > 1.5 * paced,
            "{disk}: {paced} against {unpaced}"
        );
    }
}
