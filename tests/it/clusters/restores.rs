//! Tests in which a node's data directory is replaced by an older copy.

use serde_json::json;
use types::TimestampMs;
use wire::messages::list_offsets;

use crate::missing_files::folder;
use crate::replication::{caller, code, create, list_offset, record, start};
use crate::support::nodes::Nodes;
use crate::support::scratch::copy_directory;
use crate::support::{equal, such_that, wait_for};

/// Copies node 2's data, and then has node 1 acknowledge a second record. Kills all nodes, restores
/// the copy on node 2, and restarts all but node 1.
fn restore(name: &str, suspend: impl Fn(&mut Nodes), resume: impl Fn(&mut Nodes)) -> Nodes {
    let mut nodes = start(name, &[1, 2], "min.insync.replicas=2");
    let (data, copy) = (nodes.data(2), nodes.data(2).with_extension("copy"));
    suspend(&mut nodes);
    copy_directory(&data, &copy);
    resume(&mut nodes);
    nodes.await_health();
    assert_eq!(code(&caller(&nodes, 1).call(&record(-1, 30_000), 9)), None);

    (1..=3).for_each(|id| nodes.kill(id));
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    nodes.spawn(3, &[]);
    nodes.spawn(2, &[]);
    nodes
}

fn assert_complete_with_node_1(mut nodes: Nodes) {
    nodes.spawn(1, &[]);
    nodes.await_health();
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, "first\nvalue\n");
}

#[test]
fn restoring_a_copy_of_a_running_node_loses_no_record() {
    let (pause, resume) = (
        |nodes: &mut Nodes| nodes.signal(2, "-STOP"),
        |nodes: &mut Nodes| nodes.signal(2, "-CONT"),
    );
    let mut nodes = restore("restores-running", pause, resume);
    nodes.await_log(2, " ready");
    nodes.await_partition("t", |it| it["leader"] != 1);
    assert_eq!(nodes.partition("t")["leader"], json!(null));
    // A clean shutdown does not make the copy trustworthy.
    nodes.stop(2);
    nodes.spawn(2, &[]);
    nodes.await_log(2, " ready");
    assert_eq!(nodes.partition("t")["leader"], json!(null));
    assert_complete_with_node_1(nodes);
}

#[test]
fn restoring_a_copy_of_a_stopped_node_loses_no_record() {
    let start = |nodes: &mut Nodes| {
        nodes.spawn(2, &[]);
        nodes.await_log(2, " ready");
        // The other two are a majority, so only a later change proves that node 3 knows this run.
        create(nodes, "later", &[3]);
    };
    let nodes = restore("restores-stopped", |nodes| nodes.stop(2), start);
    // Node 3 has seen a later run of node 2, so the two do not even elect a controller.
    nodes.await_log(3, "its data directory is an older copy");
    assert_complete_with_node_1(nodes);
}

#[test]
fn after_a_crash_of_all_nodes_any_two_of_three_elect_a_leader() {
    let nodes = start("restores-two", &[1, 2, 3], "min.insync.replicas=1");
    assert_two_suffice_after_a_crash(nodes, 1);
}

#[test]
fn two_logs_suffice_again_once_an_unsynced_topic_has_synced_a_record() {
    let nodes = start("restores-synced", &[1, 2, 3], "durability=os");
    nodes.run_ok("config set --topic t durability=group", b"");
    // A later change proves that every node has the config.
    create(&nodes, "later", &[1, 2, 3]);
    nodes.run_ok("produce t", b"second\n");
    assert_two_suffice_after_a_crash(nodes, 2);
}

fn assert_two_suffice_after_a_crash(mut nodes: Nodes, end: i64) {
    // Pause all nodes first, so that none is fenced while the others still run.
    (1..=3).for_each(|id| nodes.signal(id, "-STOP"));
    (1..=3).for_each(|id| nodes.kill(id));
    (2..=3).for_each(|id| nodes.spawn(id, &[]));
    (2..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    wait_for("a node to lead with all records", || {
        let ends = [2, 3].map(|id| list_offset(&nodes, id, list_offsets::LATEST, 7));
        such_that(ends, |it| it.contains(&(0, end)))
    });
}

#[test]
fn the_only_in_sync_replica_leads_again_after_a_crash_while_the_other_is_down() {
    let mut nodes = start("restores-sole", &[1, 2], "min.insync.replicas=1");
    nodes.kill(2);
    assert_eq!(code(&caller(&nodes, 1).call(&record(-1, 30_000), 9)), None);
    let recorded = nodes.data(1).join("sole-leaders");
    wait_for("the leader to record it", || recorded.exists());
    nodes.kill(1);
    nodes.spawn(1, &[]);
    nodes.await_log(1, " ready");
    wait_for("it to lead with both records", || {
        equal(&list_offset(&nodes, 1, list_offsets::LATEST, 7), &(0, 2))
    });
}

#[test]
fn a_follower_with_another_batch_in_the_same_epoch_copies_the_leaders() {
    // With this durability, the outcome does not depend on the follower's stored high watermark.
    let setting = "durability=os";
    let mut nodes = start("restores-forked", &[1, 2], setting);
    nodes.await_health();
    nodes.stop(2);
    let segment = folder(&nodes.data(2)).join("00000000000000000000.log");
    let original = std::fs::read(&segment).unwrap();
    let size = record::BatchHeader::read(&original).unwrap().total_size();
    let mut forked = original.clone();
    record::stamp_max_timestamp(&mut forked[..size], TimestampMs(1));
    std::fs::write(&segment, forked).unwrap();
    nodes.spawn(2, &[setting.to_owned()]);
    nodes.await_log(2, "backed up records before truncating them");
    nodes.await_health();
    nodes.stop(2);
    assert_eq!(std::fs::read(&segment).unwrap()[..size], original[..size]);
}
