//! Share groups on tiered topics.

use std::net::SocketAddr;

use types::ErrorCode;
use wire::messages::share_acknowledge::{ACCEPT, RELEASE};

use crate::support::nodes::Nodes;
use crate::support::queues::{
    GROUP, Records, TOPIC, Worker, await_starts, create_group, interrupt, join, produce,
    tier_settings,
};
use crate::support::requests::{await_coordinators, metadata};
use crate::support::tiered;
use crate::support::{Caller, Scratch, such_that, wait_for};

/// A node with a small pool, a tiered topic, and a group that starts an hour ago.
struct TieredQueue {
    nodes: Nodes,
    store: Scratch,
    addresses: [SocketAddr; 1],
}

impl TieredQueue {
    fn new(name: &str, partitions: i32) -> Self {
        let nodes = Nodes::reserve(name, 1);
        let mut queue = Self {
            addresses: [nodes.client_port(1).address()],
            nodes,
            store: Scratch::new(&format!("{name}-store")),
        };
        queue.start();
        let configs = "-c remote.storage.enable=true -c retention.ms=-1";
        queue.run(&format!(
            "topic create jobs --partitions {partitions} {configs}"
        ));
        queue.run("config set --group workers share.auto.offset.reset=by_duration:PT1H");
        queue
    }

    fn start(&mut self) {
        let mut settings = tier_settings(&self.store);
        let own = [
            "default.replication.factor=1",
            "offsets.topic.replication.factor=1",
            "memory.max.bytes=128MiB",
        ];
        settings.extend(own.map(str::to_owned));
        self.nodes.spawn(1, &settings);
        self.nodes.await_log(1, " ready");
        await_coordinators(&mut Caller::new(self.addresses[0], "test"));
    }

    fn run(&self, command: &str) {
        self.nodes.run_ok(command, b"job\n");
    }

    /// Leaves the present records only in the store, and in no cache.
    fn evict(&mut self) {
        self.run("config set --topic jobs local.retention.ms=1");
        tiered::await_eviction(self.addresses[0], TOPIC);
        self.run("config unset --topic jobs local.retention.ms");
        self.nodes.stop(1);
        self.start();
    }
}

#[test]
fn a_group_starts_at_its_age_and_then_needs_no_finished_record() {
    let mut queue = TieredQueue::new("queue-age", 1);
    // These have timestamps from 2023.
    produce(&queue.addresses, 2);
    queue.run("produce jobs");
    join(&queue.addresses, &[TOPIC], 1);
    let mut worker = Worker::new(&queue.addresses, "a");
    assert_eq!(worker.take(1), [(2, 1)]);
    assert_eq!(worker.acknowledge(&[(2, ACCEPT)]), ErrorCode::None);
    queue.evict();
    produce(&queue.addresses, 1);
    interrupt(&queue.store);
    assert_eq!(Worker::new(&queue.addresses, "b").take(1), [(3, 1)]);
}

#[test]
fn a_released_record_in_a_damaged_object_holds_back_no_local_one() {
    let mut queue = TieredQueue::new("queue-damaged", 1);
    queue.run("config unset --group workers share.auto.offset.reset");
    produce(&queue.addresses, 1);
    create_group(&queue.addresses, GROUP, 1);
    let mut worker = Worker::new(&queue.addresses, "a");
    assert_eq!(worker.take(1), [(0, 1)]);
    assert_eq!(worker.acknowledge(&[(0, RELEASE)]), ErrorCode::None);
    queue.evict();
    let object = tiered::objects(queue.store.path()).remove(0);
    let flip = || {
        let mut bytes = std::fs::read(&object).unwrap();
        bytes[7] ^= 1;
        std::fs::write(&object, bytes).unwrap();
    };
    flip();
    let mut worker = Worker::new(&queue.addresses, "b");
    worker.template.max_wait_ms = 100;
    wait_for("the damage to be reported", || {
        worker.send_fetch(1);
        assert_eq!(worker.receive_fetch(), Ok(Records::new()));
        such_that(queue.nodes.run("cluster health", b""), |it| {
            !it.status.success()
        })
    });
    produce(&queue.addresses, 1);
    assert_eq!(worker.take(1), [(1, 1)]);
    flip();
    assert_eq!(worker.take(1), [(0, 2)]);
}

#[test]
fn searches_in_an_unavailable_store_delay_no_other_start_beyond_the_pool() {
    // One after another, this many searches would take longer than a test may.
    const TIERED: i32 = 32;
    let mut queue = TieredQueue::new("queue-searches", TIERED);
    for index in (0..TIERED).rev() {
        queue.run(&format!("produce jobs --partition {index}"));
    }
    queue.evict();
    interrupt(&queue.store);
    queue.run("topic create plain --partitions 400");
    join(&queue.addresses, &[TOPIC, "plain"], 400);
    await_starts(&queue.addresses, "plain", 400);
    let plain = Caller::new(queue.addresses[0], "test").call(&metadata("plain", false), 12);
    let mut worker = Worker::new(&queue.addresses, "a");
    worker.template.max_wait_ms = 0;
    (0..400).for_each(|index| worker.add_partition(plain.topics[0].topic_id, index));
    worker.send_fetch(1);
    let store = queue.store.path().join("store");
    std::fs::remove_file(&store).unwrap();
    std::fs::rename(store.with_extension("away"), store).unwrap();
    let count = usize::try_from(TIERED).unwrap();
    join(&queue.addresses, &[TOPIC, "plain"], 400 + count);
    await_starts(&queue.addresses, TOPIC, count);
}
