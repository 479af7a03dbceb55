//! A connection moves to the shard that handles its requests.

use wire::messages::{heartbeat, join_group, sync_group};

use crate::support::admin::get;
use crate::support::librdkafka::{Producer, read_partition};
use crate::support::requests::{await_coordinators, create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, wait_for};

/// The number of connections that write to one partition. They are spread over both shards, so half
/// of them must move.
const PRODUCERS: usize = 4;

/// Requests per connection, more than are needed to trigger a move.
const REQUESTS: usize = 200;

fn moved(broker: &Node) -> f64 {
    let (status, page) = get(broker.admin(), "/metrics");
    assert_eq!(status, 200);
    page.lines()
        .filter(|line| line.starts_with("riverrun_connections_moved_total{"))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

#[test]
fn connections_move_to_their_partition_and_lose_nothing() {
    let scratch = Scratch::new("moving");
    let broker = Node::dev(scratch.path()).admin().cores(2).start();
    let bootstrap = broker.bootstrap();
    // One request per record, with five in flight.
    let settings = [("enable.idempotence", "true"), ("batch.num.messages", "1")];
    let producers: Vec<_> = (0..PRODUCERS)
        .map(|_| Producer::new(&bootstrap, &settings))
        .collect();
    let mut sent = 0;
    // A busy shard declines connections, so repeat until one has moved.
    wait_for("a connection to move", || {
        for request in sent..sent + REQUESTS {
            for (index, producer) in producers.iter().enumerate() {
                let number = request * PRODUCERS + index;
                producer.send("moving", 0, number, number.to_string().as_bytes());
            }
        }
        sent += REQUESTS;
        for producer in &producers {
            let delivered = producer.flush();
            assert!(delivered.iter().all(|it| it.position.is_some()));
        }
        moved(&broker) >= 1.0
    });
    let values: Vec<String> = read_partition(&bootstrap, "moving", 0)
        .into_iter()
        .map(|record| String::from_utf8(record.value).unwrap())
        .collect();
    // Each idempotent producer's records appear in order and exactly once.
    for index in 0..PRODUCERS {
        let of_one: Vec<usize> = values
            .iter()
            .filter_map(|value| value.parse().ok())
            .filter(|number: &usize| number % PRODUCERS == index)
            .collect();
        let wanted: Vec<usize> = (0..sent).map(|it| it * PRODUCERS + index).collect();
        assert_eq!(of_one, wanted);
    }
    let (status, _) = broker.terminate();
    assert_eq!(status.code(), Some(0));
}

/// Joins and syncs a new group as its only member, and returns a heartbeat request for it.
fn join(caller: &mut Caller, group: String) -> heartbeat::Request {
    let join = join_group::Request {
        group_id: group.clone(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![join_group::Protocol {
            name: "range".to_owned(),
            ..join_group::Protocol::default()
        }],
        ..join_group::Request::default()
    };
    // Versions below 4 do not need a second request to obtain a member ID.
    let joined = caller.call(&join, 3);
    assert_eq!(joined.error_code, 0);
    let sync = sync_group::Request {
        group_id: group.clone(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..sync_group::Request::default()
    };
    assert_eq!(caller.call(&sync, 3).error_code, 0);
    heartbeat::Request {
        group_id: group,
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..heartbeat::Request::default()
    }
}

#[test]
fn members_move_to_their_coordinator_with_their_first_heartbeat() {
    const MEMBERS: usize = 16;
    let scratch = Scratch::new("members-move");
    let broker = Node::dev(scratch.path())
        .admin()
        .cores(2)
        .set("group.initial.rebalance.delay.ms=0")
        .start();
    await_coordinators(&mut Caller::new(broker.address(), "boss"));

    let mut round = 0;
    // A busy shard declines connections, so repeat with new members until one has moved.
    wait_for("a member to move", || {
        if moved(&broker) >= 1.0 {
            return true;
        }
        round += 1;
        let mut members: Vec<_> = (0..MEMBERS)
            .map(|member| {
                let mut caller = Caller::new(broker.address(), "member");
                let heartbeat_request = join(&mut caller, format!("{round}-{member}"));
                (caller, heartbeat_request)
            })
            .collect();
        assert!(
            moved(&broker) < 1.0,
            "a member moved before its first heartbeat"
        );
        // Send only two heartbeats each, because 32 consecutive requests would move any connection.
        for (caller, heartbeat_request) in &mut members {
            for _ in 0..2 {
                assert_eq!(caller.call(heartbeat_request, 3).error_code, 0);
            }
        }
        false
    });
}

#[test]
fn a_consumer_moves_to_its_partition_and_keeps_its_fetch_session() {
    let scratch = Scratch::new("consumers-move");
    let broker = Node::dev(scratch.path()).admin().cores(2).start();
    create_topic(&mut Caller::new(broker.address(), "boss"), "t", 1);
    let mut request = fetch_request("t", 1_000);

    // Half of the connections start on the partition's shard, and a busy shard declines the others.
    wait_for("a consumer to move", || {
        let mut caller = Caller::new(broker.address(), "consumer");
        (request.session_id, request.session_epoch) = (0, 0);
        request.session_id = caller.call(&request, 12).session_id;
        assert_ne!(request.session_id, 0);
        for epoch in 1..50 {
            request.session_epoch = epoch;
            let response = caller.call(&request, 12);
            assert_eq!(
                (response.error_code, response.session_id),
                (0, request.session_id)
            );
        }
        moved(&broker) >= 1.0
    });
}

#[test]
fn a_node_may_have_more_shards_than_the_machine_has_cpus() {
    const PARTITIONS: i32 = 32;
    let scratch = Scratch::new("many-shards");
    let shards = std::thread::available_parallelism().unwrap().get() + 1;
    let broker = Node::dev(scratch.path()).cores(shards).start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, "t", PARTITIONS);
    let mut request = produce_request("t", b"value");
    for index in 0..PARTITIONS {
        request.topic_data[0].partition_data[0].index = index;
        let response = caller.call(&request, 9);
        let stored = &response.responses[0].partition_responses[0];
        assert_eq!((stored.error_code, stored.base_offset), (0, 0));
    }
}
