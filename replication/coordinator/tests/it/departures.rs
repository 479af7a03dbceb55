//! The reasons that the coordinator reports for members that leave.

use coordinator::{ConsumerHeartbeat, Departure, Event, Request};

use crate::consumer::beat;
use crate::support::{
    Harness, REBALANCE_MS, SESSION_MS, claim, instance, legacy_join, static_join, sync,
};

fn reasons(harness: &mut Harness) -> Vec<Departure> {
    let reason = |event| match event {
        Event::MemberLeft { reason, .. } => reason,
        other @ Event::TooManyMatches(_) => panic!("{other:?}"),
    };
    let events = harness.coordinator.take_events();
    events.into_iter().map(reason).collect()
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
