//! Appends to many partitions of one shard, for one request.

use types::TopicPartition;

use super::messages::AppendPart;
use super::state::Shard;
use crate::partition::{Acks, AppendRefused, AppendedBatch};

/// Puts each batch in its place, in order.
pub async fn append_each(
    shard: &Shard,
    parts: &[AppendPart],
) -> Vec<Result<AppendedBatch, AppendRefused>> {
    shard.ready().await;
    let now = runtime::wall_clock();
    let mut outcomes = Vec::with_capacity(parts.len());
    for part in parts {
        outcomes.push(match shard.partition(part.partition) {
            Some(partition) => {
                partition
                    .append(&part.records, now, part.first_sequence)
                    .await
            }
            None if shard.is_elsewhere(part.partition) => Err(AppendRefused::NotLeader),
            None => Err(AppendRefused::Gone),
        });
        runtime::yield_if_due().await;
    }
    outcomes
}

/// Waits until each batch in its place may be acknowledged.
pub async fn acknowledge_each(
    shard: &Shard,
    partitions: &[TopicPartition],
    placed: Vec<Result<AppendedBatch, AppendRefused>>,
    acks: Acks,
) -> Vec<Result<AppendedBatch, AppendRefused>> {
    let mut outcomes = Vec::with_capacity(placed.len());
    for (partition, placed) in partitions.iter().zip(placed) {
        outcomes.push(match (placed, shard.partition(*partition)) {
            (Ok(placed), Some(partition)) => partition.acknowledged(placed, acks).await,
            (Ok(_), None) if shard.is_elsewhere(*partition) => Err(AppendRefused::NotLeader),
            (Ok(_), None) => Err(AppendRefused::Gone),
            (Err(refused), _) => Err(refused),
        });
    }
    outcomes
}
