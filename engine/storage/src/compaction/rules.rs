//! Which records stay: the rules of compaction, without I/O and without a clock.
//!
//! Of the records that were mapped, the last one of each key stays. A tombstone stays until the time that
//! its batch got at its first compaction, and until every segment before it has been compacted with it.
//!
//! Some batches stay without their records, because they say something that is nowhere else:
//!
//! | the batch | says |
//! |---|---|
//! | with the last sequence of a producer | what that producer sends next |
//! | with the first offset of a leader epoch | where the epoch before it ended |
//! | the last one of a file | up to where a reader of the file may go on |

use record::{
    CheckedBatch, DECOMPRESSED_SIZE_MAX, Record, Records, RetainError, Retained, decompress,
    retain, without_records,
};
use types::limits::FRAME_SIZE_MAX;
use types::{Offset, TimestampMs};

use super::keys::KeyMap;
use crate::mutants::{self, Mutant};

/// What a pass over a log knows when it decides. `Send`: the work is done on a helper thread.
pub(crate) struct Rules {
    pub(crate) keys: KeyMap,
    /// The last record of each key below it is in `keys`; what is not below stays.
    pub(crate) mapped: Offset,
    /// The log's start: what is below was deleted.
    pub(crate) start: Offset,
    /// Tombstones from here on stay: a skipped segment, or a follower, may have the records that they delete.
    pub(crate) tombstones_kept_from: Option<Offset>,
    /// The time of the pass.
    pub(crate) now: TimestampMs,
    /// When tombstones may go that get their time now.
    pub(crate) horizon: TimestampMs,
    /// Offsets whose batches stay, if need be without records; in order.
    pub(crate) anchors: Vec<Offset>,
}

/// What becomes of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Stays,
    /// These bytes take its place.
    Becomes(bytes::Bytes),
    Goes,
}

/// Notes the keys of a batch from an offset on; returns where the map was full, if it was.
///
/// *Errors*: [`RetainError`].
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
        if key.is_some_and(|key| keys.note(key, record.offset).is_err()) {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

impl Rules {
    /// Decides on a batch; `removed` moves up to behind each tombstone whose time has come.
    ///
    /// *Errors*: [`RetainError`].
    pub(crate) fn judge(
        &self,
        batch: &CheckedBatch<'_>,
        is_last: bool,
        removed: &mut Offset,
    ) -> Result<Verdict, RetainError> {
        let header = batch.header();
        // Markers of transactions say more than their records.
        if header.attributes().is_control() {
            return Ok(Verdict::Stays);
        }
        let is_anchor = is_last || self.is_anchor(batch);
        if header.record_count() == 0 {
            return Ok(if is_anchor {
                Verdict::Stays
            } else {
                Verdict::Goes
            });
        }
        let horizon = header.delete_horizon();
        let stays = |record: &Record<'_>| self.stays(record, horizon, removed);
        Ok(match retain(batch, self.horizon, FRAME_SIZE_MAX, stays)? {
            Retained::Unchanged => Verdict::Stays,
            Retained::Changed(bytes) => Verdict::Becomes(bytes),
            Retained::Nothing if is_anchor => Verdict::Becomes(without_records(header)),
            Retained::Nothing => Verdict::Goes,
        })
    }

    /// Notes that the pass leaves a segment out.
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

    fn stays(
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
        // Without a key nothing ever takes its place; it came before the topic was compacted.
        let Some(key) = record.key else {
            return false;
        };
        if self.keys.last(key).is_some_and(|last| last > record.offset) {
            return false;
        }
        let is_due = horizon.is_some_and(|horizon| horizon <= self.now)
            || mutants::is_on(Mutant::TombstoneRemovedEarly);
        let is_needed = self
            .tombstones_kept_from
            .is_some_and(|from| from <= record.offset);
        let goes = record.value.is_none() && is_due && !is_needed;
        if goes {
            *removed = record.offset.advance(1).max(*removed);
        }
        !goes
    }
}
