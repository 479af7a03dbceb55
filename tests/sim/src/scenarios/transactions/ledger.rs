//! The history of all transactions, against which the consumed records are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::Monotonic;

use super::topics::{COMPACTED, Partition, RECREATED};

/// A sequence of inputs, which are the numbers from 0 on. Its position is an offset of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) group: u32,
    pub(crate) partition: Partition,
}

/// The number of a record, which is also its value. Each record has a batch of its own.
pub(crate) type RecordNumber = usize;

/// How far a producer has got with a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No commit was requested, so the transaction is open or aborted.
    #[default]
    Begun,
    CommitSent,
    CommitAcknowledged,
}

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) stage: Stage,
    /// The inputs that it consumes, if it commits a position.
    pub(crate) inputs: Option<(Source, Range<u32>)>,
    /// The time of its first acknowledged batch, by which its timeout has started.
    pub(crate) opened: Option<Monotonic>,
    /// Whether it may have to wait for the unreplicated partition.
    pub(crate) needs_unreplicated: bool,
    /// Whether `read_committed` shows its records, with the record that first revealed this.
    outcome: Option<(bool, RecordNumber)>,
}

#[derive(Debug)]
pub(crate) struct Record {
    transaction: usize,
    partition: Partition,
    pub(crate) key: u8,
    /// The offset at which it was acknowledged or read.
    offset: Option<i64>,
    /// Whether a retry may be stored again, because the first copy may have been deleted.
    pub(crate) may_repeat: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) transactions: Vec<Transaction>,
    pub(crate) records: Vec<Record>,
    by_offset: BTreeMap<(Partition, i64), RecordNumber>,
    pub(crate) acknowledged_batches: u64,
    pub(crate) reads: u64,
    /// The highest offset below which a DeleteRecords request has asked to delete.
    pub(crate) deletions: BTreeMap<Partition, i64>,
}

impl Ledger {
    /// Returns the number of a new transaction.
    pub(crate) fn begin(&mut self) -> usize {
        self.transactions.push(Transaction::default());
        self.transactions.len() - 1
    }

    pub(crate) fn write(
        &mut self,
        transaction: usize,
        partition: Partition,
        key: u8,
    ) -> RecordNumber {
        self.records.push(Record {
            transaction,
            partition,
            key,
            offset: None,
            may_repeat: false,
        });
        self.records.len() - 1
    }

    /// Records the offset at which a record was acknowledged or read.
    pub(crate) fn locate(&mut self, number: RecordNumber, offset: i64) -> Result<(), String> {
        let record = &mut self.records[number];
        if record.offset.is_some_and(|it| it != offset) && !record.may_repeat {
            return Err(format!("{record:?} is stored again at {offset}"));
        }
        record.offset = record.offset.max(Some(offset));
        if record.partition.0 == RECREATED {
            return Ok(());
        }
        match self.by_offset.insert((record.partition, offset), number) {
            Some(other) if other != number => Err(format!("{record:?} replaces record {other}")),
            _ => Ok(()),
        }
    }

    /// Returns the first offset of the transaction that has a record at `offset`, or `offset` if no
    /// such record is known.
    pub(crate) fn start_of_transaction(&self, partition: Partition, offset: i64) -> i64 {
        let transaction_of = |number: &RecordNumber| self.records[*number].transaction;
        let wanted = self.by_offset.get(&(partition, offset)).map(transaction_of);
        let mut earlier = self
            .by_offset
            .range((partition, 0)..(partition, offset.max(0)));
        let first = earlier.find(|(_, number)| Some(transaction_of(number)) == wanted);
        first.map_or(offset, |(&(_, first), _)| first)
    }

