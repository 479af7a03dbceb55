//! Metadata (3) returns the brokers, topics, partitions and leaders.

use types::ids::TopicId;

use crate::schema::{call, message};

call!(Metadata);

/// The value of an authorized operations field that the client did not request.
pub const AUTHORIZED_OPERATIONS_OMITTED: i32 = i32::MIN;

message! {
    pub struct Request {
        /// Null selects all topics. In version 0, an empty list does.
        pub topics: Option<Vec<RequestTopic>> [0+] null [1+],
        pub allow_auto_topic_creation: bool [4+] default (true),
        pub include_cluster_authorized_operations: bool [8-10],
        pub include_topic_authorized_operations: bool [8+],
    }
}

message! {
    pub struct RequestTopic {
        /// Zero if the topic is requested by name.
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        /// Null if the topic is requested by ID.
        pub name: Option<String> [0+] null [10+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [3+ ignorable],
        /// The live brokers.
        pub brokers: Vec<Broker> [0+],
        pub cluster_id: Option<String> [2+ ignorable] null [2+],
        /// The node that accepts admin requests, or -1 if there is none.
        pub controller_id: i32 [1+ ignorable] default (-1),
        pub topics: Vec<Topic> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub cluster_authorized_operations: i32 [8-10] default (i32::MIN),
        pub error_code: i16 [13+ ignorable],
    }
}

message! {
    /// A broker and its advertised address.
    pub struct Broker {
        pub node_id: i32 [0+],
        pub host: String [0+],
        pub port: i32 [0+],
        pub rack: Option<String> [1+ ignorable] null [1+],
    }
}

message! {
    pub struct Topic {
        pub error_code: i16 [0+],
        /// Null if the request used an unknown topic ID.
        pub name: Option<String> [0+] null [12+],
        /// Zero if the topic is unknown.
        pub topic_id: TopicId [10+ ignorable] default (TopicId::ZERO),
        pub is_internal: bool [1+ ignorable] default (false),
        pub partitions: Vec<Partition> [0+],
        /// A bit field of the operations that the client is authorized to perform.
        pub topic_authorized_operations: i32 [8+] default (i32::MIN),
    }
}

message! {
    pub struct Partition {
        pub error_code: i16 [0+],
        pub partition_index: i32 [0+],
        /// Set to -1 if the partition has no leader.
        pub leader_id: i32 [0+],
        /// Set to -1 if unknown.
        pub leader_epoch: i32 [7+ ignorable] default (-1),
        pub replica_nodes: Vec<i32> [0+],
        pub isr_nodes: Vec<i32> [0+],
        pub offline_replicas: Vec<i32> [5+ ignorable],
    }
}
