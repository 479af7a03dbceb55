//! Whether somebody else leads by now, unknown to a leader that is cut off.

use std::collections::BTreeSet;

use types::{LeaderEpoch, NodeId};

use crate::mutants::{self, Mutant};

/// Lets a possibly isolated leader confirm that no other replica has replaced it.
///
/// A newer leader cannot commit anything until the replicas that it needs have seen its epoch. The
/// leader therefore queries the other replicas for their epochs until [`Self::is_confirmed`]
/// returns `true`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rivals {
    /// The epoch to confirm.
    pub leader_epoch: LeaderEpoch,
    /// The replicas to query.
    pub nodes: BTreeSet<NodeId>,
    /// The electable subset of `nodes`. `None` if it is unknown because the ISR is below
    /// `min.insync.replicas`.
    pub(crate) electable: Option<BTreeSet<NodeId>>,
    pub(crate) min_isr: usize,
}

impl Rivals {
    /// Returns whether no newer leader can have committed anything before the first query.
    /// `confirmed_by` holds the replicas that reported no newer epoch.
    pub fn are_ruled_out(&self, loyal: &BTreeSet<NodeId>) -> bool {
        let are_ruled_out = match &self.electable {
            // All of them must confirm, because a newly elected leader may have been assigned
            // different followers.
            Some(electable) => electable.is_subset(loyal),
            None => self.nodes.difference(loyal).count() < self.min_isr,
        };
        are_ruled_out || mutants::is_on(Mutant::NewerLeaderIgnored)
    }
}
