//! Tiered topics in a cluster, with a directory as the store.

use serde_json::json;

use crate::support::Scratch;
use crate::support::tiered::{TOPIC, read, start, write};

#[test]
fn a_voter_without_a_store_starts_with_a_warning_and_a_fault() {
    let store = Scratch::new("tiered-voter-store");
    let (mut nodes, leader) = start("tiered-voter", 2, &store);
    let other = 3 - leader;
    nodes.stop(other);
    nodes.spawn(other, &["remote.log.storage.system.enable=true".to_owned()]);
    nodes.await_log(other, "remote.storage.url is not set");
    nodes.await_log(other, " ready");
    nodes.await_problem("tiered storage is disabled on this node");
}

#[test]
fn a_new_replica_serves_and_extends_the_tier() {
    let store = Scratch::new("tiered-move-store");
    let (nodes, leader) = start("tiered-move", 2, &store);
    write(nodes.client_port(leader).address(), &[10, 20]);

    let other = 3 - leader;
    nodes.run_ok(
        &format!("topic reassign {TOPIC} --brokers {other} --replication 1"),
        b"",
    );
    nodes.await_partition(TOPIC, |it| it["replicas"] == json!([other]));
    write(nodes.client_port(other).address(), &[30]);
    assert_eq!(read(&nodes.bootstrap()), [10, 20, 30]);
    let partition = nodes.partition(TOPIC);
    let offsets = ["first_offset", "first_local_offset", "next_tiered_offset"];
    assert_eq!(
        offsets.map(|it| partition[it].as_i64()),
        [0, 3, 3].map(Some)
    );
}
