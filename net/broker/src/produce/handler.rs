//! Produce (0): checks what a request may do, puts every batch in its place, answers when it may.
//!
//! Stage one (`produce`) returns when every batch has its place or its error; stage two, the
//! [`Reply`], resolves when all of them may be acknowledged.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use controller::image::Topic;
use runtime::{Either, race};
use server::{
    DeferredReply, Refusal, Reply, Request, Reservation, Response, ResponseBudget, Session,
};
use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{ByteCount, ErrorCode, Monotonic, NodeId, PartitionIndex, ShardId, TopicPartition};
use wire::messages::leader::NodeEndpoint;
use wire::messages::produce::{LEADER_VERSION, PartitionResponse, RecordError, RequestView};

use super::append::{acknowledge_each, append_each};
use super::error::{append_code, record_errors};
use super::sequences;
use crate::api::{
    Budget, ByOwner, Group, HandlerResult, Leaders, RequestContext, affinity, check_leader,
    error_text, outcome, resolve, throttle_ms,
};
use crate::config::is_internal;
use crate::partition::{Acks, AppendRefused, AppendedBatch};
use crate::shard::{AppendAck, AppendPart, Shard, ShardRequest, ShardResponse};

/// Produce below this version cannot carry zstd.
const ZSTD_VERSION: i16 = 7;

/// So many partitions of a request are not looked at for repetitions.
const FEW_PARTITIONS: usize = 16;

/// The owner of a partition applies the request's timeout. One that has not replied this much later is still waiting
/// to append.
const OWNER_GRACE: Duration = Duration::from_secs(1);

/// The memory for one partition of a request until its response is built.
const PARTITION_WORK_SIZE: usize = 256;

/// A group whose batches have their places.
enum Placing {
    Here {
        group: Vec<TopicPartition>,
        placed: Vec<Result<AppendedBatch, AppendRefused>>,
    },
    There(runtime::Reply<ShardResponse>),
}

/// Serves one request.
pub(crate) async fn produce(context: &RequestContext<'_>, request: Request) -> HandlerResult {
    let RequestContext {
        shard,
        session,
        ref meter,
    } = *context;
    let size = ByteCount::of(&request.body);
    let view = RequestView::parse(request.body, request.version).map_err(Refusal::Malformed)?;
    let work = reserve_work(&view, size, &request.budget).await;
    let (mut outcomes, sorted) = plan(shard, session, &view, request.received)?;
    affinity::note(
        shard,
        session,
        sorted.groups().iter().map(|group| group.owner),
    );
    let ack = match view.acks() {
        0 => AppendAck::Appended,
        1 => AppendAck::Acknowledged(Acks::Leader),
        _ => AppendAck::Acknowledged(in_sync(shard, &view, request.received)),
    };
    let mut placings = Vec::with_capacity(sorted.groups().len());
    for Group {
        owner,
        slots,
        parts,
    } in sorted.into_groups()
    {
        placings.push((slots, place(shard, owner, parts, ack).await));
    }
    // Here and not with the answer: the next request is not read before it is known to be allowed.
    let wait = meter.produced(size).await;
    let (shard, session, meter) = (Rc::clone(shard), Rc::clone(session), meter.clone());
    Ok(Reply::later(async move {
        let _work = work;
        let mut texts = Budget::for_texts();
        for (slots, placing) in placings {
            let results = finish(&shard, placing, ack).await;
            settle(&mut outcomes, &slots, results, &mut texts);
        }
        match ack {
            AppendAck::Acknowledged(_) => {
                let wait = wait.max(meter.time().await);
                if outcomes.iter().any(|it| it.error_code != 0)
                    || !session.rejected_batches().is_empty()
                    || !session.first_batches().is_empty()
                {
                    sequences::explain(&shard, &session, &view, outcomes.iter_mut());
                }
                let endpoints = name_leaders(&shard, &session, &view, &mut outcomes);
                DeferredReply::Response(respond(&view, &outcomes, wait, &endpoints))
            }
            AppendAck::Appended => unanswered(&outcomes),
        }
    }))
}

/// Reserves memory for a request that takes more of it than its frame of `size` bytes, which is charged already.
async fn reserve_work(
    view: &RequestView,
    size: ByteCount,
    room: &ResponseBudget,
) -> Option<Reservation> {
    let count: usize = view.topics().map(|topic| topic.partitions.len()).sum();
    let work = ByteCount::from(count.min(CLUSTER_PARTITIONS_MAX) * PARTITION_WORK_SIZE);
    if count <= FEW_PARTITIONS || work <= size {
        return None;
    }
    Some(room.for_produce(work).await)
}

