//! ListConfigResources (74) lists the resources that have configs.
//!
//! See KIP-714 and KIP-1142.

use crate::schema::{call, message};

call!(ListConfigResources);

message! {
    pub struct Request {
        /// The `RESOURCE_` constants from `describe_configs` to list, or empty for all types.
        /// Version 0 lists only client metrics subscriptions.
        pub resource_types: Vec<i8> [1+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub config_resources: Vec<Resource> [0+],
    }
}

message! {
    pub struct Resource {
        pub resource_name: String [0+],
        /// One of the `RESOURCE_` constants in `describe_configs`.
        pub resource_type: i8 [1+ ignorable] default (16),
    }
}
