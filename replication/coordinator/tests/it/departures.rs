//! The reasons that the coordinator reports for departures, rebalances and expired offsets.

use coordinator::{
    Cause, ConsumerHeartbeat, Departure, Event, GroupType, Join, Protocol, Removal, Request,
};

use crate::consumer::beat;
use crate::support::{
    Harness, REBALANCE_MS, SESSION_MS, claim, commit, group, instance, legacy_join, non_member,
    rejoin, static_join, subscription, sync, topic,
};

fn reasons(harness: &mut Harness) -> Vec<Departure> {
    let reason = |event| match event {
        Event::MemberLeft { reason, .. } => Some(reason),
        Event::Rebalance { .. } => None,
        other => panic!("{other:?}"),
    };
    let events = harness.coordinator.take_events();
    events.into_iter().filter_map(reason).collect()
}

#[test]
fn each_departure_from_a_classic_group_has_its_reason() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b", "c"]);
    harness.leave(&[(claims[0].member.as_str(), None)]);
    assert_eq!(reasons(&mut harness), [Departure::Requested(None)]);
    for _ in 0..REBALANCE_MS / 1_000 {
        harness.touch(&claims[1]);
        harness.advance(1_000);
    }
    let expected = [Departure::SessionExpired, Departure::NotRejoined];
    assert_eq!(reasons(&mut harness), expected);

    let unsynced = claim(&harness.join_alone(legacy_join("d")));
    for _ in 0..REBALANCE_MS / 1_000 {
        harness.touch(&unsynced);
        harness.advance(1_000);
    }
    assert_eq!(reasons(&mut harness), [Departure::NotSynced]);

    let first = claim(&harness.join_alone(static_join("i", 1)));
    harness.sync(sync(&first, &[])).unwrap();
    harness.join(static_join("i", 2)).unwrap();
    harness.advance(SESSION_MS.unsigned_abs().into());
    let expected = [Departure::Replaced, Departure::SessionExpired];
    assert_eq!(reasons(&mut harness), expected);
}

#[test]
fn each_departure_from_a_group_of_the_consumer_protocol_has_its_reason() {
    let mut harness = Harness::new();
    harness.topics.create("t", 2);
    let named = |id, epoch| ConsumerHeartbeat {
        instance: Some(instance("i")),
        ..beat(id, epoch)
    };
    let stuck = [beat("a", 0), named("b", 0), beat("a", 2)];
    let others = [named("b", -2), named("c", 0), beat("d", 0), beat("d", -1)];
    for beat in stuck.into_iter().chain(others) {
        harness.call(Request::ConsumerHeartbeat(Box::new(beat)));
    }
    harness.advance(45_000);
    let expected = [
        Departure::Suspended,
        Departure::Replaced,
        Departure::Requested(None),
        Departure::NotRevoked,
        Departure::SessionExpired,
    ];
    assert_eq!(reasons(&mut harness), expected);
}

/// Returns the member and the cause of each rebalance, which must be of this protocol.
fn rebalances(harness: &mut Harness, wanted: GroupType) -> Vec<(String, Cause)> {
    let rebalance = |event| match event {
        Event::Rebalance {
            group_type,
            member,
            cause,
            ..
        } => {
            assert_eq!(group_type, wanted);
            assert!(
                member
                    .iter()
                    .all(|it| it.user.as_ref().unwrap().name() == "alice")
            );
            let id = member.map(|it| it.id.to_string());
            Some((id.unwrap_or_default(), cause))
        }
        _ => None,
    };
    let events = harness.coordinator.take_events();
    events.into_iter().filter_map(rebalance).collect()
}

#[test]
fn each_rebalance_of_a_classic_group_names_its_member_and_cause() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a"]);
    let only = |harness: &mut Harness, cause| {
        let expected = [(claims[0].member.to_string(), cause)];
        assert_eq!(rebalances(harness, GroupType::Classic), expected);
    };
    only(&mut harness, Cause::Joined(None));
    let reason = "enforced".parse().ok();
    let again = Join {
        reason: reason.clone(),
        ..rejoin(&claims[0])
    };
    harness.join(again).unwrap();
    only(&mut harness, Cause::Rejoined(reason));
    let other_topics = Join {
        protocols: vec![Protocol {
            name: "range".parse().unwrap(),
            metadata: subscription(&["other"]),
        }],
        ..rejoin(&claims[0])
    };
    harness.join(other_topics).unwrap();
    only(&mut harness, Cause::Resubscribed(None));
    harness.advance(SESSION_MS.unsigned_abs().into());
    only(&mut harness, Cause::Left(Departure::SessionExpired));
}

#[test]
fn each_rebalance_of_a_consumer_or_share_group_names_its_member_and_cause() {
    for (is_share, group_type) in [(false, GroupType::Consumer), (true, GroupType::Share)] {
        let mut harness = Harness::new();
        harness.topics.create("t", 2);
        let other_topics = ConsumerHeartbeat {
            topics: Some(["u".parse().unwrap()].into()),
            ..beat("a", 0)
        };
        for beat in [
            beat("a", 0),
            beat("a", 0),
            beat("b", 0),
            other_topics,
            beat("b", -1),
        ] {
            let beat = ConsumerHeartbeat { is_share, ..beat };
            harness.call(Request::ConsumerHeartbeat(Box::new(beat)));
        }
        harness.advance(5_000);
        harness.topics.create("u", 1);
        let (now, change) = (harness.now(), coordinator::CatalogChange::Everything);
        harness.coordinator.catalog_changed(now, &change);
        harness.advance(5_000);
        let expected = [
            ("a", Cause::Joined(None)),
            ("b", Cause::Joined(None)),
            ("a", Cause::Resubscribed(None)),
            ("b", Cause::Left(Departure::Requested(None))),
            ("", Cause::TopicsChanged),
        ];
        let expected = expected.map(|(member, cause)| (member.to_owned(), cause));
        assert_eq!(rebalances(&mut harness, group_type), expected);
    }
}

#[test]
fn expired_offsets_and_groups_are_reported_once_they_are_deleted() {
    let mut harness = Harness::new();
    for index in 0..2 {
        harness.commit(commit(non_member(), "t", index, 1)).unwrap();
    }
    harness.stall(8 * 86_400_000);
    assert_eq!(harness.coordinator.take_events(), []);
    harness.sync_log();
    let offsets = Event::OffsetsRemoved {
        group: group(),
        topic: topic("t"),
        partitions: 2,
        reason: Removal::Expired,
    };
    let expected = [offsets, Event::GroupExpired(group())];
    assert_eq!(harness.coordinator.take_events(), expected);
}
