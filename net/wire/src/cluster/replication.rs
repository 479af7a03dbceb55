//! The messages that replicate records from leaders to followers.
//!
//! A follower's shard can send fetches for any of its partitions at any time. The leader's shard
//! responds to each fetch when it has something to report. In a response frame, the records follow
//! the partition responses in the same order.

use bytes::Bytes;
use types::TopicId;

use crate::schema::message;

/// The first protocol version with [`PartitionHighWatermark`]. In earlier ones, a new high watermark
/// completes the waiting fetch.
pub const HIGH_WATERMARKS_VERSION: i16 = 2;

/// The first protocol version in which a fetch can get several responses.
pub const STREAMS_VERSION: i16 = 3;

message! {
    /// A set of fetches from a follower's shard to the leader.
    pub struct Fetches {
        /// The epoch of the follower's broker registration.
        pub broker_epoch: i64 [0+],
        pub partitions: Vec<PartitionFetch> [0+],
    }
}

message! {
    /// A follower's fetch for one partition.
    pub struct PartitionFetch {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// Identifies the follower's log. It changes if the replica is assigned again.
        pub incarnation: i64 [0+],
        pub number: i64 [0+],
        pub leader_epoch: i32 [0+],
        /// The follower's log end offset. `last_epoch` is the epoch of the preceding record, or -1
        /// if there never was one.
        pub offset: i64 [0+],
        pub last_epoch: i32 [0+],
        /// The follower's records below this offset meet the topic's durability requirement.
        pub persisted_end: i64 [0+],
        pub log_start: i64 [0+],
        pub wants_records: bool [0+],
        /// The unsigned CRC of the batch before `offset`, or -1 if it is not to be compared.
        pub last_checksum: i64 [0+ tag 0] default (-1),
    }
}

message! {
    /// A set of fetch responses from a leader's shard.
    pub struct FetchResponses {
        pub partitions: Vec<PartitionFetchResponse> [0+],
        /// These are older than the responses in the same frame.
        pub high_watermarks: Vec<PartitionHighWatermark> [2+],
    }
}

message! {
    /// A new high watermark for a fetch that matches and keeps waiting for records.
    pub struct PartitionHighWatermark {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The `number` of the waiting fetch.
        pub number: i64 [0+],
        pub high_watermark: i64 [0+],
    }
}

/// The follower's log matches the leader's, and records follow.
pub const MATCHES: i8 = 0;
/// The leader epochs show that the logs diverge at `end_offset`.
pub const DIVERGES: i8 = 1;
/// The leader's log start offset is above the fetch offset.
pub const STARTS_LATER: i8 = 2;
/// The node is not the leader, or is not the leader yet.
pub const REFUSED: i8 = 3;
/// The leader's batch before the fetch offset does not have the fetch's `last_checksum`.
pub const CONFLICTS: i8 = 4;

message! {
    /// The leader's response to one [`PartitionFetch`].
    pub struct PartitionFetchResponse {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The `number` of the corresponding fetch.
        pub number: i64 [0+],
        pub leader_epoch: i32 [0+],
        /// One of [`MATCHES`], [`DIVERGES`], [`STARTS_LATER`], [`REFUSED`] and [`CONFLICTS`].
        pub relation: i8 [0+],
        /// For [`DIVERGES`], the epoch that ends at `end_offset` in the leader's log.
        pub end_epoch: i32 [0+],
        pub end_offset: i64 [0+],
        /// The start offset of the leader's current epoch.
        pub epoch_start: i64 [0+],
        pub high_watermark: i64 [0+],
        pub log_start: i64 [0+],
        pub tombstones_removed_to: i64 [0+],
        /// The size in bytes of this partition's records, which follow the responses.
        pub size: i32 [0+],
        /// The offset that the records continue, or -1 for that of the fetch.
        pub fetch_offset: i64 [3+ ignorable] default (-1),
        /// Whether the fetch stays open, and its next response continues at `records_end`.
        pub stays_open: bool [3+],
        /// The offset after those records, or -1.
        pub records_end: i64 [0+ tag 0] default (-1),
        /// When the leader's records were appended. Only a first response to a follower that may
        /// lack some has these times.
        pub append_times: Bytes [0+ tag 1],
    }
}
