//! Cluster tests: failover, quorum changes, repair of corrupt replicas, and rejection of
//! misconfigured nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::json;
use types::{ErrorCode, TopicId};
use wire::api::ApiKey;
use wire::messages::{delete_records, offset_fetch, produce};

use crate::support::librdkafka::{Producer, read_partition};
use crate::support::nodes::Nodes;
use crate::support::raw::Raw;
use crate::support::requests::{fetch_request, produce_request};
use crate::support::{Caller, Node, Port, Scratch, raw, such_that, wait_for};

#[test]
fn acknowledged_records_survive_the_death_of_any_node() {
    let mut nodes = Nodes::start("cluster-deaths", 3);
    nodes.run_ok("topic create t -p 3 -c min.insync.replicas=2", b"");
    let producer = Producer::new(&nodes.bootstrap(), &[("enable.idempotence", "true")]);
    let mut numbers = 0..;
    let mut send = |count| {
        for number in numbers.by_ref().take(count) {
            let partition = i32::try_from(number % 3).unwrap();
            producer.send("t", partition, number, number.to_string().as_bytes());
        }
    };
    for id in 1..=3 {
        send(500);
        nodes.kill(id);
        send(500);
        nodes.spawn(id, &[]);
        nodes.await_health();
    }
    let mut delivered: [BTreeMap<i64, usize>; 3] = Default::default();
    for report in producer.flush() {
        let (partition, offset) = report.position.expect("it was acknowledged");
        let partition = usize::try_from(partition).unwrap();
        delivered[partition].insert(offset, report.number);
    }
    for (partition, delivered) in (0..).zip(delivered) {
        assert_eq!(delivered.len(), 1_000);
        assert!(delivered.values().is_sorted());
        let read = read_partition(&nodes.bootstrap(), "t", partition);
        let read: BTreeMap<i64, usize> = (read.iter())
            .map(|it| {
                (
                    it.offset,
                    std::str::from_utf8(&it.value).unwrap().parse().unwrap(),
                )
            })
            .collect();
        assert_eq!(read, delivered, "partition {partition}");
    }
}

#[test]
fn a_stopping_leader_redirects_producers_without_an_error() {
    let nodes = Nodes::start("cluster-handover", 3);
    nodes.run_ok("topic create t -p 1 -c min.insync.replicas=2", b"");
    let text = nodes.partition("t");
    let leader = text["leader"].as_i64().unwrap();
    let id = usize::try_from(leader).unwrap();
    let mut producer = Caller::new(nodes.client_port(id).address(), "producer");
    let mut produce = || {
        let request = produce::Request {
            acks: -1,
            ..produce_request("t", b"value")
        };
        let response = producer.call(&request, 11);
        let partition = response.responses[0].partition_responses[0].clone();
        assert_eq!(partition.error_code, 0);
        (partition.base_offset, partition.current_leader.leader_id)
    };
    assert_eq!(produce(), (0, -1));
    nodes.signal(id, "-TERM");
    let (last, next) = (1..)
        .map(|offset| (offset, produce()))
        .inspect(|&(offset, (found, _))| assert_eq!(found, offset))
        .find_map(|(offset, (_, named))| (named != -1).then_some((offset, named)))
        .unwrap();
    assert_ne!(i64::from(next), leader);
    let next = usize::try_from(next).unwrap();
    let read = read_partition(&nodes.client_port(next).address().to_string(), "t", 0);
    assert_eq!(read.len(), usize::try_from(last + 1).unwrap());
}

