//! A change of the in-sync replicas that a leader asks the controller for.

use std::time::Duration;

use types::{LeaderEpoch, Monotonic, PartitionEpoch};

use crate::partition::Broker;

/// The retry interval for an unresolved proposal.
const RETRY_AFTER: Duration = Duration::from_millis(300);

/// A proposed ISR change, which is sent in an AlterPartition request.
///
/// The controller accepts it if both epochs are current and every broker in `isr` is registered
/// with the given epoch and is neither fenced nor shutting down. The controller increments the
/// partition epoch even if it rejects the proposal, because that is the leader's only signal that
/// the proposal is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR, with the leader first.
    pub isr: Vec<Broker>,
}

/// A proposal whose outcome is not known yet.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    proposal: Proposal,
    pub(crate) due: Monotonic,
}

impl Pending {
    pub(crate) fn new(proposal: Proposal, now: Monotonic) -> Self {
        Self { proposal, due: now }
    }

    /// Returns the proposal if it is due, and schedules the next retry.
    pub(crate) fn send(&mut self, now: Monotonic) -> Option<&Proposal> {
        if now < self.due {
            return None;
        }
        self.due = now.after(RETRY_AFTER);
        Some(&self.proposal)
    }
}
