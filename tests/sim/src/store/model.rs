//! The model of one log, against which a storage run checks reads and restarts.
//!
//! ```text
//!   batches       [0,3) [3,4) [4,9) [9,10)    everything appended, acknowledged or not
//!   acknowledged  ──────────► 4               a restart finds at least this much
//!   truncation    to 3, in progress           a restart finds the state before or after it
//!   log start     2 .. 3                      between the acknowledged and the requested offset
//!   watermark     1 .. 3                      between the durable and the latest value
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use record::CheckedBatch;
use storage::Compaction;
use types::{LeaderEpoch, Offset, TimestampMs};

use super::keyed::{self, Keyed};

/// A summary of a stored batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    /// The base offset.
    pub(super) first: Offset,
    /// The offset after the last record.
    pub(super) end: Offset,
    /// The leader epoch in the header.
    pub(super) epoch: i32,
    pub(super) crc: u32,
    /// The records that have keys.
    pub(super) records: Vec<Keyed>,
}

impl Stored {
    /// Summarizes a batch whose base offset and leader epoch are already set.
    pub(super) fn read(batch: &CheckedBatch<'_>) -> Self {
        Self {
            first: batch.base_offset(),
            end: batch.end_offset(),
            epoch: batch.header().leader_epoch().map_or(-1, LeaderEpoch::get),
            crc: batch.header().crc(),
            records: keyed::read(batch),
        }
    }
}

/// The offsets of a log right after it was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
}

/// The features that a log uses throughout a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) compaction: Option<Compaction>,
    pub(super) is_replicated: bool,
    pub(super) has_upkeep: bool,
}

impl Usage {
    /// Returns whether the log may have offset gaps.
    pub(super) fn has_gaps(&self) -> bool {
        self.compaction.is_some() || self.is_replicated
    }
}

/// The expected contents of one log.
#[derive(Clone, Debug)]
pub(super) struct Model {
    usage: Usage,
    batches: Vec<Stored>,
    acknowledged: Offset,
    /// The target offset of a truncation in progress.
    truncating_to: Option<Offset>,
    /// The number of truncations. A read that overlaps one cannot be checked.
    pub(super) truncations: u64,
    /// The highest acknowledged log start offset.
    deleted: Offset,
    /// The highest requested log start offset.
    deletion_requested: Offset,
    /// The new start offset of a full truncation in progress.
    resetting_to: Option<Offset>,
    /// The latest high watermark passed to the log.
    watermark: Offset,
    /// The end offset of each unacknowledged batch, with the high watermark at the time of its
    /// append.
    watermarks_at_append: Vec<(Offset, Offset)>,
    /// The lowest high watermark that a restart may find.
    durable_watermark: Offset,
    /// Whether a worker has reserved the log. Truncations and deletions run one at a time.
    pub(super) is_busy: bool,
    pub(super) has_missing_files: bool,
    /// Whether retention is in progress. The model cannot predict how much it deletes.
    pub(super) is_retaining: bool,
    /// The idempotent producer's batches that may still be in the log, indexed by sequence number.
    idempotent: Vec<(Stored, Bytes)>,
    /// Records that were superseded by records that have since been truncated. Compaction may have
    /// removed them before the truncation.
    replaced: BTreeSet<Offset>,
}

