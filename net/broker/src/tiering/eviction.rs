//! Checks that the store still has the records that a replica is about to delete from its disk. A
//! commit shows only that it once had them.

use std::time::Duration;

use object_store::Store;
use runtime::{Either, race};
use tier::{Key, Tier};
use types::Offset;

use super::driver::Driver;
use crate::mutants::{Mutant, is_on};
use crate::remote::RemoteError;

/// The time that one round of checks may take before the replica deletes what it has checked.
const ROUND_TIME_MAX: Duration = Duration::from_secs(5);

/// The time for which a check counts. A segment may wait much longer for another of its objects.
const CHECK_AGE_MAX: Duration = Duration::from_mins(5);

/// The time for which other requests must fail too before a failed check counts as an outage.
const OUTAGE_TIME_MIN: Duration = Duration::from_secs(5);

impl Driver {
    /// Returns how far the local records below `to` may be deleted. Returns early if the replica has
    /// other work, and then continues in the next call.
    pub(super) async fn stored_end(&self, tier: &Tier, to: Offset) -> Offset {
        if is_on(Mutant::EvictionTrustsCommit) {
            return to;
        }
        let start = self.log().positions().start.max(tier.start_or_zero());
        let now = runtime::now();
        if self.checked_end.get() <= start || now.since(self.checked_at.get()) > CHECK_AGE_MAX {
            self.checked_end.set(start);
            self.checked_at.set(now);
        }
        let before = self.checked_end.get();
        let has_other_work = |(): &()| {
            !self.is_current() || self.partition.is_held() || self.tier().start != tier.start
        };
        let interrupted = self.tiered.changed.wait_until(has_other_work);
        let checking = runtime::timeout(ROUND_TIME_MAX, Box::pin(self.check_until(to)));
        let is_stuck = match race(interrupted, checking).await {
            Either::Left(()) => false,
            Either::Right(Ok(Ok(()))) => {
                self.tiered.last_copy.take();
                false
            }
            Either::Right(Err(_) | Ok(Err(RemoteError::Unavailable(_)))) => {
                self.checked_end.get() == before
            }
            Either::Right(Ok(Err(error))) => {
                self.tiered
                    .last_copy
                    .replace(Some((self.checked_end.get(), error)));
                false
            }
        };
        let checked = self.checked_end.get();
        if before < checked && checked < to {
            self.tiered.changed.set(());
        }
        // A read may have found a damaged block in an object whose footer is intact.
        let lost = self.objects().lost_offset().filter(|&it| it >= start);
        if is_stuck {
            let interrupted = self.tiered.changed.wait_until(has_other_work);
            if let Either::Right(true) = race(interrupted, Box::pin(self.trusts_commits())).await {
                return to;
            }
        }
        checked.min(to).min(lost.unwrap_or(to))
    }

    /// Returns whether the disk is full during an outage, which refutes no commit and must not stop
    /// the producers. A listing alone would not show an outage, because it waits behind uploads.
    pub(super) async fn trusts_commits(&self) -> bool {
        let is_allowed = || self.is_disk_full() && !self.knows_of_loss();
        let response = race(
            Box::pin(self.until_listed()),
            Box::pin(self.until_downloaded()),
        );
        is_allowed() && runtime::timeout(OUTAGE_TIME_MIN, response).await.is_err() && is_allowed()
    }

    fn knows_of_loss(&self) -> bool {
        let start = self
            .log()
            .positions()
            .start
            .max(self.tier().start_or_zero());
        self.objects().lost_offset() >= Some(start)
            || self.tiered.last_copy_fault(start).is_some()
            || self.shard.remote.store().is_ok_and(Store::lacks_bucket)
    }

    async fn until_downloaded(&self) {
        while let Err(RemoteError::Unavailable(_)) = self.shard.remote.check_downloads().await {
            self.back_off().await;
        }
    }

    async fn until_listed(&self) {
        while self.objects().list().next_page(Key::parse).await.is_err() {
            self.back_off().await;
        }
    }

    async fn check_until(&self, to: Offset) -> Result<(), RemoteError> {
        while self.checked_end.get() < to {
            let end = self.objects().check_stored(self.checked_end.get()).await?;
            // The rest of the object may stay on the disk for days, and is then checked again.
            self.checked_end.set(end.min(to));
        }
        Ok(())
    }
}
