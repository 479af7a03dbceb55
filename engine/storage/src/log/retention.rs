//! Deleting the beginning of a log: by request, by age, by size.

use std::rc::Rc;

use runtime::Queue;
use types::{Offset, TimestampMs};

use super::extend::{is_old, roll};
use super::handle::Log;
use crate::error::{Error, Offline, ReadError};
use crate::journal::{Entry, checkpoint_log};
use crate::layout::{index_name, segment_name};
use crate::load::load;
use crate::log_core::{Appends, LogState};
use crate::mutants::{self, Mutant};
use crate::names::remove_if_there;
use crate::segment::{find_beginning, index_at};

impl Log {
    /// Moves the log's start up to `to`, or to the durable end if that is lower, and deletes the
    /// segments that lie below it as a whole; returns the start.
    ///
    /// The new start is durable before anything is deleted, and when this returns.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub async fn delete_prefix(&self, to: Offset) -> Result<Offset, Error> {
        load(&self.shared, &self.core).await?;
        let first = {
            let state = self.core.state.borrow();
            to.min(state.durable).max(state.start)
        };
        self.close_segments_below(first).await?;
        let reshaping = self.core.reshaping.acquire(1).await;
        // The start stands still while the log is being cut.
        self.wait_until_open().await?;
        let (segment, first, is_durable) = {
            let mut state = self.core.state.borrow_mut();
            let first = first.min(state.durable).max(state.start);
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
            self.place(Entry::Start { segment, first }).await?;
            {
                let state = &mut *self.core.state.borrow_mut();
                // A truncation may have moved it back since.
                state.durable_start = state.durable_start.max(first).min(state.start);
            }
            self.remove_segments_below(segment).await?;
        }
        drop(reshaping);
        Ok(self.positions().start)
    }

    /// Deletes the oldest segments as far as the settings for age and size ask for it, and none that reaches
    /// beyond the high watermark.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub async fn apply_retention(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        self.roll_if_expired(now).await?;
        let behind = self.core.state.borrow().active.place.segment;
        self.close_segments_below(behind).await?;
        let by_age = self.first_not_expired(now).await?;
        let by_size = self.first_within_size();
        let to = by_age.max(by_size);
        if to > self.core.state.borrow().start {
            self.delete_prefix(to).await?;
        }
        Ok(())
    }

    /// Closes the last segment if it is old, so that it can be compacted.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub(crate) async fn close_old_segment(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        if self.core.state.borrow().needs_beginning() {
            find_beginning(&self.shared, &self.core).await;
        }
        self.close_last_segment(|state| is_old(state, now)).await
    }

    /// Closes a damaged segment, if it is the last one: now, or with the next batch.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub(crate) async fn close_segment(&self, segment: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let is_last = |state: &LogState| state.active.place.segment == segment;
        {
            let state = &mut *self.core.state.borrow_mut();
            state.active.is_damaged |= is_last(state);
        }
        self.close_last_segment(is_last).await
    }

    /// Closes the last segment if that is wanted, and writes out all before the next.
    async fn close_last_segment(&self, is_wanted: impl Fn(&LogState) -> bool) -> Result<(), Error> {
        let behind = {
            let state = &mut *self.core.state.borrow_mut();
            let is_settled = state.appends == Appends::Open && state.durable == state.end;
            if state.active.place.position > 0 && is_settled && is_wanted(state) {
                roll(state);
                state.active.began = None;
            }
            state.active.place.segment
        };
        self.close_segments_below(behind).await?;
        let is_unknown = {
            let state = self.core.state.borrow();
            let is_closed = state.written_at.segment == behind && state.end == behind;
            is_closed && state.appends == Appends::Open && state.placed_end.segment < behind
        };
        if is_unknown {
            // A start would else expect the closed one as it was.
            self.place(Entry::Segment { first: behind }).await?;
        }
        Ok(())
    }

    /// Writes out what segments below `first` end with: only whole ones are deleted.
    async fn close_segments_below(&self, first: Offset) -> Result<(), Error> {
        let is_open = {
            let state = self.core.state.borrow();
            let segment = state.written_at.segment;
            segment < state.active.place.segment && segment < first
        };
        if is_open && !self.shared.space.is_full() {
            // A task of its own: a write that nobody waits for any more would go on beside the next one
            // to the same block.
            let (shared, core) = (Rc::clone(&self.shared), Rc::clone(&self.core));
            let (done, written) = runtime::oneshot();
            let checkpoint = async move {
                // Whoever asked may be gone.
                let _unheard = done.send(checkpoint_log(&shared, &core).await);
            };
            runtime::spawn(Queue::Background, checkpoint).detach();
            written.await.unwrap_or(Err(Offline::Closed))?;
        }
        Ok(())
    }

    /// Goes on to a new segment if the last one is wholly too old, so that it can be deleted.
    async fn roll_if_expired(&self, now: TimestampMs) -> Result<(), ReadError> {
        let Some(oldest) = self.oldest_kept(now) else {
            return Ok(());
        };
        let segment = self.core.state.borrow().active.place.segment;
        let newest = self.max_timestamp_of(segment).await?;
        if newest >= oldest || newest == TimestampMs::NONE {
            return Ok(());
        }
        let state = &mut *self.core.state.borrow_mut();
        let place = state.active.place;
        let is_settled = state.appends == Appends::Open && state.durable == state.end;
        if place.segment == segment && place.position > 0 && is_settled {
            roll(state);
            state.active.began = None;
        }
        Ok(())
    }

    /// Returns the oldest timestamp to be kept; `None` if age does not matter.
    fn oldest_kept(&self, now: TimestampMs) -> Option<TimestampMs> {
        let age = self.config().retention_age?;
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Some(TimestampMs(now.0.saturating_sub(age_ms)))
    }

    /// Returns the largest timestamp of a segment, closed or not; [`TimestampMs::NONE`] if no record has
    /// one.
    async fn max_timestamp_of(&self, segment: Offset) -> Result<TimestampMs, ReadError> {
        let open = {
            let state = self.core.state.borrow();
            state.indexes.get(&segment).map(|index| index.max_timestamp)
        };
        if let Some(timestamp) = open {
            return Ok(timestamp);
        }
        let index = index_at(&self.shared, &self.core, segment).await?;
        // Without a whole index nothing is known, and nothing is deleted.
        Ok(index.max_timestamp().unwrap_or(TimestampMs(i64::MAX)))
    }

    /// Returns the base of the first segment that has a record young enough. One without any timestamps
    /// goes with those behind it, and not by itself.
    async fn first_not_expired(&self, now: TimestampMs) -> Result<Offset, ReadError> {
        let (start, high_watermark) = {
            let state = self.core.state.borrow();
            (state.start, state.high_watermark())
        };
        let Some(oldest) = self.oldest_kept(now) else {
            return Ok(start);
        };
        let segments = self.segments();
        let mut kept = start;
        for (segment, next) in segments {
            let Some(next) = next.filter(|&next| next <= high_watermark) else {
                break;
            };
            let newest = self.max_timestamp_of(segment).await?;
            if newest >= oldest {
                break;
            }
            if newest > TimestampMs::NONE {
                kept = next;
            }
        }
        Ok(kept)
    }

    /// Returns the base of the first segment without which the log would be too small.
    fn first_within_size(&self) -> Offset {
        let state = self.core.state.borrow();
        let Some(size_max) = state.config.retention_size else {
            return state.start;
        };
        let closed: u64 = state.closed.values().sum();
        let mut size = closed + state.written_at.position + state.tail.size();
        let mut kept = state.start;
        let mut segments = state.closed.iter().peekable();
        while let Some((_, length)) = segments.next() {
            let next = segments.peek().map(|&(&segment, _)| segment);
            let next = next.unwrap_or(state.written_at.segment);
            if size - length < size_max.0 || next > state.high_watermark() {
                break;
            }
            size -= length;
            kept = next;
        }
        kept
    }

    /// Lists all segments with the base of the one behind each; the last one has none.
    fn segments(&self) -> Vec<(Offset, Option<Offset>)> {
        let state = self.core.state.borrow();
        let closed = state.closed.keys().copied();
        let open = state.indexes.keys().copied();
        let all: std::collections::BTreeSet<Offset> = closed.chain(open).collect();
        let behind = all.iter().skip(1).copied().map(Some).chain([None]);
        all.iter().copied().zip(behind).collect()
    }

    /// Deletes the files of segments below `segment`.
    async fn remove_segments_below(&self, segment: Offset) -> Result<(), Error> {
        let gone = {
            let state = &mut *self.core.state.borrow_mut();
            let kept = state.closed.split_off(&segment);
            let gone = std::mem::replace(&mut state.closed, kept);
            state.verified = state.verified.split_off(&segment);
            state
                .cursors
                .retain(|cursor| cursor.place.segment >= segment);
            gone
        };
        let directory = self.shared.layout.log(&self.core.id);
        for &segment in gone.keys() {
            self.shared
                .files
                .forget(self.core.id.incarnation, Some(segment));
            self.shared
                .indexes
                .remove(self.core.id.incarnation, segment);
            for name in [segment_name(segment), index_name(segment)] {
                let path = directory.join(name);
                // Where nothing is written over in its place, a removal takes room before it makes some.
                let remove = async || remove_if_there(&path).await;
                let removed = self.shared.space.try_with_reserve(remove).await;
                removed.map_err(Error::io("removal", &path))?;
            }
        }
        if gone.is_empty() {
            return Ok(());
        }
        runtime::sync_dir(&directory)
            .await
            .map_err(Error::io("sync", directory))
    }
}

/// Returns the first segment with anything at or behind `first`, of those that are on disk whole.
fn first_kept(state: &LogState, first: Offset) -> Offset {
    let mut kept = state.first_segment;
    let bases = state
        .closed
        .keys()
        .copied()
        .chain([state.written_at.segment]);
    for base in bases {
        if base <= first {
            kept = kept.max(base);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use record::{Batch, BatchBuilder, Compression, NewRecord, check_stored};
    use runtime::LongWork;
    use types::{Incarnation, LeaderEpoch, PartitionIndex, ShardId, TopicId, TopicPartition};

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
