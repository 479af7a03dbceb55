//! The last step of a compaction: one file takes the place of some segments.
//!
//! | step | a crash behind it |
//! |---|---|
//! | 1. the new file is there under a name of its own, synced | finds nothing of it in the journal, and removes it |
//! | 2. the journal has the entry, synced: the commit point | has the next start do step 4 |
//! | 3. memory goes on to the new file: whoever is reading the old one reads it to the end | the same |
//! | 4. the new file gets the segment's name, and the others go | is over: the entry may leave the journal |

use std::rc::Rc;

use types::Offset;

use super::mark::Mark;
use super::plan::Segment;
use crate::error::Offline;
use crate::failure::is_dispensable;
use crate::files::SegmentFile;
use crate::frame::Entry;
use crate::index::{Entry as IndexEntry, IndexKey};
use crate::layout::{compacted_name, index_name};
use crate::log_core::{Appends, LogCore, Place, RESHAPING_MAX};
use crate::mutants::{self, Mutant};
use crate::segment::{put_in_place, write_index};
use crate::shared::Shared;

/// What compaction made of some segments that follow each other.
pub(super) struct Compacted {
    pub(super) group: Vec<Segment>,
    /// The number in the file's name.
    pub(super) number: u64,
    /// Its length in bytes.
    pub(super) length: u64,
    pub(super) index: Vec<IndexEntry>,
    /// Tombstones below it may be gone.
    pub(super) tombstones: Offset,
    /// Whether offsets may be missing from it.
    pub(super) has_gaps: bool,
    /// How often the log had been truncated when the segments were read.
    pub(super) truncations: u32,
    pub(super) cause: Cause,
}

/// Why segments are replaced, with the state of the log that the new file depends on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    /// No segment may have been repaired since: the pass has not seen the records that came back.
    Compaction { repairs: u64 },
    /// No segment may have been replaced since.
    Repair { edition: u64 },
}

/// Takes a log out of service if it is left between the journal and the files.
struct Commitment<'a> {
    core: &'a LogCore,
    is_over: bool,
}

impl Drop for Commitment<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            // Memory, journal and files may disagree: a restart will tell.
            self.core.take_offline(Offline::Failed);
        }
    }
}

impl Compacted {
    fn first(&self) -> Offset {
        self.group.first().map_or(Offset::ZERO, |first| first.base)
    }

    fn next(&self) -> Offset {
        self.group.last().map_or(Offset::ZERO, |last| last.next)
    }

    /// Returns whether the log still has just the segments that were read.
    fn is_current(&self, core: &LogCore) -> bool {
        let state = core.state.borrow();
        let is_there = |segment: &Segment| state.closed.get(&segment.base) == Some(&segment.length);
        let is_unchanged = match self.cause {
            Cause::Compaction { repairs } => state.repairs == repairs,
            Cause::Repair { edition } => state.edition == edition,
        };
        state.truncations == self.truncations
            && is_unchanged
            && state.appends == Appends::Open
            && self.first() >= state.first_segment
            && self.group.iter().all(is_there)
    }

    /// Puts the file in the place of the segments; `false` if the log has others by now.
    ///
    /// *Errors*: why the log is offline.
    pub(super) async fn commit(
        &self,
        shared: &Rc<Shared>,
        core: &Rc<LogCore>,
    ) -> Result<bool, Offline> {
        // Whoever deletes or cuts has finished, and waits until this has.
        let reshaping = core.reshaping.acquire(RESHAPING_MAX).await;
        core.check_online()?;
        if !self.is_current(core) || shared.is_closing() {
            return Ok(false);
        }
        let directory = shared.layout.log(&core.id);
        if matches!(self.cause, Cause::Repair { .. })
            && !mutants::is_on(Mutant::TombstoneRemovedPastDamage)
        {
            // The other replica may have records that were compacted away here, so the log is compacted from
            // its start again before any tombstone is removed.
            let remove = async || Mark::remove(&directory).await;
            shared.find_room(core, "repair", remove).await?;
            core.state.borrow_mut().repairs += 1;
        }
        let path = directory.join(compacted_name(self.first(), self.number));
        let file = match shared.files.open_new(&path).await {
            Ok(file) => file,
            // Somebody has deleted the log's files.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(shared.fail_log(core, "compaction", &error)),
        };
        core.check_online()?;
        if shared.is_closing() {
            // No round may come any more.
            return Ok(false);
        }
        let mut commitment = Commitment {
            core,
            is_over: false,
        };
        let entry = Entry::Compact {
            segment: self.first(),
            next: self.next(),
            tombstones: self.tombstones,
            number: self.number,
            has_gaps: self.has_gaps,
        };
        {
            let state = &mut *core.state.borrow_mut();
            state.tombstones_before_commit = Some(state.placed_end.tombstones_removed);
        }
        shared.enlist_entry(core, entry).await.map_err(|_| {
            let offline = core.check_online().err();
            offline.unwrap_or(Offline::Closed)
        })?;
        self.replace(shared, core, &file);
        // An index of the old file that is being written is written to its end, and no other is begun.
        drop(core.indexing.acquire(1).await);
        let place = async || put_in_place(&directory, self.first(), self.next(), self.number).await;
        shared.find_room(core, "compaction", place).await?;
        self.keep_index(shared, core).await?;
        core.state.borrow_mut().change_due = false;
        commitment.is_over = true;
        shared.note_room();
        drop((file, reshaping));
        Ok(true)
    }

    /// Goes on to the new file, which has its own name still: it stays open until it has the segment's.
    fn replace(&self, shared: &Shared, core: &LogCore, file: &Rc<SegmentFile>) {
        let incarnation = core.id.incarnation;
        let (first, next) = (self.first(), self.next());
        let state = &mut *core.state.borrow_mut();
        for segment in &self.group {
            state.closed.remove(&segment.base);
            state.verified.remove(&segment.base);
            state.missing.remove(&segment.base);
            state.given_up.remove(&segment.base);
            shared.files.forget(incarnation, Some(segment.base));
            shared.indexes.remove(incarnation, segment.base);
        }
        state.closed.insert(first, self.length);
        let place = Place {
            segment: first,
            position: 0,
        };
        state.note_verified(place, self.length);
        state
            .cursors
            .retain(|cursor| cursor.place.segment < first || next <= cursor.place.segment);
        state.edition += 1;
        state.tombstones_before_commit = None;
        state.stale_index = Some(first);
        shared.files.put(incarnation, first, file);
        shared
            .indexes
            .insert(incarnation, first, self.index.clone());
    }

    /// Writes the index, now that the old one is gone.
    async fn keep_index(&self, shared: &Shared, core: &LogCore) -> Result<(), Offline> {
        let key = IndexKey {
            segment: self.first(),
            truncations: self.truncations,
        };
        let path = shared.layout.log(&core.id).join(index_name(self.first()));
        let write = async || write_index(&path, key, 0, &self.index).await;
        match shared.space.try_with_reserve(write).await {
            Ok(()) => {}
            Err(error) if is_dispensable(&error) => {}
            Err(error) => return Err(shared.fail("index write", &error)),
        }
        core.state.borrow_mut().stale_index = None;
        Ok(())
    }
}
