//! EndTxn (26) commits or aborts a transaction. From version 5 it also bumps the epoch (KIP-890).

use crate::schema::{call, message};

call!(EndTxn);

message! {
    pub struct Request {
        pub transactional_id: String [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        /// True to commit, false to abort.
        pub committed: bool [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        /// The producer ID for the next transaction, or -1 on error.
        pub producer_id: i64 [5+ ignorable] default (-1),
        /// The epoch for the next transaction, or -1 on error.
        pub producer_epoch: i16 [5+ ignorable] default (-1),
    }
}
