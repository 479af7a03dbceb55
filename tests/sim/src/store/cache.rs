//! Compares what a log's cache returns with its segments, while the log is being changed.
//!
//! The model alone would accept a record that compaction has removed, because it may still be there.

use std::time::Duration;

use storage::{FirstBatch, Log, ReadError, ReadLimits, ReadResult};
use types::{ByteCount, Offset};

use super::stores;
use super::worker::Worker;
use crate::rng::Rng;

pub(super) async fn audit(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(4)).await;
        let (number, log) = worker.draw_log();
        let verdict = compare(&log, &mut worker.rng).await;
        worker.ledger.report_verdict(number, verdict);
    }
}

/// Reads a few cached batches from a random offset, and the same from the disk.
async fn compare(log: &Log, rng: &mut Rng) -> Result<(), String> {
    let Some(cached) = log.cached_offsets() else {
        return Ok(());
    };
    let written = log.positions().written;
    if cached.end > written {
        return Err(format!("caches {cached:?}, but is written up to {written}"));
    }
    let distance = rng.between(0, cached.end.since(cached.start).unwrap_or(1) - 1);
    let from = cached
        .start
        .advance(u32::try_from(distance).expect("logs are short"));
    let limits = ReadLimits {
        size_max: ByteCount(rng.pick(&[1, 300, 9_000])),
        until: cached.end,
        first_batch: FirstBatch::Whole,
    };
    let in_memory = async || {
        let is_cached = log.is_in_memory(from) && !log.is_in_tail(from);
        if is_cached {
            bytes_of(log.read(from, limits).await).await
        } else {
            None
        }
    };
    let Some(before) = in_memory().await else {
        return Ok(());
    };
    let Some(on_disk) = bytes_of(log.read_for_repair(from, limits).await).await else {
        return Ok(());
    };
    // The two may end at different batches. A change of the log meanwhile has changed the cache too.
    let is_equal = before.starts_with(&on_disk) || on_disk.starts_with(&before);
    if is_equal || in_memory().await != Some(before) {
        return Ok(());
    }
    Err(format!(
        "has other batches at {from} in its cache than on the disk"
    ))
}

async fn bytes_of(read: Result<ReadResult, ReadError>) -> Option<Vec<u8>> {
    stores::gather(read.ok()?.chunks).await
}

/// Checks that a log whose records below `end` are all deleted keeps none of them in memory.
pub(super) fn check_emptied(log: &Log, end: Offset) -> Result<(), String> {
    match log.cached_offsets() {
        Some(cached) if cached.start < end => Err(format!("still caches the deleted {cached:?}")),
        Some(_) | None => Ok(()),
    }
}
