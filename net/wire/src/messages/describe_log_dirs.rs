//! DescribeLogDirs (35) returns a broker's log directories and the size of each log in them.

pub use crate::messages::elect_leaders::Topic;
use crate::schema::{call, message};

call!(DescribeLogDirs);

message! {
    pub struct Request {
        /// Null selects all topics.
        pub topics: Option<Vec<Topic>> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub error_code: i16 [3+ ignorable],
        pub results: Vec<LogDir> [0+],
    }
}

message! {
    pub struct LogDir {
        /// Nonzero if the directory is offline.
        pub error_code: i16 [0+],
        /// The absolute path of the directory.
        pub log_dir: String [0+],
        pub topics: Vec<TopicResult> [0+],
        /// The size of the volume, or -1 if unknown.
        pub total_bytes: i64 [4+ ignorable] default (-1),
        /// The free space on the volume, or -1 if unknown.
        pub usable_bytes: i64 [4+ ignorable] default (-1),
        /// A cordoned directory accepts no new partitions.
        pub is_cordoned: bool [5+ ignorable] default (false),
    }
}

message! {
    pub struct TopicResult {
        pub name: String [0+],
        pub partitions: Vec<PartitionResult> [0+],
    }
}

message! {
    pub struct PartitionResult {
        pub partition_index: i32 [0+],
        /// The total size of the log's segments, in bytes.
        pub partition_size: i64 [0+],
        /// The number of offsets by which the log trails the high watermark. For a future log, this
        /// is relative to the log that it will replace.
        pub offset_lag: i64 [0+],
        /// Whether this is a future log that will replace the log in another directory.
        pub is_future_key: bool [0+],
    }
}
