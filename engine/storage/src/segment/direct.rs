//! Large batches, and large runs of small ones: written once, straight to their segment.
//!
//! ```text
//!   segment    ... durable batches |     the run     |        written and synced first,
//!                          written ^                           `written` stays where it is
//!   journal    ... a round with a frame that names it          then it counts, and is acknowledged
//! ```
//!
//! Until that frame is synced a crash may leave any part of the run behind the log's end, where nobody
//! looks. Other logs, and their rounds, go on meanwhile.

use std::collections::VecDeque;
use std::rc::Rc;

use runtime::{AlignedBuffer, Queue, Semaphore, TaskGroup};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, Offset};

use super::write::{PIECE_SIZE_MAX, Stop, close_written, prepare, while_full, write_out};
use crate::config::journalled_size_max;
use crate::error::Offline;
use crate::frame::Entry;
use crate::log_core::{DirectRun, LogCore, Place};
use crate::mutants::{self, Mutant};
use crate::shared::Shared;
use crate::tail::TailBatch;

/// How many logs are written to at a time.
const CONCURRENCY: u64 = 8;

/// Writes the batches that rounds ask for, until the store is offline.
pub(crate) async fn run_direct_writes(shared: Rc<Shared>) {
    let slots = Semaphore::new(CONCURRENCY);
    let writes = TaskGroup::new();
    while shared.check_online().is_ok() {
        shared.direct_writes.wait().await;
        let Some(core) = shared.direct_writes.take() else {
            continue;
        };
        let permit = slots.acquire(1).await;
        let shared = Rc::clone(&shared);
        writes.spawn(Queue::Throughput, async move {
            if let Err(why) = write_next(&shared, &core).await {
                // Removed meanwhile, or the whole store is offline: rounds see it.
                tracing::debug!(log = %core.id, %why, "not written to its segment");
            }
            drop(permit);
            shared.end_direct(&core);
        });
    }
}

/// Writes the batches at a log's `placed` mark to their segment, and syncs them there.
async fn write_next(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    while_full(shared, core, async || try_write_next(shared, core).await).await
}

async fn try_write_next(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Stop> {
    loop {
        core.check_online()?;
        let (batch, before) = core.next_to_place();
        core.wait(|progress| progress.durable >= before).await?;
        write_out(shared, core, batch.first).await?;
        begin_segment(shared, core, batch.segment).await?;
        // One write in flight per log, over all paths.
        let permit = core.io.acquire(1).await;
        core.check_online()?;
        if core.next_to_place().0.segment != batch.segment {
            // A deletion has moved the batch to a new segment.
            continue;
        }
        let written = write_run(shared, core, next_run(shared, core)).await?;
        core.state.borrow_mut().direct.written = Some(written);
        drop(permit);
        return Ok(());
    }
}

/// Has the journal know the segment before there is a file: one that a crash leaves would later stand
/// between others, as if it were a part of the log.
async fn begin_segment(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    segment: Offset,
) -> Result<(), Stop> {
    let is_begun = {
        let state = core.state.borrow();
        state.placed_end.segment == segment && state.written_at.segment == segment
    };
    if is_begun {
        return Ok(());
    }
    let permit = core.io.acquire(1).await;
    core.check_online()?;
    if core.next_to_place().0.segment != segment {
        return Ok(());
    }
    if core.state.borrow().written_at.segment != segment {
        close_written(shared, core, segment).await?;
    }
    // Rounds may wait for a checkpoint, which needs it.
    drop(permit);
    let synced = shared.enlist_entry(core, Entry::Segment { first: segment });
    match synced.await {
        Ok(()) => Ok(()),
        Err(_) => Err(core.check_online().err().unwrap_or(Offline::Closed).into()),
    }
}

/// Returns the next batch, and those that have gathered behind it.
fn next_run(shared: &Shared, core: &LogCore) -> Vec<TailBatch> {
    let size_max = journalled_size_max(shared.options.journal_file_size);
    let (state, mut size) = (core.state.borrow(), 0);
    let fits = |batch: &&TailBatch| {
        size += batch.size();
        size <= size_max.max(batch.size())
    };
    state.unplaced_run().take_while(fits).cloned().collect()
}

/// Writes a run in pieces: beside the batches themselves there is one piece in memory.
async fn write_run(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    batches: Vec<TailBatch>,
) -> Result<DirectRun, Stop> {
    let first = batches.first().expect("something is to be placed");
    let place = Place {
        segment: first.segment,
        position: first.position,
    };
    let size = batches.iter().map(TailBatch::size).sum();
    let (file, before) = prepare(shared, core, place, size).await?;
    // Until the run counts, the log goes on behind what was there.
    core.state.borrow_mut().partial = Some(before.clone());
    let bodies = || batches.iter().map(|batch| &batch.bytes[..]);
    let mut rest: VecDeque<&[u8]> = std::iter::once(&before[..]).chain(bodies()).collect();
    let (mut position, end) = (block_floor(place.position), place.position + size);
    let mut partial = Vec::new();
    while position < end {
        core.check_online()?;
        let used = PIECE_SIZE_MAX.min(end - position);
        let [whole, used, padded] = [block_floor(used), used, block_ceil(used)].map(ByteCount);
        let buffer = AlignedBuffer::filled(padded.as_usize(), |buffer| fill(buffer, &mut rest));
        let last_block = buffer.get(whole.as_usize()..used.as_usize());
        partial = last_block.map_or_else(Vec::new, <[u8]>::to_vec);
        shared.write(core, &file.file, buffer, position).await?;
        shared.note_direct_progress();
        shared
            .counters
            .count(|counters| counters.segment_written_bytes += padded.0);
        position += used.0;
    }
    if !mutants::is_on(Mutant::DirectFrameBeforeSync) {
        let synced = file.file.sync_data().await;
        synced.map_err(|error| shared.fail("segment sync", &error))?;
    }
    Ok(DirectRun {
        first: first.first,
        crc: bodies().fold(0, record::crc_append_batch),
        partial,
        batches,
    })
}

/// Moves as many bytes as fit from the front of `sources` into a buffer; returns how many.
fn fill(buffer: &mut [u8], sources: &mut VecDeque<&[u8]>) -> usize {
    let mut used = 0;
    while let Some(source) = sources.pop_front() {
        let (_, free) = buffer.split_at_mut(used);
        let (fitting, left) = source.split_at(source.len().min(free.len()));
        free.split_at_mut(fitting.len()).0.copy_from_slice(fitting);
        used += fitting.len();
        if !left.is_empty() {
            sources.push_front(left);
            break;
        }
    }
    used
}
