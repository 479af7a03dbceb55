//! CreatePartitions (37) adds partitions to topics.

use crate::schema::{call, message};

call!(CreatePartitions);

message! {
    pub struct Request {
        pub topics: Vec<Topic> [0+],
        pub timeout_ms: i32 [0+],
        pub validate_only: bool [0+],
        /// Makes the request fail with `POLICY_VIOLATION` for each topic that is not a mirror. This
        /// is a riverrun extension.
        pub only_mirrors: bool [2+ tag 20000],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        /// The new total number of partitions.
        pub count: i32 [0+],
        /// The replicas of each new partition, or null to let the controller choose.
        pub assignments: Option<Vec<Assignment>> [0+] null [0+],
    }
}

message! {
    pub struct Assignment {
        /// The replicas, with the preferred leader first.
        pub broker_ids: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub results: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
