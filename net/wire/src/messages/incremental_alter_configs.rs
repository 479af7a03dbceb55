//! IncrementalAlterConfigs (44) changes individual configs and leaves the others unchanged
//! (KIP-339).

pub use crate::messages::alter_configs::ResourceResult;
use crate::schema::{call, message};

call!(IncrementalAlterConfigs);

pub const OPERATION_SET: i8 = 0;
/// Resets a key to its default.
pub const OPERATION_DELETE: i8 = 1;
/// Adds values to a list config.
pub const OPERATION_APPEND: i8 = 2;
/// Removes values from a list config.
pub const OPERATION_SUBTRACT: i8 = 3;

message! {
    pub struct Request {
        pub resources: Vec<Resource> [0+],
        pub validate_only: bool [0+],
    }
}

message! {
    pub struct Resource {
        /// One of the `RESOURCE_` constants in `describe_configs`.
        pub resource_type: i8 [0+],
        pub resource_name: String [0+],
        pub configs: Vec<Change> [0+],
    }
}

message! {
    pub struct Change {
        pub name: String [0+],
        /// One of the `OPERATION_` constants.
        pub config_operation: i8 [0+],
        /// Null for a delete operation.
        pub value: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub responses: Vec<ResourceResult> [0+],
    }
}
