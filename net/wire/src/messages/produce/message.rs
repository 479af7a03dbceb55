//! The schema of the Produce request and response.

use bytes::Bytes;
use types::ids::TopicId;

use crate::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use crate::schema::{call, message};

call!(Produce);

/// The first version that identifies topics by ID.
pub(super) const TOPIC_ID_VERSION: i16 = 13;

/// The first version whose response includes the current leader (KIP-951).
pub const LEADER_VERSION: i16 = 10;

message! {
    pub struct Request {
        /// Null unless the producer is transactional.
        pub transactional_id: Option<String> [3+] null [3+],
        /// 0 for no response, 1 to wait for the leader, or -1 to wait for all in-sync replicas.
        pub acks: i16 [0+],
        /// The time that the broker may wait for replication.
        pub timeout_ms: i32 [0+],
        pub topic_data: Vec<TopicData> [0+],
    }
}

message! {
    pub struct TopicData {
        pub name: String [0-12 ignorable],
        pub topic_id: TopicId [13+ ignorable] default (TopicId::ZERO),
        pub partition_data: Vec<PartitionData> [0+],
    }
}

message! {
    pub struct PartitionData {
        pub index: i32 [0+],
        /// A single record batch.
        pub records: Option<Bytes> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        /// The results, in request order.
        pub responses: Vec<TopicResponse> [0+],
        pub throttle_time_ms: i32 [1+ ignorable] default (0),
        /// The endpoints of the leaders that `current_leader` fields refer to.
        pub node_endpoints: Vec<NodeEndpoint> [10+ tag 0],
    }
}

message! {
    pub struct TopicResponse {
        pub name: String [0-12 ignorable],
        pub topic_id: TopicId [13+ ignorable] default (TopicId::ZERO),
        pub partition_responses: Vec<PartitionResponse> [0+],
    }
}

message! {
    pub struct PartitionResponse {
        pub index: i32 [0+],
        pub error_code: i16 [0+],
        /// The offset of the first record, or -1 on error.
        pub base_offset: i64 [0+],
        /// The timestamp assigned by the broker, or -1 if the topic uses `CreateTime`.
        pub log_append_time_ms: i64 [2+ ignorable] default (-1),
        pub log_start_offset: i64 [5+ ignorable] default (-1),
        /// The records that caused the batch to be rejected.
        pub record_errors: Vec<RecordError> [8+ ignorable],
        pub error_message: Option<String> [8+ ignorable] null [8+],
        /// The current leader, sent with `NOT_LEADER_OR_FOLLOWER`.
        pub current_leader: LeaderIdAndEpoch [10+ tag 0],
    }
}

message! {
    pub struct RecordError {
        /// The index of the record within its batch.
        pub batch_index: i32 [8+],
        pub batch_index_error_message: Option<String> [8+] null [8+],
    }
}
