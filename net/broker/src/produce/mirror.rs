//! MirrorAppend (20000): stores another cluster's batches in mirror topics.
//!
//! Like Produce, it has two stages. The handler returns once the owning shards have appended the
//! batches, which orders them before the connection's next request and frees the frame. The reply
//! then waits until they are committed, and raises the log start offsets.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{Damaged, Malformed, Unmirrorable};
use runtime::Queue;
use server::{Reply, Request};
use storage::{AppendError, ReadError};
use types::{
    ByteCount, ErrorCode, LeaderEpoch, Monotonic, Offset, OffsetRange, TopicId, TopicPartition,
};
use wire::messages::mirror_append::{self as message, ANY_END, PartitionResult};

use super::acknowledge::{acknowledge, missing};
use super::error::append_code;
use super::handler::{DISK_WAIT_MIN, FEW_PARTITIONS};
use super::pending::{OWNER_GRACE, until};
use crate::api::{
    Budget, ByOwner, HandlerResult, RequestContext, affinity, check_leader, decode, error_text,
    find_partition, on, op, outcome, partition_error_code, respond_later, throttle_ms,
};
use crate::partition::{
    Acks, AppendRejection, AppendedBatch, GaveUp, Isolation, MirrorRejection, PartitionError,
    PartitionOp, PartitionOpResult,
};
use crate::shard::{Shard, execute_each};

/// The memory for one topic or partition of a request until its response is built.
const ENTRY_WORK_SIZE: usize = 512;

/// The number of log start offsets that a shard raises at a time for one request. Each takes a
/// sync, which they share.
const DELETIONS_MAX: usize = 64;

/// The request for one partition.
struct Part {
    id: TopicPartition,
    leader_epoch: LeaderEpoch,
    /// `None` appends nothing, and asks for the offsets.
    expected_end: Option<Offset>,
    log_start: Option<Offset>,
    records: Bytes,
    /// Zero unless the copier has caught up.
    fresh_for: Duration,
}

