//! Admin requests in a cluster with a stalled controller, with nodes down, or with nodes that are
//! configured differently.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use types::ErrorCode;
use wire::messages::{create_topics, delete_topics, find_coordinator, metadata};

use crate::support::nodes::Nodes;
use crate::support::{Caller, equal, such_that, wait_for};

/// Starts three nodes, each with its own settings.
fn start(name: &str, settings: [&str; 3]) -> Nodes {
    let mut nodes = Nodes::reserve(name, 3);
    for (id, settings) in (1..).zip(settings) {
        let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
        nodes.spawn(id, &settings);
    }
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    nodes
}

fn caller(nodes: &Nodes, id: usize) -> Caller {
    Caller::new(nodes.client_port(id).address(), "admin")
}

fn json_of(nodes: &Nodes, command: &str) -> Value {
    serde_json::from_str(&nodes.run_ok(&format!("{command} -o json"), b"")).unwrap()
}

/// Returns the controller and the two other nodes.
fn roles(nodes: &Nodes) -> [usize; 3] {
    let controller = json_of(nodes, "cluster quorum")["controller"].as_u64();
    let controller = usize::try_from(controller.unwrap()).unwrap();
    [controller, controller % 3 + 1, (controller + 1) % 3 + 1]
}

fn creation(name: &str, replicas: &[i32]) -> create_topics::Request {
    let assignment = (!replicas.is_empty()).then(|| create_topics::Assignment {
        partition_index: 0,
        broker_ids: replicas.to_vec(),
    });
    create_topics::Request {
        topics: vec![create_topics::Topic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignment.into_iter().collect(),
            ..create_topics::Topic::default()
        }],
        ..create_topics::Request::default()
    }
}

fn topics(caller: &mut Caller, names: &[&str], may_create: bool) -> Vec<metadata::Topic> {
    let topic = |&name: &&str| metadata::RequestTopic {
        name: Some(name.to_owned()),
        ..metadata::RequestTopic::default()
    };
    let request = metadata::Request {
        topics: Some(names.iter().map(topic).collect()),
        allow_auto_topic_creation: may_create,
        ..metadata::Request::default()
    };
    caller.call(&request, 12).topics
}

fn codes(topics: &[metadata::Topic]) -> Vec<ErrorCode> {
    let codes = topics.iter().map(|it| ErrorCode::from_wire(it.error_code));
    codes.map(Option::unwrap).collect()
}

