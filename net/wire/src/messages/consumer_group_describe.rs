//! ConsumerGroupDescribe (69) returns the state and members of groups that use the consumer
//! protocol (KIP-848).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(ConsumerGroupDescribe);

/// The `member_type` of a member that uses the classic protocol.
pub const MEMBER_CLASSIC: i8 = 0;
/// The `member_type` of a member that uses the consumer protocol.
pub const MEMBER_CONSUMER: i8 = 1;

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
        /// A classic group gets `GROUP_ID_NOT_FOUND`.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub group_id: String [0+],
        /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
        pub group_state: String [0+],
        pub group_epoch: i32 [0+],
        /// The group epoch for which the target assignments were computed.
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
        pub instance_id: Option<String> [0+] null [0+],
        pub rack_id: Option<String> [0+] null [0+],
        pub member_epoch: i32 [0+],
        pub client_id: String [0+],
        pub client_host: String [0+],
        pub subscribed_topic_names: Vec<String> [0+],
        pub subscribed_topic_regex: Option<String> [0+] null [0+],
        pub assignment: Assignment [0+],
        pub target_assignment: Assignment [0+],
        pub member_type: i8 [1+ ignorable] default (-1),
    }
}

message! {
    pub struct Assignment {
        pub topic_partitions: Vec<TopicPartitions> [0+],
    }
}

message! {
    pub struct TopicPartitions {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub topic_name: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}
