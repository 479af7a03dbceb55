//! ListOffsets (2), OffsetForLeaderEpoch (23) and DeleteRecords (21).

use std::collections::BTreeSet;
use std::time::Duration;

use config::is_internal;
use controller::image::Topic;
use server::Request;
use types::{ErrorCode, LeaderEpoch, Monotonic, Offset, TimestampMs, TopicPartition};
use wire::messages::{delete_records, list_offsets, offset_for_leader_epoch};

use crate::api::{
    Budget, HandlerResult, Op, PlannedOp, RequestContext, check_leader, decode, execute_all,
    find_partition, logged_sender, on, op, outcome, partition_id, respond,
};
use crate::partition::{Isolation, PartitionOp, PartitionOpResult};
use crate::shard::log_event;

/// The wire value for a missing offset, timestamp or epoch.
const NONE: i64 = -1;

/// The first version of ListOffsets that returns leader epochs.
const LEADER_EPOCH_VERSION: i16 = 4;

/// The time for a lookup in the object store, if the request has no timeout. It is Kafka's default.
const LOOKUP_TIMEOUT_MS: u64 = 30_000;

/// The DeleteRecords offset that stands for the high watermark.
const TO_HIGH_WATERMARK: i64 = -1;

/// Checks an operation on a topic, looks up a partition, and checks that this node leads it in the
/// client's leader epoch.
fn locate(
    context: &RequestContext<'_>,
    operation: impl Op,
    topic: &str,
    partition: i32,
    claimed_epoch: i32,
) -> Result<TopicPartition, ErrorCode> {
    let image = context.shard.image();
    let topic = context.topic_named(operation, &image, topic)?;
    led_partition(context, &topic, partition, claimed_epoch)
}

fn led_partition(
    context: &RequestContext<'_>,
    topic: &Topic,
    partition: i32,
    claimed_epoch: i32,
) -> Result<TopicPartition, ErrorCode> {
    let (id, entry) = find_partition(topic, partition)?;
    check_leader(entry, context.shard.node(), claimed_epoch)?;
    Ok(id)
}

/// Rejects duplicate partitions beyond a small budget, because each entry may cost a read or a
/// sync.
fn reject_duplicates(planned: &mut [PlannedOp]) {
    let (mut seen, mut repeats) = (BTreeSet::new(), Budget::for_repeats());
    for entry in planned {
        if entry.is_ok_and(|(partition, _)| !seen.insert(partition) && !repeats.take()) {
            *entry = Err(ErrorCode::InvalidRequest);
        }
    }
}

