//! The history of the copiers' transactions, against which the consumed records are checked.

use std::collections::{BTreeMap, BTreeSet};

/// The topic that keeps every record. It has two partitions.
pub(super) const PLAIN: &str = "copies";

/// The compacted topic, in which an input supersedes earlier ones. It has one partition.
pub(super) const COMPACTED: &str = "latest-copies";

pub(super) type Partition = (&'static str, i32);

/// The partitions that every transaction writes to.
pub(super) const PARTITIONS: [Partition; 3] = [(PLAIN, 0), (PLAIN, 1), (COMPACTED, 0)];

/// The number of keys of each copier.
const KEYS: u32 = 3;

/// The content of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) copier: u32,
    pub(super) input: u32,
    pub(super) transaction: u32,
}

impl Copied {
    pub(super) fn key(self) -> u32 {
        self.copier * KEYS + self.input % KEYS
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [self.copier, self.input, self.transaction]
            .map(u32::to_be_bytes)
            .concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let ([copier, input, transaction], []) = bytes.as_chunks() else {
            return None;
        };
        let [copier, input, transaction] =
            [copier, input, transaction].map(|it| u32::from_be_bytes(*it));
        Some(Self {
            copier,
            input,
            transaction,
        })
    }
}

/// How far a copier has got with a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// No commit was requested, so the transaction is open or aborted.
    Begun,
    CommitSent,
    CommitAcknowledged,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    stages: Vec<Stage>,
    /// The transactions of which a reader has seen a record.
    seen: BTreeSet<u32>,
}

impl Ledger {
    /// Returns the number of a new transaction.
    pub(super) fn begin(&mut self) -> u32 {
        self.stages.push(Stage::Begun);
        u32::try_from(self.stages.len() - 1).expect("a run has few transactions")
    }

    pub(super) fn reach(&mut self, transaction: u32, stage: Stage) {
        self.stages[transaction as usize] = stage;
    }

    pub(super) fn acknowledged(&self) -> impl Iterator<Item = u32> {
        let numbered = (0..).zip(&self.stages);
        numbered
            .filter(|it| *it.1 == Stage::CommitAcknowledged)
            .map(|it| it.0)
    }

    pub(super) fn begun(&self) -> usize {
        self.stages.len()
    }

    /// Checks a record that a `read_committed` reader got.
    pub(super) fn see(&mut self, copy: Copied) -> Result<(), String> {
        self.seen.insert(copy.transaction);
        match self.stages.get(copy.transaction as usize) {
            Some(Stage::CommitSent | Stage::CommitAcknowledged) => Ok(()),
            Some(Stage::Begun) | None => Err(format!("{copy:?} is visible, but was not committed")),
        }
    }

    /// Checks the final content of [`PARTITIONS`] and the committed position of each copier.
    pub(super) fn check(
        &self,
        [first, second, compacted]: &[Vec<Copied>; 3],
        positions: &[u32],
    ) -> Result<(), String> {
        for (copier, &position) in (0..).zip(positions) {
            let of = |all: &[Copied]| -> Vec<Copied> {
                all.iter()
                    .filter(|it| it.copier == copier)
                    .copied()
                    .collect()
            };
            let (first, second) = (of(first), of(second));
            if first != second {
                return Err(format!("the partitions differ: {first:?} and {second:?}"));
            }
            if !first.iter().map(|it| it.input).eq(0..position) {
                return Err(format!(
                    "copier {copier} is at {position}, but has copied {first:?}"
                ));
            }
        }
        let latest = |all: &[Copied]| -> BTreeMap<u32, Copied> {
            all.iter().map(|&it| (it.key(), it)).collect()
        };
        let (got, want) = (latest(compacted), latest(first));
        if got != want {
            return Err(format!(
                "the compacted topic has {got:?} instead of {want:?}"
            ));
        }
        let visible: BTreeSet<u32> = first.iter().map(|it| it.transaction).collect();
        let mut required = self.acknowledged().chain(self.seen.iter().copied());
        match required.find(|it| !visible.contains(it)) {
            Some(lost) => Err(format!(
                "transaction {lost} was acknowledged or read, but is not visible"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_repeated_aborted_and_lost_transactions_are_reported() {
        let mut ledger = Ledger::default();
        let [committed, unknown, aborted] = [(); 3].map(|()| ledger.begin());
        ledger.reach(committed, Stage::CommitAcknowledged);
        ledger.reach(unknown, Stage::CommitSent);
        let copy = |input, transaction| Copied {
            copier: 0,
            input,
            transaction,
        };
        let (one, both) = (
            vec![copy(0, committed)],
            vec![copy(0, committed), copy(1, unknown)],
        );
        let everywhere = |all: &Vec<Copied>| [(); 3].map(|()| all.clone());
        assert_eq!(ledger.check(&everywhere(&one), &[1]), Ok(()));
        assert_eq!(ledger.check(&everywhere(&both), &[2]), Ok(()));
        assert!(ledger.check(&everywhere(&both), &[1]).is_err());
        assert!(
            ledger
                .check(&[both.clone(), one.clone(), both.clone()], &[2])
                .is_err()
        );
        assert!(ledger.check(&[both.clone(), both, one], &[2]).is_err());
        assert!(
            ledger
                .check(
                    &everywhere(&vec![copy(0, committed), copy(0, unknown)]),
                    &[1]
                )
                .is_err()
        );
        assert!(ledger.check(&everywhere(&Vec::new()), &[0]).is_err());
        assert!(ledger.see(copy(1, aborted)).is_err());
    }
}
