//! Backs up a log that has missed an unclean election, and that the leader's log start offset has
//! overtaken since. Nothing shows which of its records the election has lost, so all are copied.

use std::cell::Cell;
use std::time::Duration;

use runtime::{Either, race};
use storage::{Error, ReadError};
use types::{Monotonic, Offset};

use super::ReplicaDriver;
use super::last_copy::BACKUP_COST_FACTOR;

/// The shortest pause after a failed backup.
const BACKOFF: Duration = Duration::from_secs(4);

/// Returns the pause after a backup that has spent `cost` on work that it must repeat.
fn pause_after(cost: Duration) -> Duration {
    BACKOFF.max(cost * BACKUP_COST_FACTOR)
}

impl ReplicaDriver {
    /// Returns whether the log may be discarded now. If not, the follower must give up its step and
    /// decide again.
    pub(super) async fn back_up_overtaken(&self) -> bool {
        let Some(downloads) = self.host.upgrade().and_then(|it| it.downloads()) else {
            return false;
        };
        let saving = async {
            let permit = downloads.backups.acquire(1).await;
            let progressed_at = Cell::new(runtime::now());
            let saved = Box::pin(self.continue_backup(&progressed_at)).await;
            drop(permit);
            if let Err(error) = &saved {
                self.log_failure(error);
                let cost = runtime::now().since(progressed_at.get());
                runtime::sleep(pause_after(cost)).await;
            }
            saved.is_ok()
        };
        // An election must not wait for the backup.
        let raced = race(self.interrupted(), Box::pin(saving)).await;
        matches!(raced, Either::Right(true))
    }

    /// A call that is cancelled or fails keeps its progress.
    async fn continue_backup(&self, progressed_at: &Cell<Monotonic>) -> Result<(), Error> {
        let (log, partition) = (self.log(), self.id());
        // Records that replace the saved ones have another epoch.
        let epoch = self.marks().record_epoch;
        let earlier = self.backed_up.get().filter(|it| it.0 == epoch);
        let from = earlier.map_or(Offset::ZERO, |it| it.1);
        let on_progress = |next: Offset| {
            self.backed_up.set(Some((epoch, next)));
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
        self.backed_up.set(None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_failure_lengthens_the_pause() {
        assert_eq!(pause_after(Duration::ZERO), Duration::from_secs(4));
        assert_eq!(pause_after(Duration::from_secs(5)), Duration::from_secs(50));
    }
}
