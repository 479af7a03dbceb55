//! Writes a log's tail to its segments and syncs them. Writes are lazy, large and aligned, and each
//! log has one in flight at a time.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use runtime::{Gather, Piece};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount, Offset};

use super::flush;
use super::missing::open_written;
use crate::disk::{SegmentFile, read_block, unreadable_records};
use crate::error::{Offline, ReadError};
use crate::index::{Boundary, remove_undone_end};
use crate::mutants::{self, Mutant};
use crate::scheduling::Pass;
use crate::shared::{Packed, Shared, health};
use crate::state::{LogCore, SegmentPosition, TailBatch};

/// The maximum size of one write, in bytes.
const PIECE_SIZE_MAX: u64 = 1024 * 1024;

/// The first preallocation of a segment. Each further one doubles the file, up to the maximum step.
const ALLOCATION_MIN: u64 = 16 * 1024;
const ALLOCATION_STEP_MAX: u64 = 8 * 1024 * 1024;

/// The number of times that opening a segment is retried if the file or its directory is being
/// deleted externally.
const REOPENINGS_MAX: usize = 8;

/// Consecutive batches in one segment.
struct Run {
    at: SegmentPosition,
    batches: Vec<TailBatch>,
    size: u64,
    next: Offset,
}

/// Whether anything waits for a write-out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Haste {
    Now,
    /// Each piece waits for its turn, without keeping others from writing the log.
    Lazy,
}

/// Writes a log's durable batches below `until` to its segments. Fails if the log is offline.
///
/// If the disk is full, this waits for space. The batches are safe in the journal meanwhile.
pub(crate) async fn write_out(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    until: Offset,
    haste: Haste,
) -> Result<(), Offline> {
    loop {
        let next_piece = || take_run(core, until, shared.lazy_piece_size(PIECE_SIZE_MAX));
        let piece = (haste == Haste::Lazy).then(next_piece).flatten();
        let piece = piece.map(|it| (it.size, it.next));
        let end = piece.map_or(until, |it| it.1);
        let attempt = async || write_below(shared, core, end, end == until).await;
        let write = pin!(while_full(shared, core, attempt));
        match piece {
            Some((size, _)) => shared.lazily(size, write).await?,
            None => write.await?,
        }
        if end == until {
            break;
        }
    }
    shared.tails.track(core, &mut core.state.borrow_mut());
    Ok(())
}

/// The reason why a write attempt ended early.
pub(super) enum Stop {
    /// There is no space to create or extend the segment. The attempt can be repeated.
    Full(io::Error),
    Offline(Offline),
}

impl From<Offline> for Stop {
    fn from(why: Offline) -> Self {
        Self::Offline(why)
    }
}

/// Repeats an attempt while the disk is full. The log's `io` permit is released between attempts,
/// so that a deletion can remove the segment that is waiting for space.
pub(super) async fn while_full(
    shared: &Shared,
    core: &LogCore,
    attempt: impl AsyncFn() -> Result<(), Stop>,
) -> Result<(), Offline> {
    let attempt = async || match attempt().await {
        Ok(()) => Ok(Ok(())),
        Err(Stop::Offline(why)) => Ok(Err(why)),
        Err(Stop::Full(error)) => Err(error),
    };
    shared
        .retry_while_full(core, "segment allocation", attempt)
        .await?
}

/// The index and the snapshot follow only the last piece of a write-out.
async fn write_below(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    until: Offset,
    is_last: bool,
) -> Result<(), Stop> {
    // Only one write per log may be in flight, on any path.
    let permit = core.locks.io().await;
    loop {
        core.check_online()?;
        complete_direct_write(shared, core);
        let size_max = piece_size(shared).min(shared.space.write_size_max());
        let Some(run) = take_run(core, until, size_max) else {
            break;
        };
        let written_in = core.state.borrow().written_at.segment;
        if run.at.segment != written_in {
            close_written(shared, core, run.at.segment).await?;
        }
        write_run(shared, core, run).await?;
    }
    if let Some(next_segment) = following_segment(core) {
        close_written(shared, core, next_segment).await?;
    }
    if is_last {
        flush::flush_due(shared, core).await?;
    }
    drop(permit);
    Ok(())
}

/// Closes the segment being written, so that writing can continue with `next_segment`.
///
/// The caller must hold the log's `io` permit.
pub(super) async fn close_written(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    next_segment: Offset,
) -> Result<(), Stop> {
    // Keep the file open, so that an external deletion cannot make the close fail.
    let _file = open_segment(shared, core).await?;
    Ok(flush::close_segment(shared, core, next_segment).await?)
}