/// Returns what `acks=all` waits for. Other replicas have until the request's timeout; without any, the disk takes
/// as long as it takes.
fn in_sync(shard: &Shard, view: &RequestView, received: Monotonic) -> Acks {
    if !shard.is_clustered() {
        return Acks::InSync;
    }
    let timeout = u64::try_from(view.timeout_ms()).unwrap_or(0);
    Acks::InSyncBy(received.after(Duration::from_millis(timeout)))
}

/// Sorts the request's partitions by owner; those that cannot be served get their error here.
///
/// *Errors*: more partitions than a cluster has.
fn plan(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    received: Monotonic,
) -> Result<(Vec<PartitionResponse>, ByOwner<AppendPart>), Refusal> {
    let refused = refusal_of_all(view);
    let mut outcomes = Vec::new();
    let mut sorted = ByOwner::new();
    let image = shard.image();
    let mut repeats = Budget::for_repeats();
    let mut seen = BTreeSet::new();
    for topic in view.topics() {
        let resolved = resolve(&image, &topic.topic).and_then(|topic| {
            if is_internal(topic.name.as_str()) {
                // The broker alone writes there.
                Err(ErrorCode::InvalidTopic)
            } else {
                Ok(topic)
            }
        });
        for partition in topic.partitions {
            let slot = outcomes.len();
            if slot == CLUSTER_PARTITIONS_MAX {
                return Err(Refusal::NoResponse(ErrorCode::InvalidRequest));
            }
            outcomes.push(PartitionResponse {
                index: partition.index,
                base_offset: -1,
                ..PartitionResponse::default()
            });
            let outcome = &mut outcomes[slot];
            if let Some(code) = refused {
                outcome.error_code = code.code();
                continue;
            }
            let first_sequence =
                sequences::first_sequence(session, &topic.topic, &partition, received);
            let known = match &resolved {
                Ok(topic) => locate(topic, partition.index, shard.node()),
                Err(code) => Err(*code),
            };
            // Each is remembered with what was wrong with it, until all are answered.
            let known = known.and_then(|id| {
                if slot >= FEW_PARTITIONS && !seen.insert(id) && !repeats.take() {
                    return Err(ErrorCode::InvalidRequest);
                }
                Ok(id)
            });
            match known
                .and_then(|id| Ok((id, checked_records(shard, view, id, partition.records)?)))
            {
                Ok((partition, records)) => {
                    let part = AppendPart {
                        partition,
                        records,
                        first_sequence,
                    };
                    sorted.push(shard.router.owner(partition), slot, part);
                }
                Err(code) => outcome.error_code = code.code(),
            }
        }
    }
    Ok((outcomes, sorted))
}

/// Finds a partition that this node leads.
fn locate(topic: &Topic, index: i32, node: NodeId) -> Result<TopicPartition, ErrorCode> {
    let index = PartitionIndex::new(index);
    let found = index.and_then(|index| Some((index, topic.partition(index)?)));
    let (partition, entry) = found.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    check_leader(entry, node, -1)?;
    Ok(TopicPartition {
        topic: topic.id,
        partition,
    })
}

/// The error that the whole request deserves, if it does.
fn refusal_of_all(view: &RequestView) -> Option<ErrorCode> {
    if !matches!(view.acks(), -1..=1) {
        return Some(ErrorCode::InvalidRequiredAcks);
    }
    // Transactions are not served: nothing is in one.
    view.transactional_id().map(|_| ErrorCode::InvalidTxnState)
}

