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
        let nobody_is_elected = self
            .electable
            .as_ref()
            .is_some_and(|electable| electable.is_subset(loyal));
        let others = self.nodes.difference(loyal).count();
        nobody_is_elected || others < self.min_isr || mutants::is_on(Mutant::NewerLeaderIgnored)
    }
}
