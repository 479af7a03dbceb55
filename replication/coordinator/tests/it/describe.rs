//! DescribeGroups and ListGroups.

use coordinator::{GroupError, GroupState, List, Request, Response};

use crate::support::{Harness, blob, commit, group, legacy_join, non_member, subscription};

fn list(harness: &mut Harness, states: &[&str], types: &[&str]) -> Vec<(String, GroupState)> {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    let list = List {
        states: owned(states),
        types: owned(types),
    };
    match harness.call(Request::List(list)) {
        Response::List(Ok(listed)) => listed
            .into_iter()
            .map(|listed| (listed.group.as_str().to_owned(), listed.state))
            .collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_description_has_the_same_fields_as_in_kafka() {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    let Response::Describe(Ok(stable)) = harness.call(Request::Describe(group())) else {
        panic!("unexpected response")
    };
    assert_eq!(stable.state.name(), "Stable");
    assert_eq!(stable.protocol_type.as_str(), "consumer");
    assert_eq!(stable.protocol.as_str(), "range");
    let leader = stable.members.iter().find(|m| m.member == claims[0].member);
    let leader = leader.unwrap();
    assert_eq!(leader.metadata, subscription(&["t"]));
    assert_eq!(leader.assignment, blob(claims[0].member.as_str()));
    assert_eq!(leader.client_host.as_str(), "/127.0.0.1");
    // During a rebalance, the protocol and the member metadata are omitted.
    harness.send_join(legacy_join("c"));
    let Response::Describe(Ok(rebalancing)) = harness.call(Request::Describe(group())) else {
        panic!("unexpected response")
    };
    assert_eq!(rebalancing.state.name(), "PreparingRebalance");
    assert_eq!(rebalancing.protocol.as_str(), "");
    assert_eq!(rebalancing.members.len(), 3);
    assert!(
        rebalancing
            .members
            .iter()
            .all(|member| member.metadata.is_empty())
    );
}

#[test]
fn a_group_that_does_not_exist_is_not_found() {
    let mut harness = Harness::new();
    let response = harness.call(Request::Describe(group()));
    assert_eq!(response, Response::Describe(Err(GroupError::GroupNotFound)));
}

#[test]
fn state_and_type_filters_are_case_insensitive() {
    let mut harness = Harness::new();
    harness.stable(&["a"]);
    let mut simple = commit(non_member(), "t", 0, 1);
    simple.group = "simple".parse().unwrap();
    harness.commit(simple).unwrap();
    let stable = ("g".to_owned(), GroupState::Stable);
    let empty = ("simple".to_owned(), GroupState::Empty);
    assert_eq!(
        list(&mut harness, &[], &[]),
        [stable.clone(), empty.clone()]
    );
    assert_eq!(
        list(&mut harness, &["sTable"], &["Classic"]),
        std::slice::from_ref(&stable)
    );
    assert_eq!(
        list(&mut harness, &["empty", "stable"], &[]),
        [stable, empty]
    );
    assert_eq!(list(&mut harness, &[], &["consumer"]), []);
    assert_eq!(list(&mut harness, &["nonsense"], &[]), []);
}
