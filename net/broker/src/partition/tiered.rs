//! The reads, lookups and deletions of a tiered partition.
//!
//! The log's start is only the local start offset. Clients see the log start offset of the tier,
//! and the records between the two are in the object store.

use std::rc::Rc;
use std::time::Duration;

use storage::{AbortedTransaction, ReadError, ReadLimits, ReadResult, TimestampOffset};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::handle::{Partition, PartitionError};
use super::role::{Isolation, Role};
use super::tier_link::DeletionGuard;
use crate::mutants::{Mutant, is_on};
use crate::remote::{RemoteError, Tiered};

/// The interval at which the first commit looks whether earlier deletions have ended.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_millis(10);

type Found = Result<Option<TimestampOffset>, PartitionError>;

impl Partition {
    pub(crate) fn tiered(&self) -> Option<Rc<Tiered>> {
        self.tier_link.current()
    }

    /// Sets the partition's tier, or applies changes to it. The caller then assigns the role.
    pub(crate) fn set_tiered(&self, tiered: Option<Rc<Tiered>>) {
        let before = self.tier_link.summary();
        let previous = self.tier_link.replace(tiered);
        if self.tier_link.summary() != before {
            self.interrupt_fetches();
        }
        // The tasks of a new tier have not run yet, and those of a replaced one must end.
        if let Some(previous) = previous {
            previous.last_high_watermark.set(self.high_watermark());
            previous.changed.set(());
        }
    }

    /// Makes the tasks of a tiered partition look at it again.
    pub(crate) fn wake_tiering(&self) {
        if let Some(tiered) = self.tiered() {
            tiered.changed.set(());
        }
    }

    /// Wakes the fetches and share groups that wait for a download.
    pub(crate) fn wake_readers(&self) {
        self.interrupt_fetches();
        self.log().progress().update(|_| ());
    }

    /// Returns whether the replica has no role and serves nothing, because its log may contradict
    /// the tier.
    pub fn is_held(&self) -> bool {
        self.tier_link.is_held()
    }

    /// Holds the replica while its log restarts at the tiered end. The caller then assigns the role.
    pub(crate) async fn hold_during<T>(&self, restart: impl Future<Output = T>) -> T {
        self.tier_link.hold_during(restart).await
    }

    /// Returns whether the log is being restarted, possibly for a tier that has been replaced.
    pub(crate) fn is_restarting(&self) -> bool {
        self.tier_link.is_restarting()
    }

    /// Returns the log start offset that clients see.
    pub fn start_offset(&self) -> Offset {
        (self.tier_link.start()).unwrap_or_else(|| self.log().positions().start)
    }

    /// Returns one line that names a damaged file or object, or another fault.
    pub fn fault(&self) -> Option<String> {
        let of_log = self.log().fault().map(|it| it.text.to_string());
        of_log.or_else(|| self.tiered()?.fault(self.log().positions().start))
    }

    /// Returns whether a read at `from` may need [`Self::read_tiered`], depending on its isolation.
    pub(crate) fn is_tiered_at(&self, from: Offset) -> bool {
        self.needs_tier(from, Isolation::ReadCommitted)
    }

    /// Returns whether a read at `from` must use [`Self::read_tiered`] instead of the log.
    pub(super) fn needs_tier(&self, from: Offset, isolation: Isolation) -> bool {
        self.tier_link.start().is_some_and(|start| {
            from < start
                || self.log().is_deleted(from)
                || Some(from) < self.overruled_end(isolation)
        })
    }

    /// Returns the offset below which the log may contradict the tier since an unclean election.
    ///
    /// A follower may still have other records. Any replica may have lost the marker of a tiered
    /// transaction, and then takes the producer's next marker for its result.
    fn overruled_end(&self, isolation: Isolation) -> Option<Offset> {
        let tiered = self.tiered()?;
        let unclean = tiered.epochs.borrow().unclean()?;
        let end = tiered.tier().end();
        if isolation == Isolation::ReadCommitted
            && self.log().has_transactions()
            && !is_on(Mutant::LostMarkerIgnored)
        {
            return Some(self.log().reached_at(unclean).map_or(end, |it| it.min(end)));
        }
        (self.role() == Role::Follower && self.log().latest_epoch() < unclean).then_some(end)
    }

    /// Returns the offset from which no read needs the object store.
    pub(crate) fn locally_readable_from(&self) -> Offset {
        let overruled = self.overruled_end(Isolation::ReadCommitted);
        self.log()
            .positions()
            .start
            .max(overruled.unwrap_or(Offset::ZERO))
    }

    /// Returns whether a read at `from` would return nothing until a download has ended, and starts
    /// that download.
    pub(crate) fn awaits_download(&self, from: Offset) -> bool {
        self.is_tiered_at(from) && self.tiered().is_some_and(|it| !it.objects.is_ready(from))
    }

    /// Returns whether a download is running whose end wakes the readers at `from`.
    pub fn is_downloading(&self, from: Offset) -> bool {
        self.tiered()
            .is_some_and(|it| it.objects.is_downloading(from))
    }

    /// Reads from the cache of the object store. The result is empty during a download, whose end
    /// calls [`Self::wake_readers`].
    pub(crate) fn read_tiered(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: ByteCount,
    ) -> Result<(ReadResult, Vec<AbortedTransaction>), PartitionError> {
        let (start, local) = (self.start_offset(), self.log().positions());
        let Some(tiered) = self.tiered().filter(|_| from >= start) else {
            let (offset, end) = (from, local.end);
            return Err(ReadError::OutOfRange { offset, start, end }.into());
        };
        let local_start = local.start.max(
            self.overruled_end(Isolation::ReadCommitted)
                .unwrap_or(start),
        );
        Ok(tiered.objects.read(from, limits, memory_max, local_start)?)
    }

