//! Byte sources for the record parser: a slice or a decompression stream.
//!
//! [`SliceSource`] returns slices of the body and costs a few instructions per field.
//! [`StreamSource`] buffers one window of decompressed bytes and skips over field contents, so a
//! body can be validated without holding all of it in memory.

#![expect(
    clippy::inline_always,
    reason = "a call would cost as much as the field"
)]

use std::cell::Cell;
use std::io::Read;

use types::ByteCount;

use crate::compression::Decoder;
use crate::error::RecordFault;
use crate::varint::{VARINT_SIZE_MAX, VARLONG_SIZE_MAX, unzigzag, unzigzag_32};

/// The size of the buffer for decompressed data, which is that of an lz4 block from most clients.
const WINDOW_SIZE: usize = 64 << 10;

thread_local! {
    /// The buffer of the thread's last stream.
    static SPARE_WINDOW: Cell<Option<Box<[u8]>>> = const { Cell::new(None) };
}

/// The bytes of a batch's body, read one record at a time.
///
/// [`Source::open_record`] limits the reads that follow to one record.
pub(crate) trait Source {
    /// The type returned for a byte range.
    type Slice;
    type Error: From<RecordFault>;

    /// Consumes the next record if the fast path can parse it. Otherwise consumes nothing.
    fn short_record(&mut self) -> Option<Fields>;

    /// Reads the next record's length and limits further reads to that record.
    fn open_record(&mut self) -> Result<(), Self::Error>;

    /// Returns whether the current record has been read completely.
    fn at_end_of_record(&self) -> bool;

    /// Returns whether the body has been read completely. Call only at the end of a record.
    fn at_end_of_body(&mut self) -> Result<bool, Self::Error>;

    fn byte(&mut self) -> Result<u8, Self::Error>;

    /// Consumes `count` bytes of the current record.
    fn take(&mut self, count: usize) -> Result<Self::Slice, Self::Error>;

    /// Returns the rest of the current record without consuming it.
    fn rest_of_record(&self) -> Self::Slice;

    #[inline]
    fn varint(&mut self) -> Result<i32, Self::Error> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag_32(u32::from(first)));
        }
        let number = long_varint(first, VARINT_SIZE_MAX, || self.byte())?;
        match u32::try_from(number) {
            Ok(number) => Ok(unzigzag_32(number)),
            Err(_) => Err(RecordFault::VarintTooLong.into()),
        }
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, Self::Error> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag(u64::from(first)));
        }
        long_varint(first, VARLONG_SIZE_MAX, || self.byte()).map(unzigzag)
    }
}

/// Reads the rest of a varint whose first byte has the continuation bit set.
#[inline]
fn long_varint<E: From<RecordFault>>(
    first: u8,
    size_max: usize,
    mut next: impl FnMut() -> Result<u8, E>,
) -> Result<u64, E> {
    let mut number = u64::from(first & 0x7f);
    for index in 1..size_max {
        let byte = next()?;
        let bits = u64::from(byte & 0x7f);
        let shift = 7 * index;
        // Only one bit of the tenth byte fits in a `u64`.
        if shift == 63 && bits > 1 {
            break;
        }
        number |= bits << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(RecordFault::VarintTooLong.into())
}

/// A body that is entirely in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SliceSource<'a> {
    record: &'a [u8],
    rest_of_body: &'a [u8],
}

impl<'a> SliceSource<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self {
            record: &[],
            rest_of_body: body,
        }
    }

    /// Returns the part of the body after the current record.
    pub(crate) fn rest_of_body(&self) -> &'a [u8] {
        self.rest_of_body
    }

    /// Starts in the middle of a record whose unread bytes are `fields`.
    pub(crate) fn within_record(fields: &'a [u8]) -> Self {
        Self {
            record: fields,
            rest_of_body: &[],
        }
    }
}

impl<'a> Source for SliceSource<'a> {
    type Slice = &'a [u8];
    type Error = RecordFault;

    #[inline(always)]
    fn short_record(&mut self) -> Option<Fields> {
        let (fields, rest_of_body) = read_short(self.rest_of_body)?;
        self.rest_of_body = rest_of_body;
        Some(fields)
    }

