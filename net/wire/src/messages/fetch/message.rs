//! The schema of the Fetch request and response.

use bytes::Bytes;
use types::ids::TopicId;

use crate::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use crate::schema::{call, message};

call!(Fetch);

/// The first version that identifies topics by ID.
pub(super) const TOPIC_ID_VERSION: i16 = 13;

/// The first version whose response includes the endpoints of new leaders.
pub(super) const ENDPOINTS_VERSION: i16 = 16;

message! {
    pub struct Request {
        /// The follower's node ID, or -1 for a consumer.
        pub replica_id: i32 [0-14] default (-1),
        /// The maximum time to wait for `min_bytes` of data.
        pub max_wait_ms: i32 [0+],
        pub min_bytes: i32 [0+],
        /// The size limit of the response. The first batch is always returned in full.
        pub max_bytes: i32 [3+ ignorable] default (i32::MAX),
        /// 0 for `read_uncommitted`, or 1 for `read_committed`.
        pub isolation_level: i8 [4+ ignorable] default (0),
        /// The fetch session ID, or 0 for no session or a new one.
        pub session_id: i32 [7+ ignorable] default (0),
        /// The request's sequence number in the session. 0 opens a session, and -1 closes it.
        pub session_epoch: i32 [7+ ignorable] default (-1),
        /// In an incremental fetch, only the partitions that have changed.
        pub topics: Vec<Topic> [0+],
        /// The partitions to remove from the session.
        pub forgotten_topics_data: Vec<ForgottenTopic> [7+],
        pub rack_id: String [11+ ignorable] default (String::new()),
        /// Sent only by followers.
        pub cluster_id: Option<String> [12+ tag 0 ignorable] null [12+],
        pub replica_state: ReplicaState [15+ tag 1],
    }
}

message! {
    /// Identifies the follower that sent the fetch.
    pub struct ReplicaState {
        /// Set to -1 for a consumer.
        pub replica_id: i32 [15+] default (-1),
        /// The follower's broker epoch, or -1 if it has none.
        pub replica_epoch: i64 [15+] default (-1),
    }
}

message! {
    pub struct Topic {
        pub topic: String [0-12 ignorable],
        pub topic_id: TopicId [13+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition: i32 [0+],
        /// The leader epoch known to the client, or -1 if unknown.
        pub current_leader_epoch: i32 [9+ ignorable] default (-1),
        pub fetch_offset: i64 [0+],
        /// The epoch of the follower's last record, or -1 for a consumer.
        pub last_fetched_epoch: i32 [12+] default (-1),
        /// The follower's log start offset, or -1 for a consumer.
        pub log_start_offset: i64 [5+ ignorable] default (-1),
        pub partition_max_bytes: i32 [0+],
        pub replica_directory_id: [u8; 16] [17+ tag 0 ignorable],
        /// The high watermark known to the follower.
        pub high_watermark: i64 [18+ tag 1 ignorable] default (i64::MAX),
    }
}

message! {
    /// The partitions of one topic to remove from the session.
    pub struct ForgottenTopic {
        pub topic: String [7-12 ignorable],
        pub topic_id: TopicId [13+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<i32> [7+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [1+ ignorable],
        pub error_code: i16 [7+ ignorable],
        /// The fetch session ID, or 0 for no session.
        pub session_id: i32 [7+] default (0),
        /// In an incremental fetch, only the partitions that have new data or metadata.
        pub responses: Vec<TopicResponse> [0+],
        /// The endpoints of the leaders that `current_leader` fields refer to.
        pub node_endpoints: Vec<NodeEndpoint> [16+ tag 0],
    }
}

message! {
    pub struct TopicResponse {
        pub topic: String [0-12 ignorable],
        pub topic_id: TopicId [13+ ignorable] default (TopicId::ZERO),
        pub partitions: Vec<PartitionResponse> [0+],
    }
}

message! {
    pub struct PartitionResponse {
        pub partition_index: i32 [0+],
        pub error_code: i16 [0+],
        /// Set to -1 on error.
        pub high_watermark: i64 [0+],
        /// The end offset for `read_committed` consumers, or -1 if unknown.
        pub last_stable_offset: i64 [4+ ignorable] default (-1),
        /// Set to -1 if unknown.
        pub log_start_offset: i64 [5+ ignorable] default (-1),
        /// The aborted transactions among the returned records. Null for `read_uncommitted`.
        pub aborted_transactions: Option<Vec<AbortedTransaction>> [4+ ignorable] null [4+],
        /// The replica that the client should fetch from instead, or -1 for none.
        pub preferred_read_replica: i32 [11+] default (-1),
        /// The record batches. The last one may be truncated.
        pub records: Option<Bytes> [0+] null [0+],
        /// The point at which a follower's log diverges from the leader's.
        pub diverging_epoch: EpochEndOffset [12+ tag 0],
        /// The current leader, sent with `NOT_LEADER_OR_FOLLOWER`.
        pub current_leader: LeaderIdAndEpoch [12+ tag 1],
        /// The snapshot that the follower should fetch instead.
        pub snapshot_id: SnapshotId [12+ tag 2],
    }
}

message! {
    pub struct EpochEndOffset {
        /// Set to -1 if there is no divergence.
        pub epoch: i32 [12+] default (-1),
        /// The first offset after the epoch, or -1 if there is no divergence.
        pub end_offset: i64 [12+] default (-1),
    }
}

message! {
    /// Identifies a snapshot of the metadata log.
    pub struct SnapshotId {
        /// The first offset after the snapshot, or -1 if there is no snapshot.
        pub end_offset: i64 [0+] default (-1),
        /// The epoch of the snapshot's last record, or -1 if there is no snapshot.
        pub epoch: i32 [0+] default (-1),
    }
}

message! {
    pub struct AbortedTransaction {
        pub producer_id: i64 [4+],
        pub first_offset: i64 [4+],
    }
}
