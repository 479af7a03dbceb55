//! DescribeUserScramCredentials (50) lists users and their SCRAM mechanisms (KIP-554).

use crate::schema::{call, message};

call!(DescribeUserScramCredentials);

message! {
    pub struct Request {
        /// Null or an empty list selects all users.
        pub users: Option<Vec<User>> [0+] null [0+],
    }
}

message! {
    pub struct User {
        pub name: String [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub results: Vec<UserResult> [0+],
    }
}

message! {
    pub struct UserResult {
        pub user: String [0+],
        /// The error is `RESOURCE_NOT_FOUND` if the user has no credentials, or
        /// `DUPLICATE_RESOURCE` if the user is listed twice.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub credential_infos: Vec<Credential> [0+],
    }
}

message! {
    /// The non-secret parameters of a credential.
    pub struct Credential {
        /// 1 for SCRAM-SHA-256, or 2 for SCRAM-SHA-512.
        pub mechanism: i8 [0+],
        pub iterations: i32 [0+],
    }
}
