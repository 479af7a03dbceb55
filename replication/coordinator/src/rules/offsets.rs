//! OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::BTreeSet;

use types::limits::INTERNAL_BATCH_SIZE_MAX;
use types::{TimestampMs, TopicId, TopicName};

use crate::error::GroupError;
use crate::group::{Group, Phase};
use crate::mutants::{self, Mutant};
use crate::persistent::PersistentGroup;
use crate::queues::LockScope;
use crate::record::{CommittedOffset, Record, offset_weight, written_bytes};
use crate::request::{
    NewOffset, OffsetCommit, OffsetDelete, OffsetFetch, RequestId, Stability, Wanted, WantedTopic,
};
use crate::response::{FetchedTopic, Response};
use crate::rules::consumer;
use crate::rules::scope::{Capacity, Effect, Outbox, Scope};
use crate::settings::Settings;
use crate::text::Text;

impl Scope<'_> {
    /// Handles OffsetCommit from a member, or from any consumer if the group is empty. The response
    /// waits until the offsets are durable.
    pub(crate) fn commit(&mut self, request_id: RequestId, commit: &OffsetCommit) {
        let checked = match &self.group.consumer {
            Some(group) => consumer::check_commit(&group.state, commit),
            None => check_commit(self.group, commit),
        };
        if let Err(error) = checked {
            return self.reply(request_id, Response::OffsetCommit(Err(error)));
        }
        if matches!(self.group.phase, Phase::Stable | Phase::Preparing(_)) {
            self.arm_session(&commit.claim.member);
        }
        let writer = OffsetWriter {
            now: self.now.wall,
            settings: self.settings,
            capacity: self.capacity,
        };
        writer.commit(self.persistent, request_id, commit, self.outbox);
    }

    /// Handles OffsetDelete. Offsets of subscribed topics cannot be deleted.
    pub(crate) fn delete_offsets(&mut self, request_id: RequestId, delete: &OffsetDelete) {
        let has_members = self.group.phase != Phase::Empty;
        if has_members && !self.group.uses_consumer_protocol() {
            let error = GroupError::GroupNotEmpty;
            return self.reply(request_id, Response::OffsetDelete(Err(error)));
        }
        let mut deleted = BTreeSet::new();
        let mut results = Vec::with_capacity(delete.partitions.len());
        for (topic, partition) in &delete.partitions {
            if self.group.is_subscribed_to(topic) {
                results.push(Err(GroupError::SubscribedToTopic));
                continue;
            }
            results.push(Ok(()));
            if self.persistent.offset(topic, *partition).is_some()
                || self.persistent.pending.contains(topic, *partition)
            {
                deleted.insert((topic, *partition));
            }
        }
        if !fits_a_batch(
            deleted
                .iter()
                .map(|(topic, _)| written_bytes(self.id, topic, "")),
        ) {
            let error = GroupError::RecordTooLarge;
            return self.reply(request_id, Response::OffsetDelete(Err(error)));
        }
        let record = |(topic, partition): (&TopicName, _)| Record::Offset {
            group: self.id.clone(),
            topic: topic.clone(),
            partition,
            value: None,
        };
        let mut records: Vec<_> = deleted.into_iter().map(record).collect();
        if !records.is_empty() {
            self.keep_group(&mut records);
            self.outbox.write(records, LockScope::Group, Effect::None);
        }
        self.outbox
            .reply_when_durable(request_id, Response::OffsetDelete(Ok(results)));
    }
}

/// Returns whether records of these sizes fit in one batch, because a request is written
/// atomically. Check this before building the records, since each one repeats the group ID.
fn fits_a_batch(sizes: impl Iterator<Item = usize>) -> bool {
    sizes.sum::<usize>() <= INTERNAL_BATCH_SIZE_MAX.as_usize()
}

/// Follows Kafka's `ClassicGroup.validateOffsetCommit`.
fn check_commit(group: &Group, commit: &OffsetCommit) -> Result<(), GroupError> {
    let (claim, is_plain) = (&commit.claim, commit.producer.is_none());
    let is_empty = group.phase == Phase::Empty;
    if claim.generation < 0 && is_empty {
        // The sender is an administrator or a consumer that does not use group membership.
        return Ok(());
    }
    if claim.generation >= 0 || !claim.member.is_empty() || claim.instance.is_some() {
        match group.check_claim(claim) {
            Err(GroupError::IllegalGeneration) if mutants::is_on(Mutant::OldGenerationCommits) => {}
            checked => checked?,
        }
    } else if !is_empty && is_plain {
        return Err(GroupError::UnknownMember);
    }
    if group.phase == Phase::Completing && is_plain {
        // The member knows the generation, but does not have its assignment yet.
        return Err(GroupError::RebalanceInProgress);
    }
    Ok(())
}

/// Turns an OffsetCommit request into records. The group does not have to exist.
pub(crate) struct OffsetWriter<'a> {
    pub(crate) now: TimestampMs,
    pub(crate) settings: &'a Settings,
    pub(crate) capacity: Capacity,
}

