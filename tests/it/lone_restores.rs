//! A standalone node whose metadata is rolled back, while its clients keep running.

use std::fs;
use std::path::{Path, PathBuf};

use types::ErrorCode;
use wire::messages as m;

use crate::support::librdkafka::{self, read_partition};
use crate::support::requests::{await_coordinators, call_latest, commit, create_topic, metadata};
use crate::support::scratch::copy_directory;
use crate::support::transactions::{GROUP, PROTOCOLS, Producer, TOPIC};
use crate::support::{Caller, Node, Port, Scratch};

/// A node with the topic, which keeps its port across restarts.
struct Fixture {
    port: Port,
    scratch: Scratch,
}

impl Fixture {
    fn start(name: &str) -> (Self, Node) {
        let fixture = Self {
            port: Port::reserve(),
            scratch: Scratch::new(name),
        };
        let node = fixture.restart();
        create_topic(&mut Caller::new(node.address(), "admin"), TOPIC, 2);
        (fixture, node)
    }

    fn data(&self) -> PathBuf {
        self.scratch.path().join("data")
    }

    fn restart(&self) -> Node {
        let node = Node::dev(&self.data()).port(&self.port);
        let node = node.set("transaction.state.log.num.partitions=1");
        node.set("offsets.topic.num.partitions=1").start()
    }

    fn back_up(&self, node: Node) -> Node {
        assert!(node.terminate().0.success());
        copy_directory(&self.data(), &self.scratch.path().join("backup"));
        self.restart()
    }

    /// Restores a part of the data directory, or all of it if `part` is empty.
    fn restore(&self, node: Node, part: &str) -> Node {
        node.kill();
        let target = self.data().join(part);
        fs::remove_dir_all(&target).unwrap();
        copy_directory(&self.scratch.path().join("backup").join(part), &target);
        self.restart()
    }
}

fn new_producer_id(node: &Node) -> i64 {
    let response = call_latest(node, &m::init_producer_id::Request::default());
    assert_eq!(response.error_code, 0);
    response.producer_id
}

/// Writes one record with a new idempotent producer.
fn write(node: &Node, value: &str) {
    let producer = librdkafka::Producer::new(&node.bootstrap(), &[("enable.idempotence", "true")]);
    producer.send(TOPIC, 0, 0, value.as_bytes());
    assert!(producer.flush().iter().all(|it| it.position.is_some()));
}

fn values(node: &Node) -> Vec<String> {
    let records = read_partition(&node.bootstrap(), TOPIC, 0).into_iter();
    records
        .map(|it| String::from_utf8(it.value).unwrap())
        .collect()
}

fn leader_epoch(node: &Node) -> i32 {
    call_latest(node, &metadata(TOPIC, false)).topics[0].partitions[0].leader_epoch
}

fn garble_last_block(log: &Path) {
    let mut bytes = fs::read(log).unwrap();
    let last = bytes.iter().rposition(|&byte| byte != 0).unwrap();
    bytes[last - last % 4096..][..4096].fill(0xa5);
    fs::write(log, bytes).unwrap();
}

#[test]
fn a_backup_that_is_restored_again_and_again_repeats_no_producer_id() {
    let (fixture, node) = Fixture::start("restored_ids");
    let mut ids = vec![new_producer_id(&node)];
    let mut node = fixture.back_up(node);
    for _ in 0..3 {
        let id = new_producer_id(&node);
        assert!(!ids.contains(&id), "{id} is among {ids:?}");
        ids.push(id);
        node = fixture.restore(node, "");
    }
}

#[test]
fn records_are_stored_after_only_the_metadata_is_restored() {
    let (fixture, node) = Fixture::start("restored_metadata");
    let node = fixture.back_up(node);
    write(&node, "before");
    let before = leader_epoch(&node);
    let node = fixture.restore(node, "metadata");
    write(&node, "after");
    assert_eq!(values(&node), ["before", "after"]);
    assert!(leader_epoch(&node) > before);
}

#[test]
fn a_restored_coordinator_gives_no_two_instances_the_same_identity() {
    for protocol in PROTOCOLS {
        let (fixture, node) = Fixture::start("restored_coordinator");
        let start = || Producer::start(&[fixture.port.address()], "job", protocol);
        start();
        let node = fixture.back_up(node);
        let mut running = start();
        let _node = fixture.restore(node, "");
        let mut new = start();
        assert!(running.send(0, "fenced").is_err());
        new.send(0, "new").unwrap();
        new.commit().unwrap();
        assert_eq!(new.settled(0), ["new"]);
    }
}

#[test]
fn a_transaction_that_runs_through_a_restore_does_not_commit() {
    for protocol in PROTOCOLS {
        let (fixture, node) = Fixture::start("restored_transaction");
        let start = |name| Producer::start(&[fixture.port.address()], name, protocol);
        let (mut idle, mut open) = (start("idle"), start("open"));
        open.send(0, "backed up").unwrap();
        let node = fixture.back_up(node);
        idle.send(0, "lost").unwrap();
        open.send(0, "lost").unwrap();
        let node = fixture.restore(node, "");
        // A second start does not look like a restore.
        node.kill();
        let _node = fixture.restart();
        assert!(idle.send(1, "half").is_err());
        for mut producer in [idle, open] {
            assert_eq!(producer.commit(), Err(ErrorCode::ProducerFenced));
        }
        let mut new = start("idle");
        new.send(0, "new").unwrap();
        new.commit().unwrap();
        assert_eq!(new.settled(0), ["new"]);
    }
}

#[test]
fn an_operator_can_mark_the_snapshot_of_a_volume_as_restored() {
    let (fixture, node) = Fixture::start("marked_snapshot");
    let mut producer = Producer::start(&[fixture.port.address()], "job", PROTOCOLS[0]);
    write(&node, "kept");
    let mut caller = Caller::new(node.address(), "admin");
    await_coordinators(&mut caller);
    commit(&mut caller, GROUP, TOPIC, 0, 5);
    node.kill();
    let node = fixture.restart();
    assert_eq!(producer.stable_offset(), Ok(5));
    producer.send(1, "open").unwrap();
    node.kill();
    fs::write(fixture.data().join("origin"), b"").unwrap();
    let _node = fixture.restart();
    assert_eq!(producer.stable_offset(), Ok(1));
    assert_eq!(producer.commit(), Err(ErrorCode::ProducerFenced));
}

#[test]
fn a_garbled_last_block_of_the_metadata_log_undoes_nothing() {
    let (fixture, node) = Fixture::start("garbled_metadata");
    write(&node, "before");
    create_topic(&mut Caller::new(node.address(), "admin"), "newest", 1);
    node.kill();
    garble_last_block(&fixture.data().join("metadata/log-00000000000000000000"));
    let node = fixture.restart();
    assert_eq!(
        call_latest(&node, &metadata("newest", false)).topics[0].error_code,
        0
    );
    write(&node, "after");
    assert_eq!(values(&node), ["before", "after"]);
}
