//! SaslHandshake (17) selects the SASL mechanism (KIP-43).
//!
//! After version 0, the mechanism's messages are bare frames without a header. After version 1,
//! they travel in SaslAuthenticate requests.

use crate::schema::{call, message};

call!(SaslHandshake);

message! {
    pub struct Request {
        pub mechanism: String [0+],
    }
}

message! {
    pub struct Response {
        /// The error is `UNSUPPORTED_SASL_MECHANISM`, or `ILLEGAL_SASL_STATE` if the connection
        /// does not expect a handshake.
        pub error_code: i16 [0+],
        /// The mechanisms that the listener has enabled.
        pub mechanisms: Vec<String> [0+],
    }
}
