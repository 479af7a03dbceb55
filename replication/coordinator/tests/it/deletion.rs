//! Deletion and expiry of offsets and groups.

use coordinator::{GroupError, Request, Response, TopicDeleted};
use types::TopicId;

use crate::support::{Harness, commit, deleted, group, modern_join, non_member, partition, topic};

const CHECK_MS: u64 = 600_000;
const DAY_MS: u64 = 24 * 3_600_000;

fn delete(harness: &mut Harness) -> Result<(), GroupError> {
    match harness.call(Request::DeleteGroup(group())) {
        Response::DeleteGroup(result) => result,
        other => panic!("{other:?}"),
    }
}

/// Advances the clock while sending heartbeats for one member.
fn keep_alive(harness: &mut Harness, claim: &coordinator::Claim, ms: u64) {
    for _ in 0..=(ms / 9_000) {
        harness.advance(9_000);
        harness.heartbeat(claim.clone()).unwrap();
    }
}

#[test]
fn only_an_empty_group_is_deleted_and_its_offsets_with_it() {
    let mut harness = Harness::new();
    assert_eq!(delete(&mut harness), Err(GroupError::GroupNotFound));
    let claims = harness.stable(&["a"]);
    harness
        .commit(commit(claims[0].clone(), "t", 0, 1))
        .unwrap();
    assert_eq!(delete(&mut harness), Err(GroupError::GroupNotEmpty));
    harness.leave(&[(claims[0].member.as_str(), None)]);
    assert_eq!(delete(&mut harness), Ok(()));
    assert_eq!(harness.state(), "Dead");
    assert_eq!(harness.offset("t", 0), None);
    harness.restart();
    assert_eq!(harness.coordinator.persistent().group_count(), 0);
}

#[test]
fn an_empty_group_without_offsets_is_deleted_at_the_next_check() {
    let mut harness = Harness::new();
    harness.join(modern_join("a")).unwrap_err();
    harness.advance(CHECK_MS - 1);
    assert_eq!(harness.state(), "Empty");
    harness.advance(1);
    assert_eq!(harness.state(), "Dead");
}

#[test]
fn offsets_of_an_empty_group_expire_a_while_after_it_became_empty() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    harness
        .commit(commit(claims[0].clone(), "t", 0, 1))
        .unwrap();
    keep_alive(&mut harness, &claims[0], DAY_MS);
    harness.leave(&[(claims[0].member.as_str(), None)]);
    harness.restart_from_compacted_log();
    harness.advance(7 * DAY_MS - CHECK_MS);
    assert_eq!(harness.offset("t", 0), Some(1));
    harness.advance(2 * CHECK_MS);
    assert_eq!(harness.offset("t", 0), None);
    assert_eq!(harness.state(), "Dead");
}

#[test]
fn an_offset_that_is_committed_to_an_empty_group_is_kept_for_the_whole_retention_time() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    harness
        .commit(commit(claims[0].clone(), "t", 0, 1))
        .unwrap();
    harness.leave(&[(claims[0].member.as_str(), None)]);
    harness.advance(6 * DAY_MS);
    harness.commit(commit(non_member(), "t", 1, 7)).unwrap();
    harness.advance(7 * DAY_MS - CHECK_MS);
    assert_eq!([0, 1].map(|it| harness.offset("t", it)), [None, Some(7)]);
    harness.advance(2 * CHECK_MS);
    assert_eq!(harness.state(), "Dead");
}

#[test]
fn a_stable_group_expires_only_offsets_of_unsubscribed_topics() {
    let mut harness = Harness::new();
    harness.settings.offsets_retention = std::time::Duration::from_hours(1);
    harness.restart();
    let claims = harness.stable(&["a"]);
    harness
        .commit(commit(claims[0].clone(), "t", 0, 1))
        .unwrap();
    harness
        .commit(commit(claims[0].clone(), "unread", 0, 1))
        .unwrap();
    keep_alive(&mut harness, &claims[0], 3_600_000 + CHECK_MS);
    assert_eq!(harness.offset("t", 0), Some(1));
    assert_eq!(harness.offset("unread", 0), None);
    assert_eq!(harness.state(), "Stable");
}

#[test]
fn offsets_of_consumers_without_membership_expire_after_their_commit() {
    let mut harness = Harness::new();
    harness.commit(commit(non_member(), "t", 0, 1)).unwrap();
    harness.advance(4 * DAY_MS);
    harness.commit(commit(non_member(), "t", 1, 1)).unwrap();
    harness.advance(3 * DAY_MS + CHECK_MS);
    assert_eq!(harness.offset("t", 0), None);
    assert_eq!(harness.offset("t", 1), Some(1));
    harness.advance(4 * DAY_MS);
    assert_eq!(harness.state(), "Dead");
}

