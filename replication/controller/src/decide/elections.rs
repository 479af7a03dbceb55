//! Explicit leader elections: preferred, unclean, by resignation, and by comparing logs.

use types::{NodeId, PartitionIndex, TopicPartition};

use crate::decide::changes::{Changes, partitions};
use crate::decide::draft::{Context, check_epoch};
use crate::decide::reconcile::{ActiveBrokers, Change};
use crate::error::DecideError;
use crate::image::{BrokerEpoch, Image, Partition, Replica, ReplicaState, Topic};
use crate::log_ends::LogEnds;
use crate::mutants::{self, Mutant};
use crate::request::{Decision, Election, PartitionName, Reply, Resignation};

/// The maximum number of leaders that one rebalancing decision moves, as in Kafka's
/// `ReplicationControlManager.MAX_ELECTIONS_PER_IMBALANCE`.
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
    changes.commit(context, Reply::ElectLeaders(results))
}

fn name(topic: &Topic, id: TopicPartition) -> PartitionName {
    PartitionName {
        topic: topic.name.clone(),
        index: id.partition.get(),
    }
}

/// Looks up a partition by topic name and index.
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
    let current = image.partition(id).expect("found by its name");
    let next = match election {
        Election::Preferred => elect_preferred(image, topic, current)?,
        Election::Unclean(ends) => {
            if current.leader.is_some() {
                return Err(DecideError::ElectionNotNeeded);
            }
            let leader = longest_log(image, id, current, ends)?;
            with_unclean_leader(image, topic, current, leader)
        }
    };
    changes.put(id, next);
    Ok(())
}

/// Elects the preferred leader, which is the first replica.
fn elect_preferred(
    image: &Image,
    topic: &Topic,
    current: &Partition,
) -> Result<Option<Partition>, DecideError> {
    let preferred = current.replicas.first();
    let preferred = preferred.ok_or(DecideError::PreferredLeaderNotAvailable)?;
    if current.leader == Some(preferred.node) {
        return Err(DecideError::ElectionNotNeeded);
    }
    if preferred.state != ReplicaState::InSync {
        return Err(DecideError::PreferredLeaderNotAvailable);
    }
    Ok(with_leader(image, topic, current, preferred.node))
}

/// Returns the broker with the longest log among the replicas that can lead. Ties go to the first.
fn longest_log(
    image: &Image,
    id: TopicPartition,
    current: &Partition,
    ends: &LogEnds,
) -> Result<NodeId, DecideError> {
    let brokers = ActiveBrokers::of(image);
    let candidates = current.replicas.iter().filter(|it| brokers.can_lead(it));
    let mut candidates: Vec<&Replica> = candidates.collect();
    // As the leader, such a log would keep offsets that nobody can read or replicate.
    candidates.sort_by_key(|it| ends.has_lost_suffix(id, it));
    longest_of(image, id, &candidates, ends)
}

/// Returns the candidate with the longest log, comparing epochs before offsets. Ties go to the
/// first.
fn longest_of(
    image: &Image,
    id: TopicPartition,
    candidates: &[&Replica],
    ends: &LogEnds,
) -> Result<NodeId, DecideError> {
    // The only replica of a partition does not report its log end.
    if let [only] = candidates {
        return Ok(only.node);
    }
    let mut longest = None;
    for replica in candidates {
        let node = replica.node;
        let end = ends.get(image, id, replica);
        let end = end.ok_or(DecideError::LogEndUnknown { node })?;
        if longest.is_none_or(|(most, _)| end > most) {
            longest = Some((end, node));
        }
    }
    let longest = longest.ok_or(DecideError::EligibleLeadersNotAvailable)?;
    Ok(longest.1)
}

