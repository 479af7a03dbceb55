//! ShareGroupHeartbeat (76) joins and leaves a share group, and returns the member's assignment
//! (KIP-932).

pub use crate::messages::consumer_group_heartbeat::{Assignment, TopicPartitions};
use crate::schema::{call, message};

call!(ShareGroupHeartbeat);

message! {
    /// A null field has not changed since the member's last heartbeat.
    pub struct Request {
        pub group_id: String [0+],
        /// Chosen by the client.
        pub member_id: String [0+],
        /// 0 joins, and -1 leaves.
        pub member_epoch: i32 [0+],
        pub rack_id: Option<String> [0+] null [0+],
        pub subscribed_topic_names: Option<Vec<String>> [0+] null [0+],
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