    fn open_record(&mut self) -> Result<(), RecordFault> {
        self.record = self.rest_of_body;
        let length = self.varint()?;
        let length = usize::try_from(length).map_err(|_| RecordFault::NegativeLength { length })?;
        (self.record, self.rest_of_body) = self
            .record
            .split_at_checked(length)
            .ok_or(RecordFault::Truncated)?;
        Ok(())
    }

    #[inline]
    fn at_end_of_record(&self) -> bool {
        self.record.is_empty()
    }

    fn at_end_of_body(&mut self) -> Result<bool, RecordFault> {
        Ok(self.rest_of_body.is_empty())
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, RecordFault> {
        let (&first, rest) = self.record.split_first().ok_or(RecordFault::Truncated)?;
        self.record = rest;
        Ok(first)
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&'a [u8], RecordFault> {
        let (taken, rest) = self
            .record
            .split_at_checked(count)
            .ok_or(RecordFault::Truncated)?;
        self.record = rest;
        Ok(taken)
    }

    #[inline]
    fn rest_of_record(&self) -> &'a [u8] {
        self.record
    }
}

/// An error from a [`StreamSource`].
#[derive(Debug)]
pub(crate) enum StreamFault {
    Record(RecordFault),
    Codec(std::io::Error),
    TooLarge,
}

impl From<RecordFault> for StreamFault {
    fn from(fault: RecordFault) -> Self {
        Self::Record(fault)
    }
}

/// A body that is decompressed as it is read.
pub(crate) struct StreamSource<'a> {
    decoder: Decoder<'a>,
    window: Box<[u8]>,
    /// `window[start..end]` has not been read yet.
    start: usize,
    end: usize,
    /// The number of bytes that the decoder may still produce.
    budget: u64,
    /// The unread bytes of the current record, or `usize::MAX` while its length is being read.
    record_remaining: usize,
    /// The largest length that a record may declare. It is at most `i32::MAX`.
    record_size_max: u32,
}

impl<'a> StreamSource<'a> {
    /// Creates a source that fails after `max` decompressed bytes.
    pub(crate) fn new(decoder: Decoder<'a>, max: ByteCount) -> Self {
        Self {
            decoder,
            window: (SPARE_WINDOW.take()).unwrap_or_else(|| vec![0; WINDOW_SIZE].into()),
            start: 0,
            end: 0,
            budget: max.0,
            record_remaining: 0,
            record_size_max: i32::MAX.cast_unsigned(),
        }
    }

    /// Makes a record that declares more than `max` bytes fail before it is decompressed.
    pub(crate) fn limit_records(&mut self, max: ByteCount) {
        let max = i32::try_from(max.0).unwrap_or(i32::MAX);
        self.record_size_max = max.cast_unsigned();
    }

    /// Refills the empty window. Returns `false` at the end of the stream.
    fn fill(&mut self) -> Result<bool, StreamFault> {
        let count = self
            .decoder
            .read(&mut self.window)
            .map_err(|error| match error.kind() {
                std::io::ErrorKind::FileTooLarge => StreamFault::TooLarge,
                _ => StreamFault::Codec(error),
            })?;
        self.budget = self
            .budget
            .checked_sub(ByteCount::from(count).0)
            .ok_or(StreamFault::TooLarge)?;
        (self.start, self.end) = (0, count);
        Ok(count > 0)
    }

    #[inline]
    fn has_bytes(&mut self) -> Result<bool, StreamFault> {
        Ok(self.start < self.end || self.fill()?)
    }
}

impl Drop for StreamSource<'_> {
    fn drop(&mut self) {
        SPARE_WINDOW.set(Some(std::mem::take(&mut self.window)));
    }
}

