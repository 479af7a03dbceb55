//! Finds the head of an unverified tier in a listing of its objects.
//!
//! The object with the greatest key has every committed record in its directory, even if it was
//! never committed itself. Its leader knew all commits of earlier epochs, and uploaded only stable
//! records.

use types::{LeaderEpoch, Offset};

use crate::directory::Directory;
use crate::names::Key;
use crate::pointer::{Commit, LastBatch, Tier};
use crate::upload::{Attempt, Object, Parent};

/// The result of one complete listing.
///
/// Once a leader has uploaded an object from it, every further attempt in that epoch must use the
/// same listing. A second one could find the first attempt, whose commit may still arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoption {
    tier: Tier,
    parent: Option<Key>,
    /// The highest sequence. The new head passes it, so that every rival becomes garbage.
    sequence: u64,
    leader_epoch: LeaderEpoch,
    /// Whether a later leader has uploaded. An object above its head would look like a lost commit.
    is_deposed: bool,
}

impl Adoption {
    /// Starts a listing. Panics if the tier is verified.
    pub fn new(tier: Tier, leader_epoch: LeaderEpoch) -> Self {
        assert!(!tier.is_verified, "only an unverified tier adopts objects");
        Self {
            tier,
            parent: None,
            sequence: tier.sequence(),
            leader_epoch,
            is_deposed: false,
        }
    }

    /// Adds a listed key.
    pub fn add(&mut self, key: Key) {
        self.sequence = self.sequence.max(key.sequence);
        self.is_deposed |= key.epoch > self.leader_epoch;
        let is_candidate = self.tier.head_key().is_none_or(|head| {
            let is_later = (key.epoch, key.sequence) > (head.epoch, head.sequence);
            key == head || (is_later && key.end >= head.end)
        });
        if is_candidate {
            self.parent = self.parent.max(Some(key));
        }
        // The predecessor shows that this is the right store, and can replace a lost head's footer.
        let followed = self.tier.head_key().filter(|head| head.follows(key));
        self.parent = self.parent.max(followed);
    }

    /// Returns whether an object has a later epoch than this leader, which then adopts nothing.
    pub fn is_deposed(&self) -> bool {
        self.is_deposed
    }

    /// Returns the object whose footer [`Self::object`] needs, or `None` if none can be adopted.
    /// If that is the tier's head, it may be missing.
    pub fn parent(&self) -> Option<Key> {
        self.parent.filter(|_| !self.is_deposed)
    }

    /// Returns the empty object that verifies the tier, given the contents of the parent's footer.
    /// It must also have the parent's state.
    ///
    /// Panics if the directory is not the parent's.
    pub fn object(
        &self,
        directory: &Directory,
        start: Offset,
        last_batch: Option<LastBatch>,
        attempt: Attempt,
    ) -> Object {
        assert_eq!(self.parent(), Some(directory.key));
        let start = start.max(self.tier.start_or_zero());
        let entries = directory.entries_from(start);
        let parent = Parent {
            sequence: self.sequence,
            start,
            end: directory.key.end.max(start),
            entries,
            last_batch: last_batch.filter(|_| !entries.is_empty()),
        };
        self.tier.child(&parent, None, attempt)
    }

    /// Returns the commit that verifies a tier that never had an object. If this and the parent are
    /// both `None`, the leader lists the objects again later.
    pub fn without_objects(&self, local_start: Offset) -> Option<Commit> {
        let start = self.tier.start.unwrap_or(local_start);
        let is_empty = self.tier.head.is_none() && self.parent.is_none();
        is_empty.then(|| self.tier.commit(start, self.leader_epoch))
    }
}
