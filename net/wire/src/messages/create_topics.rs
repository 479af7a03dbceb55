//! CreateTopics (19) creates topics.

use types::ids::TopicId;

use crate::schema::{call, message};

call!(CreateTopics);

message! {
    pub struct Request {
        pub topics: Vec<Topic> [0+],
        pub timeout_ms: i32 [0+] default (60_000),
        pub validate_only: bool [1+] default (false),
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        /// Set to -1 for the broker's default, or if `assignments` is used.
        pub num_partitions: i32 [0+],
        /// Set to -1 for the broker's default, or if `assignments` is used.
        pub replication_factor: i16 [0+],
        /// The replicas of each partition, or empty to let the controller choose.
        pub assignments: Vec<Assignment> [0+],
        /// Topic-level config overrides.
        pub configs: Vec<Config> [0+],
    }
}

message! {
    pub struct Assignment {
        pub partition_index: i32 [0+],
        /// The replicas, with the preferred leader first.
        pub broker_ids: Vec<i32> [0+],
    }
}

message! {
    pub struct Config {
        pub name: String [0+],
        pub value: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [2+ ignorable],
        /// The results, in request order.
        pub topics: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub topic_id: TopicId [7+ ignorable] default (TopicId::ZERO),
        pub error_code: i16 [0+],
        pub error_message: Option<String> [1+ ignorable] null [0+],
        /// Set to -1 on error.
        pub num_partitions: i32 [5+ ignorable] default (-1),
        /// Set to -1 on error.
        pub replication_factor: i16 [5+ ignorable] default (-1),
        pub configs: Option<Vec<ConfigResult>> [5+ ignorable] null [5+],
        /// The error that prevented `configs` from being returned, or 0.
        pub topic_config_error_code: i16 [5+ tag 0 ignorable],
    }
}

message! {
    pub struct ConfigResult {
        pub name: String [5+],
        pub value: Option<String> [5+] null [5+],
        pub read_only: bool [5+],
        /// One of the `SOURCE_` constants in `describe_configs`.
        pub config_source: i8 [5+ ignorable] default (-1),
        /// The value of a sensitive config is returned as null.
        pub is_sensitive: bool [5+],
    }
}
