//! Whether somebody else leads by now, unknown to a leader that is cut off.

use std::collections::BTreeSet;

use types::{LeaderEpoch, NodeId};

use crate::mutants::{self, Mutant};

/// The other replicas of a leader's partition: one of them may lead by now.
///
/// A newer leader commits nothing before the replicas that it needs for that know its epoch. The leader asks
/// them which epoch they know, and is sure once [`Self::are_ruled_out`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rivals {
    /// The epoch of the leader that asks.
    pub leader_epoch: LeaderEpoch,
    /// The replicas that have to be asked.
    pub nodes: BTreeSet<NodeId>,
    /// Those of them that can be elected; `None` if that is not known, because too few are in sync.
    pub(crate) electable: Option<BTreeSet<NodeId>>,
    pub(crate) min_isr: usize,
}

impl Rivals {
    /// Returns whether nobody else had committed anything when the first replica of `loyal` was asked, of which
    /// none knows a newer epoch.
    pub fn are_ruled_out(&self, loyal: &BTreeSet<NodeId>) -> bool {
        let are_ruled_out = match &self.electable {
            // Fewer would not do: one that was elected may have been given other followers.
            Some(electable) => electable.is_subset(loyal),
            None => self.nodes.difference(loyal).count() < self.min_isr,
        };
        are_ruled_out || mutants::is_on(Mutant::NewerLeaderIgnored)
    }
}