    /// Finds the first record below `until` with at least this timestamp, or with the largest one.
    /// This waits for as long as the store is unavailable.
    pub(super) async fn look_up_tiered(
        &self,
        tiered: &Tiered,
        timestamp: Option<TimestampMs>,
        until: Offset,
    ) -> Found {
        loop {
            let start = self.start_offset();
            let local = start.max(self.log().positions().start);
            let found = match timestamp {
                Some(timestamp) => self.first_at(tiered, timestamp, local, until).await,
                None => self.largest(tiered, local).await,
            };
            // A search passes over the records that are deleted while it runs.
            let has_moved = self.start_offset() != start || self.log().is_deleted(local);
            match found {
                Err(PartitionError::Remote(RemoteError::Unavailable(_))) => {}
                _ if has_moved => runtime::sleep(DELETION_CHECK_INTERVAL).await,
                found => return Ok(found?.filter(|it| it.offset < until)),
            }
        }
    }

    /// `local` is the first offset that is searched in the log.
    async fn first_at(
        &self,
        tiered: &Tiered,
        timestamp: TimestampMs,
        local: Offset,
        until: Offset,
    ) -> Found {
        let objects = &tiered.objects;
        let found = objects.offset_for_timestamp(timestamp, local, &self.blocking_work);
        if let Some(found) = found.await? {
            return Ok(Some(found));
        }
        check_gap(tiered, local)?;
        let log = Rc::clone(self.log());
        let search = async move { log.offset_for_timestamp_from(local, timestamp, until).await };
        let found = tiered.on_disk(Box::pin(search)).await;
        Ok(found.ok_or(PartitionError::NotLeader)??)
    }

    /// The result may not be visible yet. An earlier record must not take its place then.
    async fn largest(&self, tiered: &Tiered, local: Offset) -> Found {
        check_gap(tiered, local)?;
        let log = Rc::clone(self.log());
        let search = async move { log.max_timestamp_from(local).await };
        let found = tiered.on_disk(Box::pin(search)).await;
        let found = found.ok_or(PartitionError::NotLeader)??;
        if local == self.start_offset() {
            return Ok(found);
        }
        let least = found.map_or(TimestampMs(0), |it| it.timestamp);
        let earlier = tiered.objects.max_timestamp(least, &self.blocking_work);
        Ok(earlier.await?.or(found))
    }

    /// Raises the log start offset of the tier to `to`, or to that of the log if it has none yet.
    pub(crate) async fn commit_start(
        &self,
        tiered: &Tiered,
        to: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), PartitionError> {
        // A deletion from before the tier would otherwise leave a gap below the log.
        while tiered.tier().start.is_none() && self.tier_link.is_deleting() {
            runtime::sleep(DELETION_CHECK_INTERVAL).await;
        }
        let local_start = self.log().positions().start;
        let Some(commit) = tiered.tier().start_commit(to, local_start, epoch) else {
            return Ok(());
        };
        let has_response = tiered.objects.commit(commit).await;
        if tiered.tier().start >= Some(commit.start) {
            Ok(())
        } else if has_response {
            Err(PartitionError::NotLeader)
        } else {
            Err(PartitionError::TimedOut)
        }
    }

    /// Commits `to` as the log start offset, deletes the local records below it, and returns it.
    pub(super) async fn delete_tiered(
        &self,
        tiered: &Tiered,
        to: Offset,
        epoch: LeaderEpoch,
    ) -> Result<Offset, PartitionError> {
        self.commit_start(tiered, to, epoch).await?;
        let (tier, log, deleting) = (tiered.tier(), Rc::clone(self.log()), self.begin_deletion());
        let to = tier.deleted_below(self.high_watermark());
        let deletion = async move {
            let deleted = log.delete_prefix(to).await;
            drop(deleting);
            deleted
        };
        let deleted = tiered.on_disk(Box::pin(deletion)).await;
        deleted.ok_or(PartitionError::NotLeader)??;
        self.notify_log_change();
        Ok(tier.start_or_zero())
    }

    /// Returns whether the tier has the records that a local read at `from` has found damaged.
    pub(super) fn tier_replaces(&self, from: Offset, error: &ReadError) -> bool {
        matches!(error, ReadError::Corrupt { .. })
            && self.tiered().is_some_and(|it| from < it.tier().end())
    }

    /// Returns whether a damaged segment has tiered records that this replica has yet to delete.
    pub(super) fn has_tiered_damage(&self) -> bool {
        let Some(tier) = self.tiered().map(|it| it.tier()) else {
            return false;
        };
        if self.is_held() {
            // An unverified tier may have any record. Otherwise the damage is what holds the log.
            return !tier.is_verified;
        }
        let (end, local) = (tier.end(), self.log().positions());
        local.start < end
            && end <= local.high_watermark
            && self.log().damaged_segments().iter().any(|&base| base < end)
    }

    /// Deletes the local records below `to`, and tells the followers.
    pub(crate) async fn delete_local(&self, to: Offset) -> Result<Offset, storage::Error> {
        let _deleting = self.begin_deletion();
        let start = self.log().delete_prefix(to).await?;
        self.notify_log_change();
        Ok(start)
    }

    /// Returns a guard for anything that may raise the local start offset.
    pub(crate) fn begin_deletion(&self) -> DeletionGuard {
        self.tier_link.begin_deletion()
    }
}

fn check_gap(tiered: &Tiered, local_start: Offset) -> Result<(), RemoteError> {
    let tier = tiered.tier();
    if tier.has_gap(local_start) {
        return Err(RemoteError::Gap(tier.end()));
    }
    Ok(())
}
