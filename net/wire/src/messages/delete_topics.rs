//! DeleteTopics (20) deletes topics by name or by ID.

use types::ids::TopicId;

use crate::schema::{call, message};

call!(DeleteTopics);

message! {
    pub struct Request {
        pub topics: Vec<Topic> [6+],
        pub topic_names: Vec<String> [0-5 ignorable],
        pub timeout_ms: i32 [0+],
    }
}

message! {
    pub struct Topic {
        /// Null if the topic is identified by ID.
        pub name: Option<String> [6+] null [6+],
        /// Zero if the topic is identified by name.
        pub topic_id: TopicId [6+] default (TopicId::ZERO),
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        pub responses: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        /// Null if the request used an unknown topic ID.
        pub name: Option<String> [0+] null [6+],
        pub topic_id: TopicId [6+ ignorable] default (TopicId::ZERO),
        pub error_code: i16 [0+],
        pub error_message: Option<String> [5+ ignorable] null [5+],
    }
}
