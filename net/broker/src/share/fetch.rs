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

use runtime::{Queue, race};
use server::{DeferredReply, Refusal, Reply, Request, Reservation, ResponseBudget, Session};
use share::{AcquireMode, Delivery, Want};
use types::{ByteCount, ErrorCode, TopicPartition};
use wire::Message as _;
use wire::api::ApiKey;
use wire::messages::share_acknowledge::{self, EPOCH_OPEN};
use wire::messages::share_fetch::{
    AcquiredRecords, BATCH_OPTIMIZED, PartitionResponse, RECORD_LIMIT, Request as Body, Response,
    TopicResponse,
};
use wire::messages::topic::{TopicRef, by_topic};

use super::acknowledge::{Applied, begin, check_partition, hint, lock_duration_ms};
use super::buffer::READ_SIZE;
use super::readers::Waiter;
use super::service::Shares;
use super::sessions::{Stepped, WirePartition};
use super::visit::{Records, Round, visit_all};
use crate::api::{
    Access, ByOwner, HandlerResult, LeaderHints, Meter, Rejections, RequestContext, affinity,
    decode, on, op, outcome, respond, throttle_ms,
};
use crate::fetch::{Deadline, RESPONSE_SIZE_MAX, is_unknown};
use crate::partition::Wants;
use crate::shard::Awaited;

/// The pause between two rounds while a partition has records that the fetch has not taken, as when
/// they are fewer than `min_bytes`.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The memory reserved per partition for planning and encoding.
const PARTITION_WORK_SIZE: usize = 256;

/// A fetch may take this fraction of what a quota allows at once, which is one second of it. Members
/// share the quota, and a long throttle would outlast their locks (F9).
const QUOTA_PARTS: u64 = 2;

/// The partitions that have records or an error.
type Results = BTreeMap<WirePartition, Result<Records, ErrorCode>>;

fn record_size(results: &Results) -> ByteCount {
    let size: usize = results.values().flatten().map(|it| it.bytes.len()).sum();
    ByteCount::from(size)
}

/// A fetch after its first stage.
struct Fetch {
    shares: Rc<Shares>,
    connection: Rc<Session>,
    access: Access,
    meter: Meter,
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
    let acks = share_acknowledge::Request {
        group_id: body.group_id,
        member_id: body.member_id,
        share_session_epoch: epoch,
        is_renew_ack: body.is_renew_ack,
        topics: body.topics,
    };
    let topics = body.forgotten_topics_data.iter();
    let forgotten = topics.flat_map(|it| it.partitions.iter().map(|&index| (it.topic_id, index)));
    let forgotten = forgotten.collect();
    let (session, applied) = match begin(context, shares, acks, Some(forgotten)).await {
        Ok(begun) => begun,
        Err(code) => return refuse(code),
    };
    let [wait_ms, size_min, size_max, records_max] = limits.map(|it| it.max(0).unsigned_abs());
    let allowed = context.meter.fetch_size_max();
    let allowed = allowed.map_or(u64::MAX, |it| it.0 / QUOTA_PARTS);
    let size_max = ByteCount(allowed.min(size_max.into())).min(RESPONSE_SIZE_MAX);
    let wait = Duration::from_millis(wait_ms.into());
    let fetch = Fetch {
        shares: Rc::clone(shares),
        connection: Rc::clone(context.session),
        access: context.access.clone(),
        meter: context.meter.clone(),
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
    Ok(Reply::later(fetch.finish(applied, version)))
}

impl Fetch {
    async fn finish(self, applied: Applied, version: i16) -> DeferredReply {
        let acks = applied.codes().await;
        let work = (self.session.partition_count + acks.len()) * PARTITION_WORK_SIZE;
        let _work = self.budget.for_fetch_work(ByteCount::from(work)).await;
        let (results, _memory) = self.gather().await;
        // Only a response without locks is throttled, or its acknowledgements would wait too (F9).
        if record_size(&results) == ByteCount::ZERO && self.records_max > 0 {
            self.meter.throttle(self.meter.debt().await);
        }
        let wait = self.meter.throttle_time().await;
        if results.values().any(Result::is_err) {
            self.report_rejections(&results);
        }
        encode(&self.response(acks, results, wait), version)
    }

    #[cold]
    fn report_rejections(&self, results: &Results) {
        let group = Some(self.session.handle.group.as_str());
        let mut rejections = Rejections::new(&self.shares.shard, ApiKey::ShareFetch, group);
        for (&(topic, partition), result) in results {
            if let Err(error) = result {
                rejections.add(&TopicRef::Id(topic), partition, error.code(), || None);
            }
        }
        rejections.report(&self.connection);
    }

