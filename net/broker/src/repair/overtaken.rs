//! Backs up a log that has missed an unclean election, and that the leader's log start offset has
//! overtaken since. Nothing shows which of its records the election has lost, so all are copied.

use std::cell::Cell;

use runtime::{Either, race};
use storage::{Error, ReadError};
use types::{Monotonic, Offset};

use super::backups::Backups;
use super::progress::pause_after;

impl Backups<'_> {
    /// Returns whether the log may be discarded now. If not, the follower must give up its step and
    /// decide again.
    pub(crate) async fn back_up_overtaken(&self, interrupted: impl Future<Output = ()>) -> bool {
        let Some(downloads) = self.follower.downloads() else {
            return false;
        };
        let saving = async {
            let permit = downloads.backups.acquire(1).await;
            let progressed_at = Cell::new(runtime::now());
            let saved = Box::pin(self.continue_backup(&progressed_at)).await;
            drop(permit);
            if let Err(error) = &saved {
                self.follower.log_failure(error);
                let cost = runtime::now().since(progressed_at.get());
                runtime::sleep(pause_after(cost)).await;
            }
            saved.is_ok()
        };
        // An election must not wait for the backup.
        let raced = race(interrupted, Box::pin(saving)).await;
        matches!(raced, Either::Right(true))
    }

    async fn continue_backup(&self, progressed_at: &Cell<Monotonic>) -> Result<(), Error> {
        let (log, partition) = (self.log, self.id());
        let epoch = log.known_last_record_epoch();
        let from = self.progress.overtaken_from(epoch);
        let on_progress = |next: Offset| {
            self.progress.set_overtaken(epoch, Some(next));
            progressed_at.set(runtime::now());
        };
        match Box::pin(log.set_aside_capped(from, &on_progress)).await {
            Ok(Some(directory)) => {
                tracing::warn!(%partition, directory = %directory.display(), "backed up a log that has missed an unclean election (see docs/recovery.md)");
            }
            // Neither damage nor a lack of space passes, and the follower must catch up.
            Err(Error::Read(error @ ReadError::Corrupt { .. })) => {
                tracing::warn!(%partition, %error, "cannot back up a log that has missed an unclean election");
            }
            Err(error) if !error.is_disk_full() => return Err(error),
            Ok(None) | Err(_) => {
                tracing::warn!(%partition, "no room to back up a log that has missed an unclean election");
            }
        }
        self.progress.set_overtaken(epoch, None);
        Ok(())
    }
}
