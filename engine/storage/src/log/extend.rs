//! Adds a batch with known offsets and epoch to a log: assigns its position in a segment, and
//! updates the index, epochs and producer state.
//!
//! Leaders and followers share this code, so their logs have the same structure.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::Producer;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::handle::Log;
use crate::config::journalled_size_max;
use crate::index::IndexTail;
use crate::log_core::{Appends, LogState, RollBase, SegmentPosition};
use crate::mutants::{self, Mutant};
use crate::producers::ProducerBatch;
use crate::tail::TailBatch;
use crate::transactions::Event;

/// A batch that is ready to be stored.
pub(super) struct NewBatch {
    pub(super) bytes: Bytes,
    /// The base offset, at or after the log end offset.
    pub(super) first: Offset,
    /// The offset after the last record.
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) max_timestamp: TimestampMs,
    pub(super) producer: Option<Producer>,
    pub(super) event: Option<Event>,
    /// Whether compaction has removed all its records.
    pub(super) is_empty: bool,
}

impl Log {
    /// Returns whether batches of these sizes can be stored now. [`Log::until_writable`] waits
    /// until they can.
    pub(super) fn may_extend(
        &self,
        state: &mut LogState,
        sizes: impl IntoIterator<Item = u64>,
    ) -> bool {
        let (mut has_direct, mut has_journalled) = (false, false);
        for size in sizes {
            if self.is_direct(size) {
                has_direct = true;
            } else {
                has_journalled = true;
            }
        }
        if has_direct {
            state.direct.needs_memory = !self.shared.has_direct_memory();
        }
        let lacks_memory = (has_direct && state.direct.needs_memory)
            || (has_journalled && !self.shared.has_tail_memory());
        let may_write = state.is_accessible && state.appends == Appends::Open;
        may_write && !state.needs_roll_base() && !lacks_memory
    }

    /// Returns whether a batch of this size must be written directly to its segment.
    pub(super) fn is_direct(&self, size: u64) -> bool {
        size > journalled_size_max(self.shared.options.journal_file_size)
    }

    /// Adds a batch at the end of the log. The caller must enqueue the log for the next round.
    pub(super) fn extend(&self, new: NewBatch, now: TimestampMs) {
        let size = ByteCount::of(&new.bytes).0;
        let state = &mut *self.core.state.borrow_mut();
        roll_if_due(state, size, new.max_timestamp, now);
        let at = state.active.at;
        let stored = TailBatch {
            bytes: new.bytes,
            segment: at.segment,
            position: at.position,
            first: new.first,
            next: new.next,
            epoch: new.epoch,
            max_timestamp: if new.is_empty {
                TimestampMs::NONE
            } else {
                new.max_timestamp
            },
            has_producer: new.producer.is_some(),
            is_direct: self.is_direct(size),
        };
        let interval = state.config.index_interval.0.max(1);
        let index = state.indexes.entry(stored.segment).or_default();
        index.record(&stored.indexed(), interval);
        state.snapshots.distance += size;
        state.epochs.append(new.epoch, new.first, state.end);
        // An empty epoch that an older one has replaced may be started again.
        state.durable_epoch = state.durable_epoch.min(new.epoch);
        if new.first > state.end {
            state.producers.record_gap(new.first);
        }
        if new.is_empty && new.producer.is_none() {
            // A repair fills gaps with such batches.
            state.producers.record_gap(new.next);
        }
        if let Some(event) = new.event {
            self.record_event(state, event, (new.first, new.next), now);
        }
        if let Some(producer) = new.producer {
            let batch = ProducerBatch::of(&producer, new.first, new.next, new.max_timestamp);
            state.has_producers = true;
            if let Some(high_watermark) = state.replicated_watermark {
                let displaced = &mut state.displaced;
                displaced.record(&state.producers, &producer, new.next, high_watermark);
            }
            state.producers.record(&producer, batch, now);
            let oldest = before(now, self.shared.options.producer_expiry);
            state.producers.expire(oldest);
        }
        state.active.at.position += size;
        state.end = new.next;
        let footprint = stored.footprint();
        state.tail.push(stored);
        state.check();
        let queued = std::mem::replace(&mut state.queued.oldest, true);
        self.shared.charge_tail(&self.core, footprint, queued);
    }

    /// Records a transactional batch or a marker. The last stable offset does not move, because the
    /// batch is not below the high watermark yet.
    fn record_event(
        &self,
        state: &mut LogState,
        event: Event,
        (first, next): (Offset, Offset),
        now: TimestampMs,
    ) {
        let (is_open, high_watermark) = (matches!(event, Event::Data(..)), state.high_watermark());
        state.transactions.record(event, first, now, high_watermark);
        state.producers.set_pinned(event.producer(), is_open);
        state.has_producers = true;
        state.transactional_end = next;
        if !is_open {
            let oldest = before(now, self.shared.options.producer_expiry);
            state.transactions.expire(oldest);
        }
    }
}

fn before(now: TimestampMs, age: Duration) -> TimestampMs {
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(age_ms))
}

/// Rolls a new segment if the active one is too large or too old for a batch of `size` bytes whose
/// largest timestamp is `newest`.
///
/// The age is the difference between the timestamps of the segment's first batch and this one,
/// regardless of the wall clock. See Kafka's `LogSegment.shouldRoll` and `timeWaitedForRoll`.
fn roll_if_due(state: &mut LogState, size: u64, newest: TimestampMs, now: TimestampMs) {
    let position = state.active.at.position;
    let age_ms = match state.active.roll_base {
        Some(RollBase::Timestamp(first)) => newest.0.saturating_sub(first.0),
        Some(RollBase::Clock(first)) => now.0.saturating_sub(first.0),
        None => 0,
    };
    let is_old = u128::try_from(age_ms).is_ok_and(|age| age > age_max_ms(state));
    let is_full = state.active.is_full || state.transactions.is_segment_full();
    let is_large = position + size > state.config.segment_size_max.0 || is_full;
    // Deleted records leave the disk only with their segment. Replicas roll at different offsets,
    // so a segment can be partly deleted here even if the leader deleted a whole one.
    let has_deleted =
        state.start > state.active.at.segment && !mutants::is_on(Mutant::EmptiedSegmentKept);
    if position > 0 && (is_old || is_large || has_deleted || state.active.is_damaged) {
        roll(state);
    }
    if state.active.at.position == 0 {
        state.active.roll_base = Some(RollBase::with(newest, now));
        state.active.is_damaged = false;
        state.active.is_full = false;
    }
}

/// Returns whether the active segment of a compacted log is old by the wall clock. Its records
/// cannot be compacted until it is rolled.
pub(super) fn is_old(state: &LogState, now: TimestampMs) -> bool {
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
    let log = crc32c::crc32c(&state.staged_end.incarnation.0.to_le_bytes());
    let segment = state.active.at.segment.get();
    let part = crc32c::crc32c_append(log, &segment.to_le_bytes());
    age_max.as_millis() - ((jitter_max.as_millis() * u128::from(part)) >> u32::BITS)
}

/// Starts a new segment at the log end offset.
pub(super) fn roll(state: &mut LogState) {
    let segment = state.end;
    assert!(segment > state.active.at.segment);
    if state.transactions.first().is_some() {
        let closed = state.active.at.segment;
        let summary = state.transactions.close_segment(closed, segment);
        state.summaries.add_unwritten(Rc::new(summary));
    }
    state.active.at = SegmentPosition {
        segment,
        position: 0,
    };
    state.indexes.insert(segment, IndexTail::default());
}