#[test]
fn a_request_to_a_stalled_controller_is_retried_unchanged_on_the_next_one() {
    let nodes = Nodes::start("control-stall", 3);
    nodes.await_health();
    let [controller, one, other] = roles(&nodes);
    let replicas = [other, one].map(|id| i32::try_from(id).unwrap());
    let (mut first, mut second) = (caller(&nodes, one), caller(&nodes, other));
    let dry_run = create_topics::Request {
        validate_only: true,
        ..creation("dry-run", &[])
    };
    // These requests make both nodes connect to the controller.
    first.call(&dry_run, 7);
    second.call(&dry_run, 7);
    nodes.signal(controller, "-STOP");
    first.send(&dry_run, 7);
    second.send(&creation("placed", &replicas), 7);
    for caller in [&mut first, &mut second] {
        let response = caller.receive::<create_topics::Request>(7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }
    let found = topics(&mut second, &["dry-run", "placed"], false);
    assert_eq!(
        codes(&found),
        [ErrorCode::UnknownTopicOrPartition, ErrorCode::None]
    );
    assert_eq!(found[1].partitions[0].replica_nodes, replicas);
}

#[test]
fn without_a_controller_requests_end_at_their_timeout_and_metadata_waits_once() {
    let mut nodes = Nodes::start("control-no-quorum", 3);
    nodes.await_health();
    let [controller, left, other] = roles(&nodes);
    let mut client = caller(&nodes, left);
    assert_eq!(
        client.call(&creation("known", &[]), 7).topics[0].error_code,
        0
    );
    nodes.kill(other);
    nodes.kill(controller);
    let began = Instant::now();
    let creation = create_topics::Request {
        timeout_ms: 300,
        ..creation("new", &[])
    };
    let deletion = delete_topics::Request {
        topic_names: vec!["known".to_owned()],
        timeout_ms: 300,
        ..delete_topics::Request::default()
    };
    let timed_out = ErrorCode::RequestTimedOut.code();
    assert_eq!(client.call(&creation, 7).topics[0].error_code, timed_out);
    assert_eq!(client.call(&deletion, 5).responses[0].error_code, timed_out);
    assert!(began.elapsed() >= Duration::from_millis(600));
    let found = topics(&mut client, &["a", "b", "c", "d", "e", "known"], true);
    assert_eq!(codes(&found)[..5], [ErrorCode::LeaderNotAvailable; 5]);
    assert_eq!(codes(&found)[5], ErrorCode::None);
}

#[test]
fn topics_partitions_and_the_first_group_are_created_while_a_node_is_down() {
    let mut nodes = start("control-node-down", ["offsets.topic.num.partitions=2"; 3]);
    nodes.run_ok("topic create old -p 1", b"");
    let [_, up, down] = roles(&nodes);
    nodes.kill(down);
    nodes.await_partition("old", |it| it["in_sync"].as_array().unwrap().len() == 2);
    nodes.run_ok("topic create new -p 2 -r 3", b"");
    nodes.run_ok("topic alter old -p 2", b"");
    let mut client = caller(&nodes, up);
    let find = find_coordinator::Request {
        key: "group".to_owned(),
        ..find_coordinator::Request::default()
    };
    wait_for("a coordinator", || {
        equal(&client.call(&find, 2).error_code, &0)
    });
    wait_for("the automatic creation", || {
        equal(&topics(&mut client, &["automatic"], true)[0].error_code, &0)
    });
    let names = ["old", "new", "automatic", "__consumer_offsets"];
    for topic in topics(&mut client, &names, false) {
        let sizes = |it: &metadata::Partition| (it.replica_nodes.len(), it.isr_nodes.len());
        assert_eq!(
            topic.partitions.last().map(sizes),
            Some((3, 2)),
            "{topic:?}"
        );
    }
    nodes.spawn(down, &[]);
    nodes.await_health();
}

#[test]
fn each_node_applies_its_own_topic_defaults() {
    let settings = ["num.partitions=2", "num.partitions=3", "num.partitions=4"];
    let nodes = start("control-defaults", settings);
    for (id, partitions) in (1..=3).zip(2..) {
        let created = caller(&nodes, id).call(&creation(&format!("t{id}"), &[]), 7);
        assert_eq!(created.topics[0].num_partitions, partitions);
    }
}

#[test]
fn the_static_min_isr_applies_again_after_an_unset() {
    let mut nodes = start("control-min-isr", ["min.insync.replicas=2"; 3]);
    let [_, leader, follower] = roles(&nodes);
    let replicas = [leader, follower].map(|id| i32::try_from(id).unwrap());
    let mut client = caller(&nodes, leader);
    client.call(&creation("t", &replicas), 7);
    nodes.run_ok("config set --brokers min.insync.replicas=3", b"");
    nodes.run_ok("config unset --brokers min.insync.replicas", b"");
    nodes.kill(follower);
    nodes.await_partition("t", |it| it["in_sync"] == json!([leader]));
    let request = wire::messages::produce::Request {
        acks: -1,
        ..crate::support::requests::produce_request("t", b"value")
    };
    wait_for("the leader to know the smaller ISR", || {
        let partition = topics(&mut client, &["t"], false)
            .remove(0)
            .partitions
            .remove(0);
        such_that(partition.isr_nodes, |it| it.len() <= 1)
    });
    let code = client.call(&request, 9).responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::NotEnoughReplicas.code());
}

