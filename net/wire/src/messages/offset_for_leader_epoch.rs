//! OffsetForLeaderEpoch (23) returns the end offset of a leader epoch, which is used to detect log
//! divergence.
//!
//! See KIP-101, KIP-279 and KIP-320.

use crate::schema::{call, message};

call!(OffsetForLeaderEpoch);

message! {
    pub struct Request {
        /// The follower's node ID, -1 for a consumer, or -2 for a debugging client that can see the
        /// whole log.
        pub replica_id: i32 [3+ ignorable] default (-2),
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub topic: String [0+],
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition: i32 [0+],
        /// The leader epoch known to the client, or -1 if unknown.
        pub current_leader_epoch: i32 [2+ ignorable] default (-1),
        /// The epoch whose end offset is requested.
        pub leader_epoch: i32 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [2+ ignorable],
        /// The results, in request order.
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub topic: String [0+],
        pub partitions: Vec<EpochEndOffset> [0+],
    }
}

message! {
    pub struct EpochEndOffset {
        pub error_code: i16 [0+],
        pub partition: i32 [0+],
        /// The largest epoch that is not above the requested one, or -1 if there is none.
        pub leader_epoch: i32 [1+ ignorable] default (-1),
        /// The first offset after that epoch, or -1 if there is none.
        pub end_offset: i64 [0+] default (-1),
    }
}
