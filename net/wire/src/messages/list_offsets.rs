//! ListOffsets (2) looks up an offset by timestamp, or at either end of the log.

use crate::schema::{call, message};

call!(ListOffsets);

/// Requests the high watermark, or the last stable offset for `read_committed`.
pub const LATEST: i64 = -1;
/// Requests the log start offset.
pub const EARLIEST: i64 = -2;
/// Requests the record with the highest timestamp (KIP-734, version 7).
pub const MAX_TIMESTAMP: i64 = -3;
/// Requests the first offset on local disk (KIP-405, version 8).
pub const EARLIEST_LOCAL: i64 = -4;
/// Requests the last offset in tiered storage (KIP-1005, version 9).
pub const LATEST_TIERED: i64 = -5;
/// Requests the first offset that is not in tiered storage yet (KIP-1023, version 11).
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// As the replica ID, makes [`LATEST`] return the log end offset, which may not be committed.
pub const DEBUGGING_REPLICA_ID: i32 = -2;

message! {
    pub struct Request {
        /// The follower's node ID, -1 for a consumer, or [`DEBUGGING_REPLICA_ID`].
        pub replica_id: i32 [0+],
        /// 0 for `read_uncommitted`, or 1 for `read_committed`.
        pub isolation_level: i8 [2+],
        pub topics: Vec<Topic> [0+],
        /// The time limit for lookups that need remote storage.
        pub timeout_ms: i32 [10+ ignorable],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        /// The leader epoch known to the client, or -1 if unknown.
        pub current_leader_epoch: i32 [4+ ignorable] default (-1),
        /// Milliseconds since the Unix epoch, or one of the negative constants in this module.
        pub timestamp: i64 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [2+ ignorable],
        /// The results, in request order.
        pub topics: Vec<TopicResponse> [0+],
    }
}

message! {
    pub struct TopicResponse {
        pub name: String [0+],
        pub partitions: Vec<PartitionResponse> [0+],
    }
}

message! {
    pub struct PartitionResponse {
        pub partition_index: i32 [0+],
        pub error_code: i16 [0+],
        /// The record's timestamp, or -1 if no record was found or an end of the log was requested.
        pub timestamp: i64 [1+] default (-1),
        /// The first offset at or after the timestamp, or -1 if there is none.
        pub offset: i64 [1+] default (-1),
        /// The leader epoch of the record, or -1 if unknown.
        pub leader_epoch: i32 [4+] default (-1),
    }
}
