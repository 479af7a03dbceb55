//! What groups and their operators see when nodes stop or are missing.

use std::process::Stdio;
use std::sync::mpsc::channel;
use std::time::Instant;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use types::ErrorCode;
use wire::messages::{
    api_versions, consumer_group_heartbeat, find_coordinator, heartbeat, metadata, offset_commit,
    offset_fetch,
};

use crate::support::messages::message_lines;
use crate::support::nodes::Nodes;
use crate::support::{Caller, DEADLINE, equal, riverrun, such_that, wait_for};

fn start(name: &str, count: usize) -> Nodes {
    start_with(name, count, &[])
}

fn start_with(name: &str, count: usize, others: &[&str]) -> Nodes {
    let mut nodes = Nodes::reserve(name, count);
    let topics = ["offsets.topic", "transaction.state.log"];
    let mut settings = topics.map(|it| format!("{it}.num.partitions=1")).to_vec();
    settings.extend(others.iter().map(ToString::to_string));
    (1..=count).for_each(|id| nodes.spawn(id, &settings));
    (1..=count).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    nodes
}

fn connect(nodes: &Nodes, id: usize) -> Caller {
    Caller::new(nodes.client_port(id).address(), "test")
}

fn coordinator(nodes: &Nodes) -> usize {
    let find = find_coordinator::Request {
        key: "g".to_owned(),
        ..Default::default()
    };
    let mut caller = connect(nodes, 1);
    wait_for("a coordinator", || {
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
    beat.member_epoch = wait_for("a join", || {
        such_that(caller.call(&beat, 1), |it| it.error_code == 0)
    })
    .member_epoch;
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
    wait_for("both protocols to refuse", || {
        other.send(&classic, 4);
        let code = caller.call(&beat, 1).error_code;
        let codes = [code, other.receive::<heartbeat::Request>(4).error_code];
        equal(&codes, &[refused; 2])
    });
}

#[test]
fn a_join_times_out_while_its_record_cannot_be_committed() {
    let nodes = start_with("group-stalled", 3, &["broker.session.timeout.ms=600000"]);
    let id = coordinator(&nodes);
    let mut caller = connect(&nodes, id);
    let join = |member: &str| consumer_group_heartbeat::Request {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let has_joined = |caller: &mut Caller, it| equal(&caller.call(&join(it), 1).error_code, &0);
    wait_for("a join", || has_joined(&mut caller, "a"));
    let others = || (1..=3).filter(|it| *it != id);
    others().for_each(|it| nodes.signal(it, "-STOP"));
    let code = caller.call(&join("b"), 1).error_code;
    others().for_each(|it| nodes.signal(it, "-CONT"));
    assert_eq!(code, ErrorCode::CoordinatorNotAvailable.code());
    nodes.await_log(id, "waited for a disk or a follower");
}

#[test]
fn a_fetch_of_offsets_sees_the_commit_ahead_of_it_on_its_connection() {
    let nodes = start("group-pipelined", 3);
    nodes.run_ok("topic create t", b"");
    let mut caller = connect(&nodes, coordinator(&nodes));
    let commit = |committed_offset| offset_commit::Request {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit::Topic {
            name: "t".to_owned(),
            partitions: vec![offset_commit::Partition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let fetch = offset_fetch::Request {
        group_id: "g".to_owned(),
        topics: None,
        ..Default::default()
    };
    for offset in 0..10 {
        let fetched = wait_for("a commit and a fetch", || {
            caller.send(&commit(offset), 8);
            caller.send(&fetch, 7);
            let committed = caller.receive::<offset_commit::Request>(8);
            let fetched = caller.receive::<offset_fetch::Request>(7);
            let codes = [
                committed.topics[0].partitions[0].error_code,
                fetched.error_code,
            ];
            equal(&codes, &[0; 2]).map(|()| fetched.topics)
        });
        assert_eq!(fetched[0].partitions[0].committed_offset, offset);
    }
}

#[test]
fn a_fetch_of_offsets_waits_for_a_dead_follower_to_leave_the_isr() {
    fetch_offsets_after(start("group-follower", 3), Nodes::kill, 3);
}

#[test]
fn a_fetch_of_offsets_checks_again_after_waiting_for_a_hung_follower() {
    // Two checks time out after 2 s each. The ISR shrinks during the second, so a third must follow.
    let nodes = start_with("group-hung", 3, &["broker.session.timeout.ms=3500"]);
    fetch_offsets_after(nodes, |nodes, id| nodes.signal(id, "-STOP"), 6);
}

fn fetch_offsets_after(mut nodes: Nodes, fail: fn(&mut Nodes, usize), patience_seconds: u64) {
    let id = coordinator(&nodes);
    let mut caller = connect(&nodes, id);
    let fetch = offset_fetch::Request {
        group_id: "g".to_owned(),
        topics: None,
        ..Default::default()
    };
    wait_for("a fetch", || equal(&caller.call(&fetch, 7).error_code, &0));
    nodes.await_health();
    fail(&mut nodes, if id == 1 { 2 } else { 1 });
    let began = Instant::now();
    let code = caller.call(&fetch, 7).error_code;
    // On a busy machine, the change of the ISR can take longer than the coordinator waits.
    let has_waited = began.elapsed().as_secs() >= patience_seconds;
    assert!(code == 0 || has_waited, "{code}");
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
    producer.init_transactions(DEADLINE).unwrap();
    let commit = move || {
        let listed = producer.client().fetch_metadata(Some("t"), DEADLINE);
        let mut offsets = TopicPartitionList::new();
        (offsets.add_partition_offset("t", 0, Offset::Offset(0))).unwrap();
        producer.begin_transaction().unwrap();
        (producer.send_offsets_to_transaction(&offsets, &group, DEADLINE)).unwrap();
        producer.commit_transaction(DEADLINE).unwrap();
        listed.unwrap().brokers().len()
    };
    assert_eq!(commit(), 3);

    nodes.stop(id);
    for other in (1..=3).filter(|it| *it != id) {
        let mut caller = connect(&nodes, other);
        wait_for("other clients to see only active brokers", || {
            let listed = caller.call(&metadata::Request::default(), 4).brokers;
            such_that(listed, |it| it.len() == 2)
        });
    }
    // The call ignores its timeout when it hangs.
    let (sender, receiver) = channel();
    std::thread::spawn(move || sender.send(commit()));
    assert_eq!(receiver.recv_timeout(DEADLINE), Ok(3));
}

#[test]
fn the_log_and_the_commands_say_that_groups_lack_brokers() {
    const FACTOR: &str = "offsets.topic.replication.factor requires 3 brokers";
    const CREATION: &str = "__consumer_offsets cannot be created";
    let nodes = start("group-few-brokers", 1);
    assert!(nodes.run_ok("cluster health", b"").contains(FACTOR));
    nodes.run_ok("topic create t --replication-factor 1", b"");
    let mut consume = riverrun("consume t --group g -b");
    consume.arg(nodes.bootstrap());
    let mut child = consume.stderr(Stdio::piped()).spawn().unwrap();
    let stderr = child.stderr.take().unwrap();
    let (sender, receiver) = channel();
    std::thread::spawn(move || sender.send(message_lines(stderr).next()));
    let printed = receiver.recv_timeout(DEADLINE);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(printed.unwrap().unwrap().contains(CREATION));
    nodes.await_log(1, CREATION);
}

#[test]
fn a_node_that_is_cut_off_sends_librdkafka_elsewhere_even_on_a_new_connection() {
    let mut nodes = start("cut-off-controller", 3);
    nodes.run_ok("topic create t --partitions 3 --replication-factor 3", b"");
    nodes.await_health();
    nodes.kill(2);
    nodes.kill(3);
    let controller_for = |software: &str| {
        let mut caller = connect(&nodes, 1);
        let request = api_versions::Request {
            client_software_name: software.to_owned(),
            client_software_version: "2".to_owned(),
            ..Default::default()
        };
        caller.try_call(&request, 3)?;
        let response = caller.try_call(&metadata::Request::default(), 4)?;
        // Node 2 may have been fenced before node 3 was killed.
        let listed = response.brokers.iter().map(|it| it.node_id);
        Some((response.controller_id, listed.filter(|&it| it != 1).min()?))
    };
    wait_for("only librdkafka to be sent to another node", || {
        let (for_others, next) = controller_for("other")?;
        ([for_others, controller_for("librdkafka")?.0] == [-1, next]).then_some(())
    });
}
