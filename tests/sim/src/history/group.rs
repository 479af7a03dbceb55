//! Consumer group events.

use std::time::Duration;

use types::TopicId;

use super::ids::{CommitNumber, Mark};

/// An offset returned by OffsetFetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundOffset {
    pub(crate) offset: i64,
    /// The commit number encoded in the offset's metadata.
    pub(crate) commit: Option<CommitNumber>,
}

/// A consumer group event, as a member observes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupEvent {
    /// A group that consumes one topic was opened.
    Opened { topic: TopicId },
    /// An OffsetCommit request is about to be sent. It is never retried.
    CommitSent {
        commit: CommitNumber,
        offsets: Vec<(i32, i64)>,
    },
    /// A commit was acknowledged for a partition.
    CommitAcknowledged {
        commit: CommitNumber,
        partition: i32,
    },
    /// OffsetFetch returned the committed offsets of some partitions.
    OffsetsSeen {
        asked: Mark,
        offsets: Vec<(i32, Option<FoundOffset>)>,
    },
    /// A member joined a generation.
    Joined { asked: Mark, generation: i32 },
    /// A member received its assignment. `owner` is the instance ID of a static member, and
    /// otherwise the member ID.
    Synced {
        asked: Mark,
        generation: i32,
        owner: String,
        partitions: Vec<i32>,
    },
    /// On a healthy node, all members reached the same generation with every partition assigned.
    Settled { took: Duration, allowed: Duration },
}
