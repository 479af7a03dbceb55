//! AlterReplicaLogDirs (34) moves replicas between the log directories of a broker (KIP-113).

use crate::schema::{call, message};

call!(AlterReplicaLogDirs);

message! {
    pub struct Request {
        pub dirs: Vec<LogDir> [0+],
    }
}

message! {
    /// A destination directory and the partitions to move there.
    pub struct LogDir {
        /// The absolute path of the directory.
        pub path: String [0+],
        pub topics: Vec<Topic> [0+],
    }
}

message! {
    pub struct Topic {
        pub name: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub results: Vec<TopicResult> [0+],
    }
}

message! {
    pub struct TopicResult {
        pub topic_name: String [0+],
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// Possible errors include `UNKNOWN_TOPIC_OR_PARTITION`, `LOG_DIR_NOT_FOUND`, and
        /// `KAFKA_STORAGE_ERROR` if the directory is offline.
        pub error_code: i16 [0+],
    }
}
