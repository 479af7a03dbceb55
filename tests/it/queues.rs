//! Share groups (KIP-932), with plain requests.

mod dead_letters;
mod with_tiers;

use std::net::SocketAddr;

use types::ErrorCode;
use wire::messages as m;
use wire::messages::share_acknowledge::{ACCEPT, REJECT, RELEASE};
use wire::primitive::Float64;

use crate::support::admin::get;
use crate::support::mirror::{mirror_creation, transactional};
use crate::support::queues::{
    GROUP, ONE_COORDINATOR, Records, TOPIC, Worker, await_offsets, await_starts, create_group,
    join, produce, produce_to,
};
use crate::support::requests::{await_coordinators, create_topic, creation, msg};
use crate::support::tiered;
use crate::support::{Caller, Node, Port, Scratch};

fn start(port: &Port, scratch: &Scratch) -> Node {
    let broker = Node::dev(scratch.path())
        .port(port)
        .cores(3)
        .admin()
        .start();
    await_coordinators(&mut Caller::new(broker.address(), "test"));
    broker
}

/// Starts a node with a group and a topic of `count` records.
fn queue(port: &Port, scratch: &Scratch, count: usize) -> (Node, [SocketAddr; 1]) {
    let broker = start(port, scratch);
    let addresses = [broker.address()];
    let created = Caller::new(addresses[0], "test").call(&creation(TOPIC), 5);
    assert_eq!(created.topics[0].error_code, 0);
    produce(&addresses, count);
    create_group(&addresses, GROUP, 1);
    (broker, addresses)
}

#[test]
fn records_that_are_only_in_the_object_store_are_delivered() {
    let scratch = Scratch::new("queue-tiered");
    let broker = Node::dev(scratch.path()).set(tiered::TASK_INTERVAL).start();
    let addresses = [broker.address()];
    await_coordinators(&mut Caller::new(addresses[0], "test"));
    tiered::create_topic(addresses[0], TOPIC);
    for _ in 0..2 {
        produce(&addresses, 2);
        tiered::await_eviction(addresses[0], TOPIC);
    }
    create_group(&addresses, GROUP, 1);
    await_offsets(&addresses, (0, 4));
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(4), [(0, 1), (1, 1), (2, 1), (3, 1)]);
}

#[test]
fn only_unfinished_records_return_after_a_crash() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-crash"));
    let (broker, addresses) = queue(&port, &scratch, 5);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(4), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    let acks = [(0, ACCEPT), (1, RELEASE), (3, REJECT)];
    assert_eq!(worker.acknowledge(&acks), ErrorCode::None);
    broker.kill();

    let _broker = start(&port, &scratch);
    await_offsets(&addresses, (1, 3));
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(3), [(1, 2), (2, 1), (4, 1)]);
}

#[test]
fn the_error_for_an_undelivered_offset_depends_on_the_unfinished_records() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-beyond"));
    let (_broker, addresses) = queue(&port, &scratch, 1);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(1), [(0, 1)]);
    for (offset, want) in [
        (1, ErrorCode::InvalidRequest),
        (0, ErrorCode::None),
        (1, ErrorCode::InvalidRecordState),
    ] {
        assert_eq!(worker.acknowledge(&[(offset, ACCEPT)]), want);
    }
}

#[test]
fn a_new_record_a_release_and_a_lost_connection_each_wake_a_waiting_fetch() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-wake"));
    let (broker, addresses) = queue(&port, &scratch, 0);
    let [mut first, mut second] = ["a", "b"].map(|it| Worker::new(&addresses, it));
    first.send_fetch(1);
    produce(&addresses, 1);
    assert_eq!(first.receive_fetch(), Ok(vec![(0, 1)]));

    second.send_fetch(1);
    assert_eq!(first.acknowledge(&[(0, RELEASE)]), ErrorCode::None);
    assert_eq!(second.receive_fetch(), Ok(vec![(0, 2)]));
    assert_eq!(
        first.acknowledge(&[(0, ACCEPT)]),
        ErrorCode::InvalidRecordState
    );

    // The session ends although it has a fetch that waits.
    second.send_fetch(1);
    drop(second);
    assert_eq!(first.take(1), [(0, 3)]);
    let (_, page) = get(broker.admin(), "/metrics");
    for sample in [
        r#"riverrun_share_records_total{group="workers",outcome="released"} 2"#,
        r#"riverrun_share_locked_records{group="workers",topic="jobs",partition="0"} 1"#,
        r#"riverrun_group_lag_records{group="workers",topic="jobs",partition="0"} 1"#,
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample}: {page}");
    }
}

