//! Transactions on three nodes.

use super::producer::{PROTOCOLS, Producer, TOPIC, eventually};
use crate::support::nodes::Nodes;

#[test]
fn transactions_continue_after_their_coordinator_is_killed() {
    let mut nodes = Nodes::reserve("txn-cluster", 3);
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

    let coordinator = nodes.partition("__transaction_state")["leader"].as_u64();
    nodes.kill(coordinator.unwrap().try_into().unwrap());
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
