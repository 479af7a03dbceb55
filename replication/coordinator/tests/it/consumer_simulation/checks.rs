//! What must hold in every run. `Client` also checks that a member's epoch never falls, and that a
//! well-behaved member is never fenced. `World` checks that replay gives the live state.

use coordinator::record::{MemberState, Partitions};
use coordinator::{Catalog, DescribedConsumerGroup, MemberUpdate, Text};

use super::client::{Client, Kind};
use super::topics::Topics;

/// Epochs are ordered, and no partition has two owners in the durable state.
pub(super) fn state_is_consistent(group: &DescribedConsumerGroup) {
    assert!(group.assignment_epoch <= group.epoch);
    let mut owned = Partitions::new();
    for member in &group.members {
        let current = &member.current;
        assert!(current.epoch <= group.assignment_epoch);
        for partition in current.assigned.keys().chain(current.revoking.keys()) {
            assert!(owned.insert(*partition), "{partition} has two owners");
        }
        if current.state == MemberState::Stable
            && current.epoch == group.assignment_epoch
            && member.subscription.classic.is_none()
        {
            assert!(
                current.assigned.keys().eq(member.target.iter()),
                "{member:?}"
            );
        }
    }
}

/// A member gains only partitions of topics that it subscribes to, however old its target is.
pub(super) fn gains_are_subscribed(
    before: &DescribedConsumerGroup,
    after: &DescribedConsumerGroup,
    topics: &Topics,
) {
    for member in &after.members {
        let Some(old) = before.members.iter().find(|it| it.member == member.member) else {
            continue;
        };
        let (assigned, subscription) = (member.current.assigned.keys(), &member.subscription);
        let gained = assigned.filter(|it| !old.current.assigned.contains_key(it));
        for name in gained.filter_map(|it| topics.topic_name(it.topic)) {
            let is_named = subscription.topics.contains(name.as_str());
            assert!(is_named || subscription.pattern.is_some(), "{member:?}");
        }
    }
}

/// No earlier heartbeat replaces a subscription that the coordinator has confirmed.
pub(super) fn subscriptions_are_kept(clients: &[&Client], group: &DescribedConsumerGroup) {
    for client in clients.iter().filter(|it| it.is_confirmed()) {
        if let Some(member) = group.members.iter().find(|it| it.member == client.id) {
            let stored = &member.subscription;
            let names = stored.topics.iter().map(Text::as_str);
            assert_eq!(stored.pattern.is_some(), client.uses_pattern, "{member:?}");
            assert!(
                client.uses_pattern || names.eq(client.topics.iter().copied()),
                "{member:?}"
            );
        }
    }
}

/// A member is told only what is durable.
pub(super) fn update_is_durable(update: &MemberUpdate, group: &DescribedConsumerGroup) {
    let member = group.members.iter().find(|it| it.member == update.member);
    assert!(member.unwrap().current.epoch >= update.epoch);
}

/// No two clients read a partition, unless one of them was removed for not giving it up.
pub(super) fn readers_are_exclusive(clients: &[&Client], group: Option<&DescribedConsumerGroup>) {
    let is_member = |it: &Client| {
        group.is_some_and(|group| group.members.iter().any(|member| member.member == it.id))
    };
    let mut read = Partitions::new();
    for client in clients
        .iter()
        .filter(|it| it.kind != Kind::Stuck || is_member(it))
    {
        for partition in &client.owned {
            assert!(
                read.insert(*partition),
                "{partition} has two readers: {clients:#?} {group:?}"
            );
        }
    }
}

/// Once the faults have stopped, the clients read exactly the subscribed partitions.
pub(super) fn everything_is_read(clients: &[&Client], topics: &Topics) {
    let subscribed = |client: &&Client| -> Partitions {
        client
            .topics
            .iter()
            .filter(|name| client.wants(name, topics))
            .flat_map(|name| topics.partitions(name))
            .collect()
    };
    for client in clients {
        assert!(client.owned.is_subset(&subscribed(client)), "{client:?}");
    }
    let read: Partitions = clients.iter().flat_map(|it| &it.owned).copied().collect();
    assert_eq!(
        read,
        clients.iter().flat_map(subscribed).collect(),
        "{clients:#?}"
    );
}
