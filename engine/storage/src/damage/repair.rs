//! Repairs a damaged closed segment with batches from another replica.
//!
//! Unless the damage can be patched in place, the segment is rewritten: valid batches are copied,
//! and damaged ones are replaced with the other replica's. The new file is committed like the result
//! of a compaction. Nothing is written before the other replicas have shown what is known to be
//! damaged.

use std::io;
use std::path::PathBuf;

use types::Offset;

use super::error::RepairError;
use super::rewriter::{FoundBatches, Lost, Origin, Rewriter, Scope, Stop};
use super::spots::{open_unchanged, survey};
use crate::compaction::{Cause, Compacted, Output, Segment, closed_below};
use crate::disk::{compacted_name, fs, retry_bad_blocks, segment_name, segment_of};
use crate::error::ReadError;
use crate::index::Entry;
use crate::log::Log;
use crate::producers::Producers;
use crate::segment::{
    Marker, OpenSegment, VerifiedPiece, end_on_disk, put_placeholder, try_open, version,
};
use crate::shared::health;

/// A new file that lacks only its last block.
struct Rewritten {
    rewriter: Rewriter,
    output: Output,
    keep_as: Option<PathBuf>,
}

impl Log {
    /// Returns the first of [`Log::damaged_segments`].
    pub fn damaged_segment(&self) -> Option<Offset> {
        self.damaged_segments().first().copied()
    }

    /// Lists the segments that are known to be damaged or missing.
    pub fn damaged_segments(&self) -> Vec<Offset> {
        health::damaged_segments(&self.core)
    }

    /// Allows [`Log::recover`] to drop records of the segments that are currently known to be damaged
    /// or missing, and returns their number. The decision does not survive a restart.
    pub fn accept_loss(&self) -> usize {
        let damaged = self.damaged_segments();
        self.core.state.borrow_mut().segments.accept_loss(&damaged);
        self.shared.notify_fault();
        damaged.len()
    }

    /// Withdraws [`Log::accept_loss`], also from a recovery that is still fetching batches.
    pub fn refuse_loss(&self) {
        self.core.state.borrow_mut().segments.refuse_loss();
    }

    /// Sets whether [`Log::repair`] also takes a segment that ends above the high watermark. That is
    /// safe only on a leader, whose history no other replica's commits can contradict.
    pub fn set_repairs_uncommitted(&self, is_allowed: bool) {
        self.repairs_uncommitted.set(is_allowed);
    }

    /// Returns whether [`Log::accept_loss`] applies to a segment.
    pub fn is_loss_accepted(&self, segment: Offset) -> bool {
        self.core.state.borrow().segments.is_loss_accepted(segment)
    }

    /// Returns whether [`Log::recover`] could bring back records that were deleted, replaced or aborted,
    /// by dropping a later one, or by taking the batches of a replica that has compacted differently.
    pub fn may_revert_keys(&self) -> bool {
        self.may_be_compacted() && self.damaged_segment().is_some()
    }

    /// Like [`Log::verify`], but skips the segments that are not known to be damaged. Returns `None`
    /// after the last one.
    pub async fn verify_damaged(&self, from: Offset) -> Result<Option<VerifiedPiece>, RepairError> {
        let mut segments = self.damaged_segments();
        segments.sort_unstable();
        for segment in segments {
            let from = from.max(segment).max(self.positions().start);
            if end_on_disk(&self.core.state.borrow(), segment).offset <= from {
                continue;
            }
            if !self.is_unopenable(segment).await {
                return Ok(Some(self.verify(from).await?).filter(|it| it.next > from));
            }
            let next = self.listed_end(segment).await?;
            if next > from {
                let position = 0;
                return Ok(Some(VerifiedPiece {
                    damage: Some((from, ReadError::Corrupt { segment, position })),
                    ..VerifiedPiece::empty(from, next)
                }));
            }
        }
        Ok(None)
    }

    /// Returns whether another replica has compacted its batches in a way that lets them replace
    /// just the offsets from `from` to `until`.
    pub fn is_compacted_alike(&self, found: &FoundBatches, from: Offset, until: Offset) -> bool {
        let origin = Origin::of(&self.core.state.borrow());
        origin.may_use(Scope::Damage, found.tombstones_removed, from..until)
    }

    /// Repairs a damaged segment. `find(from, until)` returns another replica's batches in that
    /// range, or `None` if no replica has them.
    ///
    /// A placeholder may cover many segments. In that case one segment is repaired, and the
    /// remainder gets its own placeholder.
    ///
    /// If the other replica has removed a tombstone from the damaged range, the values that it
    /// deleted must be removed here too. All segments up to the damaged one are then replaced with
    /// that replica's version, oldest first.
    ///
    /// On an error, a part of the damage may have been repaired.
    pub async fn repair<F>(&self, base: Offset, find: F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        self.recover(base, find, &[]).await
    }

