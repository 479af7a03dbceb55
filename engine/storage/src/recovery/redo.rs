//! Redo for one log: writes its frames to its segments, and removes anything after its end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use runtime::{AlignedBuffer, File, OpenMode};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount, Incarnation, Offset};

use super::chain::ReadFrame;
use crate::disk::{
    Finding, aborted_name, any_segment_of, fs, index_name, read_block, read_prefix, root_of,
    segment_name, unreadable_records,
};
use crate::error::Error;
use crate::format::{Entry, Extent, LogEnd};
use crate::index::{Boundary, ENTRY_SIZE, IndexKey, remove_undone_end};
use crate::mutants::{self, Mutant};
use crate::segment::{Marker, remove_segments, swap_in};
use crate::state::SegmentPosition;

/// The size of one read when verifying a direct write.
const CHECKED_PIECE_SIZE: u64 = 1024 * 1024;

/// How often, and at what interval, an unreadable block with records is tried again.
const REREADS_MAX: usize = 4;
const REREAD_PAUSE: Duration = Duration::from_millis(250);

/// Consecutive bytes in one segment.
#[derive(Debug)]
struct Run {
    /// The base offset of the first batch.
    first: Offset,
    position: u64,
    payload: Vec<Bytes>,
    size: u64,
}

impl Run {
    fn end(&self) -> u64 {
        self.position + self.size
    }

    /// Removes everything at or after `position`.
    fn clip(&mut self, position: u64) {
        while self.size > 0 && self.end() > position {
            let excess = self.end() - position;
            let Some(last) = self.payload.last_mut() else {
                return;
            };
            let removed = excess.min(ByteCount::of(last).0);
            last.truncate(last.len() - ByteCount(removed).as_usize());
            self.size -= removed;
            if last.is_empty() {
                self.payload.pop();
            }
        }
    }
}

/// Batches that were synced in their segment before their frame was journaled.
#[derive(Clone, Copy, Debug)]
struct Direct {
    extent: Extent,
    crc: u32,
    check: Check,
}

/// The time at which directly written batches are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Now,
    /// On their first read, like any other data in a segment.
    Later,
}

/// A compacted file that replaces the segments from `segment` to `next`.
#[derive(Clone, Copy, Debug)]
struct Compacted {
    segment: Offset,
    next: Offset,
    number: u64,
}

/// The redo work for one log.
#[derive(Debug, Default)]
pub(crate) struct Redo {
    runs: BTreeMap<Offset, Vec<Run>>,
    /// Batches that are already in their segment.
    direct: Vec<Direct>,
    /// The length and end offset of each segment that the frames mention.
    lengths: BTreeMap<Offset, (u64, Offset)>,
    /// Whether the log was truncated, so that there may be files after its last segment.
    is_truncated: bool,
    /// The first batch, if it begins an epoch or may follow a gap.
    jump: Option<Extent>,
    /// The last compaction. A later truncation or deletion clears it, because the compaction had
    /// been applied by then.
    compacted: Option<Compacted>,
    /// Whether the log was reset and nothing was stored since, so that its old files may still
    /// exist.
    is_reset: bool,
}

/// A segment that is being redone.
struct Segment<'a> {
    directory: &'a Path,
    file: &'a File,
    log: Incarnation,
    base: Offset,
    /// The position after its last batch.
    length: u64,
    /// The positions of the unreadable blocks that were found.
    unreadable: RefCell<Vec<u64>>,
}

impl Segment<'_> {
    /// Records an unreadable block durably, because the next replay may not meet it again.
    async fn report(&self, position: u64) {
        self.unreadable.borrow_mut().push(position);
        let finding = Finding {
            log: self.log,
            segment: self.base,
            position,
        };
        finding.save(root_of(self.directory)).await;
    }
}

/// Whether directory entries have changed, so that the directory must be synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    Unchanged,
    Changed,
}

