//! DeleteGroups (42) deletes empty groups and their offsets (KIP-229).

use crate::schema::{call, message};

call!(DeleteGroups);

message! {
    pub struct Request {
        pub groups_names: Vec<String> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub results: Vec<GroupResult> [0+],
    }
}

message! {
    pub struct GroupResult {
        pub group_id: String [0+],
        /// Possible errors include `INVALID_GROUP_ID`, `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND` and
        /// the coordinator errors.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [3+ ignorable] null [3+],
    }
}
