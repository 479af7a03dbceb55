//! Share groups (KIP-932) whose leaders and coordinators fail.

#[path = "queues/with_tiers.rs"]
mod with_tiers;

use std::net::SocketAddr;

use types::ErrorCode;
use wire::messages as m;
use wire::messages::share_acknowledge::{ACCEPT, REJECT, RELEASE};

use crate::support::Caller;
use crate::support::nodes::Nodes;
use crate::support::queues::{
    GROUP, ONE_COORDINATOR, Records, TOPIC, Worker, ask, await_offsets, create_group, join, produce,
};
use crate::support::requests::{await_coordinators, creation, metadata};

/// Starts three nodes and creates the topic. Also returns its leader, its next replica and the
/// group's coordinator.
fn cluster(
    name: &str,
    replica_count: usize,
    settings: &[String],
) -> (Nodes, [SocketAddr; 3], [usize; 3]) {
    let mut nodes = Nodes::reserve(name, 3);
    for id in 1..=3 {
        nodes.spawn(id, &[settings, &[ONE_COORDINATOR.to_owned()]].concat());
    }
    for id in 1..=3 {
        nodes.await_log(id, " ready");
    }
    nodes.await_health();
    let addresses = [1, 2, 3].map(|id| nodes.client_port(id).address());
    await_coordinators(&mut Caller::new(addresses[0], "test"));
    let coordinator = nodes.partition("__consumer_offsets")["leader"].as_u64();
    let coordinator = i32::try_from(coordinator.unwrap()).unwrap();
    let replicas = [0, 1, 2].map(|step| (coordinator + step) % 3 + 1);
    let mut create = creation(TOPIC);
    let topic = &mut create.topics[0];
    (topic.num_partitions, topic.replication_factor) = (-1, -1);
    topic.assignments = vec![m::create_topics::Assignment {
        partition_index: 0,
        broker_ids: replicas[..replica_count].into(),
    }];
    create.timeout_ms = 30_000;
    let created = Caller::new(addresses[0], "test").call(&create, 5);
    assert_eq!(created.topics[0].error_code, 0);
    (nodes, addresses, replicas.map(|it| it.try_into().unwrap()))
}

fn elect_uncleanly(addresses: &[SocketAddr]) {
    let election = m::elect_leaders::Request {
        election_type: m::elect_leaders::ELECTION_UNCLEAN,
        topic_partitions: Some(vec![m::elect_leaders::Topic {
            topic: TOPIC.to_owned(),
            partitions: vec![0],
        }]),
        timeout_ms: 30_000,
    };
    ask(addresses, &election, 2, |it| {
        let result = it
            .replica_election_results
            .first()?
            .partition_result
            .first()?;
        (result.error_code == 0).then_some(())
    });
}

#[test]
fn records_that_replace_lost_ones_after_an_unclean_election_are_delivered() {
    let (mut nodes, addresses, [leader, follower, _]) = cluster("queue-unclean", 2, &[]);
    nodes.run_ok("config set --topic jobs min.insync.replicas=1", b"");
    produce(&addresses, 1);
    create_group(&addresses, GROUP, 1);
    nodes.kill(follower);
    produce(&addresses, 2);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(3), [(0, 1), (1, 1), (2, 1)]);
    let acks = [0, 1, 2].map(|offset| (offset, ACCEPT));
    assert_eq!(worker.acknowledge(&acks), ErrorCode::None);

    nodes.kill(leader);
    nodes.spawn(follower, &[ONE_COORDINATOR.to_owned()]);
    nodes.await_log(follower, " ready");
    elect_uncleanly(&addresses);
    produce(&addresses, 3);
    assert_eq!(
        Worker::new(&addresses, "b").take(3),
        [(1, 1), (2, 1), (3, 1)]
    );
}

#[test]
fn acknowledgements_survive_the_loss_of_the_coordinator_and_of_the_leader() {
    let (mut nodes, addresses, [leader, _, coordinator]) = cluster("queue-cluster", 3, &[]);
    produce(&addresses, 4);
    create_group(&addresses, GROUP, 1);
    let mut worker = Worker::new(&addresses, "a");
    // The lasting error of a partition on another node must not keep back the records.
    let foreign =
        Caller::new(addresses[0], "test").call(&metadata("__consumer_offsets", false), 12);
    worker.add_partition(foreign.topics[0].topic_id, 0);
    worker.template.min_bytes = 2;
    assert_eq!(worker.take(3), [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(
        worker.acknowledge(&[(0, ACCEPT), (1, RELEASE)]),
        ErrorCode::None
    );
    await_offsets(&addresses, (1, 3));

    nodes.kill(coordinator);
    await_offsets(&addresses, (1, 3));
    nodes.spawn(coordinator, &[ONE_COORDINATOR.to_owned()]);
    nodes.await_log(coordinator, " ready");
    nodes.await_health();
    // The worker has kept its lock.
    assert_eq!(worker.acknowledge(&[(2, ACCEPT)]), ErrorCode::None);

    nodes.kill(leader);
    assert_eq!(Worker::new(&addresses, "b").take(2), [(1, 2), (3, 1)]);
}

#[test]
fn a_new_group_skips_nothing_if_the_leader_changes_while_the_coordinator_is_down() {
    let settings = ["offsets.topic.replication.factor=1".to_owned()];
    let (mut nodes, addresses, [leader, _, coordinator]) = cluster("queue-start", 2, &settings);
    produce(&addresses, 1);
    join(&addresses, &[TOPIC], 1);
    nodes.kill(coordinator);
    let mut worker = Worker::new(&addresses, "a");
    worker.template.max_wait_ms = 0;
    worker.send_fetch(1);
    assert_eq!(worker.receive_fetch(), Ok(Records::new()));
    produce(&addresses, 2);

    nodes.kill(leader);
    nodes.spawn(
        coordinator,
        &[&settings[..], &[ONE_COORDINATOR.to_owned()]].concat(),
    );
    nodes.await_log(coordinator, " ready");
    await_offsets(&addresses, (1, 2));
    assert_eq!(Worker::new(&addresses, "b").take(2), [(1, 1), (2, 1)]);
}

#[test]
fn a_new_leader_copies_the_dead_letters_without_a_worker() {
    let (mut nodes, addresses, [leader, ..]) = cluster("queue-dead-letters", 3, &[]);
    let configs =
        "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    let enable = "errors.deadletterqueue.group.enable=true";
    nodes.run_ok(&format!("topic create dlq.jobs -c {enable}"), b"");
    nodes.run_ok(&format!("config set --group {GROUP} {configs}"), b"");
    nodes.run_ok("topic delete dlq.jobs", b"");
    produce(&addresses, 2);
    create_group(&addresses, GROUP, 1);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(2), [(0, 1), (1, 1)]);
    assert_eq!(
        worker.acknowledge(&[(0, REJECT), (1, ACCEPT)]),
        ErrorCode::None
    );
    await_offsets(&addresses, (0, 1));

    nodes.kill(leader);
    nodes.spawn(leader, &[ONE_COORDINATOR.to_owned()]);
    nodes.await_log(leader, " ready");
    nodes.await_health();
    let refused = nodes.run("topic delete jobs", b"");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("has dead letters that wait"), "{error}");
    let creates = "errors.deadletterqueue.auto.create.topics.enable=true";
    nodes.run_ok(&format!("config set --brokers {creates}"), b"");
    await_offsets(&addresses, (2, 0));
    assert_eq!(nodes.run_ok("consume dlq.jobs -e", b""), "job\n");
}
