//! Records the writes and the content of each offset, and checks every observation against them.

use std::collections::{BTreeMap, BTreeSet};

use record::{AbortedFilter, Batches, DECOMPRESSED_SIZE_MAX, Records, check_stored, decompress};
use tier::{Key, Tier};

use crate::checkers::{Checked, fail};

/// The checkers, by the name that their violations have.
pub(super) const RECORDS: &str = "records";
pub(super) const TRANSACTIONS: &str = "transactions";
pub(super) const LOOKUPS: &str = "lookups";
pub(super) const DELETIONS: &str = "deletions";
pub(super) const OBJECTS: &str = "objects";
pub(super) const COPIES: &str = "copies";

/// A record's number, which is unique in the run, or `None` for a marker.
pub(super) type Content = Option<usize>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) timestamp: i64,
    pub(super) transaction: Option<usize>,
}

/// A transaction's result, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Its producer has not asked for a commit, or a reader has found it aborted.
    Uncommitted,
    Unknown,
    Committed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) offset: i64,
    pub(super) content: Content,
    /// Whether the application gets it, if the consumer has `read_committed`.
    pub(super) is_visible: Option<bool>,
}

#[derive(Debug)]
pub(super) enum Observation {
    Acknowledged(Vec<Found>),
    /// The records of a fetch at this offset.
    Fetched(i64, Vec<Found>),
    /// A fetch at this offset, which was not above the end, was out of range.
    OutOfRange(i64),
    LookedUp(Lookup),
    Invalid(String),
}

#[derive(Debug)]
pub(super) struct Lookup {
    /// `None` asks for the largest timestamp.
    pub(super) timestamp: Option<i64>,
    /// The log had reached this offset before the request.
    pub(super) end: i64,
    /// Whether a write may be in flight. As in Kafka, there is no largest timestamp while its record
    /// is above the high watermark.
    pub(super) is_busy: bool,
    /// The offset and the timestamp.
    pub(super) found: Option<(i64, i64)>,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) entries: BTreeMap<i64, Content>,
    /// The highest committed log start offset, or the one that disabling the tier may lead to.
    pub(super) start: i64,
    /// The highest offset up to which records may be deleted.
    pub(super) deletable: i64,
    /// The latest verified tier, and the bucket's deletions when its objects were last checked.
    pub(super) checked: Option<(Tier, u64)>,
    /// The objects whose records are among the entries.
    pub(super) decoded: BTreeSet<Key>,
    /// During a loss, the offset from which records may change.
    pub(super) lossy_from: Option<i64>,
    /// The offset of each record that a restored cluster has acknowledged before its recovery.
    pub(super) forked: BTreeMap<usize, i64>,
}

impl Log {
    pub(super) fn end(&self) -> i64 {
        self.entries.keys().next_back().map_or(0, |last| last + 1)
    }

    /// Returns the end of the last committed object.
    pub(super) fn uploaded_end(&self) -> i64 {
        let head = self.checked.and_then(|(tier, _)| tier.head);
        head.map_or(0, |it| it.key.end.get())
    }

    /// Checks that an offset has the same record as it had before, on whichever replica or object.
    pub(super) fn note(&mut self, found: &Found) -> Checked {
        let known = *self.entries.entry(found.offset).or_insert(found.content);
        if known == found.content {
            return Ok(());
        }
        fail(RECORDS, format!("{found:?} replaces {known:?}"))
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By the record's number.
    pub(super) written: Vec<Written>,
    pub(super) transactions: Vec<Fate>,
    logs: [Log; 2],
    /// Whether the cluster runs from backups, so that its offsets have other records than the logs.
    pub(super) is_forked: bool,
    pub(super) batches: u64,
    pub(super) reads: u64,
}

impl Ledger {
    pub(super) fn log(&mut self, index: i32) -> &mut Log {
        &mut self.logs[usize::try_from(index).expect("partitions are numbered from 0")]
    }

