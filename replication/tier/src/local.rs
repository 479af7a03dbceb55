//! Compares a replica's log with the tier, and limits what the replica may delete.

use types::{LeaderEpoch, Offset, OffsetRange};

use crate::mutants::{self, Mutant};
use crate::pointer::Tier;

/// A replica's log, as far as it is compared with one tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the last record below [`Tier::end`], if the log has one.
    pub epoch: Option<LeaderEpoch>,
    /// The checksum of that record's batch. A restored replica may have used an epoch again, so only
    /// the admission of a replicated log that is not suspect may skip this comparison.
    pub crc: Option<u32>,
    /// Whether the log has not reached the epoch of the latest unclean election or recovery.
    /// Otherwise its committed records are the tiered ones.
    pub may_differ: bool,
}

/// The action that a replica takes on its log before it takes a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Keep,
    /// Copy the log aside and keep it. Deletion, compaction or damage has left nothing that could show
    /// whether its records are the tiered ones.
    Copy,
    /// Copy aside what the store does not confirm, and restart the log at the tiered end.
    Restart,
}

impl Tier {
    /// Returns whether a log's records below the tiered end may be from another history, even if
    /// their epochs agree. `reached` is its latest epoch, and `unclean` that of the latest unclean
    /// election or recovery. The tier must be verified.
    pub fn is_suspect(
        &self,
        local: OffsetRange,
        reached: LeaderEpoch,
        unclean: Option<LeaderEpoch>,
    ) -> bool {
        Some(reached) < unclean
            && local.start < local.end.min(self.end())
            && !mutants::is_on(Mutant::SuspectLogTrusted)
    }

    /// Decides about the log of a leader or a follower. A follower that is not suspect leaves the
    /// comparison to its leader.
    pub fn admission(&self, log: &LocalLog, leads: bool, is_suspect: bool) -> Admission {
        let last_batch = self.live_head().and_then(|it| it.last_batch);
        let is_comparable = last_batch.is_some_and(|it| it.crc != 0) && log.crc != Some(0);
        if (leads || is_suspect) && !self.matches(log) {
            Admission::Restart
        } else if is_suspect && !is_comparable {
            Admission::Copy
        } else {
            Admission::Keep
        }
    }

    /// Returns whether a log reaches the tiered end and agrees with the tiered records.
    pub fn matches(&self, log: &LocalLog) -> bool {
        if log.end < self.end() {
            return false;
        }
        let Some(head) = self.live_head().filter(|_| log.start < self.end()) else {
            return true;
        };
        let is_same = head.last_batch.is_some_and(|last| {
            let may_be_same = |crc| crc == last.crc || crc == 0 || last.crc == 0;
            log.epoch == Some(last.epoch) && log.crc.is_none_or(may_be_same)
        });
        is_same || mutants::is_on(Mutant::LeaderComparesOnlyOffsets)
    }

    /// Returns the offset below which a replica must delete its records. This needs no claim.
    ///
    /// Records above the replica's high watermark may diverge. Only a truncation also removes their
    /// producers and transactions from the log's state.
    pub fn deleted_below(&self, high_watermark: Offset) -> Offset {
        let start = self.start.filter(|_| self.is_verified);
        start.unwrap_or(Offset::ZERO).min(high_watermark)
    }

    /// Returns the offset below which a replica may delete segments, if its node holds the claim.
    pub fn evictable_below(&self, log: &LocalLog, high_watermark: Offset) -> Offset {
        // A follower that is catching up could otherwise fill its disk with tiered records.
        let is_behind = log.end < self.end() && !log.may_differ;
        let is_copied =
            is_behind || self.matches(log) || mutants::is_on(Mutant::DeleteLocalWithoutMatch);
        if self.is_verified && is_copied {
            self.end().min(high_watermark)
        } else {
            self.deleted_below(high_watermark)
        }
    }

    /// Returns whether some records are neither tiered nor in the leader's log. That is damage.
    pub fn has_gap(&self, local_start: Offset) -> bool {
        self.is_verified && self.start.is_some() && local_start > self.end()
    }
}