/// Returns the partition after an unclean election of `node`, which may lack committed records.
fn with_unclean_leader(
    image: &Image,
    topic: &Topic,
    current: &Partition,
    node: NodeId,
) -> Option<Partition> {
    let mut change = Change::of(current);
    change.elect_unclean(node);
    change.reconcile(ActiveBrokers::of(image), image.min_insync_replicas(topic))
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
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        let next = match resignation {
            Resignation::Leadership { successor } => {
                hand_over(image, topic, current, node, successor)
            }
            Resignation::Handover { preferred } => {
                let in_sync = current.isr().find(|&it| it == preferred);
                hand_over(image, topic, current, node, in_sync)
            }
            Resignation::Eligibility => revoke_eligibility(image, topic, current, node),
        };
        changes.put(id, next);
    }
    let count = changes.len();
    Ok(changes.commit(context, Reply::Resign(count)))
}

/// Transfers leadership to `successor` if it is in sync, or else to the next in-sync replica in
/// assignment order, so that repeated resignations rotate through the ISR. If there is no other
/// in-sync replica, an eligible `successor` swaps roles with the leader.
fn hand_over(
    image: &Image,
    topic: &Topic,
    current: &Partition,
    leader: NodeId,
    successor: Option<NodeId>,
) -> Option<Partition> {
    let position = current.replicas.iter().position(|it| it.node == leader);
    let position = position.filter(|_| current.leader == Some(leader))?;
    let (before, after) = current.replicas.split_at(position);
    let named = successor.and_then(|it| current.replica(it)).into_iter();
    let mut others = named
        .chain(after)
        .chain(before)
        .filter(|it| it.node != leader);
    if let Some(next) = others.find(|it| it.state == ReplicaState::InSync) {
        return with_leader(image, topic, current, next.node);
    }
    let brokers = ActiveBrokers::of(image);
    let next = current.replica(successor?)?;
    if next.state == ReplicaState::OutOfSync || !brokers.can_lead(next) {
        return None;
    }
    let mut change = Change::of(current);
    change.set_state(leader, ReplicaState::Eligible);
    change.set_state(next.node, ReplicaState::InSync);
    change.next.leader = Some(next.node);
    change.reconcile(brokers, image.min_insync_replicas(topic))
}

/// Returns the partition with a follower's eligibility revoked. This is allowed only while the
/// partition has a leader, which has all committed records.
fn revoke_eligibility(
    image: &Image,
    topic: &Topic,
    current: &Partition,
    node: NodeId,
) -> Option<Partition> {
    if current.leader.is_none() || current.replica(node)?.state == ReplicaState::InSync {
        return None;
    }
    let mut change = Change::of(current);
    change.set_state(node, ReplicaState::OutOfSync);
    change.reconcile(ActiveBrokers::of(image), image.min_insync_replicas(topic))
}

/// Returns the partition with the in-sync replica on `node` as its leader.
fn with_leader(
    image: &Image,
    topic: &Topic,
    current: &Partition,
    node: NodeId,
) -> Option<Partition> {
    assert!(current.isr().any(|member| member == node));
    let mut change = Change::of(current);
    change.next.leader = Some(node);
    change.reconcile(ActiveBrokers::of(image), image.min_insync_replicas(topic))
}

/// Elects every preferred leader that is in sync but not currently leading.
pub(crate) fn balance(context: &Context<'_>, except: &[NodeId]) -> Decision {
    let image = context.image;
    let mut changes = Changes::new(image);
    let all = image
        .topics()
        .flat_map(|topic| partitions(topic).map(move |it| (topic, it)));
    for (topic, (id, partition)) in all {
        if let Ok(next) = elect_preferred(image, topic, partition)
            && partition
                .replicas
                .first()
                .is_none_or(|it| !except.contains(&it.node))
        {
            changes.put(id, next);
            if changes.len() == BALANCE_ELECTIONS_MAX {
                break;
            }
        }
    }
    let more = changes.len() == BALANCE_ELECTIONS_MAX;
    changes.commit(context, Reply::BalanceLeaders { more })
}

