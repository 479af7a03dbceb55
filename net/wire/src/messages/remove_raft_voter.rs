//! RemoveRaftVoter (81) removes a voter from the metadata quorum (KIP-853).

use crate::schema::{call, message};

call!(RemoveRaftVoter);

message! {
    pub struct Request {
        /// The target cluster, or null for the cluster that receives the request.
        pub cluster_id: Option<String> [0+] null [0+],
        pub voter_id: i32 [0+],
        pub voter_directory_id: [u8; 16] [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The error is `VOTER_NOT_FOUND` if the node is not a voter.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+ ignorable] null [0+],
    }
}
