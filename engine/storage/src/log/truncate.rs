//! Truncates the log of a follower that has diverged from its leader.
//!
//! The commit point is the sync of a journal entry. A crash before it loses nothing, and after it
//! recovery finds the entry and completes the truncation.
//!
//! Truncations are counted, and a sync or snapshot that began before the latest one is ignored.
//! Leader epochs cannot serve this purpose, because the leader's history may have older epochs than
//! the truncated records.

use std::io;

use types::size::block_ceil;
use types::{LeaderEpoch, Offset, ProducerId};

use super::handle::Log;
use super::load::load;
use crate::disk::{aborted_name, any_segment_of, fs, index_name, segment_name};
use crate::error::{Error, Offline, ReadError};
use crate::format::Entry;
use crate::index::{Boundary, IndexTail};
use crate::mutants::{self, Mutant};
use crate::producers::ProducerState;
use crate::segment::{self, Haste, ScanError, open_at, truncation_point};
use crate::shared::{WHOLE_LOG, health};
use crate::state::{Epochs, LogState, SegmentPosition, TailBatch, TailSize};
use crate::transactions::Transactions;

/// A planned truncation.
#[derive(Debug)]
struct Truncation {
    at: SegmentPosition,
    end: Offset,
    truncations: u32,
    /// The epochs that remain.
    epochs: Epochs,
    /// The last segment's index up to the truncation point, which has to be rewritten.
    index: IndexTail,
    /// The state at the new end of each producer that loses batches.
    producers: Vec<(ProducerId, ProducerState)>,
    transactions: Transactions,
}

impl Log {
    /// Durably removes every batch that extends beyond `to`, or beyond the log start offset if that
    /// is higher. Does nothing if the log ends at or below `to`.
    ///
    /// The latest leader epoch becomes that of the remaining records, or one that starts exactly at
    /// the new end. The high watermark is lowered to the new end if necessary.
    ///
    /// The future should be polled to completion. If it is dropped midway, the log is offline until
    /// the next restart.
    pub async fn truncate(&self, to: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let segments_lock = self.core.locks.keep_segments().await;
        let mut guard = self.block_appends().await?;
        let (start, end) = {
            let state = self.core.state.borrow();
            (state.offsets.start(), state.offsets.end())
        };
        let to = to.max(start);
        if to >= end {
            return Ok(());
        }
        // Drain the log, so that no round or pending batch has data beyond the truncation point.
        self.durable_to(end).await?;
        let planned = self.plan_truncation(to).await;
        let truncation = planned.map_err(|error| self.record_error(error))?;
        let (epoch, epoch_start) = truncation.epochs.latest();
        let entry = Entry::Truncate {
            segment: truncation.at.segment,
            position: truncation.at.position,
            next: truncation.end,
            epoch,
            epoch_start,
            truncations: truncation.truncations,
        };
        let first = self.core.state.borrow().offsets.first_segment();
        Box::pin(segment::write_cut_snapshot(
            &self.shared,
            &self.core,
            first,
            truncation.truncations,
        ))
        .await?;
        guard.commit();
        self.commit_entry(entry).await?;
        self.apply_truncation(truncation).await?;
        guard.finish();
        drop(segments_lock);
        Ok(())
    }

    /// Returns the first offset of the damage that a [`ReadError::Corrupt`] reported, or `None` if
    /// the damage is gone.
    ///
    /// The log can be truncated at that offset, but not inside the damage.
    pub async fn start_of_damage(
        &self,
        segment: Offset,
        position: u64,
    ) -> Result<Option<Offset>, ReadError> {
        self.load().await?;
        if !segment::is_on_disk(&self.core.state.borrow(), segment) {
            return Ok(None);
        }
        let open = open_at(&self.shared, &self.core, segment).await?;
        let entry = open.index.floor_by_position(position).await?;
        let mut scanner = open.walk(entry.boundary(), entry.epoch);
        while open.index.segment == segment && scanner.position() <= position {
            match scanner.next().await {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(ScanError::Io(error)) => return Err(error.into()),
                Err(ScanError::Damaged { .. }) => return Ok(Some(scanner.next_offset())),
            }
        }
        Ok(None)
    }

