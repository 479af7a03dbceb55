//! ShareFetch (78): waits for the acknowledgements, and then visits the partitions' shards until
//! one has records.
//!
//! ```text
//! session ─► acknowledgements stored ─► memory ─► round ──► records, error or timeout? ─► response
//!                                         ▲                        │ no
//!                                         └── wait for a wake-up ◄─┘
//! ```

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{Either, Queue, oneshot, race};
use server::{DeferredReply, Refusal, Reply, Request, Reservation, ResponseBudget, Session};
use share::{AcquireMode, Delivery, Want};
use types::{ByteCount, ErrorCode, TopicPartition};
use wire::Message as _;
use wire::messages::share_acknowledge::{self, EPOCH_OPEN};
use wire::messages::share_fetch::{
    AcquiredRecords, BATCH_OPTIMIZED, PartitionResponse, RECORD_LIMIT, Request as Body, Response,
    TopicResponse,
};

use super::acknowledge::{begin, by_topic, check_partition, hint, lock_duration_ms};
use super::buffer::READ_SIZE;
use super::readers::Waiter;
use super::service::Shares;
use super::sessions::{Stepped, WirePartition};
use super::visit::{Records, Round, visit_all};
use crate::api::{
    Access, ByOwner, HandlerResult, LeaderHints, RequestContext, affinity, decode, on, op, outcome,
    respond, throttle_ms,
};
use crate::fetch::{Deadline, RESPONSE_SIZE_MAX, is_unknown};
use crate::partition::{Bell, Wants};

/// The pause between two rounds while a partition has records that the fetch has not taken, as when
/// they are fewer than `min_bytes`.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The memory reserved per partition for planning and encoding.
const PARTITION_WORK_SIZE: usize = 256;

/// The partitions that have records or an error.
type Results = BTreeMap<WirePartition, Result<Records, ErrorCode>>;

/// A fetch after its first stage.
struct Fetch {
    shares: Rc<Shares>,
    connection: Rc<Session>,
    access: Access,
    budget: ResponseBudget,
    session: Stepped,
    epoch: i32,
    deadline: Deadline,
    mode: AcquireMode,
    records_max: u32,
    size_min: usize,
    size_max: ByteCount,
}

/// Handles ShareFetch.
pub(crate) async fn share_fetch(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    request: &Request,
) -> HandlerResult {
    let (body, version): (Body, _) = (decode(request)?, request.version);
    let refuse = |code: ErrorCode| {
        let response = Response {
            error_code: code.code(),
            ..Default::default()
        };
        respond(&response, version, outcome([code.code()]))
    };
    let limits = [
        body.max_wait_ms,
        body.min_bytes,
        body.max_bytes,
        body.max_records,
    ];
    let mode = match body.share_acquire_mode {
        _ if body.is_renew_ack && limits != [0; 4] => return refuse(ErrorCode::InvalidRequest),
        BATCH_OPTIMIZED => AcquireMode::BatchOptimized,
        RECORD_LIMIT => AcquireMode::RecordLimit,
        _ => return refuse(ErrorCode::InvalidRequest),
    };
    let epoch = body.share_session_epoch;
    let (acks, forgotten) = first_stage(body);
    let (session, applied) = match begin(context, shares, acks, Some(forgotten)).await {
        Ok(begun) => begun,
        Err(code) => return refuse(code),
    };
    let [wait_ms, size_min, size_max, records_max] = limits.map(|it| it.max(0).unsigned_abs());
    let meter = context.meter.clone();
    let allowed = meter.fetch_size_max().unwrap_or(RESPONSE_SIZE_MAX);
    let size_max = ByteCount(size_max.into())
        .min(allowed)
        .min(RESPONSE_SIZE_MAX);
    let wait = Duration::from_millis(wait_ms.into());
    let fetch = Fetch {
        shares: Rc::clone(shares),
        connection: Rc::clone(context.session),
        access: context.access.clone(),
        budget: request.budget.clone(),
        session,
        epoch,
        deadline: Deadline::of(request.received, wait, context.session),
        mode,
        // As in Kafka, a fetch that asks for no bytes does not even get a first batch.
        records_max: if limits[2] > 0 { records_max } else { 0 },
        size_min: ByteCount(size_min.into()).min(size_max).as_usize(),
        size_max,
    };
    Ok(Reply::later(async move {
        let acks = applied.codes().await;
        let work = (fetch.session.partitions.len() + acks.len()) * PARTITION_WORK_SIZE;
        let _work = fetch.budget.for_fetch_work(ByteCount::from(work)).await;
        let (results, _memory) = fetch.gather().await;
        let size: usize = results.values().flatten().map(|it| it.bytes.len()).sum();
        // A throttled response keeps its records, since they are locked (F9).
        let wait = meter.fetched(ByteCount::from(size)).await;
        let wait = wait.max(meter.time().await);
        encode(&fetch.response(acks, results, wait), version)
    }))
}