impl Redo {
    /// Adds the log's next frame. `before` is the log's end before that frame.
    pub(crate) fn record(&mut self, read: &ReadFrame, before: &LogEnd, check: Check) {
        // Any other entry after a reset was staged when the old files were already gone.
        let is_metadata_only = matches!(
            read.frame.entry,
            Entry::Epoch { .. } | Entry::Tombstones { .. }
        );
        self.is_reset &= is_metadata_only;
        match read.frame.entry {
            Entry::Data(extent) => {
                self.record_jump(&extent, before);
                self.record_extent(&extent, before);
                self.record_data(&extent, &read.payload);
            }
            Entry::Direct { extent, crc } => {
                self.record_extent(&extent, before);
                self.direct.push(Direct { extent, crc, check });
            }
            Entry::Truncate {
                segment,
                position,
                next,
                ..
            } => {
                // Clip earlier frames at the truncation point.
                self.is_truncated = true;
                self.compacted = None;
                let point = (segment, position);
                self.direct
                    .retain(|direct| (direct.extent.segment, direct.extent.end()) <= point);
                self.runs.retain(|&base, _| base <= segment);
                self.lengths.retain(|&base, _| base < segment);
                self.lengths.insert(segment, (position, next));
                if let Some(runs) = self.runs.get_mut(&segment) {
                    runs.retain_mut(|run| {
                        run.clip(position);
                        run.size > 0
                    });
                }
            }
            Entry::Start { segment, .. } => {
                self.compacted = None;
                self.direct
                    .retain(|direct| direct.extent.segment >= segment);
                self.runs.retain(|&base, _| base >= segment);
                self.lengths.retain(|&base, _| base >= segment);
            }
            Entry::Segment { first } => self.record_roll(first, before),
            Entry::Compact {
                segment,
                next,
                number,
                ..
            } => {
                // Earlier frames for these segments do not apply to the new file.
                let is_unaffected = |base: Offset| base < segment || next <= base;
                self.direct
                    .retain(|direct| is_unaffected(direct.extent.segment));
                self.runs.retain(|&base, _| is_unaffected(base));
                self.lengths.retain(|&base, _| is_unaffected(base));
                self.compacted = Some(Compacted {
                    segment,
                    next,
                    number,
                });
            }
            Entry::Begin { .. } => {
                *self = Self {
                    is_reset: true,
                    ..Self::default()
                }
            }
            Entry::Epoch { .. } | Entry::Tombstones { .. } => {}
        }
    }

    fn record_jump(&mut self, extent: &Extent, before: &LogEnd) {
        let is_new_epoch = extent.epoch > before.epoch || before.epoch_start >= before.next;
        if self.lengths.is_empty() && (is_new_epoch || extent.has_gaps) {
            self.jump = Some(*extent).filter(|it| it.position > 0);
        }
    }

    /// Records the segment's length including this extent.
    fn record_extent(&mut self, extent: &Extent, before: &LogEnd) {
        self.record_roll(extent.segment, before);
        self.lengths
            .insert(extent.segment, (extent.end(), extent.next));
    }

    /// If `segment` is new, records the final length of the previous segment.
    fn record_roll(&mut self, segment: Offset, before: &LogEnd) {
        if segment > before.segment && before.position > 0 {
            self.lengths
                .insert(before.segment, (before.position, segment));
        }
    }

    fn record_data(&mut self, extent: &Extent, payload: &Bytes) {
        let runs = self.runs.entry(extent.segment).or_default();
        let size = u64::from(extent.size);
        match runs.last_mut() {
            Some(last) if last.end() == extent.position => {
                last.payload.push(payload.clone());
                last.size += size;
            }
            _ => runs.push(Run {
                first: extent.first,
                position: extent.position,
                payload: vec![payload.clone()],
                size,
            }),
        }
    }

