//! VerifyReplica (20001): checks a piece of a local replica for `riverrun topic verify`, or lists
//! what `riverrun topic recover` would drop.

use runtime::Queue;
use server::Request;
use storage::BatchSummary;
use types::{ErrorCode, Offset, TopicPartition};
use wire::messages::verify_replica::{self as message, Batch, LostRange, REWRITTEN, Response};

use crate::api::{
    HandlerResult, RequestContext, decode, error_text, find_partition, on, op, outcome,
    partition_error_code, respond,
};
use crate::partition::{Partition, PartitionError};
use crate::repair::{check_old_logs, list_lost};
use crate::shard::Shard;

/// Handles VerifyReplica.
pub(crate) async fn verify_replica(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: message::Request = decode(request)?;
    let lists_lost = body.lists_lost;
    let verified = on_owner(context, body).await;
    let mut response = verified.unwrap_or_else(|code| Response {
        error_code: code.code(),
        ..Default::default()
    });
    response.lists_lost = lists_lost;
    respond(&response, request.version, outcome([response.error_code]))
}

async fn on_owner(
    context: &RequestContext<'_>,
    body: message::Request,
) -> Result<Response, ErrorCode> {
    let id = authorize(context, &body)?;
    let from = Offset::new(body.offset).ok_or(ErrorCode::OffsetOutOfRange)?;
    let shard = context.shard;
    let owner = shard.router.owner(id);
    let lists_lost = body.lists_lost;
    let pending = shard.run_on(owner, Queue::Background, move |shard| async move {
        let partition = shard.partition(id)?;
        Some(if lists_lost {
            Box::pin(list(&shard, &partition, from)).await
        } else {
            verify(&partition, from).await
        })
    });
    let response = pending.await.await.ok().flatten();
    response.ok_or(ErrorCode::NotLeaderOrFollower)
}

fn authorize(
    context: &RequestContext<'_>,
    body: &message::Request,
) -> Result<TopicPartition, ErrorCode> {
    if body.lists_lost {
        let image = context.shard.image();
        let topic = context.topic_named(op::Delete, &image, &body.topic)?;
        return Ok(find_partition(&topic, body.partition_index)?.0);
    }
    // No byte quota covers these disk reads, so they are for operators only.
    context.authorize(op::Alter, on::Cluster)?;
    let image = context.shard.image();
    // A checksum reveals a record that can be guessed.
    let topic = context.topic_named(op::Read, &image, &body.topic)?;
    Ok(find_partition(&topic, body.partition_index)?.0)
}

async fn verify(partition: &Partition, from: Offset) -> Response {
    let log = partition.log();
    match log.verify(from).await {
        Ok(piece) if piece.has_io_error() => Response {
            error_message: piece.damage.as_ref().map(|(_, error)| error_text(error)),
            error_code: ErrorCode::KafkaStorageError.code(),
            ..Default::default()
        },
        Ok(piece) => Response {
            error_message: piece.damage.as_ref().map(|(_, error)| error_text(error)),
            high_watermark: log.positions().high_watermark.get(),
            uncompacted_start_offset: log.uncompacted_start().get(),
            first_offset: piece.first.get(),
            intact_end_offset: piece.damage.map_or(piece.next, |(first, _)| first).get(),
            next_offset: piece.next.get(),
            batches: piece.batches.iter().map(to_wire).collect(),
            ..Default::default()
        },
        Err(error) => Response {
            error_message: partition.fault(),
            error_code: partition_error_code(&PartitionError::Read(error)).code(),
            ..Default::default()
        },
    }
}

async fn list(shard: &Shard, partition: &Partition, from: Offset) -> Response {
    let listed = list_lost(shard, partition, from).await;
    let mut listed = listed.map_err(|error| error_text(&error));
    if listed.as_ref().is_ok_and(|it| !it.lost.is_empty())
        && let Err(reason) = check_old_logs(shard, partition.id()).await
    {
        partition.damage.listing.take();
        listed = Err(reason);
    }
    match listed {
        Ok(part) => {
            let lost = part.lost.iter().map(|it| LostRange {
                first_offset: it.offsets.start.get(),
                end_offset: it.offsets.end.get(),
            });
            Response {
                next_offset: part.next.map_or(-1, Offset::get),
                list_id: part.id,
                may_revert_keys: part.may_revert_keys,
                lost: lost.collect(),
                ..Default::default()
            }
        }
        Err(reason) => Response {
            error_message: Some(reason),
            error_code: ErrorCode::ReplicaNotAvailable.code(),
            ..Default::default()
        },
    }
}

fn to_wire(batch: &BatchSummary) -> Batch {
    Batch {
        base_offset: batch.first.get(),
        end_offset: batch.next.get(),
        leader_epoch: batch.epoch.get(),
        crc: batch.crc.map_or(REWRITTEN, i64::from),
    }
}
