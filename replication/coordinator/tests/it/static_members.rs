//! Static members (KIP-345). An instance ID survives restarts, and only its latest process is a
//! member.

use coordinator::{
    Claim, GroupError, Join, Joined, Leave, LeavingMember, MemberId, Protocol, Request, Response,
    SkipAssignment,
};

use crate::support::{
    Harness, REBALANCE_MS, blob, claim, commit, group, instance, member, protocols, static_join,
    subscription, sync,
};

fn claim_of(name: &str, joined: &Joined) -> Claim {
    Claim {
        instance: Some(instance(name)),
        ..claim(joined)
    }
}

/// Creates a stable group of two static members, with `x` as the leader.
fn stable(harness: &mut Harness) -> (Claim, Claim) {
    let first = harness.send_join(static_join("x", 1));
    let second = harness.send_join(static_join("y", 2));
    harness.advance(6_000);
    let first = claim_of("x", &harness.joined(first));
    let second = claim_of("y", &harness.joined(second));
    let members = [first.clone(), second.clone()];
    harness.sync(sync(&first, &members)).unwrap();
    harness.sync(sync(&second, &[])).unwrap();
    (first, second)
}

#[test]
fn a_restarted_member_rejoins_without_a_rebalance() {
    let mut harness = Harness::new();
    let (_, old) = stable(&mut harness);
    let joined = harness.join(static_join("y", 3)).unwrap();
    assert_ne!(joined.member, old.member);
    assert_eq!(joined.generation, old.generation);
    assert_eq!(harness.state(), "Stable");
    // The new instance inherits the old one's assignment.
    let new = claim_of("y", &joined);
    let synced = harness.sync(sync(&new, &[])).unwrap();
    assert_eq!(synced.assignment, blob(old.member.as_str()));
}

#[test]
fn the_previous_instance_is_fenced() {
    let mut harness = Harness::new();
    let (_, old) = stable(&mut harness);
    harness.join(static_join("y", 3)).unwrap();
    let fenced = GroupError::FencedInstance;
    assert_eq!(harness.heartbeat(old.clone()), Err(fenced));
    assert_eq!(harness.sync(sync(&old, &[])), Err(fenced));
    assert_eq!(harness.commit(commit(old.clone(), "t", 0, 1)), Err(fenced));
    let stale = Join {
        member: old.member.clone(),
        ..static_join("y", 9)
    };
    assert_eq!(harness.join_error(stale), fenced);
    let left = harness.leave(&[(old.member.as_str(), Some("y"))]);
    assert_eq!(left, [Err(fenced)]);
    // Without its instance ID, the old member is unknown rather than fenced.
    let nameless = Claim {
        instance: None,
        ..old
    };
    assert_eq!(harness.heartbeat(nameless), Err(GroupError::UnknownMember));
}

#[test]
fn a_restarted_leader_skips_the_assignment_if_its_version_allows() {
    let mut harness = Harness::new();
    let (old, _) = stable(&mut harness);
    let joined = harness.join(Join {
        skip_assignment: SkipAssignment::Supported,
        ..static_join("x", 3)
    });
    let joined = joined.unwrap();
    assert!(joined.skip_assignment);
    assert_eq!(joined.leader, Some(joined.member.clone()));
    assert_eq!(joined.members.len(), 2);
    // An older client cannot skip the assignment, so its response names the previous leader.
    let older = harness.join(static_join("x", 4)).unwrap();
    assert!(!older.skip_assignment && older.members.is_empty());
    assert_eq!(older.leader, Some(joined.member));
    assert_ne!(older.leader, Some(old.member));
}

#[test]
fn a_replacement_survives_a_coordinator_restart() {
    let mut harness = Harness::new();
    let (_, old) = stable(&mut harness);
    let new = claim_of("y", &harness.join(static_join("y", 3)).unwrap());
    harness.restart();
    assert_eq!(harness.heartbeat(new), Ok(()));
    assert_eq!(harness.heartbeat(old), Err(GroupError::FencedInstance));
}

