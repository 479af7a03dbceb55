//! OffsetDelete (47) deletes committed offsets of a group (KIP-496).

use crate::schema::{call, message};

call!(OffsetDelete);

message! {
    pub struct Request {
        pub group_id: String [0+],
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
    }
}

message! {
    pub struct Response {
        /// Possible errors include `INVALID_GROUP_ID`, `GROUP_ID_NOT_FOUND`, the coordinator
        /// errors, and `NON_EMPTY_GROUP` if the group has members that are not consumers.
        pub error_code: i16 [0+],
        pub throttle_time_ms: i32 [0+ ignorable],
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
        /// Possible errors include `UNKNOWN_TOPIC_OR_PARTITION` and `GROUP_SUBSCRIBED_TO_TOPIC`.
        pub error_code: i16 [0+],
    }
}