/// Checks what the partition's metadata and the batch's header alone decide.
fn checked_records(
    shard: &Shard,
    view: &RequestView,
    id: TopicPartition,
    records: Option<bytes::Bytes>,
) -> Result<bytes::Bytes, ErrorCode> {
    let records = records
        .filter(|records| !records.is_empty())
        .ok_or(ErrorCode::InvalidRecord)?;
    if let Ok(header) = record::BatchHeader::read(&records) {
        let attributes = header.attributes();
        if view.version() < ZSTD_VERSION
            && attributes.compression() == Ok(record::Compression::Zstd)
        {
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        if attributes.is_transactional() {
            // Nobody writes to a transaction without naming it.
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
    }
    if view.acks() == -1 && !enough_in_sync(shard, id) {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    Ok(records)
}

/// Returns whether as many replicas are in sync as `min.insync.replicas` asks for, or all of them.
///
/// *Source*: `Partition.effectiveMinIsr`: no more can be asked for than there are replicas.
fn enough_in_sync(shard: &Shard, id: TopicPartition) -> bool {
    let image = shard.image();
    let topic = image.topic(id.topic);
    let entry = topic.and_then(|topic| Some((topic, topic.partition(id.partition)?)));
    entry.is_some_and(|(topic, entry)| {
        entry.isr().count() >= entry.min_isr(image.min_insync_replicas(topic))
    })
}

/// Puts the batches of one owner in their places.
async fn place(shard: &Shard, owner: ShardId, parts: Vec<AppendPart>, ack: AppendAck) -> Placing {
    if owner == shard.id() {
        let placed = append_each(shard, &parts).await;
        return Placing::Here {
            group: parts.iter().map(|part| part.partition).collect(),
            placed,
        };
    }
    Placing::There(
        shard
            .mesh
            .call(owner, ShardRequest::Append { parts, ack })
            .await,
    )
}

/// Waits for what `ack` asks for. *Errors*: the code for all batches of an owner that is gone or stuck.
async fn finish(
    shard: &Shard,
    placing: Placing,
    ack: AppendAck,
) -> Result<Vec<Result<AppendedBatch, AppendRefused>>, ErrorCode> {
    match placing {
        Placing::Here { group, placed } => Ok(match ack {
            AppendAck::Appended => placed,
            AppendAck::Acknowledged(acks) => acknowledge_each(shard, &group, placed, acks).await,
        }),
        Placing::There(reply) => {
            let reply = match ack {
                AppendAck::Acknowledged(Acks::InSyncBy(deadline)) => {
                    match race(reply, runtime::sleep_until(deadline.after(OWNER_GRACE))).await {
                        Either::Left(reply) => reply,
                        Either::Right(()) => return Err(ErrorCode::RequestTimedOut),
                    }
                }
                _ => reply.await,
            };
            match reply {
                Ok(ShardResponse::Appended(results)) => Ok(results),
                // It is stopping.
                Ok(_) | Err(_) => Err(ErrorCode::NotLeaderOrFollower),
            }
        }
    }
}

/// Writes the results of one owner to their slots.
fn settle(
    outcomes: &mut [PartitionResponse],
    slots: &[usize],
    results: Result<Vec<Result<AppendedBatch, AppendRefused>>, ErrorCode>,
    texts: &mut Budget,
) {
    let results = match results {
        Ok(results) => results,
        Err(code) => {
            for &slot in slots {
                outcomes[slot].error_code = code.code();
            }
            return;
        }
    };
    for (&slot, result) in slots.iter().zip(results) {
        let outcome = &mut outcomes[slot];
        match result {
            Ok(placed) => {
                outcome.base_offset = placed.first.get();
                outcome.log_append_time_ms = placed.log_append_time.map_or(-1, |time| time.0);
                outcome.log_start_offset = placed.log_start.get();
            }
            Err(refused) => refuse(outcome, &refused, texts),
        }
    }
}

fn refuse(outcome: &mut PartitionResponse, refused: &AppendRefused, texts: &mut Budget) {
    outcome.error_code = append_code(refused).code();
    outcome.error_message = texts.take().then(|| error_text(refused));
    if let Some(errors) = record_errors(refused) {
        outcome.record_errors = errors
            .errors
            .iter()
            .take_while(|_| texts.take())
            .map(|error| RecordError {
                batch_index: i32::try_from(error.batch_index).unwrap_or(i32::MAX),
                batch_index_error_message: Some(error.rejection.to_string()),
            })
            .collect();
    }
}

/// Says who leads the partitions that others lead; returns where those are reached.
fn name_leaders(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    outcomes: &mut [PartitionResponse],
) -> Vec<NodeEndpoint> {
    let not_leader = ErrorCode::NotLeaderOrFollower.code();
    let is_elsewhere = |outcome: &PartitionResponse| outcome.error_code == not_leader;
    if view.version() < LEADER_VERSION || !outcomes.iter().any(is_elsewhere) {
        return Vec::new();
    }
    let image = shard.image();
    let mut leaders = Leaders::new(&image);
    let mut outcomes = outcomes.iter_mut();
    for topic in view.topics() {
        for (partition, outcome) in topic.partitions.zip(&mut outcomes) {
            if outcome.error_code == not_leader {
                outcome.current_leader = leaders.of(&topic.topic, partition.index);
            }
        }
    }
    leaders.endpoints(shard, session)
}

fn respond(
    view: &RequestView,
    outcomes: &[PartitionResponse],
    wait: Duration,
    endpoints: &[NodeEndpoint],
) -> Response {
    let outcome = outcome(outcomes.iter().map(|outcome| outcome.error_code));
    let body = view.encode_response(outcomes, throttle_ms(wait), endpoints);
    let body = body
        .expect("error texts are cut to what the protocol can say")
        .into_bytes();
    Response::from(body).with_outcome(outcome)
}

/// Ends a request with acks=0: nothing is said, and a failure closes the connection.
fn unanswered(outcomes: &[PartitionResponse]) -> DeferredReply {
    let failed = outcomes.iter().find(|outcome| outcome.error_code != 0);
    match failed.and_then(|outcome| ErrorCode::from_wire(outcome.error_code)) {
        Some(code) => DeferredReply::Close(Refusal::NoResponse(code)),
        None => DeferredReply::None,
    }
}
