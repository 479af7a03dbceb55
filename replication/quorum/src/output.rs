//! The outputs and status that a member returns to its caller.

use types::VoterId;
use types::quorum::{Entry, EntryId, HardState, LogContent, Membership};

/// Identifies a write. Later writes have higher IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark(pub(crate) u64);

/// Identifies a read on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadId(pub(crate) u64);

impl ReadId {
    /// Encodes the ID as a raft-rs read context.
    pub(crate) fn context(self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }
}

/// An action for the caller, which must execute them in order. A message that depends on a sync is
/// emitted only after [`crate::Member::persisted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Append this to the log on disk. The member does not wait for the write.
    Write(Write),
    /// Durably replace the whole log, load the state from the snapshot, and then call
    /// [`crate::Member::persisted`]. Inputs are dropped until then.
    Install(Mark, LogContent),
    Send(VoterId, Vec<u8>),
    /// Apply a committed entry. Every member emits the same entries, once each and in order. An
    /// entry without data is a no-op.
    Commit(EntryId, Vec<u8>),
    /// A read has completed. If it is confirmed, it may be served from the current state. Otherwise
    /// it timed out or the member lost its leadership.
    Read {
        id: ReadId,
        is_confirmed: bool,
    },
    /// The membership is final, and former members are no longer needed. The leader emits this
    /// after a membership change and after it is elected.
    Members(Membership),
}

/// An atomic write. If a crash loses it, all later writes must be lost too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub mark: Mark,
    /// Whether anything is waiting for the sync. If not, the write is synced along with the next
    /// one that needs it.
    pub needs_sync: bool,
    pub hard_state: HardState,
    /// These replace existing entries at the same and higher indexes.
    pub entries: Vec<Entry>,
}
