//! The workers of a share group with `read_committed`, which take the copies as their jobs.
//!
//! They accept, reject, release and renew records, outlive their locks, vanish, and acknowledge on
//! a second connection. These guarantees are checked:
//!
//! 1. A record is not delivered after a successful Accept or Reject, and after a successful Release
//!    only with a higher delivery count. A deposed leader may do so in an older session.
//! 2. Only committed records are delivered, and every acquired offset has its record.
//! 3. In the end the lag is 0, and a worker has accepted or rejected each record in the log.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{self, ConfigChange, ConfigResource};
use record::{Batches, Records};
use types::{ErrorCode, Monotonic, TopicId};
use wire::messages::share_acknowledge::{
    ACCEPT, AcknowledgementBatch, EPOCH_CLOSE, REJECT, RELEASE, RENEW,
};
use wire::messages::{
    describe_share_group_offsets, share_acknowledge, share_fetch, share_group_heartbeat,
};

use super::caller::{Caller, Target, name};
use super::faults::Cause;
use super::jobs::Job;
use super::ledger::RecordNumber;
use super::topics::{self, Partition};
use crate::node::context::error_name;
use crate::node::link::pause;

/// The node settings for share groups. No record reaches this delivery limit, so none is given up.
pub(super) const SETTINGS: [&str; 4] = [
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.record.lock.duration.ms=1000",
    "group.share.max.delivery.count.limit=25",
    "group.share.delivery.count.limit=25",
];

pub(super) const COUNT: u32 = 3;

/// The number of the share group, which no other group has.
const GROUP: u32 = 100;

/// From this delivery count on, a worker neither releases a record nor lets it go.
const CARELESS_COUNT_MAX: i16 = 4;

const CONFIGS: [(&str, &str); 2] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
];

pub(super) struct Worker {
    caller: Caller,
    /// Has the second connections.
    other: Caller,
    member: String,
    sessions: BTreeMap<i32, Session>,
}

#[derive(Default)]
struct Session {
    epoch: i32,
    /// The time at which each partition was added.
    added: BTreeMap<Partition, Monotonic>,
    /// The delivery count of each record that the worker holds.
    held: BTreeMap<Job, i16>,
}

/// The type and the delivery count of each record in a request.
type Acks = BTreeMap<Job, (i8, i16)>;

