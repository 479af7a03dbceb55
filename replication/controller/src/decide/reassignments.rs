//! Partition reassignment (KIP-455). New replicas catch up first, and the old ones are removed once
//! all target replicas are in sync.
//!
//! The checks run in the same order as in Kafka's `ReplicationControlManager`.

use types::limits::BROKERS_MAX;
use types::{NodeId, TopicPartition};

use crate::decide::changes::{Changes, new_replica};
use crate::decide::draft::{Context, Draft, duplicates};
use crate::decide::elections::find;
use crate::decide::placement::{check_capacity, check_replicas};
use crate::decide::placer::Placer;
use crate::decide::reconcile::{ActiveBrokers, Change};
use crate::error::DecideError;
use crate::image::{Image, MinIsr, Partition, Reassignment, Replica, ReplicaState, Topic};
use crate::request::{Decision, Mode, PartitionName, ReplicaAssignment, Reply, Request};

/// Returns a request that raises every partition of a topic to `factor` replicas, skipping those
/// that are leaderless or being reassigned. Returns `None` if there is nothing to add or the
/// cluster has too few active brokers.
pub fn raise_replication_factor(image: &Image, topic: &Topic, factor: usize) -> Option<Request> {
    let is_short = |it: &Partition| {
        it.replicas.len() < factor && it.leader.is_some() && !it.is_being_reassigned()
    };
    let active = image.candidates().filter(|(_, broker)| broker.is_active());
    if !topic.partitions.iter().any(is_short) || active.count() < factor {
        return None;
    }
    let placer = Placer::new(image);
    let mut spread = placer.spread(&topic.partitions);
    let short = (0..).zip(&topic.partitions).filter(|(_, it)| is_short(it));
    let assignments = short.map(|(index, partition)| {
        let additional = placer.extend(&mut spread, partition, factor - partition.replicas.len());
        let current = partition.replicas.iter().map(|it| it.node);
        let topic = topic.name.clone();
        ReplicaAssignment {
            partition: PartitionName { topic, index },
            replicas: Some(current.chain(additional).collect()),
        }
    });
    Some(Request::AlterPartitionReassignments {
        assignments: assignments.collect(),
        allow_replication_factor_change: true,
    })
}

pub(crate) fn alter(
    context: &Context<'_>,
    assignments: &[ReplicaAssignment],
    allow_replication_factor_change: bool,
) -> Result<Decision, DecideError> {
    context.check_request_size(assignments.len())?;
    let repeated = duplicates(assignments.iter().map(|item| &item.partition));
    let mut changes = Changes::new(context.image);
    let mut added = 0;
    let mut results = Vec::with_capacity(assignments.len());
    for item in assignments {
        results.push(if repeated.contains(&item.partition) {
            let PartitionName { topic, index } = &item.partition;
            let name = format!("{topic}-{index}");
            Err(DecideError::DuplicateItem { name })
        } else {
            let altered = alter_one(context, added, item, allow_replication_factor_change);
            altered.map(|(id, next, more)| {
                changes.put(id, next);
                added += more;
            })
        });
    }
    let mut draft = Draft::new(context);
    for record in changes.into_records() {
        draft.push(record);
    }
    let reply = Reply::AlterPartitionReassignments(results);
    Ok(draft.finish(Mode::Commit, reply))
}

/// Returns the new state of a partition and the number of replicas that it gains during the
/// reassignment. `added` is the number gained by earlier partitions of the same request.
fn alter_one(
    context: &Context<'_>,
    added: usize,
    item: &ReplicaAssignment,
    allow_replication_factor_change: bool,
) -> Result<(TopicPartition, Option<Partition>, usize), DecideError> {
    let image = context.image;
    let (topic, id) = find(image, &item.partition)?;
    let current = image.partition(id).expect("found by its name");
    let replicas = match &item.replicas {
        None => cancelled(current)?,
        Some(nodes) => {
            check_replicas(image, nodes)?;
            let removing = current.reassigned(Reassignment::Removing).count();
            let (have, want) = (current.replicas.len() - removing, nodes.len());
            if have != want && !allow_replication_factor_change {
                return Err(DecideError::ReplicationFactorChanged { have, want });
            }
            reassigned(current, nodes)
        }
    };
    let more = replicas.len().saturating_sub(current.replicas.len());
    check_capacity(context, image, added + more)?;
    let mut change = Change::of(current);
    change.next.replicas = replicas;
    let min_isr = image.min_insync_replicas(topic);
    let next = reconcile_without_loss(current, change, ActiveBrokers::of(image), min_isr)?;
    Ok((id, next, more))
}

/// Reconciles a change of replicas. Fails if it would leave fewer than `min.insync.replicas`
/// complete copies by dropping some, or if the old and new replicas together exceed the limit.
///
/// A replica that is being added counts towards acknowledgements as soon as it is in sync.
fn reconcile_without_loss(
    current: &Partition,
    change: Change<'_>,
    brokers: ActiveBrokers<'_>,
    min_isr: MinIsr,
) -> Result<Option<Partition>, DecideError> {
    let (factor, max) = (change.next.replicas.len(), BROKERS_MAX);
    if factor > max {
        return Err(DecideError::TooManyReplicas { factor, max });
    }
    let copies = |partition: &Partition, least: ReplicaState| {
        let replicas = partition.replicas.iter();
        replicas.filter(|replica| replica.state >= least).count()
    };
    // If no copy is known to be complete, any last known eligible replica may be the only one that
    // is.
    let enough = match copies(current, ReplicaState::Eligible) {
        0 => usize::MAX,
        _ => change.next.min_isr(min_isr),
    };
    for least in [ReplicaState::Eligible, ReplicaState::LastKnownEligible] {
        let want = enough.min(copies(current, least));
        let have = copies(&change.next, least);
        if have < want {
            return Err(DecideError::ReassignmentLosesRecords { have, want });
        }
    }
    Ok(change.reconcile(brokers, min_isr))
}

/// Returns the replicas as they were before the ongoing reassignment.
fn cancelled(current: &Partition) -> Result<Vec<Replica>, DecideError> {
    if !current.is_being_reassigned() {
        return Err(DecideError::NoReassignmentInProgress);
    }
    Ok(original(current).collect())
}

/// Returns the replicas that the ongoing reassignment did not add.
fn original(current: &Partition) -> impl Iterator<Item = Replica> {
    let replicas = current.replicas.iter();
    let replicas = replicas.filter(|it| it.reassignment != Some(Reassignment::Adding));
    replicas.map(|&replica| Replica {
        reassignment: None,
        ..replica
    })
}

/// Returns the replica list for the duration of a reassignment: the target replicas in the
/// requested order, followed by those being removed. A replica that an earlier reassignment was
/// adding keeps catching up if it is still a target, and is otherwise dropped immediately.
fn reassigned(current: &Partition, nodes: &[NodeId]) -> Vec<Replica> {
    let wanted = nodes.iter().map(|&node| {
        let known = original(current).find(|replica| replica.node == node);
        known.unwrap_or_else(|| Replica {
            reassignment: Some(Reassignment::Adding),
            ..current
                .replica(node)
                .copied()
                .unwrap_or_else(|| new_replica(node))
        })
    });
    let leaving = original(current).filter(|replica| !nodes.contains(&replica.node));
    let leaving = leaving.map(|replica| Replica {
        reassignment: Some(Reassignment::Removing),
        ..replica
    });
    wanted.chain(leaving).collect()
}