#[test]
fn an_offset_expires_at_its_own_expiry_time() {
    let mut harness = Harness::new();
    let mut short = commit(non_member(), "t", 0, 1);
    short.retention_ms = Some(60_000);
    harness.commit(short).unwrap();
    harness.restart();
    harness.advance(CHECK_MS);
    assert_eq!(harness.offset("t", 0), None);
}

#[test]
fn topic_deletion_keeps_offsets_of_a_new_topic_with_the_same_name() {
    let mut harness = Harness::new();
    let ids = [TopicId::ZERO, TopicId([1; 16]), TopicId([2; 16])];
    for (is_replaced, unknown) in [(true, Some(1)), (false, None)] {
        for (index, id) in ids.into_iter().enumerate() {
            let mut offset = commit(non_member(), "t", i32::try_from(index).unwrap(), 1);
            offset.offsets[0].topic_id = id;
            harness.commit(offset).unwrap();
        }
        harness.commit(commit(non_member(), "u", 0, 1)).unwrap();
        harness.call(deleted("t", TopicId([1; 16]), is_replaced));
        let left = [0, 1, 2].map(|index| harness.offset("t", index));
        assert_eq!(left, [unknown, None, Some(1)]);
        assert_eq!(harness.offset("u", 0), Some(1));
    }
}

#[test]
fn deleting_several_topics_writes_only_to_affected_groups() {
    let mut harness = Harness::new();
    // One group has more topics than are deleted, one has fewer, and one has none of them.
    let commits = [("many", 0..9), ("few", 2..4), ("none", 7..9)];
    for (name, topics) in commits.clone() {
        for index in topics {
            let mut commit = commit(non_member(), &format!("t{index}"), 0, 1);
            commit.group = name.parse().unwrap();
            commit.offsets[0].topic_id = TopicId([index; 16]);
            harness.commit(commit).unwrap();
        }
    }
    // The offsets of t1 have another topic ID, and t77 has no offsets.
    let gone = [(3, 3), (2, 2), (1, 8), (1, 9), (77, 77)];
    let gone = gone.map(|(name, id)| TopicDeleted {
        topic: topic(&format!("t{name}")),
        topic_id: TopicId([id; 16]),
        is_replaced: true,
    });
    harness.send(Request::TopicsDeleted(gone.into_iter().collect()));
    assert_eq!(harness.appends.len(), 2, "one write per affected group");
    harness.sync_log();
    let left = |group: &str| {
        let group = harness
            .coordinator
            .persistent()
            .group(&group.parse().unwrap());
        let topics = group.unwrap().offsets.keys();
        topics.map(|it| it.as_str().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(left("many"), ["t0", "t1", "t4", "t5", "t6", "t7", "t8"]);
    assert_eq!(left("few"), [""; 0]);
    assert_eq!(left("none"), ["t7", "t8"]);
}

/// Creates a simple group with too many offsets to delete in one batch.
fn large() -> Harness {
    let mut harness = Harness::new();
    for first in 0..40 {
        let mut many = commit(non_member(), "t", 0, 1);
        let offset = many.offsets.remove(0);
        for index in 0..500 {
            let mut offset = offset.clone();
            offset.partition = partition(first * 500 + index);
            many.offsets.push(offset);
        }
        harness.commit(many).unwrap();
    }
    assert_eq!(harness.coordinator.persistent().offset_count(), 20_000);
    harness
}

#[test]
fn a_large_group_is_deleted_in_several_batches_before_the_response() {
    let mut harness = large();
    let request_id = harness.send(Request::DeleteGroup(group()));
    let late = harness.send(Request::OffsetCommit(commit(non_member(), "t", 7, 7)));
    let mut pieces = 0;
    while harness.is_pending(request_id) {
        assert!(harness.appends[0].1.len() < 20_000);
        assert!(harness.sync_one());
        pieces += 1;
    }
    assert!(pieces > 1);
    harness.sync_log();
    harness.take_response(late);
    assert_eq!(harness.offset("t", 7), Some(7));
    assert_eq!(harness.coordinator.persistent().offset_count(), 1);
}

#[test]
fn expiry_and_topic_deletion_handle_more_than_one_batch() {
    let mut harness = large();
    harness.advance(8 * DAY_MS);
    assert_eq!(harness.state(), "Dead");
    let mut harness = large();
    harness.call(deleted("t", TopicId([1; 16]), false));
    assert_eq!(harness.coordinator.persistent().offset_count(), 0);
    assert_eq!(harness.state(), "Empty");
}
