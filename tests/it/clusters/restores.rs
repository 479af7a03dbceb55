//! Tests in which a node's data directory is replaced by an older copy.

use std::path::Path;

use serde_json::json;
use types::{ErrorCode, TimestampMs};
use wire::messages::{list_offsets, offset_commit};

use crate::missing_files::folder;
use crate::replication::{caller, code, create, list_offset, record, start};
use crate::support::nodes::Nodes;
use crate::support::scratch::copy_directory;
use crate::support::transactions::{GROUP, PROTOCOLS, Producer, TOPIC, call};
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

fn addresses(nodes: &Nodes) -> Vec<std::net::SocketAddr> {
    (1..=3).map(|id| nodes.client_port(id).address()).collect()
}

/// Stops some nodes, does something with each one's data directory and backup, and starts them.
fn with_stopped(nodes: &mut Nodes, ids: &[usize], work: impl Fn(&Path, &Path)) {
    for &id in ids {
        nodes.stop(id);
        work(&nodes.data(id), &nodes.data(id).with_extension("backup"));
    }
    for &id in ids {
        nodes.spawn(id, &[]);
    }
    for &id in ids {
        nodes.await_log(id, " ready");
    }
    nodes.await_health();
}

fn put_back(data: &Path, backup: &Path) {
    std::fs::remove_dir_all(data).unwrap();
    copy_directory(backup, data);
}

fn commit(nodes: &Nodes, committed_offset: i64) {
    let request = offset_commit::Request {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![offset_commit::Partition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let code = |it: &offset_commit::Response| it.topics[0].partitions[0].error_code;
    call(&addresses(nodes), &request, 7, code).unwrap();
}

#[test]
fn a_group_skips_no_record_after_a_sole_replica_is_restored() {
    let mut nodes = Nodes::start("restores-offsets", 3);
    nodes.await_health();
    create(&nodes, TOPIC, &[2]);
    let mut client = Producer::start(&addresses(&nodes), "job", PROTOCOLS[0]);
    let produce = |nodes: &Nodes| nodes.run_ok(&format!("produce {TOPIC}"), b"a\nb\nc\n");
    with_stopped(&mut nodes, &[2], copy_directory);
    produce(&nodes);
    commit(&nodes, 3);
    with_stopped(&mut nodes, &[2], put_back);
    assert_eq!(client.stable_offset(), Ok(1));
    produce(&nodes);
    assert_eq!(client.stable_offset(), Ok(1));
    commit(&nodes, 100);
    with_stopped(&mut nodes, &[2], |_, _| ());
    assert_eq!(client.stable_offset(), Ok(100));
    // The other nodes have kept the coordinator's state.
    client.send(0, "later").unwrap();
    client.commit().unwrap();
}

#[test]
fn a_transaction_that_runs_through_the_restore_of_a_cluster_does_not_commit() {
    let mut nodes = Nodes::start("restores-whole", 3);
    nodes.await_health();
    create(&nodes, TOPIC, &[1, 2, 3]);
    let all = addresses(&nodes);
    let start = |protocol| Producer::start(&all, &format!("{protocol:?}"), protocol);
    let mut producers = PROTOCOLS.map(start);
    with_stopped(&mut nodes, &[1, 2, 3], copy_directory);
    for producer in &mut producers {
        producer.send(0, "lost").unwrap();
    }
    with_stopped(&mut nodes, &[1, 2, 3], put_back);
    for mut producer in producers {
        assert!(producer.send_offset(1).is_err());
        assert_eq!(producer.commit(), Err(ErrorCode::ProducerFenced));
        let mut new = start(producer.protocol);
        new.send(0, "new").unwrap();
        new.commit().unwrap();
    }
}
