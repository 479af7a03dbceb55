//! Describes a group, and validates the members that commit or fetch offsets.

use types::TopicPartition;

use crate::consumer::ConsumerState;
use crate::error::GroupError;
use crate::mutants::{self, Mutant};
use crate::request::{Claim, MissingGroup, NewOffset, OffsetCommit};
use crate::response::{DescribedConsumer, DescribedConsumerGroup};
use crate::rules::consumer::target::preferred_assignor;
use crate::settings::ConsumerSettings;

pub(crate) fn describe(
    state: &ConsumerState,
    settings: &ConsumerSettings,
) -> DescribedConsumerGroup {
    let members = state.members.iter().map(|(id, member)| DescribedConsumer {
        member: id.clone(),
        subscription: member.clone(),
        current: state.current(id),
        target: state.targets.get(id).cloned().unwrap_or_default(),
    });
    DescribedConsumerGroup {
        state: state.state(),
        epoch: state.group_epoch(),
        assignment_epoch: state.assignment_epoch(),
        assignor: preferred_assignor(state, settings),
        members: members.collect(),
    }
}

/// Accepts the member's epoch, or an older one if it has owned the partitions since (KIP-1251).
pub(crate) fn check_commit(state: &ConsumerState, commit: &OffsetCommit) -> Result<(), GroupError> {
    let claim = &commit.claim;
    let is_transactional = commit.producer.is_some();
    let is_anonymous = claim.member.is_empty() && claim.instance.is_none();
    if claim.generation < 0 && (state.members.is_empty() || (is_transactional && is_anonymous)) {
        return Ok(());
    }
    let member = state.members.get(&claim.member);
    let is_classic = member.ok_or(GroupError::UnknownMember)?.classic.is_some();
    let is_old_version = commit.missing_group != MissingGroup::NotFound;
    if !is_classic && !is_transactional && is_old_version {
        return Err(GroupError::UnsupportedVersion);
    }
    let current = state.current(&claim.member);
    let has_owned_since = |offset: &NewOffset| {
        let partition = TopicPartition {
            topic: offset.topic_id,
            partition: offset.partition,
        };
        let since = current.assigned.get(&partition);
        let since = since.or_else(|| current.revoking.get(&partition));
        since.is_some_and(|since| *since <= claim.generation)
            || mutants::is_on(Mutant::OldEpochCommitsLostPartition)
    };
    if claim.generation == current.epoch
        || (claim.generation < current.epoch && commit.offsets.iter().all(has_owned_since))
    {
        Ok(())
    } else if is_classic || is_old_version {
        Err(GroupError::IllegalGeneration)
    } else {
        Err(GroupError::StaleMemberEpoch)
    }
}

/// A member that names itself in OffsetFetch must have its exact epoch.
pub(crate) fn check_fetch(state: &ConsumerState, claim: &Claim) -> Result<(), GroupError> {
    let member = state.members.get(&claim.member);
    let member = member.ok_or(GroupError::UnknownMember)?;
    if state.current(&claim.member).epoch == claim.generation {
        Ok(())
    } else if member.classic.is_some() {
        Err(GroupError::IllegalGeneration)
    } else {
        Err(GroupError::StaleMemberEpoch)
    }
}
