//! Converts a group between the classic and the consumer protocol. Each conversion is one batch.

use std::sync::Arc;

use types::limits::INTERNAL_BATCH_SIZE_MAX;
use types::{CollectMap, TimestampMs};

use crate::consumer::{ConsumerState, embedded};
use crate::error::{GroupError, Obstacle};
use crate::group::CONSUMER;
use crate::mutants::{self, Mutant};
use crate::record::{
    ClassicMember, ConsumerRecord, CurrentAssignment, GroupEpoch, GroupMetadata, MemberMetadata,
    Partitions, Record, Subscription, TargetEpoch,
};
use crate::rules::consumer::draft::Draft;
use crate::rules::scope::Scope;
use crate::text::{GroupId, Text};

/// Returns the records that create a group. Epochs start at 1, because 0 means joining.
///
/// The retention of its offsets counts from `emptied_at` until it gets a member.
pub(crate) fn new_group(
    group: &GroupId,
    is_share: bool,
    epoch: i32,
    emptied_at: Option<TimestampMs>,
) -> Vec<Record> {
    let (epoch, topics_hash) = (epoch.max(1), 0);
    let computed_at = emptied_at.unwrap_or(TimestampMs(0));
    let records = [
        ConsumerRecord::Epoch(Some(GroupEpoch { epoch, topics_hash })),
        ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch, computed_at })),
    ];
    Vec::from(records.map(|it| Record::of_members(group, is_share, it)))
}

impl Scope<'_> {
    /// Returns the records that convert this classic group. Members keep their partitions.
    pub(super) fn upgrade(&self) -> Result<Vec<Record>, GroupError> {
        let group = self.id.clone();
        let mut records = vec![Record::Group { group, value: None }];
        if self.group.is_empty() {
            let had_members = self.group.protocol_type.is_some();
            let emptied_at = self.group.since.filter(|_| had_members);
            records.extend(new_group(self.id, false, 1, emptied_at));
            return Ok(records);
        }
        let settings = &self.settings.consumer;
        if !settings.migration.allows_upgrade() {
            return Err(GroupError::CannotUpgrade(Obstacle::Policy));
        } else if !self.group.uses_consumer_protocol() {
            return Err(GroupError::CannotUpgrade(Obstacle::NotConsumers));
        } else if self.group.len() > settings.group_max_size {
            return Err(GroupError::CannotUpgrade(Obstacle::Size));
        }
        let assignor = self.group.protocol.as_ref();
        let mut members = Vec::new();
        let mut taken = Partitions::new();
        for (id, member) in self.group.members() {
            let subscribed = embedded::subscription(&member.protocols, self.catalog);
            let assigned = embedded::assignment(&member.assignment, assignor, self.catalog);
            let (Ok(subscribed), Ok(mut assigned)) = (subscribed, assigned) else {
                return Err(GroupError::CannotUpgrade(Obstacle::CustomAssignor));
            };
            assigned.retain(|it| taken.insert(*it));
            members.push((id, member, subscribed, assigned));
        }
        let epoch = self.group.generation;
        records.extend(new_group(self.id, false, epoch, None));
        for (id, member, subscribed, mut assigned) in members {
            // During a rebalance, a cooperative member owns more than its last assignment says.
            assigned.extend(subscribed.owned.iter().filter(|it| taken.insert(**it)));
            let current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned: assigned.iter().map(|it| (*it, epoch)).collect_map(),
                ..CurrentAssignment::default()
            };
            let subscription = Subscription {
                instance: member.instance.clone(),
                rack: subscribed.rack,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topics: Arc::new(subscribed.topics),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                classic: Some(ClassicMember {
                    session_timeout_ms: member.session_timeout_ms,
                    protocols: member.protocols.clone(),
                }),
                ..Subscription::default()
            };
            let converted = [
                ConsumerRecord::Member(id.clone(), Some(Arc::new(subscription))),
                ConsumerRecord::Target(id.clone(), Some(Arc::new(assigned))),
                ConsumerRecord::Current(id.clone(), Some(Arc::new(current))),
            ];
            records.extend(converted.map(|it| Record::of_members(self.id, false, it)));
        }
        Ok(records)
    }

    /// Returns a tombstone for each key of the group's membership, unless the group is classic.
    pub(crate) fn consumer_tombstones(&self) -> Vec<Record> {
        let (state, is_share) = (
            self.persistent.membership(),
            self.persistent.share.is_some(),
        );
        let mut records = state.map_or_default(ConsumerState::records);
        if mutants::is_on(Mutant::ConversionForgetsTombstone) {
            records.retain(|it| !matches!(it, ConsumerRecord::Target(..)));
        }
        let tombstones = records.into_iter().rev();
        (tombstones.map(|it| Record::of_members(self.id, is_share, it.into_tombstone()))).collect()
    }
}

impl Draft<'_, '_> {
    /// Replaces the draft with a conversion to the classic protocol if only classic members remain.
    ///
    /// This waits until they all have the group's epoch. A member with another generation could not
    /// commit the offsets of its partitions, and their records would be processed twice.
    pub(super) fn downgrade(&mut self) -> bool {
        let Some(metadata) = self.as_classic() else {
            return false;
        };
        let mut records = self.scope.consumer_tombstones();
        records.push(Record::Group {
            group: self.scope.id.clone(),
            value: Some(metadata),
        });
        let encoded = records.iter().map(Record::encode);
        let sizes = encoded.map(|it| 32 + it.key.len() + it.value.map_or(0, |it| it.len()));
        if sizes.sum::<usize>() > INTERNAL_BATCH_SIZE_MAX.as_usize() {
            return false;
        }
        self.records = records;
        true
    }

    fn as_classic(&self) -> Option<GroupMetadata> {
        let (state, settings) = (&self.group.state, self.scope.settings);
        if !settings.consumer.migration.allows_downgrade()
            || state.members.len() > settings.group_max_size
            || !self.group.unsynced.is_empty()
            || state.members.values().any(|it| it.classic.is_none())
        {
            return None;
        }
        let first = state.members.values().next()?.classic.as_ref()?;
        let mut names = first.protocols.iter().map(|it| &it.name);
        let protocol = names.find(|name| self.is_common_protocol(name))?;
        let mut members = Vec::with_capacity(state.members.len());
        for (id, member) in &state.members {
            let (classic, current) = (member.classic.as_ref()?, state.current(id));
            if current.epoch != state.group_epoch() {
                return None;
            }
            let protocols = &classic.protocols;
            let elected = protocols.iter().find(|it| it.name == *protocol)?;
            members.push(MemberMetadata {
                member: id.clone(),
                instance: member.instance.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                subscription: elected.metadata.clone(),
                assignment: embedded::encode(&current.assigned, protocols, self.scope.catalog),
            });
        }
        Some(GroupMetadata {
            protocol_type: CONSUMER.parse::<Text>().ok(),
            generation: state.group_epoch(),
            protocol: Some(protocol.clone()),
            // A group without a leader rebalances when it is activated, also after a failover.
            leader: None,
            since: Some(self.scope.now.wall),
            members,
        })
    }
}
