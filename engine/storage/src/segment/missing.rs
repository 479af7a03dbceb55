//! Handles segments that were deleted or truncated externally. Each is replaced with a placeholder
//! or padded to its former length.
//!
//! | segment | is checked |
//! |---|---|
//! | the one being written | before every write |
//! | those from earlier runs | when the log is loaded: each must end where the next one starts (`gaps`) |
//! | all | by [`crate::Log::inspect_files`] |

use std::io;
use std::rc::Rc;

use runtime::{File, OpenMode};
use types::Offset;
use types::size::block_ceil;

use super::placeholder::Marker;
use crate::disk::{SegmentFile, fs, index_name, segment_name};
use crate::error::ReadError;
use crate::index::IndexTail;
use crate::shared::{Shared, WHOLE_LOG, health};
use crate::state::{LogCore, LogState, SegmentPosition};

/// Opens a segment. Returns `None` if its file is missing or shorter than `length`.
async fn open_intact(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
    length: u64,
) -> io::Result<Option<Rc<SegmentFile>>> {
    match shared.open_segment(core, segment).await {
        Ok(file) => {
            let size = file.file.linked_size()?;
            Ok(size.is_some_and(|size| size >= length).then_some(file))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Opens the segment being written, and restores its file if necessary. Returns `None` if it has no
/// batch yet.
///
/// The caller must hold the log's `io` permit. The check costs one `fstat`.
pub(crate) async fn open_written(
    shared: &Shared,
    core: &LogCore,
) -> io::Result<Option<Rc<SegmentFile>>> {
    let SegmentPosition { segment, position } = core.state.borrow().written_at;
    if position == 0 {
        if shared.files.is_shortened(core.id.incarnation, segment, 0) {
            core.state.borrow_mut().direct.written = None;
            shared.files.evict(core.id.incarnation, Some(segment));
        }
        return Ok(None);
    }
    if let Some(file) = open_intact(shared, core, segment, position).await? {
        return Ok(Some(file));
    }
    restore_written(shared, core).await?;
    let file = shared.open_segment(core, segment).await?;
    Ok(Some(file))
}

/// Ensures that the segment being written has a file that the tail can be written to.
///
/// The caller must hold the log's `io` permit.
pub(crate) async fn restore_written(shared: &Shared, core: &LogCore) -> io::Result<()> {
    let (SegmentPosition { segment, position }, next) = {
        let state = &mut *core.state.borrow_mut();
        // The tail still has these batches.
        state.direct.written = None;
        state.partial = None;
        (state.written_at, state.offsets.written())
    };
    invalidate(shared, core, segment);
    if position == 0
        || open_intact(shared, core, segment, position)
            .await?
            .is_some()
    {
        return Ok(());
    }
    {
        let state = &mut *core.state.borrow_mut();
        state.active.is_damaged |= state.active.at.segment == segment;
        restart_index(state, segment);
    }
    let marker = Marker {
        next,
        length: position,
    };
    restore(shared, core, segment, marker, block_ceil(position)).await
}

/// Replaces a segment's index with one that covers only the batches still in memory.
fn restart_index(state: &mut LogState, segment: Offset) {
    let mut index = IndexTail::default();
    if let Some(old) = state.segments.index(segment) {
        index.max_timestamp = old.max_timestamp;
    }
    let unwritten = state.tail.from(state.offsets.written());
    for batch in unwritten.take_while(|batch| batch.segment == segment) {
        index.record(&batch.indexed(), state.config.index_interval.0);
    }
    state.segments.open(segment, index);
}

/// Restores the files of the given closed segments, which must be sorted, unless they turn out to
/// be intact. Consecutive missing segments share one placeholder.
///
/// The caller must exclude deletion, truncation and compaction.
pub(crate) async fn restore_closed(
    shared: &Shared,
    core: &LogCore,
    segments: &[Offset],
) -> io::Result<()> {
    let directory = shared.layout.log(&core.id);
    let mut absent = Vec::new();
    for &segment in segments {
        // Do this first, because an open descriptor pins the space of a deleted file.
        invalidate(shared, core, segment);
        if !runtime::exists(&directory.join(segment_name(segment))).await? {
            absent.push(segment);
        }
    }
    for &segment in segments {
        let Some(length) = core.state.borrow().segments.closed().get(&segment).copied() else {
            continue;
        };
        if open_intact(shared, core, segment, length).await?.is_some() {
            continue;
        }
        let is_absent = |segment: &Offset| absent.binary_search(segment).is_ok();
        let (merged, next) = {
            let state = core.state.borrow();
            let later = || {
                state
                    .segments
                    .closed()
                    .range(segment..)
                    .skip(1)
                    .map(|it| *it.0)
            };
            let merged = later().take_while(|it| is_absent(&segment) && is_absent(it));
            let merged: Vec<Offset> = merged.collect();
            let next = later().nth(merged.len());
            (merged, next.unwrap_or(state.written_at.segment))
        };
        restore(shared, core, segment, Marker::alone(next), length).await?;
        if merged.is_empty() {
            continue;
        }
        for &segment in &merged {
            let state = &mut *core.state.borrow_mut();
            state.segments.merge_into_placeholder(segment);
            state.holes.fill(segment);
        }
        health::clear_rewritten(shared, core, segment..next);
        for segment in merged {
            fs::remove_if_there(&directory.join(index_name(segment))).await?;
        }
    }
    Ok(())
}

/// Replaces a missing or empty file with a placeholder. A truncated file is padded with zeros to
/// `length` instead, which preserves its remaining batches.
async fn restore(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
    marker: Marker,
    length: u64,
) -> io::Result<()> {
    let path = shared.layout.log(&core.id).join(segment_name(segment));
    let size = match File::open(&path, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        opened => {
            let file = opened?;
            let size = file.size().await?;
            if size > 0 {
                file.set_len(length.max(size)).await?;
                file.sync_data().await?;
            }
            file.close().await?;
            size
        }
    };
    if size > 0 {
        invalidate(shared, core, segment);
        let position = size;
        health::record_read_error(shared, core, &ReadError::Corrupt { segment, position });
        return Ok(());
    }
    put_placeholder(shared, core, segment, marker).await?;
    core.state
        .borrow_mut()
        .segments
        .shrink_to_placeholder(segment, marker.length);
    invalidate(shared, core, segment);
    health::record_missing(shared, core, segment, marker.next);
    health::count_missing(shared, core, segment, marker.next);
    Ok(())
}

/// Creates a placeholder. Fails if the whole data directory is gone, because it may have been
/// unmounted.
pub(crate) async fn put_placeholder(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
    marker: Marker,
) -> io::Result<()> {
    if !runtime::exists(&shared.layout.journal(shared.shard)).await? {
        let text = format!("{} is gone", shared.layout.path().display());
        return Err(io::Error::new(io::ErrorKind::NotADirectory, text));
    }
    core.check_online().map_err(io::Error::other)?;
    let directory = shared.layout.log(&core.id);
    let put = async || marker.put(&directory, segment).await;
    let put = shared.space.try_with_reserve(put).await;
    shared.files.evict(core.id.incarnation, Some(segment));
    put
}

/// Drops all cached state of a segment's file, because the path may now refer to a different file.
fn invalidate(shared: &Shared, core: &LogCore, segment: Offset) {
    let state = &mut *core.state.borrow_mut();
    state.segments.invalidate_files();
    shared.cache.forget(core, WHOLE_LOG);
    shared.evict_segment(core, segment);
}
