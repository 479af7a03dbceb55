//! Repairs damage in place, which is possible if another replica has exactly the bytes that the
//! segment once had, and if no state of the log was derived from the damaged ones.
//!
//! A patch needs no journal entry. It changes only bytes that are damaged, so whichever of its
//! sectors survive a crash, the segment is no worse than before.

use std::io;

use record::{Batches, check_stored};
use runtime::{File, OpenMode};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, Offset};

use super::error::RepairError;
use super::rewriter::FoundBatches;
use super::spots::{Spot, open_unchanged, survey};
use crate::compaction::Segment;
use crate::disk::{fs, segment_name};
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::OpenSegment;
use crate::shared::{WHOLE_LOG, health};

/// The largest spot that is patched, in bytes. Its replacement is held in memory.
const PATCH_SIZE_MAX: u64 = 16 * 1024 * 1024;

/// The size of one write, in bytes.
const PIECE_SIZE: usize = 256 * 1024;

impl Log {
    /// Patches the known damage of a segment. Returns `false` if the segment must be rewritten. A
    /// spot that no replica has does not keep the others from being patched.
    pub(super) async fn patch<F>(&self, segment: Segment, find: &F) -> Result<bool, RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let base = segment.base;
        let known = health::damaged_positions(&self.core, base);
        if known.is_empty() || !self.may_patch(base) {
            return Ok(false);
        }
        let mut open = open_unchanged(self, segment).await?;
        if open.index.max_timestamp().is_none() {
            // The index ends at the damage.
            return Ok(false);
        }
        let spots = survey(&open, &known).await?;
        let place = known.first().map(|&position| (base, position));
        if spots.is_empty() && self.dismissed.replace(place) == place {
            // The error keeps returning, so the records must move to other blocks.
            return Ok(false);
        }
        let mut absent = Vec::new();
        let mut unfit = 0;
        for spot in &spots {
            match self.replacement(&open, spot, find).await {
                Ok(Some(bytes)) if self.overwrite(&open, spot, &bytes).await? => {}
                Ok(Some(_)) => return Ok(false),
                Ok(None) => unfit += 1,
                Err(RepairError::NotFound { from }) => absent.push(from),
                Err(error) => return Err(error),
            }
        }
        let is_written = absent.len() + unfit < spots.len();
        if unfit > 0 && !is_written {
            return Ok(false);
        }
        let left = if is_written {
            drop(open);
            self.forget_old_bytes(base).await;
            open = open_unchanged(self, segment).await?;
            let starts: Vec<u64> = spots.iter().map(|it| it.positions.start).collect();
            survey(&open, &starts).await?
        } else {
            spots.clone()
        };
        if !open.index.is_current() || !self.may_patch(base) {
            return Err(RepairError::Changed);
        }
        self.update_findings(base, &known, &spots, &left);
        if let Some(&from) = absent.first() {
            return Err(RepairError::NotFound { from });
        }
        let is_repaired = is_written && left.is_empty();
        self.shared
            .count(|it| it.repaired_segments += u64::from(is_repaired));
        Ok(left.is_empty())
    }

    fn may_patch(&self, base: Offset) -> bool {
        let state = self.core.state.borrow();
        let has_holes = state.holes.iter().any(|it| it.segment == base);
        !(self.may_be_compacted()
            || has_holes
            || state.has_doubts()
            || state.segments.is_missing(base))
    }

    /// Returns whether the log is configured for compaction, or has been compacted earlier.
    pub fn may_be_compacted(&self) -> bool {
        let state = self.core.state.borrow();
        state.config.compaction.is_some() || state.staged_end.has_gaps
    }

    /// Fetches the batches of a spot. Returns `None` unless they fit both the spot and the index.
    async fn replacement<F>(
        &self,
        open: &OpenSegment<'_>,
        spot: &Spot,
        find: &F,
    ) -> Result<Option<Vec<u8>>, RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let mut from = spot.offsets.start;
        if spot.size() > PATCH_SIZE_MAX || self.is_deleted(from) {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        while from < spot.offsets.end {
            let found = find(from, spot.offsets.end)
                .await
                .filter(|it| it.next > from);
            let found = found.ok_or(RepairError::NotFound { from })?;
            for batch in Batches::new(&found.batches) {
                let checked = batch.ok().and_then(|it| check_stored(it).ok());
                let checked = checked.ok_or(RepairError::NotFound { from })?;
                let header = checked.header();
                let position = spot.positions.start + ByteCount::of(&bytes).0;
                // An index that was rebuilt around the damage lacks its epochs and timestamps.
                let by_position = open.index.floor_by_position(position).await?;
                let by_time = open.index.floor_by_time(header.max_timestamp()).await?;
                let fits = checked.base_offset() == from
                    && position + checked.size().0 <= spot.positions.end
                    && header.original_crc().is_some()
                    && header.leader_epoch() == Some(by_position.epoch)
                    && by_time.position <= position;
                if !fits {
                    return Ok(None);
                }
                bytes.extend_from_slice(checked.bytes());
                from = checked.end_offset();
                runtime::yield_if_due().await;
            }
            if from < found.next {
                return Ok(None);
            }
        }
        let is_whole = from == spot.offsets.end && ByteCount::of(&bytes).0 == spot.size();
        Ok(is_whole.then_some(bytes))
    }

    /// Returns whether the bytes were written. A bad sector may refuse writes too, so an error
    /// condemns only this file, which a rewrite then checks and replaces.
    async fn overwrite(
        &self,
        open: &OpenSegment<'_>,
        spot: &Spot,
        bytes: &[u8],
    ) -> Result<bool, RepairError> {
        let segment = open.index.segment;
        self.shared.admit(spot.size()).await;
        let _segments_lock = self.core.locks.replace_segments().await;
        self.core.check_online()?;
        if !open.index.is_current() || !self.core.state.borrow().segments.is_closed(segment) {
            return Err(RepairError::Changed);
        }
        let written = async {
            let directory = self.shared.layout.log(&self.core.id);
            let file =
                File::open(&directory.join(segment_name(segment)), OpenMode::Existing).await?;
            write_between(&file, spot, bytes, open.index.end.position).await?;
            file.close().await
        };
        let written = written.await.inspect_err(|error| {
            tracing::info!(log = %self.core.id, %segment, %error, "cannot repair a segment in place");
        });
        Ok(written.is_ok())
    }

    /// Makes reads that are in progress start again, instead of reporting the damage once more.
    async fn forget_old_bytes(&self, base: Offset) {
        let _segments_lock = self.core.locks.replace_segments().await;
        self.core.state.borrow_mut().segments.invalidate_files();
        self.shared.cache.forget(&self.core, WHOLE_LOG);
        self.shared
            .files
            .evict(self.core.id.incarnation, Some(base));
    }

    /// Replaces the findings that were `known` or are in `spots` with those that are `left`.
    fn update_findings(&self, segment: Offset, known: &[u64], spots: &[Spot], left: &[Spot]) {
        for spot in left {
            let position = spot.positions.start;
            self.record_error(ReadError::Corrupt { segment, position });
        }
        health::clear_positions(&self.core, segment, |position| {
            let is_in = |spots: &[Spot]| spots.iter().any(|it| it.contains(position));
            (known.contains(&position) || is_in(spots)) && !is_in(left)
        });
    }
}

/// Durably writes the blocks of a spot in a segment of `length` bytes, and keeps their other bytes.
async fn write_between(file: &File, spot: &Spot, bytes: &[u8], length: u64) -> io::Result<()> {
    let read = async |from: u64, until: u64| {
        let size = ByteCount(until - from).as_usize();
        // Even an empty read would fail in an unreadable block.
        if size == 0 {
            return Ok(Vec::new());
        }
        let read = file.read_at(from, size).await?;
        let whole = (read.len() == size).then(|| read.to_vec());
        whole.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
    };
    if file.size().await? < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut position = block_floor(spot.positions.start);
    let end = block_ceil(spot.positions.end);
    let mut blocks = read(position, spot.positions.start).await?;
    blocks.extend_from_slice(bytes);
    blocks.extend(read(spot.positions.end, end.min(length)).await?);
    for piece in blocks.chunks(PIECE_SIZE) {
        file.write_at(fs::padded(piece), position).await?;
        position += ByteCount::of(piece).0;
    }
    if end > length {
        file.set_len(length).await?;
    }
    file.sync_data().await
}
