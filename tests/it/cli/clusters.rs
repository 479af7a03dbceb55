//! Tests of `cluster describe` and `cluster health`.

use serde_json::json;

use crate::support::cli::Fixture;

#[test]
fn a_cluster_is_described_with_its_brokers_and_directories() {
    let fixture = Fixture::new("cli-cluster");
    fixture.produce("t", b"one\n");
    let described = fixture.json("cluster describe -o json");
    assert_eq!(described["controller"], 1);
    assert_eq!(described["brokers"][0]["id"], 1);
    assert_eq!(described["brokers"][0]["fenced"], false);
    let directory = &described["log_directories"][0];
    assert_eq!(directory["error"], json!(null));
    assert!(directory["logs"].as_u64() >= Some(1), "{directory}");
    let text = fixture.run_ok("cluster describe");
    let id = described["id"].as_str().expect("a cluster has an id");
    assert!(
        text.starts_with(&format!("cluster {id}, controller 1\n")),
        "{text}"
    );
    assert!(text.contains(&fixture.broker.bootstrap()), "{text}");
}

#[test]
fn a_cluster_is_healthy_if_every_partition_is_writable() {
    let fixture = Fixture::new("cli-health");
    fixture.run_ok("topic create t -p 2");
    let text = fixture.run_ok("cluster health");
    assert!(text.starts_with("healthy: 1 broker, "), "{text}");
    assert_eq!(fixture.json("cluster health -o json")["healthy"], true);

    // The effective minimum is capped at the replication factor, so the partition stays writable.
    fixture.run_ok("config set --topic t min.insync.replicas=2");
    assert_eq!(fixture.json("cluster health -o json")["healthy"], true);
}
