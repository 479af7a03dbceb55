//! Deletes offsets and groups, on request or when they expire.

use std::collections::BTreeMap;

use types::{PartitionIndex, TimestampMs, TopicName};

use crate::deleted::TopicsDeleted;
use crate::error::GroupError;
use crate::event::{Event, Removal};
use crate::group::Phase;
use crate::mutants::{self, Mutant};
use crate::queues::{LockScope, Task};
use crate::record::{CommittedOffset, GroupMetadata, Record, written_bytes};
use crate::request::{Request, RequestId};
use crate::response::Response;
use crate::rules::scope::{Effect, Scope};

/// The approximate size limit for one write of tombstones, so that it fits in a batch.
const WRITE_BYTES_MAX: usize = 512 * 1024;

/// Whether tombstones remain that did not fit in one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remaining {
    Some,
    None,
}

/// The start of an offset's retention period.
#[derive(Clone, Copy, Debug)]
enum Retention {
    SinceCommit,
    /// The time at which the group became empty, or that of the commit if it is later.
    SinceLater(TimestampMs),
}

impl Scope<'_> {
    /// Handles DeleteGroups, which deletes an empty group and its offsets.
    pub(crate) fn delete_group(&mut self, request_id: RequestId) {
        if self.group.has_members() {
            let error = GroupError::GroupNotEmpty;
            return self.reply(request_id, Response::DeleteGroup(Err(error)));
        }
        let (mut records, remaining) =
            self.tombstones(self.all_offsets().chain(self.pending_offsets()));
        let (snapshots, has_more) = self.share_tombstones(|_| true);
        records.extend(snapshots);
        if remaining == Remaining::Some || has_more {
            let task = Task::Request(request_id, Request::DeleteGroup(self.id.clone()));
            return self
                .outbox
                .write(records, LockScope::Group, Effect::Resume(task));
        }
        records.extend(self.group_tombstones());
        self.outbox.write(records, LockScope::Group, Effect::None);
        self.outbox
            .reply_when_durable(request_id, Response::DeleteGroup(Ok(())));
    }

    /// Deletes the offsets of deleted topics. Offsets without a topic ID are matched by name,
    /// unless a new topic has taken that name.
    pub(crate) fn delete_topic_offsets(&mut self, deleted: &TopicsDeleted) {
        if self.group.is_share() {
            return self.delete_shares_of_deleted_topics();
        }
        let affected = deleted.affected(&self.persistent.offsets);
        let gone = each_offset(affected).chain(self.pending_offsets());
        let gone = gone.filter(|it| deleted.covers(it.topic, it.committed));
        let (mut records, remaining) = self.tombstones(gone);
        if !records.is_empty() {
            let effect = match remaining {
                Remaining::Some => Effect::Resume(Task::TopicsDeleted(deleted.clone())),
                Remaining::None => Effect::None,
            };
            let events = self.removals(&records, Removal::TopicDeleted);
            self.keep_group(&mut records);
            self.outbox.write(records, LockScope::Group, effect);
            self.outbox.report_when_durable(events);
        }
    }

    /// Deletes expired offsets, and then the group if it has neither members nor offsets.
    ///
    /// This follows KIP-211 and Kafka's `cleanupExpiredOffsets` and `maybeDeleteGroup`.
    pub(crate) fn expire_offsets(&mut self) {
        // Nothing of a share group expires, but a topic may have been deleted during a failover.
        if self.group.is_share() {
            return self.delete_shares_of_deleted_topics();
        }
        let (mut records, mut remaining) = (Vec::new(), Remaining::None);
        if let Some(retention) = self.retention() {
            let expired = self.all_offsets().filter(|it| {
                let in_use = self.group.is_subscribed_to(it.topic)
                    && !mutants::is_on(Mutant::ActiveOffsetsExpire);
                let is_pending = self.persistent.pending.contains(it.topic, it.partition);
                !in_use && !is_pending && self.is_expired(it.committed, retention)
            });
            (records, remaining) = self.tombstones(expired);
        }
        let mut events = self.removals(&records, Removal::Expired);
        let none_left = records.len() == self.persistent.offset_count();
        if none_left && !self.group.has_members() && self.persistent.pending.is_empty() {
            records.extend(self.group_tombstones());
            events.push(Event::GroupExpired(self.id.clone()));
        }
        if !records.is_empty() {
            let effect = match remaining {
                Remaining::Some => Effect::Resume(Task::Expire),
                Remaining::None => Effect::None,
            };
            self.outbox.write(records, LockScope::Group, effect);
            self.outbox.report_when_durable(events);
        }
    }

    /// Returns an event for each topic among the tombstones of offsets.
    fn removals(&self, tombstones: &[Record], reason: Removal) -> Vec<Event> {
        let mut counts: BTreeMap<&TopicName, usize> = BTreeMap::new();
        for record in tombstones {
            if let Record::Offset { topic, .. } = record {
                *counts.entry(topic).or_default() += 1;
            }
        }
        let event = |(topic, partitions): (&TopicName, usize)| Event::OffsetsRemoved {
            group: self.id.clone(),
            topic: topic.clone(),
            partitions,
            reason,
        };
        counts.into_iter().map(event).collect()
    }

    /// Returns the start of the retention period, or `None` if the group's offsets cannot expire
    /// now.
    ///
    /// This follows Kafka's `ClassicGroup.offsetExpirationCondition`, except that an offset is never
    /// deleted before its own commit is old enough, such as after a reset of an idle group.
    fn retention(&self) -> Option<Retention> {
        if let Some(state) = &self.persistent.consumer {
            // The subscribed topics are certain only once the group's epoch has its assignment. In
            // an empty group, that was computed when the last member left.
            let assigned = state
                .target_epoch
                .filter(|it| it.epoch >= state.group_epoch())?;
            return Some(if state.members.is_empty() {
                Retention::SinceLater(assigned.computed_at)
            } else {
                Retention::SinceCommit
            });
        }
        if self.group.protocol_type.is_none() {
            return Some(Retention::SinceCommit);
        }
        match self.group.phase {
            Phase::Empty => {
                let since = self.group.since.map(Retention::SinceLater);
                Some(since.unwrap_or(Retention::SinceCommit))
            }
            Phase::Stable if self.group.has_known_subscriptions() => Some(Retention::SinceCommit),
            Phase::Stable | Phase::Preparing(_) | Phase::Completing => None,
        }
    }

    fn is_expired(&self, committed: &CommittedOffset, retention: Retention) -> bool {
        let now = self.now.expiry.0;
        if let Some(expire_at) = committed.expire_at {
            return now >= expire_at.0;
        }
        let since = match retention {
            Retention::SinceCommit => committed.committed_at,
            Retention::SinceLater(since) => since.max(committed.committed_at),
        };
        let kept = self.settings.offsets_retention.as_millis();
        i128::from(now) - i128::from(since.0) >= i128::try_from(kept).unwrap_or(i128::MAX)
    }

    fn group_tombstones(&self) -> Vec<Record> {
        let mut records = self.consumer_tombstones();
        if records.is_empty() || self.persistent.metadata.is_some() {
            let group = self.id.clone();
            records.push(Record::Group { group, value: None });
        }
        records
    }

    fn pending_offsets(&self) -> impl Iterator<Item = OffsetEntry<'_>> {
        let latest = self.persistent.pending.latest();
        latest.map(|((topic, partition), committed)| OffsetEntry {
            topic,
            partition: *partition,
            committed,
        })
    }

    /// Adds a group record if `records` deletes all offsets of a simple group. The group would
    /// otherwise vanish, whereas in Kafka it stays until it is deleted or expires.
    pub(crate) fn keep_group(&self, records: &mut Vec<Record>) {
        if mutants::is_on(Mutant::GroupWithoutRecord) {
            return;
        }
        let is_simple = self.persistent.metadata.is_none() && self.persistent.consumer.is_none();
        if is_simple && records.len() >= self.persistent.offset_count() {
            records.push(Record::Group {
                group: self.id.clone(),
                value: Some(GroupMetadata::unused(self.now.wall)),
            });
        }
    }

    fn all_offsets(&self) -> impl Iterator<Item = OffsetEntry<'_>> {
        each_offset(&self.persistent.offsets)
    }

    /// Builds as many tombstones as fit in one write, and returns whether more remain.
    fn tombstones<'a>(
        &self,
        offsets: impl Iterator<Item = OffsetEntry<'a>>,
    ) -> (Vec<Record>, Remaining) {
        let mut records = Vec::new();
        let mut size_bytes = 0;
        for OffsetEntry {
            topic, partition, ..
        } in offsets
        {
            if size_bytes > WRITE_BYTES_MAX {
                return (records, Remaining::Some);
            }
            size_bytes += written_bytes(self.id, topic, "");
            records.push(Record::Offset {
                group: self.id.clone(),
                topic: topic.clone(),
                partition,
                value: None,
            });
        }
        (records, Remaining::None)
    }
}

struct OffsetEntry<'a> {
    topic: &'a TopicName,
    partition: PartitionIndex,
    committed: &'a CommittedOffset,
}

fn each_offset<'a>(
    topics: impl IntoIterator<Item = (&'a TopicName, &'a BTreeMap<PartitionIndex, CommittedOffset>)>,
) -> impl Iterator<Item = OffsetEntry<'a>> {
    topics.into_iter().flat_map(|(topic, partitions)| {
        partitions
            .iter()
            .map(move |(&partition, committed)| OffsetEntry {
                topic,
                partition,
                committed,
            })
    })
}
