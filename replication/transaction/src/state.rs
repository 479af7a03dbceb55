//! The persistent state of a transactional ID. The ID's last record holds all of it.

use std::time::Duration;

use types::{EpochOffset, Marker, ProducerEpoch, TimestampMs, TransactionResult};

use crate::identity::{Partitions, Producer, Protocol};

/// The state of a transactional ID.
///
/// Invariant: `decision` is set in the phases `Prepare` and `Complete`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer ID and epoch that requests must have.
    pub producer: Producer,
    /// What `producer` replaced, as long as the client may not have learned of that (KIP-360).
    pub replaced: Option<Producer>,
    /// Whether an instance has ever got a new producer ID before its epochs were used up. Any other
    /// producer ID is then taken for that of a fenced instance.
    pub is_renewed: bool,
    pub timeout: Duration,
    pub phase: Phase,
    /// `V2` if a version 2 request was part of the current transaction.
    pub protocol: Protocol,
    /// The partitions of an ongoing transaction.
    pub partitions: Partitions,
    /// How the transaction ends. In the phases `Empty` and `Ongoing`, only earlier releases wrote
    /// one: that of the previous transaction, which the record *carries*.
    pub decision: Option<Decision>,
    pub started: Option<TimestampMs>,
    pub updated: TimestampMs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The producer is initialized and has not started a transaction.
    Empty,
    Ongoing,
    /// The result is decided, and markers may be missing.
    Prepare,
    /// All markers are committed.
    Complete,
}

/// How a transaction ends. It never changes once its record is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub result: TransactionResult,
    pub by: Decider,
    /// The producer ID and epoch under which the transaction ran.
    pub producer: Producer,
    pub marker_epoch: ProducerEpoch,
    /// The partitions that get a marker. The list is dropped once they all have it.
    pub partitions: Partitions,
    /// The location of the Prepare record.
    pub at: EpochOffset,
    /// Whether all markers were committed when this record was written.
    pub is_complete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decider {
    /// A version 1 EndTxn, which keeps the epoch.
    V1,
    /// A version 1 EndTxn for a transaction with version 2 writes.
    V1AfterV2Writes,
    /// A version 2 EndTxn.
    V2,
    /// A timeout, InitProducerId or an operator.
    Coordinator,
}

impl Decision {
    pub fn marker(&self) -> Marker {
        Marker {
            producer: self.producer.id,
            epoch: self.marker_epoch,
            result: self.result,
            decision: Some(self.at),
        }
    }
}

impl Transaction {
    pub fn state(&self) -> TransactionState {
        self.state_in(self.phase)
    }

    pub(crate) fn state_in(&self, phase: Phase) -> TransactionState {
        let result = self.decision.as_ref().map(|decision| decision.result);
        match (phase, result == Some(TransactionResult::Commit)) {
            (Phase::Empty, _) => TransactionState::Empty,
            (Phase::Ongoing, _) => TransactionState::Ongoing,
            (Phase::Prepare, true) => TransactionState::PrepareCommit,
            (Phase::Prepare, false) => TransactionState::PrepareAbort,
            (Phase::Complete, true) => TransactionState::CompleteCommit,
            (Phase::Complete, false) => TransactionState::CompleteAbort,
        }
    }

    /// Drops what a replayed record keeps of a completed transaction.
    pub(crate) fn drop_completed(&mut self) {
        let Some(decision) = &mut self.decision else {
            return;
        };
        match self.phase {
            Phase::Empty => self.decision = None,
            Phase::Ongoing => {
                // The writer of a carried decision added its partitions without another record.
                self.partitions.extend(decision.partitions.iter().cloned());
                self.decision.take_if(|it| it.is_complete);
            }
            Phase::Prepare => {}
            Phase::Complete => decision.partitions = Partitions::new(),
        }
    }

    /// Returns the marker of the decision.
    pub(crate) fn marker(&self) -> Option<Marker> {
        let decision = self.decision.as_ref()?;
        let mut marker = decision.marker();
        if self.phase == Phase::Ongoing {
            // A carried marker may be a repeat. With the epoch of its own batches, it cannot end a
            // transaction of the next epoch.
            marker.epoch = decision.producer.epoch;
        }
        Some(marker)
    }

    /// Returns the decision if no transaction or initialization has followed it.
    pub(crate) fn current_decision(&self) -> Option<&Decision> {
        let is_decided = matches!(self.phase, Phase::Prepare | Phase::Complete);
        self.decision.as_ref().filter(|_| is_decided)
    }
}

/// The states that Kafka's admin APIs show, numbered as in its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionState {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }
}
