//! Consumer group tests. Acknowledged commits survive `kill -9`, even during a rebalance, and
//! invalid requests get Kafka's error codes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use types::ErrorCode;
use wire::messages::describe_configs::RESOURCE_TOPIC;
use wire::messages::incremental_alter_configs::OPERATION_SET;
use wire::messages::{
    create_topics, delete_groups, delete_records, delete_topics, heartbeat,
    incremental_alter_configs, join_group, leave_group, list_groups, list_offsets, offset_commit,
    offset_fetch, produce, sync_group,
};

use crate::support::requests::{self, await_coordinators, create_topic, produce_request};
use crate::support::{Caller, Node, Port, Scratch, such_that, wait_for};

const TOPIC: &str = "read-by-groups";

/// The number of concurrent groups, each with two members.
const GROUPS: usize = 6;

const NO_DELAY: &[&str] = &["--set", "group.initial.rebalance.delay.ms=0"];

/// The number of times to kill the broker. The release checks set a higher one.
fn kills() -> usize {
    std::env::var("RIVERRUN_KILLS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(5)
}

/// Starts a broker and creates the topic.
fn start(port: &Port, scratch: &Scratch) -> Node {
    let broker = Node::dev(scratch.path()).port(port).args(NO_DELAY).start();
    let mut admin = Caller::new(broker.address(), "admin");
    let created = admin.call(
        &create_topics::Request {
            topics: vec![create_topics::Topic {
                name: TOPIC.to_owned(),
                num_partitions: 2,
                replication_factor: 1,
                ..Default::default()
            }],
            timeout_ms: 30_000,
            ..Default::default()
        },
        5,
    );
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    await_coordinators(&mut admin);
    broker
}

/// Two members of a group that repeatedly join, sync, commit and leave.
struct Pair {
    group: String,
    /// The last offset that was sent in a commit.
    sent: i64,
    /// The last offset whose commit was acknowledged.
    acknowledged: i64,
    /// The number of pairs with at least one acknowledged commit.
    begun: Arc<AtomicUsize>,
}

/// A group member and its connection.
struct Member {
    caller: Caller,
    id: String,
    generation: i32,
    is_leader: bool,
}

impl Member {
    /// Returns `None` if the connection fails.
    fn new(address: SocketAddr) -> Option<Self> {
        Some(Self {
            caller: Caller::try_new(address, "member")?,
            id: String::new(),
            generation: -1,
            is_leader: false,
        })
    }

    fn join_request(&self, group: &str) -> join_group::Request {
        join_group::Request {
            group_id: group.to_owned(),
            session_timeout_ms: 6_000,
            rebalance_timeout_ms: 6_000,
            member_id: self.id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![join_group::Protocol {
                name: "range".to_owned(),
                metadata: Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\0"),
            }],
            ..Default::default()
        }
    }

    /// Obtains a member ID, which makes the next rebalance wait for this member.
    fn request_member_id(&mut self, group: &str) -> Option<()> {
        let request = self.join_request(group);
        self.id = self.caller.try_call(&request, 5)?.member_id;
        Some(())
    }

    fn send_join(&mut self, group: &str) {
        let request = self.join_request(group);
        self.caller.send(&request, 5);
    }

    /// Reads the JoinGroup response. Retries while the coordinator is loading or requires a new
    /// member ID.
    fn joined(&mut self, group: &str) -> Option<i16> {
        loop {
            let joined = self.caller.try_receive::<join_group::Request>(5)?;
            match ErrorCode::from_wire(joined.error_code) {
                Some(ErrorCode::MemberIdRequired) => self.id = joined.member_id,
                Some(ErrorCode::CoordinatorLoadInProgress) => {}
                Some(ErrorCode::None) => {
                    self.id.clone_from(&joined.member_id);
                    self.generation = joined.generation_id;
                    self.is_leader = joined.leader == joined.member_id;
                    return Some(0);
                }
                // The member joined before the crash and was never persisted.
                Some(ErrorCode::UnknownMemberId) => self.id.clear(),
                _ => return Some(joined.error_code),
            }
            self.send_join(group);
        }
    }

    fn sync(&mut self, group: &str, members: &[&str]) -> Option<i16> {
        let assignment = |id: &&str| sync_group::Assignment {
            member_id: (*id).to_owned(),
            assignment: Bytes::from((*id).to_owned()),
        };
        let request = sync_group::Request {
            group_id: group.to_owned(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments: members.iter().map(assignment).collect(),
            ..Default::default()
        };
        let synced = self.caller.try_call(&request, 3)?;
        if synced.error_code == 0 {
            assert_eq!(synced.assignment, self.id.as_bytes(), "its own assignment");
        }
        Some(synced.error_code)
    }

    fn commit(&mut self, group: &str, partition: i32, offset: i64) -> Option<i16> {
        let request = commit_request(group, &self.id, self.generation, partition, offset);
        let committed = self.caller.try_call(&request, 7)?;
        Some(committed.topics[0].partitions[0].error_code)
    }

    fn leave(&mut self, group: &str) -> Option<()> {
        let request = leave_group::Request {
            group_id: group.to_owned(),
            members: vec![leave_group::Member {
                member_id: self.id.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.caller.try_call(&request, 3).map(drop)
    }
}

fn commit_request(
    group: &str,
    member: &str,
    generation: i32,
    partition: i32,
    offset: i64,
) -> offset_commit::Request {
    offset_commit::Request {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        generation_id_or_member_epoch: generation,
        topics: vec![offset_commit::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![offset_commit::Partition {
                partition_index: partition,
                committed_offset: offset,
                committed_metadata: Some(format!("note {offset}")),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn fetch_request(group: &str) -> offset_fetch::Request {
    offset_fetch::Request {
        group_id: group.to_owned(),
        topics: Some(vec![offset_fetch::Topic {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0],
        }]),
        require_stable: true,
        ..Default::default()
    }
}

impl Pair {
    /// Runs until `stop` is set. Returns `None` if the broker dies first.
    fn work(&mut self, address: SocketAddr, stop: &AtomicBool) -> Option<()> {
        while !stop.load(Ordering::Relaxed) {
            let (mut one, mut two) = (Member::new(address)?, Member::new(address)?);
            // The first member may be alone, or may find members left over from before a crash.
            one.send_join(&self.group);
            if one.joined(&self.group)? != 0 {
                continue;
            }
            let (own, rest) = (one.id.clone(), self.group.clone());
            one.sync(&rest, &[&own])?;
            self.commit(&mut one)?;
            two.request_member_id(&self.group)?;
            two.send_join(&self.group);
            one.send_join(&self.group);
            let joined = (one.joined(&self.group)?, two.joined(&self.group)?);
            if joined != (0, 0) || one.generation != two.generation {
                continue;
            }
            let ids = [one.id.clone(), two.id.clone()];
            let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
            let (leader, follower) = if one.is_leader {
                (&mut one, &mut two)
            } else {
                (&mut two, &mut one)
            };
            if leader.sync(&self.group, &ids)? == 0 {
                follower.sync(&self.group, &[])?;
                self.commit(leader)?;
                self.commit(follower)?;
            }
            one.leave(&self.group)?;
            two.leave(&self.group)?;
        }
        Some(())
    }

    fn commit(&mut self, member: &mut Member) -> Option<()> {
        self.sent += 1;
        let group = self.group.clone();
        if member.commit(&group, 0, self.sent)? == 0 {
            if self.acknowledged < 0 {
                self.begun.fetch_add(1, Ordering::Relaxed);
            }
            self.acknowledged = self.sent;
        }
        Some(())
    }

    /// Fetches the group's committed offset.
    fn committed(&self, caller: &mut Caller) -> i64 {
        let fetched = caller.call(&fetch_request(&self.group), 7);
        assert_eq!(fetched.error_code, 0);
        let partition = &fetched.topics[0].partitions[0];
        if partition.committed_offset >= 0 {
            let note = format!("note {}", partition.committed_offset);
            assert_eq!(partition.metadata.as_deref(), Some(note.as_str()));
        }
        partition.committed_offset
    }
}

#[test]
fn acknowledged_commits_survive_kill_9_in_the_middle_of_rebalances() {
    let scratch = Scratch::new("group-kill");
    let port = Port::reserve();
    let mut broker = start(&port, &scratch);
    let address = port.address();
    let begun = Arc::new(AtomicUsize::new(0));
    let mut pairs: Vec<Pair> = (0..GROUPS)
        .map(|number| Pair {
            group: format!("pair-{number}"),
            sent: 0,
            acknowledged: -1,
            begun: Arc::clone(&begun),
        })
        .collect();
    for kill in 0..kills() {
        let stop = Arc::new(AtomicBool::new(false));
        let workers: Vec<_> = pairs
            .into_iter()
            .map(|mut pair| {
                let stop = Arc::clone(&stop);
                std::thread::spawn(move || {
                    let _killed = pair.work(address, &stop);
                    pair
                })
            })
            .collect();
        // Wait for every group to commit. A group that is killed earlier would wait for its dead
        // member for longer than the test runs.
        wait_for("a commit of every group", || {
            such_that(begun.load(Ordering::Relaxed), |it| *it >= GROUPS)
        });
        // Vary the delay, so that each kill finds the groups in a different state.
        let moment = 80 + 37 * u64::try_from(kill % 9).unwrap();
        std::thread::sleep(Duration::from_millis(moment));
        broker.kill();
        stop.store(true, Ordering::Relaxed);
        pairs = workers
            .into_iter()
            .map(|worker| worker.join().expect("no worker panics"))
            .collect();
        broker = Node::dev(scratch.path()).port(&port).args(NO_DELAY).start();
        let mut caller = Caller::new(address, "auditor");
        await_coordinators(&mut caller);
        for pair in &mut pairs {
            let found = pair.committed(&mut caller);
            let (min, max) = (pair.acknowledged, pair.sent);
            assert!(
                min <= found && found <= max,
                "kill {kill}: {} is at {found}, acknowledged {min}, sent {max}",
                pair.group
            );
            // An unacknowledged commit may have been written. Once seen, it must not be lost.
            pair.acknowledged = found;
        }
    }
    let has_begun = |pair: &Pair| pair.acknowledged > 0;
    assert!(pairs.iter().all(has_begun), "every group has committed");
}

#[test]
fn the_coordinator_returns_kafka_error_codes() {
    let scratch = Scratch::new("group-codes");
    let broker = start(&Port::reserve(), &scratch);
    let mut caller = Caller::new(broker.address(), "client");
    let mut commit = |member: &str, generation, partition| {
        let request = commit_request("codes", member, generation, partition, 5);
        caller.call(&request, 7).topics[0].partitions[0].error_code
    };
    assert_eq!(commit("", -1, 0), 0, "a consumer without a group commits");
    assert_eq!(commit("", -1, 7), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(commit("who", 3, 0), ErrorCode::UnknownMemberId.code());

    let mut member = Member::new(broker.address()).unwrap();
    let mut join = member.join_request("codes");
    join.session_timeout_ms = 1;
    let joined = member.caller.call(&join, 5);
    assert_eq!(joined.error_code, ErrorCode::InvalidSessionTimeout.code());
    let joined = member.caller.call(&member.join_request(""), 5);
    assert_eq!(joined.error_code, ErrorCode::InvalidGroupId.code());
    member.send_join("codes");
    assert_eq!(member.joined("codes"), Some(0));
    let id = member.id.clone();
    assert_eq!(member.sync("codes", &[&id]), Some(0));

    assert_eq!(commit("", -1, 0), ErrorCode::UnknownMemberId.code());
    assert_eq!(commit(&id, 9, 0), ErrorCode::IllegalGeneration.code());
    let request = heartbeat::Request {
        group_id: "codes".to_owned(),
        generation_id: 9,
        member_id: id.clone(),
        ..Default::default()
    };
    let response = member.caller.call(&request, 3);
    assert_eq!(response.error_code, ErrorCode::IllegalGeneration.code());
    let mut other = Member::new(broker.address()).unwrap();
    let mut join = other.join_request("codes");
    join.protocols[0].name = "roundrobin".to_owned();
    let joined = other.caller.call(&join, 3);
    assert_eq!(
        joined.error_code,
        ErrorCode::InconsistentGroupProtocol.code()
    );

    let delete = delete_groups::Request {
        groups_names: vec!["codes".to_owned(), "nobody".to_owned()],
    };
    let deleted = other.caller.call(&delete, 2);
    let codes: Vec<i16> = deleted.results.iter().map(|it| it.error_code).collect();
    let expected = [ErrorCode::NonEmptyGroup, ErrorCode::GroupIdNotFound];
    assert_eq!(codes, expected.map(ErrorCode::code));
    member.leave("codes");
    let deleted = other.caller.call(&delete, 2);
    assert_eq!(deleted.results[0].error_code, 0);
    let listed = other.caller.call(&list_groups::Request::default(), 4);
    assert!(listed.groups.is_empty(), "{listed:?}");
}

#[test]
fn offsets_are_deleted_with_their_topic_and_protected_from_clients() {
    let scratch = Scratch::new("group-topics");
    let broker = start(&Port::reserve(), &scratch);
    let mut caller = Caller::new(broker.address(), "client");
    let committed = caller.call(&commit_request("forgetful", "", -1, 0, 5), 7);
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    let fetched = caller.call(&fetch_request("forgetful"), 7);
    assert_eq!(fetched.topics[0].partitions[0].committed_offset, 5);

    let delete = delete_topics::Request {
        topic_names: vec![TOPIC.to_owned()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(caller.call(&delete, 5).responses[0].error_code, 0);
    wait_for("the offset to be deleted", || {
        let fetched = caller.call(&fetch_request("forgetful"), 7);
        such_that(fetched.topics[0].partitions[0].committed_offset, |it| {
            *it < 0
        })
    });

    let produce = produce::Request {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![produce::TopicData {
            name: "__consumer_offsets".to_owned(),
            partition_data: vec![produce::PartitionData {
                index: 0,
                records: Some(Bytes::from_static(b"anything")),
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let produced = caller.call(&produce, 9);
    let code = produced.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::InvalidTopic.code());
    let delete = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: "__consumer_offsets".to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset: -1,
            }],
        }],
        timeout_ms: 30_000,
    };
    let deleted = caller.call(&delete, 2);
    let code = deleted.topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::InvalidTopic.code());
}

/// Returns the log start offset of partition 0.
fn log_start(caller: &mut Caller, topic: &str) -> i64 {
    let list = list_offsets::Request {
        topics: vec![list_offsets::Topic {
            name: topic.to_owned(),
            partitions: vec![list_offsets::Partition {
                timestamp: list_offsets::EARLIEST,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    caller.call(&list, 5).topics[0].partitions[0].offset
}

/// Sets the topic's retention to the minimum.
fn minimize_retention(caller: &mut Caller, topic: &str) {
    let configs = [
        ("cleanup.policy", "delete"),
        ("retention.ms", "1"),
        ("retention.bytes", "0"),
    ];
    let change = |(name, value): (&str, &str)| incremental_alter_configs::Change {
        name: name.to_owned(),
        config_operation: OPERATION_SET,
        value: Some(value.to_owned()),
    };
    let request = incremental_alter_configs::Request {
        resources: vec![incremental_alter_configs::Resource {
            resource_type: RESOURCE_TOPIC,
            resource_name: topic.to_owned(),
            configs: configs.map(change).to_vec(),
        }],
        ..Default::default()
    };
    assert_eq!(caller.call(&request, 1).responses[0].error_code, 0);
}

#[test]
fn retention_does_not_apply_to_the_offsets_topic() {
    let scratch = Scratch::new("group-retention");
    // With one shard, each retention pass covers both topics.
    let arguments = &[
        "--cores",
        "1",
        "--set",
        "offsets.topic.num.partitions=1",
        "--set",
        "log.retention.check.interval.ms=20",
    ];
    let port = Port::reserve();
    let broker = Node::dev(scratch.path())
        .port(&port)
        .args(arguments)
        .start();
    let mut caller = Caller::new(port.address(), "client");
    create_topic(&mut caller, TOPIC, 1);
    await_coordinators(&mut caller);
    requests::commit(&mut caller, "reader", TOPIC, 0, 7);
    for topic in ["__consumer_offsets", TOPIC] {
        minimize_retention(&mut caller, topic);
    }
    // A full retention pass lies between the two deletions.
    for offset in 0..2 {
        let produced = caller.call(&produce_request(TOPIC, b"old"), 9);
        let produced = &produced.responses[0].partition_responses[0];
        assert_eq!((produced.error_code, produced.base_offset), (0, offset));
        wait_for("a deletion by retention", || {
            such_that(log_start(&mut caller, TOPIC), |it| *it > offset)
        });
    }
    broker.kill();
    let _broker = Node::dev(scratch.path())
        .port(&port)
        .args(arguments)
        .start();
    let mut caller = Caller::new(port.address(), "client");
    await_coordinators(&mut caller);
    let fetched = caller.call(&fetch_request("reader"), 7);
    assert_eq!(fetched.error_code, 0);
    assert_eq!(fetched.topics[0].partitions[0].committed_offset, 7);
    assert_eq!(log_start(&mut caller, "__consumer_offsets"), 0);
}
