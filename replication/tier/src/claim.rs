//! The claim, an empty object that shows that the store and the metadata belong together.
//!
//! The controller's node keeps replacing it. A wrong bucket lacks it, and so does the right one for
//! a cluster that was started from an old backup.

use crate::mutants::{self, Mutant};

/// The cluster's claim, as the metadata records it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub number: u64,
    /// False in a new cluster and after a recovery, until the claim is in the store.
    pub is_committed: bool,
}

impl Claim {
    /// Returns whether a node that has listed these claims may upload and delete. Read the claim
    /// before the listing starts.
    pub fn is_among(self, listed: &[u64]) -> bool {
        self.is_committed && (listed.contains(&self.number) || mutants::is_on(Mutant::ClaimIgnored))
    }

    /// Returns the number of the claim that the controller's node uploads and commits next, or
    /// `None` if the store is not this cluster's. After the commit, it deletes the listed claims
    /// below `self.number`.
    ///
    /// A first claim has a fixed number. If it followed the revision, a restored cluster would
    /// outgrow the claims of the original. A cluster without objects may move to an unclaimed store.
    pub fn next(
        self,
        listed: &[u64],
        revision: u64,
        has_objects: impl FnOnce() -> bool,
    ) -> Option<u64> {
        if !self.is_committed {
            let is_newest = listed.iter().all(|&it| it <= self.number);
            return (is_newest || mutants::is_on(Mutant::ClaimIgnored)).then_some(self.number);
        }
        if listed.is_empty() && !has_objects() {
            return Some(self.number);
        }
        self.is_among(listed).then_some(revision)
    }

    /// Returns whether the claim with this number may be committed next.
    pub fn precedes(self, number: u64) -> bool {
        number == self.number || (self.is_committed && number > self.number)
    }
}
