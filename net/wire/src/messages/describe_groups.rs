//! DescribeGroups (15) returns the state and members of groups that use the classic protocol.
//!
//! See KIP-430 (authorized operations) and KIP-1043 (`GROUP_ID_NOT_FOUND`).

use bytes::Bytes;

use crate::schema::{call, message};

call!(DescribeGroups);

message! {
    pub struct Request {
        pub groups: Vec<String> [0+],
        pub include_authorized_operations: bool [3+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// The results, in request order.
        pub groups: Vec<Group> [0+],
    }
}

message! {
    pub struct Group {
        /// Possible errors include `INVALID_GROUP_ID`, `GROUP_ID_NOT_FOUND` and the coordinator
        /// errors. Before version 6, an unknown group is reported with the state `Dead` instead.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [6+] null [6+],
        pub group_id: String [0+],
        /// `Empty`, `PreparingRebalance`, `CompletingRebalance`, `Stable` or `Dead`.
        pub group_state: String [0+],
        pub protocol_type: String [0+],
        /// The selected protocol. Empty unless the group is stable.
        pub protocol_data: String [0+],
        pub members: Vec<Member> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub authorized_operations: i32 [3+] default (i32::MIN),
    }
}

message! {
    pub struct Member {
        pub member_id: String [0+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [4+ ignorable] null [4+],
        pub client_id: String [0+],
        pub client_host: String [0+],
        /// The member's metadata for the selected protocol. Empty unless the group is stable.
        pub member_metadata: Bytes [0+],
        /// Empty unless the group is stable.
        pub member_assignment: Bytes [0+],
    }
}
