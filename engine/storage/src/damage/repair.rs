//! Repairs a damaged closed segment with batches from another replica.
//!
//! The segment is rewritten: valid batches are copied, and damaged ones are replaced with the other
//! replica's. The new file is committed like the result of a compaction.

use std::io;

use thiserror::Error;
use types::Offset;

use super::rewriter::{FoundBatches, Rewriter, Scope, Stop};
use crate::compaction::{Cause, Compacted, Output, Segment, closed_below};
use crate::disk::{compacted_name, fs, segment_name, segment_of};
use crate::error::{Error, Offline, ReadError};
use crate::index::Entry;
use crate::log::Log;
use crate::producers::Producers;
use crate::segment::{Marker, open_at, put_placeholder, try_open, version};
use crate::shared::health;

/// The reason why a segment was not repaired.
#[derive(Debug, Error)]
pub enum RepairError {
    /// The segment is still active, or its records are not committed yet.
    #[error("the segment is still in use")]
    InUse,
    /// The log was truncated, or the segment was deleted or compacted meanwhile.
    #[error("the log's segments have changed")]
    Changed,
    #[error("no other replica has the records from offset {from} on")]
    NotFound { from: Offset },
    /// Using the other replica's batches could resurrect a key that a tombstone deleted here.
    #[error("the other replicas have compacted the records from offset {from} on differently")]
    Compacted { from: Offset },
    #[error("the disk is full")]
    DiskFull,
    #[error(transparent)]
    Offline(#[from] Offline),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Error> for RepairError {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::DiskFull,
            error => ReadError::Io(io::Error::other(error)).into(),
        }
    }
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

    /// Accepts the loss of the records that are currently known to be damaged or missing.
    /// [`Log::repair`] then replaces those that it cannot find with empty batches. Returns the
    /// number of affected segments. The decision does not survive a restart.
    pub fn accept_loss(&self) -> usize {
        let damaged = self.damaged_segments();
        self.core.state.borrow_mut().segments.accept_loss(&damaged);
        self.shared.notify_fault();
        damaged.len()
    }

    /// Returns whether [`Log::accept_loss`] applies to a segment.
    pub fn is_loss_accepted(&self, segment: Offset) -> bool {
        self.core.state.borrow().segments.is_loss_accepted(segment)
    }

    /// Rewrites a damaged segment. `find(from, until)` returns another replica's batches in that
    /// range, or `None` if no replica has them.
    ///
    /// A placeholder may cover many segments. In that case one segment is repaired, and the
    /// remainder gets its own placeholder.
    ///
    /// If the other replica has removed a tombstone from the damaged range, the values that it
    /// deleted must be removed here too. All segments up to the damaged one are then replaced with
    /// that replica's version, oldest first.
    ///
    /// On an error the segment is unchanged, unless its file could not be opened.
    pub async fn repair<F>(&self, base: Offset, find: F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        Box::pin(self.set_aside_unopenable(base, &find)).await?;
        let repaired = self.repair_up_to(base, &find).await;
        // Earlier segments may have been replaced even if the repair has failed.
        let scanned = self.rescan_transactions().await;
        repaired?;
        Ok(scanned?)
    }

    /// Moves a file whose inode is unreadable to `removed/`, which makes the segment a missing one.
    /// The error may pass, so other replicas must first show that they have all its records.
    async fn set_aside_unopenable<F>(&self, base: Offset, find: &F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        let is_unopenable = async || matches!(try_open(shared, core, base).await, Ok(None));
        let before = version(core);
        core.check_online()?;
        if !is_unopenable().await {
            return Ok(());
        }
        // The file may have kept the log from loading its list of segments.
        let directory = shared.layout.log(&core.id);
        let listed = fs::list_dir(&directory).await?;
        let bases = listed.iter().filter_map(|entry| segment_of(&entry.name));
        let positions = self.positions();
        let until = bases
            .filter(|&it| it > base)
            .fold(positions.written, Offset::min);
        let mut from = base.max(positions.start);
        while from < until && !self.is_loss_accepted(base) {
            let found = find(from, until).await.filter(|it| it.next > from);
            from = found.ok_or(RepairError::NotFound { from })?.next;
        }
        let segments_lock = core.locks.replace_segments().await;
        core.check_online()?;
        if version(core) != before || !is_unopenable().await {
            return Err(RepairError::Changed);
        }
        let name = segment_name(base);
        let aside = self
            .create_removed_dir()
            .await?
            .join(format!("{name}.unreadable"));
        let moved = runtime::rename(&directory.join(name), &aside).await;
        moved.map_err(ReadError::Io)?;
        drop(segments_lock);
        health::clear_rewritten(shared, core, base..=base);
        self.inspect_files().await?;
        Ok(())
    }

    async fn repair_up_to<F>(&self, base: Offset, find: &F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (mut next, mut scope) = (base, Scope::Damage);
        while next <= base {
            match self.repair_segment(next, find, scope).await {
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
    ) -> Result<(Offset, Scope), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        self.close_segment(base).await?;
        let (mut revision, truncations) = version(core);
        let mut segment = self.committed_segment(base).ok_or(RepairError::InUse)?;
        let number = shared.files.next_number(&shared.layout);
        let Rewriter {
            output,
            mut index,
            length,
            producers,
            leaves_gaps,
            restores_transactions,
            tombstones,
            lost,
            end,
            scope,
            ..
        } = self.rewrite(segment, number, find, scope).await?;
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
            tombstones,
            // Set only if necessary, because fewer corrupt base offsets are detected in a log that
            // allows gaps.
            has_gaps: leaves_gaps,
            truncations,
            cause: Cause::Repair {
                revision,
                restores_transactions,
            },
        };
        if !repaired.commit(shared, core).await? {
            let removed = fs::remove_if_there(&path).await;
            removed.map_err(|error| self.write_failed(error))?;
            return Err(RepairError::Changed);
        }
        self.finish_repair(segment, &repaired.index, producers, lost);
        Ok((segment.next, scope))
    }

    /// Returns a closed segment if other replicas agree on its records.
    fn committed_segment(&self, base: Offset) -> Option<Segment> {
        let state = self.core.state.borrow();
        // The high watermark may be stuck before records that no follower can fetch.
        let until = if state.segments.is_loss_accepted(base) {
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
    ) -> Result<Rewriter, RepairError>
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
        let open = Box::pin(open_at(shared, core, base)).await?;
        if (open.index.segment, open.index.end) != (base, segment.end()) {
            return Err(RepairError::Changed);
        }
        let path = shared
            .layout
            .log(&core.id)
            .join(compacted_name(base, number));
        let created = Output::create(shared, path).await;
        let output = created.map_err(|error| self.write_failed(error))?;
        let mut rewriter = Rewriter::new(&core.state.borrow(), segment, output, scope);
        let rewritten = match Box::pin(rewriter.run(&open, find)).await {
            Ok(()) if rewriter.lost > 0 && !is_missing => self.save_damaged(&rewriter).await,
            Ok(()) => Ok(()),
            Err(Stop::Write(error)) => Err(self.write_failed(error)),
            Err(Stop::Read(error)) => Err(ReadError::Io(error).into()),
            Err(Stop::NotFound(from)) => Err(RepairError::NotFound { from }),
            Err(Stop::Compacted(from)) => Err(RepairError::Compacted { from }),
        };
        if let Err(error) = rewritten {
            let discarded = rewriter.output.discard().await;
            discarded.map_err(|error| self.write_failed(error))?;
            return Err(error);
        }
        Ok(rewriter)
    }

    /// Copies a segment to `removed/`, starting at its first damage, because an operator may still
    /// be able to salvage records from it.
    async fn save_damaged(&self, rewriter: &Rewriter) -> Result<(), RepairError> {
        let directory = self.create_removed_dir().await?;
        let from = rewriter.first_damage.unwrap_or(0);
        self.copy_damaged(rewriter.segment.base, from, &directory)
            .await?;
        Ok(())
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
