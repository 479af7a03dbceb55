//! CreateAcls (30) adds ACLs. A broker without security responds with `SECURITY_DISABLED`.
//!
//! See `describe_acls` for the values of the enum fields.

use crate::schema::{call, message};

call!(CreateAcls);

message! {
    pub struct Request {
        pub creations: Vec<Creation> [0+],
    }
}

message! {
    pub struct Creation {
        pub resource_type: i8 [0+],
        /// The resource name, or a prefix of it.
        pub resource_name: String [0+],
        pub resource_pattern_type: i8 [1+] default (3),
        pub principal: String [0+],
        pub host: String [0+],
        pub operation: i8 [0+],
        pub permission_type: i8 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub results: Vec<CreationResult> [0+],
    }
}

message! {
    pub struct CreationResult {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