/// Opens the segment being written, or creates it.
async fn open_segment(shared: &Shared, core: &LogCore) -> Result<Rc<SegmentFile>, Stop> {
    let open = async || {
        if let Some(file) = open_written(shared, core).await? {
            return Ok(file);
        }
        let segment = core.state.borrow().written_at.segment;
        let created = shared.files.create(&shared.layout, &core.id, segment).await;
        if created.is_err() {
            // The directory entry may not be durable.
            shared.files.evict(core.id.incarnation, Some(segment));
        }
        created
    };
    let mut opened = shared.writes.in_background(Box::pin(open())).await;
    for _ in 0..REOPENINGS_MAX {
        match &opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                opened = shared.writes.in_background(Box::pin(open())).await;
            }
            _ => break,
        }
    }
    opened.map_err(|error| stop(shared, core, "opening a segment", error))
}

fn stop(shared: &Shared, core: &LogCore, what: &str, error: io::Error) -> Stop {
    match core.check_online() {
        Err(why) => Stop::Offline(why),
        Ok(()) if runtime::is_disk_full(&error) => Stop::Full(error),
        Ok(()) => shared.fail_log(core, what, &error).into(),
    }
}

/// Returns the size of one write, which is a multiple of the block size.
pub(super) fn piece_size(shared: &Shared) -> u64 {
    (shared.layout.budget()).piece_size(runtime::now(), PIECE_SIZE_MAX)
}

fn take_run(core: &LogCore, until: Offset, size_max: u64) -> Option<Run> {
    let state = core.state.borrow();
    let until = until.min(state.offsets.durable());
    let mut batches = state.tail.from(state.offsets.written());
    let first = batches.next().filter(|batch| batch.next <= until)?;
    let mut run = Run {
        at: first.at(),
        batches: vec![first.clone()],
        size: first.size(),
        next: first.next,
    };
    for batch in batches {
        let size = run.size + batch.size();
        let continues = batch.segment == first.segment && !batch.is_direct;
        if !continues || batch.next > until || size > size_max {
            break;
        }
        run.batches.push(batch.clone());
        run.size = size;
        run.next = batch.next;
    }
    Some(run)
}

/// Returns the next segment, if all batches of the current one have been written.
fn following_segment(core: &LogCore) -> Option<Offset> {
    let state = core.state.borrow();
    let next = state.segments.after(state.written_at.segment)?;
    (state.offsets.written() >= next && state.written_at.position > 0).then_some(next)
}

/// Opens the segment that contains `written_at`, and preallocates `size` bytes from there. Also
/// returns the existing content of the first block.
///
/// The caller must hold the log's `io` permit.
pub(super) async fn prepare(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    at: SegmentPosition,
    size: u64,
) -> Result<(Rc<SegmentFile>, Vec<u8>), Stop> {
    assert_eq!(core.state.borrow().written_at, at);
    let position = at.position;
    let file = open_segment(shared, core).await?;
    if position > 0 && at == opened_at(core) {
        Box::pin(reopen_index(shared, core, at)).await?;
    }
    let allocated = allocate(shared, core, &file, position + size).await;
    allocated.map_err(|error| stop(shared, core, "segment allocation", error))?;
    let partial = take_partial(shared, core, &file, at)
        .await
        .and_then(|partial| partial.ok_or_else(|| unreadable_records(position)))
        .map_err(|error| shared.fail("reading a segment's last block", &error))?;
    Ok((file, partial))
}

fn opened_at(core: &LogCore) -> SegmentPosition {
    let opened = &core.state.borrow().opened;
    SegmentPosition::new(opened.segment, opened.position)
}

/// Prepares the index of an earlier run's last segment for the first batch of this run.
async fn reopen_index(shared: &Shared, core: &LogCore, at: SegmentPosition) -> Result<(), Stop> {
    let first = {
        let state = core.state.borrow();
        let first = state.tail.from(state.offsets.written()).next();
        first.map(|it| (Boundary::new(it.first, at.position), it.epoch))
    };
    let Some((batch, epoch)) = first else {
        return Ok(());
    };
    let directory = shared.layout.log(&core.id);
    let remove = Box::pin(remove_undone_end(&directory, at.segment, batch, epoch));
    let removed = shared.writes.in_background(remove).await;
    removed.map_err(|error| stop(shared, core, "index write", error))
}

