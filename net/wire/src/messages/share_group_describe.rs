//! ShareGroupDescribe (77) returns the state and members of share groups (KIP-932).

pub use crate::messages::consumer_group_describe::{Assignment, TopicPartitions};
use crate::schema::{call, message};

call!(ShareGroupDescribe);

message! {
    pub struct Request {
        pub group_ids: Vec<String> [0+],
        pub include_authorized_operations: bool [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub groups: Vec<Group> [0+],
    }
}

message! {
    pub struct Group {
        /// A group of another type gets `GROUP_ID_NOT_FOUND`.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub group_id: String [0+],
        /// `Empty` or `Stable`.
        pub group_state: String [0+],
        pub group_epoch: i32 [0+],
        /// The group epoch for which the assignments were computed.
        pub assignment_epoch: i32 [0+],
        pub assignor_name: String [0+],
        pub members: Vec<Member> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub authorized_operations: i32 [0+] default (i32::MIN),
    }
}

message! {
    pub struct Member {
        pub member_id: String [0+],
        pub rack_id: Option<String> [0+] null [0+],
        pub member_epoch: i32 [0+],
        pub client_id: String [0+],
        pub client_host: String [0+],
        pub subscribed_topic_names: Vec<String> [0+],
        pub assignment: Assignment [0+],
    }
}
