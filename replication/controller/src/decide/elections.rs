//! Elections that somebody asks for: preferred leaders, and leaders from outside the in-sync and
//! eligible sets.

use types::{NodeId, PartitionIndex, TopicPartition};

use crate::decide::brokers::check_epoch;
use crate::decide::changes::{Changes, partitions};
use crate::decide::draft::{Context, Draft};
use crate::decide::settle::{ActiveBrokers, Change};
use crate::error::DecideError;
use crate::image::{BrokerEpoch, Image, Partition, Replica, ReplicaState, Topic};
use crate::log_ends::LogEnds;
use crate::request::{Decision, Election, Mode, PartitionName, Reply, Resignation};

/// How many leaders one decision moves to keep the balance.
///
/// *Source*: Kafka's `ReplicationControlManager.MAX_ELECTIONS_PER_IMBALANCE`.
const BALANCE_ELECTIONS_MAX: usize = 1_000;

pub(crate) fn elect(
    context: &Context<'_>,
    election: &Election,
    wanted: Option<&[PartitionName]>,
) -> Decision {
    let image = context.image;
    let mut changes = Changes::new(image);
    let mut results = Vec::new();
    match wanted {
        Some(wanted) => {
            for name in wanted {
                let elected = find(image, name)
                    .and_then(|(topic, id)| elect_one(image, &mut changes, topic, id, election));
                results.push((name.clone(), elected));
            }
        }
        None => {
            for topic in image.topics() {
                for (id, _) in partitions(topic) {
                    let elected = elect_one(image, &mut changes, topic, id, election);
                    if elected != Err(DecideError::ElectionNotNeeded) {
                        results.push((name(topic, id), elected));
                    }
                }
            }
        }
    }
    let mut draft = Draft::new(context);
    draft.push_apart(changes.into_records());
    draft.finish(Mode::Commit, Reply::ElectLeaders(results))
}

fn name(topic: &Topic, id: TopicPartition) -> PartitionName {
    PartitionName {
        topic: topic.name.clone(),
        index: id.partition.get(),
    }
}

/// Finds a partition by name.
pub(crate) fn find<'a>(
    image: &'a Image,
    name: &PartitionName,
) -> Result<(&'a Topic, TopicPartition), DecideError> {
    let (topic, index) = (name.topic.clone(), name.index);
    let Some(found) = image.topic_named(topic.as_str()) else {
        return Err(DecideError::UnknownTopicName { name: topic });
    };
    let partition = PartitionIndex::new(index).filter(|&it| found.partition(it).is_some());
    let partition = partition.ok_or(DecideError::UnknownPartition { topic, index })?;
    let topic = found.id;
    Ok((found, TopicPartition { topic, partition }))
}

fn elect_one(
    image: &Image,
    changes: &mut Changes<'_>,
    topic: &Topic,
    id: TopicPartition,
    election: &Election,
) -> Result<(), DecideError> {
    let present = image.partition(id).expect("found by its name");
    let next = match election {
        Election::Preferred => prefer(image, topic, present)?,
        Election::Unclean(ends) => {
            if present.leader.is_some() {
                return Err(DecideError::ElectionNotNeeded);
            }
            let leader = greatest_log(image, id, present, ends)?;
            led_uncleanly_by(image, topic, present, leader)
        }
    };
    changes.put(id, next);
    Ok(())
}

/// Lets the first replica lead.
fn prefer(
    image: &Image,
    topic: &Topic,
    present: &Partition,
) -> Result<Option<Partition>, DecideError> {
    let preferred = present.replicas.first();
    let preferred = preferred.ok_or(DecideError::PreferredLeaderNotAvailable)?;
    if present.leader == Some(preferred.node) {
        return Err(DecideError::ElectionNotNeeded);
    }
    if preferred.state != ReplicaState::InSync {
        return Err(DecideError::PreferredLeaderNotAvailable);
    }
    Ok(led_by(image, topic, present, preferred.node))
}

