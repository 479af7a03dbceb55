//! A simulated disk, which consists of a synced log and the journal entries written since.
//!
//! Both survive a process crash. A power failure keeps the synced log and an arbitrary prefix of
//! the entries.

use replica::{EpochEnd, LogMarks, Step};
use types::{LeaderEpoch, Offset};

pub(crate) fn offset(index: usize) -> Offset {
    Offset::new(i64::try_from(index).unwrap()).unwrap()
}

pub(crate) fn to_index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) value: u64,
    pub(crate) epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Append(Record),
    Epoch(LeaderEpoch, usize),
    HighWatermark(usize),
    Truncate(usize),
    /// Empties the log and restarts it at this offset.
    Restart(usize),
    DeleteTo(usize),
}

/// The result of applying journal entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) start: usize,
    pub(crate) records: Vec<Record>,
    pub(crate) high_watermark: usize,
    /// The start offsets of the leader epochs that the log has reached.
    epochs: Vec<(LeaderEpoch, usize)>,
}

impl Log {
    pub(crate) fn end(&self) -> usize {
        self.start + self.records.len()
    }

    /// Returns the records in `from..to`, clamped to the log's range.
    pub(crate) fn range(&self, from: usize, to: usize) -> &[Record] {
        let at = |index: usize| index.clamp(self.start, self.end()) - self.start;
        &self.records[at(from)..at(to.max(from))]
    }

    pub(crate) fn checksum_before(&self, end: Offset) -> Option<u32> {
        let record = self
            .records
            .get(to_index(end).checked_sub(self.start + 1)?)?;
        Some(u32::try_from(record.value).unwrap())
    }

    /// Replaces the records from `from` on, as if another leader had used their epochs.
    pub(crate) fn fork(&mut self, from: usize) {
        for record in self.records.iter_mut().skip(from - self.start) {
            record.value += 1 << 20;
        }
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Append(record) => {
                // After two failovers, a truncated log can continue with an epoch older than one
                // that it had reached.
                while self.epochs.last().is_some_and(|it| it.0 > record.epoch) {
                    self.epochs.pop();
                }
                self.note(record.epoch, self.end());
                self.records.push(record);
            }
            Entry::Epoch(epoch, start) => self.note(epoch, start),
            Entry::HighWatermark(high_watermark) => self.high_watermark = high_watermark,
            Entry::Truncate(end) => {
                self.records.truncate(end - self.start);
                self.high_watermark = self.high_watermark.min(end);
                self.epochs.retain(|&(_, start)| start <= end);
            }
            Entry::Restart(start) => {
                self.records.clear();
                self.epochs.clear();
                (self.start, self.high_watermark) = (start, start);
            }
            Entry::DeleteTo(start) => {
                self.records.drain(..start - self.start);
                self.start = start;
                self.high_watermark = self.high_watermark.max(start);
            }
        }
    }

    /// Loses the records from `end` on, but keeps the stored high watermark.
    pub(crate) fn lose_from(&mut self, end: usize) {
        let high_watermark = self.high_watermark;
        self.apply(Entry::Truncate(end));
        self.high_watermark = high_watermark;
    }

    fn note(&mut self, epoch: LeaderEpoch, start: usize) {
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            self.epochs.push((epoch, start));
        }
    }

    pub(crate) fn epoch_end(&self, requested: LeaderEpoch) -> Option<EpochEnd> {
        let above = self
            .epochs
            .partition_point(|&(epoch, _)| epoch <= requested);
        let epoch = above.checked_sub(1).map(|at| self.epochs[at].0);
        let next = self.epochs.get(above).map(|&(_, start)| start);
        if next.is_none() && epoch != Some(requested) {
            return None;
        }
        Some(EpochEnd {
            epoch: epoch.unwrap_or(requested),
            end: offset(next.unwrap_or_else(|| self.end())),
        })
    }

    pub(crate) fn marks(&self, persisted_end: usize) -> LogMarks {
        let has_record = |&&(_, start): &&(LeaderEpoch, usize)| start < self.end();
        let with_record = self.epochs.iter().rev().find(has_record);
        LogMarks {
            start: offset(self.start),
            end: offset(self.end()),
            persisted_end: offset(persisted_end),
            record_epoch: with_record.map(|&(epoch, _)| epoch),
            reached_epoch: self.epochs.last().map(|&(epoch, _)| epoch),
            tombstones_removed_to: Offset::ZERO,
            is_compacted: false,
        }
    }
}

/// Returns the journal entry for a truncation or a restart.
pub(crate) fn entry_of(step: Step) -> Option<Entry> {
    match step {
        Step::Append => None,
        Step::Truncate { to, .. } => Some(Entry::Truncate(to_index(to))),
        Step::Restart { at, .. } => Some(Entry::Restart(to_index(at))),
    }
}

pub(crate) struct Disk {
    /// The ID of the data directory. A blank disk has a new one.
    pub(crate) directory: u64,
    /// Incremented durably at every start.
    pub(crate) incarnation: u64,
    /// The boot ID at the last start.
    pub(crate) boot: u64,
    /// The broker epoch in the clean shutdown marker, if there is one.
    pub(crate) clean_shutdown: Option<i64>,
    pub(crate) has_unreported_loss: bool,
    pub(crate) synced: Log,
    pub(crate) unsynced: Vec<Entry>,
    /// The total number of entries synced so far.
    pub(crate) synced_count: usize,
}

impl Disk {
    pub(crate) fn blank(directory: u64, boot: u64) -> Self {
        Self {
            directory,
            incarnation: 0,
            boot,
            clean_shutdown: None,
            has_unreported_loss: false,
            synced: Log::default(),
            unsynced: Vec::new(),
            synced_count: 0,
        }
    }

    /// Returns the total number of entries written so far.
    pub(crate) fn entry_count(&self) -> usize {
        self.synced_count + self.unsynced.len()
    }

    /// Syncs entries until `count` have been synced in total.
    pub(crate) fn sync(&mut self, count: usize) {
        let new = count.saturating_sub(self.synced_count);
        for entry in self.unsynced.drain(..new) {
            self.synced.apply(entry);
        }
        self.synced_count += new;
    }

    /// Returns the log that a starting process reads, including unsynced entries.
    pub(crate) fn read(&self) -> Log {
        let mut log = self.synced.clone();
        self.unsynced.iter().for_each(|&entry| log.apply(entry));
        log
    }

    pub(crate) fn lose_power(&mut self, kept: usize) {
        self.sync(self.synced_count + kept);
        self.unsynced.clear();
    }
}
