//! Advances the log start offset and deletes the segments below it.
//!
//! Deletion is how a full disk is freed, so nothing here waits for free space. In particular,
//! batches of a deleted segment that are still in memory are dropped instead of written.

use std::pin::pin;
use std::time::Duration;

use runtime::{Either, File, OpenMode, race};
use types::Offset;

use super::handle::Log;
use crate::error::Error;
use crate::frame::Entry;
use crate::fs_util::{remove_if_there, sync_if_there};
use crate::health::is_dispensable;
use crate::index::IndexTail;
use crate::layout::{aborted_name, index_name, segment_name};
use crate::load::load;
use crate::log_core::{Appends, LogState, SegmentPosition};
use crate::mutants::{self, Mutant};
use crate::segment::complete_direct_write;
use crate::snapshot;

/// If the disk is full and the journal has not synced an entry after this long, the journal itself
/// is waiting for free space.
const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(2);

impl Log {
    /// Advances the log start offset to `to`, but not beyond the durable end, and deletes every
    /// segment that is entirely below it, including the active one. Returns the new log start
    /// offset.
    ///
    /// The new offset is durable when this returns. It is made durable before any file is deleted,
    /// unless the journal is stuck on a full disk.
    pub async fn delete_prefix(&self, to: Offset) -> Result<Offset, Error> {
        load(&self.shared, &self.core).await?;
        let segments_lock = self.core.segments_lock.acquire(1).await;
        if is_emptied(&self.core.state.borrow(), to) {
            self.roll_if_emptied(to).await?;
        }
        self.sync_producer_state(to).await?;
        // The start offset must not move during a truncation.
        self.wait_until_open().await?;
        let (segment, first, is_durable) = {
            let mut state = self.core.state.borrow_mut();
            let first = to.min(state.durable).max(state.start);
            let segment = first_kept(&state, first);
            let known = if mutants::is_on(Mutant::DeletionToldEarly) {
                state.start
            } else {
                state.durable_start
            };
            let is_durable = first == known && segment == state.first_segment;
            state.start = first;
            state.replicated_watermark = state
                .replicated_watermark
                .map(|watermark| watermark.max(first));
            state.first_segment = segment;
            (segment, first, is_durable)
        };
        // Write the entry even if a concurrent deletion has already written one that is not durable
        // yet. The offset that this call returns must survive a crash.
        if !is_durable {
            self.commit_start(segment, first).await?;
        }
        drop(segments_lock);
        Ok(self.positions().start)
    }

    /// Returns whether `offset` is deleted, or is being deleted. Until the deletion is durable, a
    /// read at that offset may return nothing instead of an error.
    pub fn is_deleted(&self, offset: Offset) -> bool {
        offset < self.core.state.borrow().start
    }

    /// Rolls a new segment at the durable end if everything before it is to be deleted.
    ///
    /// On a full disk, accepted batches may be waiting for space in the old segment. They are not
    /// in the journal or in a file yet, so they can move to the new one.
    async fn roll_if_emptied(&self, to: Offset) -> Result<(), Error> {
        // Exclude concurrent writes to the segment.
        let _io = self.core.io.acquire(1).await;
        self.core.check_online()?;
        complete_direct_write(&self.shared, &self.core);
        let state = &mut *self.core.state.borrow_mut();
        let is_open = state.appends == Appends::Open;
        if is_open && is_emptied(state, to) && state.direct.written.is_none() {
            roll_at_staged(state);
        }
        Ok(())
    }

    /// Makes the producer state durable before the segments that it would be rebuilt from are
    /// deleted. A full disk may prevent this.
    async fn sync_producer_state(&self, to: Offset) -> Result<(), Error> {
        let segment = {
            let state = self.core.state.borrow();
            let segment = first_kept(&state, to.min(state.durable).max(state.start));
            if !state.has_producers || segment == state.first_segment {
                return Ok(());
            }
            segment
        };
        // This also writes a snapshot.
        self.close_segments_below(segment).await?;
        let directory = self.shared.layout.log(&self.core.id);
        for slot in 0..2 {
            let path = directory.join(snapshot::file_name(slot));
            let synced = async {
                let file = File::open(&path, OpenMode::Existing).await?;
                file.sync_data().await?;
                file.close().await
            };
            match synced.await {
                Err(error) if !is_dispensable(&error) => {
                    return Err(self.shared.fail("snapshot sync", &error).into());
                }
                Ok(()) | Err(_) => {}
            }
        }
        let synced = sync_if_there(&directory).await;
        synced.map_err(Error::io("sync", directory))
    }

