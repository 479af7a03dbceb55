//! DescribeTopicPartitions (75) returns partition metadata with pagination (KIP-966).

use types::ids::TopicId;

use crate::schema::{call, message};

call!(DescribeTopicPartitions);

message! {
    pub struct Request {
        /// An empty list selects all topics.
        pub topics: Vec<Topic> [0+],
        /// The maximum number of partitions per page.
        pub response_partition_limit: i32 [0+] default (2000),
        /// The start of the page, or null for the first page.
        pub cursor: Option<Cursor> [0+] null [0+],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
    }
}

message! {
    /// The first partition of a page.
    pub struct Cursor {
        pub topic_name: String [0+],
        pub partition_index: i32 [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+ ignorable],
        /// Sorted by name.
        pub topics: Vec<TopicResult> [0+],
        /// The start of the next page, or null if this is the last page.
        pub next_cursor: Option<Cursor> [0+] null [0+],
    }
}

message! {
    /// A topic, with those of its partitions that fit on this page.
    pub struct TopicResult {
        pub error_code: i16 [0+],
        pub name: Option<String> [0+] null [0+],
        pub topic_id: TopicId [0+ ignorable] default (TopicId::ZERO),
        pub is_internal: bool [0+ ignorable] default (false),
        pub partitions: Vec<PartitionResult> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub topic_authorized_operations: i32 [0+] default (i32::MIN),
    }
}

message! {
    pub struct PartitionResult {
        pub error_code: i16 [0+],
        pub partition_index: i32 [0+],
        /// Set to -1 if the partition has no leader.
        pub leader_id: i32 [0+],
        /// Set to -1 if unknown.
        pub leader_epoch: i32 [0+ ignorable] default (-1),
        pub replica_nodes: Vec<i32> [0+],
        pub isr_nodes: Vec<i32> [0+],
        /// The replicas outside the ISR that can safely become leader (ELR), or null if not
        /// tracked.
        pub eligible_leader_replicas: Option<Vec<i32>> [0+] null [0+],
        /// The last known members of the ELR, or null if not tracked.
        pub last_known_elr: Option<Vec<i32>> [0+] null [0+],
        pub offline_replicas: Vec<i32> [0+ ignorable],
    }
}
