//! Transactions on three nodes.

use types::{ErrorCode, Sequence};
use wire::messages::{create_topics, produce};

use crate::support::nodes::Nodes;
use crate::support::transactions::{PROTOCOLS, Producer, Protocol, TOPIC, call, check};
use crate::support::{Caller, such_that, wait_for};

fn start(name: &str) -> Nodes {
    let mut nodes = Nodes::reserve(name, 3);
    let settings = [
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ];
    for id in 1..=3 {
        nodes.spawn(id, &settings.map(str::to_owned));
    }
    for id in 1..=3 {
        nodes.await_log(id, " ready");
    }
    nodes.await_health();
    nodes
}

fn coordinator(nodes: &Nodes) -> usize {
    let leader = nodes.partition("__transaction_state")["leader"].as_u64();
    leader.unwrap().try_into().unwrap()
}

#[test]
fn transactions_continue_after_their_coordinator_is_killed() {
    let mut nodes = start("txn-cluster");
    nodes.run_ok(&format!("topic create {TOPIC} --partitions 2"), b"");
    let addresses = [1, 2, 3].map(|id| nodes.client_port(id).address());
    let [mut first, mut second] =
        PROTOCOLS.map(|it| Producer::start(&addresses, &format!("{it:?}"), it));
    for producer in [&mut first, &mut second] {
        let name = producer.name.clone();
        producer.send(0, "aborted").unwrap();
        producer.abort().unwrap();
        producer.send(0, &name).unwrap();
    }
    first.send_offset(1).unwrap();

    nodes.kill(coordinator(&nodes));
    for producer in [&mut first, &mut second] {
        let name = producer.name.clone();
        producer.send(1, &name).unwrap();
        producer.commit().unwrap();
    }
    assert_eq!(wait_for("a stable offset", || first.stable_offset()), 1);
    second.send_offset(2).unwrap();
    second.send(1, "fenced").unwrap();
    let successor = Producer::start(&addresses, &second.name, second.protocol);
    assert_eq!(successor.stable_offset(), Ok(1));
    for partition in [0, 1] {
        assert_eq!(successor.settled(partition), ["V1", "V2"]);
    }
}

#[test]
fn a_batch_that_times_out_behind_a_confirmation_is_not_overtaken() {
    let mut nodes = start("txn-queued");
    let addresses = [1, 2, 3].map(|id| nodes.client_port(id).address());
    let mut producer = Producer::start(&addresses, "queued", Protocol::V1);
    let (frozen, leader) = (coordinator(&nodes), coordinator(&nodes) % 3 + 1);
    let assignment = |partition_index| create_topics::Assignment {
        partition_index,
        broker_ids: vec![leader.try_into().unwrap()],
    };
    let create = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: [0, 1].map(assignment).into(),
            configs: Vec::new(),
        }],
        timeout_ms: 10_000,
        validate_only: false,
    };
    let connect = || Caller::new(addresses[leader - 1], "producer");
    assert_eq!(connect().call(&create, 7).topics[0].error_code, 0);
    producer.send(1, "elsewhere").unwrap();
    let added = call(&addresses, &producer.add_request(0), 3, |it| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    });
    added.unwrap();
    let code = |it: produce::Response| check(it.responses[0].partition_responses[0].error_code);
    let request = |number, value| producer.write_request(0, Sequence::new(number).unwrap(), value);
    let (first, second) = (request(100, "first"), request(101, "second"));

    // A batch of an unknown producer ID takes the turn until the coordinator is replaced.
    let stranger = Producer {
        id: producer.id + 1,
        ..producer.clone()
    };
    nodes.signal(frozen, "-STOP");
    let mut connection = connect();
    connection.send(&stranger.write_request(0, Sequence::ZERO, "blocking"), 11);
    connection.send(
        &produce::Request {
            timeout_ms: 0,
            ..first
        },
        11,
    );
    assert!(code(connection.receive::<produce::Request>(11)).is_err());
    let timed_out = code(connection.receive::<produce::Request>(11));
    assert_eq!(timed_out, Err(ErrorCode::RequestTimedOut));
    nodes.kill(frozen);
    let overtaking = wait_for("a final result of the batch", || {
        let result = code(connect().call(&second, 11));
        such_that(result, |it| !it.is_err_and(ErrorCode::is_retriable))
    });
    assert_eq!(overtaking, Err(ErrorCode::OutOfOrderSequenceNumber));
    producer.sequences[0] = Sequence::new(100).unwrap();
    producer.write(0, "first").unwrap();
    producer.write(0, "second").unwrap();
    producer.commit().unwrap();
    assert_eq!(producer.settled(0), ["first", "second"]);
}

#[test]
fn a_new_coordinator_needs_neither_the_previous_partitions_nor_a_new_connection() {
    let mut nodes = start("txn-inherited");
    let addresses = [1, 2, 3].map(|id| nodes.client_port(id).address());
    let mut producers = PROTOCOLS.map(|it| Producer::start(&addresses, &format!("{it:?}"), it));
    let configs = nodes.run_ok("config get --topic __transaction_state -o json", b"");
    let configs: serde_json::Value = serde_json::from_str(&configs).unwrap();
    assert_eq!(configs["configs"]["min.insync.replicas"]["value"], "2");

    // Partition 0 goes offline together with the coordinator.
    let victim = coordinator(&nodes);
    let survivors = [victim % 3 + 1, (victim + 1) % 3 + 1];
    let mut connections = survivors.map(|id| Caller::new(addresses[id - 1], "producer"));
    let assignment = |(node, partition_index)| create_topics::Assignment {
        partition_index,
        broker_ids: vec![i32::try_from(node).unwrap()],
    };
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: [(victim, 0), (survivors[0], 1)].map(assignment).into(),
            configs: Vec::new(),
        }],
        timeout_ms: 60_000,
        ..Default::default()
    };
    assert_eq!(connections[0].call(&request, 5).topics[0].error_code, 0);
    for producer in &mut producers {
        producer.send(0, "first").unwrap();
        producer.commit().unwrap();
        producer.send(1, "second").unwrap();
    }
    nodes.kill(victim);

    for producer in &mut producers {
        if producer.protocol == Protocol::V1 {
            let ended = wait_for("a final result of the commit", || {
                let end =
                    |it: &mut Caller| check(it.call(&producer.end_request(true), 4).error_code);
                let mut results = connections.iter_mut().map(end);
                results.find(|it| !it.is_err_and(ErrorCode::is_retriable))
            });
            assert_eq!(ended, Ok(()));
        } else {
            producer.commit().unwrap();
        }
        producer.send(1, "third").unwrap();
        producer.commit().unwrap();
    }
    assert_eq!(
        producers[0].settled(1),
        ["second", "second", "third", "third"]
    );
}
