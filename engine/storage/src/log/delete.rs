//! Retention, and the deletion of segments.
//!
//! A segment is deleted once all its records are below the log start offset, and that offset is
//! synced in the journal. [`Log::delete_prefix`] does both, when one of these asks for it:
//!
//! - retention by age or size, which the broker checks periodically ([`Log::apply_retention`]);
//! - a DeleteRecords request;
//! - local retention of a tiered partition, which starts from [`Log::retention_point`];
//! - a follower that adopts its leader's log start offset.
//!
//! Otherwise, a segment's file disappears only if its records are truncated (`truncate.rs`,
//! `reset.rs`), if compaction merges it with an earlier one (`compaction/commit.rs`), or with its
//! whole log ([`crate::ShardStore::remove_log`]).
//!
//! Deletion is how a full disk is freed, so nothing here waits for free space. Batches of a deleted
//! segment that are still in memory are dropped instead of written, and if the journal is stuck,
//! the files are removed before it is synced.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use runtime::{Either, File, OpenMode, race};
use types::{ByteCount, LeaderEpoch, Offset, OffsetRange, TimestampMs};

use super::handle::Log;
use super::load::load;
use crate::config::before;
use crate::disk::{aborted_name, fs, index_name, segment_name, snapshot_name};
use crate::error::{Error, ReadError};
use crate::format::Entry;
use crate::index::IndexTail;
use crate::mutants::{self, Mutant};
use crate::segment::{complete_direct_write, index_at, write_cut_snapshot};
use crate::shared::health;
use crate::state::{Appends, LogState, SegmentPosition, TailBatch};

/// If the disk is full and the journal has not synced an entry after this long, the journal itself
/// is waiting for free space.
const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(2);

/// The records that retention has deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    pub offsets: OffsetRange,
    pub limit: RetentionLimit,
}

/// The limit that deletes the most records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionLimit {
    /// Has the largest timestamp of the deleted records.
    Age {
        newest: TimestampMs,
    },
    Size,
}

impl Log {
    /// Deletes the oldest segments according to the retention settings, but none that extends
    /// beyond the last stable offset. Fails like [`Log::delete_prefix`].
    pub async fn apply_retention(&self, now: TimestampMs) -> Result<Option<Expired>, Error> {
        let config = self.config();
        let (to, limit) = self
            .retention_limit(now, config.retention_age, config.retention_size)
            .await?;
        let is_due = {
            let state = self.core.state.borrow();
            // Earlier releases may have left segments below the log start offset.
            let has_leftovers = first_kept(&state, to) > state.offsets.first_segment();
            to > state.offsets.start() || has_leftovers || is_emptied(&state, to)
        };
        if !is_due {
            return Ok(None);
        }
        let start = self.core.state.borrow().offsets.start();
        let end = self.delete_prefix(to).await?.min(to);
        let offsets = OffsetRange { start, end };
        Ok((start < end).then_some(Expired { offsets, limit }))
    }

    /// Returns the log start offset that these limits lead to, without deleting anything.
    pub async fn retention_point(
        &self,
        now: TimestampMs,
        age: Option<Duration>,
        size: Option<ByteCount>,
    ) -> Result<Offset, ReadError> {
        Ok(self.retention_limit(now, age, size).await?.0)
    }

    /// Like [`Log::retention_point`], and also returns the limit that leads there.
    pub async fn retention_limit(
        &self,
        now: TimestampMs,
        age: Option<Duration>,
        size: Option<ByteCount>,
    ) -> Result<(Offset, RetentionLimit), ReadError> {
        load(&self.shared, &self.core).await?;
        let (by_age, newest) = self.first_not_expired(now, age).await?;
        let by_size = self.first_within_size(size);
        Ok(if by_size > by_age {
            (by_size, RetentionLimit::Size)
        } else {
            (by_age, RetentionLimit::Age { newest })
        })
    }

