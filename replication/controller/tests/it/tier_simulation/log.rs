//! A replica's log, in which every batch has one record.

use std::collections::BTreeMap;

use replica::{EpochEnd, LogMarks};
use tier::{LocalLog, Tier};
use types::{LeaderEpoch, Offset};

pub(super) fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) epoch: LeaderEpoch,
    /// Unique within a run. It is also the batch's checksum.
    pub(super) value: u32,
    /// The value of the batch before, if the leader knew it.
    pub(super) previous: Option<u32>,
    pub(super) timestamp: i64,
}

impl Batch {
    pub(super) fn size(self) -> u64 {
        1 + u64::from(self.value % 3)
    }
}

pub(super) type Batches = BTreeMap<i64, Batch>;

/// The epoch of each record, including deleted ones that have not been forgotten.
pub(super) type Epochs = BTreeMap<i64, LeaderEpoch>;

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) high_watermark: i64,
    pub(super) batches: Batches,
    pub(super) epochs: Epochs,
    pub(super) reached: Option<LeaderEpoch>,
    pub(super) last: Option<u32>,
}

impl Log {
    pub(super) fn append(&mut self, batch: Batch) {
        self.batches.insert(self.end, batch);
        self.epochs.insert(self.end, batch.epoch);
        (self.end, self.last) = (self.end + 1, Some(batch.value));
    }

    pub(super) fn truncate(&mut self, to: i64) {
        (self.last, self.reached) = (self.batches[&to].previous, None);
        self.batches.retain(|&offset, _| offset < to);
        self.epochs.retain(|&offset, _| offset < to);
        (self.end, self.high_watermark) = (to, self.high_watermark.min(to));
    }

    pub(super) fn delete_prefix(&mut self, to: i64) {
        assert!(to <= self.high_watermark, "uncommitted records are deleted");
        self.batches.retain(|&offset, _| offset >= to);
        self.start = self.start.max(to);
    }

    pub(super) fn forget_epochs(&mut self) {
        let start = self.start;
        self.epochs.retain(|&offset, _| offset >= start);
    }

    pub(super) fn size_from(&self, offset: i64) -> u64 {
        self.batches.range(offset..).map(|it| it.1.size()).sum()
    }

    pub(super) fn marks(&self) -> LogMarks {
        let record_epoch = self.epochs.get(&(self.end - 1)).copied();
        LogMarks {
            start: at(self.start),
            end: at(self.end),
            persisted_end: at(self.end),
            record_epoch,
            reached_epoch: record_epoch.max(self.reached),
            tombstones_removed_to: Offset::ZERO,
            is_compacted: false,
        }
    }

    /// Like a real log, this confirms an epoch that is older than all it knows.
    pub(super) fn end_of(&self, epoch: LeaderEpoch) -> EpochEnd {
        let known = self.epochs.values().copied().filter(|&it| it <= epoch);
        let later = self.epochs.iter().find(|it| *it.1 > epoch);
        EpochEnd {
            epoch: known.max().unwrap_or(epoch),
            end: at(later.map_or(self.end, |it| *it.0)),
        }
    }

    pub(super) fn compared_with(&self, tier: &Tier, compares_crc: bool) -> LocalLog {
        let last = tier.end().get() - 1;
        let batch = self.batches.get(&last).filter(|_| compares_crc);
        LocalLog {
            start: at(self.start),
            end: at(self.end),
            epoch: self.epochs.get(&last).copied(),
            crc: batch.map(|it| it.value),
            may_differ: true,
        }
    }
}
