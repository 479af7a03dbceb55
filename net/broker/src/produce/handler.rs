//! Produce (0): validates a request, appends its batches, and responds once they are acknowledged.
//!
//! There are two stages. `produce` returns once every batch has been appended, queued on its owning
//! shard, or rejected. The [`Reply`] then resolves when all batches can be acknowledged.
//!
//! That may take as long as the request's timeout, so the frame is released between the stages. If
//! another shard appends the batches, this costs a round trip to it, and is only done while the
//! memory for frames is scarce.

use std::rc::Rc;
use std::time::Duration;

use config::is_internal;
use controller::Image;
use controller::image::{Partition, Topic};
use record::BatchHeader;
use server::{
    DeferredReply, Refusal, Reply, Request, Reservation, Response, ResponseBudget, Session,
};
use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{ByteCount, ErrorCode, Monotonic, NodeId, TopicPartition};
use wire::api::ApiKey;
use wire::messages::leader::NodeEndpoint;
use wire::messages::produce::{LEADER_VERSION, PartitionResponse, RecordError, RequestView};
use wire::messages::topic::TopicRef;

use super::acknowledge::Results;
use super::error::{append_code, record_errors};
use super::pending::{self, Dispatch};
use super::sequences;
use crate::api::{
    Access, Budget, ByOwner, HandlerResult, LeaderHints, Rejections, RequestContext, affinity,
    check_leader, error_text, find_partition, on, op, outcome, partition_id, resolve, throttle_ms,
};
use crate::mutants::{self, Mutant};
use crate::partition::{Acks, AppendRejection};
use crate::shard::{AppendAck, AppendPart, Shard};
use crate::transactions::Transactions;

/// The first version that allows zstd.
const ZSTD_VERSION: i16 = 7;

/// This many partitions of a request are exempt from the duplicate check and the memory
/// reservation.
pub(super) const FEW_PARTITIONS: usize = 16;

/// The least time that a request waits for this node's disk. Kafka appends regardless of the
/// timeout, so clients may send a very short one.
pub(super) const DISK_WAIT_MIN: Duration = Duration::from_secs(2);

/// Replaces [`DISK_WAIT_MIN`] for `acks=0`. It is the clients' default timeout.
const UNACKNOWLEDGED_WAIT_MIN: Duration = Duration::from_secs(30);

/// A smaller frame is only released early if memory is scarce, because that costs an allocation.
const RELEASED_SIZE_MIN: ByteCount = ByteCount::kib(32);

/// The memory for one partition of a request until its response is built.
const PARTITION_WORK_SIZE: usize = 256;

/// Handles a Produce request.
pub(crate) async fn produce(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: Request,
) -> HandlerResult {
    let RequestContext {
        shard,
        session,
        ref meter,
        ..
    } = *context;
    let size = ByteCount::of(&request.body);
    let mut view = RequestView::parse(request.body, request.version).map_err(Refusal::Malformed)?;
    let work = reserve_work(&view, size, &request.budget).await;
    let (mut outcomes, by_owner) = plan(context, &view, request.received)?;
    affinity::record_request(
        shard,
        session,
        by_owner.groups().iter().map(|group| group.owner),
    );
    let is_scarce = request.budget.is_frame_memory_scarce();
    // A client's turn under a time quota must last until its batches are validated.
    let awaits_appends = is_scarce || meter.is_timed();
    let dispatch = dispatch(shard, &view, request.received, awaits_appends);
    let ack = dispatch.ack;
    let records = record_size(&by_owner);
    let appends = pending::start_all(shard, transactions, by_owner, dispatch).await;
    for (slots, _) in appends.iter().filter(|(_, pending)| pending.has_failed()) {
        sequences::note_unsent(session, &view, slots, request.received);
    }
    // A request that is mostly something other than records is not worth copying.
    if (is_scarce || size >= RELEASED_SIZE_MIN)
        && records >= size.0 / 2
        && appends.iter().all(|(_, pending)| pending.is_appended())
        && !mutants::is_on(Mutant::FrameKeptUntilResponse)
    {
        view = view.without_records();
        let results = if work.is_some() { 0 } else { outcomes.len() };
        let results = ByteCount::from(results * PARTITION_WORK_SIZE);
        request
            .budget
            .release_frame(ByteCount(view.size().0 + results.0));
    }
    let (shard, session, meter) = (Rc::clone(shard), Rc::clone(session), meter.clone());
    Ok(Reply::later(async move {
        let _work = work;
        let mut texts = Budget::for_error_messages();
        for (slots, pending) in appends {
            let results = pending.finish(&shard, ack, Some(session.stopwatch())).await;
            fill_results(&mut outcomes, &slots, results, &mut texts);
        }
        let has_errors = outcomes.iter().any(|it| it.error_code != 0);
        match ack {
            AppendAck::Acknowledged(_) => {
                let wait = meter.throttle_time().await;
                if has_errors
                    || !session.rejected_batches().is_empty()
                    || !session.first_batches().is_empty()
                {
                    sequences::adjust_errors(&shard, &session, &view, outcomes.iter_mut());
                }
                if has_errors {
                    report_rejections(&shard, &session, &view, &outcomes);
                }
                let endpoints = add_current_leaders(&shard, &session, &view, &mut outcomes);
                DeferredReply::Response(respond(&view, &outcomes, wait, &endpoints))
            }
            AppendAck::Appended if has_errors => {
                report_rejections(&shard, &session, &view, &outcomes);
                without_response(&outcomes)
            }
            AppendAck::Appended => DeferredReply::None,
        }
    }))
}

