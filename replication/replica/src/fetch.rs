//! The inputs and outputs of leaders and followers: fetches, log offsets, partition metadata and
//! ISR proposals.

use types::{LeaderEpoch, Offset};

use crate::log::EpochEnd;

/// A follower's fetch request for one partition.
///
/// The driver keeps it until the response arrives, and then passes both to the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// A sequence number, incremented for each fetch that requests records.
    pub number: u64,
    /// The current leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub offset: Offset,
    /// The epoch of the record before `offset`, or `None` if the log has never had a record.
    pub last_epoch: Option<LeaderEpoch>,
    pub promised_end: Offset,
    pub log_start: Offset,
    /// If `false`, this fetch only reports progress, because an earlier one is still waiting for
    /// records.
    pub wants_records: bool,
}

/// The result of comparing a follower's log with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The logs are identical up to the fetch offset.
    Matches,
    /// The follower's last epoch ends earlier in the leader's log, or is missing from it.
    Diverges(EpochEnd),
    /// The leader's log start offset is above the fetch offset.
    StartsLater,
}

/// The leader's response for one partition. The records are passed separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    pub relation: Relation,
    pub leader: LeaderMarks,
}

/// The leader's offsets at the time that it sends a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderMarks {
    /// The start offset of the leader's epoch.
    pub epoch_start: Offset,
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub tombstones_removed_to: Offset,
}