async fn write_run(shared: &Rc<Shared>, core: &Rc<LogCore>, run: Run) -> Result<(), Stop> {
    let SegmentPosition { segment, position } = run.at;
    let (file, partial) = prepare(shared, core, run.at, run.size).await?;
    let end = position + run.size;
    let Packed { mut pieces, spans } = pack(shared, core, &run.batches, &partial);
    drop(run.batches);
    pieces.push_front(Bytes::from(partial).into());
    let write = shared.layout.budget().begin_write(runtime::now());
    let rest = write_blocks(shared, core, &file, &pieces, block_floor(position)).await?;
    (shared.layout.budget()).end_write(write, runtime::now(), Pass::WriteOut, run.size);
    if core.state.borrow().direct.is_writing {
        // The direct write waits for the whole tail, which takes long on a slow disk.
        shared.writes.record_direct_progress();
    }
    let released = {
        let mut state = core.state.borrow_mut();
        state.written_at.position = end;
        state.partial = Some(rest);
        state.segments.mark_written(segment);
        shared.cache.add(core, state.offsets.written(), spans);
        state.release_written(run.next)
    };
    shared.release_tail(released);
    Ok(())
}

/// Prepares batches for their write and for the cache, and counts what that copies.
pub(super) fn pack(
    shared: &Shared,
    core: &LogCore,
    batches: &[TailBatch],
    before: &[u8],
) -> Packed {
    let packed = shared.cache.pack(core, batches, before);
    let pooled_size = |it: &Piece| u64::from(it.is_pooled()) * ByteCount::of(it).0;
    let before: u64 = batches.iter().map(|it| pooled_size(&it.bytes)).sum();
    let after: u64 = packed.pieces.iter().map(pooled_size).sum();
    shared.count(|counters| counters.copied_bytes += after - before);
    packed
}

/// Writes `pieces` at the start of a block, and waits while the disk is full. Returns the bytes in
/// the last block, unless they fill it.
pub(super) async fn write_blocks(
    shared: &Shared,
    core: &LogCore,
    file: &SegmentFile,
    pieces: &VecDeque<Piece>,
    position: u64,
) -> Result<Vec<u8>, Offline> {
    let size: u64 = pieces.iter().map(|piece| ByteCount::of(piece).0).sum();
    shared.admit(block_ceil(size)).await;
    let write = async || {
        let mut gather = Gather::with_capacity(2 * pieces.len());
        for piece in pieces {
            gather.push(piece);
        }
        let buffer = gather.finish();
        shared.count(|counters| counters.copied_bytes += buffer.copied_size().0);
        if mutants::is_on(Mutant::FreedBeforeWritten) {
            pieces.iter().for_each(Piece::free_too_early);
        }
        let written = file.file.write_at(buffer, position);
        shared.writes.in_background(written).await
    };
    let written = shared.retry_while_full(core, "segment write", write);
    written.await?;
    shared.count(|counters| counters.segment_written_bytes += block_ceil(size));
    let mut skipped = ByteCount(block_floor(size)).as_usize();
    let mut last_block = Vec::with_capacity(ByteCount(size % BLOCK_SIZE).as_usize());
    for piece in pieces {
        let (before, within) = piece.split_at(skipped.min(piece.len()));
        skipped -= before.len();
        last_block.extend_from_slice(within);
    }
    Ok(last_block)
}

/// Reads the block that the next append would rewrite, before that append gets its position. If the
/// block is unreadable, the append starts a new segment, because the error may pass.
pub(super) async fn load_partial(shared: &Shared, core: &LogCore) {
    let wanted = || {
        let state = core.state.borrow();
        let at = state.active.at;
        let is_unknown = state.partial.is_none() && block_floor(at.position) < at.position;
        (is_unknown && at == state.written_at).then_some(at)
    };
    if wanted().is_none() {
        return;
    }
    let _io = core.locks.io().await;
    let Some(at) = wanted() else {
        return;
    };
    // Other errors, such as a missing file, are handled by the write.
    let Ok(file) = shared.open_segment(core, at.segment).await else {
        return;
    };
    match take_partial(shared, core, &file, at).await {
        Ok(Some(partial)) => core.state.borrow_mut().partial = Some(partial),
        Ok(None) => {
            let active = &mut core.state.borrow_mut().active;
            active.is_damaged |= active.at == at;
        }
        Err(error) => tracing::debug!(log = %core.id, %error, "cannot read the last block"),
    }
}

/// Returns the bytes that precede a position in its block, or `None` if they are unreadable.
async fn take_partial(
    shared: &Shared,
    core: &LogCore,
    file: &SegmentFile,
    at: SegmentPosition,
) -> io::Result<Option<Vec<u8>>> {
    let SegmentPosition { segment, position } = at;
    let floor = block_floor(position);
    let size = ByteCount(position - floor).as_usize();
    if size == 0 {
        return Ok(Some(Vec::new()));
    }
    let known = core.state.borrow_mut().partial.take();
    if let Some(known) = known {
        assert_eq!(known.len(), size);
        return Ok(Some(known));
    }
    let directory = shared.layout.log(&core.id);
    let read = Box::pin(read_block(&directory, &file.file, floor));
    let Some(block) = shared.writes.in_background(read).await? else {
        let position = floor;
        health::record_read_error(shared, core, &ReadError::Corrupt { segment, position });
        return Ok(None);
    };
    let partial = block.get(..size).ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(Some(partial.to_vec()))
}

