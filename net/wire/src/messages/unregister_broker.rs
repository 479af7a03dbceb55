//! UnregisterBroker (64) removes a decommissioned broker from the cluster metadata (KIP-631).

use crate::schema::{call, message};

call!(UnregisterBroker);

message! {
    pub struct Request {
        pub broker_id: i32 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The error is `BROKER_ID_NOT_REGISTERED` if the broker is unknown.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
