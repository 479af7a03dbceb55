//! Tracks the outcomes of produced records and their input line numbers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use client::BrokerError;
use client::producer::Outcome;
use types::ErrorCode;

use crate::output::counted;

/// The records written to one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) records: u64,
    /// The offset of the first record, if the broker reported it.
    pub(super) first: Option<i64>,
    /// The offset of the last record, if the broker reported it.
    pub(super) last: Option<i64>,
}

/// A record that was not written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rejected {
    /// The 0-based index of the record.
    pub(super) record: u64,
    pub(super) refusal: BrokerError,
    /// Whether the record may have been written all the same.
    pub(super) is_ambiguous: bool,
}

/// The outcomes received so far.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) partitions: BTreeMap<i32, Span>,
    pub(super) records: u64,
    /// The number of records that have succeeded or failed.
    pub(super) settled: u64,
    /// The number of failed records that may have been written all the same.
    ambiguous: u64,
    /// The failed record with the lowest index.
    pub(super) rejected: Option<Rejected>,
    /// The same among those whose error is not retriable. Such an error can end the retries of
    /// earlier records in other partitions.
    fatal: Option<Rejected>,
}

impl Written {
    /// Returns the number of records that were either certainly written or certainly not.
    pub(super) fn certain(&self) -> u64 {
        self.settled - self.ambiguous
    }

    /// Returns the first failed record, and a later one whose error may have caused that failure.
    pub(super) fn failures(&self) -> impl Iterator<Item = &Rejected> {
        let cause = self.fatal.iter().filter(|_| self.fatal != self.rejected);
        self.rejected.iter().chain(cause)
    }

    pub(super) fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Delivered {
                partition,
                base_offset,
                records,
                ..
            } => {
                let count = u64::try_from(records.len()).unwrap_or(u64::MAX);
                let span = self.partitions.entry(partition).or_default();
                span.records += count;
                let last =
                    base_offset.and_then(|base| base.checked_add_unsigned(count.saturating_sub(1)));
                span.first = span.first.into_iter().chain(base_offset).min();
                span.last = span.last.max(last);
                self.records += count;
                self.settled += count;
            }
            Outcome::Failed {
                refusal,
                is_ambiguous,
                records,
                ..
            } => {
                let count = u64::try_from(records.len()).unwrap_or(u64::MAX);
                self.settled += count;
                if is_ambiguous {
                    self.ambiguous += count;
                }
                let Some(record) = records.first().map(|first| first.0) else {
                    return;
                };
                let failure = Rejected {
                    record,
                    refusal,
                    is_ambiguous,
                };
                // A gap in the sequence numbers is the result of another batch's failure.
                let is_gap = failure.refusal.known() == Some(ErrorCode::OutOfOrderSequenceNumber);
                if !failure.refusal.is_retriable() && !is_gap {
                    keep_first(&mut self.fatal, failure.clone());
                }
                keep_first(&mut self.rejected, failure);
            }
        }
    }
}

fn keep_first(first: &mut Option<Rejected>, failure: Rejected) {
    if first.as_ref().is_none_or(|it| failure.record < it.record) {
        *first = Some(failure);
    }
}

/// The maximum number of remembered runs of blank lines. Except in unusual files, this covers all
/// records in flight.
const GAPS_MAX: usize = 65_536;

/// Maps record indexes to line numbers, allowing for skipped blank lines.
#[derive(Debug, Default)]
pub(super) struct LineNumbers {
    /// For each run of skipped lines, the index of the next record and the total number of lines
    /// skipped so far.
    gaps: VecDeque<(u64, u64)>,
}

impl LineNumbers {
    /// Records that a line was skipped before the record with this index.
    pub(super) fn skip(&mut self, record: u64) {
        let skipped = self.gaps.back().map_or(0, |&(_, skipped)| skipped) + 1;
        match self.gaps.back_mut() {
            Some(last) if last.0 == record => last.1 = skipped,
            _ => self.gaps.push_back((record, skipped)),
        }
        if self.gaps.len() > GAPS_MAX {
            self.gaps.pop_front();
        }
    }

    /// Returns the 1-based line number for a 0-based record index.
    pub(super) fn of(&self, record: u64) -> u64 {
        let before = self.gaps.partition_point(|&(next, _)| next <= record);
        let last = before.checked_sub(1).and_then(|last| self.gaps.get(last));
        record + 1 + last.map_or(0, |&(_, skipped)| skipped)
    }
}

/// Record counts that are shared with the signal thread.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The counts of a transaction mean nothing until it is committed.
    is_uncommitted: AtomicBool,
    is_committing: AtomicBool,
    pushed: AtomicU64,
    written: AtomicU64,
    certain: AtomicU64,
}

impl Tally {
    pub(super) fn new(is_transactional: bool) -> Self {
        Self {
            is_uncommitted: is_transactional.into(),
            ..Self::default()
        }
    }

