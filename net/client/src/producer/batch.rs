//! A producer batch, and the outcome that is reported for its records.

use std::sync::Arc;

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, BatchBuilder, BuildError, Compression, NewRecord};
use types::{ByteCount, Monotonic};

use crate::error::BrokerError;

/// Numbers records from 0 in the order they were pushed, across all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordNumber(pub u64);

/// The final result for the records of one batch.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The records were appended at consecutive offsets.
    Delivered {
        topic: Arc<str>,
        partition: i32,
        /// The offset of the first record, if the broker reported it.
        base_offset: Option<i64>,
        records: Vec<RecordNumber>,
    },
    /// The records were not appended, or it is unknown whether they were.
    Failed {
        topic: Arc<str>,
        partition: i32,
        refusal: BrokerError,
        /// Whether any attempt may have appended the records.
        is_ambiguous: bool,
        records: Vec<RecordNumber>,
    },
}

/// Records for one partition that are sent together.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) builder: BatchBuilder,
    pub(super) numbers: Vec<RecordNumber>,
    /// The time at which the first record was pushed.
    pub(super) since: Monotonic,
    /// The encoded batch, which is kept so that retries send identical bytes.
    pub(super) encoded: Option<Bytes>,
    /// Whether an earlier attempt may have appended the batch.
    pub(super) ambiguous: bool,
    /// Whether a later batch was delivered first. This one is then retried alone, because the
    /// broker recognizes only the last five batches.
    pub(super) is_passed: bool,
    /// The error from the most recent attempt.
    pub(super) refusal: Option<BrokerError>,
}

impl Batch {
    pub(super) fn open(compression: Compression, now: Monotonic) -> Self {
        Self {
            builder: BatchBuilder::new(compression),
            numbers: Vec::new(),
            since: now,
            encoded: None,
            ambiguous: false,
            is_passed: false,
            refusal: None,
        }
    }

    /// Adds a record. On error, the batch is unchanged.
    pub(super) fn push(
        &mut self,
        record: &NewRecord<'_>,
        number: RecordNumber,
    ) -> Result<(), BuildError> {
        self.builder.push(record)?;
        self.numbers.push(number);
        Ok(())
    }

    /// Returns the uncompressed size of the records, without the batch header.
    pub(super) fn body_size(&self) -> u64 {
        self.uncompressed_size().0 - ByteCount::from(BATCH_HEADER_SIZE).0
    }

    /// Returns the uncompressed size, including the batch header.
    pub(super) fn uncompressed_size(&self) -> ByteCount {
        ByteCount::from(self.builder.uncompressed_size())
    }

    /// Returns the encoded size, or the uncompressed size if the batch is not encoded yet.
    pub(super) fn sent_size(&self) -> ByteCount {
        match &self.encoded {
            Some(encoded) => ByteCount::of(encoded),
            None => self.uncompressed_size(),
        }
    }
}
