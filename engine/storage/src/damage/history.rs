//! The leader epochs that a log still knows for its damaged records. Two logs that have the
//! same epoch at an offset have the same records up to there, so this identifies a true copy.

use types::{LeaderEpoch, Offset};

use crate::log::Log;

/// The leader epochs that a record may have had. They are equal unless it is in a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochBounds {
    pub lowest: LeaderEpoch,
    /// The epoch at `known_at`.
    pub highest: LeaderEpoch,
    /// The first offset from that of the record on whose epoch is known.
    pub known_at: Offset,
    /// Whether `highest` is known to have begun after the record.
    pub excludes_highest: bool,
}

impl EpochBounds {
    /// Returns whether the record was certainly written before an epoch began.
    pub fn precedes(&self, epoch: LeaderEpoch) -> bool {
        self.highest < epoch || (self.highest == epoch && self.excludes_highest)
    }
}

impl Log {
    /// Returns the first offset after `offset` at which an epoch is known to begin.
    pub fn next_epoch_start(&self, offset: Offset) -> Option<Offset> {
        let state = self.core.state.borrow();
        let mut starts = state.epochs.iter().map(|(_, start)| start);
        starts.find(|&start| start > offset)
    }

    /// Returns the possible epochs of the record at `offset`, without any I/O.
    pub fn epoch_bounds(&self, offset: Offset) -> EpochBounds {
        let state = self.core.state.borrow();
        let mut known_at = offset;
        for hole in state.holes.iter() {
            if (hole.first..hole.next).contains(&known_at) {
                known_at = hole.next;
            }
        }
        // The journal has the last epoch before the log was opened, and its start.
        let journaled = state.opened.epoch_start;
        let first = state
            .epochs
            .iter()
            .next()
            .map_or(offset, |(_, start)| start);
        let known_at = known_at.min(journaled).max(offset).max(first);
        let epoch_at = |offset: Offset| {
            let epoch = state.epochs.of_last_record(offset.advance(1));
            epoch.unwrap_or(LeaderEpoch::ZERO)
        };
        let highest = epoch_at(known_at);
        EpochBounds {
            lowest: epoch_at(offset),
            highest,
            known_at,
            excludes_highest: offset < known_at
                && known_at == journaled
                && highest == state.opened.epoch,
        }
    }
}
