//! What a replica knows of its own log. The log itself is storage's.

use types::{LeaderEpoch, Offset};

use crate::mutants::{self, Mutant};

/// The offsets and epochs of the local log.
///
/// Invariant: `start <= end` and `persisted_end <= end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogMarks {
    pub start: Offset,
    pub end: Offset,
    /// The offset below which all records meet the topic's [`Durability`]. A log recovered after a
    /// process crash must be synced first, because recovery may have read unsynced data from the
    /// page cache.
    pub promised_end: Offset,
    /// The epoch of the last record, or `None` if the log has never had a record.
    pub record_epoch: Option<LeaderEpoch>,
    /// The latest leader epoch whose start offset the log has reached, even if the epoch has no
    /// records.
    pub reached_epoch: Option<LeaderEpoch>,
    /// Compaction may have removed tombstones below this offset.
    pub tombstones_removed_to: Offset,
}

impl LogMarks {
    /// Returns the position that the controller compares when committed records may have been lost.
    /// The replica with the greatest one is elected.
    pub fn position(&self) -> LogPosition {
        let last_epoch = if mutants::is_on(Mutant::EmptyEpochIgnored) {
            self.record_epoch
        } else {
            self.record_epoch.max(self.reached_epoch)
        };
        let end = self.end;
        LogPosition { last_epoch, end }
    }

    pub(crate) fn check(&self) {
        assert!(self.start <= self.end, "a log starts before it ends");
        assert!(self.promised_end <= self.end, "only records are promised");
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.end
    }
}

/// The end of a log, ordered first by epoch and then by offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub last_epoch: Option<LeaderEpoch>,
    pub end: Offset,
}

/// The start offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}

/// The result of an epoch lookup (KIP-101, KIP-279): the log's greatest epoch at or below the
/// requested one, and the offset at which the next epoch starts or the log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: LeaderEpoch,
    pub end: Offset,
}