/// Returns the part of a fetch that is like ShareAcknowledge, and the partitions that it forgets.
fn first_stage(body: Body) -> (share_acknowledge::Request, Vec<WirePartition>) {
    let forgotten = body.forgotten_topics_data.iter();
    let forgotten =
        forgotten.flat_map(|it| it.partitions.iter().map(|&index| (it.topic_id, index)));
    let forgotten = forgotten.collect();
    let acks = share_acknowledge::Request {
        group_id: body.group_id,
        member_id: body.member_id,
        share_session_epoch: body.share_session_epoch,
        is_renew_ack: body.is_renew_ack,
        topics: body.topics,
    };
    (acks, forgotten)
}

impl Fetch {
    /// Makes rounds until there are records, a partition fails, or the deadline passes. Also returns
    /// the memory that is reserved for the response.
    async fn gather(&self) -> (Results, Option<Reservation>) {
        let shard = &self.shares.shard;
        let waiter = Arc::new(Waiter {
            shard: shard.id(),
            number: self.shares.fetch_count.get(),
            bell: Bell::default(),
        });
        self.shares.fetch_count.update(|count| count + 1);
        let (mut first, mut needed, mut is_short) = (None, ByteCount::ZERO, self.size_min > 1);
        loop {
            let optional = self.size_max.max(READ_SIZE);
            let memory = self.budget.for_fetch_response(needed, optional).await;
            if !self.may_acquire() {
                return (Results::new(), None);
            }
            let is_last = self.deadline.has_passed(&self.budget) || self.records_max == 0;
            waiter.bell.clear();
            let round = self.new_round(&waiter, memory.size().max(needed), is_short && !is_last);
            let (round, results) = self.run(round, first).await;
            let is_urgent = |it: &Result<Records, _>| !matches!(it, Err(code) if is_unknown(*code));
            let Some(round) = round.filter(|_| !results.values().any(is_urgent)) else {
                return (results, Some(memory));
            };
            if round.needs_memory > 0 {
                needed = ByteCount::from(round.needs_memory);
                continue;
            } else if round.measured.is_some_and(|size| size >= self.size_min) {
                is_short = false;
                continue;
            } else if is_last {
                return (results, None);
            }
            drop(memory);
            first = self.wait(&waiter, round.should_retry).await;
            if first.is_none() && !round.should_retry && self.deadline.has_passed(&self.budget) {
                return (results, None);
            }
            (needed, is_short) = (ByteCount::ZERO, self.size_min > 1);
        }
    }

    /// The client chooses how long it waits, and may have lost its permission meanwhile.
    fn may_acquire(&self) -> bool {
        let Stepped {
            handle, partitions, ..
        } = &self.session;
        let group = on::Group(handle.group.as_str());
        (self.records_max > 0 || self.session.has_added)
            && !(partitions.is_empty() || handle.is_ended() || self.connection.has_expired())
            && !self.shares.shard.is_stopping()
            && self.access.authorize(op::Read, group).is_ok()
    }

    fn new_round(&self, waiter: &Arc<Waiter>, memory: ByteCount, measures: bool) -> Round {
        Round {
            session: Arc::clone(&self.session.handle),
            waiter: Arc::downgrade(waiter),
            want: Want {
                member: Arc::clone(&self.session.handle.member),
                mode: self.mode,
                records: self.records_max,
                bytes: self.size_max.min(memory).as_usize(),
                is_empty: true,
            },
            memory: memory.as_usize(),
            needs_memory: 0,
            measured: measures.then_some(0),
            should_retry: false,
        }
    }

    /// Visits one shard after another, beginning at `first`, or else at a different partition in each
    /// fetch (F4). The round is lost if a shard has stopped.
    async fn run(
        &self,
        mut round: Round,
        first: Option<TopicPartition>,
    ) -> (Option<Round>, Results) {
        let (shard, mut results) = (&self.shares.shard, Results::new());
        let mut valid = Vec::with_capacity(self.session.partitions.len());
        for (&partition, &added) in self.session.partitions.iter() {
            match check_partition(&self.access, shard, partition) {
                Ok(id) => valid.push((id, added)),
                Err(code) => results.extend([(partition, Err(code))]),
            }
        }
        // Acknowledgements use epochs too, so the epoch itself could skip some partitions for good.
        let turn = (self.epoch.unsigned_abs().wrapping_mul(0x9e37_79b9) >> 8) as usize;
        let start = valid.iter().position(|it| Some(it.0) == first);
        let start = start.unwrap_or_else(|| turn % valid.len().max(1));
        valid.rotate_left(start);
        let mut by_owner = ByOwner::new();
        for (slot, partition) in valid.into_iter().enumerate() {
            by_owner.push(shard.router.owner(partition.0), slot, partition);
        }
        let owners = by_owner.groups().iter().map(|it| it.owner);
        affinity::record_request(shard, &self.connection, owners);
        for group in by_owner.into_groups() {
            if round.is_full() && !self.session.has_added {
                break;
            }
            let partitions = group.parts;
            let work = move |_, it| visit_all(it, round, partitions);
            let pending = (self.shares.sharded).run_on(group.owner, Queue::Latency, work);
            let Ok((returned, found)) = pending.await.await else {
                return (None, results);
            };
            round = returned;
            let found = found.into_iter();
            results.extend(found.map(|(id, it)| ((id.topic, id.partition.get()), it)));
        }
        (Some(round), results)
    }

