//! OffsetFetch (9) returns the committed offsets of groups. Before version 8, a request covers only
//! one group.
//!
//! See KIP-447 (stable offsets), KIP-709 (batching) and KIP-848.

use types::ids::TopicId;

use crate::schema::{call, message};

call!(OffsetFetch);

/// The offset returned for a partition that has no committed offset.
pub const OFFSET_NONE: i64 = -1;

message! {
    pub struct Request {
        pub group_id: String [0-7],
        /// Null selects all topics for which the group has offsets.
        pub topics: Option<Vec<Topic>> [0-7] null [2-7],
        pub groups: Vec<Group> [8+],
        /// Whether a partition with a pending transactional commit returns
        /// `UNSTABLE_OFFSET_COMMIT`.
        pub require_stable: bool [7+],
    }
}

message! {
    /// A topic in a single-group request.
    pub struct Topic {
        pub name: String [0-7],
        pub partition_indexes: Vec<i32> [0-7],
    }
}

message! {
    pub struct Group {
        pub group_id: String [8+],
        /// Null if the client is not a member or the group uses the classic protocol.
        pub member_id: Option<String> [9+ ignorable] null [9+],
        /// Set to -1 if `member_id` is null.
        pub member_epoch: i32 [9+ ignorable] default (-1),
        /// Null selects all topics for which the group has offsets.
        pub topics: Option<Vec<GroupTopic>> [8+] null [8+],
    }
}

message! {
    pub struct GroupTopic {
        pub name: String [8-9 ignorable],
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        pub partition_indexes: Vec<i32> [8+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [3+ ignorable],
        pub topics: Vec<TopicResult> [0-7],
        /// The group-level error of a single-group response. See [`GroupResult`].
        pub error_code: i16 [2-7 ignorable],
        /// The results, in request order.
        pub groups: Vec<GroupResult> [8+],
    }
}

message! {
    /// A topic in a single-group response.
    pub struct TopicResult {
        pub name: String [0-7],
        pub partitions: Vec<PartitionResult> [0-7],
    }
}

message! {
    /// A partition in a single-group response.
    pub struct PartitionResult {
        pub partition_index: i32 [0-7],
        /// The committed offset, or [`OFFSET_NONE`].
        pub committed_offset: i64 [0-7],
        /// Set to -1 if unknown.
        pub committed_leader_epoch: i32 [5-7 ignorable] default (-1),
        /// The client-defined metadata that was committed with the offset, or empty if there is
        /// none.
        pub metadata: Option<String> [0-7] null [0-7],
        /// See [`GroupPartitionResult`] for the possible errors.
        pub error_code: i16 [0-7],
    }
}

message! {
    pub struct GroupResult {
        pub group_id: String [8+],
        pub topics: Vec<GroupTopicResult> [8+],
        /// Possible errors include `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH` and the coordinator
        /// errors.
        pub error_code: i16 [8+],
    }
}

message! {
    pub struct GroupTopicResult {
        pub name: String [8-9 ignorable],
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<GroupPartitionResult> [8+],
    }
}

message! {
    pub struct GroupPartitionResult {
        pub partition_index: i32 [8+],
        /// The committed offset, or [`OFFSET_NONE`].
        pub committed_offset: i64 [8+],
        /// Set to -1 if unknown.
        pub committed_leader_epoch: i32 [8+ ignorable] default (-1),
        /// The client-defined metadata that was committed with the offset, or empty if there is
        /// none.
        pub metadata: Option<String> [8+] null [8+],
        /// Possible errors include `UNSTABLE_OFFSET_COMMIT` and `UNKNOWN_TOPIC_ID`.
        pub error_code: i16 [8+],
    }
}