    /// Plans a truncation to the start of the batch that contains `to`, or to `to` itself if it is
    /// in a gap.
    async fn plan_truncation(&self, to: Offset) -> Result<Truncation, ReadError> {
        // Keep batches from moving from the tail to the segments meanwhile.
        let permit = self.core.locks.io().await;
        self.core.check_online()?;
        // Directly written batches exist only in their segment, and must not be removed along with
        // the bytes after `written`.
        segment::complete_direct_write(&self.shared, &self.core);
        let in_tail = {
            let state = self.core.state.borrow();
            let span = (state.written_at, state.active.at);
            (to >= state.offsets.written()).then(|| state.tail.truncation_point(span, to))
        };
        let (at, end) = match in_tail {
            Some(found) => found,
            None => truncation_point(&self.shared, &self.core, to).await?,
        };
        let index = self.index_below(at).await?;
        drop(permit);
        let producers = self.producers_at(end).await?;
        let transactions = self.transactions_at(at.segment, end).await?;
        let state = self.core.state.borrow();
        let mut epochs = state.epochs.clone();
        epochs.truncate(end);
        Ok(Truncation {
            at,
            end,
            truncations: state.truncations + 1,
            epochs,
            index,
            producers,
            transactions,
        })
    }

    /// Builds a segment's index up to a position, with the largest timestamps of the remaining
    /// batches.
    async fn index_below(&self, at: SegmentPosition) -> Result<IndexTail, ReadError> {
        let interval = self.core.state.borrow().config.index_interval.0;
        let mut entries = Vec::new();
        let mut index = IndexTail::default();
        let (mut position, mut next) = (0, at.segment);
        let mut epoch = LeaderEpoch::ZERO;
        let is_on_disk = {
            let state = self.core.state.borrow();
            at.position > 0 && segment::is_on_disk(&state, at.segment)
        };
        if is_on_disk {
            let open = open_at(&self.shared, &self.core, at.segment).await?;
            let known = &open.index;
            entries = known
                .entries_below(at.position.min(known.end.position))
                .await?;
            if let Some(last) = entries.last() {
                index = IndexTail::after(last);
                (position, next, epoch) = (last.position, last.offset, last.epoch);
            }
            let end = at.position.min(known.end.position);
            let mut scanner = open
                .walk(Boundary::new(next, position), epoch)
                .with_scheduler(open.index.shared);
            while scanner.position() < end {
                match scanner.next().await {
                    Ok(Some(found)) => index.record(&found.indexed(), interval),
                    Ok(None) => break,
                    Err(ScanError::Io(error)) => return Err(error.into()),
                    // The truncation would remove the entry that shows this damage.
                    Err(error) if scanner.is_in_refuted_span() => {
                        return Err(error.in_segment(at.segment));
                    }
                    Err(ScanError::Damaged { .. }) => {
                        // The damage remains, and cannot be repaired until the log follows its
                        // leader again.
                        self.core.state.borrow_mut().active.is_damaged = true;
                        break;
                    }
                }
            }
            next = scanner.next_offset();
        }
        let state = self.core.state.borrow();
        let remains = |batch: &&TailBatch| {
            batch.segment == at.segment && batch.position < at.position && batch.first >= next
        };
        for batch in state.tail.from(next).filter(remains) {
            index.record(&batch.indexed(), interval);
        }
        if state.staged_end.has_gaps {
            index.end_with_gap();
        }
        index.restore(entries);
        Ok(index)
    }