    /// Returns whether the log's files need no changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.lengths.is_empty() && self.compacted.is_none() && !self.is_reset
    }

    /// Returns whether the log's directory is missing and the frames do not have all its records.
    pub(crate) async fn is_lost(&self, directory: &Path, end: &LogEnd) -> Result<bool, Error> {
        let first = self.runs.first_key_value();
        let has_first = first.is_some_and(|(&segment, runs)| {
            segment <= end.first_segment && runs.first().is_some_and(|run| run.position == 0)
        });
        if !end.has_files() || (has_first && self.direct.is_empty()) {
            return Ok(false);
        }
        Ok(!fs::exists(directory).await?)
    }

    /// Applies the frames, so that the files contain exactly the log up to `end`. A segment that
    /// was deleted externally becomes a placeholder with the batches that the journal still has.
    ///
    /// Adds the unreadable blocks that it finds to `unreadable`, even if it then fails. `end` changes
    /// if the last batches have to avoid such a block. It can be retried after an error.
    pub(crate) async fn apply(
        mut self,
        directory: &Path,
        end: &mut LogEnd,
        unreadable: &mut Vec<SegmentPosition>,
    ) -> Result<(), Error> {
        if self.is_reset {
            let removed = remove_segments(None, directory).await;
            return removed.map_err(Error::io("removal", directory));
        }
        if let Some(file) = self.compacted {
            let renamed = swap_in(None, directory, file.segment, file.next, file.number).await;
            renamed.map_err(Error::io("compaction", directory))?;
        }
        let mut names = Names::Unchanged;
        if self.is_truncated {
            let kept = (end.position > 0).then_some(end.segment);
            names = remove_truncated(directory, kept, end.segment).await?;
            remove_stale_index(directory, end).await?;
            if end.has_transactions {
                remove(directory.join(aborted_name(end.segment))).await?;
            }
        }
        if let Some(first) = self.jump.filter(|_| !self.is_truncated) {
            let batch = Boundary::new(first.first, first.position);
            let removed = remove_undone_end(directory, first.segment, batch, first.epoch);
            (Box::pin(removed).await).map_err(Error::io("index write", directory))?;
        }
        // An interrupted replay may have moved batches, although the block is readable now.
        for (block, first) in self.movable_runs() {
            if fs::exists(&directory.join(segment_name(first))).await? {
                self.move_last_run(directory, block.segment, end).await?;
            }
        }
        while let Err(error) = self.write(directory, end, &mut names, unreadable).await {
            let mut blocks = self.movable_runs().into_iter().map(|it| it.0);
            let block = blocks.find(|it| unreadable.contains(it)).ok_or(error)?;
            self.move_last_run(directory, block.segment, end).await?;
        }
        if names == Names::Changed && !mutants::is_on(Mutant::DirectoryNotSynced) {
            fs::sync_if_there(directory)
                .await
                .map_err(Error::io("sync", directory))?;
        }
        Ok(())
    }

    /// Lists the runs that end a segment and share their first block with earlier batches. Returns
    /// that block and the base offset of each.
    fn movable_runs(&self) -> Vec<(SegmentPosition, Offset)> {
        let movable = |(&segment, runs): (&Offset, &Vec<Run>)| {
            let run = runs.last()?;
            let block = block_floor(run.position);
            let is_last = self.lengths.get(&segment)?.0 == run.end();
            (is_last && block < run.position)
                .then(|| (SegmentPosition::new(segment, block), run.first))
        };
        self.runs.iter().filter_map(movable).collect()
    }

    /// Gives the last run of a segment a new segment. The unreadable block before it then stays as it
    /// is, because it may have the only copy of its records and the error may pass.
    async fn move_last_run(
        &mut self,
        directory: &Path,
        segment: Offset,
        end: &mut LogEnd,
    ) -> Result<(), Error> {
        let run = self.runs.get_mut(&segment).and_then(Vec::pop);
        let run = run.expect("the segment has a movable run");
        let before = self.lengths.insert(segment, (run.position, run.first));
        let (_, next) = before.expect("a segment with a run has a length");
        self.lengths.insert(run.first, (run.size, next));
        if end.segment == segment {
            end.segment = run.first;
            end.position = run.size;
        }
        self.runs
            .insert(run.first, vec![Run { position: 0, ..run }]);
        remove(directory.join(aborted_name(segment))).await
    }

    async fn write(
        &self,
        directory: &Path,
        end: &LogEnd,
        names: &mut Names,
        unreadable: &mut Vec<SegmentPosition>,
    ) -> Result<(), Error> {
        for (&segment, &(length, next)) in &self.lengths {
            let is_empty = segment == end.segment && length == 0;
            if segment < end.first_segment || is_empty {
                continue;
            }
            let path = directory.join(segment_name(segment));
            let mut runs = self.runs.get(&segment).map_or(&[][..], Vec::as_slice);
            let (file, size) = open_segment(&path, names).await?;
            let first = runs.first().map_or(length, |run| run.position);
            if first == 0 || runs.is_empty() {
                // The directory entry may not be durable, because the run that created the file may
                // have crashed first.
                *names = Names::Changed;
            }
            let direct = self.direct.iter();
            let direct = direct.filter(|direct| direct.extent.segment == segment);
            let needed = direct.clone().map(|direct| direct.extent.end());
            let is_short = size < needed.fold(first, u64::max);
            let known = Marker::read(&file)
                .await
                .map_err(Error::io("read", &path))?;
            let lost = match known {
                Some(known) if !is_short && known.length <= length => Some(known),
                // A file that was only truncated keeps its remaining batches and is padded with
                // zeros.
                None if !is_short || size > 0 => None,
                Some(_) | None => Some(Marker { next, length }),
            };
            if is_short {
                tracing::error!(path = %path.display(), "a segment file is missing or too short");
            }
            if let Some(lost) = lost {
                let lost = without_runs(lost, runs);
                runs = runs
                    .split_at(runs.partition_point(|run| run.position < lost.length))
                    .1;
                if lost.length > 0 {
                    let put = lost.put(directory, segment).await;
                    put.map_err(Error::io("creation", &path))?;
                }
            }
            if is_short && lost.is_none() {
                let extended = file.set_len(length).await;
                extended.map_err(Error::io("extension", &path))?;
            }
            let direct = direct.filter(|_| lost.is_none());
            for direct in direct.filter(|direct| direct.check == Check::Now) {
                let checked = check_direct(&file, &path, direct).await;
                checked.map_err(Error::io("read", &path))?;
            }
            let target = Segment {
                directory,
                file: &file,
                log: end.incarnation,
                base: segment,
                length,
                unreadable: RefCell::default(),
            };
            let redone = redo_and_end(&target, runs, end).await;
            let blocks = target.unreadable.take().into_iter();
            unreadable.extend(blocks.map(|it| SegmentPosition::new(segment, it)));
            redone?;
            file.close().await.map_err(Error::io("closing", &path))?;
        }
        Ok(())
    }
}

