//! Byte sources for the record parser: a slice or a decompression stream.
//!
//! [`SliceSource`] returns slices of the body and costs a few instructions per field.
//! [`StreamSource`] buffers one window of decompressed bytes and skips over field contents, so a
//! body can be validated without holding all of it in memory.

use std::io::Read;

use types::ByteCount;

use crate::compression::Decoder;
use crate::error::RecordFault;
use crate::short::{Fields, read_short};
use crate::varint::{VARINT_SIZE_MAX, VARLONG_SIZE_MAX, unzigzag, unzigzag_32};

/// The size of the buffer for decompressed data, in bytes.
const WINDOW_SIZE: usize = 32 << 10;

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
    fn record_is_spent(&self) -> bool;

    /// Returns whether the body has been read completely. Call only at the end of a record.
    fn body_is_spent(&mut self) -> Result<bool, Self::Error>;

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
    for place in 1..size_max {
        let byte = next()?;
        let bits = u64::from(byte & 0x7f);
        let shift = 7 * place;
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
    behind: &'a [u8],
}

impl<'a> SliceSource<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self {
            record: &[],
            behind: body,
        }
    }

    /// Returns the part of the body after the current record.
    pub(crate) fn behind(&self) -> &'a [u8] {
        self.behind
    }

    /// Starts in the middle of a record whose unread bytes are `fields`.
    pub(crate) fn within_record(fields: &'a [u8]) -> Self {
        Self {
            record: fields,
            behind: &[],
        }
    }
}

impl<'a> Source for SliceSource<'a> {
    type Slice = &'a [u8];
    type Error = RecordFault;

    #[inline]
    fn short_record(&mut self) -> Option<Fields> {
        let (fields, behind) = read_short(self.behind)?;
        self.behind = behind;
        Some(fields)
    }

    fn open_record(&mut self) -> Result<(), RecordFault> {
        self.record = self.behind;
        let length = self.varint()?;
        let length = usize::try_from(length).map_err(|_| RecordFault::NegativeLength { length })?;
        (self.record, self.behind) = self
            .record
            .split_at_checked(length)
            .ok_or(RecordFault::Truncated)?;
        Ok(())
    }

    #[inline]
    fn record_is_spent(&self) -> bool {
        self.record.is_empty()
    }

    fn body_is_spent(&mut self) -> Result<bool, RecordFault> {
        Ok(self.behind.is_empty())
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
    record_left: usize,
}

impl<'a> StreamSource<'a> {
    /// Creates a source that fails after `max` decompressed bytes.
    pub(crate) fn new(decoder: Decoder<'a>, max: ByteCount) -> Self {
        Self {
            decoder,
            window: vec![0; WINDOW_SIZE].into_boxed_slice(),
            start: 0,
            end: 0,
            budget: max.0,
            record_left: 0,
        }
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

impl Source for StreamSource<'_> {
    type Slice = ();
    type Error = StreamFault;

    fn short_record(&mut self) -> Option<Fields> {
        None
    }

    fn open_record(&mut self) -> Result<(), StreamFault> {
        self.record_left = usize::MAX;
        let length = self.varint()?;
        self.record_left =
            usize::try_from(length).map_err(|_| RecordFault::NegativeLength { length })?;
        Ok(())
    }

    fn record_is_spent(&self) -> bool {
        self.record_left == 0
    }

    fn body_is_spent(&mut self) -> Result<bool, StreamFault> {
        Ok(!self.has_bytes()?)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, StreamFault> {
        if self.record_left == 0 || !self.has_bytes()? {
            return Err(RecordFault::Truncated.into());
        }
        let byte = self.window.get(self.start).copied();
        self.start += 1;
        self.record_left -= 1;
        Ok(byte.expect("the window holds a byte"))
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<(), StreamFault> {
        self.record_left = self
            .record_left
            .checked_sub(count)
            .ok_or(RecordFault::Truncated)?;
        let mut left = count;
        while left > 0 {
            if !self.has_bytes()? {
                return Err(RecordFault::Truncated.into());
            }
            let step = left.min(self.end - self.start);
            self.start += step;
            left -= step;
        }
        Ok(())
    }

    fn rest_of_record(&self) {}
}
