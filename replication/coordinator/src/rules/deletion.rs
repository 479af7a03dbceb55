//! Deletes offsets and groups, on request or when they expire.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{PartitionIndex, TimestampMs, TopicName};

use crate::deleted::TopicsDeleted;
use crate::error::GroupError;
use crate::event::{Event, Removal};
use crate::expiry::{Expiry, RetentionPass};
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

/// The start of the retention time of a group's offsets, unless their commit is later.
#[derive(Clone, Copy, Debug)]
enum Since {
    /// The group has never had members.
    Commit,
    /// The time at which the group became empty.
    Empty(TimestampMs),
    /// The time at which each topic lost its last subscriber. Has the time of the last change to the
    /// subscriptions.
    Unsubscribed(TimestampMs),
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
    /// Unlike in Kafka (KIP-211), an offset that may still be needed outlasts the default retention
    /// time. Its group is then noted in `pass`, so that it can make room later.
    pub(crate) fn expire_offsets(&mut self, expiry: Expiry, pass: &mut RetentionPass) {
        // Nothing of a share group expires, but a topic may have been deleted during a failover.
        if self.group.is_share() {
            return self.delete_shares_of_deleted_topics();
        }
        let retention = self.retention();
        if let Some(Since::Unsubscribed(changed_at)) = retention {
            self.note_unsubscribed(changed_at);
        }
        let (mut records, remaining) = match retention {
            Some(retention) => self.tombstones(self.expired(retention, expiry, pass).into_iter()),
            None => (Vec::new(), Remaining::None),
        };
        let reason = match expiry {
            Expiry::Regular => Removal::Expired,
            Expiry::ForOffsets | Expiry::ForGroups => Removal::Evicted,
        };
        let mut events = self.removals(&records, reason);
        let none_left = records.len() == self.persistent.offset_count();
        if none_left && !self.group.has_members() && self.persistent.pending.is_empty() {
            records.extend(self.group_tombstones());
            events.push(Event::GroupExpired(self.id.clone()));
        }
        if !records.is_empty() {
            let effect = match remaining {
                Remaining::Some => Effect::Resume(Task::Expire(expiry)),
                Remaining::None => Effect::None,
            };
            self.outbox.write(records, LockScope::Group, effect);
            self.outbox.report_when_durable(events);
        }
    }

    /// Returns the offsets to delete, and notes the group if it has others that are overdue.
    fn expired(
        &self,
        retention: Since,
        expiry: Expiry,
        pass: &mut RetentionPass,
    ) -> Vec<OffsetEntry<'_>> {
        let configured = self.catalog.offsets_retention();
        let least = configured.unwrap_or(self.settings.offsets_retention);
        let extends = expiry == Expiry::Regular && !self.catalog.expires_by_time();
        let mut expired = Vec::new();
        let mut oldest_kept = None;
        for (topic, partitions) in &self.persistent.offsets {
            if self.group.is_subscribed_to(topic) && !mutants::is_on(Mutant::ActiveOffsetsExpire) {
                continue;
            }
            let mut of_records = None;
            for entry in each_offset([(topic, partitions)]) {
                let since = self.unused_since(&entry, retention);
                let expire_at = entry.committed.expire_at;
                let is_due = expire_at
                    .map_or_else(|| self.is_older(since, least), |at| self.now.expiry >= at);
                if !is_due || self.persistent.pending.contains(topic, entry.partition) {
                    continue;
                }
                let of_records = (extends && expire_at.is_none())
                    .then(|| {
                        *of_records
                            .get_or_insert_with(|| self.catalog.record_retention(topic.as_str()))
                    })
                    .flatten();
                if of_records.is_some_and(|it| self.is_needed(&entry, (since, it), pass)) {
                    oldest_kept = Some(oldest_kept.map_or(since, |it| since.min(it)));
                } else {
                    expired.push(entry);
                }
            }
        }
        if let Some(since) = oldest_kept {
            pass.note_overdue(self.id, since);
        }
        let frees_group =
            !self.group.has_members() && expired.len() == self.persistent.offset_count();
        if expiry == Expiry::ForGroups && !frees_group {
            expired.clear();
        }
        expired
    }

    /// Returns whether a consumer might skip records without this offset. That is ruled out once it
    /// has been unused for the topic's retention, and the leader has no record at it.
    fn is_needed(
        &self,
        entry: &OffsetEntry<'_>,
        (unused_since, topic_retention): (TimestampMs, Duration),
        pass: &mut RetentionPass,
    ) -> bool {
        if !self.is_older(unused_since, topic_retention)
            && !mutants::is_on(Mutant::TopicRetentionIgnored)
        {
            return true;
        }
        let shape = self.catalog.topic(entry.topic.as_str());
        shape.is_some_and(|it| entry.partition.index() < it.partition_count)
            && !mutants::is_on(Mutant::UnreadRecordsIgnored)
            && pass.may_have_record(
                (entry.topic.clone(), entry.partition),
                entry.committed.offset,
            )
    }

    /// Starts the retention time of the topics that no member subscribes to. It is not stored, so a
    /// new coordinator starts it again at the last change to the subscriptions.
    fn note_unsubscribed(&mut self, changed_at: TimestampMs) {
        let known = std::mem::take(&mut self.group.unsubscribed);
        for topic in self.persistent.offsets.keys() {
            if !self.group.is_subscribed_to(topic) {
                let since = known.get(topic).copied().unwrap_or(changed_at);
                self.group.unsubscribed.insert(topic.clone(), since);
            }
        }
    }

    fn unused_since(&self, entry: &OffsetEntry<'_>, retention: Since) -> TimestampMs {
        let left_at = match retention {
            Since::Commit => None,
            Since::Empty(since) => Some(since),
            Since::Unsubscribed(_) if mutants::is_on(Mutant::AgeCountsFromCommit) => None,
            Since::Unsubscribed(_) => self.group.unsubscribed.get(entry.topic).copied(),
        };
        let committed_at = entry.committed.committed_at;
        left_at.map_or(committed_at, |it| it.max(committed_at))
    }

    fn is_older(&self, time: TimestampMs, age: Duration) -> bool {
        let age = i128::try_from(age.as_millis()).unwrap_or(i128::MAX);
        i128::from(self.now.expiry.0) - i128::from(time.0) >= age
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
    fn retention(&self) -> Option<Since> {
        if let Some(state) = &self.persistent.consumer {
            // The subscribed topics are certain only once the group's epoch has its assignment. In
            // an empty group, that was computed when the last member left.
            let assigned = state
                .target_epoch
                .filter(|it| it.epoch >= state.group_epoch())?;
            return Some(if state.members.is_empty() {
                Since::Empty(assigned.computed_at)
            } else {
                Since::Unsubscribed(assigned.computed_at)
            });
        }
        if self.group.protocol_type.is_none() {
            return Some(Since::Commit);
        }
        match self.group.phase {
            Phase::Empty => {
                let since = self.group.since.map(Since::Empty);
                Some(since.unwrap_or(Since::Commit))
            }
            Phase::Stable if self.group.has_known_subscriptions() => {
                let changed_at = self.group.since.unwrap_or(self.now.wall);
                Some(Since::Unsubscribed(changed_at))
            }
            Phase::Stable | Phase::Preparing(_) | Phase::Completing => None,
        }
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
