//! ConsumerGroupHeartbeat (68) joins and leaves a group of the consumer protocol, reports what a
//! member owns, and returns its assignment (KIP-848).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(ConsumerGroupHeartbeat);

message! {
    /// A null field has not changed since the member's last heartbeat.
    pub struct Request {
        pub group_id: String [0+],
        /// Chosen by the client. In version 0 it may be empty when joining.
        pub member_id: String [0+],
        /// 0 joins, -1 leaves, and -2 leaves but keeps the partitions of a static member.
        pub member_epoch: i32 [0+],
        pub instance_id: Option<String> [0+] null [0+],
        pub rack_id: Option<String> [0+] null [0+],
        /// The time that the member may take to revoke partitions, or -1 if it has not changed.
        pub rebalance_timeout_ms: i32 [0+] default (-1),
        pub subscribed_topic_names: Option<Vec<String>> [0+] null [0+],
        /// A pattern in RE2 syntax. An empty one removes the previous pattern.
        pub subscribed_topic_regex: Option<String> [1+] null [1+],
        pub server_assignor: Option<String> [0+] null [0+],
        /// The partitions that the member owns.
        pub topic_partitions: Option<Vec<TopicPartitions>> [0+] null [0+],
    }
}

message! {
    pub struct TopicPartitions {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub member_id: Option<String> [0+] null [0+],
        pub member_epoch: i32 [0+],
        pub heartbeat_interval_ms: i32 [0+],
        /// Null if it has not changed.
        pub assignment: Option<Assignment> [0+] null [0+],
    }
}

message! {
    pub struct Assignment {
        pub topic_partitions: Vec<TopicPartitions> [0+],
    }
}
