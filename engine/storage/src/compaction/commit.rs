//! The last step of a compaction, in which one file replaces a group of segments.
//!
//! | step | after a crash at this point |
//! |---|---|
//! | 1. The new file is synced under a temporary name. | It is not in the journal, so it is removed. |
//! | 2. The journal entry is synced. This is the commit point. | The next start performs step 4. |
//! | 3. Memory switches to the new file. Reads in progress finish on the old one. | The same. |
//! | 4. The new file is renamed and the other segments are removed. | Nothing is left to do. |

use std::path::{Path, PathBuf};
use std::rc::Rc;

use types::Offset;

use super::mark::Mark;
use super::plan::Segment;
use crate::disk::{SegmentFile, compacted_name, index_name, segment_name};
use crate::error::Offline;
use crate::format::Entry;
use crate::index::{Entry as IndexEntry, IndexKey};
use crate::mutants::{self, Mutant};
use crate::segment::{flush_summaries, forget_transactions, swap_in, write_index};
use crate::shared::Shared;
use crate::state::{Appends, LogCore, LogState};
use crate::transactions::Summary;

/// The result of compacting a group of consecutive segments.
pub(crate) struct Compacted {
    pub(crate) group: Vec<Segment>,
    /// The number in the new file's temporary name.
    pub(crate) number: u64,
    /// The new file's length in bytes.
    pub(crate) length: u64,
    pub(crate) index: Vec<IndexEntry>,
    /// The new file's aborted transactions, if they are known.
    pub(crate) summary: Option<Rc<Summary>>,
    /// Tombstones below this offset may have been removed.
    pub(crate) tombstones: Offset,
    /// Whether the new file may have offset gaps.
    pub(crate) has_gaps: bool,
    /// The log's truncation count when the segments were read.
    pub(crate) truncations: u32,
    pub(crate) cause: Cause,
    /// The path to which the first segment's old file is moved instead of being deleted.
    pub(crate) keep_as: Option<PathBuf>,
}

/// The reason for replacing segments, with the state of the log that the new file depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause {
    /// Valid only if no segment was repaired meanwhile, because the pass has not seen the restored
    /// records.
    Compaction { repairs: u64 },
    /// Valid only if no segment was replaced meanwhile.
    Repair {
        revision: u64,
        /// Whether the file may have transactional batches that this log had compacted away or has
        /// never had.
        restores_transactions: bool,
    },
}

/// Takes the log offline if the commit is abandoned between the journal entry and the rename.
struct CommitGuard<'a> {
    core: &'a LogCore,
    is_finished: bool,
}

impl Drop for CommitGuard<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            // Memory, journal and files may disagree, and only recovery can reconcile them.
            self.core.take_offline(Offline::Failed);
        }
    }
}

impl Compacted {
    pub(crate) fn first(&self) -> Offset {
        self.group.first().map_or(Offset::ZERO, |first| first.base)
    }

    fn next(&self) -> Offset {
        self.group.last().map_or(Offset::ZERO, |last| last.next)
    }

    fn restores_transactions(&self) -> bool {
        let restores = match self.cause {
            Cause::Compaction { .. } => false,
            Cause::Repair {
                restores_transactions,
                ..
            } => restores_transactions,
        };
        restores && !mutants::is_on(Mutant::RepairKeepsAborted)
    }

    /// Returns whether this repairs damage that the transaction state may reflect. A snapshot of
    /// that state would bring the damage back after a crash.
    fn resolves_doubts(&self, state: &LogState) -> bool {
        let mut doubts = state.transactions.doubts().iter();
        matches!(self.cause, Cause::Repair { .. })
            && (state.summaries.damaged_until.is_some()
                || doubts.any(|doubt| doubt.segment == self.first()))
    }

    /// Returns whether the segments are unchanged since they were read.
    fn is_current(&self, core: &LogCore) -> bool {
        let state = core.state.borrow();
        let exists =
            |segment: &Segment| state.segments.closed().get(&segment.base) == Some(&segment.length);
        let is_unchanged = match self.cause {
            Cause::Compaction { repairs } => state.repairs == repairs,
            Cause::Repair { revision, .. } => state.segments.revision() == revision,
        };
        state.truncations == self.truncations
            && is_unchanged
            && state.appends == Appends::Open
            && self.first() >= state.offsets.first_segment()
            && self.group.iter().all(exists)
    }

