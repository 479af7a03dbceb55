//! One compaction pass over a log: the keys of the dirty segments go into a map, which is then used
//! to clean all segments.
//!
//! ```text
//!   | clean                   | dirty                      | not yet |
//!   | segment | segment | ... | segment | segment | ...    | active  |
//!                             └── 1. map ──────────────┘
//!   └── 2. clean, group by group: each becomes one file ─┘
//! ```
//!
//! If the map fills up, the remaining segments are left for the next pass.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use runtime::Caching;
use thiserror::Error;
use types::{ByteCount, Offset};

use super::commit::{Cause, Compacted};
use super::keys::KeyMap;
use super::output::Output;
use super::plan::{Segment, group};
use super::rules::Rules;
use super::throttle::Throttle;
use super::transactions::AbortedBatches;
use super::work::{Cleaner, Mapper, Step, Walk};
use crate::disk::{SegmentFile, compacted_name, fs, read_prefix};
use crate::error::{Offline, ReadError};
use crate::log::Log;
use crate::mutants::{self, Mutant};
use crate::segment::{
    OpenSegment, allow_read_ahead, open_at, open_or_report, read_ahead, read_to_send,
    segments_version, summary_at,
};
use crate::shared::{Shared, health};
use crate::state::{LogCore, SegmentPosition};
use crate::transactions::Summary;

/// The size of one read, unless a batch is larger. This bounds how long other I/O waits for
/// compaction.
const PIECE_SIZE: u64 = 128 * 1024;

/// The size that is read ahead while no client needs the disk.
const READ_AHEAD_SIZE: u64 = 2 * 1024 * 1024;

/// The reason why a pass ended early. No data is lost in any of these cases.
#[derive(Debug, Error)]
pub(crate) enum Stopped {
    /// The log or the store is offline.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The log was truncated or repaired, or segments were deleted before the pass replaced them.
    #[error("the log's segments have changed")]
    Changed,
    /// The new file would use disk space that appends may need.
    #[error("not enough disk space for compaction")]
    DiskFull,
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The result of a pass.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// The new end of the clean part of the log.
    pub(crate) clean: Offset,
    /// The damaged segments, which were left unchanged.
    pub(crate) damaged: Vec<Offset>,
}

/// The context of a pass.
pub(super) struct Pass<'a> {
    pub(super) shared: &'a Rc<Shared>,
    pub(super) core: &'a Rc<LogCore>,
    pub(super) throttle: &'a Throttle,
    /// The log's truncation count when the pass began.
    pub(super) truncations: u32,
    /// The log's repair count when the pass began.
    pub(super) repairs: u64,
}

/// A closed segment that is read piece by piece.
struct Pieces<'a> {
    /// The index that confirms the base offsets, if the pieces start at batch boundaries.
    open: Option<Box<OpenSegment<'a>>>,
    /// Reads end here, so that the walk finds damage that the batches alone do not show.
    intact_length: u64,
    file: Rc<SegmentFile>,
    segment: Offset,
    /// With `Always`, the pieces come from the batch cache or through the page cache, so that cleaning
    /// does not read again what mapping has read. Only the disk can show damage.
    caching: Caching,
    /// An offset in the batch cache that is not after `position`.
    hint: Offset,
    position: u64,
    length: u64,
    size: u64,
}

/// The result of cleaning a group of segments.
enum Rewritten {
    /// A new file that replaces them.
    New(Box<Compacted>),
    /// No record was removed.
    Unchanged,
    Damaged(Offset),
}

