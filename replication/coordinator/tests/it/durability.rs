//! The ordering of requests behind appends, and the handling of failed appends.

use coordinator::{
    AppendFailure, Coordinator, GroupError, Heartbeat, Request, Response, Settings, Stability,
};
use types::TopicId;

use crate::support::{
    Harness, claim, commit, deleted, fetch, group, legacy_join, modern_join, non_member, rejoin,
    static_join, sync,
};

#[test]
fn requests_fail_until_the_log_is_loaded() {
    let mut harness = Harness::new();
    harness.coordinator =
        Coordinator::new(Settings::default()).with_catalog(harness.topics.clone());
    let heartbeat = Heartbeat {
        group: group(),
        claim: non_member(),
    };
    let requests = [
        Request::Heartbeat(heartbeat),
        Request::Describe(group()),
        Request::DeleteGroup(group()),
        fetch("t", 0, Stability::Optional),
    ];
    let responses = requests.map(|request| harness.call(request));
    let loading = GroupError::Loading;
    let want = [
        Response::Heartbeat(Err(loading)),
        Response::Describe(Err(loading)),
        Response::DeleteGroup(Err(loading)),
        Response::OffsetFetch(Err(loading)),
    ];
    assert_eq!(responses, want);
}

#[test]
fn pipelined_commits_are_acknowledged_as_they_become_durable() {
    let mut harness = Harness::new();
    let request_ids = [1, 2, 3].map(|offset| {
        let commit = commit(non_member(), "t", 0, offset);
        harness.send(Request::OffsetCommit(commit))
    });
    assert_eq!(harness.appends.len(), 3);
    assert_eq!(harness.offset_now(), None);
    for (index, request_id) in request_ids.into_iter().enumerate() {
        assert!(harness.is_pending(request_id));
        harness.sync_one();
        harness.take_response(request_id);
        assert_eq!(
            harness.offset_now(),
            Some(i64::try_from(index).unwrap() + 1)
        );
    }
}

#[test]
fn a_stable_fetch_waits_for_earlier_commits_and_blocks_later_ones() {
    let mut harness = Harness::new();
    let first = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 1)));
    let stable = harness.send(fetch("t", 0, Stability::Required));
    let second = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 2)));
    assert!(harness.is_pending(stable));
    assert_eq!(harness.appends.len(), 1);
    harness.sync_one();
    harness.take_response(first);
    let Response::OffsetFetch(Ok(topics)) = harness.take_response(stable) else {
        panic!("unexpected response")
    };
    let (_, committed) = topics[0].partitions[0].clone();
    assert_eq!(committed.unwrap().offset, 1);
    harness.sync_one();
    harness.take_response(second);
}

#[test]
fn a_deletion_sees_commits_that_came_before_it() {
    let mut harness = Harness::new();
    let first = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 1)));
    let deletion = harness.send(Request::DeleteGroup(group()));
    let after = harness.send(Request::OffsetCommit(commit(non_member(), "t", 1, 2)));
    harness.sync_log();
    harness.take_response(first);
    assert_eq!(
        harness.take_response(deletion),
        Response::DeleteGroup(Ok(()))
    );
    harness.take_response(after);
    assert_eq!(harness.offset("t", 0), None);
    assert_eq!(harness.offset("t", 1), Some(2));
}

#[test]
fn topic_deletion_covers_a_first_commit_in_flight() {
    let mut harness = Harness::new();
    let first = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 1)));
    harness.send(deleted("t", TopicId([1; 16]), false));
    harness.sync_log();
    harness.take_response(first);
    assert_eq!(harness.offset("t", 0), None);
}

#[test]
fn requests_are_queued_while_a_group_record_is_in_flight() {
    let mut harness = Harness::new();
    let joined = harness.join_alone(legacy_join("a"));
    let claim = claim(&joined);
    let synced = harness.send(Request::Sync(sync(&claim, &[])));
    let newcomer = harness.send(Request::Join(Box::new(legacy_join("b"))));
    let beat = harness.send(Request::Heartbeat(Heartbeat {
        group: group(),
        claim,
    }));
    assert!(harness.is_pending(synced) && harness.is_pending(newcomer) && harness.is_pending(beat));
    harness.sync_log();
    assert!(harness.sync_response(synced).is_ok());
    // The new member's join was queued before the heartbeat.
    let rejected = Response::Heartbeat(Err(GroupError::RebalanceInProgress));
    assert_eq!(harness.take_response(beat), rejected);
    assert!(harness.is_pending(newcomer));
}

