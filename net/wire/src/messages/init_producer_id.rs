//! InitProducerId (22) assigns a producer ID and epoch to an idempotent or transactional producer.

use crate::schema::{call, message};

call!(InitProducerId);

message! {
    pub struct Request {
        /// Null for a producer that is idempotent but not transactional.
        pub transactional_id: Option<String> [0+] null [0+],
        /// The time after which an idle transaction is aborted.
        pub transaction_timeout_ms: i32 [0+],
        /// The producer's current ID if it wants an epoch bump, or -1 to get a new ID.
        pub producer_id: i64 [3+] default (-1),
        /// The producer's current epoch, or -1 to get a new ID.
        pub producer_epoch: i16 [3+] default (-1),
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+ ignorable],
        pub error_code: i16 [0+],
        /// Set to -1 on error.
        pub producer_id: i64 [0+] default (-1),
        /// Set to -1 on error.
        pub producer_epoch: i16 [0+],
    }
}
