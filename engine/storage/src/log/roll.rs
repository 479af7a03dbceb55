//! Rolls the active segment: before an append that does not fit it, or early, so that it can be
//! compacted or repaired.

use std::rc::Rc;

use record::Batch;
use runtime::{Either, Queue, race};
use types::{ByteCount, Offset, TimestampMs};

use super::handle::Log;
use super::load::load;
use crate::error::{Error, Offline};
use crate::format::Entry;
use crate::index::IndexTail;
use crate::journal::checkpoint_log;
use crate::mutants::{self, Mutant, append_times};
use crate::segment::{is_on_disk, load_roll_base};
use crate::state::{Appends, LogState, RollBase, SegmentPosition};

impl Log {
    /// Rolls the active segment if it is old, so that it can be compacted.
    pub(crate) async fn close_old_segment(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        if self.core.state.borrow().needs_roll_base() {
            load_roll_base(&self.shared, &self.core).await;
        }
        self.close_last_segment(|state| is_old(state, now)).await
    }

    /// Rolls a damaged segment if it is the active one, either now or at the next append.
    pub(crate) async fn close_segment(&self, segment: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let is_last = |state: &LogState| state.active.at.segment == segment;
        {
            let state = &mut *self.core.state.borrow_mut();
            state.active.is_damaged |= is_last(state);
        }
        self.close_last_segment(is_last).await
    }

    /// Rolls the active segment if `is_wanted` returns true, and writes out all segments before the
    /// active one.
    pub(super) async fn close_last_segment(
        &self,
        is_wanted: impl Fn(&LogState) -> bool,
    ) -> Result<(), Error> {
        let active = {
            let state = &mut *self.core.state.borrow_mut();
            let is_settled =
                state.appends == Appends::Open && state.offsets.durable() == state.offsets.end();
            if state.active.at.position > 0 && is_settled && is_wanted(state) {
                roll(state);
                state.active.roll_base = None;
            }
            state.active.at.segment
        };
        self.close_segments_below(active).await?;
        let is_unknown = {
            let state = self.core.state.borrow();
            let is_closed = state.written_at.segment == active && state.offsets.end() == active;
            is_closed && state.appends == Appends::Open && state.staged_end.segment < active
        };
        if is_unknown {
            // Without this entry, recovery would treat the closed segment as still active and
            // expect it unchanged.
            self.commit_entry(Entry::Segment { first: active }).await?;
        }
        Ok(())
    }