    /// Waits for a wake-up or the deadline. Returns the partition that has woken the fetch, if known.
    async fn wait(&self, waiter: &Waiter, is_brief: bool) -> Option<TopicPartition> {
        // There is no `await` between this and the insertion, so no wake-up can come first.
        if !waiter.bell.park(Wants::Wakeup) {
            return None;
        }
        let (sender, woken) = oneshot();
        (self.shares.parked.borrow_mut()).insert(waiter.number, sender);
        let _parked = Parked(&self.shares, waiter.number);
        let ended = race(
            self.deadline.passed(&self.budget),
            self.shares.shard.stopping(),
        );
        let waiting = race(woken, ended);
        let event = if is_brief {
            runtime::timeout(RETRY_INTERVAL, waiting).await.ok()?
        } else {
            waiting.await
        };
        match event {
            Either::Left(partition) => partition.ok(),
            Either::Right(_) => None,
        }
    }

    /// Only the first response of a session lists the partitions that have nothing to report.
    fn response(
        &self,
        acks: Vec<(WirePartition, ErrorCode)>,
        results: Results,
        wait: Duration,
    ) -> Response {
        let mut all: BTreeMap<WirePartition, Entry> = BTreeMap::new();
        if self.epoch == EPOCH_OPEN {
            all.extend((self.session.partitions.keys()).map(|&it| (it, Entry::default())));
        }
        for (partition, code) in acks {
            all.entry(partition).or_default().acknowledged = Some(code);
        }
        for (partition, result) in results {
            all.entry(partition).or_default().fetched = Some(result);
        }
        let shard = &self.shares.shard;
        let image = shard.image();
        let mut leaders = LeaderHints::new(shard, &image);
        let partitions = all.into_iter();
        let partitions = partitions.map(|(id, entry)| (id.0, entry.on_wire(id, &mut leaders)));
        let topics = by_topic(partitions).into_iter();
        let topics = topics.map(|(topic_id, partitions)| TopicResponse {
            topic_id,
            partitions,
        });
        Response {
            throttle_time_ms: throttle_ms(wait),
            acquisition_lock_timeout_ms: lock_duration_ms(shard, &self.session.handle.group),
            responses: topics.collect(),
            node_endpoints: leaders.endpoints(shard, &self.connection),
            ..Default::default()
        }
    }
}

/// Removes a fetch from the parked ones, even if its connection is aborted.
struct Parked<'a>(&'a Shares, u64);

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.0.parked.borrow_mut().remove(&self.1);
    }
}

/// What a response says about one partition.
#[derive(Default)]
struct Entry {
    acknowledged: Option<ErrorCode>,
    fetched: Option<Result<Records, ErrorCode>>,
}

impl Entry {
    fn on_wire(self, partition: WirePartition, leaders: &mut LeaderHints<'_>) -> PartitionResponse {
        let acknowledged = self.acknowledged.unwrap_or(ErrorCode::None);
        let (records, fetched) = match self.fetched {
            Some(Ok(records)) => (records, ErrorCode::None),
            Some(Err(code)) => (Records::default(), code),
            None => (Records::default(), ErrorCode::None),
        };
        let acquired = |it: &Delivery| AcquiredRecords {
            first_offset: it.offsets.start.get(),
            last_offset: it.offsets.end.get() - 1,
            delivery_count: it.count.into(),
        };
        PartitionResponse {
            partition_index: partition.1,
            error_code: fetched.code(),
            acknowledge_error_code: acknowledged.code(),
            current_leader: hint(leaders, partition, [fetched, acknowledged]),
            acquired_records: records.deliveries.iter().map(acquired).collect(),
            records: records.bytes.into(),
            ..Default::default()
        }
    }
}

/// Encodes a response without copying its records again.
fn encode(response: &Response, version: i16) -> DeferredReply {
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let result = outcome(partitions.flat_map(|it| [it.error_code, it.acknowledge_error_code]));
    match response.encode_response(version) {
        Ok(body) => DeferredReply::Response(server::Response::from(body).with_outcome(result)),
        Err(_) => DeferredReply::Close(Refusal::NoResponse(ErrorCode::UnknownServerError)),
    }
}
