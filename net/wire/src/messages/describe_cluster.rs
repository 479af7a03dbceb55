//! DescribeCluster (60) returns the brokers and the controller to admin clients.
//!
//! See KIP-700, KIP-919 and KIP-1073.

use crate::schema::{call, message};

call!(DescribeCluster);

pub const ENDPOINT_BROKERS: i8 = 1;
pub const ENDPOINT_CONTROLLERS: i8 = 2;

message! {
    pub struct Request {
        pub include_cluster_authorized_operations: bool [0+],
        /// One of the `ENDPOINT_` constants.
        pub endpoint_type: i8 [1+] default (1),
        pub include_fenced_brokers: bool [2+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// One of the `ENDPOINT_` constants.
        pub endpoint_type: i8 [1+] default (1),
        pub cluster_id: String [0+],
        /// The node that accepts admin requests, or -1 if there is none.
        pub controller_id: i32 [0+] default (-1),
        pub brokers: Vec<Broker> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub cluster_authorized_operations: i32 [0+] default (i32::MIN),
    }
}

message! {
    pub struct Broker {
        pub broker_id: i32 [0+],
        pub host: String [0+],
        pub port: i32 [0+],
        pub rack: Option<String> [0+] null [0+],
        pub is_fenced: bool [2+],
    }
}
