//! DeleteShareGroupOffsets (92) deletes what a share group without members has stored about some
//! topics (KIP-932).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(DeleteShareGroupOffsets);

message! {
    pub struct Request {
        pub group_id: String [0+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub topic_name: String [0+],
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
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
