//! AlterShareGroupOffsets (91) sets the start offsets of a share group without members (KIP-932).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(AlterShareGroupOffsets);

message! {
    pub struct Request {
        pub group_id: String [0+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub topic_name: String [0+],
        pub partitions: Vec<Partition> [0+],
        /// Unless it is zero, the topic fails with `POLICY_VIOLATION` if it is not the mirror with
        /// this ID, so that a late copier cannot move a group. This is a riverrun extension.
        pub mirror_id: TopicId [0+ tag 20000] default (TopicId::ZERO),
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        pub start_offset: i64 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub responses: Vec<TopicResponse> [0+],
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
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