    /// Returns the highest log start offset that deletes only whole segments and nothing at or above
    /// `offset`. It is not below the current one.
    pub async fn segment_start(&self, offset: Offset) -> Result<Offset, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        if offset >= state.offsets.end() {
            return Ok(state.offsets.end());
        }
        Ok(first_kept(&state, offset).max(state.offsets.start()))
    }

    /// Returns the base offset of the first segment that has an unexpired record, and the largest
    /// timestamp before it. A record's age counts from the later of its timestamp and its append.
    /// A segment without timestamps expires only together with a later one.
    async fn first_not_expired(
        &self,
        now: TimestampMs,
        age: Option<Duration>,
    ) -> Result<(Offset, TimestampMs), ReadError> {
        let (start, last_stable) = {
            let state = self.core.state.borrow();
            (state.offsets.start(), state.last_stable())
        };
        let Some(age) = age else {
            return Ok((start, TimestampMs::NONE));
        };
        let oldest = before(now, age);
        let segments = segments(&self.core.state.borrow());
        let mut kept = start;
        let mut newest_expired = TimestampMs::NONE;
        for Segment { base, next, .. } in segments {
            if next <= start {
                continue;
            }
            if next > last_stable {
                break;
            }
            let newest = self.max_timestamp_of(base).await?;
            let recent = self.first_appended_since(start, oldest);
            if newest >= oldest || recent.is_some_and(|recent| recent < next) {
                break;
            }
            if newest > TimestampMs::NONE {
                kept = next;
                newest_expired = newest_expired.max(newest);
            }
        }
        Ok((kept, newest_expired))
    }

    /// Returns the largest timestamp of an open or closed segment, or [`TimestampMs::NONE`] if no
    /// record has one or the segment is deleted.
    async fn max_timestamp_of(&self, segment: Offset) -> Result<TimestampMs, ReadError> {
        let open = {
            let state = self.core.state.borrow();
            state
                .segments
                .index(segment)
                .map(|index| index.max_timestamp)
        };
        if let Some(timestamp) = open {
            return Ok(timestamp);
        }
        // A tiered log deletes segments while its retention is being computed.
        let is_deleted = || segment < self.core.state.borrow().offsets.first_segment();
        if is_deleted() {
            return Ok(TimestampMs::NONE);
        }
        let index = index_at(&self.shared, &self.core, segment).await;
        if is_deleted() {
            return Ok(TimestampMs::NONE);
        }
        let index = index.map_err(|error| self.record_error(error))?;
        // Damage hides the timestamps of a segment's end, so it expires together with a later one.
        Ok(index.max_timestamp().unwrap_or(TimestampMs::NONE))
    }

    /// Returns the base offset of the first segment whose deletion would make the log smaller than
    /// the retention size.
    fn first_within_size(&self, size_max: Option<ByteCount>) -> Offset {
        let state = self.core.state.borrow();
        let Some(size_max) = size_max else {
            return state.offsets.start();
        };
        let segments = segments(&state);
        let mut size: u64 = segments.iter().map(|segment| segment.length).sum();
        let mut kept = state.offsets.start();
        for segment in segments {
            size -= segment.length;
            if size < size_max.0 || segment.is_last || segment.next > state.last_stable() {
                break;
            }
            kept = kept.max(segment.next);
        }
        kept
    }

    /// Advances the log start offset to `to`, but not beyond the acknowledged end, and deletes every
    /// segment that is entirely below it, including the active one. Returns the new log start
    /// offset.
    ///
    /// The new offset is durable when this returns. It is made durable before any file is deleted,
    /// unless the journal is stuck on a full disk.
    pub async fn delete_prefix(&self, to: Offset) -> Result<Offset, Error> {
        let positions = self.positions();
        let acknowledged = to.min(positions.acknowledged);
        if acknowledged > positions.durable {
            let durable = || self.durable_to(acknowledged);
            if let Either::Right(()) = race(durable(), self.shared.space.until_full()).await {
                // The journal may need the space of the earlier records before it can take the spooled ones.
                Box::pin(self.delete_durable(to)).await?;
            }
            durable().await?;
        }
        self.delete_durable(to).await
    }

    async fn delete_durable(&self, to: Offset) -> Result<Offset, Error> {
        load(&self.shared, &self.core).await?;
        let segments_lock = self.core.locks.keep_segments().await;
        if is_emptied(&self.core.state.borrow(), to) {
            self.roll_if_emptied(to).await?;
        }
        self.sync_snapshots(to).await?;
        // The start offset must not move during a truncation.
        self.wait_until_open().await?;
        let (segment, first, is_durable) = {
            let mut state = self.core.state.borrow_mut();
            let first = to.min(state.offsets.durable()).max(state.offsets.start());
            let segment = first_kept(&state, first);
            let known = if mutants::is_on(Mutant::DeletionToldEarly) {
                state.offsets.start()
            } else {
                state.offsets.durable_start()
            };
            let is_durable = first == known && segment == state.offsets.first_segment();
            state.offsets.advance_start(first, segment);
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
        offset < self.core.state.borrow().offsets.start()
    }

    /// Returns whether an offset within the log may be in no batch, as after compaction.
    pub fn has_gaps(&self) -> bool {
        self.core.state.borrow().staged_end.has_gaps
    }

    /// Rolls a new segment at the durable end if everything before it is to be deleted.
    ///
    /// On a full disk, accepted batches may be waiting for space in the old segment. They are not
    /// in the journal or in a file yet, so they can move to the new one.
    async fn roll_if_emptied(&self, to: Offset) -> Result<(), Error> {
        // Exclude concurrent writes to the segment.
        let _io = self.core.locks.io().await;
        self.core.check_online()?;
        complete_direct_write(&self.shared, &self.core);
        let state = &mut *self.core.state.borrow_mut();
        let is_open = state.appends == Appends::Open;
        if is_open && is_emptied(state, to) && state.direct.written.is_none() {
            roll_at_staged(state);
        }
        Ok(())
    }

    /// Makes the producers and leader epochs durable before the segments that they would be rebuilt
    /// from are deleted. A full disk may prevent this.
    async fn sync_snapshots(&self, to: Offset) -> Result<(), Error> {
        let segment = {
            let state = self.core.state.borrow();
            let segment = first_kept(
                &state,
                to.min(state.offsets.durable()).max(state.offsets.start()),
            );
            let has_state = state.has_producers || state.epochs.latest().0 > LeaderEpoch::ZERO;
            if !has_state || segment == state.offsets.first_segment() {
                return Ok(());
            }
            segment
        };
        // This also writes a snapshot.
        self.close_segments_below(segment).await?;
        let truncations = self.core.state.borrow().truncations;
        Box::pin(write_cut_snapshot(
            &self.shared,
            &self.core,
            segment,
            truncations,
        ))
        .await?;
        let directory = self.shared.layout.log(&self.core.id);
        for slot in 0..2 {
            let path = directory.join(snapshot_name(slot));
            let synced = async {
                let file = File::open(&path, OpenMode::Existing).await?;
                file.sync_data().await?;
                file.close().await
            };
            match synced.await {
                Err(error) if !health::is_dispensable(&error) => {
                    return Err(self.shared.fail("snapshot sync", &error).into());
                }
                Ok(()) | Err(_) => {}
            }
        }
        let synced = fs::sync_if_there(&directory).await;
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
        // This is published, because the last stable offset is at least the log start offset.
        self.core
            .update(|state| state.offsets.advance_durable_start(first));
        self.shared.notify_unblocked();
        let is_unwritten = self.core.state.borrow().written_at.segment < segment;
        // Delete the closed segments first, because a write that holds the `io` permit may be
        // waiting for their space.
        self.remove_closed_below(segment).await?;
        if is_unwritten {
            let io = self.core.locks.io().await;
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
            state.segments.abandon_below(segment, old);
            state.written_at = SegmentPosition::new(segment, 0);
            state.partial = None;
            let released = state.release_written(segment);
            state.offsets.advance_synced(segment);
            released
        };
        self.shared.release_tail(released);
        // The log's snapshots now refer to deleted segments, so a new one is due.
        self.shared.queues.enqueue_write_out(&self.core);
    }

    async fn remove_closed_below(&self, segment: Offset) -> Result<(), Error> {
        let has_transactions = self.has_transactions();
        let gone = {
            let state = &mut *self.core.state.borrow_mut();
            assert!(segment <= state.offsets.first_segment());
            state.summaries.retain(|base| base >= segment);
            state.segments.delete_below(segment)
        };
        let (shared, core) = (&self.shared, &self.core);
        if !mutants::is_on(Mutant::CacheKeepsDeleted) {
            shared.cache.forget(core, Offset::ZERO..segment);
        }
        let directory = shared.layout.log(&self.core.id);
        for &segment in gone.keys() {
            let aborted = has_transactions.then(|| aborted_name(segment));
            for name in [segment_name(segment), index_name(segment)]
                .into_iter()
                .chain(aborted)
            {
                let path = directory.join(name);
                // On a copy-on-write file system, a removal needs space before it frees any.
                let remove = async || fs::remove_if_there(&path).await;
                let removed = shared.space.try_with_reserve(remove).await;
                removed.map_err(Error::io("removal", &path))?;
            }
            // Evict only after the removal. Otherwise a reader could reopen the file, and its
            // descriptor would pin the space.
            shared.evict_segment(core, segment);
        }
        if gone.is_empty() {
            return Ok(());
        }
        let synced = fs::sync_if_there(&directory).await;
        synced.map_err(Error::io("sync", directory))
    }
}

