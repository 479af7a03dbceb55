//! Tests of `neighbours`.

use std::process::Output;

use serde_json::{Value, json};

use crate::broker::Cluster;
use crate::{TempDir, assert_has_result, bench, number};

fn neighbours(cluster: &Cluster, only: &str, flags: &[&str]) -> (Output, Value) {
    let dir = TempDir::new(&format!("neighbours-{only}"));
    let address = cluster.address(0);
    let words =
        format!("neighbours -b {address} --only {only} --seconds 1 --pairs 1 --scale 0.01 --json");
    let words: Vec<_> = words.split(' ').chain(flags.iter().copied()).collect();
    let output = cluster.serve(|| bench(&dir, &words));
    let result = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(cluster.topic_count(), 0);
    (output, result)
}

#[test]
fn a_neighbour_does_its_scaled_work_after_a_run_alone() {
    let (output, result) = neighbours(&Cluster::new(1), "topic-deletion", &[]);
    assert_has_result(&output);
    let pair = &result["neighbours"]["topic-deletion"]["pairs"][0];
    assert_eq!(pair["alone"]["work"], json!(0.0));
    assert_eq!(pair["beside"]["work"], json!(5.0));
    assert_eq!(number(pair, "/beside/api_versions/count"), 500);
    assert_eq!(number(&result, "/verification/checked"), 2000);
    assert_eq!(result["longest_turn_us"], Value::Null);
}

#[test]
fn a_neighbour_without_work_is_not_measured() {
    let flags = ["--scrub-command", "echo 7"];
    let (output, result) = neighbours(&Cluster::new(1), "scrubber,replica-rebuild", &flags);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(result["neighbours"], json!({}));
    assert_eq!(
        result["not_measured"],
        json!({"scrubber": "it did no work", "replica-rebuild": "it needs two brokers"})
    );
}
