//! DescribeQuorum (55) returns the members of the metadata quorum and their replication progress.
//!
//! See KIP-595, KIP-836 and KIP-853.

use crate::schema::{call, message};

call!(DescribeQuorum);

/// The topic whose single partition is the metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

message! {
    pub struct Request {
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub topic_name: String [0+],
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
    }
}

message! {
    pub struct Response {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [2+ ignorable] null [2+],
        pub topics: Vec<TopicResult> [0+],
        /// The listeners of each voter.
        pub nodes: Vec<Node> [2+],
    }
}

message! {
    pub struct TopicResult {
        pub topic_name: String [0+],
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [2+ ignorable] null [2+],
        /// Set to -1 if unknown.
        pub leader_id: i32 [0+],
        pub leader_epoch: i32 [0+],
        /// The first uncommitted offset.
        pub high_watermark: i64 [0+],
        pub current_voters: Vec<Replica> [0+],
        /// The nodes that replicate the log but do not vote.
        pub observers: Vec<Replica> [0+],
    }
}

message! {
    /// The replication progress of one node.
    pub struct Replica {
        pub replica_id: i32 [0+],
        pub replica_directory_id: [u8; 16] [2+],
        /// Set to -1 if unknown.
        pub log_end_offset: i64 [0+],
        /// The leader's wall-clock time of the last fetch, in milliseconds, or -1 if unknown.
        pub last_fetch_timestamp: i64 [1+ ignorable] default (-1),
        /// The leader's wall-clock time when the node was last caught up, in milliseconds, or -1 if
        /// unknown.
        pub last_caught_up_timestamp: i64 [1+ ignorable] default (-1),
    }
}

message! {
    pub struct Node {
        pub node_id: i32 [2+],
        pub listeners: Vec<Listener> [2+],
    }
}

message! {
    pub struct Listener {
        pub name: String [2+],
        pub host: String [2+],
        pub port: u16 [2+],
    }
}
