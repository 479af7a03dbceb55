//! One pass over a log: the keys of what is new go into the map, then every segment is cleaned by it.
//!
//! ```text
//!   | compacted before        | new                        | not yet |
//!   | segment | segment | ... | segment | segment | ...    | active  |
//!                             └── 1. map ──────────────┘
//!   └── 2. clean, group by group: each becomes one file ─┘
//! ```
//!
//! If the map is full before the end, the rest is for the next pass.

use std::io;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use thiserror::Error;
use types::{ByteCount, Offset};

use super::commit::{Cause, Compacted};
use super::keys::KeyMap;
use super::output::Output;
use super::pace::Pace;
use super::plan::{Segment, group};
use super::rules::Rules;
use super::work::{Cleaning, Mapping, Step, Walk};
use crate::error::{Offline, ReadError};
use crate::files::SegmentFile;
use crate::health;
use crate::layout::compacted_name;
use crate::log_core::LogCore;
use crate::names::remove_if_there;
use crate::shared::Shared;

/// How much is read at a time, unless a batch is larger: whoever else needs the disk waits for no more.
const PIECE_SIZE: u64 = 128 * 1024;

/// Why a pass ended before its end. Nothing is lost by it.
#[derive(Debug, Error)]
pub(crate) enum Stopped {
    /// The log or the store takes part in nothing any more.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The log was truncated, or segments were deleted that the pass had yet to read.
    #[error("the log has other segments by now")]
    Changed,
    /// The new file would take room that others may need.
    #[error("the disk has no room for what compaction writes")]
    NoRoom,
    /// A segment could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// What a pass has done.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Everything below is compacted together now.
    pub(crate) clean: Offset,
    /// Damaged segments, which were left as they are.
    pub(crate) damaged: Vec<Offset>,
}

/// What a pass needs.
pub(super) struct Pass<'a> {
    pub(super) shared: &'a Rc<Shared>,
    pub(super) core: &'a Rc<LogCore>,
    pub(super) pace: &'a Pace,
    /// How often the log had been truncated when the pass began.
    pub(super) truncations: u32,
    /// How many of its segments had been repaired then.
    pub(super) repairs: u64,
}

/// A closed segment that is read piece by piece.
struct Pieces {
    file: Rc<SegmentFile>,
    position: u64,
    length: u64,
    size: u64,
}

/// What became of a group of segments.
enum Rewritten {
    /// A new file for them.
    New(Compacted),
    /// Nothing of them goes.
    Same,
    Damaged(Offset),
}

