//! Guards that block appends during a truncation or reset, and that pause compaction.

use super::handle::Log;
use crate::error::Offline;
use crate::log_core::Appends;

/// Blocks appends until it is dropped, which also happens if the owning future is cancelled.
pub(super) struct Hold<'a> {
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

impl Hold<'_> {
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

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if self.stage == Stage::Committing {
            // Memory and journal may disagree, and only recovery can reconcile them.
            self.log.core.take_offline(Offline::Failed);
        }
        self.log.core.state.borrow_mut().appends = Appends::Open;
        self.log.shared.note_room();
    }
}

impl Log {
    /// Blocks appends and copies, after waiting for any other guard to be dropped. Fails if the log
    /// is offline.
    pub(super) async fn hold(&self) -> Result<Hold<'_>, Offline> {
        self.wait_until_open().await?;
        self.core.state.borrow_mut().appends = Appends::Held;
        Ok(Hold {
            log: self,
            stage: Stage::Before,
        })
    }

    /// Waits until appends are not blocked. Fails if the log is offline.
    pub(super) async fn wait_until_open(&self) -> Result<(), Offline> {
        loop {
            let changed = self.shared.room.changed();
            self.core.check_online()?;
            if self.core.state.borrow().appends == Appends::Open {
                return Ok(());
            }
            changed.await;
        }
    }
}
