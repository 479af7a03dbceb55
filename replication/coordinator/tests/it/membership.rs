//! Heartbeat, LeaveGroup and session timeouts.

use coordinator::{GroupError, Request};

use crate::support::{
    Harness, SESSION_MS, commit, leave, legacy_join, modern_join, non_member, rejoin,
};

fn session() -> u64 {
    u64::try_from(SESSION_MS).unwrap()
}

#[test]
fn heartbeats_are_validated_in_kafkas_order() {
    let mut harness = Harness::new();
    let unknown = Err(GroupError::UnknownMember);
    assert_eq!(harness.heartbeat(non_member()), unknown);
    let claims = harness.stable(&["a"]);
    assert_eq!(harness.heartbeat(non_member()), unknown);
    let mut old = claims[0].clone();
    old.generation = 0;
    assert_eq!(harness.heartbeat(old), Err(GroupError::IllegalGeneration));
    assert_eq!(harness.heartbeat(claims[0].clone()), Ok(()));
}

#[test]
fn a_session_timeout_removes_the_member_and_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    harness.advance(session() - 1);
    assert_eq!(harness.heartbeat(claims[0].clone()), Ok(()));
    harness.advance(1);
    let rejected = harness.heartbeat(claims[0].clone());
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    assert_eq!(
        harness.heartbeat(claims[1].clone()),
        Err(GroupError::UnknownMember)
    );
    let request_id = harness.send_join(rejoin(&claims[0]));
    assert_eq!(harness.joined(request_id).members.len(), 1);
}

#[test]
fn commits_keep_a_session_alive() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    for offset in 0..5 {
        harness.advance(session() - 1);
        harness
            .commit(commit(claims[0].clone(), "t", 0, offset))
            .unwrap();
    }
    assert_eq!(harness.heartbeat(claims[0].clone()), Ok(()));
}

#[test]
fn a_member_with_a_parked_request_does_not_time_out() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let waiting = harness.send_join(rejoin(&claims[0]));
    for _ in 0..3 {
        harness.advance(session() - 1);
        harness.touch(&claims[1]);
    }
    assert!(harness.is_pending(waiting));
    let other = harness.send_join(rejoin(&claims[1]));
    assert_eq!(harness.joined(waiting).generation, 2);
    assert_eq!(harness.joined(other).generation, 2);
}

#[test]
fn a_new_member_expires_after_waiting_five_minutes() {
    let mut harness = Harness::new();
    let mut patient = legacy_join("a");
    patient.rebalance_timeout_ms = 1_000_000;
    let joined = harness.join_alone(patient);
    let first = crate::support::claim(&joined);
    harness.sync(crate::support::sync(&first, &[])).unwrap();
    let newcomer = harness.send_join(legacy_join("b"));
    for _ in 0..299_000 / 9_000 {
        harness.advance(9_000);
        harness.touch(&first);
    }
    assert!(harness.is_pending(newcomer));
    harness.advance(9_000);
    let rejected = harness.join_response(newcomer).unwrap_err();
    assert_eq!(rejected.error, GroupError::UnknownMember);
}

#[test]
fn the_last_leave_is_acknowledged_once_it_is_durable() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    let request_id = harness.send(leave(&[(claims[0].member.as_str(), None)]));
    assert!(harness.is_pending(request_id));
    harness.sync_log();
    harness.take_response(request_id);
    assert_eq!(harness.state(), "Empty");
    harness.restart();
    assert_eq!(harness.state(), "Empty");
}

#[test]
fn each_leaving_member_gets_its_own_result() {
    let mut harness = Harness::new();
    let unknown = Err(GroupError::UnknownMember);
    assert_eq!(
        harness.leave(&[("a", None), ("b", None)]),
        [unknown, unknown]
    );
    let claims = harness.stable(&["a", "b"]);
    let left = harness.leave(&[("who", None), (claims[1].member.as_str(), None), ("", None)]);
    assert_eq!(left, [unknown, Ok(()), unknown]);
    let rejected = harness.heartbeat(claims[0].clone());
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
}

#[test]
fn a_pending_member_may_leave() {
    let mut harness = Harness::new();
    let pending = harness.join(modern_join("a")).unwrap_err().member;
    assert_eq!(harness.leave(&[(pending.as_str(), None)]), [Ok(())]);
    let mut late = modern_join("a");
    late.member = pending;
    assert_eq!(harness.join_error(late), GroupError::UnknownMember);
}

#[test]
fn leaving_fails_a_parked_join() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let waiting = harness.send_join(rejoin(&claims[0]));
    harness.leave(&[(claims[0].member.as_str(), None)]);
    let rejected = harness.join_response(waiting).unwrap_err();
    assert_eq!(rejected.error, GroupError::UnknownMember);
}

#[test]
fn requests_need_a_group_id() {
    let mut harness = Harness::new();
    let mut claims = harness.stable(&["a"]);
    let claim = claims.remove(0);
    let heartbeat = coordinator::Heartbeat {
        group: "".parse().unwrap(),
        claim,
    };
    let response = harness.call(Request::Heartbeat(heartbeat));
    let rejected = coordinator::Response::Heartbeat(Err(GroupError::InvalidGroupId));
    assert_eq!(response, rejected);
}
