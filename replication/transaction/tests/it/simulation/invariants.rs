//! What the clients were told, and the checks of the logs against it.

use std::collections::{BTreeMap, BTreeSet};

use transaction::{Producer, TransactionalId};
use types::{EpochOffset, Marker};

use super::network::Attempt;

pub(super) type Violation = String;

/// One transaction as its client knows it.
#[derive(Debug, Default)]
pub(super) struct Outline {
    pub(super) partitions: Vec<usize>,
    /// The partition and sequence of each batch that was sent.
    pub(super) batches: BTreeSet<(usize, u32)>,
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
    /// The InitProducerId of each ID that has reached a coordinator last.
    pub(super) last_init: BTreeMap<TransactionalId, Attempt>,
    /// The producers whose transaction an operator has tried to abort.
    pub(super) aborted: BTreeSet<Producer>,
    /// The markers that have reached a partition, by their decision.
    marked: BTreeSet<(Option<EpochOffset>, usize)>,
    /// The last time at which a marker with this epoch first reached a partition.
    last_marked_ms: BTreeMap<Producer, u64>,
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

    pub(super) fn marker_arrived(&mut self, marker: &Marker, partition: usize, now_ms: u64) {
        if self.marked.insert((marker.decision, partition)) {
            let producer = Producer::new(marker.producer.0, marker.epoch.0);
            self.last_marked_ms.insert(producer, now_ms);
        }
    }

    /// Returns a time before which the producer's current transaction cannot have begun.
    pub(super) fn unblocked_ms(&self, producer: Producer) -> u64 {
        self.last_marked_ms.get(&producer).copied().unwrap_or(0)
    }

    /// Checks the transactions that are visible in each partition, and counts the committed ones.
    pub(super) fn check(&self, visible: &[BTreeSet<(usize, u32)>]) -> Result<usize, Violation> {
        let mut committed = 0;
        for (number, outline) in self.transactions.iter().enumerate() {
            let seen = (outline.batches.iter())
                .filter(|(partition, _)| Some(*partition) != outline.abandoned)
                .filter(|&&(partition, sequence)| visible[partition].contains(&(number, sequence)))
                .count();
            let is_whole = seen > 0 && seen == outline.batches.len();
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
