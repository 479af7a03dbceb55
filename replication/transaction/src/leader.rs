//! Decides which transactional batches and markers the leader of a partition appends.
//!
//! A batch needs the coordinator's confirmation, so every open transaction eventually gets a
//! marker. Confirmations and markers both carry the location of a coordinator's record. Comparing
//! these exposes any that arrive late or twice.

use std::collections::BTreeMap;

use types::{EpochOffset, Marker, ProducerEpoch, ProducerId, TransactionResult};

use crate::identity::{Claim, Producer, Protocol};
use crate::mutants::{Mutant, is_on};
use crate::request::Confirmation;

/// The maximum number of confirmations per partition. A dropped one is requested again.
const CONFIRMATIONS_MAX: usize = 20_000;

/// What a partition's log knows of a producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerView {
    pub epoch: Option<ProducerEpoch>,
    /// The epoch of the transaction that has batches but no marker.
    pub open: Option<ProducerEpoch>,
    /// The latest decision among the producer's markers.
    pub last_decision: Option<EpochOffset>,
}

/// The result of offering a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Confirmed,
    /// The leader must append this marker and then offer the confirmation again.
    AppendFirst(Marker),
    /// The log has a later epoch of the producer.
    Fenced,
    /// The transaction has ended since it was confirmed.
    Stale,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    epoch: ProducerEpoch,
    protocol: Protocol,
    at: EpochOffset,
    /// The log's last decision at the time. If the log forgets it, the confirmation must be
    /// renewed.
    last_decision: Option<EpochOffset>,
}

/// The confirmations that a leader holds. They are dropped when its leadership ends.
#[derive(Debug, Default)]
pub struct Confirmations(BTreeMap<ProducerId, Held>);

impl Confirmations {
    /// Returns whether a batch may be appended. The append must follow without any other step.
    pub fn admits_batch(&self, producer: Producer, protocol: Protocol, log: ProducerView) -> bool {
        if protocol == Protocol::V1 && is_on(Mutant::BatchWithoutConfirmation) {
            return true;
        }
        self.0.get(&producer.id).is_some_and(|held| {
            held.epoch == producer.epoch
                && protocol <= held.protocol
                && held.last_decision == log.last_decision
        })
    }

    /// Offers the coordinator's confirmation. `log` describes the claim's producer.
    pub fn offer(
        &mut self,
        claim: &Claim,
        confirmation: Confirmation,
        log: ProducerView,
    ) -> Admission {
        if log.epoch.is_some_and(|epoch| epoch > claim.epoch) {
            return Admission::Fenced;
        }
        if log.last_decision > Some(confirmation.at) && !is_on(Mutant::StaleConfirmation) {
            return Admission::Stale;
        }
        // The previous marker was committed, so the log lacks it only if records were lost or the
        // producer's state has expired. In the second case, what is open is the current
        // transaction.
        let may_have_expired = log.last_decision.is_none() && log.open == Some(claim.epoch);
        if let Some(previous) = confirmation.previous
            && previous.producer == claim.producer
            && !may_have_expired
            && previous.decision > log.last_decision
            && self.admits_marker(&previous, log)
        {
            return Admission::AppendFirst(previous);
        }
        if log.open.is_some_and(|epoch| epoch < claim.epoch) {
            return Admission::AppendFirst(Marker {
                producer: claim.producer,
                epoch: claim.epoch,
                result: TransactionResult::Abort,
                decision: None,
            });
        }
        let mut held = Held {
            epoch: claim.epoch,
            protocol: claim.protocol,
            at: confirmation.at,
            last_decision: log.last_decision,
        };
        match self.0.get(&claim.producer) {
            Some(other) if other.epoch > claim.epoch => return Admission::Fenced,
            Some(other) if other.epoch == claim.epoch => {
                held.protocol = held.protocol.max(other.protocol);
                held.at = held.at.max(other.at);
            }
            None if self.0.len() >= CONFIRMATIONS_MAX => drop(self.0.pop_first()),
            _ => {}
        }
        self.0.insert(claim.producer, held);
        Admission::Confirmed
    }

    /// Returns whether a coordinator's marker must be appended. If not, it is late or repeated, and
    /// succeeds once the log up to its current end is committed.
    pub fn admits_marker(&self, marker: &Marker, log: ProducerView) -> bool {
        let confirmed = self.0.get(&marker.producer).map(|held| held.at);
        let is_late = marker.decision <= log.last_decision
            || marker.decision < confirmed
            || log.open.is_some_and(|epoch| epoch > marker.epoch);
        !is_late || is_on(Mutant::RepeatedMarkerAppended)
    }

    /// Returns whether a marker that was not admitted must wait for the log to be committed. The
    /// first copy could otherwise be lost with this leader.
    pub fn repeated_marker_waits() -> bool {
        !is_on(Mutant::RepeatedMarkerAcknowledgedEarly)
    }

    /// Ends the producer's confirmation.
    pub fn marker_appended(&mut self, marker: &Marker) {
        self.0.remove(&marker.producer);
    }
}
