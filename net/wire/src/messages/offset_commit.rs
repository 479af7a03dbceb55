//! OffsetCommit (8) stores the consumed offsets of a group.
//!
//! See KIP-211 (retention time removed in version 5), KIP-345 and KIP-848.

use types::ids::TopicId;

use crate::schema::{call, message};

call!(OffsetCommit);

/// The generation ID of a client that commits without being a member of the group.
pub const GENERATION_NONE: i32 = -1;

/// Selects the offset retention time that is configured on the broker.
pub const RETENTION_DEFAULT: i64 = -1;

message! {
    pub struct Request {
        pub group_id: String [0+],
        /// The member's generation ID, or [`GENERATION_NONE`].
        pub generation_id_or_member_epoch: i32 [1+ ignorable] default (-1),
        /// Empty if the client is not a member of the group.
        pub member_id: String [1+ ignorable],
        /// The `group.instance.id` of a static member, or null for a dynamic member.
        pub group_instance_id: Option<String> [7+] null [7+],
        /// The time to retain the offsets, or [`RETENTION_DEFAULT`].
        pub retention_time_ms: i64 [2-4 ignorable] default (-1),
        pub topics: Vec<Topic> [0+],
        /// Makes the commit fail with `POLICY_VIOLATION` for each topic that is not a mirror, so
        /// that a late copier cannot move a group after a promotion. This is a riverrun extension.
        pub only_mirrors: bool [8+ tag 20000],
    }
}

message! {
    pub struct Topic {
        pub name: String [0-9 ignorable],
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        /// The offset of the next record to consume.
        pub committed_offset: i64 [0+],
        /// The leader epoch of the last consumed record, or -1 if unknown.
        pub committed_leader_epoch: i32 [6+ ignorable] default (-1),
        /// Client-defined metadata to store with the offset. Null is stored as an empty string.
        pub committed_metadata: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [3+ ignorable],
        /// The results, in request order.
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0-9 ignorable],
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// Possible errors include `UNKNOWN_TOPIC_OR_PARTITION`, `UNKNOWN_TOPIC_ID`,
        /// `OFFSET_METADATA_TOO_LARGE`, `ILLEGAL_GENERATION`, `UNKNOWN_MEMBER_ID`,
        /// `FENCED_INSTANCE_ID`, the coordinator errors and, from version 9, `GROUP_ID_NOT_FOUND`.
        pub error_code: i16 [0+],
    }
}
