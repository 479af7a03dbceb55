//! DescribeShareGroupOffsets (90) returns the start offsets and the lag of share groups (KIP-932
//! and KIP-1226).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(DescribeShareGroupOffsets);

message! {
    pub struct Request {
        pub groups: Vec<Group> [0+],
    }
}

message! {
    pub struct Group {
        pub group_id: String [0+],
        /// Null for all of the group's partitions.
        pub topics: Option<Vec<Topic>> [0+] null [0+],
    }
}

message! {
    pub struct Topic {
        pub topic_name: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub groups: Vec<GroupResponse> [0+],
    }
}

message! {
    pub struct GroupResponse {
        pub group_id: String [0+],
        pub topics: Vec<TopicResponse> [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct TopicResponse {
        pub topic_name: String [0+],
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResponse> [0+],
    }
}

message! {
    pub struct PartitionResponse {
        pub partition_index: i32 [0+],
        /// The first offset that is not finished, or -1 if the group has not started here.
        pub start_offset: i64 [0+],
        pub leader_epoch: i32 [0+],
        /// The number of records that are not finished, or -1 if it is unknown.
        pub lag: i64 [1+ ignorable] default (-1),
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
