//! SyncGroup: assignments, and members that never request theirs.

use coordinator::{AppendFailure, Claim, GroupError, Join, Request, Settings, Sync};
use types::ByteCount;

use crate::support::{
    DELAY_MS, Harness, REBALANCE_MS, blob, claim, legacy_join, non_member, rejoin, sync,
};

/// Creates a generation of two members that has no assignments yet. The first member is the leader.
fn completing(harness: &mut Harness) -> (Claim, Claim) {
    let first = harness.send_join(legacy_join("a"));
    let second = harness.send_join(legacy_join("b"));
    harness.advance(2 * DELAY_MS);
    let first = claim(&harness.joined(first));
    let second = claim(&harness.joined(second));
    (first, second)
}

#[test]
fn followers_wait_for_the_leaders_assignments() {
    let mut harness = Harness::new();
    let (leader, follower) = completing(&mut harness);
    let waiting = harness.send(Request::Sync(sync(&follower, &[])));
    assert!(harness.is_pending(waiting));
    let members = [leader.clone(), follower.clone()];
    let mine = harness.sync(sync(&leader, &members)).unwrap();
    assert_eq!(mine.assignment, blob(leader.member.as_str()));
    let theirs = harness.sync_response(waiting).unwrap();
    assert_eq!(theirs.assignment, blob(follower.member.as_str()));
    assert_eq!(theirs.protocol.unwrap().as_str(), "range");
    // A repeated request returns the same assignment.
    let repeated = harness.sync(sync(&follower, &[])).unwrap();
    assert_eq!(repeated.assignment, theirs.assignment);
}

#[test]
fn members_that_the_leader_left_out_have_an_empty_assignment() {
    let mut harness = Harness::new();
    let (leader, follower) = completing(&mut harness);
    harness
        .sync(sync(&leader, std::slice::from_ref(&leader)))
        .unwrap();
    let theirs = harness.sync(sync(&follower, &[])).unwrap();
    assert_eq!(theirs.assignment, blob(""));
}

#[test]
fn syncs_are_validated_in_kafkas_order() {
    let mut harness = Harness::new();
    let unknown = Err(GroupError::UnknownMember);
    assert_eq!(harness.sync(sync(&non_member(), &[])), unknown);
    let (leader, _) = completing(&mut harness);
    let with = |change: fn(&mut Sync)| {
        let mut sync = sync(&leader, &[]);
        change(&mut sync);
        sync
    };
    let cases = [
        (
            with(|s| s.group = "".parse().unwrap()),
            GroupError::InvalidGroupId,
        ),
        (with(|s| s.claim = non_member()), GroupError::UnknownMember),
        (
            with(|s| s.claim.generation = 0),
            GroupError::IllegalGeneration,
        ),
        (
            with(|s| s.protocol_type = Some("connect".parse().unwrap())),
            GroupError::InconsistentProtocol,
        ),
        (
            with(|s| s.protocol = Some("robin".parse().unwrap())),
            GroupError::InconsistentProtocol,
        ),
    ];
    for (sync, error) in cases {
        assert_eq!(harness.sync(sync), Err(error));
    }
    let mut fitting = sync(&leader, &[]);
    fitting.protocol = Some("range".parse().unwrap());
    fitting.protocol_type = Some("consumer".parse().unwrap());
    assert!(harness.sync(fitting).is_ok());
    let request_id = harness.send_join(rejoin(&leader));
    assert!(harness.is_pending(request_id));
    let rejected = harness.sync(sync(&leader, &[]));
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
}

#[test]
fn members_that_do_not_sync_are_removed() {
    let mut harness = Harness::new();
    let (leader, follower) = completing(&mut harness);
    let mine = harness.send(Request::Sync(sync(&leader, std::slice::from_ref(&leader))));
    harness.sync_log();
    assert!(harness.sync_response(mine).is_ok());
    for _ in 0..12 {
        harness.advance(u64::try_from(REBALANCE_MS).unwrap() / 12);
        harness.touch(&leader);
        harness.touch(&follower);
    }
    assert_eq!(harness.heartbeat(follower), Err(GroupError::UnknownMember));
    let rejected = harness.heartbeat(leader);
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
}

#[test]
fn assignments_count_towards_the_memory_limit() {
    let mut harness = Harness::with(Settings {
        members_bytes_max: ByteCount(5_000),
        ..Settings::default()
    });
    let (leader, follower) = completing(&mut harness);
    let assigned = |size: usize| Sync {
        assignments: vec![(follower.member.clone(), vec![7; size].into())],
        ..sync(&leader, &[])
    };
    let theirs = harness.send(Request::Sync(sync(&follower, &[])));
    let full = Err(GroupError::CoordinatorFull);
    assert_eq!(harness.sync(assigned(5_000)), full);
    assert_eq!(harness.sync_response(theirs), full);
    assert_eq!(harness.state(), "PreparingRebalance");
    // Each generation can use the same amount again, because it replaces the previous assignments.
    for generation in 2..5 {
        let joins = [&leader, &follower].map(rejoin);
        let request_ids = joins.map(|join| harness.send_join(join));
        let [leader, follower] = request_ids.map(|request_id| claim(&harness.joined(request_id)));
        assert_eq!(leader.generation, generation);
        let large = Sync {
            claim: leader,
            ..assigned(3_000)
        };
        assert!(harness.sync(large).is_ok());
        let got = harness.sync(sync(&follower, &[])).unwrap();
        assert_eq!(got.assignment.len(), 3_000);
    }
    // The assignments also count against other groups.
    let newcomer = Join {
        group: "h".parse().unwrap(),
        client_id: "c".repeat(2_000).parse().unwrap(),
        ..legacy_join("a")
    };
    assert_eq!(harness.join_error(newcomer), GroupError::CoordinatorFull);
}

#[test]
fn a_failed_assignment_write_triggers_a_rebalance() {
    for (failure, error) in [
        (AppendFailure::Unavailable, GroupError::NotAvailable),
        (AppendFailure::NotOwner, GroupError::NotCoordinator),
        (AppendFailure::TooLarge, GroupError::RecordTooLarge),
    ] {
        let mut harness = Harness::new();
        let (leader, follower) = completing(&mut harness);
        let theirs = harness.send(Request::Sync(sync(&follower, &[])));
        let mine = harness.send(Request::Sync(sync(&leader, &[])));
        harness.fail_one(failure);
        assert_eq!(harness.sync_response(mine), Err(error));
        assert_eq!(harness.sync_response(theirs), Err(error));
        assert_eq!(harness.state(), "PreparingRebalance");
    }
}