    async fn commit_start(&self, segment: Offset, first: Offset) -> Result<(), Error> {
        let mut committed = pin!(self.commit_entry(Entry::Start { segment, first }));
        let stuck = async {
            self.shared.space.until_full().await;
            runtime::sleep(JOURNAL_WAIT_MAX).await;
        };
        match race(committed.as_mut(), stuck).await {
            Either::Left(committed) => {
                committed?;
                self.remove_below(segment, first).await
            }
            Either::Right(()) => {
                // The journal needs a checkpoint, and the checkpoint needs the space of these
                // files. After a crash before the entry is synced, the next start reports them as
                // missing.
                self.remove_below(segment, first).await?;
                Ok(committed.await?)
            }
        }
    }

    /// Publishes the new log start offset to readers, and deletes the segments below `segment`.
    async fn remove_below(&self, segment: Offset, first: Offset) -> Result<(), Error> {
        let is_unwritten = {
            let state = &mut *self.core.state.borrow_mut();
            // A truncation may have lowered the start offset meanwhile.
            state.durable_start = state.durable_start.max(first).min(state.start);
            state.written_at.segment < segment
        };
        // The last stable offset is at least the log start offset.
        let moved = self.core.state.borrow().progress();
        self.core.publish(moved);
        // Delete the closed segments first, because a write that holds the `io` permit may be
        // waiting for their space.
        self.remove_closed_below(segment).await?;
        if is_unwritten {
            let io = self.core.io.acquire(1).await;
            self.core.check_online()?;
            complete_direct_write(&self.shared, &self.core);
            self.skip_unwritten_below(segment);
            drop(io);
            self.remove_closed_below(segment).await?;
        }
        Ok(())
    }

    /// If the segment being written is below `segment`, closes it and drops its unwritten batches.
    fn skip_unwritten_below(&self, segment: Offset) {
        let released = {
            let state = &mut *self.core.state.borrow_mut();
            let old = state.written_at;
            if old.segment >= segment {
                return;
            }
            state.closed.insert(old.segment, old.position);
            state.written_at = SegmentPosition {
                segment,
                position: 0,
            };
            state.partial = None;
            state.indexes = state.indexes.split_off(&segment);
            state.unsynced = state.unsynced.split_off(&segment);
            let released = state.release_written(segment);
            state.synced = state.synced.max(segment);
            released
        };
        self.shared.release_tail(released);
        // The log's snapshots now refer to deleted segments, so a new one is due.
        self.shared.enqueue_write_out(&self.core);
    }

    async fn remove_closed_below(&self, segment: Offset) -> Result<(), Error> {
        let has_transactions = self.has_transactions();
        let gone = {
            let state = &mut *self.core.state.borrow_mut();
            let kept = state.closed.split_off(&segment);
            let gone = std::mem::replace(&mut state.closed, kept);
            state.verified = state.verified.split_off(&segment);
            state.missing = state.missing.split_off(&segment);
            state.loss_accepted = state.loss_accepted.split_off(&segment);
            state.cursors.retain(|cursor| cursor.at.segment >= segment);
            state.summaries.retain(|base| base >= segment);
            gone
        };
        let (shared, incarnation) = (&self.shared, self.core.id.incarnation);
        let directory = shared.layout.log(&self.core.id);
        for &segment in gone.keys() {
            let aborted = has_transactions.then(|| aborted_name(segment));
            for name in [segment_name(segment), index_name(segment)]
                .into_iter()
                .chain(aborted)
            {
                let path = directory.join(name);
                // On a copy-on-write file system, a removal needs space before it frees any.
                let remove = async || remove_if_there(&path).await;
                let removed = shared.space.try_with_reserve(remove).await;
                removed.map_err(Error::io("removal", &path))?;
            }
            // Evict only after the removal. Otherwise a reader could reopen the file, and its
            // descriptor would pin the space.
            shared.files.evict(incarnation, Some(segment));
            shared.indexes.remove(incarnation, segment);
        }
        if gone.is_empty() {
            return Ok(());
        }
        let synced = sync_if_there(&directory).await;
        synced.map_err(Error::io("sync", directory))
    }
}

/// Returns whether a deletion up to `to` removes all journaled batches of the segment that is still
/// being appended to.
pub(super) fn is_emptied(state: &LogState, to: Offset) -> bool {
    to.max(state.start) >= state.durable
        && state.durable == state.staged
        && first_unstaged(state).position > 0
        && !mutants::is_on(Mutant::EmptiedSegmentKept)
}

