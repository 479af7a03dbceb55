//! Tests the group member against scripted coordinator responses.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use types::{Monotonic, NodeId, Offset};
use wire::consumer_protocol::{Assignment, Subscription, TopicPartitions};
use wire::messages::{
    find_coordinator, heartbeat, join_group, leave_group, metadata, offset_commit, offset_fetch,
    sync_group,
};
use wire::{Call, Message};

use super::*;
use crate::admin::{Committed, PartitionKey};
use crate::connection::ClientResponse;
use crate::metadata::Metadata;

/// A member with its metadata and a manual clock.
struct Fixture {
    member: Member,
    metadata: Metadata,
    now: Monotonic,
}

fn fixture(instance_id: Option<&str>) -> Fixture {
    let mut metadata = Metadata::default();
    let partition = |partition_index| metadata::Partition {
        partition_index,
        ..Default::default()
    };
    metadata.update(metadata::Response {
        topics: vec![metadata::Topic {
            name: Some("t".into()),
            partitions: (0..2).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    });
    let options = MemberOptions {
        instance_id: instance_id.map(str::to_owned),
        ..MemberOptions::new("g", &["t"])
    };
    Fixture {
        member: Member::new(options),
        metadata,
        now: Monotonic::ZERO,
    }
}

fn key(partition: i32) -> PartitionKey {
    ("t".to_owned(), partition)
}

fn encoded_assignment(partitions: &[i32]) -> Bytes {
    let assignment = Assignment {
        assigned_partitions: vec![TopicPartitions {
            topic: "t".into(),
            partitions: partitions.into(),
        }],
        user_data: None,
    };
    assignment.encode(0).unwrap()
}

fn joined(member_id: &str, leader: &str, error_code: i16) -> join_group::Response {
    let subscription = Subscription {
        topics: vec!["t".into()],
        ..Default::default()
    };
    let member = |id: &str| join_group::Member {
        member_id: id.into(),
        metadata: subscription.encode(0).unwrap(),
        ..Default::default()
    };
    let leads = member_id == leader;
    join_group::Response {
        error_code,
        generation_id: 7,
        protocol_name: Some("range".into()),
        leader: leader.into(),
        member_id: member_id.into(),
        members: if leads {
            vec![member("a"), member("b")]
        } else {
            Vec::new()
        },
        ..Default::default()
    }
}

fn synced(partitions: &[i32]) -> sync_group::Response {
    sync_group::Response {
        assignment: encoded_assignment(partitions),
        ..Default::default()
    }
}

fn heartbeat_response(error_code: i16) -> heartbeat::Response {
    heartbeat::Response {
        error_code,
        ..Default::default()
    }
}

fn committed(error_code: i16) -> offset_commit::Response {
    offset_commit::Response {
        topics: vec![offset_commit::TopicResult {
            name: "t".into(),
            partitions: vec![offset_commit::PartitionResult {
                partition_index: 0,
                error_code,
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

impl Fixture {
    fn poll(&mut self) -> Option<GroupRequest> {
        self.member.poll(self.now, &self.metadata)
    }

    fn advance(&mut self, seconds: u64) {
        self.now = self.now.after(Duration::from_secs(seconds));
    }

    /// Polls the next request and completes it with `response`.
    fn respond<C: Call>(&mut self, response: &C::Response) -> RequestBody {
        self.advance(1); // Longer than any backoff.
        let request = self.poll().unwrap();
        let version = request.version_max.min(C::KEY.api().served.max);
        let reply = ClientResponse {
            correlation_id: 0,
            key: C::KEY,
            version,
            body: response.encode(version).unwrap().into_bytes(),
        };
        self.member
            .handle_response(self.now, request.id, &reply)
            .unwrap();
        request.body
    }

    fn find(&mut self) {
        let found = find_coordinator::Response {
            node_id: 3,
            ..Default::default()
        };
        self.respond::<find_coordinator::Request>(&found);
    }

    /// Joins as a follower and is assigned partition 0, whose committed offset is 5.
    fn read(&mut self) {
        self.respond::<join_group::Request>(&joined("a", "b", 0));
        self.respond::<sync_group::Request>(&synced(&[0]));
        let fetched = offset_fetch::Response {
            topics: vec![offset_fetch::TopicResult {
                name: "t".into(),
                partitions: vec![offset_fetch::PartitionResult {
                    committed_offset: 5,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        self.respond::<offset_fetch::Request>(&fetched);
        let Some(GroupEvent::Assigned(partitions)) = self.member.next_event() else {
            panic!("expected an assignment")
        };
        let five = Committed::at(Offset::new(5).unwrap());
        assert_eq!(partitions, [(key(0), Some(five))]);
    }

    fn heartbeat(&mut self, error_code: i16) {
        self.advance(3);
        self.respond::<heartbeat::Request>(&heartbeat_response(error_code));
    }

    fn commit(&mut self) {
        let offset = Committed::at(Offset::new(9).unwrap());
        self.member.commit(BTreeMap::from([(key(0), offset)]));
    }
}

#[test]
fn a_follower_joins_syncs_and_sends_heartbeats() {
    let mut fixture = fixture(None);
    fixture.find();
    // The first response is `MEMBER_ID_REQUIRED` and provides the ID to join with.
    fixture.respond::<join_group::Request>(&joined("a", "", 79));
    let request = fixture.respond::<join_group::Request>(&joined("a", "b", 0));
    let RequestBody::JoinGroup(request) = request else {
        panic!("{request:?}")
    };
    assert_eq!(request.member_id, "a");
    let request = fixture.respond::<sync_group::Request>(&synced(&[]));
    let RequestBody::SyncGroup(request) = request else {
        panic!("{request:?}")
    };
    assert_eq!((request.generation_id, request.assignments.len()), (7, 0));
    // With an empty assignment, OffsetFetch is skipped and the next request is a heartbeat.
    assert!(fixture.member.has_assignment());
    assert!(fixture.poll().is_none());
    fixture.heartbeat(0);
    assert!(fixture.poll().is_none());
    fixture.advance(3);
    assert_eq!(fixture.poll().unwrap().node, Some(NodeId(3)));
}

#[test]
fn the_leader_assigns_the_partitions_in_the_metadata() {
    let mut fixture = fixture(None);
    fixture.find();
    fixture.respond::<join_group::Request>(&joined("b", "b", 0));
    assert_eq!(fixture.member.topics_to_assign(), ["t"]);
    let request = fixture.respond::<sync_group::Request>(&synced(&[1]));
    let RequestBody::SyncGroup(request) = request else {
        panic!("{request:?}")
    };
    let assignments = request.assignments.iter();
    let assignments: Vec<_> = assignments
        .map(|it| {
            (
                it.member_id.as_str(),
                crate::admin::assigned_partitions(&it.assignment),
            )
        })
        .collect();
    assert_eq!(assignments, [("a", vec![key(0)]), ("b", vec![key(1)])]);
}

#[test]
fn revoked_partitions_are_committed_before_rejoining() {
    let mut fixture = fixture(None);
    fixture.find();
    fixture.read();
    assert!(fixture.member.has_assignment());
    fixture.heartbeat(27);
    assert!(!fixture.member.has_assignment());
    fixture.advance(1);
    assert!(fixture.poll().is_none(), "the event is not taken yet");
    let event = fixture.member.next_event();
    assert!(matches!(event, Some(GroupEvent::Revoked(partitions)) if partitions == [key(0)]));
    fixture.commit();
    let request = fixture.respond::<offset_commit::Request>(&committed(0));
    let RequestBody::OffsetCommit(request) = request else {
        panic!("{request:?}")
    };
    assert_eq!(request.generation_id_or_member_epoch, 7);
    assert!(matches!(
        fixture.member.next_event(),
        Some(GroupEvent::Committed(_))
    ));
    fixture.read();
}

#[test]
fn lost_partitions_cannot_be_committed() {
    for (error_code, id) in [(22, "a"), (25, "")] {
        let mut fixture = fixture(None);
        fixture.find();
        fixture.read();
        fixture.heartbeat(error_code);
        let event = fixture.member.next_event();
        assert!(matches!(event, Some(GroupEvent::Lost(partitions)) if partitions == [key(0)]));
        fixture.commit();
        assert!(!fixture.member.is_committing());
        let request = fixture.respond::<join_group::Request>(&joined("c", "b", 0));
        let RequestBody::JoinGroup(request) = request else {
            panic!("{request:?}")
        };
        assert_eq!(request.member_id, id);
    }
}

#[test]
fn a_commit_that_comes_too_late_is_not_sent_in_the_next_generation() {
    let mut fixture = fixture(None);
    fixture.find();
    fixture.read();
    fixture.heartbeat(27);
    fixture.member.next_event();
    fixture.advance(1);
    let request = fixture.poll().unwrap();
    assert!(matches!(request.body, RequestBody::JoinGroup(_)));
    fixture.commit();
    let body = joined("a", "b", 0).encode(9).unwrap().into_bytes();
    let response = ClientResponse {
        correlation_id: 0,
        key: join_group::Request::KEY,
        version: 9,
        body,
    };
    fixture
        .member
        .handle_response(fixture.now, request.id, &response)
        .unwrap();
    assert!(!fixture.member.is_committing());
}

#[test]
fn the_coordinator_is_rediscovered_after_it_moves_or_fails() {
    let mut fixture = fixture(None);
    fixture.find();
    fixture.read();
    fixture.heartbeat(16);
    fixture.find();
    fixture.advance(3);
    let request = fixture.poll().unwrap();
    fixture.member.handle_failure(fixture.now, request.id);
    assert!(fixture.poll().is_none(), "the member backs off first");
    fixture.find();
    fixture.heartbeat(0);
    assert_eq!(fixture.member.assignment(), [key(0)]);
}

#[test]
fn only_a_dynamic_member_sends_leave_group() {
    for instance_id in [None, Some("i")] {
        let mut fixture = fixture(instance_id);
        fixture.find();
        fixture.read();
        fixture.member.leave();
        assert!(matches!(
            fixture.member.next_event(),
            Some(GroupEvent::Revoked(_))
        ));
        fixture.commit();
        fixture.respond::<offset_commit::Request>(&committed(0));
        fixture.member.next_event();
        if instance_id.is_none() {
            fixture.respond::<leave_group::Request>(&leave_group::Response::default());
        }
        assert!(fixture.poll().is_none());
        assert!(fixture.member.has_left());
    }
}

#[test]
fn a_fatal_error_stops_the_member() {
    let mut fixture = fixture(None);
    fixture.find();
    fixture.respond::<join_group::Request>(&joined("", "", 24));
    let event = fixture.member.next_event();
    assert!(matches!(event, Some(GroupEvent::Failed(refusal)) if refusal.code == 24));
    fixture.advance(60);
    assert!(fixture.poll().is_none());
}
