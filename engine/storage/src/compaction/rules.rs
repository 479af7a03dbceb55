//! The compaction rules, free of I/O and clocks.
//!
//! Among the mapped records, the last one of each key is kept. A tombstone is kept until the delete
//! horizon that its batch got when it was first compacted, and until every earlier segment has been
//! compacted against it.
//!
//! Aborted records are removed. A transaction marker is treated like a tombstone once the last batch
//! of its transaction is gone, but is never emptied.
//!
//! Some batches are kept even without records, because they carry information that exists nowhere
//! else:
//!
//! | batch | information |
//! |---|---|
//! | the last one of a producer | the producer's next sequence |
//! | the last marker of a producer | the producer's epoch and latest decision |
//! | the first one of a leader epoch | the end of the previous epoch |
//! | the last one of a file | the offset at which a reader continues |
//! | a loss batch | that a recovery has dropped these offsets |

use std::sync::Arc;

use record::{
    CheckedBatch, DECOMPRESSED_SIZE_MAX, Record, Records, RetainError, Retained, decompress,
    retain, without_records,
};
use types::limits::FRAME_SIZE_MAX;
use types::{Offset, TimestampMs};

use super::keys::KeyMap;
use super::transactions::{AbortedBatches, Unfinished, transactional_producer};
use crate::format::is_loss_batch;
use crate::mutants::{self, Mutant};

/// The inputs for a pass's decisions. It is `Send`, because the work runs on a helper thread.
pub(crate) struct Rules {
    pub(crate) keys: KeyMap,
    /// `keys` covers the records below this offset. All later records are kept.
    pub(crate) mapped: Offset,
    /// The log start offset. Records below it are removed.
    pub(crate) start: Offset,
    /// Tombstones from this offset on are kept, because a skipped segment or a follower may still
    /// have the records that they delete.
    pub(crate) tombstones_kept_from: Option<Offset>,
    /// Tombstones below this offset are kept, because a follower may have copied the records that
    /// they delete, and would not notice their removal.
    pub(crate) tombstones_kept_below: Offset,
    /// The time of the pass.
    pub(crate) now: TimestampMs,
    /// The delete horizon for tombstones that are compacted for the first time.
    pub(crate) horizon: TimestampMs,
    /// The sorted offsets whose batches are kept, even without records.
    pub(crate) anchors: Vec<Offset>,
    pub(crate) aborted: Arc<AbortedBatches>,
    /// Updated by [`Rules::decide`], which must see the batches in offset order.
    pub(crate) unfinished: Unfinished,
}

/// The decision for one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Keep,
    /// The batch is replaced with these bytes.
    Replace(bytes::Bytes),
    Discard,
}

