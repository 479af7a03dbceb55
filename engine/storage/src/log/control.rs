//! Control entries: journal entries without batches, which go into the next round.

use types::{LeaderEpoch, Offset};

use super::copy::pending_removal;
use super::handle::Log;
use crate::error::{Error, Offline};
use crate::format::Entry;
use crate::state::Appends;

impl Log {
    /// Durably starts a leader epoch at the log end offset. A known or older epoch changes nothing.
    ///
    /// Must be called before the first append in the epoch. On return the latest epoch is durable,
    /// even if another caller started it. Fails if the log is offline.
    pub async fn start_epoch(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        loop {
            // A truncation in progress could remove the epoch.
            self.wait_until_open().await?;
            let latest = {
                let state = &mut *self.core.state.borrow_mut();
                state.epochs.record(epoch, state.offsets.end());
                state.epochs.latest()
            };
            let is_latest_durable = || self.core.state.borrow().durable_epoch == latest.0;
            if is_latest_durable() {
                return Ok(());
            }
            let (epoch, first) = latest;
            self.commit_entry(Entry::Epoch { epoch, first }).await?;
            let state = &mut *self.core.state.borrow_mut();
            if state.epochs.latest() == latest {
                state.durable_epoch = epoch;
            }
        }
    }

    /// Records the start of an epoch as reported by the leader, if the log has reached that offset
    /// and has no record of the epoch.
    ///
    /// This does not wait, but the entry is journaled before any batch that is copied later. A
    /// known or inconsistent epoch is ignored, so a follower can call this for every fetch
    /// response.
    pub fn assign_epoch(&self, epoch: LeaderEpoch, start: Offset) {
        let is_new = {
            let state = &mut *self.core.state.borrow_mut();
            // Records after `start` belong to another epoch, unless they were deleted.
            let is_reached = start == state.offsets.end()
                || (start < state.offsets.end() && state.offsets.start() == state.offsets.end());
            let is_new =
                epoch > state.epochs.latest().0 && is_reached && state.appends == Appends::Open;
            if is_new {
                state.epochs.record(epoch, start);
            }
            is_new
        };
        if is_new {
            self.submit_entry(Entry::Epoch {
                epoch,
                first: start,
            });
        }
    }

    /// Records the leader's [`Log::tombstones_removed`], before the log copies the batches that it
    /// applies to.
    ///
    /// This does not wait, but the entry is journaled before any batch that is copied later.
    pub fn set_tombstones_removed(&self, removed: Offset) {
        if removed > self.tombstones_removed() {
            self.submit_entry(Entry::Tombstones {
                removed,
                lowers: false,
            });
        }
    }

    /// Lowers an inherited [`Log::tombstones_removed`] to `limit`, but not below the log end offset.
    ///
    /// The mark promises that the values which were deleted below it are gone. Call this before the
    /// log gets records of which that is true only below `limit`. It takes effect at once, and is
    /// journaled before those records.
    pub fn limit_tombstones_removed(&self, limit: Offset) {
        let inherited = pending_removal(&self.core.state.borrow());
        if inherited.is_some_and(|it| it > limit) {
            self.submit_entry(Entry::Tombstones {
                removed: limit.max(self.positions().end),
                lowers: true,
            });
            // A replica that copies this log ends these transactions when it reaches the new mark.
            if limit <= self.positions().end && !self.core.state.borrow().needs_load() {
                self.end_compacted_transactions();
            }
        }
    }

    /// Adds an empty log to the journal in the next round, without waiting for it.
    ///
    /// Otherwise the journal would not list the log until its first batch or the next start, and
    /// there would be no record of which data directory it was created in.
    pub fn register_in_journal(&self) {
        self.submit_entry(Entry::Start {
            segment: Offset::ZERO,
            first: Offset::ZERO,
        });
    }

    /// Puts an entry into the next round and waits until it is synced.
    pub(super) async fn commit_entry(&self, entry: Entry) -> Result<(), Offline> {
        self.check_open()?;
        self.shared.queues.enqueue_entry(&self.core, entry).await
    }

    /// Puts an entry into the next round without waiting for it.
    fn submit_entry(&self, entry: Entry) {
        // The entry is dropped if there will be no further round.
        if self.check_open().is_ok() {
            let _synced = self.shared.queues.enqueue_entry(&self.core, entry);
        }
    }

    /// Checks that there will be another round.
    pub(super) fn check_open(&self) -> Result<(), Offline> {
        self.core.check_online()?;
        if self.shared.is_closing() {
            return Err(Offline::Closed);
        }
        Ok(())
    }
}