    /// Writes out the rest of the segments below `first`, unless the disk is full.
    pub(super) async fn close_segments_below(&self, first: Offset) -> Result<(), Error> {
        let is_open = {
            let state = self.core.state.borrow();
            let segment = state.written_at.segment;
            segment < state.active.at.segment && segment < first
        };
        if is_open {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Writes out a log that is only in the journal, unless the disk is full. The journal names no
    /// topic, so a start recognizes a log that has left the metadata only by its directory.
    pub async fn ensure_directory(&self) -> Result<(), Error> {
        let is_written = is_on_disk(&self.core.state.borrow(), self.positions().start);
        let directory = self.shared.layout.log(&self.core.id);
        if is_written || runtime::exists(&directory).await.unwrap_or(false) {
            return Ok(());
        }
        self.checkpoint().await
    }

    async fn checkpoint(&self) -> Result<(), Error> {
        if !self.shared.space.is_full() {
            // Use a separate task. If this future were dropped, its write would continue and race
            // with the next write to the same block.
            let (shared, core) = (Rc::clone(&self.shared), Rc::clone(&self.core));
            let (done, written) = runtime::oneshot();
            let checkpoint = async move {
                // The caller may have been cancelled.
                let _ignored = done.send(checkpoint_log(&shared, &core).await);
            };
            runtime::spawn(Queue::Background, checkpoint).detach();
            if let Either::Left(written) = race(written, self.shared.space.until_full()).await {
                written.unwrap_or(Err(Offline::Closed))?;
            }
        }
        Ok(())
    }
}

/// Rolls a new segment if the active one is too large or too old for a batch of `size` bytes whose
/// largest timestamp is `newest`.
///
/// The age is the difference between the timestamps of the segment's first batch and this one. See
/// Kafka's `LogSegment.shouldRoll` and `timeWaitedForRoll`. The time between their appends counts
/// too, or timestamps that do not advance would keep the segment from expiring.
pub(super) fn roll_if_due(state: &mut LogState, size: u64, newest: TimestampMs, now: TimestampMs) {
    let position = state.active.at.position;
    let age_ms = match state.active.roll_base {
        Some(RollBase::Timestamp(first)) => newest.0.saturating_sub(first.0),
        Some(RollBase::Clock(first)) => now.0.saturating_sub(first.0),
        None => 0,
    };
    let is_old = u128::try_from(age_ms).is_ok_and(|age| age > age_max_ms(state))
        || (!state.append_times.is_open(now) && has_old_appends(state, now));
    let is_full = state.active.is_full || state.transactions.is_segment_full();
    let is_large = position + size > state.config.segment_size_max.0 || is_full;
    // Deleted records leave the disk only with their segment. Replicas roll at different offsets,
    // so a segment can be partly deleted here even if the leader deleted a whole one.
    let has_deleted = state.offsets.start() > state.active.at.segment
        && !mutants::is_on(Mutant::EmptiedSegmentKept);
    if position > 0 && (is_old || is_large || has_deleted || state.active.is_damaged) {
        roll(state);
    }
    if state.active.at.position == 0 {
        state.active.roll_base = Some(RollBase::with(newest, now));
        state.active.is_damaged = false;
        state.active.is_full = false;
        state.append_times.close();
    }
}

#[cold]
fn has_old_appends(state: &LogState, now: TimestampMs) -> bool {
    let segment = state.active.at.segment..state.offsets.end();
    let first = state.append_times.first_of(segment).unwrap_or(now);
    u128::try_from(now.0.saturating_sub(first.0)).is_ok_and(|age| age > age_max_ms(state))
        && !append_times::is_on(append_times::Mutant::RollsByTimestampsOnly)
}

/// Returns an upper bound on the segments over which [`roll_if_due`] spreads these batches.
pub(super) fn segments_max(state: &LogState, batches: &[Batch<'_>]) -> u64 {
    let count = ByteCount::from(batches.len()).0;
    if count <= 2 {
        return count;
    }
    let config = &state.config;
    let size: u64 = batches.iter().map(|it| ByteCount::of(it.bytes()).0).sum();
    let by_size = 2 * size / config.segment_size_max.0.max(1);
    let timestamps = || batches.iter().map(|it| it.header().max_timestamp().0);
    let span = timestamps().min().zip(timestamps().max());
    let span_ms = span.map_or(0, |(oldest, newest)| oldest.abs_diff(newest));
    let age_min_ms = age_max_ms(state).saturating_sub(config.segment_jitter_max.as_millis());
    let by_age = span_ms / u64::try_from(age_min_ms).unwrap_or(u64::MAX).max(1);
    // The active segment may be due at any batch, for any reason.
    count.min(1 + (1 + by_size) * (1 + by_age.min(count)))
}

/// Returns whether the active segment of a compacted log is old by the wall clock. Its records
/// cannot be compacted until it is rolled.
fn is_old(state: &LogState, now: TimestampMs) -> bool {
    let Some(RollBase::Timestamp(first) | RollBase::Clock(first)) = state.active.roll_base else {
        return false;
    };
    let age_ms = now.0.saturating_sub(first.0);
    u128::try_from(age_ms).is_ok_and(|age| age > age_max_ms(state))
}

/// Returns the age at which the active segment is rolled, after subtracting the jitter.
///
/// The jitter is derived from the incarnation and base offset, so a restart does not change it.
fn age_max_ms(state: &LogState) -> u128 {
    let lag_max = state.config.compaction.map(|compaction| compaction.lag_max);
    let age_max = state.config.segment_age_max;
    let age_max = lag_max.map_or(age_max, |lag_max| age_max.min(lag_max));
    let jitter_max = state.config.segment_jitter_max.min(age_max);
    if jitter_max.is_zero() {
        return age_max.as_millis();
    }
    let log = crc32c::crc32c(&state.staged_end.incarnation.0.to_le_bytes());
    let segment = state.active.at.segment.get();
    let part = crc32c::crc32c_append(log, &segment.to_le_bytes());
    age_max.as_millis() - ((jitter_max.as_millis() * u128::from(part)) >> u32::BITS)
}

/// Starts a new segment at the log end offset.
fn roll(state: &mut LogState) {
    let segment = state.offsets.end();
    assert!(segment > state.active.at.segment);
    if state.transactions.first().is_some() {
        let closed = state.active.at.segment;
        let summary = state.transactions.close_segment(closed, segment);
        state.summaries.add_unwritten(Rc::new(summary));
    }
    state.active.at = SegmentPosition::new(segment, 0);
    state.segments.open(segment, IndexTail::default());
}
