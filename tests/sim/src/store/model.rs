//! What one log must hold: the checker of a life of stores.
//!
//! ```text
//!   batches     [0,3) [3,4) [4,9) [9,10)      what was appended, acknowledged or not
//!   acknowledged ──────────► 4                 a restart finds at least this much
//!   cut          ─ to 3, begun                 and then, or what was there before the cut
//!   start        2 .. 3                        acknowledged, and asked for
//!   watermark    1 .. 3                        stored with what was acknowledged, and told
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use record::CheckedBatch;
use storage::Compaction;
use types::{LeaderEpoch, Offset, TimestampMs};

use super::keyed::{self, Keyed};

/// A batch as the log holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    /// The offset of its first record.
    pub(super) first: Offset,
    /// The offset behind its last record.
    pub(super) end: Offset,
    /// The leader epoch in its header.
    pub(super) epoch: i32,
    /// Its checksum, which covers its body.
    pub(super) crc: u32,
    /// Its records, if they have keys.
    pub(super) records: Vec<Keyed>,
}

impl Stored {
    /// Describes a batch with its offsets and epoch stamped, as it is read.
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

/// Where a log stands when a process has opened it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
}

/// How a log is used, for its whole life.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) compaction: Option<Compaction>,
    /// Whether it is one of several replicas.
    pub(super) is_replicated: bool,
    pub(super) has_upkeep: bool,
}

impl Usage {
    /// Returns whether offsets may be missing.
    pub(super) fn has_gaps(&self) -> bool {
        self.compaction.is_some() || self.is_replicated
    }
}

/// What one log must hold.
#[derive(Clone, Debug)]
pub(super) struct Model {
    usage: Usage,
    batches: Vec<Stored>,
    acknowledged: Offset,
    /// Where a truncation cuts that was begun and has not returned.
    cutting: Option<Offset>,
    /// Counts the truncations: what was read across one proves nothing.
    pub(super) cuts: u64,
    /// Up to where deletion was acknowledged.
    deleted: Offset,
    /// Up to where deletion was asked for.
    deletion_asked: Offset,
    /// Where the log is about to begin anew.
    beginning: Option<Offset>,
    /// The high watermark that the log was told of last.
    told: Offset,
    /// The ends of batches, and what it had been told when they were stored.
    told_before: Vec<(Offset, Offset)>,
    /// At least so much of it is found by a restart.
    told_durably: Offset,
    /// Whether somebody cuts or deletes: one at a time.
    pub(super) is_busy: bool,
    /// Whether files of the log may be missing.
    pub(super) is_robbed: bool,
    /// Whether retention is under way, which chooses by itself how much it deletes.
    pub(super) is_retaining: bool,
    /// The batches of the idempotent producer that may still be in the log, one for each sequence.
    idempotent: Vec<(Stored, Bytes)>,
    /// Records whose successors were cut off: they may have gone before.
    replaced: BTreeSet<Offset>,
}

