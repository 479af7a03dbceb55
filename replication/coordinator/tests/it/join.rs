//! JoinGroup: validation, limits and the start of a generation.

use std::time::Duration;

use coordinator::{GroupError, Join, MemberId, Protocol, Request, Settings};
use types::ByteCount;

use crate::support::{
    DELAY_MS, Harness, PENDING_GRACE_MS, REBALANCE_MS, SESSION_MS, blob, claim, legacy_join,
    member, modern_join, protocols, rejoin, static_join, sync,
};

#[test]
fn joins_are_validated_in_kafkas_order() {
    let with = |change: fn(&mut Join)| {
        let mut join = modern_join("a");
        change(&mut join);
        join
    };
    let cases = [
        (
            with(|j| j.group = "".parse().unwrap()),
            GroupError::InvalidGroupId,
        ),
        (
            with(|j| j.session_timeout_ms = 5_999),
            GroupError::InvalidSessionTimeout,
        ),
        (
            with(|j| j.session_timeout_ms = 1_800_001),
            GroupError::InvalidSessionTimeout,
        ),
        (
            with(|j| j.session_timeout_ms = -1),
            GroupError::InvalidSessionTimeout,
        ),
        (
            with(|j| j.member = member("who")),
            GroupError::UnknownMember,
        ),
        (
            with(|j| j.protocols.clear()),
            GroupError::InconsistentProtocol,
        ),
        (
            with(|j| j.protocol_type = "".parse().unwrap()),
            GroupError::InconsistentProtocol,
        ),
        (with(|_| ()), GroupError::MemberIdRequired),
    ];
    for (join, error) in cases {
        let mut harness = Harness::new();
        assert_eq!(harness.join_error(join.clone()), error, "{join:?}");
    }
}

#[test]
fn join_errors_carry_the_same_member_id_as_in_kafka() {
    let mut harness = Harness::new();
    let stranger = Join {
        member: member("who"),
        ..modern_join("a")
    };
    assert_eq!(harness.join(stranger).unwrap_err().member, member("who"));
    let given = harness.join(modern_join("a")).unwrap_err().member;
    assert!(given.as_str().starts_with("a-"));
    let odd = Join {
        protocols: Vec::new(),
        ..modern_join("a")
    };
    assert_eq!(harness.join(odd).unwrap_err().member, MemberId::default());
}

#[test]
fn a_member_that_was_given_an_id_joins_with_it() {
    let mut harness = Harness::new();
    let given = harness.join(modern_join("a")).unwrap_err().member;
    let joined = harness.join_alone(Join {
        member: given.clone(),
        ..modern_join("a")
    });
    assert_eq!(joined.member, given);
    assert_eq!(joined.generation, 1);
    assert_eq!(joined.leader, Some(given));
    assert_eq!(joined.members.len(), 1);
    assert_eq!(joined.protocol.unwrap().as_str(), "range");
    assert_eq!(joined.protocol_type.unwrap().as_str(), "consumer");
}

#[test]
fn an_unused_member_id_expires() {
    let mut harness = Harness::new();
    let given = harness.join(modern_join("a")).unwrap_err().member;
    harness.advance(u64::try_from(SESSION_MS).unwrap());
    let late = Join {
        member: given,
        ..modern_join("a")
    };
    assert_eq!(harness.join_error(late), GroupError::UnknownMember);
}

#[test]
fn the_initial_delay_is_extended_up_to_the_rebalance_timeout() {
    let mut harness = Harness::new();
    let first = harness.send_join(Join {
        rebalance_timeout_ms: 7_000,
        ..legacy_join("a")
    });
    // Each new member extends the wait by one delay, up to the rebalance timeout of 7 s.
    harness.advance(DELAY_MS - 1);
    let second = harness.send_join(Join {
        rebalance_timeout_ms: 7_000,
        ..legacy_join("b")
    });
    harness.advance(DELAY_MS);
    assert!(harness.is_pending(first));
    let third = harness.send_join(Join {
        rebalance_timeout_ms: 7_000,
        ..legacy_join("c")
    });
    harness.advance(1_000);
    assert!(harness.is_pending(first));
    harness.advance(1);
    for request_id in [first, second, third] {
        assert_eq!(harness.joined(request_id).generation, 1);
    }
}

