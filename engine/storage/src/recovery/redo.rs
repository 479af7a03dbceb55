//! Redoing one log: its frames into its segments, and nothing behind its end.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use runtime::{File, OpenMode};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, Offset};

use super::chain::ReadFrame;
use super::overlay::overlay;
use crate::cut::cut_file;
use crate::error::Error;
use crate::frame::{Entry, Extent};
use crate::index::{ENTRY_SIZE, IndexKey};
use crate::layout::{any_segment_of, index_name, segment_name};
use crate::log_end::LogEnd;
use crate::mutants::{self, Mutant};
use crate::names::sync_if_there;
use crate::segment::{Marker, put_in_place, remove_segments};

/// How much of a large batch is read at a time.
const CHECKED_PIECE_SIZE: u64 = 1024 * 1024;

/// Bytes that stand one behind the other in one segment.
#[derive(Debug)]
struct Run {
    /// The offset of its first batch.
    first: Offset,
    position: u64,
    payload: Vec<Bytes>,
    size: u64,
}

impl Run {
    fn end(&self) -> u64 {
        self.position + self.size
    }

    /// Removes what lies at or behind `position`.
    fn clip(&mut self, position: u64) {
        while self.size > 0 && self.end() > position {
            let excess = self.end() - position;
            let Some(last) = self.payload.last_mut() else {
                return;
            };
            let cut = excess.min(ByteCount::of(last).0);
            last.truncate(last.len() - ByteCount(cut).as_usize());
            self.size -= cut;
            if last.is_empty() {
                self.payload.pop();
            }
        }
    }
}

/// Batches that were synced in their segment before the journal named them.
#[derive(Clone, Copy, Debug)]
struct Direct {
    extent: Extent,
    crc: u32,
    check: Check,
}

/// Whether such batches are read at a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Now,
    /// When somebody reads them, as everything else in a segment.
    Later,
}

/// A file that takes the place of the segments from `segment` to `next`.
#[derive(Clone, Copy, Debug)]
struct Compacted {
    segment: Offset,
    next: Offset,
    number: u64,
}

/// What is to be written of one log.
#[derive(Debug, Default)]
pub(crate) struct Redo {
    runs: BTreeMap<Offset, Vec<Run>>,
    /// Batches that their segment has.
    direct: Vec<Direct>,
    /// The length and the end offset of each segment that frames say something of.
    lengths: BTreeMap<Offset, (u64, Offset)>,
    /// Segments behind the last one may be there.
    is_cut: bool,
    /// The last compaction, unless the log was cut or deleted from since: it was in the files then.
    compacted: Option<Compacted>,
    /// The log was begun anew, and nothing was stored since: files of before may be there.
    is_emptied: bool,
}

/// Whether the directory is to be synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    Unchanged,
    Changed,
}

