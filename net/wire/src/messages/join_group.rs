//! JoinGroup (11) joins a group, or rejoins it during a rebalance. The response is delayed until
//! the other members have joined, and the leader's response lists them all.
//!
//! See KIP-62 (rebalance timeout), KIP-345 (static membership), KIP-394 (member ID required),
//! KIP-559, KIP-800 (reason) and KIP-814 (skip assignment).

use bytes::Bytes;

use crate::schema::{call, message};

call!(JoinGroup);

message! {
    pub struct Request {
        pub group_id: String [0+],
        /// The coordinator removes the member after this long without a heartbeat.
        pub session_timeout_ms: i32 [0+],
        /// The time allowed for rejoining during a rebalance, or -1 to use the session timeout.
        pub rebalance_timeout_ms: i32 [1+ ignorable] default (-1),
        /// Empty for a new member.
        pub member_id: String [0+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [5+] null [5+],
        /// For example `consumer` or `connect`.
        pub protocol_type: String [0+],
        /// The protocols that the member supports, in order of preference.
        pub protocols: Vec<Protocol> [0+],
        /// The reason for joining, which the broker logs.
        pub reason: Option<String> [8+ ignorable] null [8+],
    }
}

message! {
    pub struct Protocol {
        /// For consumers, this is the name of an assignor.
        pub name: String [0+],
        /// Opaque data for the group leader. Consumers use the format in `consumer_protocol`.
        pub metadata: Bytes [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [2+ ignorable],
        /// `MEMBER_ID_REQUIRED` means that the member must retry with the returned `member_id`.
        /// Other errors include `INCONSISTENT_GROUP_PROTOCOL`, `INVALID_GROUP_ID`,
        /// `UNKNOWN_MEMBER_ID`, `INVALID_SESSION_TIMEOUT`, `GROUP_MAX_SIZE_REACHED`,
        /// `FENCED_INSTANCE_ID` and the coordinator errors.
        pub error_code: i16 [0+],
        /// Set to -1 on error.
        pub generation_id: i32 [0+] default (-1),
        pub protocol_type: Option<String> [7+ ignorable] null [7+],
        /// The selected protocol. On error it is null, or empty in older versions.
        pub protocol_name: Option<String> [0+] null [7+],
        /// The member ID of the leader, which computes the assignment.
        pub leader: String [0+],
        /// Whether the leader must keep the existing assignment.
        pub skip_assignment: bool [9+],
        /// The ID of the requesting member, or the ID that it must retry with.
        pub member_id: String [0+],
        /// All members of the group. Empty unless the recipient is the leader.
        pub members: Vec<Member> [0+],
    }
}

message! {
    pub struct Member {
        pub member_id: String [0+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [5+ ignorable] null [5+],
        /// The member's metadata for the selected protocol.
        pub metadata: Bytes [0+],
    }
}
