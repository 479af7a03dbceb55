//! Guards that block appends during a truncation or reset, and that pause compaction.

use runtime::Permit;
use types::Offset;

use super::handle::Log;
use crate::error::Offline;
use crate::state::Appends;

/// Blocks appends until it is dropped, which also happens if the owning future is cancelled.
pub(super) struct AppendsBlocked<'a> {
    log: &'a Log,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Nothing has been changed yet.
    Before,
    /// The journal may be ahead of memory and files.
    Committing,
    Done,
}

impl AppendsBlocked<'_> {
    /// Marks the point just before the journal entry is written. From here on, dropping the guard
    /// takes the log offline.
    pub(super) fn commit(&mut self) {
        self.stage = Stage::Committing;
    }

    /// Marks memory and files as consistent with the journal, and unblocks appends.
    pub(super) fn finish(mut self) {
        self.stage = Stage::Done;
    }
}

impl Drop for AppendsBlocked<'_> {
    fn drop(&mut self) {
        if self.stage == Stage::Committing {
            // Memory and journal may disagree, and only recovery can reconcile them.
            self.log.core.take_offline(Offline::Failed);
        }
        self.log.core.state.borrow_mut().appends = Appends::Open;
        self.log.shared.notify_unblocked();
    }
}

impl Log {
    /// Blocks appends and copies, after waiting for any other guard to be dropped. Fails if the log
    /// is offline.
    pub(super) async fn block_appends(&self) -> Result<AppendsBlocked<'_>, Offline> {
        self.wait_until_open().await?;
        self.core.state.borrow_mut().appends = Appends::Blocked;
        Ok(AppendsBlocked {
            log: self,
            stage: Stage::Before,
        })
    }

    /// Waits until appends are not blocked. Fails if the log is offline.
    pub(super) async fn wait_until_open(&self) -> Result<(), Offline> {
        loop {
            let changed = self.shared.unblocked();
            self.core.check_online()?;
            if self.core.state.borrow().appends == Appends::Open {
                return Ok(());
            }
            changed.await;
        }
    }
}

/// Prevents compaction from replacing any segment of the log until it is dropped.
#[derive(Debug)]
#[must_use = "compaction resumes when the pause is dropped"]
pub struct CompactionPause {
    _segments_lock: Permit,
}

impl Log {
    /// Waits until compaction is not replacing a segment, and prevents it from doing so.
    ///
    /// This is for readers that rebuild state from the whole log. A tombstone must not be removed
    /// after such a reader has seen the value that it deletes.
    pub async fn pause_compaction(&self) -> CompactionPause {
        CompactionPause {
            _segments_lock: self.core.locks.keep_segments().await,
        }
    }

    /// Makes future compaction passes keep the tombstones from an offset on, for a follower that
    /// has yet to copy them. Passing `None` or restarting lifts the restriction.
    pub fn keep_tombstones_from(&self, from: Option<Offset>) {
        self.core.state.borrow_mut().tombstones_kept_from = from;
    }

    /// Returns whether another operation holds the segments lock.
    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.core.locks.are_segments_locked()
    }
}