impl Pass<'_> {
    /// Maps the keys of what is new and cleans all segments.
    ///
    /// *Errors*: [`Stopped`]; what was cleaned until then stays so.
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
            let mapping = self.map(segment, clean, rules.keys).await?;
            rules.keys = mapping.keys;
            if mapping.is_damaged {
                damaged.push(segment.base);
                rules.skip(segment.base);
            }
            if let Some(full_at) = mapping.full_at {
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
            let (returned, rewritten) = self.rewrite(next, rules).await?;
            rules = returned;
            match rewritten {
                Rewritten::Damaged(base) => {
                    damaged.push(base);
                    rules.skip(base);
                    left.retain(|segment| segment.base != base);
                    continue;
                }
                Rewritten::Same => {}
                Rewritten::New(compacted) => self.commit(&compacted).await?,
            }
            left.drain(..count);
        }
        Ok(Outcome {
            clean: mapped,
            damaged,
        })
    }

    /// Checks that the log is still the one that the pass began with.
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

    async fn open(&self, segment: &Segment) -> Result<Pieces, Stopped> {
        let (shared, id) = (self.shared, &self.core.id);
        let opened = shared.files.open(&shared.layout, id, segment.base).await;
        let file = match opened {
            Ok(file) => file,
            Err(error) => {
                self.check()?;
                let is_deleted = segment.base < self.core.state.borrow().first_segment;
                return Err(if is_deleted {
                    Stopped::Changed
                } else {
                    self.unreadable(error)
                });
            }
        };
        Ok(Pieces {
            file,
            position: 0,
            length: segment.length,
            size: PIECE_SIZE,
        })
    }

    /// Reads the next piece; `None` at the end.
    async fn read(&self, pieces: &Pieces) -> Result<Option<Bytes>, Stopped> {
        self.check()?;
        let size = pieces.size.min(pieces.length - pieces.position);
        if size == 0 {
            return Ok(None);
        }
        let read = pieces
            .file
            .file
            .read_at(pieces.position, ByteCount(size).as_usize())
            .await;
        let piece = read.map_err(ReadError::Io)?.into_bytes();
        self.shared
            .counters
            .count(|counters| counters.compaction.read_bytes += size);
        self.pace.spend(size).await;
        // What a truncation does to the file is no damage.
        self.check()?;
        Ok(Some(piece))
    }

    /// Notes how far a piece was worked on; returns whether the segment is damaged there.
    fn step(&self, segment: &Segment, pieces: &mut Pieces, step: Step) -> bool {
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
            Step::Needs(_) => self.note_damage(segment, pieces.position),
            Step::Damaged(at) => self.note_damage(segment, pieces.position + at),
        }
    }

    fn note_damage(&self, segment: &Segment, position: u64) -> bool {
        let segment = segment.base;
        tracing::error!(log = %self.core.id, %segment, position, "a damaged segment is not compacted");
        health::note_read(
            self.shared,
            self.core,
            &ReadError::Corrupt { segment, position },
        );
        true
    }

    async fn map(&self, segment: &Segment, from: Offset, keys: KeyMap) -> Result<Mapped, Stopped> {
        let mut pieces = self.open(segment).await?;
        let has_gaps = self.core.state.borrow().placed_end.has_gaps;
        let mut mapping = Mapping {
            keys,
            walk: Walk::new(segment.base, segment.next, segment.length, has_gaps),
            from,
            full_at: None,
        };
        let mut is_damaged = false;
        while !is_damaged && mapping.full_at.is_none() {
            let Some(piece) = self.read(&pieces).await? else {
                break;
            };
            let work = move || {
                let step = mapping.take(&piece);
                (mapping, step)
            };
            let step;
            (mapping, step) = self.shared.long_work.run(work).await;
            let size = mapping.keys.size().0;
            let counters = &self.shared.counters;
            counters.count(|counters| counters.compaction.keys_bytes = size);
            is_damaged = self.step(segment, &mut pieces, step);
        }
        Ok(Mapped {
            keys: mapping.keys,
            full_at: mapping.full_at,
            is_damaged,
        })
    }

    /// Writes what stays of a group of segments into a new file.
    async fn rewrite(
        &self,
        group: Vec<Segment>,
        rules: Rules,
    ) -> Result<(Rules, Rewritten), Stopped> {
        let first = group.first().map_or(Offset::ZERO, |first| first.base);
        let number = self.shared.next_file_number();
        let directory = self.shared.layout.log(&self.core.id);
        let path = directory.join(compacted_name(first, number));
        let mut output = None;
        let cleaned = self.clean(&group, rules, &path, &mut output).await;
        let is_whole = matches!(cleaned, Ok((_, None)));
        if let Some(output) = output.take_if(|_| !is_whole) {
            let discarded = output.discard().await;
            discarded.map_err(|error| self.write_failed(&error))?;
        }
        let (cleaning, damaged) = cleaned?;
        let Some(output) = output else {
            let rewritten = damaged.map_or(Rewritten::Same, Rewritten::Damaged);
            return Ok((cleaning.rules, rewritten));
        };
        let finished = output.finish().await;
        finished.map_err(|error| self.write_failed(&error))?;
        let synced = runtime::sync_dir(&directory).await;
        synced.map_err(|error| self.write_failed(&error))?;
        let Cleaning {
            rules,
            mut index,
            length,
            removed,
            ..
        } = cleaning;
        let next = group.last().map_or(first, |last| last.next);
        index.close(next, length);
        let compacted = Compacted {
            group,
            number,
            length,
            index: index.pending,
            tombstones: removed,
            has_gaps: true,
            truncations: self.truncations,
            cause: Cause::Compaction {
                repairs: self.repairs,
            },
        };
        Ok((rules, Rewritten::New(compacted)))
    }

    /// Cleans the segments of a group into a file; returns the one that is damaged, if one is.
    ///
    /// There is no file as long as all of a single segment stays.
    async fn clean(
        &self,
        group: &[Segment],
        rules: Rules,
        path: &Path,
        output: &mut Option<Output>,
    ) -> Result<(Cleaning, Option<Offset>), Stopped> {
        let (has_gaps, interval) = {
            let state = self.core.state.borrow();
            (state.placed_end.has_gaps, state.config.index_interval.0)
        };
        let walk = |it: &Segment| Walk::new(it.base, it.next, it.length, has_gaps);
        let first = group.first().expect("a group has a segment");
        let mut cleaning = Cleaning::new(rules, walk(first), interval.max(1));
        for (segment, place) in group.iter().zip(1..) {
            let mut pieces = self.open(segment).await?;
            cleaning.walk = walk(segment);
            cleaning.is_last = place == group.len();
            while let Some(piece) = self.read(&pieces).await? {
                let unchanged = cleaning.length;
                let work = move || {
                    cleaning.output.clear();
                    let step = cleaning.take(&piece);
                    (cleaning, step)
                };
                let step;
                (cleaning, step) = self.shared.long_work.run(work).await;
                if self.step(segment, &mut pieces, step) {
                    return Ok((cleaning, Some(segment.base)));
                }
                if group.len() == 1 && !cleaning.is_changed {
                    continue;
                }
                let output = match &mut *output {
                    Some(output) => output,
                    none => {
                        let output = none.insert(self.create(path).await?);
                        self.copy(&pieces, unchanged, output).await?;
                        output
                    }
                };
                self.write(&cleaning.output, output).await?;
            }
        }
        Ok((cleaning, None))
    }

    /// Makes the file for what stays of a group.
    async fn create(&self, path: &Path) -> Result<Output, Stopped> {
        let created = Output::create(self.shared, path.to_path_buf()).await;
        created.map_err(|error| self.write_failed(&error))
    }

    /// Copies the beginning of a segment, of which everything stays.
    async fn copy(&self, from: &Pieces, end: u64, to: &mut Output) -> Result<(), Stopped> {
        let mut beginning = Pieces {
            file: Rc::clone(&from.file),
            position: 0,
            length: end,
            size: PIECE_SIZE,
        };
        while let Some(piece) = self.read(&beginning).await? {
            self.write(&piece, to).await?;
            beginning.position += ByteCount::of(&piece).0;
        }
        Ok(())
    }

    async fn write(&self, bytes: &[u8], output: &mut Output) -> Result<(), Stopped> {
        let written = output.write(bytes).await;
        written.map_err(|error| self.write_failed(&error))?;
        let size = ByteCount::of(bytes).0;
        self.shared
            .counters
            .count(|counters| counters.compaction.written_bytes += size);
        self.pace.spend(size).await;
        Ok(())
    }

    /// Puts a new file in its place, or removes it if the log has other segments by now.
    async fn commit(&self, compacted: &Compacted) -> Result<(), Stopped> {
        let size: u64 = compacted.group.iter().map(|segment| segment.length).sum();
        if compacted.commit(self.shared, self.core).await? {
            let removed = size.saturating_sub(compacted.length);
            self.shared
                .counters
                .count(|counters| counters.compaction.removed_bytes += removed);
            return Ok(());
        }
        let first = compacted.group.first().map_or(Offset::ZERO, |it| it.base);
        let name = compacted_name(first, compacted.number);
        let path = self.shared.layout.log(&self.core.id).join(name);
        let removed = remove_if_there(&path).await;
        removed.map_err(|error| self.write_failed(&error))?;
        self.check()
    }

    fn unreadable(&self, error: io::Error) -> Stopped {
        let error = ReadError::Io(error);
        health::note_read(self.shared, self.core, &error);
        error.into()
    }

    fn write_failed(&self, error: &io::Error) -> Stopped {
        if runtime::is_disk_full(error) {
            return Stopped::NoRoom;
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

/// The keys of a segment in the map.
struct Mapped {
    keys: KeyMap,
    full_at: Option<Offset>,
    is_damaged: bool,
}