#[test]
fn the_queue_of_a_group_is_bounded() {
    let mut harness = Harness::with(Settings {
        group_waiting_max: 1,
        ..Settings::default()
    });
    let first = harness.send(Request::Join(Box::new(modern_join("a"))));
    let second = harness.send(Request::Join(Box::new(modern_join("b"))));
    let third = harness.send(Request::Join(Box::new(modern_join("c"))));
    let rejected = harness.join_response(third).unwrap_err();
    assert_eq!(rejected.error, GroupError::NotAvailable);
    harness.sync_log();
    for request_id in [first, second] {
        let rejected = harness.join_response(request_id).unwrap_err();
        assert_eq!(rejected.error, GroupError::MemberIdRequired);
    }
}

#[test]
fn the_first_join_fails_if_the_group_cannot_be_stored() {
    let mut harness = Harness::new();
    let request_id = harness.send(Request::Join(Box::new(modern_join("a"))));
    harness.fail_one(AppendFailure::Unavailable);
    let rejected = harness.join_response(request_id).unwrap_err();
    assert_eq!(rejected.error, GroupError::NotAvailable);
    assert_eq!(harness.state(), "Dead");
}

#[test]
fn a_failed_commit_leaves_the_offset_unchanged() {
    let mut harness = Harness::new();
    harness.commit(commit(non_member(), "t", 0, 1)).unwrap();
    let request_id = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 2)));
    harness.fail_one(AppendFailure::NotOwner);
    let rejected = Response::OffsetCommit(Err(GroupError::NotCoordinator));
    assert_eq!(harness.take_response(request_id), rejected);
    assert_eq!(harness.offset("t", 0), Some(1));
}

#[test]
fn a_failed_replacement_keeps_the_old_static_member() {
    let mut harness = Harness::new();
    let joined = harness.join_alone(static_join("x", 1));
    let mut old = claim(&joined);
    old.instance = Some("x".parse().unwrap());
    harness
        .sync(sync(&old, std::slice::from_ref(&old)))
        .unwrap();
    let request_id = harness.send(Request::Join(Box::new(static_join("x", 2))));
    harness.fail_one(AppendFailure::Unavailable);
    let rejected = harness.join_response(request_id).unwrap_err();
    assert_eq!(rejected.error, GroupError::NotAvailable);
    assert_eq!(harness.heartbeat(old), Ok(()));
}

#[test]
fn a_loaded_group_is_stable_and_its_sessions_can_expire() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    harness.restart_from_compacted_log();
    assert_eq!(harness.state(), "Stable");
    harness.advance(9_000);
    assert_eq!(harness.heartbeat(claims[0].clone()), Ok(()));
    harness.advance(1_000);
    let rejected = harness.heartbeat(claims[0].clone());
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    let request_id = harness.send_join(rejoin(&claims[0]));
    assert_eq!(harness.joined(request_id).generation, 2);
}

#[test]
fn resigning_fails_all_pending_requests() {
    let mut harness = Harness::new();
    let joining = harness.send_join(legacy_join("a"));
    let committing = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 1)));
    let creating = harness.send(Request::Join(Box::new({
        let mut join = modern_join("b");
        join.group = "h".parse().unwrap();
        join
    })));
    let waiting = harness.send(Request::Heartbeat(Heartbeat {
        group: "h".parse().unwrap(),
        claim: non_member(),
    }));
    let request_ids = [joining, creating, waiting];
    assert!(
        request_ids
            .into_iter()
            .all(|request_id| harness.is_pending(request_id))
    );
    // This commit has already failed, because the group has members and the sender is not one of
    // them.
    harness.take_response(committing);
    let fresh = Coordinator::new(Settings::default());
    let fresh = fresh.with_catalog(harness.topics.clone());
    let resigned = std::mem::replace(&mut harness.coordinator, fresh).resign();
    assert_eq!(resigned.len(), request_ids.len());
}

impl Harness {
    /// Fetches the durable offset without completing the appends in flight.
    fn offset_now(&mut self) -> Option<i64> {
        let request_id = self.send(fetch("t", 0, Stability::Optional));
        let Response::OffsetFetch(Ok(topics)) = self.take_response(request_id) else {
            panic!("unexpected response")
        };
        let (_, committed) = topics[0].partitions[0].clone();
        committed.map(|committed| committed.offset)
    }
}
