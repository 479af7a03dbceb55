//! Why something was not done.

use thiserror::Error;
use types::{ByteCount, VoterId};

/// A message was dropped: no member sends such a one, or it was for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MessageError {
    #[error("message of {size} bytes is too large")]
    TooLarge { size: usize },
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    #[error("message has version {found}, which is not known")]
    UnknownVersion { found: u8 },
    /// Perhaps for the directory that this one took the place of.
    #[error("message is for {wanted}, and this is {found}")]
    Misdirected { wanted: VoterId, found: VoterId },
    #[error("message does not fit the log: {0}")]
    Implausible(&'static str),
    /// The log is an older copy, or damaged at its end. The member catches up after the next election.
    #[error("the log lacks entries up to index {committed}, which this member had acknowledged")]
    EntriesLost { committed: u64 },
    /// The member cannot follow this leader, and must not go on.
    #[error("the leader lacks entry {index}, which is committed here")]
    Diverged { index: u64 },
}

/// Why nothing was proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// Not the leader, or not one that has applied all that was committed before it led.
    #[error("this member does not lead")]
    NotLeader,
    #[error("entry of {size} bytes is larger than {size_max}")]
    TooLarge { size: usize, size_max: ByteCount },
    /// Too much is not committed yet, the leadership is being handed over, or another change of the
    /// members is under way.
    #[error("the quorum takes no proposal at the moment")]
    Busy,
    #[error("such members cannot be")]
    InvalidMembership,
}