#[test]
fn voter_changes_override_the_configured_voters() {
    let mut nodes = Nodes::start("cluster-votes", 3);
    let all = [(1, "voter"), (2, "voter"), (3, "voter")];
    nodes.await_roles(&all);
    nodes.kill(3);
    nodes.run_ok("cluster quorum --remove 3", b"");
    let two = [(1, "voter"), (2, "voter")];
    nodes.await_roles(&two);
    // The removal is persistent: the node returns as an observer, and remains one after another
    // node restarts.
    nodes.spawn(3, &[]);
    let follows = [(1, "voter"), (2, "voter"), (3, "observer")];
    nodes.await_roles(&follows);
    nodes.kill(1);
    nodes.spawn(1, &[]);
    nodes.await_health();
    nodes.await_roles(&follows);
    nodes.run_ok("cluster quorum --add 3", b"");
    nodes.await_roles(&all);
    for (refused, why) in [
        ("--add 3", "node 3 votes already"),
        ("--remove 9", "node 9 does not vote"),
        ("--add 9", "node 9 does not follow the controller quorum"),
    ] {
        let output = nodes.run(&format!("cluster quorum {refused}"), b"");
        assert!(!output.status.success());
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.contains(why), "{text}");
    }
}

#[test]
fn the_active_controller_can_be_removed_as_a_voter() {
    let nodes = Nodes::start("cluster-vote-of-leader", 3);
    nodes.await_roles(&[(1, "voter"), (2, "voter"), (3, "voter")]);
    let text = nodes.run_ok("cluster quorum -o json", b"");
    let text: serde_json::Value = serde_json::from_str(&text).unwrap();
    let leader = text["controller"].as_i64().unwrap();
    nodes.run_ok(&format!("cluster quorum --remove {leader}"), b"");
    nodes.run_ok(&format!("cluster quorum --add {leader}"), b"");
    nodes.run_ok(&format!("cluster quorum --remove {leader}"), b"");
    let role = |node| {
        let role = if node == leader { "observer" } else { "voter" };
        (node, role)
    };
    nodes.await_roles(&[1, 2, 3].map(role));
    nodes.run_ok("topic create t -p 1", b"");
}

#[test]
fn requests_to_a_non_leader_fail_in_every_version() {
    let nodes = Nodes::start("cluster-elsewhere", 3);
    nodes.run_ok("topic create t -p 1", b"");
    let text = nodes.run_ok("topic describe t -o json", b"");
    let text: serde_json::Value = serde_json::from_str(&text).unwrap();
    let leader = text["partitions"][0]["leader"].as_i64().unwrap();
    let id: TopicId = text["id"].as_str().unwrap().parse().unwrap();
    let another = if leader == 1 { 2 } else { 1 };
    let address = nodes.client_port(another).address();
    let elsewhere = ErrorCode::NotLeaderOrFollower.code();

    let served = ApiKey::Produce.api().served;
    for version in served.min..=served.max {
        let mut request = produce_request("t", b"value");
        request.topic_data[0].topic_id = id;
        let response = Caller::new(address, "client").call(&request, version);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, elsewhere, "{version}");
        let named = i64::from(partition.current_leader.leader_id);
        assert_eq!(named, if version >= 10 { leader } else { -1 });
    }
    let served = ApiKey::Fetch.api().served;
    for version in served.min..=served.max {
        let mut request = fetch_request("t", 1_000);
        request.topics[0].topic_id = id;
        request.topics[0].partitions[0].fetch_offset = 1;
        let response = Caller::new(address, "client").call(&request, version);
        let partition = &response.responses[0].partitions[0];
        assert_ne!(partition.error_code, 0, "{version}");
    }
}

#[test]
fn a_paused_node_rejoins_the_isr_of_idle_partitions() {
    let nodes = Nodes::start("cluster-frozen", 3);
    nodes.run_ok("topic create t -p 6", b"");
    nodes.await_health();
    nodes.signal(2, "-STOP");
    nodes.await_log(1, "a broker was silent");
    nodes.signal(2, "-CONT");
    nodes.await_health();
}

#[test]
fn the_death_of_a_node_is_logged_once() {
    let mut nodes = Nodes::start("cluster-one-line", 3);
    nodes.run_ok("topic create t -p 6", b"");
    nodes.await_health();
    nodes.kill(2);
    nodes.await_log(1, "a broker was silent");
    // The controller decides this after all requests to fence the node.
    nodes.run_ok("topic delete t", b"");
    let lines = std::iter::repeat_with(|| nodes.await_log(1, ""));
    for line in lines.take_while(|it| !it.contains("deleted a topic")) {
        assert!(!line.contains("a broker was silent"), "{line}");
    }
}