/// Writes the runs of a segment, removes the bytes after its last batch, and syncs it.
async fn redo_and_end(target: &Segment<'_>, runs: &[Run], end: &LogEnd) -> Result<(), Error> {
    let file = target.file;
    let redone = redo_segment(target, runs).await;
    redone.map_err(Error::io("redo", file.path()))?;
    if target.base == end.segment {
        // Only the journal determines where a log ends. The bytes after that may be part of an
        // interrupted direct write, whose content a client controls.
        let truncated = fs::truncate_segment(target.directory, file, end.position).await;
        truncated.map_err(Error::io("truncation", file.path()))
    } else {
        let closed = close(target).await;
        closed.map_err(Error::io("closing", file.path()))
    }
}

/// Returns the part that is still missing after redoing the run that reaches the end of the missing
/// range.
fn without_runs(lost: Marker, runs: &[Run]) -> Marker {
    let reaches = |run: &&Run| run.position < lost.length && lost.length <= run.end();
    runs.iter().find(reaches).map_or(lost, |run| Marker {
        next: run.first,
        length: run.position,
    })
}

/// Opens a segment, creating it and its directory if necessary. Also returns its size.
async fn open_segment(path: &Path, names: &mut Names) -> Result<(File, u64), Error> {
    let opened = async {
        let file = match File::open(path, OpenMode::Existing).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                *names = Names::Changed;
                let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
                runtime::create_dir_all(directory).await?;
                File::open(path, OpenMode::Create).await?
            }
            other => other?,
        };
        let size = file.size().await?;
        Ok((file, size))
    };
    opened.await.map_err(Error::io("opening", path))
}

/// Verifies the checksum of directly written batches, and logs an error on a mismatch.
///
/// Only this range is affected: the log keeps its end, and reads of the range fail.
async fn check_direct(file: &File, path: &Path, direct: &Direct) -> io::Result<()> {
    let Direct { extent, crc, .. } = direct;
    let (mut position, mut found) = (extent.position, 0);
    while position < extent.end() {
        let length = CHECKED_PIECE_SIZE.min(extent.end() - position);
        let piece = read_prefix(file, position, ByteCount(length).as_usize()).await?;
        found = crc32c::crc32c_append(found, &piece);
        position += length;
        runtime::yield_if_due().await;
    }
    if found != *crc {
        let (path, first, next) = (path.display(), extent.first, extent.next);
        tracing::error!(%path, %first, %next, "acknowledged records are damaged: reads of them return an error");
    }
    Ok(())
}

async fn redo_segment(segment: &Segment<'_>, runs: &[Run]) -> io::Result<()> {
    let file = segment.file;
    let end = runs.iter().map(Run::end).max().unwrap_or(0);
    let size = file.size().await?;
    if size < end {
        let from = block_floor(size);
        file.allocate(from, block_ceil(end) - from).await?;
    }
    for run in runs {
        let is_written = overlay(segment, run.position, &run.payload).await?;
        // A direct write follows any other run, and has synced that run in the segment.
        if !is_written && run.end() == segment.length {
            return Err(unreadable_records(run.position));
        }
    }
    Ok(())
}

/// Truncates a closed segment to its exact length and syncs it.
async fn close(segment: &Segment<'_>) -> io::Result<()> {
    let file = segment.file;
    if let Some(block) = fs::set_segment_len(segment.directory, file, segment.length).await? {
        segment.report(block).await;
    }
    file.sync_data().await
}

