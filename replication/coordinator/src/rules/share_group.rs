//! The snapshots of a share group: their starts, Open and Store from the leaders of partitions,
//! and their reset and deletion. The members follow the rules in `consumer`.
//!
//! A Store locks the group like an offset commit. All else here waits for the Stores in flight and
//! blocks later ones, so it can decide from the persistent state.

use std::collections::{BTreeMap, BTreeSet};

use share::{Opened, Refusal, Snapshot, Store, Token};
use types::limits::INTERNAL_BATCH_SIZE_MAX;
use types::{Offset, TopicId, TopicPartition};

use crate::error::GroupError;
use crate::event::Event;
use crate::expiry::Expiry;
use crate::mutants::{self, Mutant};
use crate::queues::{LockScope, Task};
use crate::record::{Record, ShareRecord, StoredPartition, StoredTopic};
use crate::request::{
    Request, RequestId, ShareDelete, ShareOpen, ShareReset, ShareStart, ShareStore,
};
use crate::response::Response;
use crate::rules::scope::{Effect, Scope};
use crate::share_state::ShareState;

/// The size after which a write takes no further record. The calls beyond it are repeated.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// An upper bound for the size of a record in a batch, excluding its group ID and unfinished runs.
const OVERHEAD: usize = 96;

/// The snapshots of one write.
#[derive(Default)]
struct Batch {
    partitions: BTreeMap<TopicPartition, StoredPartition>,
    topics: BTreeMap<TopicId, StoredTopic>,
    size_bytes: usize,
    /// The number of partitions that had no record.
    new_count: usize,
}

impl<'a> Scope<'a> {
    /// Dispatches a request to a share group, except for those that share writes.
    pub(crate) fn share_request(&mut self, request_id: RequestId, request: Request) {
        let error = match request {
            Request::ShareStore(call) => return self.store_shares(request_id, call),
            Request::DeleteGroup(_) => return self.delete_group(request_id),
            Request::ShareReset(_) | Request::ShareDelete(_) if self.group.has_members() => {
                GroupError::GroupNotEmpty
            }
            Request::ShareReset(reset) => {
                let response = Response::ShareReset(self.reset_shares(&reset));
                return self.outbox.reply_when_durable(request_id, response);
            }
            Request::ShareDelete(delete) => return self.delete_shares(request_id, delete),
            Request::Join(_) => GroupError::InconsistentProtocol,
            Request::Sync(_) | Request::Heartbeat(_) | Request::Leave(_) => {
                GroupError::UnknownMember
            }
            _ => GroupError::GroupNotFound,
        };
        self.reply(request_id, Response::error_for(&request, error));
    }

    /// Decides Opens together, so that they share one write.
    pub(crate) fn open_shares(&mut self, calls: Vec<(RequestId, ShareOpen)>) {
        // No Store is in flight, so the records have the latest sequence numbers.
        self.sequences().clear();
        let (mut batch, mut replies) = (Batch::default(), Vec::new());
        for (request_id, call) in calls {
            let result = self.open_share(&call, &mut batch);
            replies.push((request_id, Response::ShareOpen(Ok(result))));
        }
        self.write_and_respond(batch, replies);
    }

    /// Stores the start offsets that the group lacks. Each is an Open whose token nobody learns, so
    /// it must not replace the token of a leader that was faster.
    pub(crate) fn start_shares(&mut self, calls: Vec<(RequestId, ShareStart)>) {
        let mut batch = Batch::default();
        for open in calls.iter().flat_map(|it| &it.1.opens) {
            if !self.shares().has_start(open.partition) {
                // A full coordinator keeps the start. After another refusal, a heartbeat asks again.
                let _refused = self.open_share(open, &mut batch);
            }
        }
        let reply = |(request_id, _)| (request_id, Response::ShareReset(Ok(())));
        self.write_and_respond(batch, calls.into_iter().map(reply).collect());
    }

    fn write_and_respond(&mut self, batch: Batch, mut replies: Vec<(RequestId, Response)>) {
        if batch.partitions.is_empty() && batch.topics.is_empty() {
            return self.outbox.replies.append(&mut replies);
        }
        self.write_batch(batch, LockScope::Group, Effect::Respond(replies));
    }

