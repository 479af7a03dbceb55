//! AddOffsetsToTxn (25) adds a group's partition of `__consumer_offsets` to a transaction.

use crate::schema::{call, message};

call!(AddOffsetsToTxn);

message! {
    pub struct Request {
        pub transactional_id: String [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        pub group_id: String [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
    }
}