/// Removes the truncated segments, which are those from `last` on except for `kept`.
async fn remove_truncated(
    directory: &Path,
    kept: Option<Offset>,
    last: Offset,
) -> Result<Names, Error> {
    let listed = match runtime::list_dir(directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Names::Unchanged),
        other => other.map_err(Error::io("listing", directory))?,
    };
    for entry in listed {
        let is_truncated = |segment| segment >= last && Some(segment) != kept;
        if any_segment_of(&entry.name).is_some_and(is_truncated) {
            remove(directory.join(entry.name)).await?;
        }
    }
    // Sync even if nothing was removed now, because an interrupted removal may not be durable.
    Ok(Names::Changed)
}

/// Removes the last segment's index if it predates the last truncation. Once the segment is closed,
/// its index is trusted regardless of its truncation count.
async fn remove_stale_index(directory: &Path, end: &LogEnd) -> Result<(), Error> {
    let path = directory.join(index_name(end.segment));
    let read = async {
        let file = File::open(&path, OpenMode::Existing).await?;
        read_prefix(&file, 0, ENTRY_SIZE).await
    };
    let header = match read.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(Error::io("read", &path))?,
    };
    let key = IndexKey::of_file(end.segment, &header);
    if key.is_some_and(|key| key.truncations == end.truncations) {
        return Ok(());
    }
    remove(path).await
}

async fn remove(path: PathBuf) -> Result<(), Error> {
    let removed = fs::remove_if_there(&path).await;
    removed.map_err(Error::io("removal", path))
}

/// The size of one write, in bytes.
const PIECE_SIZE: u64 = 1024 * 1024;

/// Writes the concatenated pieces of `payload` at an unaligned position.
///
/// The first and last block are read beforehand if they have other records to preserve. Stops and
/// returns `false` if one of them is unreadable.
async fn overlay(segment: &Segment<'_>, position: u64, payload: &[Bytes]) -> io::Result<bool> {
    let size: u64 = payload.iter().map(|bytes| ByteCount::of(bytes).0).sum();
    let end = position + size;
    let mut pieces = payload.iter();
    let mut current: &[u8] = &[];
    let mut at = position;
    while at < end {
        let floor = block_floor(at);
        let until = end.min(floor + PIECE_SIZE);
        let length = block_ceil(until) - floor;
        let mut buffer = AlignedBuffer::zeroed(ByteCount(length).as_usize());
        if !mutants::is_on(Mutant::PaddedRedo) {
            if floor < at && !copy_block(segment, floor, &mut buffer, 0).await? {
                return Ok(false);
            }
            let is_copied = floor < at && length == BLOCK_SIZE;
            if until < segment.length.min(floor + length)
                && !is_copied
                && !copy_block(segment, floor, &mut buffer, length - BLOCK_SIZE).await?
            {
                return Ok(false);
            }
        }
        let used = ByteCount(at - floor).as_usize()..ByteCount(until - floor).as_usize();
        let mut target = buffer.get_mut(used).ok_or(io::ErrorKind::InvalidInput)?;
        while !target.is_empty() {
            if current.is_empty() {
                current = pieces.next().ok_or(io::ErrorKind::InvalidInput)?;
                continue;
            }
            let count = current.len().min(target.len());
            let (now, later) = current.split_at(count);
            let (dest, rest) = target.split_at_mut(count);
            dest.copy_from_slice(now);
            (current, target) = (later, rest);
        }
        segment.file.write_at(buffer, floor).await?;
        at = until;
    }
    Ok(true)
}

/// Copies the file's block at `floor + offset` into the buffer. Bytes beyond the end of the file
/// stay zero. Returns `false` if the block is unreadable.
async fn copy_block(
    segment: &Segment<'_>,
    floor: u64,
    buffer: &mut AlignedBuffer,
    offset: u64,
) -> io::Result<bool> {
    let position = floor + offset;
    let mut rereads = 0;
    let block = loop {
        match read_block(segment.directory, segment.file, position).await? {
            Some(block) => break block,
            None if rereads < REREADS_MAX => rereads += 1,
            None => {
                segment.report(position).await;
                return Ok(false);
            }
        }
        runtime::sleep(REREAD_PAUSE).await;
    };
    let start = ByteCount(offset).as_usize();
    let dest = buffer.get_mut(start..start + block.len());
    dest.ok_or(io::ErrorKind::InvalidInput)?
        .copy_from_slice(&block);
    Ok(true)
}
