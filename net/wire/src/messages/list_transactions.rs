//! ListTransactions (66) lists the transactions that a broker coordinates.
//!
//! See KIP-664, KIP-994 (duration filter) and KIP-1152 (pattern filter).

use crate::schema::{call, message};

call!(ListTransactions);

message! {
    pub struct Request {
        /// An empty list matches all states.
        pub state_filters: Vec<String> [0+],
        /// An empty list matches all producers.
        pub producer_id_filters: Vec<i64> [0+],
        /// The minimum running time in milliseconds. A negative value disables the filter.
        pub duration_filter: i64 [1+] default (-1),
        /// A regular expression for the transactional ID. Null or empty matches all IDs.
        pub transactional_id_pattern: Option<String> [2+] null [2+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// Possible errors include `COORDINATOR_LOAD_IN_PROGRESS` and `INVALID_REGULAR_EXPRESSION`.
        pub error_code: i16 [0+],
        /// The requested states that the broker does not recognize.
        pub unknown_state_filters: Vec<String> [0+],
        pub transaction_states: Vec<Transaction> [0+],
    }
}

message! {
    pub struct Transaction {
        pub transactional_id: String [0+],
        pub producer_id: i64 [0+],
        /// For example `Ongoing`.
        pub transaction_state: String [0+],
    }
}
