//! Limits the time that markers and confirmations wait for a partition's disk.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use types::{ErrorCode, Monotonic};

use crate::api::partition_error_code;
use crate::partition::{AppendRejection, Partition};
use crate::shard::Shard;

/// Shorter than the timeout of a call from another node, so that the caller gets the results for
/// the healthy partitions.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the deadline for waits that begin now.
pub(super) fn deadline() -> Monotonic {
    runtime::now().after(WAIT_MAX)
}

/// Loads a partition's producers and runs `work`. Fails if either has to wait beyond `deadline`,
/// after a change of the role, or for a hung directory.
pub(super) async fn in_time<T>(
    shard: &Shard,
    partition: &Partition,
    deadline: Monotonic,
    work: impl Future<Output = Result<T, AppendRejection>>,
) -> Result<T, AppendRejection> {
    load(shard, partition, deadline).await?;
    let done = partition
        .within(shard.wait_limit(deadline), pin!(work))
        .await;
    done.map_err(|why| partition.write_error(why))?
}

/// Loads a partition's producers. The load continues after a failure, so that a retry succeeds even
/// if loading takes longer than one attempt may.
pub(super) async fn load(
    shard: &Shard,
    partition: &Partition,
    deadline: Monotonic,
) -> Result<(), AppendRejection> {
    if !partition.log().needs_producers_loaded() {
        return Ok(());
    }
    let log = Rc::clone(partition.log());
    let load = Box::pin(async move { Ok(log.load_producers().await?) });
    match shard.read_from_disk(partition, deadline, load).await {
        Ok(()) => Ok(()),
        Err(error) if partition_error_code(&error) == ErrorCode::NotLeaderOrFollower => {
            Err(AppendRejection::NotLeader)
        }
        Err(error) => Err(AppendRejection::LogOffline(error.to_string())),
    }
}