#[test]
fn a_group_resumes_after_the_death_of_any_node() {
    let mut nodes = Nodes::start("cluster-groups", 3);
    nodes.run_ok("topic create t -p 1", b"");
    nodes.run_ok("produce t", b"1\n2\n3\n4\n");
    for id in 1..=3 {
        let read = nodes.run_ok("consume t -g group -n 1", b"");
        assert_eq!(read, format!("{id}\n"));
        nodes.kill(id);
        let lag = nodes.run_ok("group lag group -o json", b"");
        let lag: serde_json::Value = serde_json::from_str(&lag).unwrap();
        assert_eq!(lag["partitions"][0]["committed"], id, "{lag}");
        nodes.spawn(id, &[]);
        nodes.await_health();
    }
    assert_eq!(nodes.run_ok("consume t -g group -n 1", b""), "4\n");
}

#[test]
fn a_single_node_grows_into_a_cluster_and_keeps_its_data() {
    let mut nodes = Nodes::reserve("cluster-growth", 3);
    let alone = Node::dev(&nodes.data(1)).port(nodes.client_port(1)).start();
    nodes.run_ok("topic create t -p 2 -r 1", b"");
    nodes.run_ok("produce t -p 1", b"1\n2\n");
    assert_eq!(nodes.run_ok("consume t -g group -n 1", b""), "1\n");
    alone.kill();

    nodes.start_all();
    nodes.run_ok("topic create asked -r 1", b"");
    let few = json!([{"kind": "few_replicas", "topic": "t", "replicas": 1, "wanted": 3,
        "message": "t has a replication factor of 1, not 3: riverrun topic reassign t --replication 3"}]);
    wait_for(
        "the topic of the standalone node to be the only problem",
        || {
            let health = nodes.run("cluster health -o json", b"").stdout;
            let health: serde_json::Value = serde_json::from_slice(&health).unwrap_or_default();
            such_that(health, |it| it["problems"] == few)
        },
    );
    nodes.run_ok("topic reassign t --replication 3", b"");
    // The cluster is not healthy until the controller has replicated the offsets topic.
    nodes.await_health();
    nodes.kill(1);
    assert_eq!(nodes.run_ok("consume t -g group -n 1", b""), "2\n");
}

#[test]
fn the_default_min_isr_applies_to_topics_without_an_override() {
    let mut nodes = Nodes::reserve("cluster-minimum", 3);
    let minimum = ["min.insync.replicas=2".to_owned()];
    (1..=3).for_each(|id| nodes.spawn(id, &minimum));
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.run_ok("topic create t -p 1 -r 2", b"");
    nodes.await_health();
    let partition = nodes.partition("t");
    let [leader, follower] = [0, 1].map(|at| node(&partition["replicas"][at]).unwrap());
    nodes.kill(follower);
    nodes.await_partition("t", |it| it["in_sync"].as_array().unwrap().len() == 1);
    let health = nodes.run("cluster health -o json", b"");
    assert_eq!(health.status.code(), Some(1));
    let text: serde_json::Value = serde_json::from_slice(&health.stdout).unwrap();
    let problems = text["problems"].as_array().unwrap();
    let refuses = |it: &&serde_json::Value| it["kind"] == "under_min_in_sync" && it["topic"] == "t";
    let problem = problems
        .iter()
        .find(refuses)
        .unwrap_or_else(|| panic!("{text}"));
    assert_eq!(problem["partition"], json!(0));
    let address = nodes.client_port(leader).address();
    let mut request = produce_request("t", b"value");
    request.acks = -1;
    let refused = Caller::new(address, "client").call(&request, 9);
    let code = refused.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::NotEnoughReplicas.code());
}