    /// Checks a record that a `read_committed` fetch returned, as visible or as aborted.
    pub(crate) fn see(
        &mut self,
        number: RecordNumber,
        (partition, offset): (Partition, i64),
        is_visible: bool,
    ) -> Result<(), String> {
        self.reads += 1;
        let known = self.records.get(number);
        if known.is_none_or(|it| it.partition != partition) {
            return Err(format!("the record at {offset} was never written"));
        }
        self.locate(number, offset)?;
        let record = &self.records[number];
        let transaction = &mut self.transactions[record.transaction];
        if is_visible && transaction.stage == Stage::Begun {
            return Err(format!("{record:?} is visible, but was not committed"));
        }
        let (was_visible, first) = *transaction.outcome.get_or_insert((is_visible, number));
        if was_visible == is_visible {
            return Ok(());
        }
        let first = &self.records[first];
        let (shown, hidden) = if is_visible {
            (record, first)
        } else {
            (first, record)
        };
        Err(format!(
            "a transaction is torn: {shown:?} is visible, and {hidden:?} is aborted"
        ))
    }

    /// Returns the number of the transaction that has a record at this offset.
    pub(crate) fn transaction_at(&self, partition: Partition, offset: i64) -> Option<usize> {
        Some(self.records[*self.by_offset.get(&(partition, offset))?].transaction)
    }

    /// Returns whether `read_committed` has shown a record's transaction.
    pub(crate) fn is_visible(&self, number: RecordNumber) -> bool {
        self.transactions[self.records[number].transaction].is_visible()
    }

    pub(crate) fn sources(&self) -> BTreeSet<Source> {
        let inputs = self.transactions.iter().filter_map(|it| it.inputs.as_ref());
        inputs.map(|(source, _)| *source).collect()
    }

    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (usize, &Transaction)> {
        let numbered = self.transactions.iter().enumerate();
        numbered.filter(|(_, it)| it.stage == Stage::CommitAcknowledged)
    }

    /// Checks that every acknowledged commit took effect. This and the following checks need all
    /// partitions to have been read to their end.
    pub(crate) fn check_commits(&self) -> Result<(), String> {
        match self.acknowledged().find(|(_, it)| !it.is_visible()) {
            Some((lost, _)) => Err(format!(
                "transaction {lost} was acknowledged, but is not visible"
            )),
            None => Ok(()),
        }
    }

    /// Checks the visible records of one replica from `log_start` on.
    pub(crate) fn check_replica(
        &self,
        partition: Partition,
        log_start: i64,
        visible: &BTreeSet<RecordNumber>,
    ) -> Result<(), String> {
        let committed = self.records.iter().enumerate().filter(|(_, it)| {
            it.partition == partition && self.transactions[it.transaction].is_visible()
        });
        let committed: Vec<_> = committed.collect();
        let mut previous = BTreeMap::new();
        for &(number, record) in &committed {
            let supersedes = |it: &Record| it.key == record.key && it.offset > record.offset;
            let may_be_gone = record.offset < Some(log_start)
                || (partition.0 == COMPACTED && committed.iter().any(|it| supersedes(it.1)));
            if !visible.contains(&number) && !may_be_gone {
                return Err(format!("{record:?} is committed, but missing"));
            }
            if !record.may_repeat
                && previous.insert(record.transaction, record.offset) > Some(record.offset)
            {
                return Err(format!("{record:?} has overtaken an earlier record"));
            }
        }
        Ok(())
    }

    /// Checks that the committed transactions consumed each input below `position` once.
    pub(crate) fn check_position(&self, source: Source, position: u32) -> Result<(), String> {
        let committed = self.transactions.iter().filter(|it| it.is_visible());
        let consumed = committed.filter_map(|it| it.inputs.clone().filter(|it| it.0 == source));
        let inputs: Vec<u32> = consumed.flat_map(|(_, inputs)| inputs).collect();
        if inputs.iter().copied().eq(0..position) {
            return Ok(());
        }
        Err(format!(
            "{source:?} is at {position}, but {inputs:?} were copied"
        ))
    }
}