impl Redo {
    /// Takes the next frame of the log in; `before` is where the log ended before it.
    pub(crate) fn note(&mut self, read: &ReadFrame, before: &LogEnd, check: Check) {
        // What is stored later was placed when the old files were gone.
        let is_remark = matches!(
            read.frame.entry,
            Entry::Epoch { .. } | Entry::Tombstones { .. }
        );
        self.is_emptied &= is_remark;
        match read.frame.entry {
            Entry::Data(extent) => {
                self.note_extent(&extent, before);
                self.note_data(&extent, &read.payload);
            }
            Entry::Direct { extent, crc } => {
                self.note_extent(&extent, before);
                self.direct.push(Direct { extent, crc, check });
            }
            Entry::Truncate {
                segment,
                position,
                next,
                ..
            } => {
                // Earlier frames behind the cut are clipped.
                self.is_cut = true;
                self.compacted = None;
                let cut = (segment, position);
                self.direct
                    .retain(|direct| (direct.extent.segment, direct.extent.end()) <= cut);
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
            Entry::Segment { first } => self.note_roll(first, before),
            Entry::Compact {
                segment,
                next,
                number,
                ..
            } => {
                // What earlier frames say of these segments is not true of the new file.
                let stays = |base: Offset| base < segment || next <= base;
                self.direct.retain(|direct| stays(direct.extent.segment));
                self.runs.retain(|&base, _| stays(base));
                self.lengths.retain(|&base, _| stays(base));
                self.compacted = Some(Compacted {
                    segment,
                    next,
                    number,
                });
            }
            Entry::Begin { .. } => {
                *self = Self {
                    is_emptied: true,
                    ..Self::default()
                }
            }
            Entry::Epoch { .. } | Entry::Tombstones { .. } => {}
        }
    }

    /// Notes how long the segment is with these batches.
    fn note_extent(&mut self, extent: &Extent, before: &LogEnd) {
        self.note_roll(extent.segment, before);
        self.lengths
            .insert(extent.segment, (extent.end(), extent.next));
    }

    /// Notes that the log goes on in a segment: the one before it has exactly its batches.
    fn note_roll(&mut self, segment: Offset, before: &LogEnd) {
        if segment > before.segment && before.position > 0 {
            self.lengths
                .insert(before.segment, (before.position, segment));
        }
    }

    fn note_data(&mut self, extent: &Extent, payload: &Bytes) {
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

    /// Returns whether nothing is to be done: the log's files are as its end says.
    pub(crate) fn is_empty(&self) -> bool {
        self.lengths.is_empty() && self.compacted.is_none() && !self.is_emptied
    }

    /// Returns whether the log had a directory and has lost it, with records that the frames do not have.
    pub(crate) async fn is_lost(&self, directory: &Path, end: &LogEnd) -> Result<bool, Error> {
        let first = self.runs.first_key_value();
        let has_first = first.is_some_and(|(&segment, runs)| {
            segment <= end.first_segment && runs.first().is_some_and(|run| run.position == 0)
        });
        if !end.has_files() || (has_first && self.direct.is_empty()) {
            return Ok(false);
        }
        let exists = runtime::exists(directory).await;
        Ok(!exists.map_err(Error::io("lookup", directory))?)
    }

    /// Writes everything back, so that the files hold the log up to its end, and nothing more. A segment that
    /// somebody has deleted becomes a placeholder with the batches that the journal still has.
    ///
    /// *Errors*: [`Error`]; a second attempt finds the same and does the same.
    pub(crate) async fn carry_out(self, directory: &Path, end: &LogEnd) -> Result<(), Error> {
        if self.is_emptied {
            let removed = remove_segments(directory).await;
            return removed.map_err(Error::io("removal", directory));
        }
        if let Some(Compacted {
            segment,
            next,
            number,
        }) = self.compacted
        {
            let placed = put_in_place(directory, segment, next, number).await;
            placed.map_err(Error::io("compaction", directory))?;
        }
        let mut names = Names::Unchanged;
        if self.is_cut {
            let kept = (end.position > 0).then_some(end.segment);
            names = remove_behind(directory, kept, end.segment).await?;
            remove_stale_index(directory, end).await?;
        }
        self.write(directory, end, &mut names).await?;
        if names == Names::Changed && !mutants::is_on(Mutant::DirectoryNotSynced) {
            sync_if_there(directory)
                .await
                .map_err(Error::io("sync", directory))?;
        }
        Ok(())
    }

    async fn write(self, directory: &Path, end: &LogEnd, names: &mut Names) -> Result<(), Error> {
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
                // Its name may not be durable: the run that made it may not have come that far.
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
                // A file that was only shortened keeps its batches, and gets zeros for the others.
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
            redo_segment(&file, runs)
                .await
                .map_err(Error::io("redo", &path))?;
            if segment == end.segment {
                // The journal alone says where a log ends. Behind that may be part of a large batch that a crash
                // interrupted, and a client decides what that looks like.
                let cut = cut_file(&file, end.position).await;
                cut.map_err(Error::io("cutting", &path))?;
            } else {
                close(&file, length)
                    .await
                    .map_err(Error::io("closing", &path))?;
            }
            file.close().await.map_err(Error::io("closing", &path))?;
        }
        Ok(())
    }
}

/// Returns what stays missing when the run is written that reaches to the end of a missing part.
fn without_runs(lost: Marker, runs: &[Run]) -> Marker {
    let reaches = |run: &&Run| run.position < lost.length && lost.length <= run.end();
    runs.iter().find(reaches).map_or(lost, |run| Marker {
        next: run.first,
        length: run.position,
    })
}

/// Opens a segment, made with its directory when missing; returns its size too.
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

/// Reads batches that the journal says are there, and tells if they are not.
///
/// It is damage to this range alone: the log keeps its end, and reads of the range are refused.
async fn check_direct(file: &File, path: &Path, direct: &Direct) -> io::Result<()> {
    let Direct { extent, crc, .. } = direct;
    let (mut position, mut found) = (extent.position, 0);
    while position < extent.end() {
        let length = CHECKED_PIECE_SIZE.min(extent.end() - position);
        let piece = file.read_at(position, ByteCount(length).as_usize()).await?;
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

async fn redo_segment(file: &File, runs: &[Run]) -> io::Result<()> {
    let end = runs.iter().map(Run::end).max().unwrap_or(0);
    let size = file.size().await?;
    if size < end {
        let from = block_floor(size);
        file.allocate(from, block_ceil(end) - from).await?;
    }
    for run in runs {
        overlay(file, run.position, &run.payload).await?;
    }
    Ok(())
}

/// A segment that another follows has exactly its batches.
async fn close(file: &File, length: u64) -> io::Result<()> {
    file.set_len(length).await?;
    file.sync_data().await
}

/// Removes segments from `last` on, but for the one that is kept: they were cut off.
async fn remove_behind(
    directory: &Path,
    kept: Option<Offset>,
    last: Offset,
) -> Result<Names, Error> {
    let listed = match runtime::list_dir(directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Names::Unchanged),
        other => other.map_err(Error::io("listing", directory))?,
    };
    for entry in listed {
        let is_cut = |segment| segment >= last && Some(segment) != kept;
        if any_segment_of(&entry.name).is_some_and(is_cut) {
            remove_if_there(directory.join(entry.name)).await?;
        }
    }
    // Also if nothing was removed now: a removal that was cut short may not be durable.
    Ok(Names::Changed)
}

/// Removes the index of the last segment if it was begun before the last truncation: when the segment is
/// closed, its index is believed whatever it says of that.
async fn remove_stale_index(directory: &Path, end: &LogEnd) -> Result<(), Error> {
    let path = directory.join(index_name(end.segment));
    let read = async {
        let file = File::open(&path, OpenMode::Existing).await?;
        file.read_at(0, ENTRY_SIZE).await
    };
    let header = match read.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(Error::io("read", &path))?,
    };
    let key = IndexKey::of_file(end.segment, &header);
    if key.is_some_and(|key| key.truncations == end.truncations) {
        return Ok(());
    }
    remove_if_there(path).await
}

async fn remove_if_there(path: PathBuf) -> Result<(), Error> {
    match runtime::remove_file(&path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("removal", path)(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