/// A partition between the two stages.
#[derive(Clone, Copy)]
struct Stored {
    id: TopicPartition,
    /// Ends where the log did after the append.
    batch: AppendedBatch,
    log_start: Option<Offset>,
    is_mirror: bool,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The code needs no message.
    #[error("{}", .0.name())]
    Code(ErrorCode),
    #[error(transparent)]
    Rejected(#[from] MirrorRejection),
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

/// Handles MirrorAppend.
pub(crate) async fn mirror_append(context: &RequestContext<'_>, request: Request) -> HandlerResult {
    let (shard, size) = (Rc::clone(context.shard), ByteCount::of(&request.body));
    // The request is decoded twice, so that the result is not held during the wait for memory.
    let entries = entry_count(&decode(&request)?);
    let work_size = ByteCount::from(entries * ENTRY_WORK_SIZE);
    let work = if entries > FEW_PARTITIONS && work_size > size {
        Some(request.budget.for_produce(work_size).await)
    } else {
        None
    };
    let body: message::Request = decode(&request)?;
    let timeout = Duration::from_millis(u64::try_from(body.timeout_ms).unwrap_or(0));
    let deadline = request.received.after(timeout.max(DISK_WAIT_MIN));
    let allowed = context.authorize(op::ClusterAction, on::Cluster).map(drop);
    let (mut response, by_owner) = plan(context, allowed, body);
    let owners = by_owner.groups().iter().map(|group| group.owner);
    affinity::record_request(&shard, context.session, owners);
    let mut started = Vec::new();
    for group in by_owner.into_groups() {
        let append = move |shard| append_each(shard, group.parts, deadline);
        let pending = on_owner(&shard, group.owner, deadline, append).await;
        started.push((group.owner, group.slots, pending));
    }
    let mut appended = Vec::new();
    for (owner, slots, pending) in started {
        appended.push((owner, slots, pending.await));
    }
    drop(request.body);
    // A shard that has not responded may still hold the records.
    if appended.iter().all(|(.., stored)| stored.is_ok()) {
        let kept = work.as_ref().map_or(work_size, |_| ByteCount::ZERO);
        request.budget.release_frame(kept);
    }
    let (meter, version) = (context.meter.clone(), request.version);
    Ok(Reply::later(async move {
        let _work = work;
        let mut started = Vec::new();
        for (owner, slots, stored) in appended {
            let stored = stored.unwrap_or_else(|code| fail_all(&slots, code));
            let finish = move |shard| finish_each(shard, stored, deadline);
            started.push((slots, on_owner(&shard, owner, deadline, finish).await));
        }
        let topics = response.topics.iter_mut();
        let mut results: Vec<_> = topics.flat_map(|it| &mut it.partitions).collect();
        let mut texts = Budget::for_error_messages();
        for (slots, pending) in started {
            let finished = pending.await.unwrap_or_else(|code| fail_all(&slots, code));
            for (slot, finished) in slots.into_iter().zip(finished) {
                fill(results[slot], finished, &mut texts);
            }
        }
        let codes = outcome(results.iter().map(|it| it.error_code));
        response.throttle_time_ms = throttle_ms(meter.throttle_time().await);
        respond_later(&response, version, codes)
    }))
}

fn entry_count(body: &message::Request) -> usize {
    body.topics.iter().map(|it| 1 + it.partitions.len()).sum()
}

/// Groups the partitions by their owning shard, and sets the error codes of invalid ones.
fn plan(
    context: &RequestContext<'_>,
    allowed: Result<(), ErrorCode>,
    body: message::Request,
) -> (message::Response, ByOwner<Part>) {
    let (mut response, mut by_owner) = (message::Response::default(), ByOwner::new());
    let mut slot = 0;
    for topic in body.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in topic.partitions {
            let mut result = PartitionResult {
                partition_index: requested.partition_index,
                ..Default::default()
            };
            match allowed.and_then(|()| part_of(context.shard, topic.topic_id, requested)) {
                Ok(part) => by_owner.push(context.shard.router.owner(part.id), slot, part),
                Err(code) => result.error_code = code.code(),
            }
            partitions.push(result);
            slot += 1;
        }
        response.topics.push(message::TopicResult {
            topic_id: topic.topic_id,
            partitions,
        });
    }
    (response, by_owner)
}

fn part_of(
    shard: &Shard,
    topic: TopicId,
    requested: message::Partition,
) -> Result<Part, ErrorCode> {
    let image = shard.image();
    let topic = image.topic(topic).ok_or(ErrorCode::UnknownTopicId)?;
    let (id, entry) = find_partition(topic, requested.partition_index)?;
    check_leader(entry, shard.node(), requested.current_leader_epoch)?;
    let log_start = Offset::new(requested.log_start_offset);
    let expected_end = match requested.expected_end_offset {
        ANY_END if requested.records.is_empty() => None,
        end => Some(Offset::new(end).ok_or(ErrorCode::InvalidRequest)?),
    };
    Ok(Part {
        id,
        leader_epoch: entry.leader_epoch,
        expected_end,
        log_start,
        records: requested.records,
        fresh_for: Duration::from_millis(u64::try_from(requested.fresh_for_ms).unwrap_or(0)),
    })
}

/// Starts `work` on a shard, and returns the wait for its result. That fails if the shard has
/// stopped or is stuck.
async fn on_owner<W, F>(
    shard: &Shard,
    owner: types::ShardId,
    deadline: Monotonic,
    work: W,
) -> impl Future<Output = Result<F::Output, ErrorCode>> + use<W, F>
where
    W: FnOnce(Rc<Shard>) -> F + Send + 'static,
    F: Future<Output: Send> + 'static,
{
    // The second stage may begin after the deadline, with batches that are long committed.
    let deadline = deadline.max(runtime::now()).after(OWNER_GRACE);
    let started = until(deadline, shard.run_on(owner, Queue::Latency, work)).await;
    async move {
        let result = until(deadline, started?).await?;
        result.map_err(|_| ErrorCode::NotLeaderOrFollower)
    }
}

fn fail_all<T>(slots: &[usize], code: ErrorCode) -> Vec<Result<T, Failure>> {
    slots.iter().map(|_| Err(Failure::Code(code))).collect()
}

async fn append_each(
    shard: Rc<Shard>,
    parts: Vec<Part>,
    deadline: Monotonic,
) -> Vec<Result<Stored, Failure>> {
    shard.ready().await;
    let (mut results, mut starts) = (Vec::with_capacity(parts.len()), Vec::new());
    for part in parts {
        let (id, start, is_probe) = (part.id, part.log_start, part.expected_end.is_none());
        let appended = append(&shard, part, deadline).await;
        if lacks_space(&appended) || (is_probe && appended.is_ok()) {
            starts.extend(start.map(|start| (id, start)));
        }
        results.push(appended.map_err(Failure::from));
        runtime::yield_if_due().await;
    }
    free_space(&shard, &starts).await;
    results
}

/// Raises log starts up to the high watermarks, without waiting for a commit. Nothing else frees
/// the disks of a mirror. A failure is not reported, since the copier repeats its request anyway.
async fn free_space(shard: &Rc<Shard>, starts: &[(TopicPartition, Offset)]) {
    for starts in starts.chunks(DELETIONS_MAX) {
        let mut started = Vec::new();
        for &(id, start) in starts {
            let Some(partition) = shard.partition(id) else {
                continue;
            };
            let start = start.min(partition.high_watermark());
            if partition.start_offset() < start {
                let shard = Rc::clone(shard);
                let raised = async move { raise_log_start(&shard, id, start).await };
                started.push(runtime::spawn(Queue::Latency, raised));
            }
        }
        for raised in started {
            let _failed = raised.await;
        }
    }
}

async fn append(shard: &Shard, part: Part, deadline: Monotonic) -> Result<Stored, MirrorRejection> {
    let (id, limit) = (part.id, shard.wait_limit(deadline));
    let partition = shard.partition(id).ok_or_else(|| missing(shard, id))?;
    if partition.is_hung(limit) {
        return Err(partition.write_error(GaveUp::DirectoryHung).into());
    }
    let batch = match part.expected_end {
        Some(end) => {
            let append = pin!(partition.append_mirrored(part.leader_epoch, end, part.records));
            let appended = partition.within(limit, append).await;
            appended.map_err(|why| partition.write_error(why))??
        }
        None => partition.whole_log(part.leader_epoch)?,
    };
    if !part.fresh_for.is_zero() {
        partition.keep_fresh(part.fresh_for);
    }
    Ok(Stored {
        id,
        batch,
        // Only a request that has passed the fence may raise the start above the high watermark.
        log_start: part.expected_end.and(part.log_start),
        is_mirror: partition.is_mirror(),
    })
}

/// Returns whether an append has passed the fence, but this disk or those of the followers may be
/// full.
fn lacks_space(appended: &Result<Stored, MirrorRejection>) -> bool {
    matches!(
        appended,
        Err(MirrorRejection::Append(
            AppendRejection::Storage(AppendError::Full) | AppendRejection::NotEnoughReplicas
        ))
    )
}

/// The log start offset, the log end offset and the last stable offset.
type Offsets = (Offset, Offset, Offset);

async fn finish_each(
    shard: Rc<Shard>,
    mut all: Vec<Result<Stored, Failure>>,
    deadline: Monotonic,
) -> Vec<Result<Offsets, Failure>> {
    for result in &mut all {
        if let Ok(stored) = *result {
            *result = committed(&shard, stored, deadline)
                .await
                .map_err(Failure::from);
        }
        runtime::yield_if_due().await;
    }
    raise_log_starts(&shard, &mut all).await;
    let mut results = Vec::with_capacity(all.len());
    for result in all {
        results.push(match result {
            Ok(stored) => offsets(&shard, stored).await.map_err(Failure::from),
            Err(failure) => Err(failure),
        });
    }
    results
}

async fn committed(
    shard: &Shard,
    stored: Stored,
    deadline: Monotonic,
) -> Result<Stored, MirrorRejection> {
    let acks = Acks::InSyncBy(deadline);
    acknowledge(shard, stored.id, stored.batch, acks, deadline).await?;
    // A promotion is reported only now, so that every copied record is visible by then.
    let result = stored.is_mirror.then_some(stored);
    result.ok_or(MirrorRejection::NotMirror)
}

async fn raise_log_starts(shard: &Rc<Shard>, all: &mut [Result<Stored, Failure>]) {
    let is_behind = |stored: &Stored| {
        let start = stored.log_start?.min(stored.batch.end);
        let known = shard.partition(stored.id)?.start_offset();
        (known < start).then_some((stored.id, start))
    };
    let mut behind = (all.iter_mut())
        .filter_map(|result| Some((is_behind(result.as_ref().ok()?)?, result)))
        .peekable();
    while behind.peek().is_some() {
        let start = |((id, start), result)| {
            let shard = Rc::clone(shard);
            let raised = async move { raise_log_start(&shard, id, start).await };
            (runtime::spawn(Queue::Latency, raised), result)
        };
        let started: Vec<_> = behind.by_ref().take(DELETIONS_MAX).map(start).collect();
        for (raised, result) in started {
            if let Err(error) = raised.await {
                *result = Err(error.into());
            }
        }
    }
}

async fn raise_log_start(
    shard: &Shard,
    id: TopicPartition,
    start: Offset,
) -> Result<(), PartitionError> {
    // The topic may have been promoted during the wait for the commit.
    if let Some(partition) = shard.partition(id).filter(|it| it.is_mirror()) {
        let offsets = OffsetRange {
            start: partition.start_offset(),
            end: start,
        };
        execute(shard, id, PartitionOp::DeleteBelow(Some(start))).await?;
        let reason = || "the source of the mirror has deleted them".to_owned();
        shard.log_deleted(id, offsets, reason);
    }
    Ok(())
}

async fn offsets(shard: &Shard, stored: Stored) -> Result<Offsets, PartitionError> {
    let stable = execute(shard, stored.id, PartitionOp::End(Isolation::ReadCommitted)).await?;
    let PartitionOpResult::Offset { offset, .. } = stable else {
        unreachable!("{stable:?} is not the result for an end");
    };
    let partition = shard.partition(stored.id).ok_or(PartitionError::Gone)?;
    // Another copier may have moved on since.
    let (start, end) = (partition.start_offset(), stored.batch.end);
    Ok((start.min(end), end, offset.min(end)))
}

async fn execute(
    shard: &Shard,
    id: TopicPartition,
    op: PartitionOp,
) -> Result<PartitionOpResult, PartitionError> {
    let mut results = execute_each(shard, &[(id, op)]).await;
    results.pop().expect("one result per operation")
}

fn fill(result: &mut PartitionResult, finished: Result<Offsets, Failure>, texts: &mut Budget) {
    match finished {
        Ok((start, end, last_stable)) => {
            result.log_start_offset = start.get();
            result.log_end_offset = end.get();
            result.last_stable_offset = last_stable.get();
        }
        Err(failure) => {
            if let Failure::Rejected(MirrorRejection::OtherEnd { end, .. }) = failure {
                result.log_end_offset = end.get();
            }
            result.error_code = code_of(&failure).code();
            let has_text = !matches!(failure, Failure::Code(_)) && texts.take();
            result.error_message = has_text.then(|| error_text(&failure));
        }
    }
}

fn code_of(failure: &Failure) -> ErrorCode {
    match failure {
        Failure::Code(code) => *code,
        // Only a new leader lacks a committed offset, and the usual codes would mislead a copier.
        Failure::Partition(
            PartitionError::NotAvailable | PartitionError::BeyondHighWatermark { .. },
        ) => ErrorCode::NotLeaderOrFollower,
        Failure::Partition(PartitionError::Read(
            ReadError::OutOfRange { .. } | ReadError::Corrupt { .. },
        )) => ErrorCode::KafkaStorageError,
        Failure::Partition(error) => partition_error_code(error),
        Failure::Rejected(rejection) => match rejection {
            MirrorRejection::NotMirror => ErrorCode::PolicyViolation,
            MirrorRejection::OtherEnd { .. } => ErrorCode::OffsetOutOfRange,
            MirrorRejection::Invalid(Unmirrorable::Damaged(
                Damaged::Checksum(_) | Damaged::Malformed(Malformed::LengthTooSmall { .. }),
            )) => ErrorCode::CorruptMessage,
            MirrorRejection::Invalid(Unmirrorable::DecompressedTooLarge { .. }) => {
                ErrorCode::MessageTooLarge
            }
            MirrorRejection::Invalid(_)
            | MirrorRejection::Refused(_)
            | MirrorRejection::TooManyTransactions => ErrorCode::InvalidRecord,
            MirrorRejection::Append(rejection) => append_code(rejection),
        },
    }
}
