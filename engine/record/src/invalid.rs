//! Reasons for rejecting a produced batch, with the details needed for the response.

use std::io;

use thiserror::Error;
use types::{ByteCount, TimestampMs};

use crate::codec::UnknownCodec;
use crate::error::{ChecksumMismatch, Malformed, RecordFault};
use crate::rules::TimestampWindow;

/// The reason a produced batch was rejected. Each variant documents its Kafka error code.
#[derive(Debug, Error)]
pub enum Invalid {
    /// The data is not exactly one v2 batch. Maps to `CORRUPT_MESSAGE` for an impossible magic or
    /// length, and otherwise to `INVALID_RECORD`.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// Producers must use base offset 0. Maps to `INVALID_RECORD`.
    #[error("base offset {base_offset} of a produced batch is not 0")]
    BaseOffset { base_offset: i64 },
    /// The batch exceeds `max.message.bytes`. Maps to `MESSAGE_TOO_LARGE`.
    #[error("batch of {size} is larger than {max}")]
    TooLarge { size: ByteCount, max: ByteCount },
    /// Maps to `CORRUPT_MESSAGE`.
    #[error(transparent)]
    Checksum(#[from] ChecksumMismatch),
    /// The record count is not positive or disagrees with the last offset delta. Maps to
    /// `INVALID_RECORD`.
    #[error("record count {record_count} does not match last offset delta {last_offset_delta}")]
    Counts {
        record_count: i32,
        last_offset_delta: i32,
    },
    /// Only brokers write control batches. Maps to `INVALID_RECORD`.
    #[error("clients cannot send control batches")]
    ControlBatch,
    /// The batch has a producer ID but no epoch or sequence, or is transactional without a producer
    /// ID. Maps to `INVALID_RECORD`.
    #[error("invalid combination of producer ID {id}, epoch {epoch} and sequence {base_sequence}")]
    ProducerFields {
        id: i64,
        epoch: i16,
        base_sequence: i32,
    },
    /// Maps to `UNSUPPORTED_COMPRESSION_TYPE`.
    #[error(transparent)]
    Codec(#[from] UnknownCodec),
    /// The producer set the log append time flag, which only the leader may set. Maps to
    /// `INVALID_TIMESTAMP`.
    #[error("timestamp type of a produced batch is log append time")]
    TimestampType,
    /// Maps to `INVALID_RECORD`.
    #[error("body cannot be decompressed")]
    Decompression(#[source] io::Error),
    /// The decompressed body is too large for consumers. Maps to `MESSAGE_TOO_LARGE`, which makes
    /// clients split the batch.
    #[error("body decompresses to more than {max}")]
    DecompressedTooLarge {
        /// Normally [`DECOMPRESSED_SIZE_MAX`](crate::DECOMPRESSED_SIZE_MAX).
        max: ByteCount,
    },
    /// A record of a compressed batch exceeds the topic's limit. Maps to `INVALID_RECORD`.
    #[error(
        "record {batch_index} of the batch decompresses to {size} bytes, but max.decompressed.message.bytes is {max}"
    )]
    RecordTooLarge {
        batch_index: u32,
        size: u32,
        max: u32,
    },
    /// A record is malformed. Maps to `INVALID_RECORD`.
    #[error("record {batch_index} of the batch is malformed")]
    Record {
        batch_index: u32,
        #[source]
        fault: RecordFault,
    },
    /// The offset deltas are not 0, 1, 2, ... Maps to `INVALID_RECORD`.
    #[error("record {batch_index} of the batch has offset delta {offset_delta}")]
    OffsetDelta {
        /// The record's index in the batch, which is the expected delta.
        batch_index: u32,
        offset_delta: i32,
    },
    /// At least one timestamp is out of range. Maps to `INVALID_TIMESTAMP` with record errors.
    #[error("{}", .0.timestamp_reason())]
    Timestamps(RecordErrors),
    /// Records for a compacted topic have no key. Maps to `INVALID_RECORD` with record errors.
    #[error("{} records rejected because they have no key", .0.count)]
    KeysMissing(RecordErrors),
}

/// The maximum number of record errors listed in a response.
pub const RECORD_ERRORS_MAX: usize = 64;

/// The records that caused a batch to be rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordErrors {
    /// The first [`RECORD_ERRORS_MAX`] errors.
    pub errors: Vec<RecordError>,
    /// The total number of rejected records, including those not listed.
    pub count: u32,
}

/// One rejected record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in its batch.
    pub batch_index: u32,
    /// The reason. Its `Display` text is the error message in the response.
    pub rejection: Rejection,
}

/// The reason a well-formed record was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Rejection {
    #[error("records of a compacted topic must have a key")]
    KeyMissing,
    #[error("timestamp {timestamp} is not within [{}, {}]", .window.earliest, .window.latest)]
    Timestamp {
        timestamp: TimestampMs,
        window: TimestampWindow,
    },
}

impl RecordErrors {
    /// Describes the first timestamp that is out of range. Most clients show only this message, and
    /// not those of the records.
    fn timestamp_reason(&self) -> String {
        let count = self.count;
        let rejected = format!(
            "{count} record{} rejected",
            if count == 1 { "" } else { "s" }
        );
        let first = self.errors.iter().find_map(|it| match it.rejection {
            Rejection::Timestamp { timestamp, window } => Some((timestamp, window)),
            Rejection::KeyMissing => None,
        });
        match first {
            Some((timestamp, TimestampWindow { latest, .. })) if timestamp > latest => format!(
                "{rejected}: timestamp {timestamp} is after {latest}, the latest that \
                 message.timestamp.after.max.ms allows"
            ),
            Some((timestamp, TimestampWindow { earliest, .. })) => format!(
                "{rejected}: timestamp {timestamp} is before {earliest}, the earliest that \
                 message.timestamp.before.max.ms allows"
            ),
            None => format!("{rejected}, at least one because of its timestamp"),
        }
    }

    #[cold]
    pub(crate) fn push(&mut self, batch_index: u32, rejection: Rejection) {
        self.count += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError {
                batch_index,
                rejection,
            });
        }
    }
}
