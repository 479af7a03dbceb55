//! ShareFetch (78) acquires records for a member of a share group, and can acknowledge earlier ones
//! (KIP-932).

use bytes::Bytes;
use types::ids::TopicId;

use crate::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
pub use crate::messages::share_acknowledge::{AcknowledgementBatch, Partition, Topic};
use crate::schema::{call, message};

call!(ShareFetch);

/// The `share_acquire_mode` in which `max_records` is rounded up to the end of a batch.
pub const BATCH_OPTIMIZED: i8 = 0;
/// The `share_acquire_mode` in which `max_records` is exact (KIP-1206).
pub const RECORD_LIMIT: i8 = 1;

message! {
    pub struct Request {
        pub group_id: Option<String> [0+] null [0+],
        pub member_id: Option<String> [0+] null [0+],
        /// The request's sequence number in the session. 0 opens a session, and -1 closes it.
        pub share_session_epoch: i32 [0+],
        /// The maximum time to wait for `min_bytes` of data.
        pub max_wait_ms: i32 [0+],
        pub min_bytes: i32 [0+],
        /// The size limit of the response. The first batch may exceed it.
        pub max_bytes: i32 [0+] default (i32::MAX),
        pub max_records: i32 [1+],
        /// The preferred number of records in one entry of `acquired_records`.
        pub batch_size: i32 [1+],
        pub share_acquire_mode: i8 [2+ ignorable],
        /// Whether the request renews locks, in which case its wait and its limits must be 0.
        pub is_renew_ack: bool [2+],
        /// The partitions to add to the session, and those with acknowledgements.
        pub topics: Vec<Topic> [0+],
        /// The partitions to remove from the session.
        pub forgotten_topics_data: Vec<ForgottenTopic> [0+],
    }
}

message! {
    pub struct ForgottenTopic {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// The time for which the acquired records are locked.
        pub acquisition_lock_timeout_ms: i32 [1+],
        pub responses: Vec<TopicResponse> [0+],
        /// The endpoints of the leaders that `current_leader` fields refer to.
        pub node_endpoints: Vec<NodeEndpoint> [0+],
    }
}

message! {
    pub struct TopicResponse {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResponse> [0+],
    }
}

message! {
    pub struct PartitionResponse {
        pub partition_index: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub acknowledge_error_code: i16 [0+],
        pub acknowledge_error_message: Option<String> [0+] null [0+],
        /// The current leader, sent with `NOT_LEADER_OR_FOLLOWER`.
        pub current_leader: LeaderIdAndEpoch [0+],
        /// The record batches. They may contain records that the member has not acquired.
        pub records: Bytes [0+],
        /// In ascending order. An offset without a record must be acknowledged as a gap.
        pub acquired_records: Vec<AcquiredRecords> [0+],
    }
}

message! {
    pub struct AcquiredRecords {
        pub first_offset: i64 [0+],
        /// Inclusive.
        pub last_offset: i64 [0+],
        /// 1 for the first delivery.
        pub delivery_count: i16 [0+],
    }
}
