//! Keeping compaction away from a log while somebody adds up its records.

use runtime::Permit;
use types::Offset;

use super::handle::Log;
use crate::log_core::RESHAPING_MAX;

/// Prevents compaction from replacing any segment of the log until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it lets compaction go on"]
pub struct CompactionPause {
    _reshaping: Permit,
}

impl Log {
    /// Waits until compaction is not replacing a segment, and prevents it from doing so.
    ///
    /// This is for readers that rebuild state from the whole log. A tombstone must not be removed
    /// after such a reader has seen the value that it deletes.
    pub async fn pause_compaction(&self) -> CompactionPause {
        CompactionPause {
            _reshaping: self.core.reshaping.acquire(1).await,
        }
    }

    /// Makes future compaction passes keep the tombstones from an offset on, for a follower that
    /// has yet to copy them. Passing `None` or restarting lifts the restriction.
    pub fn keep_tombstones_from(&self, from: Option<Offset>) {
        self.core.state.borrow_mut().tombstones_kept_from = from;
    }

    /// Returns whether another operation holds the segments lock.
    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.core.reshaping.available() < RESHAPING_MAX
    }
}
