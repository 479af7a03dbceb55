//! Direct writes: large batches, and long runs of small ones, are written only to their segment and
//! bypass the journal.
//!
//! ```text
//!   segment    ... durable batches |     the run     |        written and synced first,
//!                          written ^                           `written` does not move yet
//!   journal    ... a round with a frame that refers to it      then the run is acknowledged
//! ```
//!
//! Until that frame is synced, a crash may leave any part of the run after the log's end, where it
//! is never read. Other logs and their rounds proceed meanwhile.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, Queue, Semaphore, TaskGroup};
use types::size::block_floor;
use types::{ByteCount, Offset};

use super::write::{
    Haste, Stop, close_written, pack, piece_size, prepare, while_full, write_blocks, write_out,
};
use crate::config::{direct_sizes, journalled_size_max};
use crate::format::Entry;
use crate::mutants::{self, Mutant};
use crate::scheduling::{Forecast, Pass};
use crate::shared::{Packed, Shared, WorkQueue};
use crate::state::{DirectRun, LogCore, TailBatch, take_front};

/// The number of logs that are written to concurrently.
const CONCURRENCY: usize = 8;

/// After a longer pause, the bytes that a log had in flight say nothing about its next ones.
const STREAM_GAP_MAX: Duration = Duration::from_millis(50);

/// Returns the size from which a log's pending batches are written directly.
///
/// A direct write waits for three disk operations and the journal for one, so the threshold is
/// higher while the disk has bandwidth to spare. Unsynced batches do not wait for either.
pub(crate) fn direct_size_min(shared: &Shared, core: &LogCore) -> u64 {
    let options = &shared.options;
    let sizes = direct_sizes(options.journal_file_size);
    let (in_flight, at) = core.state.borrow().direct.in_flight;
    let is_stream =
        |size_min| in_flight >= size_min && runtime::coarse_now() < at.after(STREAM_GAP_MAX);
    // This keeps small appends away from the lock that all shards share.
    if core.state.borrow().unstaged_size() < sizes.start && !is_stream(sizes.start) {
        return sizes.end;
    }
    if !core.state.borrow().needs_sync() {
        return (shared.layout.budget().direct_size_min()).clamp(sizes.start, sizes.end);
    }
    let usual = shared.writes.direct_size_min(options);
    if usual < sizes.end && is_stream(usual) {
        // The write waits for the rest of its batches. A marker or a tiny record is no part of them.
        return types::BLOCK_SIZE.min(usual);
    }
    usual
}

/// Performs the direct writes that rounds request, until the store goes offline.
pub(crate) async fn run_direct_writes(shared: &Rc<Shared>, queue: &WorkQueue) {
    let slots = Semaphore::new(ByteCount::from(CONCURRENCY).0);
    let writes = TaskGroup::new();
    while shared.check_online().is_ok() {
        queue.wait().await;
        let permit = slots.acquire(1).await;
        let Some(core) = queue.take() else {
            continue;
        };
        queue.record_served(core.state.borrow().unstaged_size(), queue.len() + 1);
        let shared = Rc::clone(shared);
        writes.spawn(Queue::Throughput, async move {
            let write = async || write_next(&shared, &core).await;
            if let Err(why) = while_full(&shared, &core, write).await {
                // The log was removed or the store is offline. The next round handles both cases.
                tracing::debug!(log = %core.id, %why, "not written to its segment");
            }
            drop(permit);
            shared.end_direct(&core);
        });
    }
}