#[test]
fn the_console_reports_a_record_that_was_given_up() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-console"));
    let (broker, addresses) = queue(&port, &scratch, 1);
    let mut worker = Worker::new(&addresses, "a");
    for attempt in 1..=5 {
        assert_eq!(worker.take(1), [(0, attempt)]);
        assert_eq!(worker.acknowledge(&[(0, RELEASE)]), ErrorCode::None);
    }
    let (_, page) = get(broker.admin(), "/api/group?name=workers");
    let group: serde_json::Value = serde_json::from_str(&page).unwrap();
    let lost = ["given_up", "deleted"].map(|it| group["lost"][it].as_f64());
    assert_eq!(lost, [Some(1.0), Some(0.0)], "{page}");
}

#[test]
fn the_offsets_before_a_mirror_are_not_counted_as_deleted_by_a_later_leader() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-mirror"));
    let broker = start(&port, &scratch);
    let (addresses, mut caller) = ([broker.address()], Caller::new(broker.address(), "test"));
    let topic_id = caller.call(&mirror_creation(TOPIC, &[]), 7).topics[0].topic_id;
    join(&addresses, &[TOPIC], 1);
    let partitions = vec![msg!(mirror_append::Partition {
        expected_end_offset: 0,
        log_start_offset: 50,
        records: transactional(50, 1),
    })];
    let append = m::mirror_append::Request {
        timeout_ms: 30_000,
        topics: vec![m::mirror_append::Topic {
            topic_id,
            partitions,
        }],
    };
    assert_eq!(
        caller.call(&append, 0).topics[0].partitions[0].log_start_offset,
        50
    );
    broker.kill();

    let broker = start(&port, &scratch);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(1), [(50, 1)]);
    assert_eq!(worker.acknowledge(&[(50, ACCEPT)]), ErrorCode::None);
    let (_, page) = get(broker.admin(), "/metrics");
    let sample = r#"riverrun_share_records_total{group="workers",outcome="deleted"} 0"#;
    assert!(page.lines().any(|line| line == sample), "{page}");
}

#[test]
fn a_node_that_stops_adds_no_attempt() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-stop"));
    let (broker, addresses) = queue(&port, &scratch, 1);
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(1), [(0, 1)]);
    assert!(broker.terminate().0.success());
    let _broker = start(&port, &scratch);
    assert_eq!(Worker::new(&addresses, "b").take(1), [(0, 1)]);
}

#[test]
fn a_large_batch_is_served_while_another_partition_has_a_backlog() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-large"));
    let broker = start(&port, &scratch);
    let addresses = [broker.address()];
    create_topic(&mut Caller::new(addresses[0], "test"), TOPIC, 2);
    create_group(&addresses, GROUP, 2);
    let mut worker = Worker::new(&addresses, "a");
    worker.add_partition(worker.topic, 1);
    worker.template.max_bytes = 1_000;
    produce(&addresses, 1);
    assert_eq!(worker.take(1), [(0, 1)]);
    produce_to(&addresses, 0, &vec![0; 400_000], 1);
    produce_to(&addresses, 1, b"job", 20);
    let fetches = (0..15).map(|_| {
        worker.send_fetch(1);
        worker.receive_fetch().unwrap()
    });
    assert_eq!(fetches.flatten().collect::<Records>(), [(1, 1)]);
}

