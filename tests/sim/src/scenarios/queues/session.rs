//! One share session as its client sees it: builds the requests and judges the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use types::{ErrorCode, Monotonic, NodeId, TopicId};
use wire::messages::share_acknowledge::{
    self, AcknowledgementBatch, EPOCH_OPEN, GAP, REJECT, RELEASE, RENEW,
};
use wire::messages::share_fetch;

use super::group::Group;
use super::jobs::{Jobs, LOCK_DURATION_MIN, Request, Verdict};
use super::records::{Entry, decode};
use crate::harness::context::{error_name, is_transient};
use crate::outcome::TierEvent;
use crate::scenarios::transactions::topics::{COMPACTED_JOBS, JOB_TOPICS, Partition};

/// An acquired offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    /// `None` for a gap.
    number: Option<usize>,
    count: i16,
    /// Without a fault, the lock lasts at least until this time.
    until: Monotonic,
}

/// The acknowledgements of one request, with their types.
pub(super) type Acks = BTreeMap<(Partition, i64), (i8, Held)>;

pub(super) struct Session {
    group: Rc<Group>,
    pub(super) member: u32,
    pub(super) node: i32,
    pub(super) epoch: i32,
    opened: Monotonic,
    /// The time of the latest request.
    sent: Monotonic,
    topic_ids: BTreeMap<&'static str, TopicId>,
    /// The time at which each partition was added.
    pub(super) added: BTreeMap<Partition, Monotonic>,
    /// The partitions that the next fetch forgets.
    pub(super) unwanted: BTreeSet<Partition>,
    pub(super) held: BTreeMap<(Partition, i64), Held>,
}

impl Session {
    pub(super) fn new(group: &Rc<Group>, member: u32, node: i32) -> Self {
        Self {
            group: Rc::clone(group),
            member,
            node,
            epoch: EPOCH_OPEN,
            opened: runtime::now(),
            sent: runtime::now(),
            topic_ids: group.topic_ids.borrow().clone(),
            added: BTreeMap::new(),
            unwanted: BTreeSet::new(),
            held: BTreeMap::new(),
        }
    }

    fn request(&self, partition: Partition) -> Request {
        Request {
            member: self.member,
            node: self.node,
            added: self.added.get(&partition).copied().unwrap_or(self.sent),
            sent: self.sent,
        }
    }

    /// Builds a request that is about to be sent. It also lists the partitions `new`.
    pub(super) fn acknowledge(
        &mut self,
        acks: &mut Acks,
        new: &[Partition],
    ) -> share_acknowledge::Request {
        self.sent = runtime::now();
        let mut all: BTreeMap<Partition, Vec<AcknowledgementBatch>> = BTreeMap::new();
        all.extend(new.iter().map(|&it| (it, Vec::new())));
        for (&(partition, offset), (kind, held)) in acks.iter_mut() {
            if let Some(number) = held.number {
                let (job, request) = ((offset, number), self.request(partition));
                let send = |it: &mut Jobs| it.acknowledgement_sent(job, verdict(*kind), request);
                self.group.with_jobs(partition, send);
                if *kind == REJECT {
                    self.group.rejected.borrow_mut().insert((partition, offset));
                }
            } else {
                *kind = GAP;
            }
            append(all.entry(partition).or_default(), offset, *kind);
        }
        let mut by_topic: BTreeMap<TopicId, Vec<share_acknowledge::Partition>> = BTreeMap::new();
        for ((topic, partition_index), acknowledgement_batches) in all {
            let partitions = by_topic.entry(self.topic_ids[topic]).or_default();
            partitions.push(share_acknowledge::Partition {
                partition_index,
                acknowledgement_batches,
            });
        }
        let topic = |(topic_id, partitions)| share_acknowledge::Topic {
            topic_id,
            partitions,
        };
        share_acknowledge::Request {
            group_id: Some(self.group.name()),
            member_id: Some(format!("worker-{}", self.member)),
            share_session_epoch: self.epoch,
            is_renew_ack: acks.values().any(|it| it.0 == RENEW),
            topics: by_topic.into_iter().map(topic).collect(),
        }
    }

