//! The lag of a group whose partitions are on other nodes than its coordinator.

use crate::support::admin::{RECORDS_FAMILY, SECONDS_FAMILY, get};
use crate::support::nodes::Nodes;

#[test]
fn lag_is_reported_for_partitions_on_other_nodes() {
    let mut nodes = Nodes::reserve("cluster-lag", 3);
    for id in 1..=3 {
        nodes.spawn(id, &["admin.listen=127.0.0.1:0".to_owned()]);
    }
    for id in 1..=3 {
        nodes.await_log(id, " ready");
    }
    // Each node has one of the partitions, and one node coordinates the group.
    nodes.run_ok("topic create spread -p 3 -r 1", b"");
    for partition in 0..3 {
        nodes.run_ok(&format!("produce spread -p {partition}"), b"a\nb\n");
    }
    nodes.run_ok(
        "group reset readers --topic spread --to-offset 1 --execute",
        b"",
    );
    let reported = nodes.run_ok("cluster describe -o json", b"");
    let reported: serde_json::Value = serde_json::from_str(&reported).unwrap();
    let brokers = reported["brokers"].as_array().unwrap();
    let pages = brokers.iter().map(|broker| {
        let address = broker["admin_address"].as_str().unwrap();
        get(address.parse().unwrap(), "/metrics").1
    });
    let pages: String = pages.collect();
    let rows = |family: &str| {
        let start = format!("{family}{{group=\"readers\",topic=\"spread\",partition=");
        let lines = pages.lines();
        let rows = lines.filter_map(|line| line.strip_prefix(&start)?.split_once("} "));
        let mut rows: Vec<(String, f64)> = rows
            .map(|(partition, value)| (partition.to_owned(), value.parse().unwrap()))
            .collect();
        rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        rows
    };
    let partitions = ["\"0\"", "\"1\"", "\"2\""];
    let records = partitions.map(|partition| (partition.to_owned(), 1.0));
    assert_eq!(rows(RECORDS_FAMILY), records);
    let seconds = rows(SECONDS_FAMILY);
    assert!(
        seconds
            .iter()
            .map(|(partition, _)| partition)
            .eq(partitions),
        "{seconds:?}"
    );
    // The records were produced a moment ago.
    let are_new = seconds.iter().all(|(_, age)| (0.0..600.0).contains(age));
    assert!(are_new, "{seconds:?}");
}
