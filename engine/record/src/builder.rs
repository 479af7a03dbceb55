//! Builds record batches for clients, benchmarks and tests.

use std::io;

use bytes::Bytes;
use thiserror::Error;
use types::{ProducerEpoch, ProducerId, TimestampMs};
use zerocopy::IntoBytes;
use zerocopy::byteorder::big_endian::{I16, I32, I64, U16, U32};

use crate::checked::Producer;
use crate::codec::Compression;
use crate::compression::compress;
use crate::header::{Attributes, BATCH_HEADER_SIZE, BatchHeader, LENGTH_END, MAGIC};
use crate::iter::Header;
use crate::varint::{put_varint, put_varlong, varlong_size};
use crate::view::crc_of;

/// A record to add to a batch.
#[derive(Clone, Copy, Debug)]
pub struct NewRecord<'a> {
    pub timestamp: TimestampMs,
    /// The key, or `None` for a null key.
    pub key: Option<&'a [u8]>,
    /// The value, or `None` for a null value.
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header<'a>],
}

/// An error from adding a record or building a batch.
#[derive(Debug, Error)]
pub enum BuildError {
    /// The batch size would overflow the length field.
    #[error("batch is full")]
    Full,
    /// The delta from the first record's timestamp overflows 64 bits.
    #[error("timestamp {timestamp} is too far from the batch's first")]
    TimestampTooFar { timestamp: TimestampMs },
    #[error("batch has no record")]
    Empty,
    #[error("body cannot be compressed")]
    Compression(#[source] io::Error),
}

/// Collects records and encodes them as a producer would, in one batch with base offset 0.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    compression: Compression,
    producer: Option<Producer>,
    transactional: bool,
    body: Vec<u8>,
    base_timestamp: TimestampMs,
    max_timestamp: TimestampMs,
    record_count: i32,
}

impl BatchBuilder {
    pub fn new(compression: Compression) -> Self {
        Self {
            compression,
            producer: None,
            transactional: false,
            body: Vec::new(),
            base_timestamp: TimestampMs::NONE,
            max_timestamp: TimestampMs::NONE,
            record_count: 0,
        }
    }

    /// Sets the ID, epoch and base sequence of an idempotent producer.
    #[must_use]
    pub fn with_producer(mut self, producer: Producer) -> Self {
        self.producer = Some(producer);
        self
    }

