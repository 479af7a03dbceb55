//! The rules of the consumer protocol that do not depend on topics.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use coordinator::{
    Claim, ConsumerHeartbeat, GroupError, Join, MemberUpdate, MigrationPolicy, MissingGroup,
    Obstacle, Request, Response, Settings, Subscriber, Text,
};
use types::Principal;

use crate::support::{
    Harness, claim, commit, group, instance, legacy_join, member, protocols, sync,
};

/// Builds a heartbeat. With epoch 0 it subscribes to the topic `t`.
pub(crate) fn beat(id: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: group(),
        member: member(id),
        epoch,
        instance: None,
        rack: None,
        client_id: Text::default(),
        client_host: Text::default(),
        subscriber: Subscriber {
            principal: Principal::ANONYMOUS,
            address: Ipv4Addr::LOCALHOST.into(),
        },
        rebalance_timeout_ms: (epoch == 0).then_some(3_000),
        topics: (epoch == 0).then(|| BTreeSet::from(["t".parse().unwrap()])),
        pattern: None,
        assignor: None,
        owned: (epoch == 0).then(BTreeSet::new),
        is_interval_timeout: false,
        is_share: false,
        awaits_starts: false,
        user: Principal::user("alice"),
    }
}

fn request(beat: ConsumerHeartbeat) -> Request {
    Request::ConsumerHeartbeat(Box::new(beat))
}

fn epoch(harness: &mut Harness, beat: ConsumerHeartbeat) -> Result<i32, GroupError> {
    match harness.call(request(beat)) {
        Response::ConsumerHeartbeat(result) => result.map(|it| it.epoch),
        other => panic!("{other:?}"),
    }
}

#[test]
fn waiting_heartbeats_share_one_write_and_unchanged_ones_do_not_wait() {
    let mut harness = Harness::new();
    assert_eq!(epoch(&mut harness, beat("a", 0)), Ok(2));
    harness.send(request(beat("b", 0)));
    let joins: Vec<_> = (0..500)
        .map(|it| harness.send(request(beat(&it.to_string(), 0))))
        .collect();
    assert!(harness.sync_one() && harness.sync_one() && !harness.sync_one());
    for join in joins {
        let response = harness.take_response(join);
        assert!(matches!(
            response,
            Response::ConsumerHeartbeat(Ok(MemberUpdate { epoch: 4, .. }))
        ));
    }
    harness.send(request(beat("a", 2)));
    let unchanged = harness.send(request(beat("7", 4)));
    assert!(!harness.is_pending(unchanged));
    assert_eq!(harness.appends.len(), 1);
}

#[test]
fn invalid_heartbeats_change_nothing() {
    let mut harness = Harness::new();
    let text = |text: &str| Some(text.parse().unwrap());
    for (beat, error) in [
        (beat("a", 1), GroupError::GroupNotFound),
        (
            ConsumerHeartbeat {
                assignor: text("best"),
                ..beat("a", 0)
            },
            GroupError::UnsupportedAssignor,
        ),
    ] {
        assert_eq!(epoch(&mut harness, beat), Err(error));
    }
    assert_eq!(harness.log.len(), 0);
    assert_eq!(epoch(&mut harness, beat("a", 0)), Ok(2));
    assert_eq!(
        epoch(&mut harness, beat("a", 3)),
        Err(GroupError::FencedMemberEpoch)
    );
    assert_eq!(
        epoch(&mut harness, beat("b", 2)),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_static_member_is_replaced_only_after_it_has_left() {
    let mut harness = Harness::new();
    let named = |id, epoch| ConsumerHeartbeat {
        instance: Some(instance("i")),
        ..beat(id, epoch)
    };
    assert_eq!(epoch(&mut harness, named("a", 0)), Ok(2));
    assert_eq!(
        epoch(&mut harness, named("b", 0)),
        Err(GroupError::UnreleasedInstance)
    );
    assert_eq!(epoch(&mut harness, named("a", -2)), Ok(-2));
    harness.restart_from_compacted_log();
    assert_eq!(epoch(&mut harness, named("b", 0)), Ok(2));
    assert_eq!(
        epoch(&mut harness, named("a", 2)),
        Err(GroupError::FencedInstance)
    );
}

#[test]
fn offsets_outlive_a_change_of_protocol_and_go_with_the_group() {
    let mut harness = Harness::new();
    let generation = epoch(&mut harness, beat("a", 0)).unwrap();
    let claim = Claim {
        member: member("a"),
        instance: None,
        generation,
    };
    let mut old_version = commit(claim.clone(), "t", 0, 5);
    old_version.missing_group = MissingGroup::IllegalGeneration;
    assert_eq!(
        harness.commit(old_version),
        Err(GroupError::UnsupportedVersion)
    );
    harness.commit(commit(claim, "t", 0, 5)).unwrap();
    let refused = harness.call(Request::DeleteGroup(group()));
    assert_eq!(
        refused,
        Response::DeleteGroup(Err(GroupError::GroupNotEmpty))
    );
    harness.advance(45_000);
    assert_eq!(harness.join_alone(legacy_join("c")).generation, 1);
    harness.advance(60_000);
    assert_eq!(epoch(&mut harness, beat("b", 0)), Ok(2));
    assert_eq!(harness.offset("t", 0), Some(5));
    assert_eq!(epoch(&mut harness, beat("b", -1)), Ok(-1));
    assert_eq!(
        harness.call(Request::DeleteGroup(group())),
        Response::DeleteGroup(Ok(()))
    );
    harness.restart_from_compacted_log();
    assert_eq!(harness.coordinator.persistent().group_count(), 0);
}

#[test]
fn a_classic_group_that_cannot_be_converted_stays_as_it_is() {
    for (migration, obstacle) in [
        (MigrationPolicy::Bidirectional, Obstacle::CustomAssignor),
        (MigrationPolicy::Downgrade, Obstacle::Policy),
    ] {
        let mut settings = Settings::default();
        settings.consumer.migration = migration;
        let mut harness = Harness::with(settings);
        if migration == MigrationPolicy::Bidirectional {
            // The harness's assignments are not in the consumers' encoding.
            harness.stable(&["a"]);
        } else {
            harness.join_alone(legacy_join("a"));
        }
        let before = (harness.state(), harness.log.len());
        assert_eq!(
            epoch(&mut harness, beat("b", 0)),
            Err(GroupError::CannotUpgrade(obstacle))
        );
        assert_eq!((harness.state(), harness.log.len()), before);
    }
}

#[test]
fn user_data_in_an_assignment_blocks_the_conversion_only_with_a_custom_assignor() {
    let custom = Err(GroupError::CannotUpgrade(Obstacle::CustomAssignor));
    for (assignor, expected) in [("cooperative-sticky", Ok(2)), ("custom", custom)] {
        let mut harness = Harness::new();
        let leader = claim(&harness.join_alone(Join {
            protocols: protocols(&[assignor]),
            ..legacy_join("a")
        }));
        let mut sync = sync(&leader, &[]);
        // Version 0, no partitions, and one byte of user data.
        sync.assignments = vec![(leader.member, [0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 7].into())];
        harness.sync(sync).unwrap();
        assert_eq!(epoch(&mut harness, beat("b", 0)), expected);
    }
}
