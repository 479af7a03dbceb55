//! MirrorAppend (20000) stores batches of another cluster in mirror topics, at their own offsets.
//!
//! This API is riverrun's own, and ApiVersions does not list it. It is sent to the leader of the
//! partitions, and needs `ClusterAction` on the cluster. Each partition succeeds or fails alone.

use bytes::Bytes;
use types::ids::TopicId;

use crate::schema::{call, message};

call!(MirrorAppend);

/// As the expected end, asks for the partition's offsets. The partition must have no records. A log
/// start takes effect at once, up to the high watermark, which frees a disk that blocks the commit.
pub const ANY_END: i64 = -1;

message! {
    pub struct Request {
        pub timeout_ms: i32 [0+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        /// The ID of the mirror, not of its source.
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        /// The leader epoch of the mirror's partition, or -1 to skip the check.
        pub current_leader_epoch: i32 [0+] default (-1),
        /// The offset at which the log must end for the request to have any effect, or [`ANY_END`].
        pub expected_end_offset: i64 [0+] default (-1),
        /// The log start offset of the source, or -1. Once the records are committed, the mirror's
        /// log start is raised to it, but not above the mirror's end.
        pub log_start_offset: i64 [0+] default (-1),
        /// Zero or more whole batches as the source serves them. Their offsets ascend from the
        /// expected end, and may have gaps.
        pub records: Bytes [0+],
        /// If positive, the mirror keeps up with its source, and is stale unless a copier says so
        /// again within this time. The default is for copiers that do not know this field.
        pub fresh_for_ms: i32 [0+ tag 0] default (60_000),
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// Besides the errors of Produce, `OFFSET_OUT_OF_RANGE` if the log ends elsewhere and
        /// `POLICY_VIOLATION` if the topic is not a mirror.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// -1 on error.
        pub log_start_offset: i64 [0+] default (-1),
        /// On success, the end of the log after this append. Everything below it is committed.
        /// With `OFFSET_OUT_OF_RANGE`, the actual end, which may not be committed. Otherwise -1.
        pub log_end_offset: i64 [0+] default (-1),
        /// -1 on error.
        pub last_stable_offset: i64 [0+] default (-1),
    }
}
