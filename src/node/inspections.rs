//! Watching the disks: for segment files that somebody has deleted, before a client needs them, and for lack of space.

use std::rc::Rc;
use std::time::Duration;

use storage::{Log, ShardStore};

use crate::shard::Shard;

/// The pause between two rounds over all logs of a store.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// The pause after each log that has files, and again for every [`SEGMENTS_PER_PAUSE`] of its segments. So the cost
/// does not grow with the number of logs.
const LOG_PAUSE: Duration = Duration::from_millis(20);
const SEGMENTS_PER_PAUSE: usize = 100;

/// The pause after the logs that could not be read were inspected. Their readers retry, and fail again.
const FAULT_PAUSE: Duration = Duration::from_millis(100);

/// Inspects the logs of a store in turn, for ever.
pub(super) async fn keep_inspected(shard: Rc<Shard>, store: ShardStore) {
    while store.offline().is_none() {
        for log in logs(&shard, &store) {
            // An error has become the log's fault.
            let segments = log.inspect_files().await.unwrap_or(1);
            let pauses = u32::try_from(segments.div_ceil(SEGMENTS_PER_PAUSE)).unwrap_or(u32::MAX);
            if pauses > 0 {
                runtime::sleep(LOG_PAUSE * pauses).await;
            }
            runtime::yield_if_due().await;
        }
        runtime::sleep(ROUND_PAUSE).await;
    }
}

/// Inspects a log out of turn whenever it cannot be read, for ever.
pub(super) async fn inspect_unreadable(shard: Rc<Shard>, store: ShardStore) {
    while store.offline().is_none() {
        let noted = store.faults_changed();
        for log in logs(&shard, &store) {
            if log.is_unreadable() {
                let _noted = log.inspect_files().await;
            }
        }
        runtime::sleep(FAULT_PAUSE).await;
        noted.await;
    }
}

/// Waits for a moment, and then until a disk is full: a shorter retention should free it without delay.
pub(super) async fn until_full(shard: &Shard) {
    loop {
        runtime::sleep(ROUND_PAUSE).await;
        let stores = shard.stores();
        if stores.is_some_and(|stores| stores.each().any(ShardStore::is_full)) {
            return;
        }
    }
}

fn logs(shard: &Shard, store: &ShardStore) -> Vec<Rc<Log>> {
    let partitions = shard.partitions().into_iter();
    let logs = partitions.filter_map(|partition| store.log(partition.log().id().incarnation));
    logs.collect()
}
