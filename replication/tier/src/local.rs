//! Compares a replica's log with the tier, and limits what the replica may delete.

use types::{LeaderEpoch, Offset};

use crate::mutants::{self, Mutant};
use crate::pointer::Tier;

/// A replica's log, as far as it is compared with one tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the last record below [`Tier::end`], if the log has one.
    pub epoch: Option<LeaderEpoch>,
    /// The checksum of that record's batch, or `None` to skip the comparison. A sole replica keeps
    /// its epoch even when it is restored, so it passes this before it first serves a verified tier.
    pub crc: Option<u32>,
}

impl Tier {
    /// Returns whether a log reaches the tiered end and agrees with the tiered records. A leader
    /// whose log does not match must restart it at the tiered end before it serves.
    pub fn matches(&self, log: &LocalLog) -> bool {
        if log.end < self.end() {
            return false;
        }
        let Some(head) = self.live_head().filter(|_| log.start < self.end()) else {
            return true;
        };
        let is_same = head.last_batch.is_some_and(|last| {
            log.epoch == Some(last.epoch) && log.crc.is_none_or(|crc| crc == last.crc)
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
        let is_copied = self.matches(log) || mutants::is_on(Mutant::DeleteLocalWithoutMatch);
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