impl Model {
    /// Returns the model of an empty log.
    pub(super) fn new(usage: Usage) -> Self {
        Self {
            usage,
            resetting_to: None,
            watermark: Offset::ZERO,
            watermarks_at_append: Vec::new(),
            durable_watermark: Offset::ZERO,
            replaced: BTreeSet::new(),
            batches: Vec::new(),
            acknowledged: Offset::ZERO,
            truncating_to: None,
            truncations: 0,
            deleted: Offset::ZERO,
            deletion_requested: Offset::ZERO,
            is_busy: false,
            idempotent: Vec::new(),
            has_missing_files: false,
            is_retaining: false,
        }
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |batch| batch.end)
    }

    pub(super) fn last(&self) -> Option<Stored> {
        self.batches.last().cloned()
    }

    pub(super) fn append(&mut self, batch: Stored) {
        self.watermarks_at_append.push((batch.end, self.watermark));
        self.batches.push(batch);
    }

    /// Returns the idempotent producer's batches, except those that were truncated or lost in a
    /// crash.
    pub(super) fn idempotent(&mut self) -> &mut Vec<(Stored, Bytes)> {
        let is_gone = |(batch, _): &mut (Stored, Bytes)| !self.batches.contains(batch);
        while self.idempotent.pop_if(is_gone).is_some() {}
        &mut self.idempotent
    }

    /// Records an acknowledgement, unless the batch was truncated in the meantime.
    pub(super) fn acknowledge(&mut self, batch: &Stored) {
        if self.batches.contains(batch) {
            self.acknowledged = self.acknowledged.max(batch.end);
            let before = self
                .watermarks_at_append
                .iter()
                .filter(|it| it.0 <= batch.end);
            let watermark = before.map(|it| it.1).max();
            self.durable_watermark = self
                .durable_watermark
                .max(watermark.unwrap_or(Offset::ZERO));
            self.watermarks_at_append.retain(|it| it.0 > batch.end);
        }
    }

    /// Records the high watermark passed to a log that ends at `end`, and checks the value that the
    /// log then reports.
    pub(super) fn advance_watermark(
        &mut self,
        watermark: Offset,
        end: Offset,
        found: Offset,
    ) -> Result<(), String> {
        self.watermark = self.watermark.max(watermark.min(end));
        let want = self.watermark;
        if found == want {
            Ok(())
        } else {
            Err(format!("has its high watermark at {found}, not at {want}"))
        }
    }

    pub(super) fn begin_truncation(&mut self, to: Offset) {
        self.truncating_to = Some(to);
        self.truncations += 1;
    }

    /// Returns whether a truncation has started and its outcome is still unknown.
    pub(super) fn is_truncating(&self) -> bool {
        self.truncating_to.is_some()
    }

    pub(super) fn end_truncation(&mut self) {
        if let Some(to) = self.truncating_to.take() {
            self.truncate(to);
        }
    }

    /// Records that the log is about to be emptied and to restart at `first`.
    pub(super) fn begin_reset(&mut self, first: Offset) {
        self.resetting_to = Some(first);
    }

    pub(super) fn end_reset(&mut self) {
        if let Some(first) = self.resetting_to.take() {
            self.empty(first);
        }
    }

    fn empty(&mut self, first: Offset) {
        self.batches.clear();
        self.watermarks_at_append.clear();
        for mark in [
            &mut self.acknowledged,
            &mut self.deleted,
            &mut self.deletion_requested,
            &mut self.watermark,
            &mut self.durable_watermark,
        ] {
            *mark = first;
        }
    }

    fn truncate(&mut self, to: Offset) {
        let is_truncated = |batch: &&Stored| batch.end > to;
        let truncated = self
            .batches
            .iter()
            .filter(is_truncated)
            .flat_map(|it| &it.records);
        let truncated: Vec<Keyed> = truncated.copied().collect();
        // Compaction in a replicated log ignores uncommitted records, so those cannot have
        // superseded any others.
        if !self.usage.is_replicated {
            let all = self.batches.iter().flat_map(|it| &it.records);
            let replaced = all.filter(|record| truncated.iter().any(|it| it.replaces(record)));
            self.replaced.extend(replaced.map(|record| record.offset));
        }
        self.batches.retain(|batch| batch.end <= to);
        let end = self.end();
        self.acknowledged = self.acknowledged.min(end);
        // The truncation may remove the batch that contains the log start offset.
        self.deleted = self.deleted.min(end);
        self.watermark = self.watermark.min(to);
        self.durable_watermark = self.durable_watermark.min(end);
        self.watermarks_at_append.retain(|it| it.0 <= to);
    }

    /// Records that a prefix is about to be deleted.
    pub(super) fn begin_deletion(&mut self, below: Offset) {
        self.deletion_requested = self.deletion_requested.max(below);
    }

    /// Records that a prefix was deleted.
    pub(super) fn end_deletion(&mut self, start: Offset) {
        self.deleted = self.deleted.max(start);
    }

    /// Returns whether a deletion was in progress that the log start offset `start` may not reflect
    /// yet.
    pub(super) fn is_deleting(&self, start: Offset) -> bool {
        self.is_retaining || start < self.deletion_requested
    }

    /// Records the log start offset after retention.
    pub(super) fn end_retention(&mut self, start: Offset) {
        if std::mem::take(&mut self.is_retaining) {
            self.begin_deletion(start);
            self.end_deletion(start);
        }
    }

    /// Returns the first `count_max` batches that overlap `from..until`.
    pub(super) fn between(&self, from: Offset, until: Offset, count_max: usize) -> Vec<Stored> {
        let within = self
            .batches
            .iter()
            .filter(|it| it.end > from && it.first < until);
        within.take(count_max).cloned().collect()
    }

    /// Checks the batches of a read that started at `from` and did not overlap a truncation.
    pub(super) fn check_read(&self, from: Offset, found: &[Stored]) -> Result<(), String> {
        let Some(first) = found.first() else {
            return Ok(());
        };
        let contains_from = first.first <= from && from < first.end;
        if !contains_from && (!self.usage.has_gaps() || first.end <= from) {
            return Err(format!("a read from {from} returned {first:?}"));
        }
        let end = found.last().map_or(from, |last| last.end);
        let expected = self.batches.iter();
        self.compare(
            found,
            expected.filter(|batch| batch.end > from && batch.first < end),
        )
    }

    /// Checks the log end offset that a journal replay reports.
    pub(super) fn check_end(&self, end: Offset) -> Result<(), String> {
        let acknowledged = self.acknowledged;
        let is_stable = self.truncating_to.is_none() && self.resetting_to.is_none();
        if is_stable && end < acknowledged {
            return Err(format!(
                "ends at {end} after replay, but {acknowledged} was acknowledged"
            ));
        }
        Ok(())
    }

    /// Checks the entire log after a restart, and adopts its state.
    pub(super) fn check_restart(&mut self, log: Found, found: &[Stored]) -> Result<(), String> {
        self.is_busy = false;
        let start = log.start;
        self.end_retention(start);
        let end = if self.usage.has_gaps() {
            // A truncation into a gap leaves the log end offset beyond the last batch.
            log.end
        } else {
            found.last().map_or(start, |batch| batch.end)
        };
        if let Some(first) = self.resetting_to.take()
            && (start, end) == (first, first)
        {
            self.empty(first);
        }
        if let Some(to) = self.truncating_to.take()
            && end <= to
        {
            // Either the truncation reached the journal, or nothing beyond it survived.
            self.truncate(to);
        }
        if start > self.deletion_requested {
            let requested = self.deletion_requested;
            return Err(format!(
                "starts at {start}, but deletion was requested only up to {requested}"
            ));
        }
        if start < self.deleted.min(end) {
            let deleted = self.deleted;
            return Err(format!(
                "starts at {start}, but was deleted up to {deleted}"
            ));
        }
        if end < self.acknowledged {
            let acknowledged = self.acknowledged;
            return Err(format!(
                "ends at {end}, but {acknowledged} was acknowledged"
            ));
        }
        let expected = self.batches.iter();
        let expected = expected.filter(|batch| batch.end > start && batch.end <= end);
        self.compare(found, expected)?;
        self.batches.retain(|batch| batch.end <= end);
        self.acknowledged = end;
        self.deleted = start;
        self.check_watermark(log)
    }

    /// Checks the high watermark after a restart, and adopts it.
    fn check_watermark(&mut self, log: Found) -> Result<(), String> {
        let (least, most) = if self.usage.is_replicated {
            (
                self.durable_watermark.max(log.start),
                self.watermark.min(log.end),
            )
        } else {
            (log.end, log.end)
        };
        let found = log.high_watermark;
        if found < least || most < found {
            return Err(format!(
                "has its high watermark at {found}, outside the range from {least} to {most}"
            ));
        }
        (self.watermark, self.durable_watermark) = (found, found);
        self.watermarks_at_append.clear();
        Ok(())
    }

    /// Checks that the batches found match those appended, except for records that compaction may
    /// have removed.
    fn compare<'a>(
        &'a self,
        found: &[Stored],
        mut expected: impl Iterator<Item = &'a Stored>,
    ) -> Result<(), String> {
        let Some(compaction) = self.usage.compaction else {
            for batch in found {
                let expected = expected.next();
                if expected != Some(batch) {
                    return Err(format!("holds {batch:?} where {expected:?} was expected"));
                }
            }
            return Ok(());
        };
        let mut found = found.iter().peekable();
        let now = runtime::wall_clock();
        for batch in expected {
            let same = |it: &&Stored| {
                (it.first, it.end, it.epoch) == (batch.first, batch.end, batch.epoch)
            };
            let left = found.next_if(same).map_or(&[][..], |it| &it.records);
            if let Some(other) = left.iter().find(|it| !batch.records.contains(it)) {
                return Err(format!("holds {other:?}, which was never sent"));
            }
            let missing = batch.records.iter().filter(|it| !left.contains(it));
            if let Some(lost) = missing
                .into_iter()
                .find(|it| !self.may_be_removed(it, &compaction, now))
            {
                return Err(format!("has lost {lost:?}"));
            }
        }
        match found.next() {
            Some(batch) => Err(format!("holds {batch:?}, which is none of its batches")),
            None => Ok(()),
        }
    }

    fn may_be_removed(&self, record: &Keyed, compaction: &Compaction, now: TimestampMs) -> bool {
        let is_below = record.offset < self.deletion_requested;
        let mut later = self.batches.iter().rev().flat_map(|it| &it.records);
        is_below
            || self.replaced.contains(&record.offset)
            || later.any(|it| it.replaces(record))
            || record.is_expired(compaction, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn batch(first: i64, end: i64) -> Stored {
        Stored {
            first: offset(first),
            end: offset(end),
            epoch: 0,
            crc: u32::try_from(first * 100 + end).unwrap(),
            records: Vec::new(),
        }
    }

    /// Returns a model with batches at 0, 3, 4 and 9, of which the first two are acknowledged.
    fn model() -> Model {
        let mut model = Model::new(Usage {
            has_upkeep: false,
            compaction: None,
            is_replicated: false,
        });
        for (first, end) in [(0, 3), (3, 4), (4, 9), (9, 10)] {
            model.append(batch(first, end));
        }
        model.acknowledge(&batch(3, 4));
        model
    }

    const ALL: [(i64, i64); 4] = [(0, 3), (3, 4), (4, 9), (9, 10)];

    fn restart(mut model: Model, start: i64, found: &[(i64, i64)]) -> Result<(), String> {
        let found: Vec<Stored> = found
            .iter()
            .map(|&(first, end)| batch(first, end))
            .collect();
        let end = found.last().map_or_else(|| offset(start), |last| last.end);
        let log = Found {
            start: offset(start),
            end,
            high_watermark: end,
        };
        model.check_restart(log, &found)
    }

    #[test]
    fn a_restart_may_lose_only_unacknowledged_batches() {
        for count in 2..=4 {
            assert_eq!(restart(model(), 0, &ALL[..count]), Ok(()));
        }
    }

    #[test]
    fn a_lost_batch_is_found() {
        assert!(
            restart(model(), 0, &ALL[..1])
                .unwrap_err()
                .contains("was acknowledged")
        );
        assert_eq!(model().check_end(offset(4)), Ok(()));
        assert!(model().check_end(offset(3)).is_err());
        assert!(
            restart(model(), 0, &[(0, 3), (4, 9)])
                .unwrap_err()
                .contains("was expected")
        );
    }

    #[test]
    fn an_invented_or_changed_batch_is_found() {
        let more = [(0, 3), (3, 4), (4, 9), (9, 10), (10, 11)];
        assert!(restart(model(), 0, &more).is_err());
        assert!(restart(model(), 0, &[(0, 3), (3, 5)]).is_err());
    }

    #[test]
    fn truncated_batches_must_not_reappear() {
        let mut truncated = model();
        truncated.begin_truncation(offset(3));
        // While the truncation is in progress, a restart may find the state before or after it.
        assert_eq!(restart(truncated.clone(), 0, &ALL), Ok(()));
        assert_eq!(restart(truncated.clone(), 0, &ALL[..1]), Ok(()));
        truncated.end_truncation();
        assert_eq!(restart(truncated.clone(), 0, &ALL[..1]), Ok(()));
        assert!(restart(truncated, 0, &ALL[..2]).is_err());
    }

    #[test]
    fn an_acknowledgement_of_a_truncated_batch_is_ignored() {
        let mut truncated = model();
        truncated.begin_truncation(offset(3));
        truncated.end_truncation();
        truncated.acknowledge(&batch(3, 4));
        assert_eq!(restart(truncated, 0, &ALL[..1]), Ok(()));
    }

    #[test]
    fn a_start_outside_the_acknowledged_and_requested_offsets_is_found() {
        assert!(restart(model(), 3, &ALL[1..]).is_err());
        let mut deleted = model();
        deleted.begin_deletion(offset(3));
        assert_eq!(restart(deleted.clone(), 0, &ALL), Ok(()));
        assert_eq!(restart(deleted.clone(), 3, &ALL[1..]), Ok(()));
        deleted.end_deletion(offset(3));
        assert!(restart(deleted, 0, &ALL).is_err());
    }

    #[test]
    fn a_read_of_the_wrong_batches_is_found() {
        let read = |from: i64, found: &[(i64, i64)]| {
            let found: Vec<Stored> = found.iter().map(|&(a, b)| batch(a, b)).collect();
            model().check_read(offset(from), &found)
        };
        assert_eq!(read(3, &[(3, 4), (4, 9)]), Ok(()));
        assert_eq!(read(5, &[(4, 9)]), Ok(()));
        assert!(read(3, &[(4, 9)]).is_err());
        assert!(read(3, &[(3, 4), (9, 10)]).is_err());
        assert!(read(0, &[(0, 2)]).is_err());
    }
}