#[test]
fn a_single_member_waits_for_one_initial_delay() {
    let mut harness = Harness::new();
    let request_id = harness.send_join(legacy_join("a"));
    harness.advance(DELAY_MS - 1);
    assert!(harness.is_pending(request_id));
    harness.advance(1);
    assert_eq!(harness.joined(request_id).generation, 1);
}

#[test]
fn the_first_generation_waits_briefly_for_pending_members() {
    let mut harness = Harness::with(Settings {
        group_initial_rebalance_delay: Duration::ZERO,
        ..Settings::default()
    });
    let [a, b] = ["a", "b"].map(|name| {
        let given = harness.join(modern_join(name)).unwrap_err().member;
        Join {
            member: given,
            ..modern_join(name)
        }
    });
    let first = harness.send_join(a);
    harness.advance(PENDING_GRACE_MS - 1);
    assert!(harness.is_pending(first));
    let second = harness.send_join(b);
    for request_id in [first, second] {
        assert_eq!(harness.joined(request_id).generation, 1);
    }
}

#[test]
fn the_grace_period_is_bounded_and_skipped_without_pending_members() {
    let mut harness = Harness::with(Settings {
        group_initial_rebalance_delay: Duration::ZERO,
        ..Settings::default()
    });
    let lost = harness.join(modern_join("lost")).unwrap_err().member;
    let given = harness.join(modern_join("a")).unwrap_err().member;
    let request_id = harness.send_join(Join {
        member: given,
        ..modern_join("a")
    });
    harness.advance(PENDING_GRACE_MS - 1);
    assert!(harness.is_pending(request_id));
    harness.advance(1);
    let joined = harness.joined(request_id);
    assert_eq!((joined.generation, joined.members.len()), (1, 1));
    // A pending member that joins late triggers an ordinary rebalance.
    harness.send_join(Join {
        member: lost,
        ..modern_join("lost")
    });
    assert_eq!(harness.state(), "PreparingRebalance");

    let mut alone = Harness::with(harness.settings.clone());
    let request_id = alone.send_join(legacy_join("a"));
    alone.advance(0);
    assert_eq!(alone.joined(request_id).generation, 1);
}

#[test]
fn a_new_member_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let newcomer = harness.send_join(legacy_join("c"));
    assert_eq!(harness.state(), "PreparingRebalance");
    let rejected = harness.heartbeat(claims[0].clone());
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    let first = harness.send_join(rejoin(&claims[0]));
    let second = harness.send_join(rejoin(&claims[1]));
    let joined = harness.joined(newcomer);
    assert_eq!(joined.generation, 2);
    assert!(joined.members.is_empty());
    assert_eq!(harness.joined(first).members.len(), 3);
    assert!(harness.joined(second).members.is_empty());
}

#[test]
fn members_that_do_not_rejoin_are_removed() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let newcomer = harness.send_join(legacy_join("c"));
    let first = harness.send_join(rejoin(&claims[0]));
    // The second member keeps sending heartbeats but never rejoins.
    for _ in 0..12 {
        harness.advance(u64::try_from(REBALANCE_MS).unwrap() / 12 - 1);
        let rejected = harness.heartbeat(claims[1].clone());
        assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
        assert!(harness.is_pending(newcomer));
    }
    harness.advance(12);
    assert_eq!(harness.joined(first).members.len(), 2);
    assert_eq!(harness.joined(newcomer).generation, 2);
    let gone = harness.heartbeat(claims[1].clone());
    assert_eq!(gone, Err(GroupError::UnknownMember));
}

#[test]
fn the_common_protocol_with_the_most_votes_wins() {
    let mut harness = Harness::new();
    let prefers = |client, names: &[&str]| Join {
        protocols: protocols(names),
        ..legacy_join(client)
    };
    let request_ids = [
        harness.send_join(prefers("a", &["sticky", "range", "robin"])),
        harness.send_join(prefers("b", &["range", "robin"])),
        harness.send_join(prefers("c", &["robin", "range"])),
    ];
    let stranger = prefers("d", &["sticky"]);
    assert_eq!(
        harness.join_error(stranger),
        GroupError::InconsistentProtocol
    );
    harness.advance(2 * DELAY_MS);
    for request_id in request_ids {
        assert_eq!(
            harness.joined(request_id).protocol.unwrap().as_str(),
            "range"
        );
    }
}