    fn open_share(&self, call: &ShareOpen, batch: &mut Batch) -> Result<Opened, Refusal> {
        let (id, open, mut token) = (call.partition, call.open, Token(call.random | 1));
        let state = self.shares();
        let topic = *state.topics.get(&id.topic).ok_or(Refusal::NotSubscribed)?;
        let leader_epoch = Some(open.leader_epoch);
        let known = (batch.partitions.get(&id)).or_else(|| state.partitions.get(&id));
        let is_stale = known.is_some_and(|it| it.leader_epoch > leader_epoch);
        if is_stale && !mutants::is_on(Mutant::OlderLeaderOpens) {
            return Err(Refusal::StaleLeader);
        } else if batch.size_bytes > WRITE_BYTES_MAX {
            return Err(Refusal::Unavailable);
        }
        let is_unused = |it: &StoredPartition| it.sequence == 0 && it.token.is_some();
        let proposed = open.start.ok_or(Refusal::Unavailable);
        let is_full = batch.new_count >= self.share_room();
        // Only `keep_start` writes a snapshot that has an epoch but no token.
        let is_kept = |it: &StoredPartition| it.token.is_none() && it.snapshot.epoch().is_some();
        let snapshot = match known {
            Some(it) if is_kept(it) && self.capacity.is_reserve_used => {
                return Err(Refusal::Full);
            }
            Some(it) if !(mutants::is_on(Mutant::LatestResolvedAgain) && is_unused(it)) => {
                it.snapshot.clone()
            }
            _ if is_full => {
                if id.partition.get() < topic.first_count {
                    self.keep_start(call, topic, proposed?, batch);
                }
                return Err(Refusal::Full);
            }
            // The group is meant to get all records of a partition that was added later.
            _ if id.partition.get() >= topic.first_count => {
                Snapshot::starting_at(Offset::ZERO, None)
            }
            _ => Snapshot::starting_at(proposed?, leader_epoch),
        };
        let is_new = known.is_none();
        batch.new_count += usize::from(is_new);
        if mutants::is_on(Mutant::LeaderChoosesToken) {
            token = Token(i64::from(open.leader_epoch.get()) + 1);
        }
        let mut stored = StoredPartition {
            leader_epoch,
            token: Some(token),
            sequence: 0,
            snapshot: snapshot.clone(),
        };
        if mutants::is_on(Mutant::OpenSetsEpoch) {
            stored.snapshot = snapshot.with_epoch(leader_epoch);
        }
        self.add(batch, id, stored);
        Ok(Opened { token, snapshot })
    }

    /// Records the start of an Open that finds no room, because the next leader would propose a
    /// later one. Once the reserve is used up too, only the topic's beginning skips nothing.
    fn keep_start(
        &self,
        call: &ShareOpen,
        mut topic: StoredTopic,
        start: Offset,
        batch: &mut Batch,
    ) {
        if batch.new_count >= self.capacity.starts_share(self.shares().weight()) {
            batch.size_bytes += self.share_record_bytes();
            topic.first_count = 0;
            batch.topics.insert(call.partition.topic, topic);
            return;
        }
        let leader_epoch = Some(call.open.leader_epoch);
        let stored = StoredPartition {
            leader_epoch,
            token: None,
            sequence: 0,
            snapshot: Snapshot::starting_at(start, leader_epoch),
        };
        batch.new_count += 1;
        self.add(batch, call.partition, stored);
    }

    fn store_shares(&mut self, request_id: RequestId, call: ShareStore) {
        let mut batch = Batch::default();
        let stores = call.stores.into_iter();
        let results = stores.map(|(id, store)| self.store_share(id, store, &mut batch));
        let response = Response::ShareStore(Ok(results.collect()));
        self.write_batch(batch, LockScope::Offsets, Effect::None);
        self.outbox.reply_when_durable(request_id, response);
    }

    fn store_share(
        &mut self,
        id: TopicPartition,
        store: Store,
        batch: &mut Batch,
    ) -> Result<(), Refusal> {
        let known = self.shares().partitions.get(&id).ok_or(Refusal::Fenced)?;
        if known.token != Some(store.token) && !mutants::is_on(Mutant::TokenNotRecorded) {
            return Err(Refusal::Fenced);
        }
        let latest = self.sequences().entry(id).or_insert(known.sequence);
        let is_late = store.sequence <= *latest && !mutants::is_on(Mutant::LateStoreWins);
        if is_late || batch.size_bytes > WRITE_BYTES_MAX {
            return Err(Refusal::Unavailable);
        }
        *latest = store.sequence;
        let is_recorded = !mutants::is_on(Mutant::SequenceNotRecorded);
        let stored = StoredPartition {
            leader_epoch: known.leader_epoch,
            token: known.token,
            sequence: if is_recorded { store.sequence } else { 0 },
            snapshot: store.snapshot,
        };
        self.add(batch, id, stored);
        Ok(())
    }

    /// Sets start offsets in one write, and ends the validity of all tokens for these partitions.
    fn reset_shares(&mut self, reset: &ShareReset) -> Result<(), GroupError> {
        let (state, mut batch) = (self.shares(), Batch::default());
        let mut topics = BTreeMap::new();
        for (id, start) in &reset.starts {
            if !state.topics.contains_key(&id.topic) && !topics.contains_key(&id.topic) {
                // If the topic has just been deleted, the client learns that when it retries.
                let count = self.partition_count(id.topic);
                let topic = StoredTopic {
                    first_count: count.ok_or(GroupError::NotAvailable)?,
                    subscribed_at: Some(self.now.expiry),
                };
                topics.insert(id.topic, topic);
            }
            let known = state.partitions.get(id);
            batch.new_count += usize::from(known.is_none());
            let kept = known.filter(|_| mutants::is_on(Mutant::ResetKeepsEpoch));
            let stored = StoredPartition {
                // The partition's epoch may have fallen, as after a recovery of the metadata.
                leader_epoch: None,
                token: None,
                sequence: 0,
                snapshot: Snapshot::starting_at(*start, kept.and_then(|it| it.snapshot.epoch())),
            };
            self.add(&mut batch, *id, stored);
        }
        batch.new_count += topics.len();
        if batch.size_bytes + topics.len() * self.share_record_bytes()
            > INTERNAL_BATCH_SIZE_MAX.as_usize()
        {
            return Err(GroupError::RecordTooLarge);
        } else if batch.new_count > self.share_room() {
            return Err(GroupError::CoordinatorFull);
        }
        self.write_batch(Batch { topics, ..batch }, LockScope::Group, Effect::None);
        Ok(())
    }

