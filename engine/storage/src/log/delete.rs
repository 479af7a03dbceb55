//! Moving the start of a log, and deleting the segments below it.
//!
//! This is the way out of a full disk, so none of it waits for free space. In particular, batches of a deleted
//! segment that are still in memory are dropped, not written.

use std::pin::pin;
use std::time::Duration;

use runtime::{Either, File, OpenMode, race};
use types::Offset;

use super::handle::Log;
use crate::error::Error;
use crate::failure::is_dispensable;
use crate::frame::Entry;
use crate::index::IndexTail;
use crate::layout::{index_name, segment_name};
use crate::load::load;
use crate::log_core::{Appends, LogState, Place};
use crate::mutants::{self, Mutant};
use crate::names::{remove_if_there, sync_if_there};
use crate::segment::take_over_direct;
use crate::snapshot;

/// If the journal has not taken an entry after so long on a full disk, it is waiting for free space itself.
const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(2);

impl Log {
    /// Moves the log's start up to `to`, or to the durable end if that is lower, and deletes the segments that
    /// have no record from there on, including the last one. Returns the start.
    ///
    /// The new start is durable when this returns, and before anything is deleted unless the journal is stuck on
    /// a full disk.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`], [`Error::Io`].
    pub async fn delete_prefix(&self, to: Offset) -> Result<Offset, Error> {
        load(&self.shared, &self.core).await?;
        let reshaping = self.core.reshaping.acquire(1).await;
        if is_emptied(&self.core.state.borrow(), to) {
            self.roll_if_emptied(to).await?;
        }
        self.keep_producers(to).await?;
        // The start stands still while the log is being cut.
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
            state.told_watermark = state.told_watermark.map(|told| told.max(first));
            state.first_segment = segment;
            (segment, first, is_durable)
        };
        // Said again if another deletion has said it, and is not durable yet: who is answered now must
        // find it so after a crash.
        if !is_durable {
            self.commit_start(segment, first).await?;
        }
        drop(reshaping);
        Ok(self.positions().start)
    }

    /// Starts a new segment at the durable end if everything before it is to be deleted.
    ///
    /// On a full disk, accepted batches may be waiting for room in the old segment. Neither the journal nor a file
    /// has them yet, so they can move to the new one.
    async fn roll_if_emptied(&self, to: Offset) -> Result<(), Error> {
        // No batch is being written to its segment meanwhile.
        let _io = self.core.io.acquire(1).await;
        self.core.check_online()?;
        take_over_direct(&self.shared, &self.core);
        let state = &mut *self.core.state.borrow_mut();
        let is_open = state.appends == Appends::Open;
        if is_open && is_emptied(state, to) && state.direct.written.is_none() {
            roll_at_placed(state);
        }
        Ok(())
    }

    /// Makes the producer state durable before the segments are deleted from which a start would rebuild it.
    /// A full disk may prevent that.
    async fn keep_producers(&self, to: Offset) -> Result<(), Error> {
        let segment = {
            let state = self.core.state.borrow();
            let segment = first_kept(&state, to.min(state.durable).max(state.start));
            if !state.has_producers || segment == state.first_segment {
                return Ok(());
            }
            segment
        };
        // This writes a snapshot too.
        self.close_segments_below(segment).await?;
        let directory = self.shared.layout.log(&self.core.id);
        for turn in 0..2 {
            let path = directory.join(snapshot::file_name(turn));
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
        let mut placed = pin!(self.place(Entry::Start { segment, first }));
        let stuck = async {
            self.shared.space.until_full().await;
            runtime::sleep(JOURNAL_WAIT_MAX).await;
        };
        match race(placed.as_mut(), stuck).await {
            Either::Left(placed) => {
                placed?;
                self.remove_below(segment, first).await
            }
            Either::Right(()) => {
                // The journal needs a checkpoint, and the checkpoint needs the space of these files. After a
                // crash before the entry is synced, the next start reports them as missing.
                self.remove_below(segment, first).await?;
                Ok(placed.await?)
            }
        }
    }

    /// Shows the new start to readers, and deletes the segments below `segment`.
    async fn remove_below(&self, segment: Offset, first: Offset) -> Result<(), Error> {
        let is_unwritten = {
            let state = &mut *self.core.state.borrow_mut();
            // A truncation may have moved it back since.
            state.durable_start = state.durable_start.max(first).min(state.start);
            state.written_at.segment < segment
        };
        // The closed ones go first: a write that holds the permit below may be waiting for their space.
        self.remove_closed_below(segment).await?;
        if is_unwritten {
            let io = self.core.io.acquire(1).await;
            self.core.check_online()?;
            take_over_direct(&self.shared, &self.core);
            self.skip_unwritten_below(segment);
            drop(io);
            self.remove_closed_below(segment).await?;
        }
        Ok(())
    }

    /// Closes the segment that is being written, without the rest of its batches, if it lies below `segment`.
    fn skip_unwritten_below(&self, segment: Offset) {
        let released = {
            let state = &mut *self.core.state.borrow_mut();
            let old = state.written_at;
            if old.segment >= segment {
                return;
            }
            state.closed.insert(old.segment, old.position);
            state.written_at = Place {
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
        // The log's snapshots are of deleted segments now.
        self.shared.enlist_write_out(&self.core);
    }

    async fn remove_closed_below(&self, segment: Offset) -> Result<(), Error> {
        let gone = {
            let state = &mut *self.core.state.borrow_mut();
            let kept = state.closed.split_off(&segment);
            let gone = std::mem::replace(&mut state.closed, kept);
            state.verified = state.verified.split_off(&segment);
            state.missing = state.missing.split_off(&segment);
            state.given_up = state.given_up.split_off(&segment);
            state
                .cursors
                .retain(|cursor| cursor.place.segment >= segment);
            gone
        };
        let (shared, incarnation) = (&self.shared, self.core.id.incarnation);
        let directory = shared.layout.log(&self.core.id);
        for &segment in gone.keys() {
            for name in [segment_name(segment), index_name(segment)] {
                let path = directory.join(name);
                // Where nothing is written over in its place, a removal takes room before it makes some.
                let remove = async || remove_if_there(&path).await;
                let removed = shared.space.try_with_reserve(remove).await;
                removed.map_err(Error::io("removal", &path))?;
            }
            // Not earlier: a reader could open the file again, and its descriptor would keep the space.
            shared.files.forget(incarnation, Some(segment));
            shared.indexes.remove(incarnation, segment);
        }
        if gone.is_empty() {
            return Ok(());
        }
        let synced = sync_if_there(&directory).await;
        synced.map_err(Error::io("sync", directory))
    }
}

/// Returns whether a deletion up to `to` removes all that the journal has of a segment that may get more.
pub(super) fn is_emptied(state: &LogState, to: Offset) -> bool {
    to.max(state.start) >= state.durable
        && state.durable == state.placed
        && next_place(state).position > 0
        && !mutants::is_on(Mutant::EmptiedSegmentKept)
}

/// Returns the place of the first batch that the journal does not have.
fn next_place(state: &LogState) -> Place {
    let next = state.tail.from(state.placed).next();
    next.map_or(state.active.place, |batch| Place {
        segment: batch.segment,
        position: batch.position,
    })
}

/// Ends the segment at the placed mark. Its batches from there on move to a new one.
fn roll_at_placed(state: &mut LogState) {
    let (old, segment) = (next_place(state), state.placed);
    state.tail.move_to_segment(segment);
    let mut index = IndexTail::default();
    let moved = state.tail.from(segment);
    for batch in moved.take_while(|batch| batch.segment == segment) {
        index.note(&batch.indexed(), state.config.index_interval.0);
    }
    state.indexes.insert(segment, index);
    if let Some(index) = state.indexes.get_mut(&old.segment) {
        index.pending.retain(|entry| entry.position < old.position);
    }
    if state.active.place.segment == old.segment {
        let position = state.active.place.position - old.position;
        state.active.place = Place { segment, position };
        state.active.began = None;
        state.active.is_damaged = false;
    }
    state.snapshots.expire();
}

/// Returns the first segment that may have a record at or behind `first`.
pub(super) fn first_kept(state: &LogState, first: Offset) -> Offset {
    let closed = state.closed.range(..=first).next_back().map(|it| *it.0);
    let open = state.indexes.range(..=first).next_back().map(|it| *it.0);
    let holding = closed.max(open);
    holding.map_or(state.first_segment, |base| base.max(state.first_segment))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use record::{Batch, BatchBuilder, Compression, NewRecord, check_stored};
    use runtime::LongWork;
    use types::{
        Incarnation, LeaderEpoch, PartitionIndex, ShardId, TimestampMs, TopicId, TopicPartition,
    };

    use super::*;
    use crate::log_core::RESHAPING_MAX;
    use crate::{AppendContext, Layout, LogConfig, LogId, ShardStore, StoreOptions};

    async fn open(layout: &Layout) -> ShardStore {
        let (shard, options) = (ShardId(0), StoreOptions::default());
        let store = ShardStore::open(layout, shard, options, Vec::new(), LongWork::new());
        store.await.unwrap()
    }

    /// Makes a log of so many records, one in each batch, all of them synced.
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

    runtime::both_arms!(
        a_deletion_and_a_truncation_that_waited_for_compaction_take_turns,
        |dir| async move {
            let store = open(&Layout::new(dir, 1)).await;
            let log = filled(&store, 20).await;
            let compaction = log.core.reshaping.acquire(RESHAPING_MAX).await;
            let mut cutting = std::pin::pin!(log.truncate(Offset::new(5).unwrap()));
            let mut deleting = std::pin::pin!(log.delete_prefix(Offset::new(15).unwrap()));
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            // Both come to where the compaction is; behind it the truncation is first to tell the journal.
            let mut step = || {
                assert!(cutting.as_mut().poll(&mut context).is_pending());
                assert!(deleting.as_mut().poll(&mut context).is_pending());
            };
            step();
            drop(compaction);
            step();
            cutting.await.unwrap();
            deleting.await.unwrap();
            // What a restart would find.
            let end = log.core.state.borrow().placed_end;
            assert_eq!(
                (end.start, end.next),
                (Offset::new(5).unwrap(), Offset::new(5).unwrap())
            );
            store.close().await.unwrap();
        }
    );
}