#[test]
fn any_protocol_type_works_but_members_must_agree_on_it() {
    let mut harness = Harness::new();
    let connect = |client| Join {
        protocol_type: "connect".parse().unwrap(),
        ..legacy_join(client)
    };
    let first = harness.send_join(connect("a"));
    assert_eq!(
        harness.join_error(legacy_join("b")),
        GroupError::InconsistentProtocol
    );
    let second = harness.send_join(connect("c"));
    harness.advance(2 * DELAY_MS);
    let protocol_type = harness.joined(first).protocol_type.unwrap();
    assert_eq!(protocol_type.as_str(), "connect");
    assert_eq!(harness.joined(second).generation, 1);
}

#[test]
fn an_unchanged_rejoin_triggers_a_rebalance_only_from_the_leader() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let joined = harness.join(rejoin(&claims[1])).unwrap();
    assert_eq!(joined.generation, 1);
    assert_eq!(harness.state(), "Stable");
    let request_id = harness.send_join(rejoin(&claims[0]));
    assert!(harness.is_pending(request_id));
    assert_eq!(harness.state(), "PreparingRebalance");
}

#[test]
fn a_rejoin_with_changed_metadata_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let mut join = rejoin(&claims[1]);
    join.protocols[0].metadata = blob("other");
    let request_id = harness.send_join(join);
    assert!(harness.is_pending(request_id));
    assert_eq!(harness.state(), "PreparingRebalance");
}

#[test]
fn a_repeated_join_before_the_assignment_gets_the_same_response() {
    let mut harness = Harness::new();
    let joined = harness.join_alone(legacy_join("a"));
    let repeated = harness.join(rejoin(&claim(&joined))).unwrap();
    assert_eq!(repeated, joined);
    // Changed metadata starts a new rebalance, which fails the parked SyncGroup requests.
    let other = harness.send_join(legacy_join("b"));
    let mine = harness.send_join(rejoin(&claim(&joined)));
    let (mine, other) = (harness.joined(mine), harness.joined(other));
    let waiting = harness.send(Request::Sync(sync(&claim(&other), &[])));
    let mut changed = rejoin(&claim(&mine));
    changed.protocols[0].metadata = blob("other");
    let request_id = harness.send_join(changed);
    let rejected = harness.sync_response(waiting);
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    assert!(harness.is_pending(request_id));
}

#[test]
fn a_superseded_join_gets_rebalance_in_progress() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let first = harness.send_join(rejoin(&claims[0]));
    let second = harness.send_join(rejoin(&claims[0]));
    let rejected = harness.join_response(first).unwrap_err();
    assert_eq!(rejected.error, GroupError::RebalanceInProgress);
    assert!(harness.is_pending(second));
}

#[test]
fn a_full_group_takes_no_more_members() {
    let mut harness = Harness::with(Settings {
        group_max_size: 2,
        ..Settings::default()
    });
    let claims = harness.stable(&["a", "b"]);
    assert_eq!(harness.join_error(legacy_join("c")), GroupError::GroupFull);
    assert_eq!(harness.state(), "Stable");
    // A new member is accepted again once another one has left.
    let first = harness.send_join(rejoin(&claims[0]));
    harness.leave(&[(claims[1].member.as_str(), None)]);
    assert_eq!(harness.joined(first).generation, 2);
    let newcomer = harness.send_join(legacy_join("c"));
    assert!(harness.is_pending(newcomer));
}

#[test]
fn lowering_the_size_limit_rejects_the_last_members_to_rejoin() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b", "c"]);
    harness.settings.group_max_size = 2;
    harness.restart();
    assert_eq!(harness.state(), "PreparingRebalance");
    let first = harness.send_join(rejoin(&claims[0]));
    let second = harness.send_join(rejoin(&claims[1]));
    assert_eq!(
        harness.join_error(rejoin(&claims[2])),
        GroupError::GroupFull
    );
    harness.advance(u64::try_from(REBALANCE_MS).unwrap());
    let generations = [first, second].map(|request_id| harness.joined(request_id).generation);
    assert_eq!(generations, [2, 2]);
}