#[test]
fn the_newest_topic_survives_a_crash_of_all_nodes() {
    let mut nodes = Nodes::start("cluster-blackout", 3);
    nodes.await_health();
    // This is the last metadata record, so no log records yet that it is committed.
    nodes.run_ok("topic create t -p 3", b"");
    // An idempotent producer would allocate a producer ID, which writes another metadata record.
    let producer = Producer::new(&nodes.bootstrap(), &[("enable.idempotence", "false")]);
    for partition in 0..3 {
        producer.send("t", partition, 0, b"value");
    }
    assert!(producer.flush().iter().all(|it| it.position.is_some()));
    drop(producer);
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.start_all();
    nodes.await_health();
    let read = "consume t --offset beginning --exit";
    assert_eq!(nodes.run_ok(read, b""), "value\n".repeat(3));
}

#[test]
fn adding_a_data_directory_keeps_unreplicated_partitions() {
    let mut nodes = Nodes::start("cluster-directories", 3);
    nodes.run_ok("topic create t -p 3 -r 1", b"");
    nodes.run_ok("produce t -p 2", b"1\n2\n");
    for id in 1..=3 {
        nodes.stop(id);
        let data = nodes.data(id).display().to_string();
        nodes.spawn(id, &[format!("data.dir={data},{data}-more")]);
        nodes.await_health();
    }
    let read = "consume t --offset beginning --exit";
    assert_eq!(nodes.run_ok(read, b""), "1\n2\n");
}

#[test]
fn a_corrupt_replica_is_repaired_from_the_others() {
    let mut nodes = Nodes::start("cluster-damage", 3);
    nodes.run_ok("topic create t -p 1", b"");
    let lines = format!("{}\n", "line ".repeat(100)).repeat(2_000);
    nodes.run_ok("produce t", lines.as_bytes());
    let damaged = node(&nodes.partition("t")["leader"]).unwrap();
    nodes.stop(damaged);
    flip_bit(&nodes.data(damaged).join("logs"), 500_000);
    nodes.spawn(damaged, &[]);
    nodes.await_health();
    // The first replica in the ISR is elected next. That is the original leader.
    nodes.kill(node(&nodes.partition("t")["leader"]).unwrap());
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(damaged));
    assert_eq!(
        nodes.run_ok("consume t --offset beginning --exit", b""),
        lines
    );
    nodes.await_log(damaged, "repaired a damaged segment");
    assert_eq!(
        nodes.run_ok("consume t --offset beginning --exit", b""),
        lines
    );
}

#[test]
fn a_leader_that_cannot_repair_resigns_and_intact_records_stay_readable() {
    let mut nodes = Nodes::start("cluster-shared-damage", 3);
    nodes.run_ok("topic create t -p 1 -r 2", b"");
    nodes.run_ok("produce t", b"damaged\n");
    nodes.run_ok("produce t", b"sound\n");
    let replicas = nodes.partition("t")["replicas"].clone();
    let [first, second] = [0, 1].map(|at| node(&replicas[at]).unwrap());
    for id in [second, first] {
        nodes.stop(id);
        // Just after the header of the first batch.
        flip_bit(&nodes.data(id).join("logs"), 65);
        nodes.spawn(id, &[]);
        nodes.await_health();
    }
    let partition = nodes.partition("t");
    let leader = node(&partition["leader"]).unwrap();
    let mut reader = Caller::new(nodes.client_port(leader).address(), "client");
    // Clients are sent to the other replica until it has turned out to be damaged too.
    let code = wait_for("the damage to be reported", || {
        let response = reader.call(&fetch_request("t", 1_000), 12);
        let code = response.responses[0].partitions[0].error_code;
        such_that(code, |it| *it != ErrorCode::NotLeaderOrFollower.code())
    });
    assert_eq!(code, ErrorCode::CorruptMessage.code());
    nodes.await_log(leader, "a damaged segment cannot be repaired yet");
    let epoch = |partition: &serde_json::Value| partition["leader_epoch"].as_i64().unwrap();
    nodes.await_partition("t", |it| epoch(it) > epoch(&partition));
    assert_eq!(nodes.run_ok("consume t --offset 1 --exit", b""), "sound\n");
}

