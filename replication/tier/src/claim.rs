//! The claim, an empty object that shows that the store and the metadata belong together.
//!
//! The controller's node keeps replacing it. A wrong bucket lacks it, and so does the right one for
//! a cluster that was started from an old backup.

use crate::mutants::{self, Mutant};
use crate::names::ClaimName;

/// The cluster's claim, as the metadata records it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub name: ClaimName,
    /// False in a new cluster and after a recovery, until the claim is in the store.
    pub is_committed: bool,
}

impl Claim {
    /// Returns whether a node that has listed these claims may upload and delete. Read the claim
    /// before the listing starts.
    pub fn is_among(self, listed: &[ClaimName]) -> bool {
        self.is_committed && (listed.contains(&self.name) || mutants::is_on(Mutant::ClaimIgnored))
    }

    /// Returns the number of the claim that the controller's node uploads and commits next, or
    /// `None` if the store is not this cluster's. After the commit, it deletes the listed claims
    /// whose numbers are below this one's.
    ///
    /// A first claim has a fixed number. If it followed the revision, a restored cluster would
    /// outgrow the claims of the original. A claim also keeps its number when it moves.
    pub fn next(
        self,
        listed: &[ClaimName],
        revision: u64,
        may_move: impl FnOnce() -> bool,
    ) -> Option<u64> {
        let number = self.name.number;
        if !self.is_committed {
            let is_newest = listed.iter().all(|it| it.number <= number);
            return (is_newest || mutants::is_on(Mutant::ClaimIgnored)).then_some(number);
        }
        if self.is_among(listed) {
            return Some(revision);
        }
        // The store may have an earlier attempt to move, which was not committed.
        let is_unclaimed = listed.iter().all(|it| it.number == number);
        (is_unclaimed && may_move()).then_some(number)
    }

    /// Returns whether a cluster may move its claim to an unclaimed store. Any other node would go
    /// on trusting the old store until its next check.
    pub fn may_move(nodes: usize, has_objects: impl FnOnce() -> bool) -> bool {
        (nodes == 1 || mutants::is_on(Mutant::ClaimMovesInCluster)) && !has_objects()
    }

    /// Returns whether a successor with this number is in another store.
    pub fn is_moved_by(self, number: u64) -> bool {
        self.is_committed && number == self.name.number
    }

    /// Returns whether the claim with this number may be committed next.
    pub fn precedes(self, number: u64) -> bool {
        number == self.name.number || (self.is_committed && number > self.name.number)
    }
}
