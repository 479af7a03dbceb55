//! DescribeTransactions (65) returns the state of transactions (KIP-664).

pub use crate::messages::elect_leaders::Topic;
use crate::schema::{call, message};

call!(DescribeTransactions);

message! {
    pub struct Request {
        /// An empty list selects no transactions.
        pub transactional_ids: Vec<String> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub transaction_states: Vec<Transaction> [0+],
    }
}

message! {
    pub struct Transaction {
        /// Possible errors include `TRANSACTIONAL_ID_NOT_FOUND` and the coordinator errors.
        pub error_code: i16 [0+],
        pub transactional_id: String [0+],
        /// For example `Ongoing`. Empty on error.
        pub transaction_state: String [0+],
        pub transaction_timeout_ms: i32 [0+],
        /// Milliseconds since the Unix epoch, or -1 if no transaction has started.
        pub transaction_start_time_ms: i64 [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        /// The partitions in the transaction that have not received an end marker yet.
        pub topics: Vec<Topic> [0+],
    }
}
