//! AlterConfigs (33) replaces all configs of a resource. Only older clients use it.

use crate::schema::{call, message};

call!(AlterConfigs);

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
        /// The complete set of configs. Omitted keys are reset to their defaults.
        pub configs: Vec<Config> [0+],
    }
}

message! {
    pub struct Config {
        pub name: String [0+],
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

message! {
    pub struct ResourceResult {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// One of the `RESOURCE_` constants in `describe_configs`.
        pub resource_type: i8 [0+],
        pub resource_name: String [0+],
    }
}
