//! ShareAcknowledge (79) reports what became of the records that a member has acquired (KIP-932).

use types::ids::TopicId;

use crate::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use crate::schema::{call, message};

call!(ShareAcknowledge);

/// The session epoch that opens a share session. Only ShareFetch may use it.
pub const EPOCH_OPEN: i32 = 0;
/// The session epoch that closes a share session.
pub const EPOCH_CLOSE: i32 = -1;

/// The offset has no record.
pub const GAP: i8 = 0;
/// The record was processed.
pub const ACCEPT: i8 = 1;
/// The record should be delivered again.
pub const RELEASE: i8 = 2;
/// The record cannot be processed, and must not be delivered again.
pub const REJECT: i8 = 3;
/// The record is still being processed (KIP-1222). The request must set `is_renew_ack`.
pub const RENEW: i8 = 4;

message! {
    pub struct Request {
        pub group_id: Option<String> [0+] null [0+],
        pub member_id: Option<String> [0+] null [0+],
        /// The request's sequence number in the session, which it shares with ShareFetch.
        pub share_session_epoch: i32 [0+],
        pub is_renew_ack: bool [2+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<Partition> [0+],
    }
}

message! {
    pub struct Partition {
        pub partition_index: i32 [0+],
        /// In ascending order, and without overlaps.
        pub acknowledgement_batches: Vec<AcknowledgementBatch> [0+],
    }
}

message! {
    pub struct AcknowledgementBatch {
        pub first_offset: i64 [0+],
        /// Inclusive.
        pub last_offset: i64 [0+],
        /// One type for the whole range, or one for each offset.
        pub acknowledge_types: Vec<i8> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// The duration of a renewed lock.
        pub acquisition_lock_timeout_ms: i32 [2+ ignorable],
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
        /// The current leader, sent with `NOT_LEADER_OR_FOLLOWER`.
        pub current_leader: LeaderIdAndEpoch [0+],
    }
}
