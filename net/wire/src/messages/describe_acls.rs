//! DescribeAcls (29) lists the ACLs that match a filter. A broker without security responds with
//! `SECURITY_DISABLED`.
//!
//! All three ACL APIs use these enum values:
//!
//! | value | resource | pattern | operation | permission |
//! |---:|---|---|---|---|
//! | 1 | any | any | any | any |
//! | 2 | topic | match | all | deny |
//! | 3 | group | literal | read | allow |
//! | 4 | cluster | prefixed | write | |
//! | 5 | transactional ID | | create | |
//! | 6 | delegation token | | delete | |
//! | 7 | user | | alter | |
//! | 8 | | | describe | |
//! | 9 | | | cluster action | |
//! | 10, 11 | | | describe configs, alter configs | |
//! | 12 | | | idempotent write | |
//! | 13, 14 | | | create tokens, describe tokens | |
//! | 15 | | | two-phase commit | |
//!
//! See KIP-140, KIP-290 (patterns) and KIP-373 (users).

use crate::schema::{call, message};

call!(DescribeAcls);

message! {
    pub struct Request {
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
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub resources: Vec<Resource> [0+],
    }
}

message! {
    pub struct Resource {
        pub resource_type: i8 [0+],
        /// The resource name, or a prefix of it.
        pub resource_name: String [0+],
        pub pattern_type: i8 [1+] default (3),
        pub acls: Vec<Acl> [0+],
    }
}

message! {
    pub struct Acl {
        pub principal: String [0+],
        pub host: String [0+],
        pub operation: i8 [0+],
        pub permission_type: i8 [0+],
    }
}
