//! Requests and timers that wait for a slow or hung log.

use coordinator::{
    ConsumerHeartbeat, GroupError, Heartbeat, OffsetCommit, Request, RequestId, Response, Stability,
};

use crate::consumer::beat;
use crate::support::{
    DELAY_MS, Harness, claim, commit, fetch, group, instance, leave, legacy_join, member,
    modern_join, non_member, static_join, sync,
};

fn send_beat(harness: &mut Harness, beat: ConsumerHeartbeat) -> RequestId {
    harness.send(Request::ConsumerHeartbeat(Box::new(beat)))
}

fn call_beat(harness: &mut Harness, beat: ConsumerHeartbeat) -> Option<GroupError> {
    let request = Request::ConsumerHeartbeat(Box::new(beat));
    harness.call(request).error()
}

fn assert_times_out(harness: &mut Harness, request_ids: &[RequestId]) {
    harness.stall(4_999);
    assert!(request_ids.iter().all(|it| harness.is_pending(*it)));
    harness.stall(501);
    for request_id in request_ids {
        let error = harness.take_response(*request_id).error();
        assert_eq!(error, Some(GroupError::TimedOut));
    }
}

fn departure_count(harness: &mut Harness) -> usize {
    let events = harness.coordinator.take_events();
    let is_departure = |it: &&_| matches!(it, coordinator::Event::MemberLeft { .. });
    events.iter().filter(is_departure).count()
}

#[test]
fn every_request_times_out_and_a_queued_one_has_no_effect() {
    let mut harness = Harness::new();
    let requests = [
        Request::Join(Box::new(modern_join("a"))),
        Request::Join(Box::new(legacy_join("b"))),
        Request::ConsumerHeartbeat(Box::new(beat("c", 0))),
        Request::OffsetCommit(commit(non_member(), "t", 0, 1)),
        fetch("t", 0, Stability::Required),
        leave(&[("a", None)]),
        Request::DeleteGroup(group()),
    ];
    let request_ids = requests.map(|it| harness.send(it));
    assert_times_out(&mut harness, &request_ids);
    harness.sync_log();
    assert!(harness.responses.is_empty());
    assert_eq!((harness.state(), harness.log.len()), ("Empty", 1));
}

#[test]
fn commits_do_not_pile_up_behind_a_hung_write() {
    let mut harness = Harness::new();
    let first = harness.send(Request::OffsetCommit(commit(non_member(), "t", 0, 1)));
    assert_times_out(&mut harness, &[first]);
    let second = harness.commit(commit(non_member(), "t", 0, 2));
    assert_eq!(second, Err(GroupError::NotAvailable));
    assert_eq!(harness.offset("t", 0), Some(1));
    assert_eq!(harness.commit(commit(non_member(), "t", 0, 3)), Ok(()));
}

#[test]
fn parked_requests_time_out_only_while_a_write_hangs_and_their_members_stay() {
    let mut harness = Harness::new();
    let joins = ["a", "b"].map(|it| harness.send_join(legacy_join(it)));
    harness.advance(2 * DELAY_MS);
    let claims = joins.map(|it| claim(&harness.joined(it)));
    let syncs = [1, 0].map(|it| harness.send(Request::Sync(sync(&claims[it], &claims))));
    assert_times_out(&mut harness, &syncs);
    harness.stall(100_000);
    harness.sync_log();
    assert_eq!(claims.map(|it| harness.heartbeat(it)), [Ok(()); 2]);
}

#[test]
fn a_heartbeat_that_times_out_behind_a_commit_renews_the_session() {
    let mut harness = Harness::new();
    let claim = harness.stable(&["a"]).remove(0);
    harness.send(Request::OffsetCommit(commit(claim.clone(), "t", 0, 1)));
    for _ in 0..4 {
        let stable = harness.send(fetch("t", 0, Stability::Required));
        let (group, claim) = (group(), claim.clone());
        let beat = harness.send(Request::Heartbeat(Heartbeat { group, claim }));
        assert_times_out(&mut harness, &[stable, beat]);
    }
    harness.sync_log();
    assert_eq!(harness.heartbeat(claim), Ok(()));
}

#[test]
fn a_static_member_joins_again_after_its_replacement_has_timed_out() {
    let mut harness = Harness::new();
    let first = claim(&harness.join_alone(static_join("i", 1)));
    harness.sync(sync(&first, &[])).unwrap();
    let second = harness.send(Request::Join(Box::new(static_join("i", 2))));
    assert_times_out(&mut harness, &[second]);
    harness.sync_log();
    let third = harness.join(static_join("i", 3)).unwrap();
    assert_eq!(third.generation, first.generation);
}