impl Source for StreamSource<'_> {
    type Slice = ();
    type Error = StreamFault;

    #[inline(always)]
    fn short_record(&mut self) -> Option<Fields> {
        let unread = self.window.get(self.start..self.end)?;
        let (fields, rest) = read_short(unread)?;
        // With its length, the record may be just above the limit. The general parser decides that.
        let size = unread.len() - rest.len();
        if ByteCount::from(size).0 > self.record_size_max.into() {
            return None;
        }
        self.start += size;
        Some(fields)
    }

    fn open_record(&mut self) -> Result<(), StreamFault> {
        self.record_remaining = usize::MAX;
        let length = self.varint()?;
        // One comparison finds both a negative length and an excessive one.
        let size = length.cast_unsigned();
        let max = self.record_size_max;
        if size > max {
            return Err(match length {
                ..0 => RecordFault::NegativeLength { length },
                _ => RecordFault::TooLarge { size, max },
            }
            .into());
        }
        self.record_remaining = usize::try_from(size).unwrap_or(usize::MAX);
        Ok(())
    }

    fn at_end_of_record(&self) -> bool {
        self.record_remaining == 0
    }

    fn at_end_of_body(&mut self) -> Result<bool, StreamFault> {
        Ok(!self.has_bytes()?)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, StreamFault> {
        if self.record_remaining == 0 || !self.has_bytes()? {
            return Err(RecordFault::Truncated.into());
        }
        let byte = self.window.get(self.start).copied();
        self.start += 1;
        self.record_remaining -= 1;
        Ok(byte.expect("the window holds a byte"))
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<(), StreamFault> {
        self.record_remaining = self
            .record_remaining
            .checked_sub(count)
            .ok_or(RecordFault::Truncated)?;
        let mut remaining = count;
        while remaining > 0 {
            if !self.has_bytes()? {
                return Err(RecordFault::Truncated.into());
            }
            let step = remaining.min(self.end - self.start);
            self.start += step;
            remaining -= step;
        }
        Ok(())
    }

    fn rest_of_record(&self) {}
}

/// The record fields needed for validation and timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fields {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) has_key: bool,
}

/// Parses the first record of `body` if it is short, and returns it with the rest of the body.
///
/// This is the fast path for nearly all records. A short record has no headers and no varint longer
/// than two bytes, which allows values of up to 8 KiB and batches of up to 8,192 records within
/// eight seconds. Any other record, including a malformed one, returns `None` and is left to
/// `grammar.rs`. The two parsers must agree.
#[inline(always)]
pub(crate) fn read_short(body: &[u8]) -> Option<(Fields, &[u8])> {
    let (length, rest) = short_varint(body)?;
    let (record, after) = rest.split_at_checked(length_of(length)?)?;
    let (_attributes, rest) = record.split_first()?;
    let (timestamp_delta, rest) = short_varint(rest)?;
    let (offset_delta, rest) = short_varint(rest)?;
    let (key_length, rest) = short_varint(rest)?;
    let rest = skip_nullable(key_length, rest)?;
    let (value_length, rest) = short_varint(rest)?;
    let header_count = skip_nullable(value_length, rest)?;
    let fields = Fields {
        timestamp_delta: unzigzag_32(timestamp_delta).into(),
        offset_delta: unzigzag_32(offset_delta),
        has_key: key_length != NULL,
    };
    (header_count == [0]).then_some((fields, after))
}

/// The zigzag encoding of -1.
const NULL: u32 = 1;

/// Reads a varint of one or two bytes, and leaves it in zigzag encoding.
#[inline(always)]
fn short_varint(bytes: &[u8]) -> Option<(u32, &[u8])> {
    match bytes {
        [first, rest @ ..] if *first < 0x80 => Some((u32::from(*first), rest)),
        [first, second, rest @ ..] if *second < 0x80 => {
            Some((u32::from(*first & 0x7f) | u32::from(*second) << 7, rest))
        }
        _ => None,
    }
}

/// Decodes a length, which must not be negative.
#[inline(always)]
fn length_of(zigzag: u32) -> Option<usize> {
    (zigzag & 1 == 0).then_some(zigzag as usize >> 1)
}

#[inline(always)]
fn skip_nullable(length: u32, bytes: &[u8]) -> Option<&[u8]> {
    match length {
        NULL => Some(bytes),
        length => bytes.get(length_of(length)?..),
    }
}
