//! DeleteAcls (31) deletes the ACLs that match filters. A broker without security responds with
//! `SECURITY_DISABLED`.
//!
//! See `describe_acls` for the values of the enum fields.

use crate::schema::{call, message};

call!(DeleteAcls);

message! {
    pub struct Request {
        /// An ACL is deleted if it matches any of the filters.
        pub filters: Vec<Filter> [0+],
    }
}

message! {
    pub struct Filter {
        pub resource_type_filter: i8 [0+],
        /// Null matches any resource name.
        pub resource_name_filter: Option<String> [0+] null [0+],
        pub pattern_type_filter: i8 [1+] default (3),
        /// Null matches any principal.
        pub principal_filter: Option<String> [0+] null [0+],
        /// Null matches any host.
        pub host_filter: Option<String> [0+] null [0+],
        pub operation: i8 [0+],
        pub permission_type: i8 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub filter_results: Vec<FilterResult> [0+],
    }
}

message! {
    pub struct FilterResult {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub matching_acls: Vec<MatchingAcl> [0+],
    }
}

message! {
    pub struct MatchingAcl {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub resource_type: i8 [0+],
        /// The resource name, or a prefix of it.
        pub resource_name: String [0+],
        pub pattern_type: i8 [1+] default (3),
        pub principal: String [0+],
        pub host: String [0+],
        pub operation: i8 [0+],
        pub permission_type: i8 [0+],
    }
}
