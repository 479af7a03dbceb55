//! TxnOffsetCommit (28) stores a group's offsets as part of a transaction.
//!
//! From version 5 it also adds the group's partition to the transaction (KIP-890). From version 6
//! it identifies topics by ID (KIP-1319).

use types::ids::TopicId;

pub use crate::messages::offset_commit::PartitionResult;
use crate::schema::{call, message};

call!(TxnOffsetCommit);

message! {
    pub struct Request {
        pub transactional_id: String [0+],
        pub group_id: String [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        /// The consumer's generation ID or member epoch, or -1 if it is not a member of the group.
        pub generation_id_or_member_epoch: i32 [3+] default (-1),
        /// Empty if the consumer is not a member of the group.
        pub member_id: String [3+],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [3+] null [3+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub name: String [0-5 ignorable],
        pub topic_id: TopicId [6+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        /// The offset of the next record to consume.
        pub committed_offset: i64 [0+],
        /// The leader epoch of the last consumed record, or -1 if unknown.
        pub committed_leader_epoch: i32 [2+ ignorable] default (-1),
        /// Client-defined metadata to store with the offset. Null is stored as an empty string.
        pub committed_metadata: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0-5 ignorable],
        pub topic_id: TopicId [6+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResult> [0+],
    }
}