/// A segment, which may not be on disk yet.
#[derive(Clone, Copy, Debug)]
struct Segment {
    base: Offset,
    /// The end offset of its durable records.
    next: Offset,
    length: u64,
    is_last: bool,
}

/// Lists all segments, oldest first.
fn segments(state: &LogState) -> Vec<Segment> {
    let mut lengths: BTreeMap<Offset, u64> = state.segments.closed().clone();
    for at in [state.written_at, state.active.at] {
        lengths.insert(at.segment, at.position);
    }
    if state.written_at.segment < state.active.at.segment {
        let unwritten = state.tail.from(state.offsets.written());
        lengths.extend(unwritten.map(|batch| (batch.segment, batch.position + batch.size())));
    }
    let following = lengths.keys().skip(1).copied().map(Some).chain([None]);
    let segment = |((&base, &length), next): ((&Offset, &u64), Option<Offset>)| Segment {
        base,
        next: next
            .unwrap_or_else(|| state.offsets.end())
            .min(state.offsets.durable()),
        length,
        is_last: next.is_none(),
    };
    lengths.iter().zip(following).map(segment).collect()
}

/// Returns whether a deletion up to `to` removes all journaled batches of the segment that is still
/// being appended to.
fn is_emptied(state: &LogState, to: Offset) -> bool {
    to.max(state.offsets.start()) >= state.offsets.durable()
        && state.offsets.durable() == state.offsets.staged()
        && first_unstaged(state).position > 0
        && !mutants::is_on(Mutant::EmptiedSegmentKept)
}

