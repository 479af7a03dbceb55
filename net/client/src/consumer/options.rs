//! Consumer options.

use std::time::Duration;

use types::{ByteCount, Offset, TimestampMs};

/// The position at which to start consuming a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The log start offset.
    Beginning,
    /// The current end of the log.
    End,
    At(Offset),
    /// The first record at or after this time, or the end of the log if there is none.
    Since(TimestampMs),
}

/// The action to take when a fetch offset is out of range, like Kafka's `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfRange {
    /// Returns an error and stops consuming the partition.
    Fail,
    /// Resets to the log start offset.
    Beginning,
    /// Resets to the end of the log.
    End,
}

/// The transactional records that a consumer returns, like Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records, including those of open and aborted transactions.
    ReadUncommitted,
    /// Only committed records. The log ends at the first record of the oldest open transaction.
    ReadCommitted,
}

impl Isolation {
    /// Returns the value of the field `isolation_level`.
    pub fn wire(self) -> i8 {
        i8::from(self == Self::ReadCommitted)
    }
}

#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The longest time that the broker waits for records (`fetch.max.wait.ms`).
    pub wait_max: Duration,
    /// The size limit of a response (`fetch.max.bytes`). The first batch may exceed it.
    pub fetch_size: ByteCount,
    /// The size limit per partition (`max.partition.fetch.bytes`). The first batch may exceed it.
    pub partition_size: ByteCount,
    /// Fetching pauses while more than this amount is buffered.
    pub buffer_max: ByteCount,
    /// The maximum number of headers returned per record. Further headers are dropped.
    pub headers_max: usize,
    pub out_of_range: OutOfRange,
    pub isolation: Isolation,
    /// The delay before a partition is retried after a retriable error.
    pub retry_backoff: Duration,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            wait_max: Duration::from_millis(500),
            fetch_size: ByteCount::mib(16),
            partition_size: ByteCount::mib(1),
            buffer_max: ByteCount::mib(16),
            headers_max: usize::MAX,
            out_of_range: OutOfRange::Fail,
            isolation: Isolation::ReadUncommitted,
            retry_backoff: Duration::from_millis(100),
        }
    }
}
