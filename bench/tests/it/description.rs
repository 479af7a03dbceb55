//! Results state what was really measured.

use serde_json::json;

use crate::broker::{Cluster, Fault};
use crate::{TempDir, assert_has_result, number, results};

const WORKLOAD: &str = "rate = 50\nwarm-up = 0\nduration = 1\n";

#[test]
fn a_result_has_the_shape_of_an_existing_topic() {
    let dir = TempDir::new("existing");
    let keys = "replication-factor = 3\ntopic-config = { durability = \"group\" }\n";
    let file = dir.write("w.toml", &format!("{WORKLOAD}{keys}"));
    let cluster = Cluster::new(1);
    cluster.configure("riverrun.version", "0.6.0");
    let common = format!("--topic orders --json -b {}", cluster.address(0));
    let [produced, ran] = cluster.serve(|| {
        let produce = "produce --bytes 1 --partitions 6 --topic-config durability=os";
        [produce, &format!("run {file} --slip-max 1m")]
            .map(|it| results(&dir, &format!("{it} {common}")).1)
    });
    let topic = json!({
        "name": "orders",
        "partitions": 6,
        "replication_factor": 1,
        "durability": "unsynced",
        "configs": {"durability": "os"},
    });
    assert_eq!([&produced[0]["topic"], &ran[0]["topic"]], [&topic; 2]);
    let workload = &ran[0]["workload"];
    assert_eq!(
        [&workload["partitions"], &workload["replication_factor"]],
        [6, 1]
    );
    assert_eq!(workload["topic_config"]["durability"], "os");
    assert_eq!(
        ran[0]["notes"][0],
        "the topic orders has partitions 6, not 1"
    );
    assert_eq!(ran[0]["notes"].as_array().unwrap().len(), 3);
}

#[test]
fn the_data_rate_counts_only_values() {
    let dir = TempDir::new("payload");
    let file = dir.write("w.toml", WORKLOAD);
    let cluster = Cluster::new(1);
    let command = format!("run {file} --json -b {}", cluster.address(0));
    let result = &cluster.serve(|| results(&dir, &command)).1[0];
    assert_eq!(number(result, "/payload_bytes"), 50 * 100);
    assert_eq!(number(result, "/bytes"), 50 * 170);
    let per_record = |field: &str| {
        result[field].as_f64().unwrap() * 1_048_576.0
            / result["records_per_second"].as_f64().unwrap()
    };
    assert!((per_record("mib_per_second") - 100.0).abs() < 1e-6);
    assert!((per_record("wire_mib_per_second") - 170.0).abs() < 1e-6);
}

#[test]
fn two_clusters_of_the_same_software_have_different_names() {
    let dir = TempDir::new("names");
    let file = dir.write("w.toml", WORKLOAD);
    let cluster = Cluster::new(2);
    let addresses = [0, 1].map(|it| cluster.address(it));
    let command = format!(
        "run {file} --json -b {} --peer {}",
        addresses[0], addresses[1]
    );
    let (output, both) = cluster.serve(|| results(&dir, &command));
    assert_has_result(&output);
    for (side, address) in addresses.iter().enumerate() {
        assert_eq!(
            both[side]["label"],
            format!("Kafka-compatible broker at {address}, w")
        );
    }
}

#[test]
fn only_the_peer_uses_its_client_properties() {
    let dir = TempDir::new("logins");
    let file = dir.write("w.toml", WORKLOAD);
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=\"u\" password=\"p\";\n";
    let login = dir.write("login", login);
    let cluster = Cluster::new(1);
    let address = cluster.address(0);
    let sides = format!("-b {address} --label a --peer {address} --peer-label b");
    let command = format!("run {file} --json {sides} --peer-command-config {login}");
    let (output, ran) = cluster.serve(|| results(&dir, &command));
    // The mock has no logins, so the peer fails after the first run has succeeded.
    assert_eq!(
        (output.status.code(), ran.len()),
        (Some(1), 1),
        "{output:?}"
    );
    assert!(
        String::from_utf8(output.stderr)
            .unwrap()
            .to_lowercase()
            .contains("sasl")
    );
}

#[test]
fn a_load_that_ends_within_its_warm_up_has_no_result() {
    let dir = TempDir::new("nothing");
    let cluster = Cluster::new(1);
    let command = format!(
        "produce --bytes 1 --warm-up 600 --json -b {}",
        cluster.address(0)
    );
    let (output, printed) = cluster.serve(|| results(&dir, &command));
    assert_eq!(
        (output.status.code(), printed.len()),
        (Some(1), 0),
        "{output:?}"
    );
}

#[test]
fn without_acknowledgements_the_consumers_latency_decides_the_highest_rate() {
    let dir = TempDir::new("no-acks");
    let keys = "rate = 50\nacks = 0\nwarm-up = 0\nduration = 1\n";
    let files = [
        ("alone.toml", keys),
        ("read.toml", &format!("{keys}subscriptions = 1\n")),
    ];
    let files = files.map(|(name, text)| dir.write(name, text));
    let cluster = Cluster::new(1);
    // This ends the search at its second rate.
    cluster.fail_after(60, Fault::Repeat);
    let search = |it| {
        results(
            &dir,
            &format!("max-rate {it} --p99 60s --json -b {}", cluster.address(0)),
        )
    };
    let [alone, read] = cluster.serve(|| files.map(search));
    assert!(
        String::from_utf8(alone.0.stderr)
            .unwrap()
            .contains("acks = 0")
    );
    assert_eq!(number(&read.1[0], "/rate_per_second"), 50);
}

#[test]
fn a_missed_requirement_has_its_own_exit_code() {
    let dir = TempDir::new("require");
    let file = dir.write(
        "w.toml",
        &format!("{WORKLOAD}require = [\"records == 50\"]\n"),
    );
    let cluster = Cluster::new(1);
    let command = format!("run {file} --json -b {} --require", cluster.address(0));
    let run = |it| results(&dir, &format!("{command} {it}"));
    let [met, missed] = cluster.serve(|| ["latency.p50<1m", "latency.p50<1us"].map(run));
    assert_has_result(&met.0);
    assert_eq!(missed.0.status.code(), Some(4), "{:?}", missed.0);
    let requirements = &missed.1[0]["requirements"];
    assert_eq!(
        [&requirements[0]["met"], &requirements[1]["met"]],
        [true, false]
    );
}

#[test]
fn a_built_in_workload_takes_its_keys_from_options() {
    let dir = TempDir::new("built-in");
    let cluster = Cluster::new(1);
    let options = "--rate 20 --duration 1s --warm-up 0s --record-size 1KiB --partitions 3 --acks 1";
    let command = format!("run latency {options} --json -b {}", cluster.address(0));
    let result = &cluster.serve(|| results(&dir, &command)).1[0];
    let fields = ["/payload_bytes", "/topic/partitions", "/end_to_end/count"];
    assert_eq!(fields.map(|it| number(result, it)), [20 * 1024, 3, 20]);
}

#[test]
fn a_fixed_number_of_records_has_the_duration_of_its_schedule() {
    let dir = TempDir::new("schedule");
    let cluster = Cluster::new(1);
    let command = format!(
        "producer-perf --topic t --num-records 11 --throughput 10 --record-size 100 --json \
         --bootstrap-server {} --producer-props acks=1",
        cluster.address(0)
    );
    let result = &cluster.serve(|| results(&dir, &command)).1[0];
    assert_eq!(number(result, "/workload/duration"), 2);
    assert_eq!(result["schedule_s"].to_string(), "1.1");
}