/// Finds the replica with the greatest log, of all that could lead; the first of equal ones.
fn greatest_log(
    image: &Image,
    id: TopicPartition,
    present: &Partition,
    ends: &LogEnds,
) -> Result<NodeId, DecideError> {
    let brokers = ActiveBrokers::of(image);
    let candidates = present.replicas.iter().filter(|it| brokers.can_lead(it));
    greatest_of(image, id, &candidates.collect::<Vec<_>>(), ends)
}

/// Finds the candidate with the greatest log; the first of equal ones.
fn greatest_of(
    image: &Image,
    id: TopicPartition,
    candidates: &[&Replica],
    ends: &LogEnds,
) -> Result<NodeId, DecideError> {
    // The only replica of a partition reports no end.
    if let [only] = candidates {
        return Ok(only.node);
    }
    let mut greatest = None;
    for replica in candidates {
        let node = replica.node;
        let end = ends.get(image, id, replica);
        let end = end.ok_or(DecideError::LogEndUnknown { node })?;
        if greatest.is_none_or(|(most, _)| end > most) {
            greatest = Some((end, node));
        }
    }
    let greatest = greatest.ok_or(DecideError::EligibleLeadersNotAvailable)?;
    Ok(greatest.1)
}

/// Returns a partition with a leader that may lack committed records.
fn led_uncleanly_by(
    image: &Image,
    topic: &Topic,
    present: &Partition,
    node: NodeId,
) -> Option<Partition> {
    let mut change = Change::of(present);
    change.elect_unclean(node);
    change.settle(ActiveBrokers::of(image), image.min_insync_replicas(topic))
}

