//! Finds out whether a follower's compaction has removed records that its leader still has.

use record::{Batch, Batches};
use storage::{FirstBatch, Log, ReadLimits, is_loss_batch};
use types::{ByteCount, Offset};

/// Returns whether a log can read all records of the leader's batches that begin below `until`.
pub(super) async fn has_records(log: &Log, batches: &[u8], until: Offset) -> bool {
    let mut wanted = Batches::new(batches).flatten().peekable();
    let mut previous = None;
    while let Some(first) = wanted.peek().map(|it| it.header().base_offset()) {
        if first >= until {
            break;
        }
        if previous.replace(first) == Some(first) {
            // The read that began at this batch has not found it.
            return false;
        }
        let limits = ReadLimits {
            size_max: ByteCount::kib(256),
            until,
            first_batch: FirstBatch::Whole,
        };
        let from = first.max(log.positions().start);
        let Ok(read) = log.read(from, limits).await else {
            return false;
        };
        for chunk in read.chunks {
            let Ok(bytes) = chunk.read().await else {
                return false;
            };
            for ours in Batches::new(&bytes).flatten() {
                wanted.next_if(|theirs| covers(&ours, theirs));
            }
        }
        runtime::yield_if_due().await;
    }
    true
}

/// Returns whether a batch equals the leader's, or is the same one with none of its records removed.
fn covers(ours: &Batch<'_>, theirs: &Batch<'_>) -> bool {
    let place = |batch: &Batch<'_>| {
        let header = batch.header();
        (
            header.base_offset(),
            header.last_offset_delta(),
            header.leader_epoch(),
        )
    };
    let is_whole = ours.header().record_count() > ours.header().last_offset_delta();
    (is_whole && place(ours) == place(theirs) && !is_loss_batch(theirs.header()))
        || ours.bytes() == theirs.bytes()
}