    fn delete_shares(&mut self, request_id: RequestId, delete: ShareDelete) {
        let mut topics = BTreeSet::new();
        topics.extend(delete.topics.iter().copied());
        let (records, has_more) = self.share_tombstones(|it| topics.contains(&it));
        if has_more {
            let task = Task::Request(request_id, Request::ShareDelete(delete));
            return (self.outbox).write(records, LockScope::Group, Effect::Resume(task));
        } else if !records.is_empty() {
            self.outbox.write(records, LockScope::Group, Effect::None);
        }
        let known = &self.shares().topics;
        let found = delete.topics.iter().map(|it| known.contains_key(it));
        let response = Response::ShareDelete(Ok(found.collect()));
        self.outbox.reply_when_durable(request_id, response);
    }

    /// Deletes the records of topics that no longer exist. A coordinator knows every topic that its
    /// predecessors knew, because it has learned of its own election from the same metadata log.
    pub(crate) fn delete_shares_of_deleted_topics(&mut self) {
        let (records, has_more) = self.share_tombstones(|it| self.catalog.topic_name(it).is_none());
        if has_more {
            (self.outbox).write(
                records,
                LockScope::Group,
                Effect::Resume(Task::Expire(Expiry::Regular)),
            );
        } else if !records.is_empty() {
            self.outbox.write(records, LockScope::Group, Effect::None);
            let event = Event::SharesRemoved(self.id.clone());
            self.outbox.report_when_durable(vec![event]);
        }
    }

    /// Returns as many tombstones for some topics as fit in one write, and whether more remain.
    pub(crate) fn share_tombstones(
        &self,
        is_gone: impl Fn(TopicId) -> bool,
    ) -> (Vec<Record>, bool) {
        let Some(state) = &self.persistent.share else {
            return (Vec::new(), false);
        };
        let partitions = state.partitions.keys().filter(|it| is_gone(it.topic));
        let topics = state.topics.keys().filter(|it| is_gone(**it));
        let mut all = (partitions.map(|it| ShareRecord::Partition(*it, None)))
            .chain(topics.map(|it| ShareRecord::Topic(*it, None)))
            .map(|it| self.of_share(it));
        let count_max = WRITE_BYTES_MAX / self.share_record_bytes();
        (all.by_ref().take(count_max).collect(), all.next().is_some())
    }

    /// Returns the number of records for topics and partitions that the group may add.
    pub(crate) fn share_room(&self) -> usize {
        self.capacity.offsets_share(self.shares().weight())
    }

    pub(crate) fn partition_count(&self, topic: TopicId) -> Option<i32> {
        let name = self.catalog.topic_name(topic)?;
        i32::try_from(self.catalog.topic(name.as_str())?.partition_count).ok()
    }

    pub(crate) fn shares(&self) -> &'a ShareState {
        let state = self.persistent.share.as_ref();
        state.expect("this is a share group")
    }

    pub(crate) fn of_share(&self, record: ShareRecord) -> Record {
        let group = self.id.clone();
        Record::Share { group, record }
    }

    pub(crate) fn share_record_bytes(&self) -> usize {
        OVERHEAD + self.id.as_str().len()
    }

    fn sequences(&mut self) -> &mut BTreeMap<TopicPartition, i64> {
        let group = self.group.consumer.as_mut();
        let sequences = group.and_then(|it| it.sequences.as_mut());
        sequences.expect("this is a share group")
    }

    fn add(&self, batch: &mut Batch, id: TopicPartition, stored: StoredPartition) {
        batch.size_bytes += self.share_record_bytes() + stored.snapshot.as_bytes().len();
        batch.partitions.insert(id, stored);
    }

    /// Does nothing if the batch is empty.
    fn write_batch(&mut self, batch: Batch, lock_scope: LockScope, effect: Effect) {
        let record = |(id, stored)| self.of_share(ShareRecord::Partition(id, Some(stored)));
        let mut records: Vec<Record> = batch.partitions.into_iter().map(record).collect();
        for (id, topic) in batch.topics {
            records.push(self.of_share(ShareRecord::Topic(id, Some(topic))));
        }
        if !records.is_empty() {
            self.outbox.write(records, lock_scope, effect);
            self.outbox.reserve(0, batch.new_count);
        }
    }
}
