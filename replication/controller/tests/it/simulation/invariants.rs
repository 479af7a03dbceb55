//! The invariants that must hold after every request.

use std::collections::BTreeSet;

use controller::image::{Broker, Partition, ReplicaState, Topic};
use controller::{Image, Request};
use types::{NodeId, PartitionIndex, TopicPartition};

use crate::cluster::summary;

/// Compares the metadata before and after a request.
pub(crate) fn check(before: &Image, after: &Image, request: &Request) {
    for topic in after.topics() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let id = TopicPartition {
                topic: topic.id,
                partition: PartitionIndex::new(index).unwrap(),
            };
            let case = || format!("{id}, {}, after {request:?}", summary(partition));
            check_roles(after, topic, partition, &case);
            if let Some(earlier) = before.partition(id) {
                check_change((before, earlier), (after, partition), request, &case);
            }
        }
    }
}

fn check_roles(image: &Image, topic: &Topic, partition: &Partition, case: &dyn Fn() -> String) {
    let isr: BTreeSet<NodeId> = partition.isr().collect();
    let leads = partition.leader.is_some_and(|leader| isr.contains(&leader));
    assert!(leads || isr.is_empty(), "the ISR has no leader: {}", case());
    assert_eq!(
        partition.leader.is_some(),
        leads,
        "leader out of sync: {}",
        case()
    );
    for replica in &partition.replicas {
        let broker = image.broker(replica.node);
        let can_lead = !replica.is_offline && broker.is_some_and(Broker::is_active);
        let is_in_sync = replica.state == ReplicaState::InSync;
        assert!(
            can_lead || !is_in_sync,
            "an in-sync replica is unavailable: {}",
            case()
        );
        let waits = partition.leader.is_none() && replica.state == ReplicaState::Eligible;
        assert!(
            !waits || !can_lead,
            "an eligible replica was not elected: {}",
            case()
        );
    }
    let min_isr = partition.min_isr(image.min_insync_replicas(topic));
    let eligible = partition.in_state(ReplicaState::Eligible).count();
    let is_below = isr.len() < min_isr;
    assert!(
        eligible == 0 || is_below,
        "eligible despite a sufficient ISR: {}",
        case()
    );
}

fn check_change(
    (before, earlier): (&Image, &Partition),
    (after, partition): (&Image, &Partition),
    request: &Request,
    case: &dyn Fn() -> String,
) {
    assert!(partition.leader_epoch >= earlier.leader_epoch, "{}", case());
    assert!(
        partition.partition_epoch >= earlier.partition_epoch,
        "{}",
        case()
    );
    let count = partition.partition_epoch > earlier.partition_epoch;
    assert!(
        count || partition == earlier,
        "changed without an epoch bump: {}",
        case()
    );
    let is_later = partition.leader_epoch > earlier.leader_epoch;
    let same = partition.leader == earlier.leader;
    assert!(same || is_later, "two leaders in one epoch: {}", case());
    if let Some(leader) = partition.leader.filter(|_| same && !is_later) {
        let epoch = |image: &Image| image.broker(leader).map(|broker| broker.epoch);
        let is_alone = earlier.replicas.len() == 1;
        let stays = epoch(before) == epoch(after);
        assert!(stays || is_alone, "led by two processes: {}", case());
    }
    let holds_all = |partition: &Partition| {
        let mut replicas = partition.replicas.iter();
        replicas.any(|replica| replica.state >= ReplicaState::Eligible)
    };
    let may_lose = matches!(
        request,
        Request::RegisterBroker(_) | Request::UnregisterBroker(_)
    );
    assert!(
        holds_all(partition) || !holds_all(earlier) || may_lose,
        "no replica has all committed records: {}",
        case()
    );
    for replica in &partition.replicas {
        let known = earlier.replica(replica.node);
        let is_kept = known.is_some_and(|known| known.incarnation == replica.incarnation);
        let is_new = known.is_none() && replica.incarnation >= before.next_incarnation();
        assert!(is_kept || is_new, "an incarnation was reused: {}", case());
    }
}

/// Checks that the replicas of a new topic are spread evenly over the active brokers.
pub(crate) fn check_spread(image: &Image, topic: &Topic) {
    let active = image.brokers().filter(|(_, broker)| broker.is_active());
    let active: Vec<_> = active.collect();
    let racks: BTreeSet<_> = active.iter().map(|(_, broker)| &broker.rack).collect();
    let difference = |counts: &[usize]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
    let in_rack = |rack: &Option<String>, partition: &Partition| {
        let nodes = partition.replicas.iter().map(|replica| replica.node);
        nodes
            .filter(|&node| image.broker(node).unwrap().rack == *rack)
            .count()
    };
    let sizes = racks
        .iter()
        .map(|&rack| active.iter().filter(|(_, it)| it.rack == *rack).count());
    let sizes: BTreeSet<usize> = sizes.collect();
    if sizes.len() > 1 {
        return; // With unequal racks, rack diversity outranks broker balance.
    }
    let held = active.iter().map(|&(node, _)| {
        let partitions = topic.partitions.iter();
        partitions.filter(|it| it.replica(node).is_some()).count()
    });
    let held: Vec<usize> = held.collect();
    assert!(difference(&held) <= 1, "{held:?} replicas");
    for partition in &topic.partitions {
        let counts: Vec<usize> = racks.iter().map(|&rack| in_rack(rack, partition)).collect();
        assert!(difference(&counts) <= 1, "{counts:?} replicas in the racks");
    }
}