pub(crate) fn resign(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    partitions: &[(TopicPartition, Resignation)],
) -> Result<Decision, DecideError> {
    let image = context.image;
    check_epoch(image, node, epoch)?;
    let mut changes = Changes::new(image);
    for &(id, resignation) in partitions {
        let Some((topic, present)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        let next = match resignation {
            Resignation::Leadership { successor } => {
                handed_over(image, topic, present, node, successor)
            }
            Resignation::Eligibility => not_eligible(image, topic, present, node),
        };
        changes.put(id, next);
    }
    let count = changes.len();
    let mut draft = Draft::new(context);
    draft.push_apart(changes.into_records());
    Ok(draft.finish(Mode::Commit, Reply::Resign(count)))
}

/// Lets the next in-sync replica lead, in the order of the replicas: if that one asks for the same, all get
/// their turn. If there is none, an eligible `successor` and the leader change places.
fn handed_over(
    image: &Image,
    topic: &Topic,
    present: &Partition,
    leader: NodeId,
    successor: Option<NodeId>,
) -> Option<Partition> {
    let place = present.replicas.iter().position(|it| it.node == leader);
    let place = place.filter(|_| present.leader == Some(leader))?;
    let (before, behind) = present.replicas.split_at(place);
    let mut others = behind.iter().chain(before).filter(|it| it.node != leader);
    if let Some(next) = others.find(|it| it.state == ReplicaState::InSync) {
        return led_by(image, topic, present, next.node);
    }
    let brokers = ActiveBrokers::of(image);
    let next = present.replica(successor?)?;
    if next.state == ReplicaState::OutOfSync || !brokers.can_lead(next) {
        return None;
    }
    let mut change = Change::of(present);
    change.set_state(leader, ReplicaState::Eligible);
    change.set_state(next.node, ReplicaState::InSync);
    change.next.leader = Some(next.node);
    change.settle(brokers, image.min_insync_replicas(topic))
}

/// Returns a partition in which a follower is no longer eligible. Only while it has a leader, which has all
/// that is committed.
fn not_eligible(
    image: &Image,
    topic: &Topic,
    present: &Partition,
    node: NodeId,
) -> Option<Partition> {
    if present.leader.is_none() || present.replica(node)?.state == ReplicaState::InSync {
        return None;
    }
    let mut change = Change::of(present);
    change.set_state(node, ReplicaState::OutOfSync);
    change.settle(ActiveBrokers::of(image), image.min_insync_replicas(topic))
}

/// Returns a partition with another leader, who is in sync.
fn led_by(image: &Image, topic: &Topic, present: &Partition, node: NodeId) -> Option<Partition> {
    let mut change = Change::of(present);
    change.next.leader = Some(node);
    change.settle(ActiveBrokers::of(image), image.min_insync_replicas(topic))
}

/// Elects preferred leaders where they are in sync and others lead.
pub(crate) fn balance(context: &Context<'_>) -> Decision {
    let image = context.image;
    let mut changes = Changes::new(image);
    let all = image
        .topics()
        .flat_map(|topic| partitions(topic).map(move |it| (topic, it)));
    for (topic, (id, partition)) in all {
        if let Ok(next) = prefer(image, topic, partition) {
            changes.put(id, next);
            if changes.len() == BALANCE_ELECTIONS_MAX {
                break;
            }
        }
    }
    let more = changes.len() == BALANCE_ELECTIONS_MAX;
    let mut draft = Draft::new(context);
    draft.push_apart(changes.into_records());
    draft.finish(Mode::Commit, Reply::BalanceLeaders { more })
}

/// Elects the greatest log of partitions without a leader, where the reported log ends allow it.
pub(crate) fn recover(context: &Context<'_>, ends: &LogEnds) -> Decision {
    let image = context.image;
    let mut changes = Changes::new(image);
    for id in ends.partitions() {
        let Some((topic, present)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        if present.leader.is_none() {
            changes.put(id, recovered(context, topic, (id, present), ends));
        }
    }
    let count = changes.len();
    let mut draft = Draft::new(context);
    draft.push_apart(changes.into_records());
    draft.finish(Mode::Commit, Reply::RecoverPartitions(count))
}

/// Returns a partition that is led by its greatest log; `None` while a replica that has not reported its end may
/// have committed records that the others lack.
fn recovered(
    context: &Context<'_>,
    topic: &Topic,
    (id, present): (TopicPartition, &Partition),
    ends: &LogEnds,
) -> Option<Partition> {
    let image = context.image;
    let brokers = ActiveBrokers::of(image);
    let has_reported = |it: &&Replica| brokers.can_lead(it) && ends.get(image, id, it).is_some();
    let replicas = present.replicas.iter();
    let mut all: Vec<&Replica> = replicas
        .filter(|it| image.broker(it.node).is_some())
        .collect();
    // The first of equal logs is elected, and one that was out of sync may have missed a deletion.
    all.sort_by_key(|it| it.state == ReplicaState::OutOfSync);
    // These had every committed record when their brokers ran last.
    let holders = all.iter().filter(|it| it.state != ReplicaState::OutOfSync);
    let holders: Vec<&Replica> = holders.copied().collect();
    let witnesses: Vec<&Replica> = holders.iter().copied().filter(has_reported).collect();
    let by_default = || context.schema.survives_power_loss(image, topic);
    let syncs = |it: &&Replica| ends.is_synced(id, it).unwrap_or_else(by_default);
    let is_synced = witnesses.iter().all(syncs);
    let has_every_holder = !holders.is_empty() && witnesses.len() == holders.len();
    if present.unclean_epoch == Some(present.leader_epoch) {
        // The quorum was recovered, so the states may be outdated. The operator has accepted a loss.
        let leader = greatest_log(image, id, present, ends).ok();
        let leader = leader.filter(|_| has_every_holder)?;
        return led_uncleanly_by(image, topic, present, leader);
    }
    // If one disk is an older copy, the other of two is not. A power failure may have shortened any number of
    // logs that are not synced.
    let candidates = if witnesses.len() >= 2 && (is_synced || has_every_holder) {
        &witnesses
    } else if all.iter().all(has_reported) {
        &all
    } else {
        return None;
    };
    let leader = greatest_of(image, id, candidates, ends).ok()?;
    if holders.is_empty() {
        // Committed records may be lost. For a topic that syncs them, that takes an operator's order.
        return (!all.iter().any(syncs))
            .then(|| led_uncleanly_by(image, topic, present, leader))?;
    }
    let mut change = Change::of(present);
    change.set_state(leader, ReplicaState::InSync);
    change.next.leader = Some(leader);
    change.settle(brokers, image.min_insync_replicas(topic))
}