fn dispatch(
    shard: &Shard,
    view: &RequestView,
    received: Monotonic,
    awaits_appends: bool,
) -> Dispatch {
    let transaction = view.transactional_id().and_then(|id| id.parse().ok());
    let acks_all = acks_all(shard, view, received);
    Dispatch {
        ack: match view.acks() {
            0 => AppendAck::Appended,
            1 => AppendAck::Acknowledged(Acks::Leader),
            _ => AppendAck::Acknowledged(acks_all),
        },
        // A commit must never follow a batch that can still be lost.
        transaction: transaction.map(|id| (id, view.version(), acks_all)),
        deadline: disk_deadline(view, received),
        awaits_appends,
    }
}

fn record_size(by_owner: &ByOwner<AppendPart>) -> u64 {
    let parts = by_owner.groups().iter().flat_map(|group| &group.parts);
    parts.map(|part| ByteCount::of(&part.records).0).sum()
}

/// Reserves working memory if the request needs more than its frame of `size` bytes, which is
/// already charged.
async fn reserve_work(
    view: &RequestView,
    size: ByteCount,
    budget: &ResponseBudget,
) -> Option<Reservation> {
    let count = view.partition_count();
    let work = ByteCount::from(count.min(CLUSTER_PARTITIONS_MAX) * PARTITION_WORK_SIZE);
    if count <= FEW_PARTITIONS || work <= size {
        return None;
    }
    Some(budget.for_produce(work).await)
}

/// Returns the wait condition for `acks=all`. A single node waits only for its disk, which
/// [`disk_deadline`] limits.
fn acks_all(shard: &Shard, view: &RequestView, received: Monotonic) -> Acks {
    if !shard.is_clustered() {
        return Acks::InSync;
    }
    Acks::InSyncBy(received.after(timeout(view)))
}

/// Returns the time until which a request waits for this node's disk.
fn disk_deadline(view: &RequestView, received: Monotonic) -> Monotonic {
    let timeout = match view.acks() {
        // The client would not learn that its batch was dropped, and often sends no timeout.
        0 => timeout(view).max(UNACKNOWLEDGED_WAIT_MIN),
        _ => timeout(view).max(DISK_WAIT_MIN),
    };
    received.after(timeout)
}

fn timeout(view: &RequestView) -> Duration {
    Duration::from_millis(u64::try_from(view.timeout_ms()).unwrap_or(0))
}

