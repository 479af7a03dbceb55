//! Executes operations other than append and read on a shard's partitions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;

use runtime::Queue;
use types::{Offset, ShardId, TimestampMs, TopicPartition};

use super::disk_waits::READ_TIME_MAX;
use super::run_on::Pending;
use super::state::Shard;
use crate::partition::{
    GaveUp, Partition, PartitionError, PartitionOffset, PartitionOp, PartitionOpResult,
};

/// The number of a request's operations on tiered partitions that run at once.
const TIERED_OPS_MAX: usize = 64;

/// Executes operations on this shard's partitions, in order. Those that may wait for the object
/// store or the controller run last, and concurrently.
pub(crate) async fn execute_each(
    shard: &Shard,
    ops: &[(TopicPartition, PartitionOp)],
) -> Vec<Result<PartitionOpResult, PartitionError>> {
    shard.ready().await;
    let mut op_results = Vec::with_capacity(ops.len());
    let (mut hung, mut tiered) = (Vec::new(), Vec::new());
    for &(partition, op) in ops {
        op_results.push(match shard.partition(partition) {
            Some(partition) if needs_tier(op) && partition.tiered().is_some() => {
                tiered.push((op_results.len(), partition, op));
                Err(PartitionError::TimedOut)
            }
            Some(partition) => execute(shard, partition, op, &mut hung).await,
            None if shard.is_on_other_nodes(partition) => Err(PartitionError::NotLeader),
            None => Err(PartitionError::Gone),
        });
        runtime::yield_if_due().await;
    }
    if !tiered.is_empty() {
        Box::pin(execute_tiered(shard, &tiered, &mut op_results)).await;
    }
    op_results
}

fn needs_tier(op: PartitionOp) -> bool {
    matches!(
        op,
        PartitionOp::AtTimestamp(..) | PartitionOp::MaxTimestamp(..) | PartitionOp::DeleteBelow(_)
    )
}

/// Executes operations, each of which comes with the index of its result.
async fn execute_tiered(
    shard: &Shard,
    ops: &[(usize, Rc<Partition>, PartitionOp)],
    op_results: &mut [Result<PartitionOpResult, PartitionError>],
) {
    let latest = runtime::coarse_now().after(READ_TIME_MAX);
    for ops in ops.chunks(TIERED_OPS_MAX) {
        let mut running = Vec::with_capacity(ops.len());
        for (_, partition, op) in ops {
            let deadline = match *op {
                PartitionOp::AtTimestamp(.., it) | PartitionOp::MaxTimestamp(_, it) => it,
                _ => latest,
            };
            running.push(
                partition.within(shard.wait_limit(deadline), Box::pin(partition.execute(*op))),
            );
        }
        for ((index, partition, _), result) in ops.iter().zip(runtime::join_all(running).await) {
            op_results[*index] = result.unwrap_or_else(|why| match why {
                GaveUp::TimedOut => Err(PartitionError::TimedOut),
                GaveUp::RoleChanged | GaveUp::DirectoryHung => Err(partition.read_error(why)),
            });
        }
        runtime::yield_if_due().await;
    }
}

/// Executes one operation within [`READ_TIME_MAX`]. `hung` lists the directories for which the
/// request has already waited that long, so that it does not wait again for each partition.
async fn execute(
    shard: &Shard,
    partition: Rc<Partition>,
    op: PartitionOp,
    hung: &mut Vec<PathBuf>,
) -> Result<PartitionOpResult, PartitionError> {
    let (now, directory) = (runtime::coarse_now(), partition.log().directory());
    let is_hung = hung.iter().any(|it| it == directory);
    let deadline = if is_hung {
        now
    } else {
        now.after(READ_TIME_MAX)
    };
    let result = match op {
        // It waits only for other nodes, and has its own deadline.
        PartitionOp::AwaitLowWatermark { .. } => return partition.execute(op).await,
        // These need the disk only if the log is not loaded yet.
        PartitionOp::Start
        | PartitionOp::LocalStart
        | PartitionOp::LastTiered
        | PartitionOp::TieredEnd
        | PartitionOp::End(_)
        | PartitionOp::LogEnd
        | PartitionOp::EpochEnd(_)
        | PartitionOp::Producers
        | PartitionOp::Size
        | PartitionOp::Fault => {
            let executing = pin!(partition.execute(op));
            let result = partition
                .within(shard.wait_limit(deadline), executing)
                .await;
            result.unwrap_or_else(|why| Err(partition.read_error(why)))
        }
        _ if is_hung => Err(partition.read_error(GaveUp::DirectoryHung)),
        _ => {
            let owned = Rc::clone(&partition);
            let executing = Box::pin(async move { owned.execute(op).await });
            shard.read_from_disk(&partition, deadline, executing).await
        }
    };
    if !is_hung && result.is_err() && runtime::coarse_now() >= deadline {
        hung.push(directory.to_owned());
    }
    result
}

/// Sends operations to the shard that owns their partitions, for [`execute_each`].
pub(crate) async fn execute_on(
    shard: &Shard,
    owner: ShardId,
    ops: Vec<(TopicPartition, PartitionOp)>,
) -> Pending<Vec<Result<PartitionOpResult, PartitionError>>> {
    let execute = |shard: Rc<Shard>| async move { execute_each(&shard, &ops).await };
    shard.run_on(owner, Queue::Latency, execute).await
}

/// Finds the timestamp of the first record at or after each offset, on the shards that own the
/// partitions.
pub(crate) async fn timestamps_of_all(
    shard: &Shard,
    positions: &[PartitionOffset],
) -> Vec<(PartitionOffset, TimestampMs)> {
    let mut by_owner: BTreeMap<ShardId, Vec<PartitionOffset>> = BTreeMap::new();
    for &position in positions {
        let owner = shard.router.owner(position.0);
        by_owner.entry(owner).or_default().push(position);
    }
    let mut replies = Vec::new();
    for (owner, positions) in by_owner {
        let find = |shard: Rc<Shard>| async move { timestamps_of_each(&shard, &positions).await };
        replies.push(shard.run_on(owner, Queue::Background, find).await);
    }
    let mut found = Vec::with_capacity(positions.len());
    for reply in replies {
        found.extend(reply.await.unwrap_or_default());
    }
    found
}

/// Finds the timestamp of the first record at or after each offset. Unreadable offsets are omitted.
async fn timestamps_of_each(
    shard: &Shard,
    positions: &[PartitionOffset],
) -> Vec<(PartitionOffset, TimestampMs)> {
    let mut all = Vec::with_capacity(positions.len());
    for run in positions.chunk_by(|(id, from), (next_id, next)| id == next_id && from <= next) {
        let Some(partition) = run.first().and_then(|&(id, _)| shard.partition(id)) else {
            continue;
        };
        let offsets: Vec<Offset> = run.iter().map(|&(_, from)| from).collect();
        let owned = Rc::clone(&partition);
        let finding = Box::pin(async move { owned.timestamps(&offsets).await });
        let deadline = runtime::coarse_now().after(READ_TIME_MAX);
        if let Ok(found) = shard.read_from_disk(&partition, deadline, finding).await {
            let id = partition.id();
            all.extend(found.into_iter().map(|(from, time)| ((id, from), time)));
        }
    }
    all
}
