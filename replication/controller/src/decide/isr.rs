//! ISR changes proposed by partition leaders, equivalent to Kafka's `AlterPartition`.
//!
//! A proposal is a compare-and-set on the leader epoch and the partition epoch. A proposal with an
//! ineligible replica is rejected but still bumps the partition epoch. A delayed copy can then
//! never be accepted, so the leader can safely discard the proposal.
//!
//! The checks run in the same order as in Kafka's `ReplicationControlManager`.

use std::collections::BTreeSet;

use types::NodeId;

use crate::decide::changes::Changes;
use crate::decide::draft::{Context, check_epoch, duplicates};
use crate::decide::reconcile::{ActiveBrokers, Change};
use crate::error::DecideError;
use crate::image::{BrokerEpoch, Image, Partition, ReplicaState};
use crate::mutants::{self, Mutant};
use crate::request::{Decision, IsrProposal, Reply};

pub(crate) fn alter(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    proposals: &[IsrProposal],
) -> Result<Decision, DecideError> {
    check_epoch(context.image, node, epoch)?;
    let repeated = duplicates(proposals.iter().map(|proposal| proposal.partition));
    let mut changes = Changes::new(context.image);
    let mut results = Vec::with_capacity(proposals.len());
    for proposal in proposals {
        results.push(if repeated.contains(&proposal.partition) {
            let name = proposal.partition.to_string();
            Err(DecideError::DuplicateItem { name })
        } else {
            alter_one(context.image, &mut changes, node, proposal)
        });
    }
    Ok(changes.commit(context, Reply::AlterPartitions(results)))
}

fn alter_one(
    image: &Image,
    changes: &mut Changes<'_>,
    node: NodeId,
    proposal: &IsrProposal,
) -> Result<Partition, DecideError> {
    let id = proposal.partition;
    let topic = image.topic(id.topic);
    let topic = topic.ok_or(DecideError::UnknownTopicId { id: id.topic })?;
    let Some(current) = topic.partition(id.partition) else {
        let (topic, index) = (topic.name.clone(), id.partition.get());
        return Err(DecideError::UnknownPartition { topic, index });
    };
    check_proposal(current, node, proposal)?;
    let mut change = Change::of(current);
    let unchanged = change.unchanged();
    if let Some(node) = ineligible(image, current, proposal) {
        if !mutants::is_on(Mutant::RefusalLeavesEpoch) {
            changes.put(id, Some(unchanged));
        }
        return Err(DecideError::IneligibleReplica { node });
    }
    for replica in &mut change.next.replicas {
        let is_member = proposal.isr.iter().any(|&(node, _)| node == replica.node);
        if is_member {
            replica.state = ReplicaState::InSync;
        } else if replica.state == ReplicaState::InSync {
            replica.state = ReplicaState::Eligible;
        }
    }
    let min_isr = image.min_insync_replicas(topic);
    let next = change.reconcile(ActiveBrokers::of(image), min_isr);
    let next = next.unwrap_or(unchanged);
    changes.put(id, Some(next.clone()));
    Ok(next)
}

fn check_proposal(
    current: &Partition,
    node: NodeId,
    proposal: &IsrProposal,
) -> Result<(), DecideError> {
    let (have, got) = (current.leader_epoch, proposal.leader_epoch);
    let (count, proposed) = (current.partition_epoch, proposal.partition_epoch);
    if got > have || proposed > count {
        return Err(DecideError::ControllerBehind);
    }
    if got < have {
        return Err(DecideError::FencedLeaderEpoch { have, got });
    }
    if current.leader != Some(node) {
        return Err(DecideError::NotLeader { node });
    }
    if proposed < count && !mutants::is_on(Mutant::OldProposalCounts) {
        let (have, got) = (count, proposed);
        return Err(DecideError::StalePartitionEpoch { have, got });
    }
    let members: BTreeSet<NodeId> = proposal.isr.iter().map(|&(node, _)| node).collect();
    let are_replicas = members.iter().all(|&it| current.replica(it).is_some());
    if members.len() != proposal.isr.len() || !are_replicas || !members.contains(&node) {
        return Err(DecideError::InvalidIsr);
    }
    Ok(())
}

/// Finds a proposed member that cannot be in the ISR, or whose broker has restarted since it caught
/// up.
fn ineligible(image: &Image, current: &Partition, proposal: &IsrProposal) -> Option<NodeId> {
    let brokers = ActiveBrokers::of(image);
    let is_current = |node, epoch| {
        image
            .broker(node)
            .is_some_and(|broker| broker.epoch == epoch)
            || mutants::is_on(Mutant::MemberEpochsIgnored)
    };
    let is_eligible = |&(node, epoch): &(NodeId, BrokerEpoch)| {
        let replica = current.replica(node);
        replica.is_some_and(|it| brokers.can_lead(it)) && is_current(node, epoch)
    };
    let member = proposal.isr.iter().find(|&member| !is_eligible(member));
    member.map(|&(node, _)| node)
}
