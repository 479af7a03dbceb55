//! Producer options.

use std::time::Duration;

use record::Compression;
use types::ByteCount;

/// The acknowledgement that the producer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The broker sends no response, so records can be lost silently.
    None,
    /// The broker responds once the leader has the records.
    Leader,
    /// The broker responds once all in-sync replicas have the records.
    All,
}

impl Acks {
    /// Returns the value of the `acks` field on the wire.
    pub(crate) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Whether brokers deduplicate retried batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Idempotence {
    /// A retried record may appear in the log twice.
    Off,
    /// Brokers deduplicate by producer ID and sequence number. Requires [`Acks::All`].
    On,
}

#[derive(Clone, Debug)]
pub struct ProducerOptions {
    pub acks: Acks,
    pub idempotence: Idempotence,
    pub compression: Compression,
    /// The uncompressed size at which a batch is sent. A larger record gets a batch of its own.
    pub batch_size: ByteCount,
    /// A batch is sent once its first record has waited this long.
    pub linger: Duration,
    pub request_size: ByteCount,
    /// The limit on the uncompressed size of all buffered records.
    pub buffer_max: ByteCount,
    /// The time that the broker may wait for replication.
    pub request_timeout: Duration,
    /// The delay before a partition is retried after a retriable error.
    pub retry_pause: Duration,
    pub delivery_timeout: Duration,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: Idempotence::On,
            compression: Compression::None,
            batch_size: ByteCount::kib(64),
            linger: Duration::from_millis(5),
            request_size: ByteCount::mib(1),
            buffer_max: ByteCount::mib(32),
            request_timeout: Duration::from_secs(30),
            retry_pause: Duration::from_millis(100),
            delivery_timeout: Duration::from_mins(2),
        }
    }
}
