//! Faults that leave the records intact, and that a result must still report.

use std::sync::atomic::{AtomicBool, Ordering};

use client::blocking::{self, ClusterOptions, Observer, Peer, Retries};
use client::connection::ClientResponse;
use serde_json::Value;
use wire::api::ApiKey;
use wire::messages::{fetch, list_offsets};

use crate::broker::{Cluster, Fault};
use crate::proxy::rewrite;
use crate::{TempDir, assert_has_result, results};

const LOAD: &str = "latency --rate 50 --warm-up 0 --duration 1";

fn run<const N: usize>(name: &str, cluster: &Cluster, commands: [&str; N]) -> [Value; N] {
    let dir = TempDir::new(name);
    let call = |it| results(&dir, &format!("{it} --json -b {}", cluster.address(0)));
    cluster
        .serve(|| commands.map(call))
        .map(|(output, mut printed)| {
            assert_has_result(&output);
            printed.remove(0)
        })
}

fn has(result: &Value, kind: &str) -> bool {
    let findings = result["findings"].as_array().unwrap();
    findings.iter().any(|it| it["kind"] == kind)
}

#[test]
fn consumers_that_starve_only_under_load_have_not_kept_up() {
    let cluster = Cluster::new(1);
    let mut produced = 0;
    cluster.proxy(move |header, _, frame| match header.key {
        ApiKey::Produce => produced += 1,
        ApiKey::Fetch if (10..150).contains(&produced) => {
            rewrite(header, frame, |it: &mut fetch::Response| {
                it.responses[0].partitions[0].records = None;
            });
        }
        _ => {}
    });
    let [result] = run(
        "starved",
        &cluster,
        ["run latency --rate 50 --warm-up 0 --duration 3"],
    );
    // On a busy machine, the records may queue before they are acknowledged.
    assert!(
        has(&result, "consumer_backlog") || has(&result, "producer_queue"),
        "{result}"
    );
}

#[test]
fn without_acknowledgements_a_run_lasts_until_its_records_are_stored() {
    let cluster = Cluster::new(1);
    let mut stored = 0_i64;
    // Each request for offsets finds one more record, and the tool pauses between them.
    cluster.proxy(move |header, _, frame| {
        if header.key == ApiKey::ListOffsets {
            stored += 1;
            rewrite(header, frame, |it: &mut list_offsets::Response| {
                let offset = &mut it.topics[0].partitions[0].offset;
                *offset = stored.min(*offset);
            });
        }
    });
    let [result] = run(
        "stored",
        &cluster,
        [&format!("run {LOAD} --acks 0 --subscriptions 0")],
    );
    assert!(has(&result, "producer_queue"), "{result}");
}

#[test]
fn a_throttled_fetch_counts_in_a_measurement_and_a_retry_in_a_read_back() {
    let cluster = Cluster::new(1);
    cluster.drop_fetches(2);
    cluster.configure("durability", "os");
    cluster.proxy(|header, _, frame| {
        if header.key == ApiKey::Fetch {
            rewrite(header, frame, |it: &mut fetch::Response| {
                it.throttle_time_ms = 7;
            });
        }
    });
    let [produced, fetched] = run(
        "throttled",
        &cluster,
        ["produce --bytes 1KiB --topic t", "fetch --topic t"],
    );
    assert!(
        has(&produced, "read_back_retries") && !has(&produced, "throttled"),
        "{produced}"
    );
    assert!(has(&fetched, "throttled"), "{fetched}");
    assert_eq!(fetched["cluster"]["name"], "Kafka-compatible broker");
}

#[test]
fn a_comparison_reports_the_faults_of_its_warm_up() {
    let cluster = Cluster::new(1);
    cluster.fail_after(5, Fault::Disconnect);
    let command = format!(
        "versus {LOAD} --producers 5 --pairs 1 --peer {}",
        cluster.address(0)
    );
    let [result] = run("warm-up", &cluster, [&command]);
    let findings = result["findings"].to_string();
    assert!(
        findings.contains("In the warm-up: 1 connections were closed"),
        "{findings}"
    );
}

#[test]
fn the_client_shows_its_responses_and_closed_connections_to_an_observer() {
    #[derive(Debug)]
    struct Seen([AtomicBool; 2]);
    impl Observer for Seen {
        fn on_response(&self, _: &ClientResponse) {
            self.0[0].store(true, Ordering::Relaxed);
        }

        fn on_disconnect(&self) {
            self.0[1].store(true, Ordering::Relaxed);
        }
    }
    static SEEN: Seen = Seen([const { AtomicBool::new(false) }; 2]);
    let cluster = Cluster::new(1);
    cluster.drop_fetches(1);
    let options = ClusterOptions {
        observer: Some(&SEEN),
        ..ClusterOptions::default()
    };
    let fetched = cluster.serve(|| {
        blocking::Cluster::connect(&[&cluster.address(0)], options)?
            .with_retries(Retries::Never, |it| {
                it.call(Peer::Any, &fetch::Request::default())
            })
    });
    assert!(fetched.is_err() && SEEN.0.iter().all(|it| it.load(Ordering::Relaxed)));
}