/// Starts three nodes with one offsets partition, in which a group has committed one of two records.
fn with_commit(name: &str, replicas: usize) -> (Nodes, [String; 2]) {
    let mut nodes = Nodes::reserve(name, 3);
    let settings = [
        "offsets.topic.num.partitions=1".to_owned(),
        format!("offsets.topic.replication.factor={replicas}"),
    ];
    (1..=3).for_each(|id| nodes.spawn(id, &settings));
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.run_ok("topic create t -p 1", b"");
    nodes.run_ok("produce t", b"1\n2\n");
    nodes.run_ok("consume t -g group -n 1", b"");
    nodes.await_health();
    (nodes, settings)
}

fn stop_and_damage_commit(nodes: &mut Nodes, damaged: usize) {
    nodes.stop(damaged);
    // Padding gives the segments of both topics the same size.
    let has_commit = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap();
        bytes.windows(5).any(|it| it == b"group")
    };
    let mut files = files_below(&nodes.data(damaged).join("logs")).into_iter();
    flip_bit_of(&files.find(has_commit).unwrap(), 100);
}

#[test]
fn a_group_keeps_its_offsets_when_a_damaged_replica_becomes_its_coordinator() {
    let (mut nodes, settings) = with_commit("cluster-next-coordinator", 3);
    let topic = "__consumer_offsets";
    let damaged = node(&nodes.partition(topic)["leader"]).unwrap();
    stop_and_damage_commit(&mut nodes, damaged);
    nodes.spawn(damaged, &settings);
    nodes.await_health();
    let killed = node(&nodes.partition(topic)["leader"]).unwrap();
    nodes.kill(killed);
    // The damaged node is elected next, and hands over again if its repair is slow.
    nodes.await_partition(topic, |it| {
        node(&it["leader"]).is_some_and(|it| it != killed)
    });
    assert_eq!(nodes.run_ok("consume t -g group -n 1", b""), "2\n");
    nodes.await_log(damaged, "repaired a damaged segment");
}

#[test]
fn a_coordinator_that_is_cut_off_closes_even_a_new_connection() {
    let (mut nodes, _) = with_commit("cluster-stale-coordinator", 3);
    let last = node(&nodes.partition("__consumer_offsets")["leader"]).unwrap();
    let address = nodes.client_port(last).address();
    let stays_open = || {
        let mut connection = Raw::connect(address);
        connection.send_frame(&raw::request(10, 0, 1, b"\0\x05group"));
        assert!(connection.frame().is_some());
        connection.send_frame(&raw::api_versions(2));
        connection.frame().is_some()
    };
    assert!(stays_open());
    for other in (1..=3).filter(|it| *it != last) {
        nodes.kill(other);
    }
    nodes.await_log(last, "refusing clients");
    // That line may be about a partition of another shard.
    wait_for("the node to close a connection", || !stays_open());
}

#[test]
fn a_coordinator_waits_until_its_log_is_repaired() {
    let (mut nodes, settings) = with_commit("cluster-coordinator", 2);
    let topic = "__consumer_offsets";
    let replicas = nodes.partition(topic)["replicas"].clone();
    let [damaged, other] = [0, 1].map(|at| node(&replicas[at]).unwrap());
    // Without the other replica, the damaged node can neither repair its log nor hand it over.
    nodes.stop(other);
    nodes.await_partition(topic, |it| it["in_sync"] == json!([damaged]));
    stop_and_damage_commit(&mut nodes, damaged);
    nodes.spawn(damaged, &settings);
    nodes.await_log(damaged, "of this partition are unavailable");
    nodes.await_partition(topic, |it| node(&it["leader"]) == Some(damaged));
    let request = offset_fetch::Request {
        group_id: "group".to_owned(),
        topics: None,
        ..offset_fetch::Request::default()
    };
    let response = Caller::new(nodes.client_port(damaged).address(), "client").call(&request, 7);
    assert_eq!(
        response.error_code,
        ErrorCode::CoordinatorLoadInProgress.code()
    );
    nodes.spawn(other, &settings);
    nodes.await_log(damaged, "repaired a damaged segment");
    nodes.await_health();
    nodes.kill(other);
    nodes.await_partition(topic, |it| node(&it["leader"]) == Some(damaged));
    let mut caller = Caller::new(nodes.client_port(damaged).address(), "client");
    let response = wait_for("the offsets", || {
        such_that(caller.call(&request, 7), |it| it.error_code == 0)
    });
    assert_eq!(response.topics[0].partitions[0].committed_offset, 1);
    nodes.spawn(other, &settings);
    nodes.await_health();
    assert_eq!(nodes.run_ok("consume t -g group -n 1", b""), "2\n");
}