impl OffsetWriter<'_> {
    /// Writes all offsets except those with oversized metadata.
    pub(crate) fn commit(
        &self,
        persistent: &PersistentGroup,
        request_id: RequestId,
        commit: &OffsetCommit,
        outbox: &mut Outbox,
    ) {
        let weight = self.added_weight(persistent, commit);
        // Weighing the group takes linear time, and matters only if the coordinator is nearly full.
        let is_tight = weight > 0 && self.capacity.offsets < self.settings.offsets_max / 5 + weight;
        let own = || persistent.weight() + persistent.pending.weight();
        if is_tight && weight > self.capacity.offsets_share(own()) {
            let error = GroupError::CoordinatorFull;
            return outbox.reply(request_id, Response::OffsetCommit(Err(error)));
        }
        let kept = commit
            .offsets
            .iter()
            .filter(|new| !self.is_too_long(&new.metadata));
        let sizes = kept.map(|new| written_bytes(&commit.group, &new.topic, new.metadata.as_str()));
        if !fits_a_batch(sizes) {
            let error = GroupError::RecordTooLarge;
            return outbox.reply(request_id, Response::OffsetCommit(Err(error)));
        }
        let mut records = Vec::with_capacity(commit.offsets.len());
        let mut results = Vec::with_capacity(commit.offsets.len());
        for new in &commit.offsets {
            if self.is_too_long(&new.metadata) {
                results.push(Err(GroupError::MetadataTooLarge));
                continue;
            }
            results.push(Ok(()));
            records.push(Record::Offset {
                group: commit.group.clone(),
                topic: new.topic.clone(),
                partition: new.partition,
                value: Some(self.committed(new, commit.retention_ms)),
            });
        }
        let response = Response::OffsetCommit(Ok(results));
        if records.is_empty() {
            return outbox.reply(request_id, response);
        }
        outbox.write(records, LockScope::Offsets, Effect::None);
        outbox.reserve(0, weight);
        if let Some(write) = &mut outbox.write {
            write.producer = commit.producer;
        }
        if mutants::is_on(Mutant::AcknowledgeBeforeDurable) {
            return outbox.reply(request_id, response);
        }
        outbox.reply_when_durable(request_id, response);
    }

    /// Returns the weight that these offsets add to the offsets that they overwrite.
    fn added_weight(&self, persistent: &PersistentGroup, commit: &OffsetCommit) -> usize {
        let added = |new: &NewOffset| {
            let known = persistent.offset(&new.topic, new.partition);
            // A pending offset is kept beside the one that it will overwrite.
            let known = known.filter(|_| commit.producer.is_none());
            let known = known.map_or(0, CommittedOffset::weight);
            offset_weight(&new.metadata).saturating_sub(known)
        };
        let kept = |new: &&NewOffset| !self.is_too_long(&new.metadata);
        commit.offsets.iter().filter(kept).map(added).sum()
    }

    fn is_too_long(&self, metadata: &Text) -> bool {
        // Kafka counts UTF-16 code units. A string never has more of those than bytes, so check the
        // bytes first.
        let (metadata, max) = (metadata.as_str(), self.settings.offset_metadata_max_bytes);
        metadata.len() > max && metadata.encode_utf16().count() > max
    }

    fn committed(&self, new: &NewOffset, retention_ms: Option<i64>) -> CommittedOffset {
        // Clamp to 0, because -1 in the record means no expiry.
        let expire_at = retention_ms.map(|ms| TimestampMs(self.now.0.saturating_add(ms).max(0)));
        // The record version with an expiry time lacks these fields.
        let (leader_epoch, topic_id) = match expire_at {
            Some(_) => (None, TopicId::ZERO),
            None => (new.leader_epoch, new.topic_id),
        };
        CommittedOffset {
            offset: new.offset,
            leader_epoch,
            committed_in: new.committed_in.filter(|_| expire_at.is_none()),
            metadata: new.metadata.clone(),
            committed_at: self.now,
            expire_at,
            topic_id,
        }
    }
}

/// Returns the group's durable offsets. An unknown group has none.
pub(crate) fn fetch(
    persistent: Option<&PersistentGroup>,
    fetch: &OffsetFetch,
) -> Result<Vec<FetchedTopic>, GroupError> {
    let state = persistent.and_then(|group| group.consumer.as_ref());
    if let (Some(state), Some(claim)) = (state, &fetch.claim) {
        consumer::check_fetch(state, claim)?;
    }
    let mut topics = fetch_wanted(persistent, &fetch.wanted);
    if let Some(group) = persistent.filter(|_| fetch.stability == Stability::Required) {
        for topic in &mut topics {
            for (partition, committed) in &mut topic.partitions {
                if group.pending.contains(&topic.topic, *partition) {
                    topic.unstable.push(*partition);
                    *committed = None;
                }
            }
        }
    }
    Ok(topics)
}

fn fetch_wanted(persistent: Option<&PersistentGroup>, wanted: &Wanted) -> Vec<FetchedTopic> {
    match wanted {
        Wanted::All => {
            let topics = persistent.into_iter().flat_map(|group| &group.offsets);
            let fetched = topics.map(|(topic, partitions)| FetchedTopic {
                topic: topic.clone(),
                partitions: partitions
                    .iter()
                    .map(|(partition, committed)| (*partition, Some(committed.clone())))
                    .collect(),
                unstable: Vec::new(),
            });
            fetched.collect()
        }
        Wanted::Topics(topics) => {
            let fetched = topics.iter().map(|wanted| fetch_topic(persistent, wanted));
            fetched.collect()
        }
    }
}

fn fetch_topic(persistent: Option<&PersistentGroup>, wanted: &WantedTopic) -> FetchedTopic {
    let known = persistent.and_then(|group| group.offsets.get(&wanted.topic));
    let is_same_topic = |committed: &&CommittedOffset| {
        let known = committed.topic_id;
        known.is_zero() || wanted.topic_id.is_zero() || known == wanted.topic_id
    };
    let partitions = wanted.partitions.iter().map(|partition| {
        let committed = known.and_then(|partitions| partitions.get(partition));
        (*partition, committed.filter(is_same_topic).cloned())
    });
    FetchedTopic {
        topic: wanted.topic.clone(),
        partitions: partitions.collect(),
        unstable: Vec::new(),
    }
}
