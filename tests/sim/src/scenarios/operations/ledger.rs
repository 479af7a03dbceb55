//! The model of one partition: the records that were sent and committed, and which of them may have
//! been deleted.
//!
//! A partition has one producer with one batch in flight, so records are appended in the order in
//! which they were sent. A key is never reused after its tombstone, which makes every record
//! unique.

use std::collections::BTreeMap;

use super::plan::{Cleanup, RETENTION_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) key: u32,
    /// `None` is a tombstone.
    pub(super) value: Option<u32>,
}

/// The part of a log that one fetch returned.
#[derive(Clone, Debug, Default)]
pub(super) struct Read {
    pub(super) log_start: i64,
    pub(super) high_watermark: i64,
    /// The response covers the offsets `from..until`.
    pub(super) from: i64,
    pub(super) until: i64,
    pub(super) records: Vec<(i64, Record)>,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    timestamp_ms: i64,
    /// The offset at which the record was first committed.
    offset: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Ledger {
    cleanup: Cleanup,
    sent: BTreeMap<Record, Sent>,
    /// The last value that was sent for each key.
    latest: BTreeMap<u32, Option<u32>>,
    /// Records that were acknowledged or read.
    committed: BTreeMap<i64, Record>,
    /// The highest offset in any DeleteRecords request.
    deletion_requested: i64,
    /// The highest offset in any successful DeleteRecords request.
    deletion_acknowledged: i64,
}

impl Ledger {
    pub(super) fn new(cleanup: Cleanup) -> Self {
        Self {
            cleanup,
            sent: BTreeMap::new(),
            latest: BTreeMap::new(),
            committed: BTreeMap::new(),
            deletion_requested: 0,
            deletion_acknowledged: 0,
        }
    }

    /// Returns the offset after the last committed record.
    pub(super) fn end(&self) -> i64 {
        self.committed
            .last_key_value()
            .map_or(0, |(last, _)| last + 1)
    }

    pub(super) fn send(&mut self, record: Record, timestamp_ms: i64) {
        let offset = None;
        self.sent.insert(
            record,
            Sent {
                timestamp_ms,
                offset,
            },
        );
        self.latest.insert(record.key, record.value);
    }

    pub(super) fn request_deletion(&mut self, below: i64) {
        self.deletion_requested = self.deletion_requested.max(below);
    }

    pub(super) fn acknowledge_deletion(&mut self, below: i64) {
        self.deletion_acknowledged = self.deletion_acknowledged.max(below);
    }

    /// Returns the offset below which DeleteRecords has deleted everything.
    pub(super) fn deleted_below(&self) -> i64 {
        self.deletion_acknowledged
    }

    /// Returns whether a replica may have deleted the batches that hold the producer's state.
    pub(super) fn may_forget_producer(&self) -> bool {
        self.cleanup != Cleanup::Manual || self.deletion_requested > 0
    }