/// Stops both replicas of a partition. The first one returned has one more record than the other.
fn stopped_with_a_record_on_one(
    name: &str,
    min_isr: usize,
    end: fn(&mut Nodes, usize),
) -> (Nodes, [usize; 2]) {
    let mut nodes = Nodes::start(name, 3);
    let create = format!("topic create t -p 1 -r 2 -c min.insync.replicas={min_isr}");
    nodes.run_ok(&create, b"");
    nodes.run_ok("produce t", b"on both\n");
    let replicas = nodes.partition("t")["replicas"].clone();
    let [longer, other] = [0, 1].map(|at| node(&replicas[at]).unwrap());
    end(&mut nodes, other);
    nodes.await_partition("t", |it| it["in_sync"].as_array().unwrap().len() == 1);
    let mut request = produce_request("t", b"on one");
    request.acks = 1;
    let taken = Caller::new(nodes.client_port(longer).address(), "client").call(&request, 9);
    assert_eq!(taken.responses[0].partition_responses[0].error_code, 0);
    nodes.stop(longer);
    (nodes, [longer, other])
}

/// Asserts that the corrupt replica rejoins the ISR and keeps a copy of the record that only it
/// had.
fn assert_heals(mut nodes: Nodes, [damaged, other]: [usize; 2]) {
    nodes.await_health();
    let copies = files_below(&nodes.data(damaged).join("removed"));
    let has_record = |path: PathBuf| std::fs::read(path).unwrap().ends_with(b"on one\0");
    assert!(copies.into_iter().any(has_record));
    nodes.run_ok("produce t", b"after\n");
    nodes.kill(other);
    // Without a second replica, the new leader may not be able to advance its high watermark.
    nodes.spawn(other, &[]);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(damaged));
    nodes.await_health();
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, "on both\nafter\n");
}

#[test]
fn a_lone_leader_with_an_uncommitted_record_reports_no_end_offset() {
    let (mut nodes, [longer, _]) = stopped_with_a_record_on_one("cluster-lone", 2, Nodes::stop);
    nodes.spawn(longer, &[]);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(longer));
    // On its own, it cannot know whether its last record is committed.
    assert!(nodes.partition("t")["next_offset"].is_null());
}

#[test]
fn a_follower_that_diverges_in_a_corrupt_range_truncates_once_ineligible() {
    let (mut nodes, [damaged, other]) =
        stopped_with_a_record_on_one("cluster-damaged-end", 2, Nodes::stop);
    // Corrupting the length of the first batch hides the start of the second, where the logs
    // diverge.
    flip_bit(&nodes.data(damaged).join("logs"), 10);
    nodes.spawn(other, &[]);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(other));

    nodes.spawn(damaged, &[]);
    // The replica is still eligible for election, so it cannot truncate yet.
    nodes.await_log(damaged, "a replica cannot follow its leader");
    assert_heals(nodes, [damaged, other]);
}