impl Transaction {
    fn is_visible(&self) -> bool {
        matches!(self.outcome, Some((true, _)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::topics::{PLAIN, PURGED};
    use super::*;

    const FIRST: Partition = (PLAIN, 0);
    const SOURCE: Source = Source {
        group: 0,
        partition: FIRST,
    };

    /// Adds a transaction with one record for each offset, and returns the records.
    fn transact<const N: usize>(
        ledger: &mut Ledger,
        stage: Stage,
        places: [(Partition, i64); N],
    ) -> [RecordNumber; N] {
        let transaction = ledger.begin();
        ledger.transactions[transaction].stage = stage;
        places.map(|(partition, offset)| {
            let number = ledger.write(transaction, partition, 0);
            ledger.locate(number, offset).unwrap();
            number
        })
    }

    #[test]
    fn a_later_batch_stands_for_the_start_of_its_transaction() {
        let mut ledger = Ledger::default();
        transact(&mut ledger, Stage::Begun, [(FIRST, 0), (FIRST, 2)]);
        transact(&mut ledger, Stage::Begun, [(FIRST, 1), (FIRST, 3)]);
        let starts = [0, 1, 2, 3, 4].map(|it| ledger.start_of_transaction(FIRST, it));
        assert_eq!(starts, [0, 1, 0, 1, 4]);
    }

    #[test]
    fn torn_aborted_invented_and_repeated_records_are_reported() {
        let mut ledger = Ledger::default();
        let places = [(FIRST, 0), ((PURGED, 0), 0)];
        let [kept, purged] = transact(&mut ledger, Stage::CommitSent, places);
        let [aborted] = transact(&mut ledger, Stage::Begun, [(FIRST, 2)]);
        assert_eq!(ledger.see(kept, places[0], true), Ok(()));
        assert!(
            ledger
                .see(purged, places[1], false)
                .unwrap_err()
                .contains("torn")
        );
        assert!(ledger.see(aborted, (FIRST, 2), true).is_err());
        assert_eq!(ledger.see(aborted, (FIRST, 2), false), Ok(()));
        assert!(ledger.see(9, (FIRST, 3), true).is_err());
        assert!(ledger.locate(purged, 2).is_err());
        ledger.records[purged].may_repeat = true;
        assert_eq!(ledger.locate(purged, 2), Ok(()));
        let other = ledger.write(0, FIRST, 0);
        assert!(ledger.locate(other, 0).is_err());
    }

    #[test]
    fn lost_commits_and_missing_or_reordered_records_are_reported() {
        let mut ledger = Ledger::default();
        let latest = (COMPACTED, 0);
        let places = [
            (FIRST, 0),
            (latest, 0),
            (latest, 1),
            ((PLAIN, 1), 5),
            ((PLAIN, 1), 4),
        ];
        let [plain, old, new, early, late] =
            transact(&mut ledger, Stage::CommitAcknowledged, places);
        assert!(ledger.check_commits().is_err());
        ledger.see(plain, places[0], true).unwrap();
        assert_eq!(ledger.check_commits(), Ok(()));
        assert!(ledger.check_replica(FIRST, 0, &[].into()).is_err());
        assert_eq!(ledger.check_replica(FIRST, 1, &[].into()), Ok(()));
        assert_eq!(ledger.check_replica(latest, 0, &[new].into()), Ok(()));
        assert!(ledger.check_replica(latest, 0, &[old].into()).is_err());
        assert!(
            ledger
                .check_replica((PLAIN, 1), 0, &[early, late].into())
                .is_err()
        );
    }

    #[test]
    fn an_input_that_is_skipped_or_copied_twice_is_reported() {
        let mut ledger = Ledger::default();
        let copy = |ledger: &mut Ledger, offset, inputs, is_visible| {
            let [record] = transact(ledger, Stage::CommitSent, [(FIRST, offset)]);
            ledger.transactions.last_mut().unwrap().inputs = Some((SOURCE, inputs));
            ledger.see(record, (FIRST, offset), is_visible).unwrap();
        };
        copy(&mut ledger, 0, 0..2, true);
        copy(&mut ledger, 2, 2..3, false);
        assert_eq!(ledger.check_position(SOURCE, 2), Ok(()));
        assert!(ledger.check_position(SOURCE, 3).is_err());
        copy(&mut ledger, 4, 1..3, true);
        assert!(ledger.check_position(SOURCE, 3).is_err());
    }
}