    /// Like [`Self::acknowledge`]. A fetch adds all partitions that it lists. Its limits are 0.
    pub(super) fn fetch(&mut self, acks: &mut Acks, new: &[Partition]) -> share_fetch::Request {
        let first_stage = self.acknowledge(acks, new);
        for partition in acks.keys().map(|it| it.0).chain(new.iter().copied()) {
            self.added.entry(partition).or_insert(self.sent);
            self.unwanted.remove(&partition);
        }
        let forgotten = std::mem::take(&mut self.unwanted).into_iter().map(|it| {
            self.added.remove(&it);
            share_fetch::ForgottenTopic {
                topic_id: self.topic_ids[it.0],
                partitions: vec![it.1],
            }
        });
        share_fetch::Request {
            group_id: first_stage.group_id,
            member_id: first_stage.member_id,
            share_session_epoch: first_stage.share_session_epoch,
            is_renew_ack: first_stage.is_renew_ack,
            topics: first_stage.topics,
            forgotten_topics_data: forgotten.collect(),
            max_bytes: 0,
            ..Default::default()
        }
    }

    pub(super) fn fetch_sent(&self, fetch: &share_fetch::Request) {
        let is_eager = fetch.min_bytes <= 1 && fetch.max_records > 0;
        for &partition in self.added.keys() {
            let request = self.request(partition);
            (self.group).with_jobs(partition, |it| it.fetch_sent(request, is_eager));
        }
    }

    pub(super) fn fetch_ended(&self, is_answered: bool) {
        let (member, now) = (self.member, runtime::now());
        for &partition in self.added.keys() {
            (self.group).with_jobs(partition, |it| it.fetch_ended(member, is_answered, now));
        }
    }

    /// Notes that the locks may end now, or that they must.
    pub(super) fn end(&self, is_certain: bool) {
        for jobs in self.group.jobs.values() {
            (jobs.borrow_mut()).end_session(self.member, is_certain, runtime::now());
        }
    }

    pub(super) fn is_calm(&self) -> bool {
        self.group.moment().is_calm_since(self.opened)
    }

    /// Returns whether nothing has happened to a partition's window since the session began.
    fn is_undisturbed(&self, partition: Partition) -> bool {
        let is_current = |it: &mut Jobs| it.is_current(self.opened);
        self.is_calm() && self.group.with_jobs(partition, is_current) == Some(true)
    }

    pub(super) fn partition(&self, (topic, index): (TopicId, i32)) -> Result<Partition, String> {
        let found = self.topic_ids.iter().find(|it| *it.1 == topic);
        Ok((found.ok_or("a topic was not requested")?.0, index))
    }

    /// Takes the error code of each partition in a response.
    pub(super) fn confirm(
        &mut self,
        acks: &Acks,
        codes: impl Iterator<Item = ((TopicId, i32), i16)>,
    ) -> Result<(), String> {
        let codes = codes.map(|(id, code)| Ok((self.partition(id)?, code)));
        let codes: BTreeMap<Partition, i16> = codes.collect::<Result<_, String>>()?;
        let late = acks.iter().filter(|it| it.1.1.until <= self.sent);
        let late: BTreeSet<Partition> = late.map(|it| it.0.0).collect();
        for (&(partition, offset), &(kind, held)) in acks {
            let what = |text: &str| format!("the acknowledgement of {partition:?} got {text}");
            let code = *codes.get(&partition).ok_or_else(|| what("no response"))?;
            if code == 0 {
                self.note_success((partition, offset), kind, held);
                continue;
            }
            let is_not_held = code == ErrorCode::InvalidRecordState.code();
            let is_excused = if self.is_undisturbed(partition) {
                is_not_held && late.contains(&partition)
            } else {
                // A new window may end below the record.
                is_not_held || code == ErrorCode::InvalidRequest.code() || may_pass(code)
            };
            if !is_excused {
                return Err(what(&error_name(code)));
            }
        }
        Ok(())
    }

    fn note_success(&mut self, (partition, offset): (Partition, i64), kind: i8, held: Held) {
        if kind == RENEW {
            let until = self.sent.after(LOCK_DURATION_MIN);
            (self.held).insert((partition, offset), Held { until, ..held });
        }
        if kind == REJECT {
            let topic = self.topic_ids[partition.0];
            self.group.promise((partition, offset), topic, self.opened);
        }
        if let Some(number) = held.number {
            let (delivery, request) = (((offset, number), held.count), self.request(partition));
            self.group.with_jobs(partition, |it| {
                it.acknowledged(delivery, verdict(kind), request, runtime::now());
            });
        }
    }