    /// Marks the batch as transactional.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.transactional = true;
        self
    }

    pub fn record_count(&self) -> u32 {
        self.record_count.unsigned_abs()
    }

    pub fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// Returns the current uncompressed size of the batch in bytes, including the header.
    pub fn uncompressed_size(&self) -> usize {
        BATCH_HEADER_SIZE + self.body.len()
    }

    /// Appends a record.
    ///
    /// On [`BuildError::Full`] or [`BuildError::TimestampTooFar`], the batch is left unchanged.
    pub fn push(&mut self, record: &NewRecord<'_>) -> Result<(), BuildError> {
        let base_timestamp = match self.record_count {
            0 => record.timestamp,
            _ => self.base_timestamp,
        };
        let timestamp_delta = (record.timestamp.0).checked_sub(base_timestamp.0).ok_or(
            BuildError::TimestampTooFar {
                timestamp: record.timestamp,
            },
        )?;
        let offset_delta = self.record_count;
        let length =
            record_length(record, timestamp_delta, offset_delta).ok_or(BuildError::Full)?;
        // The record's length prefix takes at most five bytes. `uncompressed_size` includes the 12
        // header bytes that the batch length does not count, which leaves room for it.
        let fits = i32::try_from(self.uncompressed_size())
            .ok()
            .and_then(|size| size.checked_add(length))
            .is_some();
        if !fits {
            return Err(BuildError::Full);
        }
        let body = &mut self.body;
        put_varint(body, length);
        body.push(0);
        put_varlong(body, timestamp_delta);
        put_varint(body, offset_delta);
        put_nullable(body, record.key)?;
        put_nullable(body, record.value)?;
        put_varint(body, length_of(record.headers.len())?);
        for header in record.headers {
            put_nullable(body, Some(header.key))?;
            put_nullable(body, header.value)?;
        }
        self.base_timestamp = base_timestamp;
        self.max_timestamp = match self.record_count {
            0 => record.timestamp,
            _ => self.max_timestamp.max(record.timestamp),
        };
        self.record_count += 1;
        Ok(())
    }

    /// Compresses and encodes the batch.
    ///
    /// Fails if the batch is empty, if the codec fails, or if the compressed batch is too large.
    pub fn build(&self) -> Result<Bytes, BuildError> {
        if self.is_empty() {
            return Err(BuildError::Empty);
        }
        let mut batch = Vec::with_capacity(self.uncompressed_size());
        batch.extend_from_slice(&[0; BATCH_HEADER_SIZE]);
        compress(self.compression, &self.body, &mut batch).map_err(BuildError::Compression)?;
        seal(batch, self.header())
    }

    /// Encodes the records as an uncompressed control batch, which has no sequence number.
    pub(crate) fn build_control(&self, producer: ProducerId, epoch: ProducerEpoch) -> Bytes {
        let header = BatchHeader {
            attributes: U16::new(Attributes::TRANSACTIONAL | Attributes::CONTROL),
            producer_id: I64::new(producer.0),
            producer_epoch: I16::new(epoch.0),
            ..self.header()
        };
        let batch = [&[0; BATCH_HEADER_SIZE][..], &self.body].concat();
        seal(batch, header).expect("`push` checked the size")
    }

    /// Builds the header, leaving the length and CRC for [`seal`] to fill in.
    fn header(&self) -> BatchHeader {
        let mut attributes = self.compression.bits();
        if self.transactional {
            attributes |= Attributes::TRANSACTIONAL;
        }
        let (producer_id, producer_epoch, base_sequence) = match self.producer {
            Some(producer) => (
                producer.id.0,
                producer.epoch.0,
                producer.base_sequence.get(),
            ),
            None => (-1, -1, -1),
        };
        BatchHeader {
            base_offset: I64::new(0),
            length: I32::new(0),
            leader_epoch: I32::new(-1),
            magic: MAGIC,
            crc: U32::new(0),
            attributes: U16::new(attributes),
            last_offset_delta: I32::new(self.record_count - 1),
            base_timestamp: I64::new(self.base_timestamp.0),
            max_timestamp: I64::new(self.max_timestamp.0),
            producer_id: I64::new(producer_id),
            producer_epoch: I16::new(producer_epoch),
            base_sequence: I32::new(base_sequence),
            record_count: I32::new(self.record_count),
        }
    }
}

/// Writes `header` over the start of `batch`, filling in the length and CRC.
///
/// Fails with [`BuildError::Full`] if the size overflows the length field.
pub(crate) fn seal(mut batch: Vec<u8>, mut header: BatchHeader) -> Result<Bytes, BuildError> {
    header.length = I32::new(length_of(batch.len() - LENGTH_END)?);
    write_header(&mut batch, &header);
    header.crc = U32::new(crc_of(&batch));
    write_header(&mut batch, &header);
    Ok(batch.into())
}

fn write_header(batch: &mut [u8], header: &BatchHeader) {
    let (target, _) = batch
        .split_first_chunk_mut::<BATCH_HEADER_SIZE>()
        .expect("the buffer starts with space for the header");
    target.copy_from_slice(header.as_bytes());
}

pub(crate) fn length_of(count: usize) -> Result<i32, BuildError> {
    i32::try_from(count).map_err(|_| BuildError::Full)
}

fn put_nullable(body: &mut Vec<u8>, bytes: Option<&[u8]>) -> Result<(), BuildError> {
    match bytes {
        None => put_varint(body, -1),
        Some(bytes) => {
            put_varint(body, length_of(bytes.len())?);
            body.extend_from_slice(bytes);
        }
    }
    Ok(())
}

/// Returns the encoded size of a record without its length prefix, or `None` if it overflows `i32`.
fn record_length(record: &NewRecord<'_>, timestamp_delta: i64, offset_delta: i32) -> Option<i32> {
    let mut length = 1 + varlong_size(timestamp_delta) + varlong_size(offset_delta.into());
    let header_count = i64::try_from(record.headers.len()).ok()?;
    length += varlong_size(header_count);
    let in_headers = record
        .headers
        .iter()
        .flat_map(|header| [Some(header.key), header.value]);
    for field in [record.key, record.value].into_iter().chain(in_headers) {
        let field_size = match field {
            None => varlong_size(-1),
            Some(bytes) => varlong_size(i64::try_from(bytes.len()).ok()?) + bytes.len(),
        };
        length = length.checked_add(field_size)?;
    }
    i32::try_from(length).ok()
}
