//! AddRaftVoter (80) adds a voter to the metadata quorum (KIP-853).

use crate::schema::{call, message};

call!(AddRaftVoter);

message! {
    pub struct Request {
        /// The target cluster, or null for the cluster that receives the request.
        pub cluster_id: Option<String> [0+] null [0+],
        /// The time that the client waits for the node to become a voter.
        pub timeout_ms: i32 [0+],
        pub voter_id: i32 [0+],
        pub voter_directory_id: [u8; 16] [0+],
        pub listeners: Vec<Listener> [0+],
        /// Whether the response is delayed until the change is committed.
        pub ack_when_committed: bool [1+] default (true),
    }
}

message! {
    pub struct Listener {
        pub name: String [0+],
        pub host: String [0+],
        pub port: u16 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The error is `DUPLICATE_VOTER` if the node is already a voter.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+ ignorable] null [0+],
    }
}
