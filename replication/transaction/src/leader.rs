//! Decides which transactional batches and markers the leader of a partition appends.
//!
//! A batch needs the coordinator's confirmation, so every open transaction eventually gets a
//! marker. Confirmations and markers both carry the location of a coordinator's record. Comparing
//! these exposes any that arrive late or twice.
//!
//! The log may forget a producer at any time, so safety rests only on what [`Confirmations`] keeps
//! for one leader epoch. That is enough, because a marker is addressed to a leader epoch, and no
//! coordinator sends it to an epoch that began after the producer's next transaction.

use std::collections::BTreeMap;

use types::{EpochOffset, Marker, ProducerEpoch, ProducerId, Sequence, TransactionResult};

use crate::identity::{Claim, Producer, Protocol};
use crate::mutants::{Mutant, is_on};
use crate::request::Confirmation;

/// The maximum number of confirmations per partition. None is dropped to make room, because it
/// protects its transaction from earlier markers.
const CONFIRMATIONS_MAX: usize = 20_000;

/// What a partition's log knows of a producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerView {
    pub epoch: Option<ProducerEpoch>,
    /// The epoch of the transaction that has batches but no marker.
    pub open: Option<ProducerEpoch>,
    /// The latest decision among the producer's markers.
    pub last_decision: Option<EpochOffset>,
    /// The epoch and the last sequence of the producer's last batch, if the log knows them.
    pub last_batch: Option<(ProducerEpoch, Sequence)>,
}

/// The result of offering a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Confirmed,
    /// A transaction of an earlier epoch has lost its marker. The leader must append this one and
    /// then offer the confirmation again.
    AbortFirst(Marker),
    /// The log has a later epoch of the producer.
    Fenced,
    /// The transaction has ended since it was confirmed.
    Stale,
    /// The partition has too many confirmations.
    Full,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    epoch: ProducerEpoch,
    protocol: Protocol,
    at: EpochOffset,
}

/// A producer's requests for a confirmation that are in flight.
#[derive(Clone, Copy, Debug, Default)]
struct Requests {
    count: usize,
    /// The latest decision among the markers that were appended meanwhile.
    last_decision: Option<EpochOffset>,
}

/// The confirmations that a leader holds or awaits. They are dropped when its leader epoch ends.
#[derive(Debug, Default)]
pub struct Confirmations {
    held: BTreeMap<ProducerId, Held>,
    requested: BTreeMap<ProducerId, Requests>,
}

impl Confirmations {
    /// Returns whether a batch may be appended. The append must follow without any other step.
    pub fn admits_batch(&self, producer: Producer, protocol: Protocol) -> bool {
        if protocol == Protocol::V1 && is_on(Mutant::BatchWithoutConfirmation) {
            return true;
        }
        let held = self.held.get(&producer.id);
        held.is_some_and(|held| held.epoch == producer.epoch && protocol <= held.protocol)
    }

    /// Call this before asking for a confirmation, and [`Self::end_request`] after offering it or
    /// giving up.
    pub fn begin_request(&mut self, producer: ProducerId) {
        self.requested.entry(producer).or_default().count += 1;
    }

    pub fn end_request(&mut self, producer: ProducerId) {
        let requests = self.requested.get_mut(&producer);
        let requests = requests.expect("the request has begun");
        requests.count -= 1;
        if requests.count == 0 {
            self.requested.remove(&producer);
        }
    }

    /// Offers the coordinator's confirmation. `log` describes the claim's producer.
    pub fn offer(
        &mut self,
        claim: &Claim,
        confirmation: Confirmation,
        log: ProducerView,
    ) -> Admission {
        let other = self.held.get(&claim.producer).copied();
        if log.epoch.max(other.map(|it| it.epoch)) > Some(claim.epoch) {
            return Admission::Fenced;
        }
        let meanwhile = (self.requested.get(&claim.producer))
            .and_then(|it| it.last_decision)
            .filter(|_| !is_on(Mutant::ConfirmationOutlivesForgottenMarker));
        let last_decision = log.last_decision.max(meanwhile);
        if last_decision > Some(confirmation.at) && !is_on(Mutant::StaleConfirmation) {
            return Admission::Stale;
        }
        if log.open.is_some_and(|epoch| epoch < claim.epoch) {
            return Admission::AbortFirst(Marker {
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
        };
        match other {
            Some(other) if other.epoch == claim.epoch => {
                held.protocol = held.protocol.max(other.protocol);
                held.at = held.at.max(other.at);
            }
            None if self.held.len() >= CONFIRMATIONS_MAX => return Admission::Full,
            _ => {}
        }
        self.held.insert(claim.producer, held);
        Admission::Confirmed
    }

    /// Returns whether a coordinator's marker must be appended. If not, it is late or repeated, and
    /// succeeds once the log up to its current end is committed.
    pub fn admits_marker(&self, marker: &Marker, log: ProducerView) -> bool {
        let confirmed = self.held.get(&marker.producer).map(|held| held.at);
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

    /// Ends the producer's confirmation, and invalidates the earlier ones that are in flight.
    pub fn marker_appended(&mut self, marker: &Marker) {
        self.held.remove(&marker.producer);
        if let Some(requests) = self.requested.get_mut(&marker.producer) {
            requests.last_decision = requests.last_decision.max(marker.decision);
        }
    }
}
