//! The controller's state of a tiered partition, and the commits that change it.

use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use crate::mutants::{self, Mutant};
use crate::names::{Key, TierId};

/// The committed state of a tiered partition.
///
/// Invariants:
/// 1. The log start offset, the head's sequence and the head's end never decrease.
/// 2. A tier with a head has a log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tier {
    pub id: TierId,
    /// The log start offset. Until the first commit, it is that of the local log.
    pub start: Option<Offset>,
    pub head: Option<Head>,
    /// Whether the head is known to be the newest committed object. If not, the partition serves
    /// and deletes nothing.
    pub is_verified: bool,
}

/// The newest committed object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub key: Key,
    /// The batch that ends where the head does, unless all tiered records were deleted.
    pub last_batch: Option<LastBatch>,
    /// The size of the batches in the head's directory, some of which may have expired since.
    pub size: ByteCount,
    /// The largest timestamp in the head's directory.
    pub max_timestamp: TimestampMs,
    /// Whether the head itself has no records.
    pub is_empty: bool,
}

/// Identifies the last tiered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastBatch {
    pub epoch: LeaderEpoch,
    /// Zero if the batch was rewritten, so that its checksum differs between replicas.
    pub crc: u32,
}

/// A leader's request to advance a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    pub tier: TierId,
    pub leader_epoch: LeaderEpoch,
    /// The log start offset, which has no effect if the tier's is higher.
    pub start: Offset,
    /// The head that the leader knew.
    pub previous: Option<Key>,
    /// The object that the leader has uploaded, if any.
    pub head: Option<Head>,
    /// Whether the leader has listed the objects of an unverified tier.
    pub verifies: bool,
}

/// The reason why the controller rejects a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the partition is not tiered, or has another tier")]
    OtherTier,
    #[error("the broker does not lead the partition in this epoch")]
    NotLeader,
    #[error("the tier has changed since the commit was made")]
    Outdated,
    #[error("the object does not follow the head")]
    Invalid,
}

impl Tier {
    /// Creates the tier of a partition that has had no commit.
    pub const fn new(id: TierId) -> Self {
        Self {
            id,
            start: None,
            head: None,
            is_verified: true,
        }
    }

    /// Returns the tier for metadata that may have lost commits.
    #[must_use]
    pub fn recovered(self) -> Self {
        Self {
            is_verified: mutants::is_on(Mutant::RecoveryTrustsPointer),
            ..self
        }
    }

    /// Returns the log start offset, which is zero before the first commit.
    pub fn start_or_zero(&self) -> Offset {
        self.start.unwrap_or(Offset::ZERO)
    }

    /// Returns the tiered end, below which every record is in the store or deleted.
    pub fn end(&self) -> Offset {
        let end = self.head.map_or(Offset::ZERO, |head| head.key.end);
        end.max(self.start_or_zero())
    }

    /// Returns the head, unless all tiered records are deleted. A log that restarts at the tiered
    /// end takes its state from this object.
    pub fn live_head(&self) -> Option<Head> {
        self.head.filter(|head| head.key.end > self.start_or_zero())
    }

    pub(crate) fn head_key(&self) -> Option<Key> {
        self.head.map(|head| head.key)
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.head.map_or(0, |head| head.key.sequence)
    }

    /// Returns the commit that raises the log start offset to `to`, which must not be above the high
    /// watermark. Returns `None` if there is nothing to commit, or if the tier is unverified.
    ///
    /// A new leader calls this with zero, because the first commit takes the offset from its log.
    /// Followers may be waiting for that commit.
    pub fn start_commit(
        &self,
        to: Offset,
        local_start: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Option<Commit> {
        let start = to.max(self.start.unwrap_or(local_start));
        (self.is_verified && Some(start) > self.start).then(|| self.commit(start, leader_epoch))
    }

    pub(crate) fn commit(&self, start: Offset, leader_epoch: LeaderEpoch) -> Commit {
        Commit {
            tier: self.id,
            leader_epoch,
            start,
            previous: self.head_key(),
            head: None,
            verifies: !self.is_verified,
        }
    }

    /// Returns the tier after a commit from a broker. `leads` is the partition's leader epoch if that
    /// broker is the leader.
    pub fn after(&self, commit: &Commit, leads: Option<LeaderEpoch>) -> Result<Self, Refusal> {
        if commit.tier != self.id {
            return Err(Refusal::OtherTier);
        }
        if leads != Some(commit.leader_epoch) && !mutants::is_on(Mutant::CommitIgnoresEpoch) {
            return Err(Refusal::NotLeader);
        }
        if commit.verifies == self.is_verified {
            return Err(Refusal::Outdated);
        }
        let next = Self {
            id: self.id,
            start: self.start.max(Some(commit.start)),
            head: commit.head.or(self.head),
            is_verified: true,
        };
        let Some(Head { key, .. }) = commit.head else {
            // Only an object can confirm a head.
            let is_valid = self.is_verified || self.head.is_none();
            return is_valid.then_some(next).ok_or(Refusal::Invalid);
        };
        if mutants::is_on(Mutant::CommitIgnoresHead) {
            return Ok(next);
        }
        if commit.previous != self.head_key() {
            return Err(Refusal::Outdated);
        }
        let step = key.sequence.saturating_sub(self.sequence());
        let is_next = step == 1 || (step > 1 && commit.verifies);
        let is_valid = is_next && key.epoch == commit.leader_epoch && next.may_follow(self);
        is_valid.then_some(next).ok_or(Refusal::Invalid)
    }

    /// Returns whether a change from `before` to this tier keeps the invariants.
    pub fn may_follow(&self, before: &Self) -> bool {
        let end = |tier: &Self| tier.head_key().map(|key| key.end);
        self.id == before.id
            && self.start >= before.start
            && self.sequence() >= before.sequence()
            && end(self) >= end(before)
    }
}