    /// Like [`Log::repair`], but replaces the `lost` offsets with empty batches if [`Log::accept_loss`]
    /// applies, and if neither the disk nor `find` returns them now. They must be in order. The
    /// damaged bytes are kept in `removed/`.
    pub async fn recover<F>(&self, base: Offset, find: F, lost: &[Lost]) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let accepted = self.is_loss_accepted(base).then_some(lost);
        Box::pin(self.set_aside_unopenable(base, &find, accepted.unwrap_or_default())).await?;
        let repaired = Box::pin(self.patch_or_rewrite(base, &find, accepted)).await;
        // Earlier segments may have been replaced even if the repair has failed.
        let scanned = self.rescan_transactions().await;
        repaired?;
        Ok(scanned?)
    }

    /// Moves a file whose inode is unreadable to `removed/`, which makes the segment a missing one.
    /// The error may pass, so other replicas must first show that they have all its records.
    async fn set_aside_unopenable<F>(
        &self,
        base: Offset,
        find: &F,
        lost: &[Lost],
    ) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        let before = version(core);
        core.check_online()?;
        if !self.is_unopenable(base).await {
            return Ok(());
        }
        let directory = shared.layout.log(&core.id);
        let until = self.listed_end(base).await?;
        let mut from = base.max(self.positions().start);
        while from < until {
            if let Some(lost) = lost.iter().find(|it| it.offsets.contains(&from)) {
                from = lost.offsets.end;
                continue;
            }
            let found = find(from, until).await.filter(|it| it.next > from);
            from = found.ok_or(RepairError::NotFound { from })?.next;
        }
        let segments_lock = core.locks.replace_segments().await;
        core.check_online()?;
        if version(core) != before || !self.is_unopenable(base).await {
            return Err(RepairError::Changed);
        }
        let name = segment_name(base);
        let number = shared.files.next_number(&shared.layout);
        let aside = self
            .create_removed_dir()
            .await?
            .join(format!("{name}.{number}.unreadable"));
        let moved = runtime::rename(&directory.join(name), &aside).await;
        moved.map_err(ReadError::Io)?;
        drop(segments_lock);
        health::clear_rewritten(shared, core, base..=base);
        self.inspect_files().await?;
        Ok(())
    }

    async fn is_unopenable(&self, base: Offset) -> bool {
        matches!(try_open(&self.shared, &self.core, base).await, Ok(None))
    }

    /// Returns the end of a segment whose file may have kept the log from loading.
    async fn listed_end(&self, base: Offset) -> Result<Offset, RepairError> {
        let listed = fs::list_dir(&self.shared.layout.log(&self.core.id)).await?;
        let bases = listed.iter().filter_map(|entry| segment_of(&entry.name));
        let later = bases.filter(|&it| it > base);
        Ok(later.fold(self.positions().written, Offset::min))
    }

    async fn patch_or_rewrite<F>(
        &self,
        base: Offset,
        find: &F,
        accepted: Option<&[Lost]>,
    ) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        self.close_segment(base).await?;
        let segment = self.committed_segment(base).ok_or(RepairError::InUse)?;
        let is_inside = |it: &Lost| it.offsets.start < segment.next && base < it.offsets.end;
        if !accepted.is_some_and(|it| it.iter().any(is_inside)) {
            if Box::pin(self.patch(segment, find)).await? {
                return Ok(());
            }
            match Box::pin(self.rewrite_up_to(base, find, None)).await {
                // As a last resort, a recovery takes batches that were compacted differently.
                Err(RepairError::Compacted { .. } | RepairError::NotFound { .. })
                    if accepted.is_some() => {}
                result => return result,
            }
        }
        Box::pin(self.rewrite_up_to(base, find, accepted)).await
    }

    async fn rewrite_up_to<F>(
        &self,
        base: Offset,
        find: &F,
        lost: Option<&[Lost]>,
    ) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (mut next, mut scope) = (base, Scope::Damage);
        while next <= base {
            match self.repair_segment(next, find, scope, lost).await {
                Err(RepairError::Compacted { .. }) if scope == Scope::Damage => {
                    next = self.core.state.borrow().offsets.first_segment();
                    scope = Scope::Whole { cleared: None };
                }
                repaired => (next, scope) = repaired?,
            }
        }
        Ok(())
    }

    /// Rewrites one segment. Returns its end offset and the scope for the next segment.
    async fn repair_segment<F>(
        &self,
        base: Offset,
        find: &F,
        scope: Scope,
        lost: Option<&[Lost]>,
    ) -> Result<(Offset, Scope), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        let (mut revision, truncations) = version(core);
        let mut segment = self.committed_segment(base).ok_or(RepairError::InUse)?;
        let number = shared.files.next_number(&shared.layout);
        let Rewritten {
            rewriter,
            output,
            keep_as,
        } = self.rewrite(segment, number, find, scope, lost).await?;
        let Rewriter {
            mut index,
            length,
            end,
            ..
        } = rewriter;
        let directory = shared.layout.log(&core.id);
        let path = directory.join(compacted_name(base, number));
        let finished = async {
            output.finish().await?;
            runtime::sync_dir(&directory).await?;
            if end < segment.next {
                revision = self.split(segment, end, (truncations, revision)).await?;
                segment.next = end;
            }
            Ok(())
        };
        if let Err(error) = finished.await {
            let removed = fs::remove_if_there(&path).await;
            return Err(self.write_failed(removed.err().unwrap_or(error)));
        }
        index.close(segment.next, length);
        let repaired = Compacted {
            group: vec![segment],
            number,
            length,
            index: index.pending,
            summary: None,
            tombstones: rewriter.tombstones,
            // Set only if necessary, because fewer corrupt base offsets are detected in a log that
            // allows gaps.
            has_gaps: rewriter.leaves_gaps,
            truncations,
            cause: Cause::Repair {
                revision,
                restores_transactions: rewriter.restores_transactions,
            },
            keep_as,
        };
        if !repaired.commit(shared, core).await? {
            let removed = fs::remove_if_there(&path).await;
            removed.map_err(|error| self.write_failed(error))?;
            return Err(RepairError::Changed);
        }
        self.finish_repair(segment, &repaired.index, rewriter.producers, rewriter.lost);
        Ok((segment.next, rewriter.scope))
    }

    /// Returns a closed segment if other replicas agree on its records.
    fn committed_segment(&self, base: Offset) -> Option<Segment> {
        let state = self.core.state.borrow();
        // The high watermark may be stuck before records that no follower can fetch.
        let until = if state.segments.is_loss_accepted(base) || self.repairs_uncommitted.get() {
            state.offsets.durable()
        } else {
            state.offsets.high_watermark()
        };
        let mut segments = closed_below(&self.core, until).into_iter();
        segments.find(|segment| segment.base == base)
    }

    /// Writes the new file, except for its last block. On an error the file is removed.
    async fn rewrite<F>(
        &self,
        segment: Segment,
        number: u64,
        find: &F,
        scope: Scope,
        lost: Option<&[Lost]>,
    ) -> Result<Rewritten, RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core, base) = (&self.shared, &self.core, segment.base);
        let opened = shared.open_segment(core, base).await;
        let file = opened.map_err(|error| self.record_error(error.into()))?;
        let is_missing = core.state.borrow().segments.is_missing(base);
        if is_missing
            && Marker::read(&file.file)
                .await
                .map_err(ReadError::Io)?
                .is_none()
        {
            // The original file has been restored externally. The next start picks it up.
            return Err(RepairError::Changed);
        }
        drop(file);
        let open = open_unchanged(self, segment).await?;
        if self.is_loss_accepted(base) {
            retry_bad_blocks(&open.file.file);
        }
        let size = match scope {
            Scope::Damage => Box::pin(self.rehearse(&open, segment, find, lost)).await?,
            Scope::Whole { .. } => 0,
        };
        self.check_acceptance(base, lost)?;
        // The replacement for a block that is readable again may be an empty batch.
        retry_bad_blocks(&open.file.file);
        let directory = shared.layout.log(&core.id);
        let created = Output::create(shared, directory.join(compacted_name(base, number))).await;
        let mut output = created.map_err(|error| self.write_failed(error))?;
        let has_room = output.check_free_space(size).await;
        let mut rewriter = Rewriter::new(&core.state.borrow(), segment, scope, lost);
        rewriter.output = Some(output);
        let rewritten = async {
            has_room.map_err(|error| self.write_failed(error))?;
            let ran = Box::pin(rewriter.run(self, &open, find)).await;
            ran.map_err(|stop| self.stopped(stop))?;
            self.check_acceptance(base, lost)?;
            match rewriter.first_drop {
                Some(from) => self.save_damaged(&open, from, number).await,
                None => Ok(None),
            }
        };
        let rewritten = rewritten.await;
        let output = rewriter.output.take().expect("it was set above");
        match rewritten {
            Ok(keep_as) => Ok(Rewritten {
                rewriter,
                output,
                keep_as,
            }),
            Err(error) => {
                let discarded = output.discard().await;
                discarded.map_err(|error| self.write_failed(error))?;
                Err(error)
            }
        }
    }

    /// Fails like a rewrite would at the known damage, but writes nothing. Returns the size that the
    /// new file is known to need.
    async fn rehearse<F>(
        &self,
        open: &OpenSegment<'_>,
        segment: Segment,
        find: &F,
        lost: Option<&[Lost]>,
    ) -> Result<u64, RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let mut known = health::damaged_positions(&self.core, segment.base);
        if self.core.state.borrow().segments.is_missing(segment.base) {
            known.insert(0, 0);
        }
        let mut size = segment.length;
        for spot in survey(open, &known).await? {
            let rewriter = Rewriter::new(&self.core.state.borrow(), segment, Scope::Damage, lost);
            let rehearsed = rewriter.rehearse(&spot, find).await;
            size = size.saturating_sub(spot.size()) + rehearsed.map_err(|it| self.stopped(it))?;
        }
        Ok(size)
    }

    /// Fails if [`Log::refuse_loss`] was called during a rewrite that may drop records.
    fn check_acceptance(&self, base: Offset, lost: Option<&[Lost]>) -> Result<(), RepairError> {
        if lost.is_some() && !self.is_loss_accepted(base) {
            return Err(RepairError::Changed);
        }
        Ok(())
    }

    fn stopped(&self, stop: Stop) -> RepairError {
        match stop {
            Stop::Write(error) => self.write_failed(error),
            Stop::Read(error) => ReadError::Io(error).into(),
            Stop::NotFound(from) => RepairError::NotFound { from },
            Stop::Compacted(from) => RepairError::Compacted { from },
        }
    }

    /// Copies a segment to `removed/` from a position on, because an operator may still be able to
    /// salvage records from it. No copy has the unreadable blocks, so if there are any, this returns
    /// a path for the file itself.
    async fn save_damaged(
        &self,
        open: &OpenSegment<'_>,
        from: u64,
        number: u64,
    ) -> Result<Option<PathBuf>, RepairError> {
        let base = open.index.segment;
        let directory = self.create_removed_dir().await?;
        self.copy_damaged(base, from, &directory).await?;
        let name = format!("{}.{number}.unreadable", segment_name(base));
        Ok((!open.file.file.bad_blocks().is_empty()).then(|| directory.join(name)))
    }

    /// Creates a separate placeholder for the records of a missing segment from `at` on.
    ///
    /// Returns the log's new revision. If the log has changed meanwhile, returns the given
    /// revision, so that the repair is not committed.
    async fn split(
        &self,
        segment: Segment,
        at: Offset,
        (truncations, revision): (u32, u64),
    ) -> io::Result<u64> {
        let (shared, core) = (&self.shared, &self.core);
        let _segments_lock = core.locks.replace_segments().await;
        {
            let state = core.state.borrow();
            let is_same = (state.truncations, state.segments.revision()) == (truncations, revision);
            if !is_same || segment.base < state.offsets.first_segment() {
                return Ok(revision);
            }
        }
        let marker = Marker::alone(segment.next);
        put_placeholder(shared, core, at, marker).await?;
        shared.indexes.remove(core.id.incarnation, segment.base);
        health::record_missing(shared, core, segment.base, at);
        health::record_missing(shared, core, at, segment.next);
        let state = &mut *core.state.borrow_mut();
        state.segments.split(segment.base, at, marker.length);
        state.holes.split(segment.base, at);
        // Add exactly one, so that any concurrent change is still detected.
        Ok(revision + 1)
    }

    fn write_failed(&self, error: io::Error) -> RepairError {
        match self.core.check_online() {
            Err(why) => why.into(),
            Ok(()) if runtime::is_disk_full(&error) => RepairError::DiskFull,
            Ok(()) if error.kind() == io::ErrorKind::NotFound => {
                self.record_error(error.into()).into()
            }
            Ok(()) => self.shared.fail_log(&self.core, "repair", &error).into(),
        }
    }

    /// Merges the epochs and producers of a repaired segment into the log's state, if loading
    /// missed them.
    fn finish_repair(&self, segment: Segment, index: &[Entry], producers: Producers, lost: u64) {
        let (shared, core) = (&self.shared, &self.core);
        {
            let state = &mut *core.state.borrow_mut();
            if state.holes.fill(segment.base) {
                let batches = index.iter().filter(|entry| entry.offset < segment.next);
                state
                    .epochs
                    .merge(batches.map(|entry| (entry.epoch, entry.offset)));
                state.producers.merge(producers);
                state.snapshots.expire();
            }
        }
        shared.logs.recount_producers(core);
        health::clear_rewritten(shared, core, segment.base..=segment.base);
        if lost > 0 {
            tracing::warn!(log = %core.id, segment = %segment.base, offsets = lost, "accepted the loss of records that no replica has");
        } else {
            shared.count(|counters| counters.repaired_segments += 1);
        }
    }
}