/// Elects the replica with the longest log for each leaderless partition, if enough log ends have
/// been reported.
pub(crate) fn recover(context: &Context<'_>, ends: &LogEnds) -> Decision {
    let image = context.image;
    let mut changes = Changes::new(image);
    for id in ends.partitions() {
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        if current.leader.is_none() {
            changes.put(id, recovered(context, topic, (id, current), ends));
        }
    }
    let count = changes.len();
    changes.commit(context, Reply::RecoverPartitions(count))
}

/// Returns the partition with its longest log elected. Returns `None` while a replica that has not
/// reported its log end may have committed records that the others lack.
fn recovered(
    context: &Context<'_>,
    topic: &Topic,
    (id, current): (TopicPartition, &Partition),
    ends: &LogEnds,
) -> Option<Partition> {
    let image = context.image;
    let brokers = ActiveBrokers::of(image);
    let has_reported = |it: &&Replica| brokers.can_lead(it) && ends.get(image, id, it).is_some();
    let replicas = current.replicas.iter();
    let mut all: Vec<&Replica> = replicas
        .filter(|it| image.broker(it.node).is_some())
        .collect();
    // Ties go to the first replica. Sort out-of-sync replicas last, because they may have missed a
    // deletion.
    all.sort_by_key(|it| it.state == ReplicaState::OutOfSync);
    // These replicas had every committed record when their brokers last ran.
    let complete = all.iter().filter(|it| it.state != ReplicaState::OutOfSync);
    let complete: Vec<&Replica> = complete.copied().collect();
    let reported: Vec<&Replica> = complete.iter().copied().filter(has_reported).collect();
    let by_default = || context.schema.survives_power_loss(image, topic);
    let syncs = |it: &&Replica| ends.is_synced(id, it).unwrap_or_else(by_default);
    let is_synced = reported
        .iter()
        .all(|it| syncs(it) && !ends.was_unsynced(id, it));
    let all_complete_reported = !complete.is_empty() && reported.len() == complete.len();
    if current.unclean_epoch == Some(current.leader_epoch) {
        // The quorum was recovered, so the replica states may be outdated. The operator has
        // accepted data loss.
        let leader = longest_log(image, id, current, ends).ok();
        let leader = leader.filter(|_| all_complete_reported)?;
        return with_unclean_leader(image, topic, current, leader);
    }
    // A synced log that lacks committed records is an older copy. Its node may have undone changes
    // to the ISR as well, so any replica may have records that the others lack.
    let committed_end = ends.committed_end(image, id);
    let is_short = |it: &Replica| {
        ends.get(image, id, it)
            .is_some_and(|(_, end)| end < committed_end)
    };
    let has_older_copy =
        reported.iter().copied().any(is_short) && !mutants::is_on(Mutant::OlderCopyCounts);
    // At most one disk is assumed to be an older copy, so two synced logs are enough. A power
    // failure may have truncated any number of unsynced logs. Even an out-of-sync replica can then
    // have the longest, because brokers that fail together are fenced one at a time.
    let trusts_isr = all_complete_reported && mutants::is_on(Mutant::UnsyncedLogsSuffice);
    let are_enough = reported.len() >= 2 && (is_synced || trusts_isr);
    let candidates = if are_enough && !has_older_copy {
        &reported
    } else if all.iter().all(has_reported) {
        &all
    } else {
        return None;
    };
    let leader = longest_of(image, id, candidates, ends).ok()?;
    if complete.is_empty() {
        // Committed records may be lost. If the topic syncs its records, an operator must request
        // this election. An internal topic always syncs some of its records.
        return (!all.iter().any(syncs) && !context.schema.is_internal(topic.name.as_str()))
            .then(|| with_unclean_leader(image, topic, current, leader))?;
    }
    let mut change = Change::of(current);
    change.set_state(leader, ReplicaState::InSync);
    change.next.leader = Some(leader);
    change.reconcile(brokers, image.min_insync_replicas(topic))
}