#[test]
fn a_successor_that_changes_the_chosen_protocol_forces_a_rebalance() {
    let mut harness = Harness::new();
    let both = |name, process| Join {
        protocols: protocols(&["range", "robin"]),
        ..static_join(name, process)
    };
    let first = harness.send_join(both("x", 1));
    harness.advance(3_000);
    let first = claim_of("x", &harness.joined(first));
    harness
        .sync(sync(&first, std::slice::from_ref(&first)))
        .unwrap();
    let request_id = harness.send_join(Join {
        protocols: protocols(&["robin", "range"]),
        ..static_join("x", 2)
    });
    // The only member has joined, so the next generation starts immediately.
    let joined = harness.joined(request_id);
    assert_eq!(joined.generation, first.generation + 1);
    assert_eq!(joined.protocol.unwrap().as_str(), "robin");
}

#[test]
fn a_successor_with_other_topics_forces_a_rebalance() {
    let mut harness = Harness::new();
    let join = |topics: &[&str], process| Join {
        protocols: vec![Protocol {
            name: "range".parse().unwrap(),
            metadata: subscription(topics),
        }],
        ..static_join("x", process)
    };
    let first = harness.send_join(join(&["a", "b"], 1));
    harness.advance(3_000);
    let first = claim_of("x", &harness.joined(first));
    harness
        .sync(sync(&first, std::slice::from_ref(&first)))
        .unwrap();
    let reordered = harness.join(join(&["b", "a"], 2)).unwrap();
    assert_eq!(reordered.generation, first.generation);
    let extended = harness.send_join(join(&["a", "b", "c"], 3));
    assert_eq!(harness.joined(extended).generation, first.generation + 1);
}

#[test]
fn a_replacement_fences_parked_requests() {
    let mut harness = Harness::new();
    let first = harness.send_join(static_join("x", 1));
    let second = harness.send_join(static_join("x", 2));
    let rejected = harness.join_response(first).unwrap_err();
    assert_eq!(rejected.error, GroupError::FencedInstance);
    harness.advance(6_000);
    let joined = harness.joined(second);
    // A replacement during `CompletingRebalance` triggers another rebalance.
    let third = harness.send_join(static_join("x", 3));
    assert_eq!(harness.joined(third).generation, joined.generation + 1);
}

#[test]
fn an_unknown_instance_id_is_an_unknown_member() {
    let mut harness = Harness::new();
    let (first, _) = stable(&mut harness);
    let other = Claim {
        instance: Some(instance("z")),
        ..first
    };
    assert_eq!(harness.heartbeat(other), Err(GroupError::UnknownMember));
}

#[test]
fn an_administrator_removes_members_by_instance_id() {
    let mut harness = Harness::new();
    let (_, second) = stable(&mut harness);
    let leaving = |name: Option<&str>| LeavingMember {
        member: MemberId::default(),
        instance: name.map(instance),
    };
    let members = vec![leaving(Some("x")), leaving(Some("z")), leaving(None)];
    let leave = Leave {
        group: group(),
        members,
        reason: None,
    };
    let unknown = Err(GroupError::UnknownMember);
    let response = harness.call(Request::Leave(leave));
    assert_eq!(
        response,
        Response::Leave(Ok(vec![Ok(()), unknown, unknown]))
    );
    let rejected = harness.heartbeat(second);
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
}

#[test]
fn a_static_member_stays_until_its_session_expires() {
    let mut harness = Harness::new();
    let (first, second) = stable(&mut harness);
    let request_id = harness.send_join(Join {
        member: first.member.clone(),
        ..static_join("x", 9)
    });
    for _ in 0..7 {
        harness.advance(9_000);
        harness.touch(&second);
    }
    // The second member did not rejoin in time, but is still part of the generation.
    let joined = harness.joined(request_id);
    assert_eq!(joined.members.len(), 2);
    harness.advance(u64::try_from(REBALANCE_MS).unwrap());
    assert_ne!(harness.state(), "Stable");
    assert_eq!(harness.heartbeat(second), Err(GroupError::UnknownMember));
    assert_eq!(joined.leader, Some(member(first.member.as_str())));
}
