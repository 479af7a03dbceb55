//! DescribeProducers (61) returns the producer state of partitions (KIP-664).

use crate::schema::{call, message};

call!(DescribeProducers);

message! {
    pub struct Request {
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        pub partition_indexes: Vec<i32> [0+],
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
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub active_producers: Vec<Producer> [0+],
    }
}

message! {
    pub struct Producer {
        pub producer_id: i64 [0+],
        pub producer_epoch: i32 [0+],
        /// The sequence number of the producer's last record, or -1 if there is none.
        pub last_sequence: i32 [0+] default (-1),
        /// The timestamp of the last batch in milliseconds since the Unix epoch, or -1 if there is
        /// none.
        pub last_timestamp: i64 [0+] default (-1),
        /// The coordinator epoch of the last transaction, or -1 if there is none.
        pub coordinator_epoch: i32 [0+],
        /// The first offset of the open transaction, or -1 if there is none.
        pub current_txn_start_offset: i64 [0+] default (-1),
    }
}
