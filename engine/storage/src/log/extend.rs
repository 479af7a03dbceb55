//! Extending a log by a batch whose offsets and epoch are known: its place in the segments, and what is
//! noted of it.
//!
//! Appends and copies share this: a follower's log has the shape that it would have had as the leader's.

use std::time::Duration;

use bytes::Bytes;
use record::Producer;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::handle::Log;
use crate::config::journalled_size_max;
use crate::index::IndexTail;
use crate::log_core::{Appends, Began, LogState, Place};
use crate::mutants::{self, Mutant};
use crate::producers::ProducerBatch;
use crate::tail::TailBatch;

/// A batch as it is to be stored.
pub(super) struct NewBatch {
    pub(super) bytes: Bytes,
    /// At or behind the end of the log.
    pub(super) first: Offset,
    /// The offset behind its last.
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) max_timestamp: TimestampMs,
    pub(super) producer: Option<Producer>,
    /// Whether compaction left no record in it.
    pub(super) is_empty: bool,
}

impl Log {
    /// Returns whether batches of these sizes may be stored now; [`Log::room`] waits until it is so.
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
            state.direct.wants_room = !self.shared.has_direct_room();
        }
        let lacks_room =
            (has_direct && state.direct.wants_room) || (has_journalled && !self.shared.has_room());
        let may_write = state.is_accessible && state.appends == Appends::Open;
        may_write && !state.needs_beginning() && !lacks_room
    }

    /// Returns whether a batch goes straight to its segment.
    pub(super) fn is_direct(&self, size: u64) -> bool {
        size > journalled_size_max(self.shared.options.journal_file_size)
    }

    /// Puts a batch behind the others: its place is fixed. The caller has the next round take it.
    pub(super) fn extend(&self, new: NewBatch, now: TimestampMs) {
        let size = ByteCount::of(&new.bytes).0;
        let state = &mut *self.core.state.borrow_mut();
        roll_if_due(state, size, new.max_timestamp, now);
        let place = state.active.place;
        let stored = TailBatch {
            bytes: new.bytes,
            segment: place.segment,
            position: place.position,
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
        index.note(&stored.indexed(), interval);
        state.snapshots.distance += size;
        state.epochs.append(new.epoch, new.first, state.end);
        // One that gave way to an older one may begin again.
        state.durable_epoch = state.durable_epoch.min(new.epoch);
        if let Some(producer) = new.producer {
            let batch = ProducerBatch::of(&producer, new.first, new.next, new.max_timestamp);
            state.has_producers = true;
            if let Some(high_watermark) = state.told_watermark {
                let displaced = &mut state.displaced;
                displaced.note(&state.producers, &producer, new.next, high_watermark);
            }
            state.producers.note(&producer, batch, now);
            let oldest = before(now, self.shared.options.producer_expiry);
            state.producers.expire(oldest);
        }
        state.active.place.position += size;
        state.end = new.next;
        let room = stored.room();
        state.tail.push(stored);
        state.check();
        let listed = std::mem::replace(&mut state.listed.oldest, true);
        self.shared.charge_tail(&self.core, room, listed);
    }
}

fn before(now: TimestampMs, age: Duration) -> TimestampMs {
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(age_ms))
}

/// Goes on to a new segment if this one would become too large, or is too old for a batch of `size`
/// bytes whose largest timestamp is `newest`.
///
/// The age is that between the timestamps of the segment's first batch and of this one, whatever the
/// clock says. *Source*: Kafka's `LogSegment.shouldRoll` and `timeWaitedForRoll`.
fn roll_if_due(state: &mut LogState, size: u64, newest: TimestampMs, now: TimestampMs) {
    let position = state.active.place.position;
    let age_ms = match state.active.began {
        Some(Began::Timestamp(first)) => newest.0.saturating_sub(first.0),
        Some(Began::Clock(first)) => now.0.saturating_sub(first.0),
        None => 0,
    };
    let is_old = u128::try_from(age_ms).is_ok_and(|age| age > age_max_ms(state));
    let is_large = position + size > state.config.segment_size_max.0;
    // Deleted records leave the disk only with their segment. The replicas of a partition start their segments at
    // different offsets, so this also happens when the leader has deleted a whole one.
    let has_deleted =
        state.start > state.active.place.segment && !mutants::is_on(Mutant::EmptiedSegmentKept);
    if position > 0 && (is_old || is_large || has_deleted || state.active.is_damaged) {
        roll(state);
    }
    if state.active.place.position == 0 {
        state.active.began = Some(Began::with(newest, now));
        state.active.is_damaged = false;
    }
}

/// Returns whether a log that is compacted has a last segment that is old by the clock: whatever is in it
/// waits for the next one.
pub(super) fn is_old(state: &LogState, now: TimestampMs) -> bool {
    let Some(Began::Timestamp(first) | Began::Clock(first)) = state.active.began else {
        return false;
    };
    let age_ms = now.0.saturating_sub(first.0);
    u128::try_from(age_ms).is_ok_and(|age| age > age_max_ms(state))
}

/// Returns when the last segment is old, less its part of the jitter.
///
/// That part follows from which segment it is: a restart changes nothing.
fn age_max_ms(state: &LogState) -> u128 {
    let lag_max = state.config.compaction.map(|compaction| compaction.lag_max);
    let age_max = state.config.segment_age_max;
    let age_max = lag_max.map_or(age_max, |lag_max| age_max.min(lag_max));
    let jitter_max = state.config.segment_jitter_max.min(age_max);
    let log = crc32c::crc32c(&state.placed_end.incarnation.0.to_le_bytes());
    let segment = state.active.place.segment.get();
    let part = crc32c::crc32c_append(log, &segment.to_le_bytes());
    age_max.as_millis() - ((jitter_max.as_millis() * u128::from(part)) >> u32::BITS)
}

/// Goes on to a new segment at the end of the log.
pub(super) fn roll(state: &mut LogState) {
    let segment = state.end;
    assert!(segment > state.active.place.segment);
    state.active.place = Place {
        segment,
        position: 0,
    };
    state.indexes.insert(segment, IndexTail::default());
}