/// Handles ListOffsets, which looks up offsets by timestamp.
pub(crate) async fn list_offsets(context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let shard = context.shard;
    let body: list_offsets::Request = decode(request)?;
    let timeout_ms = u64::try_from(body.timeout_ms).ok().filter(|&it| it > 0);
    let timeout = Duration::from_millis(timeout_ms.unwrap_or(LOOKUP_TIMEOUT_MS));
    let deadline = request.received.after(timeout);
    let mut planned = Vec::new();
    for topic in &body.topics {
        for requested in &topic.partitions {
            planned.push(plan_list_offset(
                context,
                &topic.name,
                requested,
                (request.version, Isolation::from_wire(body.isolation_level)),
                body.replica_id == list_offsets::DEBUGGING_REPLICA_ID,
                deadline,
            ));
        }
    }
    reject_duplicates(&mut planned);
    let mut op_results = execute_all(shard, planned).await.into_iter();
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| list_offsets::TopicResponse {
            partitions: topic
                .partitions
                .iter()
                .map(|requested| {
                    let op_result = op_results.next().expect("one result per partition");
                    let mut found = list_offset_response(requested, &op_result);
                    if request.version < LEADER_EPOCH_VERSION {
                        found.leader_epoch = -1;
                    }
                    codes.push(found.error_code);
                    found
                })
                .collect(),
            name: topic.name,
        })
        .collect();
    let response = list_offsets::Response {
        topics,
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

/// Returns the first version that supports `timestamp`. Negative timestamps are sentinels (KIP-734,
/// KIP-405, KIP-1005, KIP-1023).
fn first_version(timestamp: i64) -> Option<i16> {
    match timestamp {
        list_offsets::LATEST | list_offsets::EARLIEST => Some(0),
        list_offsets::MAX_TIMESTAMP => Some(7),
        list_offsets::EARLIEST_LOCAL => Some(8),
        list_offsets::LATEST_TIERED => Some(9),
        list_offsets::EARLIEST_PENDING_UPLOAD => Some(11),
        timestamp => (timestamp >= 0).then_some(0),
    }
}

fn plan_list_offset(
    context: &RequestContext<'_>,
    topic: &str,
    requested: &list_offsets::Partition,
    (version, isolation): (i16, Isolation),
    wants_log_end: bool,
    deadline: Monotonic,
) -> PlannedOp {
    if first_version(requested.timestamp).is_none_or(|first| version < first) {
        context.authorize(op::Describe, on::Topic(topic))?;
        return Err(ErrorCode::UnsupportedVersion);
    }
    let partition = locate(
        context,
        op::Describe,
        topic,
        requested.partition_index,
        requested.current_leader_epoch,
    )?;
    let op = match requested.timestamp {
        list_offsets::MAX_TIMESTAMP => PartitionOp::MaxTimestamp(isolation, deadline),
        list_offsets::LATEST if wants_log_end => PartitionOp::LogEnd,
        list_offsets::LATEST => PartitionOp::End(isolation),
        list_offsets::EARLIEST_LOCAL => PartitionOp::LocalStart,
        list_offsets::LATEST_TIERED => PartitionOp::LastTiered,
        list_offsets::EARLIEST_PENDING_UPLOAD => PartitionOp::TieredEnd,
        timestamp if timestamp < 0 => PartitionOp::Start,
        timestamp => PartitionOp::AtTimestamp(TimestampMs(timestamp), isolation, deadline),
    };
    Ok((partition, op))
}

fn list_offset_response(
    requested: &list_offsets::Partition,
    op_result: &Result<PartitionOpResult, ErrorCode>,
) -> list_offsets::PartitionResponse {
    let mut response = list_offsets::PartitionResponse {
        partition_index: requested.partition_index,
        ..Default::default()
    };
    match op_result {
        Ok(PartitionOpResult::Offset { offset, epoch }) => {
            response.offset = offset.get();
            response.leader_epoch = epoch.get();
        }
        Ok(PartitionOpResult::At(Some(found))) => {
            response.timestamp = found.timestamp.0;
            response.offset = found.offset.get();
            response.leader_epoch = found.leader_epoch.get();
        }
        Ok(PartitionOpResult::At(None)) => {}
        Ok(_) => response.error_code = ErrorCode::UnknownServerError.code(),
        Err(code) => response.error_code = code.code(),
    }
    response
}

/// Handles OffsetForLeaderEpoch, which looks up the end offsets of leader epochs.
pub(crate) async fn offset_for_leader_epoch(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: offset_for_leader_epoch::Request = decode(request)?;
    let mut planned = Vec::new();
    for topic in &body.topics {
        for requested in &topic.partitions {
            planned.push(plan_epoch(context, &topic.topic, requested));
        }
    }
    reject_duplicates(&mut planned);
    let mut op_results = execute_all(shard, planned).await.into_iter();
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| offset_for_leader_epoch::TopicResult {
            partitions: topic
                .partitions
                .iter()
                .map(|requested| {
                    let op_result = op_results.next().expect("one result per partition");
                    let found = epoch_end_response(requested.partition, &op_result);
                    codes.push(found.error_code);
                    found
                })
                .collect(),
            topic: topic.topic,
        })
        .collect();
    let response = offset_for_leader_epoch::Response {
        topics,
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

fn plan_epoch(
    context: &RequestContext<'_>,
    topic: &str,
    requested: &offset_for_leader_epoch::Partition,
) -> PlannedOp {
    let (index, claimed) = (requested.partition, requested.current_leader_epoch);
    let partition = if context.permits(op::ClusterAction, on::Cluster) {
        let image = context.shard.image();
        let topic = image
            .topic_named(topic)
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        led_partition(context, topic, index, claimed)?
    } else {
        locate(context, op::Describe, topic, index, claimed)?
    };
    let epoch = LeaderEpoch::new(requested.leader_epoch).ok_or(ErrorCode::None)?;
    Ok((partition, PartitionOp::EpochEnd(epoch)))
}

fn epoch_end_response(
    partition: i32,
    op_result: &Result<PartitionOpResult, ErrorCode>,
) -> offset_for_leader_epoch::EpochEndOffset {
    let mut response = offset_for_leader_epoch::EpochEndOffset {
        partition,
        ..Default::default()
    };
    match op_result {
        Ok(PartitionOpResult::EpochEnd(Some(found))) => {
            response.leader_epoch = found.epoch.get();
            response.end_offset = found.end.get();
        }
        Ok(PartitionOpResult::EpochEnd(None)) => {}
        Ok(_) => response.error_code = ErrorCode::UnknownServerError.code(),
        // A negative epoch arrives here as `ErrorCode::None`. It is unknown, but not an error.
        Err(code) => response.error_code = code.code(),
    }
    response
}

/// Handles DeleteRecords, which advances log start offsets.
pub(crate) async fn delete_records(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: delete_records::Request = decode(request)?;
    let mut planned = Vec::new();
    for topic in &body.topics {
        for requested in &topic.partitions {
            planned.push(plan_deletion(
                context,
                &topic.name,
                requested,
                body.timeout_ms,
            ));
        }
    }
    reject_duplicates(&mut planned);
    let timeout = Duration::from_millis(u64::try_from(body.timeout_ms).unwrap_or(0));
    let deadline = request.received.after(timeout);
    let deleted = delete_audited(context, request, &body, &planned, deadline).await;
    let confirm =
        |(planned, deleted): (PlannedOp, Result<PartitionOpResult, ErrorCode>)| match deleted? {
            PartitionOpResult::Start(start) => Ok((
                planned?.0,
                PartitionOp::AwaitLowWatermark { start, deadline },
            )),
            _ => Err(ErrorCode::UnknownServerError),
        };
    let confirming = planned.into_iter().zip(deleted).map(confirm).collect();
    let mut op_results = execute_all(shard, confirming).await.into_iter();
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| delete_records::TopicResult {
            partitions: topic
                .partitions
                .iter()
                .map(|requested| {
                    let op_result = op_results.next().expect("one result per partition");
                    let (low_watermark, error_code) = match op_result {
                        Ok(PartitionOpResult::Start(start)) => {
                            (start.get(), ErrorCode::None.code())
                        }
                        Ok(_) => (NONE, ErrorCode::UnknownServerError.code()),
                        Err(code) => (NONE, code.code()),
                    };
                    codes.push(error_code);
                    delete_records::PartitionResult {
                        partition_index: requested.partition_index,
                        low_watermark,
                        error_code,
                    }
                })
                .collect(),
            name: topic.name,
        })
        .collect();
    let response = delete_records::Response {
        topics,
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

/// Deletes records on the leaders. They are gone even if the followers do not confirm it in time,
/// so the audit lines do not wait for that.
async fn delete_audited(
    context: &RequestContext<'_>,
    request: &Request,
    body: &delete_records::Request,
    planned: &[PlannedOp],
    deadline: Monotonic,
) -> Vec<Result<PartitionOpResult, ErrorCode>> {
    if planned.iter().all(Result::is_err) {
        return execute_all(context.shard, planned.to_vec()).await;
    }
    let Ok(change) = context.begin_change(deadline, || format!("{body:?}")).await else {
        let refuse = |it: &PlannedOp| it.and(Err(ErrorCode::RequestTimedOut));
        return planned.iter().map(refuse).collect();
    };
    let deleted = execute_all(context.shard, planned.to_vec()).await;
    change.finish(ErrorCode::None.code());
    let requested = body.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|it| (topic.name.as_str(), it.partition_index))
    });
    let (limiter, client) = (
        &context.shard.events.deletions,
        logged_sender(context.session, request),
    );
    for (((topic, index), result), planned) in requested.zip(&deleted).zip(planned) {
        if let Ok(PartitionOpResult::Start(start)) = result {
            if matches!(planned, Ok((_, PartitionOp::DeleteBelow(_)))) {
                log_event!(info, limiter, Some(&client), (topic, index), "deleted records", {
                    topic,
                    partition = index,
                    below = %start,
                    reason = "a client sent DeleteRecords"
                });
            }
            let change =
                format_args!("deleted the records of partition {index} below offset {start}");
            context.audit_change(op::Delete, on::Topic(topic), change);
        }
    }
    deleted
}

