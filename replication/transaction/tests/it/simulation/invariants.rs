//! What the clients were told, and the checks of the logs against it.

use std::collections::{BTreeMap, BTreeSet};

use transaction::Producer;

pub(super) type Violation = String;

/// One transaction as its client knows it.
#[derive(Debug, Default)]
pub(super) struct Outline {
    pub(super) partitions: Vec<usize>,
    pub(super) is_commit_sent: bool,
    pub(super) is_commit_acknowledged: bool,
    /// A partition whose batch was still in flight at an abort that kept the epoch. The protocol
    /// cannot keep that batch out of the next transaction.
    pub(super) abandoned: Option<usize>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) transactions: Vec<Outline>,
    /// The client that was given each producer ID and epoch.
    owners: BTreeMap<Producer, usize>,
}

impl History {
    pub(super) fn granted(&mut self, client: usize, producer: Producer) -> Result<(), Violation> {
        if producer.epoch.0 == i16::MAX {
            return Err(format!("a client was given {producer:?}"));
        }
        if *self.owners.entry(producer).or_insert(client) != client {
            return Err(format!("two clients were given {producer:?}"));
        }
        Ok(())
    }

    /// Checks the transactions that are visible in each partition, and counts the committed ones.
    pub(super) fn check(&self, visible: &[BTreeSet<usize>]) -> Result<usize, Violation> {
        let mut committed = 0;
        for (number, outline) in self.transactions.iter().enumerate() {
            let partitions = outline.partitions.iter().copied();
            let partitions = partitions.filter(|&it| Some(it) != outline.abandoned);
            let seen = partitions
                .filter(|&it| visible[it].contains(&number))
                .count();
            let is_whole = seen == outline.partitions.len();
            let problem = if seen > 0 && !outline.is_commit_sent {
                "is visible without a commit"
            } else if seen > 0 && !is_whole {
                "is partly visible"
            } else if outline.is_commit_acknowledged && !is_whole {
                "is lost after its commit was acknowledged"
            } else {
                committed += usize::from(is_whole);
                continue;
            };
            return Err(format!("transaction {number} {problem}: {outline:?}"));
        }
        Ok(committed)
    }
}