    /// Replaces the segments with the new file. Returns `false` if they have changed meanwhile, and
    /// fails if the log is offline.
    pub(crate) async fn commit(
        &self,
        shared: &Rc<Shared>,
        core: &Rc<LogCore>,
    ) -> Result<bool, Offline> {
        // Exclude deletion and truncation until the commit has finished.
        let segments_lock = core.locks.replace_segments().await;
        core.check_online()?;
        if !self.is_current(core) || shared.is_closing() {
            return Ok(false);
        }
        let directory = shared.layout.log(&core.id);
        if matches!(self.cause, Cause::Repair { .. })
            && !mutants::is_on(Mutant::TombstoneRemovedPastDamage)
        {
            // The other replica may have records that were compacted away here, so the log must be
            // compacted from its start again before any tombstone is removed.
            let remove = async || Mark::remove(&directory).await;
            shared.retry_while_full(core, "repair", remove).await?;
        }
        if self.restores_transactions() || self.resolves_doubts(&core.state.borrow()) {
            forget_transactions(shared, core, self.first()..self.next()).await?;
        }
        let path = directory.join(compacted_name(self.first(), self.number));
        let file = match shared.files.open_new(&path).await {
            Ok(file) => file,
            // The log's files were deleted externally.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(shared.fail_log(core, "compaction", &error)),
        };
        core.check_online()?;
        if shared.is_closing() {
            // There may be no further round to commit the entry.
            return Ok(false);
        }
        let mut guard = CommitGuard {
            core,
            is_finished: false,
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
            state.tombstones_before_commit = Some(state.staged_end.tombstones_removed);
        }
        shared.queues.enqueue_entry(core, entry).await?;
        self.replace(shared, core, &file);
        // Wait for any write of the old file's index to finish. No new one can start.
        core.locks.finish_index_writes().await;
        if self.keep_as.is_some() {
            let kept = Box::pin(self.keep_old_file(&directory));
            shared.writes.in_background(kept).await;
        }
        let rename = async || {
            let (first, next) = (self.first(), self.next());
            Box::pin(swap_in(Some(shared), &directory, first, next, self.number)).await
        };
        shared.retry_while_full(core, "compaction", rename).await?;
        self.write_new_index(shared, core).await?;
        flush_summaries(shared, core).await?;
        core.state.borrow_mut().has_unapplied_change = false;
        guard.is_finished = true;
        shared.notify_unblocked();
        drop((file, segments_lock));
        Ok(true)
    }

    /// The change is already committed, so a failure must not stop it.
    async fn keep_old_file(&self, directory: &Path) {
        let Some(path) = &self.keep_as else {
            return;
        };
        let moved = async {
            runtime::rename(&directory.join(segment_name(self.first())), path).await?;
            runtime::sync_dir(path.parent().unwrap_or(directory)).await
        };
        if let Err(error) = moved.await {
            tracing::warn!(path = %path.display(), %error, "cannot keep a file with unreadable blocks");
        }
    }

    /// Switches the in-memory state to the new file. The file still has its temporary name, so it
    /// must stay open until it is renamed.
    fn replace(&self, shared: &Shared, core: &LogCore, file: &Rc<SegmentFile>) {
        let incarnation = core.id.incarnation;
        let (first, next) = (self.first(), self.next());
        let state = &mut *core.state.borrow_mut();
        // The group is one range of closed segments.
        assert!(
            self.group
                .is_sorted_by(|left, right| left.next == right.base)
        );
        assert!(next <= state.written_at.segment);
        for segment in &self.group {
            shared.evict_segment(core, segment.base);
        }
        state.segments.replace(first..next, self.length);
        if !mutants::is_on(Mutant::CacheKeepsReplaced) {
            shared.cache.forget(core, first..next);
        }
        state.summaries.retain(|base| base < first || next <= base);
        if matches!(self.cause, Cause::Repair { .. }) {
            self.record_repair(state);
        }
        if let Some(summary) = &self.summary {
            state.summaries.add_unwritten(Rc::clone(summary));
        }
        let mut damage = core.damage.borrow_mut();
        damage.retain(|it| it.segment < first || next <= it.segment);
        state.tombstones_before_commit = None;
        shared.files.put(incarnation, first, file);
        shared
            .indexes
            .insert(incarnation, first, self.index.clone());
    }

    /// Invalidates what was derived from the segment before its repair.
    fn record_repair(&self, state: &mut LogState) {
        let first = self.first();
        // Counting any earlier would admit a pass that starts now and reads the old file.
        if !mutants::is_on(Mutant::TombstoneRemovedPastDamage) {
            state.repairs += 1;
        }
        if state.summaries.damaged_until.take().is_some() {
            // Any of them may have been rebuilt without the restored batches.
            state.summaries.retain(|_| false);
            // A truncation may have taken the active segment's list from such a summary.
            state.summaries.add_unscanned(first..self.next());
        }
        if self.restores_transactions() {
            state.transactions.may_start_at(first);
            state.summaries.retain(|base| base < first);
        }
        let doubts = state.transactions.doubts();
        if doubts.iter().any(|doubt| doubt.segment == first) {
            state.summaries.add_unscanned(first..self.next());
        }
    }

    /// Writes the new index. The old one must already be removed.
    async fn write_new_index(&self, shared: &Shared, core: &LogCore) -> Result<(), Offline> {
        let key = IndexKey {
            segment: self.first(),
            truncations: self.truncations,
        };
        let path = shared.layout.log(&core.id).join(index_name(self.first()));
        let write = async || write_index(&path, key, 0, &self.index).await;
        let written = shared.write_optional(write).await;
        written.map_err(|error| shared.fail("index write", &error))?;
        core.state.borrow_mut().segments.finish_replacement();
        Ok(())
    }
}
