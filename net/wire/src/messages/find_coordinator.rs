//! FindCoordinator (10) finds the coordinator of a group or transaction. From version 4, one
//! request can look up several keys.
//!
//! See KIP-98, KIP-699 (batching) and KIP-932 (share groups).

use crate::schema::{call, message};

call!(FindCoordinator);

/// The key is a group ID.
pub const KEY_GROUP: i8 = 0;
/// The key is a transactional ID.
pub const KEY_TRANSACTION: i8 = 1;
/// The key is a share partition, in the form `group:topic_id:partition`.
pub const KEY_SHARE: i8 = 2;

message! {
    pub struct Request {
        pub key: String [0-3],
        /// One of the `KEY_` constants.
        pub key_type: i8 [1+],
        pub coordinator_keys: Vec<String> [4+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        /// See [`Coordinator`] for the possible errors.
        pub error_code: i16 [0-3],
        pub error_message: Option<String> [1-3 ignorable] null [1-3],
        /// Set to -1 on error.
        pub node_id: i32 [0-3],
        /// Empty on error.
        pub host: String [0-3],
        /// Set to -1 on error.
        pub port: i32 [0-3],
        /// The results, in request order.
        pub coordinators: Vec<Coordinator> [4+],
    }
}

message! {
    pub struct Coordinator {
        pub key: String [4+],
        /// Set to -1 on error.
        pub node_id: i32 [4+],
        /// Empty on error.
        pub host: String [4+],
        /// Set to -1 on error.
        pub port: i32 [4+],
        /// The error is `COORDINATOR_NOT_AVAILABLE` if the coordinator is not known yet, or
        /// `INVALID_REQUEST` for an invalid key.
        pub error_code: i16 [4+],
        pub error_message: Option<String> [4+ ignorable] null [4+],
    }
}