/// Groups the request's partitions by owning shard, and sets the error codes of invalid ones.
///
/// Fails if the request has more partitions than a cluster can have.
fn plan(
    context: &RequestContext<'_>,
    view: &RequestView,
    received: Monotonic,
) -> Result<(Vec<PartitionResponse>, ByOwner<AppendPart>), Refusal> {
    let RequestContext { shard, session, .. } = *context;
    let refusal = authorize_transaction(context, view).err();
    let request_code = request_error(view);
    let count = view.partition_count().min(CLUSTER_PARTITIONS_MAX);
    let mut outcomes = Vec::with_capacity(count);
    let mut by_owner = ByOwner::with_capacity(count.div_ceil(shard.router.shards().into()));
    let deadline = disk_deadline(view, received);
    let image = shard.image();
    let mut repeats = Budget::for_repeats();
    let mut seen = hashbrown::HashSet::with_capacity(count.saturating_sub(FEW_PARTITIONS));
    for topic in view.topics() {
        let resolved = writable(context, &image, &topic.topic);
        let forbidden = resolved
            .err()
            .filter(|&code| code == ErrorCode::TopicAuthorizationFailed);
        let request_code = refusal.or(forbidden).or(request_code);
        let resolved = resolved.map(|topic| (topic, image.min_insync_replicas(topic)));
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
            if let Some(code) = request_code {
                outcome.error_code = code.code();
                continue;
            }
            let records = partition.records.as_ref();
            let header = records.and_then(|it| BatchHeader::read(it).ok());
            let checked = resolved.and_then(|(topic, min_isr)| {
                let (id, entry) = locate(topic, partition.index, shard.node())?;
                // Each duplicate holds its result in memory until the response is sent.
                if slot >= FEW_PARTITIONS && !seen.insert(id) && !repeats.take() {
                    return Err(ErrorCode::InvalidRequest);
                }
                let has_min_isr = entry.isr().count() >= entry.min_isr(min_isr);
                check_records(view, has_min_isr, records, header).map(|()| (id, entry.leader_epoch))
            });
            let first_sequence = sequences::first_sequence(
                session,
                (&topic.topic, partition.index),
                header,
                checked.is_err(),
                received,
            );
            match checked.map(|it| (it, partition.records.unwrap_or_default())) {
                Ok(((partition, leader_epoch), records)) => {
                    let part = AppendPart {
                        partition,
                        records,
                        first_sequence,
                        is_forwarded: session.is_forwarded(),
                        leader_epoch,
                        deadline,
                    };
                    by_owner.push(shard.router.owner(partition), slot, part);
                }
                Err(code) => outcome.error_code = code.code(),
            }
        }
    }
    Ok((outcomes, by_owner))
}

/// Checks that the client may use the request's transactional ID, if any batch is transactional.
fn authorize_transaction(access: &Access, view: &RequestView) -> Result<(), ErrorCode> {
    if access.is_unrestricted() {
        return Ok(());
    }
    let is_transactional = |records: bytes::Bytes| {
        BatchHeader::read(&records).is_ok_and(|header| header.attributes().is_transactional())
    };
    let partitions = view.topics().flat_map(|topic| topic.partitions);
    let mut batches = partitions.filter_map(|partition| partition.records);
    match view.transactional_id() {
        Some(id) if batches.any(is_transactional) => access
            .authorize(op::Write, on::TransactionalId(id))
            .map(|_| ()),
        _ => Ok(()),
    }
}

/// Looks up a topic that the client may write to. Only the broker writes to internal topics.
fn writable<'a>(
    access: &Access,
    image: &'a Image,
    topic: &TopicRef<'_>,
) -> Result<&'a Topic, ErrorCode> {
    let topic = access.topic(op::Write, image, topic)?.into_inner();
    if is_internal(topic.name.as_str()) {
        return Err(ErrorCode::InvalidTopic);
    }
    Ok(topic)
}

/// Looks up a partition, and checks that this node leads it.
fn locate(
    topic: &Topic,
    index: i32,
    node: NodeId,
) -> Result<(TopicPartition, &Partition), ErrorCode> {
    let (id, entry) = find_partition(topic, index)?;
    check_leader(entry, node, -1).map(|()| (id, entry))
}

/// Returns the error, if any, that applies to every partition of the request.
fn request_error(view: &RequestView) -> Option<ErrorCode> {
    if !matches!(view.acks(), -1..=1) {
        return Some(ErrorCode::InvalidRequiredAcks);
    }
    let is_invalid = |id: &str| id.parse::<transaction::TransactionalId>().is_err();
    let invalid = view.transactional_id().filter(|id| is_invalid(id));
    invalid.map(|_| ErrorCode::InvalidRequest)
}