/// Sets the group's configs, and waits until every node has them.
pub(super) async fn configure(mut caller: Caller) {
    let group = ConfigResource::Group(name(GROUP));
    let changes = CONFIGS.map(|(name, value)| ConfigChange {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    let alter = admin::alter_configs(&group, &changes);
    let describe = admin::describe_configs(&[group], Some(&[CONFIGS[1].0]));
    for node in caller.all_nodes() {
        loop {
            let described = caller
                .call_once(Target::Node(node), &describe, i16::MAX)
                .await;
            let results = described.map(admin::configs).unwrap_or_default();
            let mut configs = results.into_iter().filter_map(|it| it.1.ok()).flatten();
            if configs.any(|it| it.value.as_deref() == Some(CONFIGS[1].1)) {
                break;
            }
            caller.call_any(&alter, i16::MAX).await;
            pause(&mut caller.rng, 5, 50).await;
        }
    }
}

impl Worker {
    pub(super) fn new(mut caller: Caller, number: u32) -> Self {
        let rng = caller.rng.fork();
        Self {
            other: Caller::new(&caller.shared, rng),
            caller,
            member: format!("worker-{number}"),
            sessions: BTreeMap::new(),
        }
    }

    /// Works until the run finishes.
    pub(super) async fn run(mut self) {
        self.heartbeat().await;
        while !self.caller.is_finishing() {
            let pause_max_ms = self.caller.rng.pick(&[5, 5, 5, 50, 50, 1_500]);
            pause(&mut self.caller.rng, 0, pause_max_ms).await;
            let all = self.partitions();
            let partition = self.caller.rng.pick(&all);
            if self.caller.rng.percent(5) {
                self.heartbeat().await;
            }
            Box::pin(self.step(partition, true)).await;
        }
    }

    /// Accepts records until the group has no lag.
    pub(super) async fn drain(mut self) {
        self.heartbeat().await;
        while !Box::pin(self.is_drained()).await {
            for partition in self.partitions() {
                Box::pin(self.step(partition, false)).await;
            }
            pause(&mut self.caller.rng, 1, 20).await;
        }
    }

    fn partitions(&self) -> Vec<Partition> {
        let jobs = self.caller.shared.jobs.borrow();
        let names = jobs.topics.keys().copied();
        names.flat_map(topics::partitions).collect()
    }

    fn topic_id(&self, partition: Partition) -> TopicId {
        self.caller.shared.jobs.borrow().topics[partition.0]
    }

    fn partition(&self, topic: TopicId, index: i32) -> Partition {
        let mut all = self.partitions().into_iter();
        let found = all.find(|it| self.topic_id(*it) == topic && it.1 == index);
        found.expect("a response has only requested partitions")
    }

    /// Joins the group. A worker ignores its assignment, as brokers allow.
    async fn heartbeat(&mut self) {
        let topics: BTreeSet<String> = self.partitions().iter().map(|it| it.0.to_owned()).collect();
        let request = share_group_heartbeat::Request {
            group_id: name(GROUP),
            member_id: self.member.clone(),
            subscribed_topic_names: Some(topics.into_iter().collect()),
            ..Default::default()
        };
        let call = (self.caller).call(Target::Group(GROUP), (&request, i16::MAX), |it| {
            it.error_code
        });
        if let Err(code) = Box::pin(call).await {
            self.check("ShareGroupHeartbeat", code);
        }
    }

    async fn is_drained(&mut self) -> bool {
        let groups = vec![describe_share_group_offsets::Group {
            group_id: name(GROUP),
            topics: None,
        }];
        let request = describe_share_group_offsets::Request { groups };
        self.caller.forget(Target::Group(GROUP));
        let response = self
            .caller
            .call_once(Target::Group(GROUP), &request, i16::MAX)
            .await;
        let groups = response.map(|it| it.groups).unwrap_or_default();
        let partitions = groups
            .iter()
            .flat_map(|it| &it.topics)
            .flat_map(|it| &it.partitions);
        partitions
            .filter(|it| it.error_code == 0 && it.lag == 0)
            .count()
            == self.partitions().len()
    }

    /// Sends one request to a partition's leader. A session is kept only if that succeeds.
    async fn step(&mut self, partition: Partition, may_misbehave: bool) {
        let target = Target::Leader(partition);
        let Some(node) = Box::pin(self.caller.find(target)).await else {
            return;
        };
        let mut session = self.sessions.remove(&node).unwrap_or_default();
        let is_careless = may_misbehave && session.held.values().all(|it| *it < CARELESS_COUNT_MAX);
        if is_careless && self.caller.rng.percent(4) {
            return drop(self.caller.abandon(target));
        }
        let is_separate = !session.held.is_empty() && self.caller.rng.percent(40);
        let kinds: &[i8] = match (is_careless, is_separate) {
            (true, true) => &[ACCEPT, ACCEPT, REJECT, RELEASE, RENEW],
            (true, false) => &[ACCEPT, ACCEPT, REJECT, RELEASE],
            (false, _) => &[ACCEPT],
        };
        let held = std::mem::take(&mut session.held).into_iter();
        let acks: Acks = held
            .map(|(job, count)| (job, (self.caller.rng.pick(kinds), count)))
            .collect();
        let finished = acks.iter().filter(|it| matches!(it.1.0, ACCEPT | REJECT));
        (self.caller.shared.jobs.borrow_mut().settled).extend(finished.map(|it| *it.0));
        let kept = if is_separate {
            Box::pin(self.acknowledge(node, &mut session, &acks)).await
        } else {
            Box::pin(self.fetch((node, partition), &mut session, &acks)).await
        };
        if kept.is_some() {
            session.epoch += 1;
            self.sessions.insert(node, session);
        } else {
            self.caller.forget(target);
        }
    }

    async fn acknowledge(&mut self, node: i32, session: &mut Session, acks: &Acks) -> Option<()> {
        let is_renew_ack = acks.values().any(|it| it.0 == RENEW);
        let closes = !is_renew_ack && self.caller.rng.percent(10);
        let request = share_acknowledge::Request {
            group_id: Some(name(GROUP)),
            member_id: Some(self.member.clone()),
            share_session_epoch: if closes { EPOCH_CLOSE } else { session.epoch },
            is_renew_ack,
            topics: self.topics(None, acks),
        };
        let is_second = self.caller.rng.percent(50);
        let caller = if is_second {
            &mut self.other
        } else {
            &mut self.caller
        };
        let response = caller
            .call_once(Target::Node(node), &request, i16::MAX)
            .await
            .ok()?;
        self.check("ShareAcknowledge", response.error_code)?;
        for topic in response.responses {
            for it in topic.partitions {
                let partition = self.partition(topic.topic_id, it.partition_index);
                self.confirm(session, (partition, it.error_code), acks);
            }
        }
        (!closes).then_some(())
    }

    async fn fetch(
        &mut self,
        (node, partition): (i32, Partition),
        session: &mut Session,
        acks: &Acks,
    ) -> Option<()> {
        let (sent, topics) = (runtime::now(), self.topics(Some(partition), acks));
        session.added.entry(partition).or_insert(sent);
        let rng = &mut self.caller.rng;
        let max_records = rng.pick(&[1, 3, 500]);
        let request = share_fetch::Request {
            group_id: Some(name(GROUP)),
            member_id: Some(self.member.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: rng.pick(&[0, 20, 200]),
            min_bytes: 1,
            max_bytes: rng.pick(&[1, 500, 100_000]),
            max_records,
            batch_size: max_records,
            share_acquire_mode: rng.pick(&[0, 1]),
            topics,
            ..Default::default()
        };
        let version_max = rng.pick(&[1, 2]);
        let response = self
            .caller
            .call_once(Target::Node(node), &request, version_max);
        let response = response.await.ok()?;
        self.check("ShareFetch", response.error_code)?;
        for topic in response.responses {
            for it in topic.partitions {
                let partition = self.partition(topic.topic_id, it.partition_index);
                self.confirm(session, (partition, it.acknowledge_error_code), acks);
                if self
                    .check("a partition of ShareFetch", it.error_code)
                    .is_none()
                {
                    self.caller.forget(Target::Leader(partition));
                } else if let Err(what) = self.receive(session, (partition, sent), &it) {
                    (self.caller).violation(&format!("{partition:?} on node {node}: {what}"));
                }
            }
        }
        Some(())
    }

    fn topics(&self, added: Option<Partition>, acks: &Acks) -> Vec<share_acknowledge::Topic> {
        let mut all: BTreeMap<Partition, Vec<AcknowledgementBatch>> = BTreeMap::new();
        all.extend(added.map(|it| (it, Vec::new())));
        for (&(partition, offset), &(kind, _)) in acks {
            all.entry(partition)
                .or_default()
                .push(AcknowledgementBatch {
                    first_offset: offset,
                    last_offset: offset,
                    acknowledge_types: vec![kind],
                });
        }
        let mut by_topic: BTreeMap<TopicId, Vec<share_acknowledge::Partition>> = BTreeMap::new();
        for (partition, acknowledgement_batches) in all {
            let partitions = by_topic.entry(self.topic_id(partition)).or_default();
            partitions.push(share_acknowledge::Partition {
                partition_index: partition.1,
                acknowledgement_batches,
            });
        }
        let topic = |(topic_id, partitions)| share_acknowledge::Topic {
            topic_id,
            partitions,
        };
        by_topic.into_iter().map(topic).collect()
    }

    /// Notes the outcome of a partition's acknowledgements.
    fn confirm(&self, session: &mut Session, (partition, code): (Partition, i16), acks: &Acks) {
        // A lock may have expired, and a new window may end below the record.
        let is_late =
            [ErrorCode::InvalidRecordState, ErrorCode::InvalidRequest].map(ErrorCode::code);
        if is_late.contains(&code) || self.check("an acknowledgement", code).is_none() {
            return;
        }
        let mut jobs = self.caller.shared.jobs.borrow_mut();
        for (&job, &(kind, count)) in acks.iter().filter(|it| it.0.0 == partition) {
            match kind {
                RENEW => _ = session.held.insert(job, count),
                RELEASE => jobs.rule_out(job, count, runtime::now()),
                _ => jobs.rule_out(job, i16::MAX, runtime::now()),
            }
        }
    }

    /// Checks the records of a fetch that was sent at `sent`.
    fn receive(
        &self,
        session: &mut Session,
        (partition, sent): (Partition, Monotonic),
        response: &share_fetch::PartitionResponse,
    ) -> Result<(), String> {
        let (shared, mut numbers) = (&self.caller.shared, BTreeMap::new());
        for batch in Batches::new(&response.records) {
            let batch = batch.map_err(|error| error.to_string())?;
            batch.check_crc().map_err(|error| error.to_string())?;
            for record in Records::new(batch.header(), batch.body()) {
                let record = record.map_err(|error| error.to_string())?;
                let value = record.value.and_then(|it| it.try_into().ok());
                numbers.insert(record.offset.get(), value.map(RecordNumber::from_be_bytes));
            }
        }
        let faults = shared.faults.borrow();
        let may_be_deposed =
            [Cause::Failure, Cause::Outage, Cause::Move].map(|it| faults.was_active(it, sent));
        let added = session.added.get(&partition).copied().unwrap_or(sent);
        let known_since = if may_be_deposed.contains(&true) {
            added
        } else {
            sent
        };
        for range in &response.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                // Each batch has one record, so there are no gaps inside a batch.
                let number = numbers.get(&offset).copied().flatten();
                let number = number
                    .ok_or_else(|| format!("offset {offset} is acquired without its record"))?;
                let (job, count) = ((partition, offset), range.delivery_count);
                shared.ledger.borrow_mut().see(number, job, true)?;
                shared
                    .jobs
                    .borrow()
                    .check_delivery(job, count, known_since)?;
                session.held.insert(job, count);
            }
        }
        Ok(())
    }

    /// Returns `None` for an error, which is a violation unless it is retriable.
    fn check(&self, what: &str, code: i16) -> Option<()> {
        if code != 0 && !ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable) {
            self.caller
                .violation(&format!("{what} failed: {}", error_name(code)));
        }
        (code == 0).then_some(())
    }
}
