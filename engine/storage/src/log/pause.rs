//! Keeping compaction away from a log while somebody adds up its records.

use runtime::Permit;
use types::Offset;

use super::handle::Log;
use crate::log_core::RESHAPING_MAX;

/// While it lives, compaction replaces no segment of the log.
#[derive(Debug)]
#[must_use = "dropping it lets compaction go on"]
pub struct CompactionPause {
    _reshaping: Permit,
}

impl Log {
    /// Waits until compaction is not replacing a segment, and keeps it from doing so.
    ///
    /// For whoever reads the log to its end: a tombstone must not go between its key's value, which was
    /// read, and its own turn.
    pub async fn pause_compaction(&self) -> CompactionPause {
        CompactionPause {
            _reshaping: self.core.reshaping.acquire(1).await,
        }
    }

    /// Keeps the tombstones from an offset on in every pass of compaction that starts from now on, for a follower
    /// that has yet to copy them. `None` lifts this, and so does a restart.
    pub fn keep_tombstones_from(&self, from: Option<Offset>) {
        self.core.state.borrow_mut().tombstones_kept_from = from;
    }

    /// Returns whether somebody needs the segments as they are.
    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.core.reshaping.available() < RESHAPING_MAX
    }
}
