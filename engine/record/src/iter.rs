//! Iterates over the records of a batch without copying them.
//!
//! Compaction and consumers use this to read stored batches. Each record is checked as it is
//! parsed, so the body does not need to be validated first.

use std::iter::FusedIterator;

use types::{Offset, TimestampMs};

use crate::error::RecordFault;
use crate::grammar::{read_header, read_record};
use crate::header::{BatchHeader, TimestampType};
use crate::source::{SliceSource, Source};

#[derive(Clone, Debug)]
pub struct Record<'a> {
    pub offset: Offset,
    /// The create time, or the batch's log append time if the batch uses that timestamp type.
    pub timestamp: TimestampMs,
    /// The key, or `None` if it is null. A null key is distinct from an empty one.
    pub key: Option<&'a [u8]>,
    /// The value, or `None` if it is null (a tombstone in a compacted topic).
    pub value: Option<&'a [u8]>,
    /// The headers in their original order. Keys may repeat.
    pub headers: Headers<'a>,
}

/// A record header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key, which is UTF-8 by convention but is not validated.
    pub key: &'a [u8],
    /// The value, or `None` if it is null.
    pub value: Option<&'a [u8]>,
}

/// An iterator over the headers of one record.
///
/// [`Records`] has already checked that `bytes` holds exactly `remaining` headers.
#[derive(Clone, Debug)]
pub struct Headers<'a> {
    remaining: u32,
    bytes: SliceSource<'a>,
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let (key, value) =
            read_header(&mut self.bytes).expect("the headers were validated with the record");
        Some(Header { key, value })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        (remaining, Some(remaining))
    }
}

impl ExactSizeIterator for Headers<'_> {}
impl FusedIterator for Headers<'_> {}

/// An iterator over the records of a batch, in offset order.
///
/// Stops after the number of records given in the header, or after the first error.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    base: Base,
    remaining: u32,
    source: SliceSource<'a>,
}

impl<'a> Records<'a> {
    /// Starts at the first record.
    ///
    /// `body` is the result of [`decompress`](crate::decompress) for the batch that `header`
    /// belongs to. A negative record count is treated as zero.
    pub fn new(header: &BatchHeader, body: &'a [u8]) -> Self {
        Self {
            base: Base::of(header),
            remaining: u32::try_from(header.record_count()).unwrap_or(0),
            source: SliceSource::new(body),
        }
    }

    /// Resumes iteration. `rest` must hold exactly the last `remaining` records of the batch.
    pub fn resume(header: &BatchHeader, rest: &'a [u8], remaining: u32) -> Self {
        Self {
            remaining,
            ..Self::new(header, rest)
        }
    }

    /// Returns the unread bytes and the number of records in them, for [`Records::resume`].
    pub fn rest(&self) -> (&'a [u8], u32) {
        (self.source.rest_of_body(), self.remaining)
    }

    fn read(&mut self) -> Result<Record<'a>, RecordFault> {
        let raw = read_record(&mut self.source)?;
        let offset = self.base.offset(raw.offset_delta)?;
        let timestamp = self.base.timestamp(raw.timestamp_delta)?;
        if self.remaining == 0 && !self.source.at_end_of_body()? {
            return Err(RecordFault::TrailingRecords);
        }
        Ok(Record {
            offset,
            timestamp,
            key: raw.key,
            value: raw.value,
            headers: Headers {
                remaining: raw.header_count,
                bytes: SliceSource::within_record(raw.headers),
            },
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordFault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        let record = self.read();
        if record.is_err() {
            self.remaining = 0;
        }
        Some(record)
    }
}

impl FusedIterator for Records<'_> {}

/// The header fields that turn a record's deltas into an absolute offset and timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Base {
    offset: Offset,
    last_offset_delta: i32,
    timestamp: i64,
    log_append_time: Option<TimestampMs>,
}

impl Base {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        let log_append_time = match header.attributes().timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(header.max_timestamp()),
        };
        Self {
            offset: header.base_offset(),
            last_offset_delta: header.last_offset_delta(),
            timestamp: header.base_timestamp().0,
            log_append_time,
        }
    }

    pub(crate) fn offset(&self, delta: i32) -> Result<Offset, RecordFault> {
        (0..=self.last_offset_delta)
            .contains(&delta)
            .then(|| self.offset.get().checked_add(delta.into()))
            .flatten()
            .and_then(Offset::new)
            .ok_or(RecordFault::OffsetOutOfRange { delta })
    }

    pub(crate) fn timestamp(&self, delta: i64) -> Result<TimestampMs, RecordFault> {
        match self.log_append_time {
            Some(time) => Ok(time),
            None => self
                .timestamp
                .checked_add(delta)
                .map(TimestampMs)
                .ok_or(RecordFault::TimestampOverflow { delta }),
        }
    }
}
