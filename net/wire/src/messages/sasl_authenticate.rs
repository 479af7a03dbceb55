//! SaslAuthenticate (36) carries the messages of a SASL mechanism (KIP-152 and KIP-368).

use bytes::Bytes;

use crate::schema::{call, message};

call!(SaslAuthenticate);

message! {
    pub struct Request {
        /// May contain a password or a token, so the request must never be logged.
        pub auth_bytes: Bytes [0+],
    }
}

message! {
    pub struct Response {
        /// The error is `SASL_AUTHENTICATION_FAILED` or `ILLEGAL_SASL_STATE`.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub auth_bytes: Bytes [0+],
        /// The time within which the client must authenticate again, or 0 for no limit.
        pub session_lifetime_ms: i64 [1+ ignorable] default (0),
    }
}