    /// Applies a committed truncation to memory and files.
    async fn apply_truncation(&self, truncation: Truncation) -> Result<(), Offline> {
        let permit = self.core.locks.io().await;
        self.core.check_online()?;
        let (at, end) = (truncation.at, truncation.end);
        let segment = at.segment;
        let released = {
            let state = &mut *self.core.state.borrow_mut();
            let released = state.tail.truncate(truncation.end);
            truncate_state(state, truncation);
            released
        };
        if !mutants::is_on(Mutant::CacheKeepsTruncated) {
            self.shared.cache.forget(&self.core, end..WHOLE_LOG.end);
        }
        self.shared.release_tail(released);
        self.shared.logs.recount_producers(&self.core);
        health::clear_rewritten(&self.shared, &self.core, segment..);
        health::report_doubts(&self.shared, &self.core);
        self.shared
            .indexes
            .remove(self.core.id.incarnation, segment);
        let truncate_files = async || fs::unless_missing(Box::pin(self.truncate_files(at)).await);
        let (shared, core) = (&self.shared, &self.core);
        // Wait for any write of a removed segment's index to finish. No new one can start.
        core.locks.finish_index_writes().await;
        shared
            .retry_while_full(core, "truncation", truncate_files)
            .await?;
        drop(permit);
        if at.position == 0 {
            // The previous segment ends here, and no further batch may come to close it. It must
            // get its exact length before the frames that record that length are dropped.
            segment::write_out(&self.shared, &self.core, end, Haste::Now).await?;
        } else {
            // All earlier snapshots are now invalid. Without a new one, the next start would scan
            // the whole log.
            self.shared.queues.enqueue_write_out(&self.core);
        }
        core.update(|state| state.has_unapplied_change = false);
        self.shared.notify_unblocked();
        Ok(())
    }

    /// Removes everything after the truncation point from the files, and syncs them.
    async fn truncate_files(&self, at: SegmentPosition) -> io::Result<()> {
        let (shared, core) = (&self.shared, &self.core);
        let directory = shared.layout.log(&core.id);
        // Checkpoints wait for this. Each operation counts as progress, because there may be many.
        let writes = &shared.writes;
        let remove = async |name: String| {
            let path = directory.join(name);
            writes.in_background(fs::remove_if_there(&path)).await
        };
        let is_on_disk = writes.in_background(runtime::exists(&directory)).await?;
        if !is_on_disk {
            return Ok(());
        }
        for entry in writes.in_background(runtime::list_dir(&directory)).await? {
            let Some(segment) = any_segment_of(&entry.name) else {
                continue;
            };
            if segment > at.segment {
                remove(entry.name).await?;
                // Evict only after the removal. Otherwise the old file could be reopened and then
                // mistaken for a new one.
                shared.evict_segment(core, segment);
            }
        }
        remove(index_name(at.segment)).await?;
        if self.has_transactions() {
            remove(aborted_name(at.segment)).await?;
        }
        let path = directory.join(segment_name(at.segment));
        if writes.in_background(runtime::exists(&path)).await? {
            let written = core.state.borrow().written_at;
            let open = Box::pin(shared.open_segment(core, at.segment));
            let file = writes.in_background(open).await?;
            // The file has the log only up to `written`. The rest is in the tail.
            let size = written.position.min(at.position);
            let truncated = Box::pin(fs::truncate_segment(&directory, &file.file, size));
            writes.in_background(truncated).await?;
            file.allocated.set(block_ceil(size));
        }
        writes.in_background(runtime::sync_dir(&directory)).await
    }
}

fn truncate_state(state: &mut LogState, truncation: Truncation) {
    let (at, end) = (truncation.at, truncation.end);
    state.truncations = truncation.truncations;
    let lowest_truncation = state
        .lowest_truncation
        .map_or(end, |lowest| lowest.min(end));
    state.lowest_truncation = Some(lowest_truncation);
    state.last_checksum = None;
    state.active.at = at;
    state.active.roll_base = None;
    if end < state.offsets.written() {
        state.written_at = at;
        state.partial = None;
    }
    state.offsets.truncate(end);
    state.must_sync_to = state.must_sync_to.min(end);
    state.due_to = end;
    state.segments.truncate(at, truncation.index);
    state.durable_epoch = truncation.epochs.latest().0;
    state.epochs = truncation.epochs;
    state.producers.truncate(end);
    for (id, producer) in truncation.producers {
        state.producers.restore(id, producer);
    }
    state.displaced.truncate(end);
    state.set_transactions(truncation.transactions);
    state.summaries.retain(|segment| segment < at.segment);
    state.holes.truncate(end);
    state.active.is_damaged |= state.segments.is_missing(at.segment);
    state.snapshots.expire();
    for (_, file_end) in &mut state.journal_files {
        *file_end = (*file_end).min(end);
    }
    // If the tail had only batches after a gap, it may be empty now.
    let released = state.release_written(state.offsets.written());
    assert_eq!(released, TailSize::default());
}