/// Preallocates space up to `end`.
async fn allocate(shared: &Shared, core: &LogCore, file: &SegmentFile, end: u64) -> io::Result<()> {
    if file.allocated.get() >= end {
        return Ok(());
    }
    let from = block_ceil(file.allocated.get());
    let needed = block_ceil(end);
    let largest = block_ceil(core.state.borrow().config.segment_size_max.0);
    let step = from.clamp(ALLOCATION_MIN, ALLOCATION_STEP_MAX);
    // On a full disk, use no more of the released reserve than necessary.
    let mut to = if shared.space.is_full() {
        needed
    } else {
        (from + step).min(largest).max(needed)
    };
    if to > from {
        let allocated = file.file.try_allocate(from, to - from);
        if !shared.writes.in_background(allocated).await? {
            // A whole step of zeros would hold up the journal's writes.
            to = needed;
            Box::pin(allocate_by_writing(shared, file, from, to - from)).await?;
        }
    }
    file.allocated.set(to);
    Ok(())
}

/// Allocates space without `fallocate`. Leaving that to the write of the batches would save the
/// zeros, but on a full disk that write waits with the log's `io` permit, which a deletion needs.
async fn allocate_by_writing(
    shared: &Shared,
    file: &SegmentFile,
    position: u64,
    size: u64,
) -> io::Result<()> {
    shared.admit(size).await;
    let allocated = file.file.allocate(position, size);
    shared.writes.in_background(allocated).await?;
    shared.count(|counters| counters.other_written_bytes += size);
    Ok(())
}

/// Advances `written` past directly written batches once their frame is durable.
///
/// The caller must hold the log's `io` permit.
pub(crate) fn complete_direct_write(shared: &Shared, core: &Rc<LogCore>) {
    let released = {
        let state = &mut *core.state.borrow_mut();
        let durable = state.offsets.durable();
        let written = &mut state.direct.written;
        let Some(direct) = written.take_if(|direct| direct.first < durable) else {
            return;
        };
        // No other write can have happened before the frame became durable.
        assert!(state.offsets.written() <= direct.first);
        let ends = direct.batches.first().zip(direct.batches.last());
        let (batch, last) = ends.expect("a run has a batch");
        let size: u64 = direct.batches.iter().map(TailBatch::size).sum();
        let next = last.next;
        let at = state.written_at;
        assert_eq!(at, batch.at());
        state.written_at.position += size;
        state.partial = Some(direct.partial);
        shared
            .cache
            .add(core, state.offsets.written(), direct.spans);
        state.release_written(next)
    };
    shared.release_tail(released);
}

/// Syncs every segment with unsynced writes, for a checkpoint, and advances `synced` to the value
/// that `written` had at the start. Fails if the log is offline.
pub(crate) async fn sync(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    // Serialize syncs, so that a second one cannot return before the first has finished.
    let permit = core.locks.syncing().await;
    core.check_online()?;
    let (segments, written, truncations) = {
        let mut state = core.state.borrow_mut();
        let segments = state.segments.take_unsynced();
        (segments, state.offsets.written(), state.truncations)
    };
    for segment in segments {
        let write = shared.layout.budget().begin_write(runtime::now());
        shared.admit(0).await;
        let open = Box::pin(shared.open_segment(core, segment));
        let opened = shared.writes.in_background(open).await;
        let file = match opened {
            Ok(file) => file,
            // Retention and truncation sync the files that they keep.
            Err(_) if is_gone(core, segment, truncations) => continue,
            // The file was deleted externally, along with the data to sync. The next write or
            // inspection reports that.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(shared.fail_log(core, "opening a segment", &error)),
        };
        let synced = shared.writes.in_background(file.file.sync_data()).await;
        synced.map_err(|error| shared.fail("segment sync", &error))?;
        (shared.layout.budget()).end_write(write, runtime::now(), Pass::WriteOut, 0);
    }
    // A sync that began before a truncation does not cover the records now at those offsets.
    if core.state.borrow().truncations == truncations {
        core.update(|state| state.offsets.advance_synced(written));
    } else if mutants::is_on(Mutant::StaleSyncMovesDurable) {
        core.update(|state| state.offsets.advance_durable(written));
    }
    drop(permit);
    Ok(())
}

/// Returns whether a segment may have been deleted or truncated meanwhile.
fn is_gone(core: &LogCore, segment: Offset, truncations: u32) -> bool {
    let state = core.state.borrow();
    let is_removed = core.progress.get().offline.is_some();
    is_removed || segment < state.offsets.first_segment() || truncations != state.truncations
}