/// Returns the position of the first batch that is not staged yet.
fn first_unstaged(state: &LogState) -> SegmentPosition {
    let next = state.tail.from(state.offsets.staged()).next();
    next.map_or(state.active.at, TailBatch::at)
}

/// Ends the segment at `staged`, and moves its later batches to a new segment.
fn roll_at_staged(state: &mut LogState) {
    let (old, segment) = (first_unstaged(state), state.offsets.staged());
    state.tail.move_to_segment(segment);
    let mut index = IndexTail::default();
    let moved = state.tail.from(segment);
    for batch in moved.take_while(|batch| batch.segment == segment) {
        index.record(&batch.indexed(), state.config.index_interval.0);
    }
    state.segments.open(segment, index);
    if let Some(index) = state.segments.index_mut(old.segment) {
        index.forget_from(old.position);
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
fn first_kept(state: &LogState, first: Offset) -> Offset {
    let containing = state.segments.containing(first);
    containing
        .unwrap_or(Offset::ZERO)
        .max(state.offsets.first_segment())
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use record::{Batch, BatchBuilder, Compression, NewRecord, check_stored};
    use runtime::BlockingWork;
    use types::{Incarnation, PartitionIndex, ShardId, TimestampMs, TopicId, TopicPartition};

    use super::*;
    use crate::{AppendContext, Layout, LogConfig, LogId, ShardStore, StoreOptions};

    async fn open(layout: &Layout) -> ShardStore {
        let (shard, options) = (ShardId(0), StoreOptions::default());
        let store = ShardStore::open(layout, shard, options, Vec::new(), BlockingWork::new());
        let store = store.await.unwrap();
        store.claim_reserve().await;
        store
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
            let compaction = log.core.locks.replace_segments().await;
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