impl Pass<'_> {
    /// Maps the keys of the dirty segments and cleans all segments. If the pass stops early, the
    /// groups that it has committed stay compacted, but the mark must not advance.
    pub(super) async fn run(
        &self,
        segments: &[Segment],
        clean: Offset,
        mut rules: Rules,
    ) -> Result<Outcome, Stopped> {
        let mut damaged = Vec::new();
        let new = segments.iter().filter(|segment| segment.next > clean);
        for segment in new {
            rules.mapped = segment.next;
            let aborted = self.aborted_in(segment, rules.start).await?;
            let (mapper, is_damaged) = self.map(segment, clean, rules.keys, aborted).await?;
            rules.keys = mapper.keys;
            if is_damaged {
                damaged.push(segment.base);
                rules.skip(segment.base);
            }
            if let Some(full_at) = mapper.full_at {
                rules.mapped = full_at;
                break;
            }
        }
        let mapped = rules.mapped;
        let is_wanted = |it: &Segment| it.base < mapped && !damaged.contains(&it.base);
        let mut left: Vec<Segment> = segments.iter().copied().filter(is_wanted).collect();
        while !left.is_empty() {
            let size_max = self.core.state.borrow().config.segment_size_max.0;
            let next = group(&left, size_max).swap_remove(0);
            let count = next.len();
            let unfinished = rules.unfinished.clone();
            let first = next.first().map_or(Offset::ZERO, |first| first.base);
            let is_skipped = |it: &&Segment| it.base < first && damaged.contains(&it.base);
            let skipped = segments.iter().rfind(is_skipped);
            let skipped_end = skipped.map_or(Offset::ZERO, |it| it.next);
            let (returned, rewritten) = self.rewrite(next, rules, skipped_end).await?;
            rules = returned;
            match rewritten {
                Rewritten::Damaged(base) => {
                    // The group is cleaned again without the damaged segment.
                    rules.unfinished = unfinished;
                    damaged.push(base);
                    rules.skip(base);
                    left.retain(|segment| segment.base != base);
                    continue;
                }
                Rewritten::Unchanged => {}
                Rewritten::New(compacted) => self.commit(&compacted).await?,
            }
            left.drain(..count);
        }
        Ok(Outcome {
            clean: mapped,
            damaged,
        })
    }

    /// Checks that the log is online, and has not been truncated or repaired since the pass began.
    fn check(&self) -> Result<(), Stopped> {
        self.core.check_online()?;
        if self.shared.is_closing() {
            return Err(Offline::Closed.into());
        }
        let state = self.core.state.borrow();
        if (state.truncations, state.repairs) != (self.truncations, self.repairs) {
            return Err(Stopped::Changed);
        }
        Ok(())
    }

    /// Returns the aborted transactions with a batch in `segment` from `start` on. Fails if damage
    /// hides the outcome of one.
    async fn aborted_in(
        &self,
        segment: &Segment,
        start: Offset,
    ) -> Result<Arc<AbortedBatches>, Stopped> {
        let log = Log::new(Rc::clone(self.core), Rc::clone(self.shared));
        if !log.has_transactions() {
            return Ok(Arc::default());
        }
        let before = segments_version(self.core);
        let found = log.overlapping(segment.base.max(start), segment.next).await;
        if segments_version(self.core) != before {
            return Err(Stopped::Changed);
        }
        let found = found?;
        match found.doubt {
            Some(doubt) => Err(log.record_error(doubt.error()).into()),
            None => Ok(Arc::new(AbortedBatches::new(&found.aborted))),
        }
    }

    async fn open(&self, segment: &Segment) -> Result<Pieces<'_>, Stopped> {
        let file = match open_or_report(self.shared, self.core, segment.base).await {
            Ok(file) => file,
            Err(error) => {
                self.check()?;
                let is_deleted = segment.base < self.core.state.borrow().offsets.first_segment();
                return Err(if is_deleted {
                    Stopped::Changed
                } else {
                    self.unreadable(error)
                });
            }
        };
        let damage = Box::pin(async {
            let open = open_at(self.shared, self.core, segment.base).await?;
            let damage = open.damage_at_boundaries().await?;
            Ok::<_, ReadError>((Box::new(open), damage))
        });
        let damage = damage.await;
        self.check()?;
        if segment.base < self.core.state.borrow().offsets.first_segment() {
            return Err(Stopped::Changed);
        }
        let (open, damage) = damage?;
        if !Rc::ptr_eq(&open.file, &file) {
            return Err(Stopped::Changed);
        }
        allow_read_ahead(self.core, &open);
        let is_damaged =
            damage.is_some() || !health::damaged_positions(self.core, segment.base).is_empty();
        Ok(Pieces {
            open: Some(open),
            file,
            segment: segment.base,
            caching: if is_damaged {
                Caching::Never
            } else {
                Caching::Always
            },
            hint: segment.base,
            intact_length: damage.unwrap_or(segment.length),
            position: 0,
            length: segment.length,
            size: PIECE_SIZE,
        })
    }

    /// Reads the next piece, or returns `None` at the end of the segment.
    async fn read(&self, pieces: &mut Pieces<'_>) -> Result<Option<Bytes>, Stopped> {
        self.check()?;
        let size = pieces.size.min(pieces.length - pieces.position);
        if size == 0 {
            return Ok(None);
        }
        let intact = pieces.intact_length.saturating_sub(pieces.position);
        let len = ByteCount(size.min(intact)).as_usize();
        let at = SegmentPosition::new(pieces.segment, pieces.position);
        let cached = (pieces.caching == Caching::Always)
            .then(|| self.core.cached.borrow().copy(at, len, &mut pieces.hint))
            .flatten();
        let is_cached = cached.is_some();
        let mut piece = match cached {
            Some(piece) => piece,
            None => self.read_file(pieces, len).await.map_err(ReadError::Io)?,
        };
        if let Some(open) = pieces.open.as_ref().filter(|_| !is_cached) {
            // The walk finds damage where a piece ends early.
            let unrefuted = open.unrefuted_len(pieces.position, &piece).await;
            let is_deleted = open.index.segment < self.core.state.borrow().offsets.first_segment();
            match unrefuted {
                Ok(len) => piece.truncate(len),
                Err(_) if is_deleted || !open.index.is_current() => return Err(Stopped::Changed),
                Err(error) => return Err(ReadError::Io(error).into()),
            }
        }
        self.shared
            .count(|counters| counters.compaction.read_bytes += size);
        self.throttle.spend(size, self.shared).await;
        // A concurrent truncation must not be mistaken for damage.
        self.check()?;
        Ok(Some(piece))
    }

    async fn read_file(&self, pieces: &Pieces<'_>, len: usize) -> io::Result<Bytes> {
        let (file, size) = (&pieces.file.file, ByteCount::from(len).0);
        self.shared.admit_background(size).await;
        if pieces.caching == Caching::Never {
            return Ok(read_prefix(file, pieces.position, len).await?.into_bytes());
        }
        let read = read_to_send(file, pieces.position, len, Caching::Always).await?;
        if let Some(open) = pieces.open.as_ref().filter(|_| !self.shared.is_needed()) {
            read_ahead(open, pieces.position + size, READ_AHEAD_SIZE);
        }
        Ok(read.bytes)
    }

    /// Advances past the processed part of a piece. Returns whether the segment is damaged there.
    fn step(&self, segment: &Segment, pieces: &mut Pieces<'_>, step: Step) -> bool {
        match step {
            Step::Done(done) => {
                pieces.position += done;
                pieces.size = PIECE_SIZE;
                false
            }
            Step::Needs(size) if size > pieces.size => {
                pieces.size = size;
                false
            }
            Step::Needs(_) | Step::Damaged(_) if pieces.caching == Caching::Always => {
                pieces.caching = Caching::Never;
                if let Step::Damaged(at) = step {
                    pieces.position += at;
                }
                false
            }
            Step::Needs(_) => self.report_damage(segment, pieces.position),
            Step::Damaged(at) => self.report_damage(segment, pieces.position + at),
        }
    }

    fn report_damage(&self, segment: &Segment, position: u64) -> bool {
        let segment = segment.base;
        tracing::error!(log = %self.core.id, %segment, position, "a damaged segment is not compacted");
        health::record_read_error(
            self.shared,
            self.core,
            &ReadError::Corrupt { segment, position },
        );
        true
    }

    /// Adds the keys of a segment to the map, and also returns whether the segment is damaged.
    async fn map(
        &self,
        segment: &Segment,
        from: Offset,
        keys: KeyMap,
        aborted: Arc<AbortedBatches>,
    ) -> Result<(Mapper, bool), Stopped> {
        let mut pieces = self.open(segment).await?;
        let has_gaps = self.core.state.borrow().staged_end.has_gaps;
        let mut mapper = Mapper {
            keys,
            aborted,
            walk: Walk::new(segment.base, segment.next, segment.length, has_gaps),
            from,
            full_at: None,
        };
        let mut is_damaged = false;
        while !is_damaged && mapper.full_at.is_none() {
            let Some(piece) = self.read(&mut pieces).await? else {
                break;
            };
            let work = move || {
                let step = mapper.take(&piece);
                (mapper, step)
            };
            let step;
            (mapper, step) = self.shared.blocking_work.run(work).await;
            let size = mapper.keys.size().0;
            self.shared
                .count(|counters| counters.compaction.keys_bytes = size);
            is_damaged = self.step(segment, &mut pieces, step);
        }
        Ok((mapper, is_damaged))
    }

    /// Writes the retained records of a group of segments to a new file. The pass has cleaned all
    /// earlier segments from `skipped_end` on.
    async fn rewrite(
        &self,
        group: Vec<Segment>,
        rules: Rules,
        skipped_end: Offset,
    ) -> Result<(Rules, Rewritten), Stopped> {
        let first = group.first().map_or(Offset::ZERO, |first| first.base);
        let number = self.shared.files.next_number(&self.shared.layout);
        let directory = self.shared.layout.log(&self.core.id);
        let path = directory.join(compacted_name(first, number));
        let summary = self.summary(&group, skipped_end).await?;
        let mut output = None;
        let cleaned = self.clean(&group, rules, &path, &mut output).await;
        let is_whole = matches!(cleaned, Ok((_, None)));
        if let Some(output) = output.take_if(|_| !is_whole) {
            let discarded = output.discard().await;
            discarded.map_err(|error| self.write_failed(&error))?;
        }
        let (cleaner, damaged) = cleaned?;
        let Some(output) = output else {
            let rewritten = damaged.map_or(Rewritten::Unchanged, Rewritten::Damaged);
            return Ok((cleaner.rules, rewritten));
        };
        let finished = output.finish().await;
        finished.map_err(|error| self.write_failed(&error))?;
        let synced = runtime::sync_dir(&directory).await;
        synced.map_err(|error| self.write_failed(&error))?;
        let Cleaner {
            rules,
            mut index,
            length,
            removed,
            ..
        } = cleaner;
        let next = group.last().map_or(first, |last| last.next);
        index.close(next, length);
        let compacted = Compacted {
            group,
            number,
            length,
            index: index.pending,
            tombstones: removed,
            summary: summary.map(Rc::new),
            has_gaps: true,
            truncations: self.truncations,
            keep_as: None,
            cause: Cause::Compaction {
                repairs: self.repairs,
            },
        };
        Ok((rules, Rewritten::New(Box::new(compacted))))
    }

    /// Returns the summary that a group has once it is cleaned, or `None` if the log has no
    /// transactions. Only an aborted transaction that began below `skipped_end` still has records
    /// then, so a summary does not grow when segments are merged.
    async fn summary(
        &self,
        group: &[Segment],
        skipped_end: Offset,
    ) -> Result<Option<Summary>, Stopped> {
        let mut merged = None;
        if !self.core.state.borrow().has_transactions() {
            return Ok(merged);
        }
        for segment in group {
            let summary = summary_at(self.shared, self.core, segment.base).await?;
            let summary = summary.filter(|it| it.segment == segment.base && it.doubts.is_empty());
            let summary = summary.ok_or(Stopped::Changed)?;
            let merged = merged.get_or_insert_with(|| Summary::empty(segment.base, segment.next));
            (merged.next, merged.open_from) = (summary.next, summary.open_from);
            let kept = summary.aborted.iter().filter(|it| it.first < skipped_end);
            merged.aborted.extend(kept);
        }
        Ok(merged)
    }

    /// Cleans a group of segments into `output`, and returns the damaged segment if there is one.
    ///
    /// For a single segment, the file is created only once a batch changes.
    async fn clean(
        &self,
        group: &[Segment],
        rules: Rules,
        path: &Path,
        output: &mut Option<Output>,
    ) -> Result<(Cleaner, Option<Offset>), Stopped> {
        let (has_gaps, interval) = {
            let state = self.core.state.borrow();
            (state.staged_end.has_gaps, state.config.index_interval.0)
        };
        let walk = |it: &Segment| Walk::new(it.base, it.next, it.length, has_gaps);
        let first = group.first().expect("a group has a segment");
        let mut cleaner = Cleaner::new(rules, walk(first), interval.max(1));
        for (segment, number) in group.iter().zip(1..) {
            let mut pieces = self.open(segment).await?;
            cleaner.walk = walk(segment);
            cleaner.rules.aborted = self.aborted_in(segment, cleaner.rules.start).await?;
            cleaner.is_last = number == group.len();
            while let Some(piece) = self.read(&mut pieces).await? {
                let unchanged = cleaner.length;
                let work = move || {
                    cleaner.output.clear();
                    let step = cleaner.take(&piece);
                    (cleaner, step)
                };
                let step;
                (cleaner, step) = self.shared.blocking_work.run(work).await;
                if self.step(segment, &mut pieces, step) {
                    return Ok((cleaner, Some(segment.base)));
                }
                if group.len() == 1 && !cleaner.is_changed {
                    continue;
                }
                let output = match &mut *output {
                    Some(output) => output,
                    none => {
                        let output = none.insert(self.create(path).await?);
                        self.copy(segment, &pieces, unchanged, output).await?;
                        output
                    }
                };
                self.write(&cleaner.output, output).await?;
            }
        }
        Ok((cleaner, None))
    }

    async fn create(&self, path: &Path) -> Result<Output, Stopped> {
        let created = Output::create(self.shared, path.to_path_buf()).await;
        created.map_err(|error| self.write_failed(&error))
    }

    /// Copies the unchanged prefix of a segment.
    async fn copy(
        &self,
        segment: &Segment,
        from: &Pieces<'_>,
        end: u64,
        to: &mut Output,
    ) -> Result<(), Stopped> {
        let mut prefix = Pieces {
            open: None,
            file: Rc::clone(&from.file),
            segment: from.segment,
            caching: from.caching,
            hint: from.segment,
            position: 0,
            length: end,
            intact_length: end,
            size: PIECE_SIZE,
        };
        while let Some(piece) = self.read(&mut prefix).await? {
            if piece.is_empty() {
                // The block has become unreadable since it was cleaned.
                self.report_damage(segment, prefix.position);
                let (segment, position) = (segment.base, prefix.position);
                return Err(ReadError::Corrupt { segment, position }.into());
            }
            self.write(&piece, to).await?;
            prefix.position += ByteCount::of(&piece).0;
        }
        Ok(())
    }

    async fn write(&self, bytes: &[u8], output: &mut Output) -> Result<(), Stopped> {
        let written = output.write(bytes).await;
        written.map_err(|error| self.write_failed(&error))?;
        let size = ByteCount::of(bytes).0;
        self.shared
            .count(|counters| counters.compaction.written_bytes += size);
        self.throttle.spend(size, self.shared).await;
        Ok(())
    }

    /// Commits a new file. If the log's segments have changed meanwhile, removes the file and stops
    /// the pass, because the group still has records that later tombstones and markers refer to.
    async fn commit(&self, compacted: &Compacted) -> Result<(), Stopped> {
        let size: u64 = compacted.group.iter().map(|segment| segment.length).sum();
        if compacted.commit(self.shared, self.core).await? {
            let removed = size.saturating_sub(compacted.length);
            self.shared
                .count(|counters| counters.compaction.removed_bytes += removed);
            return Ok(());
        }
        let name = compacted_name(compacted.first(), compacted.number);
        let path = self.shared.layout.log(&self.core.id).join(name);
        let removed = fs::remove_if_there(&path).await;
        removed.map_err(|error| self.write_failed(&error))?;
        self.check()?;
        if mutants::is_on(Mutant::DiscardedGroupIsClean) {
            return Ok(());
        }
        Err(Stopped::Changed)
    }

    fn unreadable(&self, error: io::Error) -> Stopped {
        let error = ReadError::Io(error);
        health::record_read_error(self.shared, self.core, &error);
        error.into()
    }

    fn write_failed(&self, error: &io::Error) -> Stopped {
        if runtime::is_disk_full(error) {
            return Stopped::DiskFull;
        }
        if error.kind() == io::ErrorKind::NotFound && self.core.check_online().is_ok() {
            return self.unreadable(error.kind().into());
        }
        match self.core.check_online() {
            Err(why) => why.into(),
            Ok(()) => self.shared.fail_log(self.core, "compaction", error).into(),
        }
    }
}
