//! DeleteRecords (21) advances the log start offset of partitions.

use crate::schema::{call, message};

call!(DeleteRecords);

/// Makes the receiving broker, whether or not it is the leader, discard those damaged or missing
/// records of its replica that no other replica has. This is a riverrun extension, and Kafka
/// responds with `OFFSET_OUT_OF_RANGE`.
pub const ONLY_LOST_RECORDS: i64 = -1000;

/// Like [`ONLY_LOST_RECORDS`], but covers only the offsets that the broker has last listed in
/// response to VerifyReplica. It fails with `OFFSET_NOT_AVAILABLE` if the broker has no such list.
pub const ONLY_LISTED_RECORDS: i64 = -1001;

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