#[test]
fn a_client_that_is_over_its_quota_gets_no_records_on_any_connection() {
    let (port, scratch) = (Port::reserve(), Scratch::new("queue-quota"));
    let (_broker, addresses) = queue(&port, &scratch, 0);
    let entry = m::alter_client_quotas::Entry {
        entity: vec![m::alter_client_quotas::EntityPart {
            entity_type: "client-id".to_owned(),
            entity_name: Some("worker".to_owned()),
        }],
        ops: vec![msg!(alter_client_quotas::Change {
            key: "consumer_byte_rate".to_owned(),
            value: Float64(100.0),
        })],
    };
    let quota = msg!(alter_client_quotas::Request {
        entries: vec![entry]
    });
    let response = Caller::new(addresses[0], "test").call(&quota, 1);
    assert_eq!(response.entries[0].error_code, 0);
    produce(&addresses, 2);
    produce_to(&addresses, 0, &vec![0; 100_000], 2);
    let [mut first, mut second] = ["a", "b"].map(|it| Worker::new(&addresses, it));
    // One second of the quota has room for one small batch.
    for offset in 0..3 {
        first.send_fetch(10);
        assert_eq!(first.receive_fetch(), Ok(vec![(offset, 1)]));
    }
    second.send_fetch(10);
    assert_eq!(second.receive_fetch(), Ok(Records::new()));
    // A response with records has not muted its connection.
    assert_eq!(first.acknowledge(&[(2, ACCEPT)]), ErrorCode::None);
    // A new connection is not muted, but its client is still in debt.
    let _opener = std::mem::replace(&mut second.caller, Caller::new(addresses[0], "worker"));
    second.send_fetch(10);
    assert_eq!(second.receive_fetch(), Ok(Records::new()));
    let mut quota = quota;
    quota.entries[0].ops[0].remove = true;
    let response = Caller::new(addresses[0], "test").call(&quota, 1);
    assert_eq!(response.entries[0].error_code, 0);
    let _muted = std::mem::replace(&mut second.caller, Caller::new(addresses[0], "worker"));
    assert_eq!(second.take(1), [(3, 1)]);
}

#[test]
fn a_group_starts_where_it_was_assigned_although_its_coordinator_is_full() {
    let scratch = Scratch::new("queue-latest");
    let limits = ["group.offsets.max=3", "offsets.topic.num.partitions=1"];
    let broker = Node::dev(scratch.path()).settings(&limits).start();
    let (addresses, mut caller) = ([broker.address()], Caller::new(broker.address(), "test"));
    await_coordinators(&mut caller);
    create_topic(&mut caller, TOPIC, 1);
    // With this group and the subscription of the other, the coordinator is full.
    create_group(&addresses, "filler", 1);
    produce(&addresses, 1);
    join(&addresses, &[TOPIC], 1);
    produce(&addresses, 1);
    let mut worker = Worker::new(&addresses, "a");
    worker.template.max_wait_ms = 0;
    for count in [0, 1, 0] {
        worker.send_fetch(1);
        assert_eq!(worker.receive_fetch(), Ok(Records::new()));
        produce(&addresses, count);
    }
    let deletion = m::delete_groups::Request {
        groups_names: vec!["filler".to_owned()],
    };
    assert_eq!(caller.call(&deletion, 2).results[0].error_code, 0);
    worker.template.max_wait_ms = 1_000;
    assert_eq!(worker.take(2), [(1, 1), (2, 1)]);
}

#[test]
fn partitions_beyond_the_pool_get_a_start_offset() {
    const PARTITIONS: u16 = 400;
    let scratch = Scratch::new("queue-full-pool");
    let broker = Node::dev(scratch.path())
        .cores(1)
        .set("memory.max.bytes=128MiB")
        .set(ONE_COORDINATOR)
        .start();
    let addresses = [broker.address()];
    let mut caller = Caller::new(addresses[0], "test");
    await_coordinators(&mut caller);
    create_topic(&mut caller, TOPIC, PARTITIONS.into());
    join(&addresses, &[TOPIC], PARTITIONS.into());
    await_starts(&addresses, TOPIC, PARTITIONS.into());
    let mut worker = Worker::new(&addresses, "a");
    worker.template.max_wait_ms = 0;
    (1..PARTITIONS).for_each(|index| worker.add_partition(worker.topic, index.into()));
    worker.send_fetch(1);
    assert_eq!(worker.receive_fetch(), Ok(Records::new()));

    // That fetch has filled the pool.
    create_topic(&mut caller, "more", 2);
    join(&addresses, &[TOPIC, "more"], usize::from(PARTITIONS) + 2);
    await_starts(&addresses, "more", 2);
}