#[test]
fn a_corrupt_leader_yields_to_the_eligible_follower_that_it_blocks() {
    let (mut nodes, [damaged, other]) =
        stopped_with_a_record_on_one("cluster-damaged-leader", 2, Nodes::kill);
    // The first batch is 75 bytes long, so this hits the checksum of the second.
    flip_bit(&nodes.data(damaged).join("logs"), 75 + 18);
    nodes.spawn(damaged, &[]);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(damaged));
    nodes.spawn(other, &[]);
    assert_heals(nodes, [damaged, other]);
}

#[test]
fn a_follower_catches_up_once_corrupt_unreplicated_records_are_deleted() {
    let (mut nodes, [damaged, other]) =
        stopped_with_a_record_on_one("cluster-only-copy", 1, Nodes::kill);
    flip_bit(&nodes.data(damaged).join("logs"), 75 + 18);
    nodes.spawn(damaged, &[]);
    nodes.spawn(other, &[]);
    nodes.await_log(damaged, "a damaged segment cannot be repaired yet");
    nodes.await_partition("t", |it| it["next_offset"] == 2);
    let mut admin = Caller::new(nodes.client_port(damaged).address(), "client");
    let taken = admin.call(&produce_request("t", b"after"), 9);
    assert_eq!(taken.responses[0].partition_responses[0].base_offset, 2);
    assert_eq!(nodes.partition("t")["in_sync"], json!([damaged]));

    let request = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: "t".to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset: 2,
            }],
        }],
        timeout_ms: 20_000,
    };
    let deleted = admin.call(&request, 2);
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    nodes.await_partition("t", |it| it["in_sync"].as_array().unwrap().len() == 2);
    nodes.kill(damaged);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(other));
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, "after\n");
}

/// Lists the files in the subdirectories of a directory.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let directories = std::fs::read_dir(directory).unwrap();
    let files = directories.flat_map(|it| std::fs::read_dir(it.unwrap().path()).unwrap());
    files.map(|it| it.unwrap().path()).collect()
}

/// Flips one bit in the largest segment.
fn flip_bit(logs: &Path, position: usize) {
    let segments = files_below(logs)
        .into_iter()
        .filter(|it| it.extension().is_some_and(|it| it == "log"));
    let size = |path: &PathBuf| std::fs::metadata(path).unwrap().len();
    flip_bit_of(&segments.max_by_key(size).unwrap(), position);
}

fn flip_bit_of(path: &Path, position: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[position] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn a_partition_that_lost_its_isr_recovers_only_on_explicit_request() {
    let mut nodes = Nodes::start("cluster-recovery", 3);
    nodes.run_ok("topic create t -p 1 -r 2", b"");
    nodes.run_ok("produce t", b"on both\n");
    let replicas = nodes.partition("t")["replicas"].clone();
    let [leader, follower] = [0, 1].map(|at| node(&replicas[at]).unwrap());
    nodes.kill(follower);
    nodes.await_partition("t", |it| it["in_sync"].as_array().unwrap().len() == 1);
    nodes.run_ok("produce t", b"on one\n");
    nodes.kill(leader);
    nodes.spawn(follower, &[]);
    nodes.await_partition("t", |it| it["leader"].is_null());
    nodes.await_log(follower, " ready");

    let refused = nodes.run("topic recover t", b"");
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(nodes.partition("t")["leader"].is_null());
    let text = nodes.run_ok("topic recover t --accept-data-loss", b"");
    assert_eq!(text, "t partition 0 has a leader again\n");
    let read = "consume t --offset beginning --exit";
    assert_eq!(nodes.run_ok(read, b""), "on both\n");
    nodes.run_ok("produce t", b"after\n");
    // The old leader truncates its last record and keeps a copy in `removed`.
    nodes.spawn(leader, &[]);
    nodes.await_health();
    let removed = nodes.data(leader).join("removed");
    let kept: Vec<_> = std::fs::read_dir(removed).unwrap().collect();
    assert_eq!(kept.len(), 1);
    let kept = kept[0].as_ref().unwrap().path();
    let kept = std::fs::read(kept.join("00000000000000000001.log")).unwrap();
    assert!(kept.windows(6).any(|bytes| bytes == b"on one"));
    nodes.kill(follower);
    nodes.await_partition("t", |it| node(&it["leader"]) == Some(leader));
    assert_eq!(nodes.run_ok(read, b""), "on both\nafter\n");
}

#[test]
fn a_cluster_recovers_from_its_last_remaining_disk() {
    let mut nodes = Nodes::start("cluster-last-disk", 3);
    // A non-voting broker that stays up throughout.
    let port = Port::reserve();
    nodes.spawn(4, &[format!("cluster.listen={}", port.address())]);
    nodes.await_log(4, " ready");
    nodes.run_ok("topic create t -p 1", b"");
    nodes.run_ok("produce t", b"on all\n");
    nodes.await_health();
    let mut needless = nodes.command("recover-quorum", 2, &[]);
    let refused = needless.arg("--accept-data-loss").output().unwrap();
    assert!(!refused.status.success(), "{refused:?}");
    for id in 1..=3 {
        nodes.kill(id);
    }
    for lost in [1, 3] {
        std::fs::remove_dir_all(nodes.data(lost)).unwrap();
    }
    let mut recover = nodes.command("recover-quorum", 2, &[]);
    let recovered = recover.arg("--accept-data-loss").output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    nodes.spawn(2, &[]);
    nodes.spawn(1, &[]);
    nodes.spawn(3, &[]);
    nodes.await_health();
    nodes.await_partition("t", |it| it["in_sync"].as_array().unwrap().len() == 3);
    // The other nodes have caught up and are voters again, so node 2 can fail.
    nodes.kill(2);
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, "on all\n");
}

