//! Heartbeat (12) keeps a group member's session alive and notifies the member of rebalances.

use crate::schema::{call, message};

call!(Heartbeat);

message! {
    pub struct Request {
        pub group_id: String [0+],
        pub generation_id: i32 [0+],
        pub member_id: String [0+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [3+] null [3+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// `REBALANCE_IN_PROGRESS` means that the member must rejoin. Other errors include
        /// `ILLEGAL_GENERATION`, `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID` and the coordinator
        /// errors.
        pub error_code: i16 [0+],
    }
}