    pub(super) fn judge(&mut self, index: i32, observation: Observation) -> Checked {
        // A fork is always within a loss.
        let is_lossy = self.log(index).lossy_from.is_some();
        match observation {
            Observation::Invalid(what) => fail(RECORDS, what),
            Observation::Acknowledged(found) if self.is_forked => {
                let records = found.iter().filter_map(|it| Some((it.content?, it.offset)));
                self.log(index).forked.extend(records);
                Ok(())
            }
            Observation::Acknowledged(found) => {
                self.batches += 1;
                found.iter().try_for_each(|it| self.note(index, it))
            }
            Observation::Fetched(from, found) if !self.is_forked => {
                let is_whole = found.is_sorted_by(|one, next| one.offset + 1 == next.offset);
                if !is_whole || found.first().is_some_and(|it| it.offset > from) {
                    return fail(RECORDS, format!("a fetch at {from} skips some: {found:?}"));
                }
                self.reads += u64::try_from(found.len()).expect("usize fits in u64");
                found.iter().try_for_each(|it| self.note(index, it))
            }
            Observation::OutOfRange(from) if !is_lossy && from >= self.log(index).start => {
                fail(DELETIONS, format!("offset {from} is out of range"))
            }
            Observation::LookedUp(lookup) if !is_lossy => self.judge_lookup(index, &lookup),
            Observation::Fetched(..) | Observation::OutOfRange(_) | Observation::LookedUp(_) => {
                Ok(())
            }
        }
    }

    fn note(&mut self, index: i32, found: &Found) -> Checked {
        let log = self.log(index);
        if log.lossy_from.is_none_or(|from| found.offset < from) {
            log.note(found)?;
        }
        let (Some(number), Some(is_visible)) = (found.content, found.is_visible) else {
            return Ok(());
        };
        let transaction = self.written[number].transaction;
        match (transaction.map(|it| self.transactions[it]), is_visible) {
            (fate @ (None | Some(Fate::Committed)), false)
            | (fate @ Some(Fate::Uncommitted), true) => {
                fail(TRANSACTIONS, format!("{found:?} belongs to {fate:?}"))
            }
            _ => {
                // Every later read must have the same result, even if the producer never learns it.
                if let Some(transaction) = transaction {
                    self.transactions[transaction] = if is_visible {
                        Fate::Committed
                    } else {
                        Fate::Uncommitted
                    };
                }
                Ok(())
            }
        }
    }

    /// Checks that no known record above the log start offset is a better result.
    fn judge_lookup(&mut self, index: i32, lookup: &Lookup) -> Checked {
        let log = self.log(index);
        let later = log.entries.range(log.start..);
        let records: Vec<_> = later.filter_map(|(&at, it)| Some((at, (*it)?))).collect();
        for (offset, number) in records.into_iter().take_while(|it| it.0 < lookup.end) {
            let own = self.written[number].timestamp;
            let is_wrong = match (lookup.timestamp, lookup.found) {
                (least, Some((at, time))) if at == offset => time != own || Some(own) < least,
                (Some(least), found) => own >= least && found.is_none_or(|it| offset < it.0),
                (None, found) => found.map_or(!lookup.is_busy, |it| own > it.1),
            };
            if is_wrong {
                let what = format!("{lookup:?}, but offset {offset} has timestamp {own}");
                return fail(LOOKUPS, what);
            }
        }
        Ok(())
    }
}

/// Decodes batches. A `read_committed` consumer has a filter.
pub(super) fn decode(
    bytes: &[u8],
    mut filter: Option<AbortedFilter>,
) -> Result<Vec<Found>, String> {
    let mut found = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        check_stored(batch).map_err(|error| error.to_string())?;
        let (header, is_visible) = (batch.header(), filter.as_mut().map(|it| it.admits(&batch)));
        let body = decompress(&batch, DECOMPRESSED_SIZE_MAX).map_err(|error| error.to_string())?;
        for record in Records::new(header, &body) {
            let record = record.map_err(|error| error.to_string())?;
            let number = record.value.and_then(|it| it.first_chunk().copied());
            let is_marker = header.attributes().is_control();
            found.push(Found {
                offset: record.offset.get(),
                content: number.filter(|_| !is_marker).map(usize::from_be_bytes),
                is_visible,
            });
        }
    }
    Ok(found)
}