/// Adds a batch's keys from offset `from` on to the map. If the map fills up, returns the offset of
/// the first record that did not fit.
pub(crate) fn map_batch(
    keys: &mut KeyMap,
    batch: &CheckedBatch<'_>,
    from: Offset,
) -> Result<Option<Offset>, RetainError> {
    if batch.header().attributes().is_control() || batch.end_offset() <= from {
        return Ok(None);
    }
    let body = decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX)?;
    for record in Records::new(batch.header(), &body) {
        let record = record?;
        let key = record.key.filter(|_| record.offset >= from);
        if key.is_some_and(|key| keys.record(key, record.offset).is_err()) {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

impl Rules {
    /// Decides what to do with a batch, and advances `removed` past each expired tombstone and
    /// marker.
    pub(crate) fn decide(
        &mut self,
        batch: &CheckedBatch<'_>,
        is_last: bool,
        removed: &mut Offset,
    ) -> Result<Verdict, RetainError> {
        let producer = transactional_producer(batch);
        if batch.header().attributes().is_control() {
            let is_needed = producer.is_none_or(|producer| self.unfinished.remove(&producer));
            if is_needed {
                return Ok(Verdict::Keep);
            }
            return self.decide_marker(batch, is_last, removed);
        }
        let verdict = self.decide_data(batch, is_last, removed)?;
        if verdict != Verdict::Discard {
            self.unfinished.extend(producer);
        }
        Ok(verdict)
    }

    /// Decides on a marker whose transaction has no batch left.
    fn decide_marker(
        &self,
        batch: &CheckedBatch<'_>,
        is_last: bool,
        removed: &mut Offset,
    ) -> Result<Verdict, RetainError> {
        let offset = batch.base_offset();
        // Other replicas take a removal as proof that all earlier tombstones have been applied.
        if offset >= self.mapped || self.tombstones_kept_from.is_some_and(|from| from <= offset) {
            return Ok(Verdict::Keep);
        }
        let Some(horizon) = batch.header().delete_horizon() else {
            return Ok(
                match retain(batch, self.horizon, FRAME_SIZE_MAX, |_| true)? {
                    Retained::Changed(bytes) => Verdict::Replace(bytes),
                    Retained::Unchanged | Retained::Nothing => Verdict::Keep,
                },
            );
        };
        let is_needed = offset < self.tombstones_kept_below;
        if horizon > self.now || is_needed || is_last || self.is_anchor(batch) {
            return Ok(Verdict::Keep);
        }
        *removed = batch.end_offset().max(*removed);
        Ok(Verdict::Discard)
    }

    fn decide_data(
        &self,
        batch: &CheckedBatch<'_>,
        is_last: bool,
        removed: &mut Offset,
    ) -> Result<Verdict, RetainError> {
        let header = batch.header();
        let is_anchor = is_last || self.is_anchor(batch);
        if header.record_count() == 0 {
            let shows_loss = is_loss_batch(header)
                && batch.end_offset() > self.start
                && !mutants::is_on(Mutant::LossCompactedAway);
            return Ok(if is_anchor || shows_loss {
                Verdict::Keep
            } else {
                Verdict::Discard
            });
        }
        if self.aborted.contains(batch) {
            return Ok(if is_anchor {
                Verdict::Replace(without_records(header))
            } else {
                Verdict::Discard
            });
        }
        let horizon = header.delete_horizon();
        let retains = |record: &Record<'_>| self.retains(record, horizon, removed);
        Ok(
            match retain(batch, self.horizon, FRAME_SIZE_MAX, retains)? {
                Retained::Unchanged => Verdict::Keep,
                Retained::Changed(bytes) => Verdict::Replace(bytes),
                Retained::Nothing if is_anchor => Verdict::Replace(without_records(header)),
                Retained::Nothing => Verdict::Discard,
            },
        )
    }

    /// Records that the pass skips a segment.
    pub(crate) fn skip(&mut self, segment: Offset) {
        if !mutants::is_on(Mutant::TombstoneRemovedPastDamage) {
            let known = self.tombstones_kept_from;
            self.tombstones_kept_from = Some(known.map_or(segment, |from| from.min(segment)));
        }
    }

    fn is_anchor(&self, batch: &CheckedBatch<'_>) -> bool {
        let first = batch.base_offset();
        let index = self.anchors.partition_point(|&anchor| anchor < first);
        let next = self.anchors.get(index);
        next.is_some_and(|&anchor| anchor < batch.end_offset())
    }

    fn retains(
        &self,
        record: &Record<'_>,
        horizon: Option<TimestampMs>,
        removed: &mut Offset,
    ) -> bool {
        if record.offset < self.start {
            return false;
        }
        if record.offset >= self.mapped {
            return true;
        }
        // A record without a key predates compaction on this topic, and no later record could ever
        // supersede it.
        let Some(key) = record.key else {
            return false;
        };
        if self.keys.last(key).is_some_and(|last| last > record.offset) {
            return false;
        }
        let is_due = horizon.is_some_and(|horizon| horizon <= self.now)
            || mutants::is_on(Mutant::TombstoneRemovedEarly);
        let is_needed = record.offset < self.tombstones_kept_below
            || self
                .tombstones_kept_from
                .is_some_and(|from| from <= record.offset);
        let is_removed = record.value.is_none() && is_due && !is_needed;
        if is_removed {
            *removed = record.offset.advance(1).max(*removed);
        }
        !is_removed
    }
}
