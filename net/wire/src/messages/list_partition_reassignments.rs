//! ListPartitionReassignments (46) lists the reassignments in progress (KIP-455).

pub use crate::messages::describe_producers::Topic;
use crate::schema::{call, message};

call!(ListPartitionReassignments);

message! {
    pub struct Request {
        pub timeout_ms: i32 [0+] default (60_000),
        /// Null selects all topics.
        pub topics: Option<Vec<Topic>> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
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
        /// All current replicas, including those being added or removed.
        pub replicas: Vec<i32> [0+],
        pub adding_replicas: Vec<i32> [0+],
        pub removing_replicas: Vec<i32> [0+],
    }
}
