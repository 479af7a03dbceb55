//! Entries without batches: placed in a round of their own accord, awaited until they are synced.

use runtime::Receiver;
use types::{LeaderEpoch, Offset};

use super::handle::Log;
use crate::error::{Error, Offline};
use crate::frame::Entry;
use crate::log_core::Appends;

impl Log {
    /// Starts a leader's epoch at the end of the log; known or older ones change nothing.
    ///
    /// Durable when it returns, whoever started it; required before the first append in the epoch.
    ///
    /// *Errors*: [`Error::Offline`].
    pub async fn start_epoch(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        loop {
            // A truncation may remove it.
            self.wait_until_open().await?;
            let latest = {
                let state = &mut *self.core.state.borrow_mut();
                state.epochs.note(epoch, state.end);
                state.epochs.latest()
            };
            let is_latest_durable = || self.core.state.borrow().durable_epoch == latest.0;
            if is_latest_durable() {
                return Ok(());
            }
            let (epoch, first) = latest;
            self.place(Entry::Epoch { epoch, first }).await?;
            let state = &mut *self.core.state.borrow_mut();
            if state.epochs.latest() == latest {
                state.durable_epoch = epoch;
            }
        }
    }

    /// Notes where an epoch started, as its leader says, once the log has come so far without a record of it.
    ///
    /// Nothing waits: the journal has it before whatever is copied later. What is known, or cannot be, changes
    /// nothing, so that a follower may pass on what every answer of its leader says.
    pub fn note_epoch(&self, epoch: LeaderEpoch, start: Offset) {
        let is_new = {
            let state = &mut *self.core.state.borrow_mut();
            // Records behind the start are of another epoch, unless they were deleted.
            let is_reached = start == state.end || (start < state.end && state.start == state.end);
            let is_new =
                epoch > state.epochs.latest().0 && is_reached && state.appends == Appends::Open;
            if is_new {
                state.epochs.note(epoch, start);
            }
            is_new
        };
        if is_new {
            self.tell(Entry::Epoch {
                epoch,
                first: start,
            });
        }
    }

    /// Notes below which offset tombstones are missing in what the log is about to copy, as its leader says
    /// ([`Log::tombstones_removed`]).
    ///
    /// Nothing waits: the journal has it before whatever is copied later.
    pub fn note_tombstones_removed(&self, removed: Offset) {
        if removed > self.tombstones_removed() {
            self.tell(Entry::Tombstones { removed });
        }
    }

    /// Has the journal know an empty log from the next round on; does not wait for it.
    ///
    /// Else it would know the log with its first batch or at the next start, and until then nobody could
    /// say which data directory it was made in.
    pub fn make_known(&self) {
        self.tell(Entry::Start {
            segment: Offset::ZERO,
            first: Offset::ZERO,
        });
    }

    /// Puts an entry into the next round and waits until it is synced.
    pub(super) async fn place(&self, entry: Entry) -> Result<(), Offline> {
        self.check_open()?;
        match self.enlist(entry).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.core.check_online().err().unwrap_or(Offline::Closed)),
        }
    }

    /// Puts an entry into the next round for which nobody waits.
    fn tell(&self, entry: Entry) {
        // Without a next round there is nobody to tell.
        if self.check_open().is_ok() {
            let _nobody_waits = self.enlist(entry);
        }
    }

    /// Checks that there will be another round.
    fn check_open(&self) -> Result<(), Offline> {
        self.core.check_online()?;
        if self.shared.is_closing() {
            return Err(Offline::Closed);
        }
        Ok(())
    }

    /// Puts an entry into the next round; the receiver is told when it is synced.
    fn enlist(&self, entry: Entry) -> Receiver<()> {
        self.shared.enlist_entry(&self.core, entry)
    }
}
