//! AlterPartitionReassignments (45) starts or cancels partition reassignments.
//!
//! See KIP-455 and KIP-860 (preserving the replication factor).

use crate::schema::{call, message};

call!(AlterPartitionReassignments);

message! {
    pub struct Request {
        pub timeout_ms: i32 [0+] default (60_000),
        pub allow_replication_factor_change: bool [1+] default (true),
        pub topics: Vec<Topic> [0+],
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
        /// The target replicas with the preferred leader first, or null to cancel the reassignment.
        pub replicas: Option<Vec<i32>> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub allow_replication_factor_change: bool [1+ ignorable] default (true),
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub responses: Vec<TopicResult> [0+],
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
        /// Possible errors include `UNKNOWN_TOPIC_OR_PARTITION`, `INVALID_REPLICATION_FACTOR`,
        /// `INVALID_REPLICA_ASSIGNMENT`, and `NO_REASSIGNMENT_IN_PROGRESS` for a cancellation.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