    pub(super) fn set_committing(&self) {
        self.is_committing.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_committed(&self) {
        self.is_uncommitted.store(false, Ordering::Relaxed);
    }

    pub(super) fn set_pushed(&self, pushed: u64) {
        self.pushed.store(pushed, Ordering::Relaxed);
    }

    pub(super) fn set_outcomes(&self, written: &Written) {
        self.written.store(written.records, Ordering::Relaxed);
        self.certain.store(written.certain(), Ordering::Relaxed);
    }
}

/// The message for an interrupted command.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_uncommitted.load(Ordering::Relaxed) {
            return f.write_str(if self.is_committing.load(Ordering::Relaxed) {
                "interrupted; the commit was not confirmed"
            } else {
                "interrupted; the transaction was not committed"
            });
        }
        let [pushed, written, certain] =
            [&self.pushed, &self.written, &self.certain].map(|it| it.load(Ordering::Relaxed));
        write!(
            f,
            "interrupted; {}",
            Summary {
                pushed,
                written,
                certain
            }
        )
    }
}

/// Formats the number of records written and the number whose fate is unknown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) pushed: u64,
    pub(super) written: u64,
    pub(super) certain: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} written", counted(self.written, "record"))?;
        match self.pushed.saturating_sub(self.certain) {
            0 => Ok(()),
            unknown => write!(f, ", {unknown} more may have been written"),
        }
    }
}

#[cfg(test)]
mod tests {

    use client::producer::RecordNumber;

    use super::*;

    fn numbers(range: std::ops::Range<u64>) -> Vec<RecordNumber> {
        range.map(RecordNumber).collect()
    }

    fn delivered(base_offset: Option<i64>, range: std::ops::Range<u64>) -> Outcome {
        Outcome::Delivered {
            topic: "t".into(),
            partition: 1,
            base_offset,
            records: numbers(range),
        }
    }

    fn failed(code: i16, range: std::ops::Range<u64>) -> Outcome {
        Outcome::Failed {
            topic: "t".into(),
            partition: 1,
            refusal: BrokerError {
                code,
                message: None,
            },
            is_ambiguous: code == 7,
            records: numbers(range),
        }
    }

    #[test]
    fn delivered_records_update_the_count_and_offset_range() {
        let mut written = Written::default();
        written.count(delivered(Some(10), 0..5));
        written.count(delivered(None, 5..6));
        written.count(delivered(Some(16), 6..8));
        let span = Span {
            records: 8,
            first: Some(10),
            last: Some(17),
        };
        assert_eq!(written.partitions, BTreeMap::from([(1, span)]));
        assert_eq!((written.records, written.settled), (8, 8));
    }

    #[test]
    fn the_failure_with_the_lowest_index_is_kept() {
        let mut written = Written::default();
        written.count(failed(10, 7..8));
        written.count(failed(7, 3..6));
        written.count(failed(5, 8..9));
        let rejected = written.rejected.expect("some records failed");
        assert_eq!((rejected.record, rejected.refusal.code), (3, 7));
        assert!(rejected.is_ambiguous);
        assert_eq!((written.records, written.settled), (0, 5));
    }

    #[test]
    fn a_later_fatal_error_is_reported_once_beside_the_first_failure() {
        let failures = |written: &Written| -> Vec<_> {
            let codes = written.failures().map(|it| (it.record, it.refusal.code));
            codes.collect()
        };
        let mut written = Written::default();
        written.count(failed(10, 7..8));
        written.count(failed(10, 9..10));
        assert_eq!(failures(&written), [(7, 10)]);
        written.count(failed(7, 3..6));
        written.count(failed(45, 6..7));
        assert_eq!(failures(&written), [(3, 7), (7, 10)]);
    }

    #[test]
    fn line_numbers_include_blank_lines() {
        let mut lines = LineNumbers::default();
        assert_eq!(lines.of(0), 1);
        // The input lines are "", "a", "b", "", "", "c".
        for record in [0, 2, 2] {
            lines.skip(record);
        }
        assert_eq!([0, 1, 2].map(|record| lines.of(record)), [2, 3, 6]);
    }

    #[test]
    fn the_summary_counts_pending_records_and_ambiguous_failures() {
        let (tally, mut written) = (Tally::new(false), Written::default());
        written.count(delivered(Some(0), 0..1));
        written.count(failed(10, 1..2));
        tally.set_pushed(2);
        tally.set_outcomes(&written);
        assert_eq!(tally.to_string(), "interrupted; 1 record written");
        written.count(failed(7, 2..4));
        tally.set_pushed(5);
        tally.set_outcomes(&written);
        let message = "interrupted; 1 record written, 3 more may have been written";
        assert_eq!(tally.to_string(), message);
    }

    #[test]
    fn a_transaction_reports_no_record_as_written_before_its_commit() {
        let (tally, mut written) = (Tally::new(true), Written::default());
        written.count(delivered(Some(0), 0..1));
        tally.set_pushed(1);
        tally.set_outcomes(&written);
        let message = "interrupted; the transaction was not committed";
        assert_eq!(tally.to_string(), message);
        tally.set_committing();
        let message = "interrupted; the commit was not confirmed";
        assert_eq!(tally.to_string(), message);
        tally.set_committed();
        assert_eq!(tally.to_string(), "interrupted; 1 record written");
    }
}