/// Returns the position of the first batch that is not staged yet.
fn first_unstaged(state: &LogState) -> SegmentPosition {
    let next = state.tail.from(state.staged).next();
    next.map_or(state.active.at, |batch| SegmentPosition {
        segment: batch.segment,
        position: batch.position,
    })
}

/// Ends the segment at `staged`, and moves its later batches to a new segment.
fn roll_at_staged(state: &mut LogState) {
    let (old, segment) = (first_unstaged(state), state.staged);
    state.tail.move_to_segment(segment);
    let mut index = IndexTail::default();
    let moved = state.tail.from(segment);
    for batch in moved.take_while(|batch| batch.segment == segment) {
        index.record(&batch.indexed(), state.config.index_interval.0);
    }
    state.indexes.insert(segment, index);
    if let Some(index) = state.indexes.get_mut(&old.segment) {
        index.pending.retain(|entry| entry.position < old.position);
    }
    if state.active.at.segment == old.segment {
        let position = state.active.at.position - old.position;
        state.active.at = SegmentPosition { segment, position };
        state.active.roll_base = None;
        state.active.is_damaged = false;
    }
    state.snapshots.expire();
}

/// Returns the first segment that may have a record at or after `first`.
pub(super) fn first_kept(state: &LogState, first: Offset) -> Offset {
    let closed = state.closed.range(..=first).next_back().map(|it| *it.0);
    let open = state.indexes.range(..=first).next_back().map(|it| *it.0);
    let containing = closed.max(open);
    containing.map_or(state.first_segment, |base| base.max(state.first_segment))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use record::{Batch, BatchBuilder, Compression, NewRecord, check_stored};
    use runtime::BlockingWork;
    use types::{
        Incarnation, LeaderEpoch, PartitionIndex, ShardId, TimestampMs, TopicId, TopicPartition,
    };

    use super::*;
    use crate::log_core::EXCLUSIVE_PERMITS;
    use crate::{AppendContext, Layout, LogConfig, LogId, ShardStore, StoreOptions};

    async fn open(layout: &Layout) -> ShardStore {
        let (shard, options) = (ShardId(0), StoreOptions::default());
        let store = ShardStore::open(layout, shard, options, Vec::new(), BlockingWork::new());
        store.await.unwrap()
    }

    /// Creates a log with `count` durable batches of one record each.
    async fn filled(store: &ShardStore, count: i64) -> Rc<Log> {
        let partition = TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(0).unwrap(),
        };
        let incarnation = Incarnation(1);
        let id = LogId {
            partition,
            incarnation,
        };
        let log = store.create_log(id, LogConfig::default());
        let context = AppendContext {
            now: TimestampMs(0),
            leader_epoch: LeaderEpoch::ZERO,
            first_sequence: crate::FirstSequence::Any,
        };
        for _ in 0..count {
            let mut builder = BatchBuilder::new(Compression::None);
            let record = NewRecord {
                timestamp: TimestampMs(0),
                key: None,
                value: Some(b"value"),
                headers: &[],
            };
            builder.push(&record).unwrap();
            let bytes = builder.build().unwrap();
            let batch = check_stored(Batch::parse(&bytes).unwrap()).unwrap();
            log.append(&batch, context).unwrap();
        }
        log.durable_to(Offset::new(count).unwrap()).await.unwrap();
        log
    }

    runtime::both_backends!(
        a_deletion_and_a_truncation_that_waited_for_compaction_are_serialized,
        |dir| async move {
            let store = open(&Layout::new(dir, 1)).await;
            let log = filled(&store, 20).await;
            let compaction = log.core.segments_lock.acquire(EXCLUSIVE_PERMITS).await;
            let mut truncating = std::pin::pin!(log.truncate(Offset::new(5).unwrap()));
            let mut deleting = std::pin::pin!(log.delete_prefix(Offset::new(15).unwrap()));
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            // Both wait for the compaction. After it, the truncation is first to reach the journal.
            let mut step = || {
                assert!(truncating.as_mut().poll(&mut context).is_pending());
                assert!(deleting.as_mut().poll(&mut context).is_pending());
            };
            step();
            drop(compaction);
            step();
            truncating.await.unwrap();
            deleting.await.unwrap();
            // This is the state that a restart would recover.
            let end = log.core.state.borrow().staged_end;
            assert_eq!(
                (end.start, end.next),
                (Offset::new(5).unwrap(), Offset::new(5).unwrap())
            );
            store.close().await.unwrap();
        }
    );
}
