//! OffsetCommit, OffsetFetch and OffsetDelete.

use coordinator::{
    AppendFailure, GroupError, MissingGroup, OffsetCommit, OffsetDelete, OffsetFetch, Request,
    Response, Settings, Stability, Wanted, WantedTopic,
};
use types::{LeaderEpoch, TopicId};

use crate::support::{
    Harness, commit, fetch, group, legacy_join, member, non_member, partition, rejoin,
    subscription, topic,
};

fn delete(
    harness: &mut Harness,
    names: &[&str],
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let partitions = names.iter().map(|name| (topic(name), partition(0)));
    let delete = OffsetDelete {
        group: group(),
        partitions: partitions.collect(),
    };
    match harness.call(Request::OffsetDelete(delete)) {
        Response::OffsetDelete(response) => response,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_fetch_returns_all_fields_of_a_commit() {
    let mut harness = Harness::new();
    let mut full = commit(non_member(), "t", 3, 42);
    full.offsets[0].leader_epoch = LeaderEpoch::new(7);
    full.offsets[0].metadata = "note".parse().unwrap();
    full.offsets[0].topic_id = TopicId([5; 16]);
    harness.commit(full).unwrap();
    let response = harness.call(fetch("t", 3, Stability::Required));
    let Response::OffsetFetch(Ok(topics)) = response else {
        panic!("{response:?}")
    };
    let committed = topics[0].partitions[0].1.clone().unwrap();
    assert_eq!(committed.offset, 42);
    assert_eq!(committed.leader_epoch, LeaderEpoch::new(7));
    assert_eq!(committed.metadata.as_str(), "note");
    assert_eq!(harness.offset("t", 4), None);
    assert_eq!(harness.offset("u", 3), None);
}

#[test]
fn all_offsets_of_a_group_are_read_at_once() {
    let mut harness = Harness::new();
    for (name, index) in [("u", 1), ("t", 2), ("t", 0)] {
        harness
            .commit(commit(non_member(), name, index, 9))
            .unwrap();
    }
    let all = |name: &str| {
        Request::OffsetFetch(OffsetFetch {
            claim: None,
            group: name.parse().unwrap(),
            wanted: Wanted::All,
            stability: Stability::Optional,
        })
    };
    let response = harness.call(all("g"));
    let Response::OffsetFetch(Ok(topics)) = response else {
        panic!("{response:?}")
    };
    let counts: Vec<_> = topics
        .iter()
        .map(|topic| (topic.topic.as_str(), topic.partitions.len()))
        .collect();
    assert_eq!(counts, [("t", 2), ("u", 1)]);
    assert_eq!(
        harness.call(all("h")),
        Response::OffsetFetch(Ok(Vec::new()))
    );
}

#[test]
fn an_offset_of_another_topic_of_the_same_name_does_not_count() {
    let mut harness = Harness::new();
    let mut of_topic = commit(non_member(), "t", 0, 42);
    of_topic.offsets[0].topic_id = TopicId([5; 16]);
    harness.commit(of_topic).unwrap();
    for (id, found) in [
        (TopicId::ZERO, true),
        (TopicId([5; 16]), true),
        (TopicId([6; 16]), false),
    ] {
        let request = Request::OffsetFetch(OffsetFetch {
            claim: None,
            group: group(),
            wanted: Wanted::Topics(vec![WantedTopic {
                topic: topic("t"),
                topic_id: id,
                partitions: vec![partition(0)],
            }]),
            stability: Stability::Optional,
        });
        let Response::OffsetFetch(Ok(topics)) = harness.call(request) else {
            panic!("unexpected response")
        };
        assert_eq!(topics[0].partitions[0].1.is_some(), found);
    }
}

#[test]
fn commits_without_a_group_need_no_generation() {
    let mut harness = Harness::new();
    let mut of_member = non_member();
    of_member.generation = 3;
    of_member.member = member("a");
    let mut missing = commit(of_member, "t", 0, 1);
    assert_eq!(
        harness.commit(missing.clone()),
        Err(GroupError::GroupNotFound)
    );
    missing.missing_group = MissingGroup::IllegalGeneration;
    assert_eq!(harness.commit(missing), Err(GroupError::IllegalGeneration));
    harness.commit(commit(non_member(), "t", 0, 1)).unwrap();
    assert_eq!(harness.state(), "Empty");
}

#[test]
fn member_commits_are_validated_in_kafkas_order() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let try_commit = |harness: &mut Harness, change: fn(&mut OffsetCommit)| {
        let mut commit = commit(claims[0].clone(), "t", 0, 1);
        change(&mut commit);
        harness.commit(commit)
    };
    let no_claim = try_commit(&mut harness, |c| c.claim = non_member());
    assert_eq!(no_claim, Err(GroupError::UnknownMember));
    let stranger = try_commit(&mut harness, |c| c.claim.member = member("who"));
    assert_eq!(stranger, Err(GroupError::UnknownMember));
    let older = try_commit(&mut harness, |c| c.claim.generation -= 1);
    assert_eq!(older, Err(GroupError::IllegalGeneration));
    assert_eq!(try_commit(&mut harness, |_| ()), Ok(()));
    // Members may commit during the join phase, but not while they wait for their assignments.
    let request_ids = [
        harness.send_join(legacy_join("c")),
        harness.send_join(rejoin(&claims[0])),
    ];
    assert_eq!(try_commit(&mut harness, |_| ()), Ok(()));
    harness.leave(&[(claims[1].member.as_str(), None)]);
    let mut joined = harness.joined(request_ids[1]);
    let waiting = crate::support::claim(&joined);
    let rejected = harness.commit(commit(waiting, "t", 0, 2));
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    joined.generation = 1;
    let old = crate::support::claim(&joined);
    let rejected = harness.commit(commit(old, "t", 0, 2));
    assert_eq!(rejected, Err(GroupError::IllegalGeneration));
}

#[test]
fn oversized_metadata_fails_only_its_own_partition() {
    let mut harness = Harness::new();
    let mut two = commit(non_member(), "t", 0, 1);
    two.offsets.push(two.offsets[0].clone());
    two.offsets[0].metadata = "ä".repeat(4_097).parse().unwrap();
    two.offsets[1].metadata = "ä".repeat(4_096).parse().unwrap();
    two.offsets[1].partition = partition(1);
    let response = harness.call(Request::OffsetCommit(two));
    let results = vec![Err(GroupError::MetadataTooLarge), Ok(())];
    assert_eq!(response, Response::OffsetCommit(Ok(results)));
    assert_eq!(harness.offset("t", 0), None);
    assert_eq!(harness.offset("t", 1), Some(1));
}

#[test]
fn a_coordinator_holds_a_bounded_number_of_offsets() {
    let mut harness = Harness::with(Settings {
        offsets_max: 2,
        ..Settings::default()
    });
    harness.commit(commit(non_member(), "t", 0, 1)).unwrap();
    harness.commit(commit(non_member(), "t", 1, 1)).unwrap();
    let rejected = harness.commit(commit(non_member(), "t", 2, 1));
    assert_eq!(rejected, Err(GroupError::CoordinatorFull));
    harness.commit(commit(non_member(), "t", 1, 2)).unwrap();
}

#[test]
fn commits_in_flight_count_towards_the_limits() {
    let mut harness = Harness::with(Settings {
        offsets_max: 2,
        groups_max: 2,
        ..Settings::default()
    });
    let elsewhere = |group: &str| OffsetCommit {
        group: group.parse().unwrap(),
        ..commit(non_member(), "t", 0, 1)
    };
    let mut send = |group| harness.send(Request::OffsetCommit(elsewhere(group)));
    let request_ids = ["a", "b", "c"].map(&mut send);
    assert_eq!(harness.appends.len(), 2);
    let full = Response::OffsetCommit(Err(GroupError::CoordinatorFull));
    assert_eq!(harness.take_response(request_ids[2]), full);
    harness.fail_one(AppendFailure::Unavailable);
    // The failed commit has released its reservation.
    let retry = harness.send(Request::OffsetCommit(elsewhere("c")));
    harness.sync_log();
    let kept = Response::OffsetCommit(Ok(vec![Ok(())]));
    assert_eq!(harness.take_response(retry), kept);
}

#[test]
fn requests_larger_than_a_batch_are_rejected_without_an_append() {
    let mut harness = Harness::new();
    let name = "g".repeat(32_000);
    let many = |count: usize| {
        let mut commit = commit(non_member(), "t", 0, 1);
        commit.group = name.parse().unwrap();
        let offset = commit.offsets.remove(0);
        commit.offsets.extend((0..count).map(|index| {
            let mut offset = offset.clone();
            offset.partition = partition(i32::try_from(index).unwrap());
            offset
        }));
        commit
    };
    let rejected = harness.send(Request::OffsetCommit(many(100)));
    assert!(harness.appends.is_empty());
    let too_large = GroupError::RecordTooLarge;
    assert_eq!(
        harness.take_response(rejected),
        Response::OffsetCommit(Err(too_large))
    );
    for _ in 0..2 {
        harness.commit(many(60)).unwrap();
    }
    let mut delete = OffsetDelete {
        group: name.parse().unwrap(),
        // Duplicate partitions produce only one tombstone.
        partitions: vec![(topic("t"), partition(0)); 1_000],
    };
    let request_id = harness.send(Request::OffsetDelete(delete.clone()));
    assert_eq!(harness.appends[0].1.len(), 1);
    harness.sync_log();
    let deleted = Response::OffsetDelete(Ok(vec![Ok(()); 1_000]));
    assert_eq!(harness.take_response(request_id), deleted);
    let mut rest = many(120);
    rest.offsets.drain(..60);
    harness.commit(rest).unwrap();
    delete.partitions = (1..120)
        .map(|index| (topic("t"), partition(index)))
        .collect();
    let rejected = harness.send(Request::OffsetDelete(delete));
    assert!(harness.appends.is_empty());
    assert_eq!(
        harness.take_response(rejected),
        Response::OffsetDelete(Err(too_large))
    );
}

#[test]
fn long_metadata_counts_as_several_offsets() {
    let mut harness = Harness::with(Settings {
        offsets_max: 20,
        ..Settings::default()
    });
    let with_metadata = |partition, size| {
        let mut commit = commit(non_member(), "t", partition, 1);
        commit.offsets[0].metadata = "n".repeat(size).parse().unwrap();
        commit
    };
    harness.commit(with_metadata(0, 4_096)).unwrap();
    harness.commit(with_metadata(0, 4_096)).unwrap();
    harness.commit(with_metadata(1, 600)).unwrap();
    let rejected = harness.commit(with_metadata(2, 0));
    assert_eq!(rejected, Err(GroupError::CoordinatorFull));
    harness.commit(with_metadata(0, 0)).unwrap();
    harness.commit(with_metadata(2, 4_095)).unwrap();
    let rejected = harness.commit(with_metadata(1, 1_024));
    assert_eq!(rejected, Err(GroupError::CoordinatorFull));
}

#[test]
fn offsets_are_deleted_unless_members_read_the_topic() {
    let mut harness = Harness::new();
    assert_eq!(delete(&mut harness, &["t"]), Err(GroupError::GroupNotFound));
    let claims = harness.stable(&["a"]);
    for name in ["t", "u"] {
        harness
            .commit(commit(claims[0].clone(), name, 0, 1))
            .unwrap();
    }
    let results = delete(&mut harness, &["t", "u", "v"]).unwrap();
    assert_eq!(
        results,
        [Err(GroupError::SubscribedToTopic), Ok(()), Ok(())]
    );
    assert_eq!(harness.offset("t", 0), Some(1));
    assert_eq!(harness.offset("u", 0), None);
    harness.leave(&[(claims[0].member.as_str(), None)]);
    assert_eq!(delete(&mut harness, &["t"]).unwrap(), [Ok(())]);
    assert_eq!(harness.offset("t", 0), None);
}

#[test]
fn offsets_are_not_deleted_while_subscriptions_are_unknown() {
    let mut harness = Harness::new();
    let mut join = legacy_join("a");
    join.protocol_type = "connect".parse().unwrap();
    let joined = harness.join_alone(join);
    assert_eq!(delete(&mut harness, &["t"]), Err(GroupError::GroupNotEmpty));
    harness.leave(&[(joined.member.as_str(), None)]);
    assert_eq!(delete(&mut harness, &["t"]).unwrap(), [Ok(())]);

    let mut harness = Harness::new();
    let mut join = legacy_join("a");
    join.protocols[0].metadata = crate::support::blob("?");
    harness.join_alone(join);
    let results = delete(&mut harness, &["u"]).unwrap();
    assert_eq!(results, [Err(GroupError::SubscribedToTopic)]);
    assert_eq!(subscription(&["t"]).len(), 13);
}
