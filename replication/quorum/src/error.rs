//! Errors from receiving messages and proposing entries.

use thiserror::Error;
use types::{ByteCount, VoterId};

/// The reason why a received message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MessageError {
    #[error("message of {size} bytes is too large")]
    TooLarge { size: usize },
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    #[error("message version {found} is not supported")]
    UnknownVersion { found: u8 },
    /// The message may be for a data directory that this member's directory has replaced.
    #[error("message is addressed to {wanted}, but this member is {found}")]
    Misdirected { wanted: VoterId, found: VoterId },
    #[error("invalid message: {0}")]
    Invalid(&'static str),
    /// The log is an older copy, or its end is corrupt. The member catches up after the next
    /// election.
    #[error("the log lacks entries up to index {committed}, which this member had acknowledged")]
    EntriesLost { committed: u64 },
    /// The sender's vote does not count until it has caught up.
    #[error("the sender's data directory is an older copy")]
    OlderCopy,
    /// The two members cannot be in one quorum. It is not decided yet which of them must stop.
    #[error("the sender has committed a different history")]
    Forked,
    /// The sender leads a different history and does not give way. This member must stop.
    #[error("the leader lacks entries that are committed here")]
    Diverged,
    /// This member has been elected without entries that the sender has committed, and must stop.
    #[error("the log lacks entries that the sender has committed")]
    RolledBack,
}

/// The reason why a proposal or read was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// This member is not the leader, or has not yet applied all entries from previous terms.
    #[error("this member is not the leader")]
    NotLeader,
    #[error("entry of {size} bytes is larger than {size_max}")]
    TooLarge { size: usize, size_max: ByteCount },
    /// Too much data is uncommitted, or a leadership transfer or another membership change is in
    /// progress.
    #[error("the quorum cannot accept a proposal at the moment")]
    Busy,
    #[error("the membership change is invalid")]
    InvalidMembership,
}
