//! SyncGroup (14) submits the leader's assignment and returns each member's share of it.
//!
//! See KIP-345 and KIP-559.

use bytes::Bytes;

use crate::schema::{call, message};

call!(SyncGroup);

message! {
    pub struct Request {
        pub group_id: String [0+],
        pub generation_id: i32 [0+],
        pub member_id: String [0+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [3+] null [3+],
        /// If set, it must match the group's, or the request fails with
        /// `INCONSISTENT_GROUP_PROTOCOL`.
        pub protocol_type: Option<String> [5+ ignorable] null [5+],
        /// If set, it must match the group's, or the request fails with
        /// `INCONSISTENT_GROUP_PROTOCOL`.
        pub protocol_name: Option<String> [5+ ignorable] null [5+],
        /// The assignment of every member. Empty unless the sender is the leader.
        pub assignments: Vec<Assignment> [0+],
    }
}

message! {
    pub struct Assignment {
        pub member_id: String [0+],
        /// Opaque to the coordinator. Consumers use the format in `consumer_protocol`.
        pub assignment: Bytes [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// `REBALANCE_IN_PROGRESS` means that the member must rejoin. Other errors include
        /// `ILLEGAL_GENERATION`, `INCONSISTENT_GROUP_PROTOCOL`, `UNKNOWN_MEMBER_ID`,
        /// `FENCED_INSTANCE_ID` and the coordinator errors.
        pub error_code: i16 [0+],
        pub protocol_type: Option<String> [5+ ignorable] null [5+],
        pub protocol_name: Option<String> [5+ ignorable] null [5+],
        /// Empty if the leader assigned nothing to this member.
        pub assignment: Bytes [0+],
    }
}
