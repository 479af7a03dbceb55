//! AddPartitionsToTxn (24) adds partitions to a transaction before the producer writes to them.
//!
//! Kafka's versions 4 and 5 are used only between its brokers, and are not supported.

use crate::schema::{call, message};

call!(AddPartitionsToTxn);

message! {
    pub struct Request {
        pub v3_and_below_transactional_id: String [0-3],
        pub v3_and_below_producer_id: i64 [0-3],
        pub v3_and_below_producer_epoch: i16 [0-3],
        pub v3_and_below_topics: Vec<Topic> [0-3],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub results_by_topic_v3_and_below: Vec<TopicResult> [0-3],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub results_by_partition: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// If one partition cannot be added, the others get `OPERATION_NOT_ATTEMPTED`.
        pub partition_error_code: i16 [0+],
    }
}
