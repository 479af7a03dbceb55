//! Finds out whether compaction has left a follower with the same records as its leader.

use std::ops::Range;

use record::{Batch, Batches};
use storage::{FirstBatch, Log, ReadLimits};
use types::{ByteCount, Offset};

/// Returns whether a log can read the records of the leader's batches at some offsets, and has no
/// others there.
pub(super) async fn has_same_records(log: &Log, batches: &[u8], offsets: Range<Offset>) -> bool {
    let limits = ReadLimits {
        size_max: ByteCount::kib(256),
        until: offsets.end,
        first_batch: FirstBatch::Whole,
    };
    let mut wanted = Batches::new(batches).flatten().peekable();
    let mut next = offsets.start.max(log.positions().start);
    while next < offsets.end {
        let Ok(read) = log.read_for_repair(next, limits).await else {
            return false;
        };
        for chunk in read.chunks {
            let Ok(bytes) = chunk.read().await else {
                return false;
            };
            for ours in Batches::new(&bytes).flatten() {
                let is_shared = wanted.next_if(|theirs| is_same(&ours, theirs)).is_some();
                if !is_shared && ours.header().record_count() > 0 {
                    return false;
                }
            }
        }
        next = read.end.unwrap_or(offsets.end);
        runtime::yield_if_due().await;
    }
    wanted.all(|it| it.header().base_offset() >= offsets.end)
}

/// Batches that have lost no record may still differ in their delete horizons.
fn is_same(ours: &Batch<'_>, theirs: &Batch<'_>) -> bool {
    let shape = |batch: &Batch<'_>| {
        let header = batch.header();
        (
            header.base_offset(),
            header.last_offset_delta(),
            header.leader_epoch(),
            header.record_count(),
        )
    };
    let is_whole = ours.header().record_count() > ours.header().last_offset_delta();
    (is_whole && shape(ours) == shape(theirs)) || ours.bytes() == theirs.bytes()
}
