//! LeaveGroup (13) removes members from a group. Before version 3, a member can only remove itself.
//!
//! See KIP-345 and KIP-800 (reason).

use crate::schema::{call, message};

call!(LeaveGroup);

message! {
    pub struct Request {
        pub group_id: String [0+],
        pub member_id: String [0-2],
        pub members: Vec<Member> [3+],
    }
}

message! {
    pub struct Member {
        /// Empty if a static member is identified only by its instance ID.
        pub member_id: String [3+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [3+] null [3+],
        /// The reason for leaving, which the broker logs.
        pub reason: Option<String> [5+ ignorable] null [5+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// Possible errors include `INVALID_GROUP_ID` and the coordinator errors. Before version 3,
        /// this also carries the errors of [`MemberResult`].
        pub error_code: i16 [0+],
        /// The results, in request order.
        pub members: Vec<MemberResult> [3+],
    }
}

message! {
    pub struct MemberResult {
        pub member_id: String [3+],
        pub group_instance_id: Option<String> [3+] null [3+],
        /// The error is `UNKNOWN_MEMBER_ID` for an unknown member, or `FENCED_INSTANCE_ID` if
        /// another member now has the instance ID.
        pub error_code: i16 [3+],
    }
}