#[test]
fn all_disks_can_be_replaced_one_at_a_time() {
    let mut nodes = Nodes::start("cluster-all-disks", 3);
    nodes.run_ok("topic create t -p 1", b"");
    nodes.run_ok("produce t", b"on the first disks\n");
    for id in 1..=3 {
        nodes.await_health();
        nodes.kill(id);
        std::fs::remove_dir_all(nodes.data(id)).unwrap();
        nodes.spawn(id, &[]);
        nodes.await_log(id, " ready");
        let quorum = nodes.run_ok("cluster quorum", b"");
        assert!(!quorum.contains("observer"), "{quorum}");
    }
    nodes.await_health();
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert_eq!(read, "on the first disks\n");
}

fn node(id: &serde_json::Value) -> Option<usize> {
    usize::try_from(id.as_u64()?).ok()
}

#[test]
fn both_sides_log_why_a_node_is_rejected() {
    let mut nodes = Nodes::start("cluster-misfits", 3);
    let folder = Scratch::new("cluster-misfit");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let data = |name: &str| format!("data.dir={}", path(name));
    let elsewhere = ["node.id=3", "cluster.listen=127.0.0.1:0"].map(str::to_owned);
    let mut assert_rejected = |settings: &[String], reason: &str, peer_reason: &str| {
        nodes.spawn(4, &[&elsewhere[..], settings].concat());
        nodes.await_log(4, reason);
        nodes.await_log(2, peer_reason);
        nodes.kill(4);
    };

    std::fs::write(path("secret"), "another secret").unwrap();
    let secret = format!("cluster.secret.file={}", path("secret"));
    let differ = "the shared secrets differ (cluster.secret.file)";
    assert_rejected(&[data("a"), secret], differ, differ);

    let taken = "node.id 3 is taken: a broker with other data runs at ";
    assert_rejected(&[data("b")], taken, taken);

    let alone = Node::dev(folder.path().join("c").as_path()).start();
    let producer = Producer::new(&alone.bootstrap(), &[]);
    producer.send("t", 0, 0, b"of another cluster");
    assert!(producer.flush()[0].position.is_some());
    alone.kill();
    let other = [data("c"), "node.id=1".to_owned()];
    assert_rejected(
        &other,
        "another cluster",
        "node 1 belongs to another cluster",
    );
}