    /// Makes rounds until there are records, a partition fails, or the deadline passes. Also returns
    /// the memory that is reserved for the response.
    async fn gather(&self) -> (Results, Option<Reservation>) {
        let waiter = Waiter::new(&self.shares.shard);
        let (mut first, mut needed, mut is_short) = (None, ByteCount::ZERO, self.size_min > 1);
        loop {
            let optional = self.size_max.max(READ_SIZE);
            let memory = self.budget.for_fetch_response(needed, optional).await;
            // Records cannot be dropped once they are locked, so the members of a quota take turns.
            let turn = self.meter.turn().await;
            let is_over_quota = !self.meter.debt().await.is_zero();
            if !self.may_acquire() {
                return (Results::new(), None);
            }
            let records = if is_over_quota { 0 } else { self.records_max };
            let is_last = self.deadline.has_passed(&self.budget) || records == 0;
            waiter.bell.clear();
            let memory_max = memory.size().max(needed).as_usize();
            let round = Round {
                session: Arc::clone(&self.session.handle),
                waiter: Arc::downgrade(&waiter),
                want: Want {
                    member: Arc::clone(&self.session.handle.member),
                    mode: self.mode,
                    records,
                    bytes: self.size_max.as_usize().min(memory_max),
                    is_empty: true,
                },
                memory: memory_max,
                needs_memory: 0,
                measured: (is_short && !is_last).then_some(0),
                should_retry: false,
            };
            let (round, results) = self.run(round, first).await;
            if let Some(_turn) = turn {
                self.meter.fetched_on_credit(record_size(&results)).await;
            }
            let Some(round) = round.filter(|it| it.want.is_empty) else {
                return (results, Some(memory));
            };
            // An error ends the wait, but must not keep back the records of other partitions.
            let is_urgent = |it: &Result<Records, _>| !matches!(it, Err(code) if is_unknown(*code));
            let has_failed = results.values().any(is_urgent);
            if round.needs_memory > 0 {
                needed = ByteCount::from(round.needs_memory);
                continue;
            } else if (round.measured).is_some_and(|size| has_failed || size >= self.size_min) {
                is_short = false;
                continue;
            } else if is_last || has_failed {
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
        let (handle, count) = (&self.session.handle, self.session.partition_count);
        let group = on::Group(handle.group.as_str());
        (self.records_max > 0 || self.session.has_added)
            && !(count == 0 || handle.is_ended() || self.connection.has_expired())
            && !self.shares.shard.is_stopping()
            && self.access.authorize(op::Read, group).is_ok()
    }

    /// Visits one shard after another, beginning at `first`, or else at a different partition in each
    /// fetch (F4). The round is lost if a shard has stopped.
    async fn run(
        &self,
        mut round: Round,
        first: Option<TopicPartition>,
    ) -> (Option<Round>, Results) {
        let (shard, mut results) = (&self.shares.shard, Results::new());
        let mut valid = Vec::with_capacity(self.session.partition_count);
        for (partition, added) in self.session.partitions() {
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
            // The other shards had nothing before the wake-up, so visiting them only delays records.
            let is_enough = first.is_some() && !round.want.is_empty && self.size_min <= 1;
            if (round.is_full() || is_enough) && !self.session.has_added {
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
        // There is no `await` between this and the first poll of `park`, so no wake-up can come first.
        if !waiter.bell.park(Wants::Wakeup) {
            return None;
        }
        let shard = &self.shares.shard;
        let ended = race(self.deadline.passed(&self.budget), shard.stopping());
        let waiting = race(shard.parked.park(waiter.number, Awaited::default()), ended);
        if is_brief {
            let _elapsed = runtime::timeout(RETRY_INTERVAL, waiting).await;
        } else {
            waiting.await;
        }
        waiter.woken_by().take()
    }

    /// Only the first response of a session lists the partitions that have nothing to report.
    fn response(
        &self,
        acks: Vec<(WirePartition, ErrorCode)>,
        results: Results,
        wait: Duration,
    ) -> Response {
        let mut all: BTreeMap<WirePartition, PartitionResponse> = BTreeMap::new();
        if self.epoch == EPOCH_OPEN {
            let partitions = self.session.partitions().into_iter();
            all.extend(partitions.map(|it| (it.0, PartitionResponse::default())));
        }
        for (partition, code) in acks {
            all.entry(partition).or_default().acknowledge_error_code = code.code();
        }
        for (partition, result) in results {
            let entry = all.entry(partition).or_default();
            entry.error_code = result.as_ref().err().map_or(0, |code| code.code());
            let records = result.unwrap_or_default();
            entry.acquired_records = records.deliveries.iter().map(acquired).collect();
            entry.records = records.bytes.into();
        }
        let shard = &self.shares.shard;
        let image = shard.image();
        let mut leaders = LeaderHints::new(shard, &image);
        let partitions = all.into_iter().map(|(id, mut it)| {
            let codes = [it.error_code, it.acknowledge_error_code];
            (it.partition_index, it.current_leader) = (id.1, hint(&mut leaders, id, &codes));
            (id.0, it)
        });
        let responses = by_topic(partitions, |topic_id, partitions| TopicResponse {
            topic_id,
            partitions,
        });
        Response {
            throttle_time_ms: throttle_ms(wait),
            acquisition_lock_timeout_ms: lock_duration_ms(shard, &self.session.handle.group),
            responses,
            node_endpoints: leaders.endpoints(shard, &self.connection),
            ..Default::default()
        }
    }
}

fn acquired(delivery: &Delivery) -> AcquiredRecords {
    AcquiredRecords {
        first_offset: delivery.offsets.start.get(),
        last_offset: delivery.offsets.end.get() - 1,
        delivery_count: delivery.count.into(),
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