/// Writes the batches at a log's `staged` offset to their segment, and syncs it.
async fn write_next(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Stop> {
    loop {
        core.check_online()?;
        let (batch, before) = core.next_to_stage();
        if shared.space.is_full() && !batch.is_direct {
            // The next round puts the batch into the journal, which needs no space.
            return Ok(());
        }
        let waiting = shared.writes.wait_for_round();
        core.wait(|progress| progress.durable >= before).await?;
        drop(waiting);
        write_out(shared, core, batch.first, Haste::Now).await?;
        linger(shared, core).await;
        begin_segment(shared, core, batch.segment).await?;
        // Only one write per log may be in flight, on any path.
        let permit = core.locks.io().await;
        core.check_online()?;
        if core.next_to_stage().0.segment != batch.segment {
            // A deletion has moved the batch to a new segment.
            continue;
        }
        let began = runtime::now();
        let written = write_run(shared, core, next_run(shared, core)).await?;
        let state = &mut *core.state.borrow_mut();
        let in_flight = state.tail.from(written.first).map(TailBatch::size);
        state.direct.forecast = Forecast::after(runtime::now().since(began), in_flight);
        state.direct.written = Some(written);
        drop(permit);
        return Ok(());
    }
}

/// On a saturated disk, waits for the batches that producers send after the last acknowledgements.
async fn linger(shared: &Shared, core: &LogCore) {
    // A log that waits for its turn accumulates batches anyway, and must not keep others waiting.
    if !shared.writes.is_lowered() || shared.writes.direct_count() > CONCURRENCY {
        return;
    }
    let forecast = core.state.borrow().direct.forecast;
    let is_met = || {
        let state = core.state.borrow();
        forecast.is_met(state.tail.from(state.offsets.staged()).map(TailBatch::size))
    };
    if is_met() {
        return;
    }
    let _lingering = shared.writes.linger();
    if !shared.writes.expects_direct_frames() {
        // The producers may be waiting for the frames of other logs.
        shared.queues.backlog.wake();
    }
    let until = runtime::now().after(forecast.wait_max());
    while !is_met() {
        let next = runtime::race(shared.writes.appended(), runtime::sleep_until(until));
        if let Either::Right(()) = next.await {
            return;
        }
    }
}

/// Journals a new segment before its file is created. Otherwise a crash could leave a stray file
/// that would later be mistaken for part of the log.
async fn begin_segment(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    segment: Offset,
) -> Result<(), Stop> {
    let is_begun = {
        let state = core.state.borrow();
        state.staged_end.segment == segment && state.written_at.segment == segment
    };
    if is_begun {
        return Ok(());
    }
    let permit = core.locks.io().await;
    core.check_online()?;
    if core.next_to_stage().0.segment != segment {
        return Ok(());
    }
    if core.state.borrow().written_at.segment != segment {
        close_written(shared, core, segment).await?;
    }
    // The round may wait for a checkpoint, which needs the permit.
    drop(permit);
    let _waiting = shared.writes.wait_for_round();
    let entry = Entry::Segment { first: segment };
    Ok(shared.queues.enqueue_entry(core, entry).await?)
}

/// Returns the next batch, and those that have accumulated after it.
fn next_run(shared: &Shared, core: &LogCore) -> Vec<TailBatch> {
    let size_max = journalled_size_max(shared.options.journal_file_size);
    let (state, mut size) = (core.state.borrow(), 0);
    let fits = |batch: &&TailBatch| {
        size += batch.size();
        size <= size_max.max(batch.size())
    };
    state.unstaged_run().take_while(fits).cloned().collect()
}

/// Writes a run in pieces, so that a batch too large for the pool is copied one piece at a time.
async fn write_run(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    batches: Vec<TailBatch>,
) -> Result<DirectRun, Stop> {
    let first = batches.first().expect("a run has a batch");
    let at = first.at();
    let size = batches.iter().map(TailBatch::size).sum();
    let (file, before) = prepare(shared, core, at, size).await?;
    // Until the run is journaled, the log's last block is still the old one.
    core.state.borrow_mut().partial = Some(before.clone());
    let bodies = || batches.iter().map(|batch| &batch.bytes[..]);
    let Packed { mut pieces, spans } = pack(shared, core, &batches, &before);
    pieces.push_front(Bytes::from(before).into());
    let (mut position, end) = (block_floor(at.position), at.position + size);
    let mut partial = Vec::new();
    let write = shared.layout.budget().begin_write(runtime::now());
    while position < end {
        core.check_online()?;
        let size = piece_size(shared).min(end - position);
        let piece = take_front(&mut pieces, ByteCount(size).as_usize());
        partial = write_blocks(shared, core, &file, &piece, position).await?;
        shared.writes.record_direct_progress();
        position += size;
    }
    if !mutants::is_on(Mutant::DirectFrameBeforeSync) {
        shared.admit(0).await;
        let synced = file.file.sync_data().await;
        synced.map_err(|error| shared.fail("segment sync", &error))?;
    }
    (shared.layout.budget()).end_write(write, runtime::now(), Pass::Direct, size);
    Ok(DirectRun {
        first: first.first,
        crc: bodies().fold(0, record::crc_append_batch),
        partial,
        batches,
        spans,
    })
}
