//! ElectLeaders (43) triggers leader elections.
//!
//! See KIP-183 and KIP-460 (unclean elections).

use crate::schema::{call, message};

call!(ElectLeaders);

/// Elects the first replica in the assignment if it is in the ISR.
pub const ELECTION_PREFERRED: i8 = 0;
/// Elects any replica if the partition has no leader, even if that loses records.
pub const ELECTION_UNCLEAN: i8 = 1;

message! {
    pub struct Request {
        /// One of the `ELECTION_` constants.
        pub election_type: i8 [1+],
        /// Null selects all partitions.
        pub topic_partitions: Option<Vec<Topic>> [0+] null [0+],
        pub timeout_ms: i32 [0+] default (60_000),
    }
}

message! {
    pub struct Topic {
        pub topic: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [1+],
        /// If all partitions were requested, those that needed no election are omitted.
        pub replica_election_results: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub topic: String [0+],
        pub partition_result: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_id: i32 [0+],
        /// Possible errors include `UNKNOWN_TOPIC_OR_PARTITION`, `PREFERRED_LEADER_NOT_AVAILABLE`,
        /// `ELIGIBLE_LEADERS_NOT_AVAILABLE` and `ELECTION_NOT_NEEDED`.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