    /// Checks and stores a record that was acknowledged or read.
    pub(super) fn commit(
        &mut self,
        offset: i64,
        record: Record,
        now_ms: i64,
    ) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&record) else {
            return Err(format!(
                "offset {offset} has {record:?}, which was never sent"
            ));
        };
        let first = *sent.offset.get_or_insert(offset);
        let known = *self.committed.entry(offset).or_insert(record);
        if known != record {
            return Err(format!(
                "offset {offset} was committed with {known:?}, and now has {record:?}"
            ));
        }
        // A replica that never had the first copy cannot recognize the retry.
        if first != offset && !self.may_be_gone(first.min(offset), record, now_ms) {
            return Err(format!("{record:?} is at offsets {first} and {offset}"));
        }
        Ok(())
    }

    /// Checks that a read omits only committed records that may have been deleted.
    pub(super) fn read(&mut self, read: &Read, now_ms: i64) -> Result<(), String> {
        for &(offset, record) in &read.records {
            self.commit(offset, record, now_ms)?;
        }
        let deleted = self.committed.range(..read.log_start);
        let covered = self.committed.range(read.from..read.until.max(read.from));
        let is_returned =
            |offset: &i64| read.records.binary_search_by_key(offset, |it| it.0).is_ok();
        let mut absent = deleted.chain(covered.filter(|(offset, _)| !is_returned(offset)));
        match absent.find(|(offset, record)| !self.may_be_gone(**offset, **record, now_ms)) {
            Some((offset, record)) => Err(format!(
                "offset {offset} with {record:?} is lost; the log starts at {}",
                read.log_start
            )),
            None => Ok(()),
        }
    }

    /// Checks a whole replica, after every record that was sent has been acknowledged.
    pub(super) fn audit(&mut self, whole: &Read, now_ms: i64) -> Result<(), String> {
        self.read(whole, now_ms)?;
        let (start, end) = (whole.log_start, whole.high_watermark);
        if end < self.end() {
            return Err(format!(
                "the log ends at {end}, but {} was committed",
                self.end()
            ));
        }
        if start < self.deletion_acknowledged {
            let deleted = self.deletion_acknowledged;
            return Err(format!(
                "the log starts at {start} after a deletion below {deleted}"
            ));
        }
        let records = whole.records.iter().map(|(_, it)| (it.key, it.value));
        let last_values: BTreeMap<u32, Option<u32>> = records.collect();
        match last_values
            .iter()
            .find(|(key, value)| self.latest[key] != **value)
        {
            Some((key, value)) => Err(format!(
                "key {key} has the value {value:?}, and its last one is {:?}",
                self.latest[key]
            )),
            None => Ok(()),
        }
    }

    fn may_be_gone(&self, offset: i64, record: Record, now_ms: i64) -> bool {
        offset < self.deletion_requested
            || match self.cleanup {
                Cleanup::Manual => false,
                Cleanup::Retention => self.sent[&record].timestamp_ms + RETENTION_MS <= now_ms,
                Cleanup::Compaction => {
                    record.value.is_none() || self.latest[&record.key] != record.value
                }
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Record = Record {
        key: 1,
        value: Some(0),
    };
    const B: Record = Record {
        key: 2,
        value: Some(1),
    };
    const A_DELETED: Record = Record {
        key: 1,
        value: None,
    };
    const LOG: [(i64, Record); 3] = [(0, A), (1, B), (2, A_DELETED)];

    fn ledger(cleanup: Cleanup) -> Ledger {
        let mut ledger = Ledger::new(cleanup);
        for (offset, record) in LOG {
            ledger.send(record, 0);
            ledger.commit(offset, record, 0).unwrap();
        }
        ledger
    }

    fn replica(log_start: i64, records: &[(i64, Record)]) -> Read {
        Read {
            log_start,
            high_watermark: 3,
            from: log_start,
            until: 3,
            records: records.to_vec(),
        }
    }

    #[test]
    fn lost_replaced_duplicate_and_invented_records_are_found() {
        let mut ledger = ledger(Cleanup::Manual);
        assert_eq!(ledger.audit(&replica(0, &LOG), 0), Ok(()));
        let lost = ledger.read(&replica(0, &[LOG[0], LOG[2]]), 0);
        assert!(lost.unwrap_err().starts_with("offset 1 "));
        assert!(ledger.commit(1, A, 0).unwrap_err().contains("now has"));
        assert!(
            ledger
                .commit(3, B, 0)
                .unwrap_err()
                .contains("offsets 1 and 3")
        );
        let invented = Record {
            key: 9,
            value: None,
        };
        assert!(
            ledger
                .commit(4, invented, 0)
                .unwrap_err()
                .contains("never sent")
        );
    }

    #[test]
    fn a_log_starts_neither_after_the_requested_offset_nor_before_the_acknowledged_one() {
        let mut ledger = ledger(Cleanup::Manual);
        assert!(ledger.audit(&replica(1, &LOG[1..]), 0).is_err());
        ledger.request_deletion(1);
        assert_eq!(ledger.audit(&replica(1, &LOG[1..]), 0), Ok(()));
        assert_eq!(ledger.audit(&replica(0, &LOG), 0), Ok(()));
        ledger.acknowledge_deletion(1);
        assert!(ledger.audit(&replica(0, &LOG), 0).is_err());
    }

    #[test]
    fn retention_removes_only_expired_records() {
        let mut ledger = ledger(Cleanup::Retention);
        assert!(ledger.audit(&replica(3, &[]), RETENTION_MS - 1).is_err());
        assert_eq!(ledger.audit(&replica(3, &[]), RETENTION_MS), Ok(()));
    }

    #[test]
    fn compaction_keeps_last_values_and_a_deleted_key_stays_deleted() {
        let mut ledger = ledger(Cleanup::Compaction);
        assert_eq!(ledger.audit(&replica(0, &[LOG[1]]), 0), Ok(()));
        assert!(ledger.audit(&replica(0, &[LOG[2]]), 0).is_err());
        let returned = ledger.audit(&replica(0, &LOG[..2]), 0);
        assert_eq!(
            returned.unwrap_err(),
            "key 1 has the value Some(0), and its last one is None"
        );
    }
}
