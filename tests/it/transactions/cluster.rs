//! Transactions on three nodes.

use wire::messages::create_topics;

use super::producer::{PROTOCOLS, Producer, Protocol, TOPIC, check, eventually};
use crate::support::Caller;
use crate::support::nodes::Nodes;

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
    assert_eq!(eventually(|| first.stable_offset().ok()), 1);
    second.send_offset(2).unwrap();
    second.send(1, "fenced").unwrap();
    let successor = Producer::start(&addresses, &second.name, second.protocol);
    assert_eq!(successor.stable_offset(), Ok(1));
    for partition in [0, 1] {
        assert_eq!(successor.settled(partition), ["V1", "V2"]);
    }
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
            let ended = eventually(|| {
                let end =
                    |it: &mut Caller| check(it.call(&producer.end_request(true), 4).error_code);
                let mut results = connections.iter_mut().map(end);
                results.find(|it| !it.is_err_and(types::ErrorCode::is_retriable))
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
