//! What groups and their operators see when nodes stop or are missing.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Instant;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use types::ErrorCode;
use wire::messages::{consumer_group_heartbeat, find_coordinator, heartbeat, metadata};

use crate::support::Caller;
use crate::support::librdkafka::TIMEOUT;
use crate::support::nodes::Nodes;

fn start(name: &str, count: usize) -> Nodes {
    let mut nodes = Nodes::reserve(name, count);
    let topics = ["offsets.topic", "transaction.state.log"];
    let settings = topics.map(|it| format!("{it}.num.partitions=1"));
    (1..=count).for_each(|id| nodes.spawn(id, &settings));
    (1..=count).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    nodes
}

fn connect(nodes: &Nodes, id: usize) -> Caller {
    Caller::new(nodes.client_port(id).address(), "test")
}

fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(Instant::now() < deadline, "{what}");
    }
}

fn coordinator(nodes: &Nodes) -> usize {
    let find = find_coordinator::Request {
        key: "g".to_owned(),
        ..Default::default()
    };
    let mut caller = connect(nodes, 1);
    eventually("a coordinator", || {
        usize::try_from(caller.call(&find, 2).node_id).ok()
    })
}

#[test]
fn a_coordinator_logs_departures_and_without_the_other_nodes_confirms_no_heartbeat() {
    let mut nodes = start("group-isolated", 3);
    let id = coordinator(&nodes);
    let mut caller = connect(&nodes, id);
    let mut beat = consumer_group_heartbeat::Request {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    beat.member_epoch = eventually("a join", || {
        let response = caller.call(&beat, 1);
        (response.error_code == 0).then_some(response.member_epoch)
    });
    for member_epoch in [0, -1] {
        let visitor = consumer_group_heartbeat::Request {
            member_id: "b".to_owned(),
            member_epoch,
            ..beat.clone()
        };
        assert_eq!(caller.call(&visitor, 1).error_code, 0);
    }
    let line = nodes.await_log(id, "a member left its group");
    assert!(line.contains("a client requested it"), "{line}");
    beat.member_epoch = caller.call(&beat, 1).member_epoch;
    let classic = heartbeat::Request {
        group_id: "other".to_owned(),
        ..Default::default()
    };
    let unknown = ErrorCode::UnknownMemberId.code();
    assert_eq!(caller.call(&classic, 4).error_code, unknown);

    (1..=3).filter(|it| *it != id).for_each(|it| nodes.kill(it));
    let mut other = connect(&nodes, id);
    let refused = ErrorCode::NotCoordinator.code();
    eventually("both protocols refuse", || {
        other.send(&classic, 4);
        let code = caller.call(&beat, 1).error_code;
        let codes = [code, other.receive::<heartbeat::Request>(4).error_code];
        (codes == [refused; 2]).then_some(())
    });
}

#[test]
fn librdkafka_commits_offsets_in_transactions_after_their_coordinator_has_stopped() {
    let mut nodes = start("group-departure", 3);
    nodes.run_ok("topic create t", b"");
    let id = coordinator(&nodes);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", nodes.bootstrap());
    let consumer: BaseConsumer = config.clone().set("group.id", "g").create().unwrap();
    let group = consumer.group_metadata().unwrap();
    let producer: BaseProducer = config.set("transactional.id", "x").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let commit = move || {
        let listed = producer.client().fetch_metadata(Some("t"), TIMEOUT);
        let mut offsets = TopicPartitionList::new();
        (offsets.add_partition_offset("t", 0, Offset::Offset(0))).unwrap();
        producer.begin_transaction().unwrap();
        (producer.send_offsets_to_transaction(&offsets, &group, TIMEOUT)).unwrap();
        producer.commit_transaction(TIMEOUT).unwrap();
        listed.unwrap().brokers().len()
    };
    assert_eq!(commit(), 3);

    nodes.stop(id);
    for other in (1..=3).filter(|it| *it != id) {
        let mut caller = connect(&nodes, other);
        eventually("other clients see only active brokers", || {
            let listed = caller.call(&metadata::Request::default(), 4).brokers;
            (listed.len() == 2).then_some(())
        });
    }
    // The call ignores its timeout when it hangs.
    let (sender, receiver) = channel();
    std::thread::spawn(move || sender.send(commit()));
    assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(3));
}

#[test]
fn the_log_and_the_commands_say_that_groups_lack_brokers() {
    const FACTOR: &str = "offsets.topic.replication.factor requires 3 brokers";
    const CREATION: &str = "__consumer_offsets cannot be created";
    let nodes = start("group-few-brokers", 1);
    assert!(nodes.run_ok("cluster health", b"").contains(FACTOR));
    nodes.run_ok("topic create t --replication-factor 1", b"");
    let mut consume = Command::new(env!("CARGO_BIN_EXE_riverrun"));
    consume.args(["consume", "t", "--group", "g", "-b", &nodes.bootstrap()]);
    let mut child = consume.stderr(Stdio::piped()).spawn().unwrap();
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let (sender, receiver) = channel();
    std::thread::spawn(move || sender.send(stderr.lines().next()));
    let printed = receiver.recv_timeout(TIMEOUT);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(printed.unwrap().unwrap().unwrap().contains(CREATION));
    nodes.await_log(1, CREATION);
}
