//! ListGroups (16) lists the groups that a broker coordinates.
//!
//! See KIP-518 (states) and KIP-848 (types).

use crate::schema::{call, message};

call!(ListGroups);

message! {
    pub struct Request {
        /// The group states to match, ignoring case. An empty list matches all states.
        pub states_filter: Vec<String> [4+],
        /// The group types to match, ignoring case. An empty list matches all types.
        pub types_filter: Vec<String> [5+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// Possible errors include `COORDINATOR_LOAD_IN_PROGRESS` and `COORDINATOR_NOT_AVAILABLE`.
        pub error_code: i16 [0+],
        pub groups: Vec<Group> [0+],
    }
}

message! {
    pub struct Group {
        pub group_id: String [0+],
        /// Empty if the group is only used to store offsets.
        pub protocol_type: String [0+],
        /// See `describe_groups` for the possible states.
        pub group_state: String [4+ ignorable],
        /// `classic`, `consumer`, `share` or `streams`.
        pub group_type: String [5+ ignorable],
    }
}