#[test]
fn oversized_member_metadata_is_rejected() {
    let mut harness = Harness::with(Settings {
        group_members_bytes_max: ByteCount(1_000),
        ..Settings::default()
    });
    let claims = harness.stable(&["a"]);
    let mut join = legacy_join("b");
    join.protocols[0].metadata = blob(&"x".repeat(1_000));
    assert_eq!(harness.join_error(join.clone()), GroupError::GroupFull);
    join.member = claims[0].member.clone();
    assert_eq!(harness.join_error(join), GroupError::GroupFull);
    assert_eq!(harness.heartbeat(claims[0].clone()), Ok(()));
}

#[test]
fn pending_members_and_groups_are_bounded() {
    let mut harness = Harness::with(Settings {
        group_pending_max: 2,
        groups_max: 1,
        ..Settings::default()
    });
    for client in ["a", "b"] {
        assert_eq!(
            harness.join_error(modern_join(client)),
            GroupError::MemberIdRequired
        );
    }
    assert_eq!(harness.join_error(modern_join("c")), GroupError::GroupFull);
    let elsewhere = Join {
        group: "h".parse().unwrap(),
        ..modern_join("a")
    };
    assert_eq!(harness.join_error(elsewhere), GroupError::CoordinatorFull);
}

#[test]
fn a_rebalance_waits_for_pending_members() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    let pending = harness.join(modern_join("b")).unwrap_err().member;
    let first = harness.send_join(rejoin(&claims[0]));
    assert!(harness.is_pending(first));
    let second = harness.send_join(Join {
        member: pending,
        ..modern_join("b")
    });
    assert_eq!(harness.joined(first).members.len(), 2);
    assert_eq!(harness.joined(second).generation, 2);
}

#[test]
fn member_memory_is_bounded_across_groups() {
    let mut harness = Harness::with(Settings {
        members_bytes_max: ByteCount(2_000),
        ..Settings::default()
    });
    let elsewhere = |index: usize| Join {
        group: format!("g{index}").parse().unwrap(),
        ..modern_join("a")
    };
    let full = (0..100)
        .position(|index| harness.join_error(elsewhere(index)) == GroupError::CoordinatorFull);
    assert!(full.is_some_and(|index| index > 5));
    // Unused member IDs expire, which frees their memory.
    harness.advance(u64::try_from(SESSION_MS).unwrap());
    assert_eq!(
        harness.join_error(elsewhere(200)),
        GroupError::MemberIdRequired
    );
}

#[test]
fn a_rebalance_timeout_of_zero_does_not_cause_a_busy_loop() {
    let mut harness = Harness::new();
    let hasty = |name, process| Join {
        rebalance_timeout_ms: 0,
        ..static_join(name, process)
    };
    let request_ids = [
        harness.send_join(hasty("x", 1)),
        harness.send_join(hasty("y", 2)),
    ];
    harness.advance(2 * DELAY_MS);
    let joined = request_ids.map(|request_id| harness.joined(request_id));
    assert_eq!(joined[0].generation, 1);
    // No member returns, so the group is empty once their sessions have expired.
    harness.advance(2 * u64::try_from(SESSION_MS).unwrap());
    assert_eq!(harness.state(), "Empty");
}

#[test]
fn a_join_with_very_many_protocols_does_not_take_long() {
    let mut harness = Harness::new();
    let protocol = |index: usize| Protocol {
        name: index.to_string().parse().unwrap(),
        metadata: blob(""),
    };
    let mut join = legacy_join("a");
    join.protocols = (0..200_000).map(protocol).collect();
    assert_eq!(harness.join_error(join.clone()), GroupError::GroupFull);
    // Duplicate protocol names are dropped.
    join.protocols = vec![protocol(1); 100_000];
    let joined = harness.join_alone(join);
    assert_eq!(joined.protocol.unwrap().as_str(), "1");
}