/// Runs the checks that need only the metadata and the batch header.
fn check_records(
    view: &RequestView,
    has_min_isr: bool,
    records: Option<&bytes::Bytes>,
    header: Option<&BatchHeader>,
) -> Result<(), ErrorCode> {
    if records.is_none_or(bytes::Bytes::is_empty) {
        return Err(ErrorCode::InvalidRecord);
    }
    if let Some(header) = header {
        let attributes = header.attributes();
        if view.version() < ZSTD_VERSION
            && attributes.compression() == Ok(record::Compression::Zstd)
        {
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        if attributes.is_transactional() && view.transactional_id().is_none() {
            // A transactional batch requires a transactional ID in the request.
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
    }
    let waits_for_isr = view.acks() == -1 || view.transactional_id().is_some();
    if waits_for_isr && !has_min_isr {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    Ok(())
}

/// Returns whether the ISR satisfies `min.insync.replicas`. As in Kafka's
/// `Partition.effectiveMinIsr`, the minimum is capped at the replication factor.
fn has_min_isr(shard: &Shard, id: TopicPartition) -> bool {
    let image = shard.image();
    let topic = image.topic(id.topic);
    let entry = topic.and_then(|topic| Some((topic, topic.partition(id.partition)?)));
    entry.is_some_and(|(topic, entry)| {
        entry.isr().count() >= entry.min_isr(image.min_insync_replicas(topic))
    })
}

/// Writes one shard's results into their slots in the response.
fn fill_results(
    outcomes: &mut [PartitionResponse],
    slots: &[usize],
    results: Result<Results, ErrorCode>,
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
            Ok(appended) => {
                outcome.base_offset = appended.first.get();
                outcome.log_append_time_ms = appended.log_append_time.map_or(-1, |time| time.0);
                outcome.log_start_offset = appended.log_start.get();
            }
            Err(rejection) => set_error(outcome, &rejection, texts),
        }
    }
}

fn set_error(outcome: &mut PartitionResponse, rejection: &AppendRejection, texts: &mut Budget) {
    outcome.error_code = append_code(rejection).code();
    outcome.error_message = texts.take().then(|| error_text(rejection));
    if let Some(errors) = record_errors(rejection) {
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

#[cold]
fn report_rejections(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    outcomes: &[PartitionResponse],
) {
    let mut rejections = Rejections::new(shard, ApiKey::Produce, None);
    let mut outcomes = outcomes.iter();
    for topic in view.topics() {
        let id = resolve(&shard.image(), &topic.topic).ok().map(|it| it.id);
        for outcome in outcomes.by_ref().take(topic.partitions.count()) {
            // This code also makes a producer wait for its transaction's coordinator.
            if outcome.error_code == ErrorCode::NotEnoughReplicas.code()
                && (id.and_then(|id| partition_id(id, outcome.index)))
                    .is_some_and(|id| has_min_isr(shard, id))
            {
                continue;
            }
            let reason = || {
                let message = outcome.error_message.as_ref()?;
                // The message about a timestamp already has the details.
                let lacks_detail = outcome.error_code != ErrorCode::InvalidTimestamp.code();
                let first = outcome.record_errors.first().filter(|_| lacks_detail);
                let detail = first.and_then(|it| it.batch_index_error_message.as_ref());
                Some(detail.map_or_else(|| message.clone(), |it| format!("{message}: {it}")))
            };
            rejections.add(&topic.topic, outcome.index, outcome.error_code, reason);
        }
    }
    rejections.report(session);
}

/// Adds the current leader to each partition that failed with `NOT_LEADER_OR_FOLLOWER`, and returns
/// those leaders' endpoints (KIP-951).
fn add_current_leaders(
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
    let mut leaders = LeaderHints::new(shard, &image);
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
        .expect("error messages are truncated to the protocol's limit")
        .into_bytes();
    Response::from(body).with_outcome(outcome)
}

/// Completes a request with `acks=0`. There is no response, so a failure closes the connection.
fn without_response(outcomes: &[PartitionResponse]) -> DeferredReply {
    let failed = outcomes.iter().find(|outcome| outcome.error_code != 0);
    match failed.and_then(|outcome| ErrorCode::from_wire(outcome.error_code)) {
        Some(code) => DeferredReply::Close(Refusal::NoResponse(code)),
        None => DeferredReply::None,
    }
}