    /// Takes what a fetch has returned for one partition.
    pub(super) fn receive(
        &mut self,
        partition: Partition,
        response: &share_fetch::PartitionResponse,
    ) -> Result<(), String> {
        let code = response.error_code;
        if code != 0 {
            self.unwanted.insert(partition);
            let is_elsewhere = code == ErrorCode::NotLeaderOrFollower.code();
            // Damage stays until it is found, which may be long after its fault.
            let is_damaged = self.group.shared.context.is_due_to_damage(code);
            let is_excused =
                is_elsewhere || is_damaged || (may_pass(code) && !self.is_undisturbed(partition));
            let what = || format!("the fetch of {partition:?} got {}", error_name(code));
            return is_excused.then_some(()).ok_or_else(what);
        }
        let entries = decode(&response.records)?;
        for range in &response.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let (entry, count) = (entries.get(&offset).copied(), range.delivery_count);
                self.acquire((partition, offset), count, entry)
                    .map_err(|why| {
                        format!("offset {offset} of {partition:?} has attempt {count}, but {why}")
                    })?;
            }
        }
        Ok(())
    }

    fn acquire(
        &mut self,
        (partition, offset): (Partition, i64),
        count: i16,
        entry: Option<Entry>,
    ) -> Result<(), String> {
        let number = match entry {
            Some(Entry::Record { number, .. }) => Some(number),
            Some(Entry::Gap) if partition.0 == COMPACTED_JOBS => None,
            _ => return Err(format!("the response has {entry:?} there")),
        };
        let (at, request) = (self.group.moment(), self.request(partition));
        let held = Held {
            number,
            count,
            until: at.now.after(LOCK_DURATION_MIN),
        };
        self.held.insert((partition, offset), held);
        let Some(number) = number else {
            self.group.with_jobs(partition, |it| it.deliver_gap(offset));
            return Ok(());
        };
        if let Some(bucket) = self.group.shared.bucket.get() {
            (bucket.census).count_served(
                TierEvent::Delivery,
                NodeId(self.node),
                (partition, offset),
            );
        }
        let offered = self.check_record((partition, offset), number)?;
        let deliver = |it: &mut Jobs| it.deliver(((offset, number), count), request, offered, at);
        self.group.with_jobs(partition, deliver).unwrap_or(Ok(()))
    }

    /// Checks that the group may get a record. Returns since when it could, if that is known.
    fn check_record(
        &self,
        place: (Partition, i64),
        number: usize,
    ) -> Result<Option<Monotonic>, String> {
        let (group, (partition, offset)) = (&self.group, place);
        let mut ledger = group.shared.ledger.borrow_mut();
        if !JOB_TOPICS.contains(&partition.0) {
            return if group.choices.is_read_committed {
                ledger.see(number, place, true).map(|()| None)
            } else {
                ledger.locate(number, offset).map(|()| None)
            };
        }
        ledger.reads += 1;
        let written = group.fed.records.borrow().get(number).copied();
        let written = written.filter(|it| it.partition == partition);
        match written.ok_or("it was never written")?.acknowledged {
            Some((other, _)) if other != offset => Err(format!("it was written at {other}")),
            _ if group.choices.has_few_locks => Ok(None),
            acknowledged => Ok(acknowledged.map(|it| it.1)),
        }
    }
}

/// Adds an offset to the last batch if it follows it. Equal types are sent only once.
fn append(batches: &mut Vec<AcknowledgementBatch>, offset: i64, kind: i8) {
    let Some(last) = batches.last_mut().filter(|it| it.last_offset + 1 == offset) else {
        return batches.push(AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        });
    };
    let types = &mut last.acknowledge_types;
    if *types != [kind] {
        let count = usize::try_from(offset - last.first_offset).expect("offsets ascend");
        types.resize(count, types[0]);
        types.push(kind);
    }
    last.last_offset = offset;
}

fn verdict(kind: i8) -> Verdict {
    match kind {
        RELEASE => Verdict::Release,
        RENEW => Verdict::Renew,
        REJECT => Verdict::Reject,
        _ => Verdict::Finish,
    }
}

/// Returns whether a fault, a move or a deletion can cause an error.
pub(super) fn may_pass(code: i16) -> bool {
    let unknown = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicId,
    ];
    is_transient(code) || unknown.map(ErrorCode::code).contains(&code)
}