impl Model {
    /// Makes that of an empty log.
    pub(super) fn new(usage: Usage) -> Self {
        Self {
            usage,
            beginning: None,
            told: Offset::ZERO,
            told_before: Vec::new(),
            told_durably: Offset::ZERO,
            replaced: BTreeSet::new(),
            batches: Vec::new(),
            acknowledged: Offset::ZERO,
            cutting: None,
            cuts: 0,
            deleted: Offset::ZERO,
            deletion_asked: Offset::ZERO,
            is_busy: false,
            idempotent: Vec::new(),
            is_robbed: false,
            is_retaining: false,
        }
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |batch| batch.end)
    }

    /// Returns the last batch.
    pub(super) fn last(&self) -> Option<Stored> {
        self.batches.last().cloned()
    }

    pub(super) fn append(&mut self, batch: Stored) {
        self.told_before.push((batch.end, self.told));
        self.batches.push(batch);
    }

    /// Returns the batches of the idempotent producer, without those that were cut off or lost in a crash.
    pub(super) fn idempotent(&mut self) -> &mut Vec<(Stored, Bytes)> {
        let is_gone = |(batch, _): &mut (Stored, Bytes)| !self.batches.contains(batch);
        while self.idempotent.pop_if(is_gone).is_some() {}
        &mut self.idempotent
    }

    /// Notes that a batch was acknowledged; one that was cut off meanwhile binds nobody.
    pub(super) fn acknowledge(&mut self, batch: &Stored) {
        if self.batches.contains(batch) {
            self.acknowledged = self.acknowledged.max(batch.end);
            let before = self.told_before.iter().filter(|it| it.0 <= batch.end);
            let told = before.map(|it| it.1).max();
            self.told_durably = self.told_durably.max(told.unwrap_or(Offset::ZERO));
            self.told_before.retain(|it| it.0 > batch.end);
        }
    }

    /// Notes what a log that ends at `end` was told of the high watermark, and judges where it has it then.
    pub(super) fn tell_watermark(
        &mut self,
        told: Offset,
        end: Offset,
        found: Offset,
    ) -> Result<(), String> {
        self.told = self.told.max(told.min(end));
        let want = self.told;
        if found == want {
            Ok(())
        } else {
            Err(format!("has its high watermark at {found}, not at {want}"))
        }
    }

    /// Notes that a truncation begins.
    pub(super) fn begin_cut(&mut self, to: Offset) {
        self.cutting = Some(to);
        self.cuts += 1;
    }

    /// Returns whether a truncation was begun, of which the model does not know yet whether it holds.
    pub(super) fn is_cutting(&self) -> bool {
        self.cutting.is_some()
    }

    /// Notes that a truncation has returned.
    pub(super) fn end_cut(&mut self) {
        if let Some(to) = self.cutting.take() {
            self.cut(to);
        }
    }

    /// Notes that the log is about to be emptied and to begin at an offset.
    pub(super) fn begin_anew(&mut self, first: Offset) {
        self.beginning = Some(first);
    }

    /// Notes that it was.
    pub(super) fn end_anew(&mut self) {
        if let Some(first) = self.beginning.take() {
            self.empty(first);
        }
    }

    fn empty(&mut self, first: Offset) {
        self.batches.clear();
        self.told_before.clear();
        for mark in [
            &mut self.acknowledged,
            &mut self.deleted,
            &mut self.deletion_asked,
            &mut self.told,
            &mut self.told_durably,
        ] {
            *mark = first;
        }
    }

    fn cut(&mut self, to: Offset) {
        let is_cut = |batch: &&Stored| batch.end > to;
        let cut = self
            .batches
            .iter()
            .filter(is_cut)
            .flat_map(|it| &it.records);
        let cut: Vec<Keyed> = cut.copied().collect();
        // What others may have cut off is not compacted with.
        if !self.usage.is_replicated {
            let all = self.batches.iter().flat_map(|it| &it.records);
            let replaced = all.filter(|record| cut.iter().any(|it| it.replaces(record)));
            self.replaced.extend(replaced.map(|record| record.offset));
        }
        self.batches.retain(|batch| batch.end <= to);
        let end = self.end();
        self.acknowledged = self.acknowledged.min(end);
        // The cut may go through the batch in which the log starts.
        self.deleted = self.deleted.min(end);
        self.told = self.told.min(to);
        self.told_durably = self.told_durably.min(end);
        self.told_before.retain(|it| it.0 <= to);
    }

    /// Notes that a prefix is about to be deleted.
    pub(super) fn begin_deletion(&mut self, below: Offset) {
        self.deletion_asked = self.deletion_asked.max(below);
    }

    /// Notes that a prefix was deleted.
    pub(super) fn end_deletion(&mut self, start: Offset) {
        self.deleted = self.deleted.max(start);
    }

    /// Returns whether a deletion was under way that a log with this start does not know of.
    pub(super) fn is_deleting(&self, start: Offset) -> bool {
        self.is_retaining || start < self.deletion_asked
    }

    /// Notes where the log starts after retention.
    pub(super) fn end_retention(&mut self, start: Offset) {
        if std::mem::take(&mut self.is_retaining) {
            self.begin_deletion(start);
            self.end_deletion(start);
        }
    }

    /// Returns the first batches that have offsets in a range.
    pub(super) fn between(&self, from: Offset, until: Offset, count_max: usize) -> Vec<Stored> {
        let within = self
            .batches
            .iter()
            .filter(|it| it.end > from && it.first < until);
        within.take(count_max).cloned().collect()
    }

    /// Judges what was read from an offset up to the durable end, while no truncation came between.
    pub(super) fn judge_read(&self, from: Offset, found: &[Stored]) -> Result<(), String> {
        let Some(first) = found.first() else {
            return Ok(());
        };
        let is_there = first.first <= from && from < first.end;
        if !is_there && (!self.usage.has_gaps() || first.end <= from) {
            return Err(format!("a read from {from} returned {first:?}"));
        }
        let end = found.last().map_or(from, |last| last.end);
        let expected = self.batches.iter();
        self.compare(
            found,
            expected.filter(|batch| batch.end > from && batch.first < end),
        )
    }

    /// Judges where a replay says that the log ends.
    pub(super) fn judge_end(&self, end: Offset) -> Result<(), String> {
        let acknowledged = self.acknowledged;
        let is_whole = self.cutting.is_none() && self.beginning.is_none();
        if is_whole && end < acknowledged {
            return Err(format!(
                "is said to end at {end}, and {acknowledged} was acknowledged"
            ));
        }
        Ok(())
    }

    /// Judges what a restart found from the start on, and goes on from there.
    pub(super) fn judge_restart(&mut self, log: Found, found: &[Stored]) -> Result<(), String> {
        self.is_busy = false;
        let start = log.start;
        self.end_retention(start);
        let end = if self.usage.has_gaps() {
            // A cut may have gone into a gap.
            log.end
        } else {
            found.last().map_or(start, |batch| batch.end)
        };
        if let Some(first) = self.beginning.take()
            && (start, end) == (first, first)
        {
            self.empty(first);
        }
        if let Some(to) = self.cutting.take()
            && end <= to
        {
            // The cut had come to the journal, or reached everything there was.
            self.cut(to);
        }
        if start > self.deletion_asked {
            let asked = self.deletion_asked;
            return Err(format!(
                "starts at {start}, and deletion was asked up to {asked}"
            ));
        }
        if start < self.deleted.min(end) {
            let deleted = self.deleted;
            return Err(format!(
                "starts at {start}, and was deleted up to {deleted}"
            ));
        }
        if end < self.acknowledged {
            let acknowledged = self.acknowledged;
            return Err(format!(
                "ends at {end}, and {acknowledged} was acknowledged"
            ));
        }
        let expected = self.batches.iter();
        let expected = expected.filter(|batch| batch.end > start && batch.end <= end);
        self.compare(found, expected)?;
        self.batches.retain(|batch| batch.end <= end);
        self.acknowledged = end;
        self.deleted = start;
        self.judge_watermark(log)
    }

    /// Judges where a restart found the high watermark, and goes on from there.
    fn judge_watermark(&mut self, log: Found) -> Result<(), String> {
        let (least, most) = if self.usage.is_replicated {
            (self.told_durably.max(log.start), self.told.min(log.end))
        } else {
            (log.end, log.end)
        };
        let found = log.high_watermark;
        if found < least || most < found {
            return Err(format!(
                "has its high watermark at {found}, which was told from {least} to {most}"
            ));
        }
        (self.told, self.told_durably) = (found, found);
        self.told_before.clear();
        Ok(())
    }

    /// Compares batches with those that were appended: all of them are there, but for what compaction may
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
                    return Err(format!("holds {batch:?} where {expected:?} was due"));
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
                .find(|it| !self.may_go(it, &compaction, now))
            {
                return Err(format!("has lost {lost:?}"));
            }
        }
        match found.next() {
            Some(batch) => Err(format!("holds {batch:?}, which is none of its batches")),
            None => Ok(()),
        }
    }

    fn may_go(&self, record: &Keyed, compaction: &Compaction, now: TimestampMs) -> bool {
        let is_below = record.offset < self.deletion_asked;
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

    /// Batches at 0, 3, 4 and 9, the first two acknowledged.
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
        model.judge_restart(log, &found)
    }

    #[test]
    fn anything_from_the_acknowledged_to_all_may_be_found() {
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
        assert_eq!(model().judge_end(offset(4)), Ok(()));
        assert!(model().judge_end(offset(3)).is_err());
        assert!(
            restart(model(), 0, &[(0, 3), (4, 9)])
                .unwrap_err()
                .contains("was due")
        );
    }

    #[test]
    fn an_invented_or_changed_batch_is_found() {
        let more = [(0, 3), (3, 4), (4, 9), (9, 10), (10, 11)];
        assert!(restart(model(), 0, &more).is_err());
        assert!(restart(model(), 0, &[(0, 3), (3, 5)]).is_err());
    }

    #[test]
    fn what_was_cut_off_must_not_come_back() {
        let mut cut = model();
        cut.begin_cut(offset(3));
        // Not yet returned: before or after, nothing between.
        assert_eq!(restart(cut.clone(), 0, &ALL), Ok(()));
        assert_eq!(restart(cut.clone(), 0, &ALL[..1]), Ok(()));
        cut.end_cut();
        assert_eq!(restart(cut.clone(), 0, &ALL[..1]), Ok(()));
        assert!(restart(cut, 0, &ALL[..2]).is_err());
    }

    #[test]
    fn an_acknowledgement_of_what_was_cut_off_binds_nobody() {
        let mut cut = model();
        cut.begin_cut(offset(3));
        cut.end_cut();
        cut.acknowledge(&batch(3, 4));
        assert_eq!(restart(cut, 0, &ALL[..1]), Ok(()));
    }

    #[test]
    fn a_start_beyond_what_was_asked_or_before_what_was_done_is_found() {
        assert!(restart(model(), 3, &ALL[1..]).is_err());
        let mut deleted = model();
        deleted.begin_deletion(offset(3));
        assert_eq!(restart(deleted.clone(), 0, &ALL), Ok(()));
        assert_eq!(restart(deleted.clone(), 3, &ALL[1..]), Ok(()));
        deleted.end_deletion(offset(3));
        assert!(restart(deleted, 0, &ALL).is_err());
    }

    #[test]
    fn a_read_of_something_else_is_found() {
        let read = |from: i64, found: &[(i64, i64)]| {
            let found: Vec<Stored> = found.iter().map(|&(a, b)| batch(a, b)).collect();
            model().judge_read(offset(from), &found)
        };
        assert_eq!(read(3, &[(3, 4), (4, 9)]), Ok(()));
        assert_eq!(read(5, &[(4, 9)]), Ok(()));
        assert!(read(3, &[(4, 9)]).is_err());
        assert!(read(3, &[(3, 4), (9, 10)]).is_err());
        assert!(read(0, &[(0, 2)]).is_err());
    }
}