fn plan_deletion(
    context: &RequestContext<'_>,
    topic: &str,
    requested: &delete_records::Partition,
    timeout_ms: i32,
) -> PlannedOp {
    let shard = context.shard;
    let list = Some(requested.offset).filter(|it| delete_records::LIST_IDS.contains(it));
    if list.is_some() || requested.offset == delete_records::ONLY_LOST_RECORDS {
        // Any replica of any topic may have lost records, so the checks below do not apply.
        let image = shard.image();
        let topic = context.topic_named(op::Delete, &image, topic)?.id;
        let partition = partition_id(topic, requested.partition_index);
        let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if list.is_none() && timeout_ms == delete_records::TIMEOUT_PREFERS_LIST {
            // Closed connections have made the command take this broker for an earlier release.
            return Err(ErrorCode::OffsetNotAvailable);
        }
        return Ok((partition, PartitionOp::AcceptLoss { list }));
    }
    let partition = locate(context, op::Delete, topic, requested.partition_index, -1)?;
    if is_internal(topic) {
        // The start of the log may hold the only record of a committed offset.
        return Err(ErrorCode::InvalidTopic);
    }
    let config = shard.topic_config(partition.topic);
    if !config.is_some_and(|config| config.allows_delete_records()) {
        return Err(ErrorCode::PolicyViolation);
    }
    let below = match requested.offset {
        TO_HIGH_WATERMARK => None,
        offset => Some(Offset::new(offset).ok_or(ErrorCode::OffsetOutOfRange)?),
    };
    Ok((partition, PartitionOp::DeleteBelow(below)))
}
