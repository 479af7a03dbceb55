//! The outputs and status that a member returns to its caller.

use types::VoterId;
use types::quorum::{Entry, EntryId, HardState, LogContent, Membership};

/// Identifies a write. Later writes have higher IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub(crate) u64);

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
    Install(WriteId, LogContent),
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
    pub write_id: WriteId,
    /// Whether anything is waiting for the sync. If not, the write is synced along with the next
    /// one that needs it.
    pub needs_sync: bool,
    pub hard_state: HardState,
    /// These replace existing entries at the same and higher indexes.
    pub entries: Vec<Entry>,
}

/// A member's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower { leader: VoterId },
    Leaderless,
}

/// The quorum as seen by one member. Only the leader knows the progress of the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub leader: Option<VoterId>,
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub high_watermark: u64,
    /// During a membership change, these are the outgoing voters, and incoming voters are listed as
    /// observers.
    pub voters: Vec<Replica>,
    pub observers: Vec<Replica>,
}

/// The replication progress of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub id: VoterId,
    /// The index of the member's last entry on disk.
    pub log_end: Option<u64>,
    /// The number of ticks since the member's last response.
    pub last_contact: Option<u64>,
    /// The number of ticks since the member last had the leader's whole log.
    pub caught_up: Option<u64>,
}