#[test]
fn a_revocation_that_was_confirmed_in_time_counts_although_it_was_queued() {
    let mut harness = Harness::new();
    harness.topics.create("t", 2);
    for beat in [beat("a", 0), beat("b", 0), beat("a", 2)] {
        call_beat(&mut harness, beat);
    }
    send_beat(&mut harness, beat("c", 0));
    let confirmation = ConsumerHeartbeat {
        owned: Some([].into()),
        ..beat("a", 2)
    };
    send_beat(&mut harness, confirmation);
    harness.stall(4_000);
    harness.sync_log();
    assert_eq!(departure_count(&mut harness), 0);
}

#[test]
fn a_heartbeat_does_not_pass_a_commit_of_its_member() {
    let mut harness = Harness::new();
    call_beat(&mut harness, beat("a", 0));
    send_beat(&mut harness, beat("b", 0));
    send_beat(&mut harness, beat("c", 0));
    let last = harness.send(Request::OffsetCommit(last_commit("a", 2)));
    assert_eq!(call_beat(&mut harness, beat("a", -1)), None);
    let committed = Response::OffsetCommit(Ok(vec![Ok(())]));
    assert_eq!(harness.take_response(last), committed);
}

#[test]
fn a_heartbeat_does_not_pass_one_that_its_member_has_abandoned() {
    let mut harness = Harness::new();
    call_beat(&mut harness, beat("a", 0));
    let other = ConsumerHeartbeat {
        rebalance_timeout_ms: Some(4_000),
        ..beat("b", 3)
    };
    call_beat(&mut harness, beat("b", 0));
    call_beat(&mut harness, beat("a", 2));
    send_beat(&mut harness, other);
    let [abandoned, latest] = ["u", "t"].map(|it| ConsumerHeartbeat {
        topics: Some([it.parse().unwrap()].into()),
        ..beat("a", 3)
    });
    send_beat(&mut harness, abandoned);
    assert_eq!(call_beat(&mut harness, latest.clone()), None);
    let described = harness.call(Request::ConsumerDescribe(group()));
    let Response::ConsumerDescribe(Ok(described)) = described else {
        panic!("{described:?}");
    };
    let topics = &described.members[0].subscription.topics;
    assert_eq!(Some(&**topics), latest.topics.as_ref());
}

#[test]
fn a_heartbeat_that_has_timed_out_does_not_hold_up_the_next_one() {
    let mut harness = Harness::new();
    call_beat(&mut harness, beat("a", 0));
    let write = harness.send(Request::OffsetCommit(last_commit("a", 2)));
    let stable = harness.send(fetch("t", 0, Stability::Required));
    let change = ConsumerHeartbeat {
        rebalance_timeout_ms: Some(4_000),
        ..beat("a", 2)
    };
    let change = send_beat(&mut harness, change);
    assert_times_out(&mut harness, &[write, stable, change]);
    harness.send(fetch("t", 0, Stability::Required));
    let unchanged = send_beat(&mut harness, beat("a", 2));
    assert_eq!(harness.take_response(unchanged).error(), None);
}

fn last_commit(id: &str, epoch: i32) -> OffsetCommit {
    let mut last = commit(non_member(), "t", 0, 7);
    (last.claim.member, last.claim.generation) = (member(id), epoch);
    last
}

fn static_beat(id: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        instance: Some(instance("i")),
        ..beat(id, epoch)
    }
}

#[test]
fn only_the_last_of_a_static_members_joins_and_leaves_in_one_batch_counts() {
    let unreleased = Some(GroupError::UnreleasedInstance);
    for (epochs, expected) in [(&[0, -2][..], None), (&[0, -2, 0], unreleased)] {
        let mut harness = Harness::new();
        send_beat(&mut harness, beat("other", 0));
        for epoch in epochs {
            send_beat(&mut harness, static_beat("old", *epoch));
        }
        harness.sync_log();
        assert_eq!(call_beat(&mut harness, static_beat("new", 0)), expected);
    }
}

#[test]
fn a_static_member_does_not_pass_the_departure_of_its_predecessor() {
    let mut harness = Harness::new();
    call_beat(&mut harness, static_beat("old", 0));
    send_beat(&mut harness, beat("b", 0));
    send_beat(&mut harness, beat("c", 0));
    harness.send(Request::OffsetCommit(last_commit("old", 2)));
    send_beat(&mut harness, static_beat("old", -2));
    assert_eq!(call_beat(&mut harness, static_beat("new", 0)), None);
    assert_eq!(harness.offset("t", 0), Some(7));
}

#[test]
fn members_that_expire_together_share_their_writes() {
    let mut harness = Harness::new();
    for id in 0..1_000 {
        send_beat(&mut harness, beat(&id.to_string(), 0));
    }
    harness.sync_log();
    harness.stall(45_000);
    let mut write_count = 0;
    while harness.sync_one() {
        write_count += 1;
    }
    assert_eq!(write_count, 3);
    assert_eq!(departure_count(&mut harness), 1_000);
}