#[test]
fn a_broker_with_a_long_session_timeout_is_not_fenced_by_a_controller_with_a_short_one() {
    let mut nodes = start("control-sessions", ["broker.session.timeout.ms=3000"; 3]);
    let [_, slow, _] = roles(&nodes);
    nodes.stop(slow);
    nodes.spawn(slow, &["broker.session.timeout.ms=60000".to_owned()]);
    nodes.await_health();
    let mut client = caller(&nodes, slow);
    client.call(&creation("t", &[i32::try_from(slow).unwrap()]), 7);
    let mut epoch = || topics(&mut client, &["t"], false)[0].partitions[0].leader_epoch;
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        assert_eq!(epoch(), 0);
    }
}

#[test]
fn a_second_drain_keeps_the_replication_factor_and_a_broker_that_is_down_stays_drained() {
    let mut nodes = Nodes::start("control-drain", 3);
    nodes.await_health();
    let [controller, drained, slow] = roles(&nodes);
    let replicas = [controller, drained].map(|id| i32::try_from(id).unwrap());
    caller(&nodes, controller).call(&creation("t", &replicas), 7);
    let lines = format!("{}\n", "line ".repeat(200)).repeat(8_000);
    nodes.run_ok("produce t", lines.as_bytes());
    nodes.run_ok(
        "config set --topic t leader.replication.throttled.replicas=*",
        b"",
    );
    nodes.run_ok(
        "config set --brokers leader.replication.throttled.rate=1MB",
        b"",
    );
    nodes.kill(drained);
    nodes.await_partition("t", |it| it["in_sync"] == json!([controller]));
    let drain = format!("cluster drain {drained}");
    let moves = json_of(&nodes, &format!("{drain} --no-wait"))["moves"].clone();
    assert_eq!(moves[0]["to"], json!([controller, slow]));
    for again in [
        drain.as_str(),
        "cluster rebalance",
        "topic reassign t --replication 2",
    ] {
        assert_eq!(
            json_of(&nodes, &format!("{again} --no-wait"))["moves"],
            json!([])
        );
    }
    nodes.run_ok(
        "config unset --brokers leader.replication.throttled.rate",
        b"",
    );
    nodes.run_ok(&drain, b"");
    nodes.await_partition("t", |it| it["replicas"] == json!([controller, slow]));
    nodes.run_ok(&drain, b"");
    assert!(!nodes.run("topic create wide -r 3", b"").status.success());
    nodes.run_ok(&format!("{drain} --undo"), b"");
    nodes.run_ok("topic create wide -r 3", b"");
}

#[test]
fn a_recreated_topic_has_higher_leader_epochs_after_a_restart_of_all_nodes() {
    let mut nodes = Nodes::start("control-epochs", 3);
    nodes.await_health();
    assert_eq!(json_of(&nodes, "cluster upgrade")["level"], 10);
    let mut client = caller(&nodes, 1);
    client.call(&creation("t", &[1, 2, 3]), 7);
    nodes.run_ok("topic reassign t --brokers 2,3 --replication 2", b"");
    let epoch = wait_for("a new leader epoch", || {
        let epoch = topics(&mut client, &["t"], false)[0].partitions[0].leader_epoch;
        such_that(epoch, |it| *it != 0)
    });
    nodes.run_ok("topic delete t", b"");
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.start_all();
    nodes.await_health();
    let mut client = caller(&nodes, 1);
    client.call(&creation("t", &[1, 2, 3]), 7);
    assert!(topics(&mut client, &["t"], false)[0].partitions[0].leader_epoch > epoch);
}

#[test]
fn a_metadata_response_that_is_built_in_steps_has_each_partition_once() {
    let nodes = Nodes::start("control-wide", 1);
    nodes.run_ok("topic create wide -p 1001 -r 1", b"");
    let mut caller = caller(&nodes, 1);
    for _ in 0..2 {
        let found = topics(&mut caller, &["wide", "missing", "wide"], false);
        assert_eq!(
            codes(&found),
            [ErrorCode::None, ErrorCode::UnknownTopicOrPartition]
        );
        let indexes = found[0].partitions.iter().map(|it| it.partition_index);
        assert!(indexes.eq(0..1_001));
    }
}
