//! DeleteRecords (21) advances the log start offset of partitions.

use std::ops::Range;

use crate::schema::{call, message};

call!(DeleteRecords);

/// Makes the receiving broker, whether or not it is the leader, discard those damaged or missing
/// records of its replica that no other replica has. This is a riverrun extension, and Kafka
/// responds with `OFFSET_OUT_OF_RANGE`.
pub const ONLY_LOST_RECORDS: i64 = -1000;

/// Each of these offsets is like [`ONLY_LOST_RECORDS`], but covers only the list to which
/// VerifyReplica has given that ID. It fails with `OFFSET_NOT_AVAILABLE` if that list is gone.
pub const LIST_IDS: Range<i64> = -(3 << 48)..-(2 << 48);

/// With this timeout, a broker that can list lost records refuses [`ONLY_LOST_RECORDS`] in the same
/// way. Releases up to 0.6.0 take it for zero.
pub const TIMEOUT_PREFERS_LIST: i32 = -1000;

message! {
    pub struct Request {
        pub topics: Vec<Topic> [0+],
        pub timeout_ms: i32 [0+],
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
        /// The first offset to keep, -1 for the high watermark, or [`ONLY_LOST_RECORDS`].
        pub offset: i64 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// The new log start offset, or -1 on error.
        pub low_watermark: i64 [0+],
        pub error_code: i16 [0+],
    }
}
