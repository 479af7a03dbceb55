//! WriteTxnMarkers (27) lets an operator abort a transaction that is open in a partition (KIP-664).

pub use crate::messages::describe_producers::Topic;
pub use crate::messages::offset_commit::PartitionResult;
use crate::schema::{call, message};

call!(WriteTxnMarkers);

message! {
    pub struct Request {
        pub markers: Vec<Marker> [0+],
    }
}

message! {
    pub struct Marker {
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        /// True to commit, false to abort.
        pub transaction_result: bool [0+],
        pub topics: Vec<Topic> [0+],
        pub coordinator_epoch: i32 [0+],
        pub transaction_version: i8 [2+ ignorable],
    }
}

message! {
    pub struct Response {
        pub markers: Vec<MarkerResult> [0+],
    }
}

message! {
    pub struct MarkerResult {
        pub producer_id: i64 [0+],
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub partitions: Vec<PartitionResult> [0+],
    }
}
