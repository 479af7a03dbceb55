//! The decoder for primitive types. Every length is checked against the remaining input before it
//! is used.

#![expect(
    clippy::inline_always,
    reason = "each method is a few instructions with a large return value, so without inlining, \
              parsing 100 partitions costs twice as much"
)]

use std::borrow::Cow;

use bytes::Bytes;
use types::size::ByteCount;

use crate::Malformed;
use crate::primitive::wrappers::{Text, text_of};

/// The maximum string size in bytes, set by the int16 length of the classic encoding.
const STRING_SIZE_MAX: usize = 32767;

/// The version-dependent encoding of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub version: i16,
    /// Whether lengths are compact and structures end with tagged fields.
    pub flexible: bool,
}

/// A cursor that moves forward through a message.
///
/// Invariants:
/// 1. `rest` is a suffix of `frame`.
/// 2. `memory_left` is the number of bytes that decoding may still allocate for array elements.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    rest: &'a [u8],
    memory_left: u64,
}

/// A saved position in a message, for use with [`Reader::resume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    at_bytes: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `frame`. Decoded arrays may use up to `memory_max` bytes in
    /// total.
    pub fn new(frame: &'a Bytes, memory_max: ByteCount) -> Self {
        Self {
            frame,
            rest: frame,
            memory_left: memory_max.0,
        }
    }

    /// Returns the current position, in bytes from the start of the frame.
    pub fn at_bytes(&self) -> usize {
        self.frame.len() - self.rest.len()
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Saves the current position.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            at_bytes: self.at_bytes(),
        }
    }

    /// Creates a reader at a checkpoint taken on the same frame. Fails if the frame is too short.
    pub fn resume(frame: &'a Bytes, checkpoint: Checkpoint) -> Result<Self, Malformed> {
        let mut reader = Self::new(frame, ByteCount::ZERO);
        reader.bytes(checkpoint.at_bytes)?;
        Ok(reader)
    }

    /// Creates an error at the current position. `want` describes the expected input.
    #[cold]
    pub fn malformed(&self, want: &'static str) -> Malformed {
        Malformed {
            at_bytes: self.at_bytes(),
            want,
        }
    }

    #[inline(always)]
    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self
            .rest
            .split_at_checked(count)
            .ok_or_else(|| self.malformed("as many bytes as declared"))?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self
            .rest
            .split_first_chunk()
            .ok_or_else(|| self.malformed("a complete fixed-size value"))?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline(always)]
    pub fn int8(&mut self) -> Result<i8, Malformed> {
        self.array().map(i8::from_be_bytes)
    }

    #[inline(always)]
    pub fn int16(&mut self) -> Result<i16, Malformed> {
        self.array().map(i16::from_be_bytes)
    }

    #[inline(always)]
    pub fn int32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline(always)]
    pub fn int64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads an unsigned LEB128 varint of at most five bytes. Bits beyond the 32nd are discarded.
    #[inline(always)]
    pub fn varint(&mut self) -> Result<u32, Malformed> {
        match self.rest.split_first() {
            Some((&byte, rest)) if byte < 0x80 => {
                self.rest = rest;
                Ok(u32::from(byte))
            }
            _ => self.long_varint(),
        }
    }

    fn long_varint(&mut self) -> Result<u32, Malformed> {
        let mut value: u32 = 0;
        let mut rest = self.rest;
        for shift in [0, 7, 14, 21, 28] {
            let Some((&byte, after)) = rest.split_first() else {
                break;
            };
            value |= u32::from(byte & 0x7f) << shift;
            rest = after;
            if byte < 0x80 {
                self.rest = rest;
                return Ok(value);
            }
        }
        Err(self.malformed("a varint of at most five bytes"))
    }

    /// Reads a length or count. Any negative value means null.
    #[inline(always)]
    fn length(&mut self, flexible: bool, classic: Classic) -> Result<Option<usize>, Malformed> {
        let length = if flexible {
            self.varint()?.cast_signed().wrapping_sub(1)
        } else {
            match classic {
                Classic::Int16 => self.int16()?.into(),
                Classic::Int32 => self.int32()?,
            }
        };
        Ok(usize::try_from(length).ok())
    }

    /// Reads a nullable string. Invalid UTF-8 is replaced rather than rejected, because Kafka
    /// decodes strings with Java's `new String(bytes, UTF_8)`.
    #[inline(always)]
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<Cow<'a, str>>, Malformed> {
        let Some(length) = self.length(flexible, Classic::Int16)? else {
            return Ok(None);
        };
        self.check_string_size(length)?;
        let text = text_of(self.bytes(length)?);
        // Replacement characters can make the string longer, and it must still be encodable.
        self.check_string_size(text.len())?;
        Ok(Some(text))
    }

    #[inline(always)]
    fn check_string_size(&self, size: usize) -> Result<(), Malformed> {
        if size > STRING_SIZE_MAX {
            return Err(self.malformed("a string of at most 32767 bytes"));
        }
        Ok(())
    }

    /// Like [`Reader::nullable_string`], but rejects null.
    #[inline(always)]
    pub fn string(&mut self, flexible: bool) -> Result<Cow<'a, str>, Malformed> {
        let text = self.nullable_string(flexible)?;
        text.ok_or_else(|| self.malformed("a string, not null"))
    }

    /// Reads a nullable string as [`Text`], which shares the frame's memory if the string is valid
    /// UTF-8.
    pub fn nullable_text(&mut self, flexible: bool) -> Result<Option<Text>, Malformed> {
        let bytes = match self.nullable_string(flexible)? {
            None => return Ok(None),
            Some(Cow::Owned(repaired)) => Bytes::from(repaired),
            Some(Cow::Borrowed(text)) => {
                let end = self.at_bytes();
                self.frame.slice(end - text.len()..end)
            }
        };
        Ok(Text::new(bytes))
    }

    /// Reads a nullable byte string without copying it.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, Malformed> {
        match self.length(flexible, Classic::Int32)? {
            None => Ok(None),
            Some(length) => Ok(Some(self.shared(length)?)),
        }
    }

    /// Skips a nullable records field.
    #[inline(always)]
    pub fn skip_records(&mut self, flexible: bool) -> Result<(), Malformed> {
        match self.length(flexible, Classic::Int32)? {
            None => Ok(()),
            Some(length) => self.bytes(length).map(|_| ()),
        }
    }

    /// Reads `count` bytes without copying them.
    #[inline(always)]
    pub fn shared(&mut self, count: usize) -> Result<Bytes, Malformed> {
        let start = self.at_bytes();
        self.bytes(count)?;
        Ok(self.frame.slice(start..start + count))
    }

    /// Reads the length of a nullable array. Fails if that many elements of at least
    /// `element_size_min` bytes cannot fit in the remaining input.
    #[inline(always)]
    pub fn nullable_count(
        &mut self,
        flexible: bool,
        element_size_min: usize,
    ) -> Result<Option<usize>, Malformed> {
        let Some(count) = self.length(flexible, Classic::Int32)? else {
            return Ok(None);
        };
        if count > self.rest.len() / element_size_min.max(1) {
            return Err(self.malformed("an array that fits in the remaining bytes"));
        }
        Ok(Some(count))
    }

    /// Like [`Reader::nullable_count`], but rejects null.
    #[inline(always)]
    pub fn count(&mut self, flexible: bool, element_size_min: usize) -> Result<usize, Malformed> {
        let count = self.nullable_count(flexible, element_size_min)?;
        count.ok_or_else(|| self.malformed("an array, not null"))
    }

    /// Charges `count` decoded elements to the memory limit before they are allocated. Fails if
    /// that would exceed the limit.
    pub fn reserve<T>(&mut self, count: usize) -> Result<(), Malformed> {
        // A partition index takes four bytes in the request but much more in the response.
        const ELEMENT_SIZE_MIN: usize = 16;
        let size = ByteCount::from(count.saturating_mul(size_of::<T>().max(ELEMENT_SIZE_MIN)));
        self.memory_left = self
            .memory_left
            .checked_sub(size.0)
            .ok_or_else(|| self.malformed("a message within the memory limit"))?;
        Ok(())
    }

    /// Reads the tagged fields at the end of a flexible structure. As in Kafka's generated readers,
    /// tags may be in any order and the last duplicate wins.
    ///
    /// `read` is called for each tag. It either reads the field and returns `true`, or reads
    /// nothing and returns `false` for an unknown tag. The encoded size is only used to skip
    /// unknown tags.
    pub fn tagged_fields<F>(&mut self, mut read: F) -> Result<(), Malformed>
    where
        F: FnMut(u32, &mut Self) -> Result<bool, Malformed>,
    {
        // Kafka reads the count as a signed int32, so a larger count is negative and means no
        // fields.
        for _ in 0..self.varint()?.cast_signed() {
            let (tag, size) = (self.varint()?, self.varint()?);
            if !read(tag, self)? {
                self.bytes(usize::try_from(size).expect("a u32 fits in a usize"))?;
            }
        }
        Ok(())
    }

    /// Skips the tagged fields of a flexible structure that defines no tags.
    #[inline(always)]
    pub fn skip_tagged_fields(&mut self, flexible: bool) -> Result<(), Malformed> {
        match self.rest.split_first() {
            _ if !flexible => Ok(()),
            Some((0, rest)) => {
                self.rest = rest;
                Ok(())
            }
            _ => self.tagged_fields(|_, _| Ok(false)),
        }
    }
}

/// The width of a length field in the non-flexible encoding.
#[derive(Clone, Copy)]
enum Classic {
    Int16,
    Int32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(bytes: &Bytes) -> Reader<'_> {
        Reader::new(bytes, ByteCount(64))
    }

    #[test]
    fn varints_of_more_than_five_bytes_are_refused() {
        let largest = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
        assert_eq!(reader(&largest).varint(), Ok(u32::MAX));
        let over = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x7f]);
        assert_eq!(reader(&over).varint(), Ok(u32::MAX));
        let endless = Bytes::from_static(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00]);
        assert!(reader(&endless).varint().is_err());
        let padded = Bytes::from_static(&[0x81, 0x80, 0x00]);
        assert_eq!(reader(&padded).varint(), Ok(1));
    }

    #[test]
    fn every_negative_length_is_null() {
        for (bytes, flexible) in [
            (&[0xff, 0xff][..], false),
            (&[0xff, 0xfe], false),
            (&[0x80, 0], false),
            (&[0], true),
            (&[0xff, 0xff, 0xff, 0xff, 0x0f], true),
        ] {
            let bytes = Bytes::from_static(bytes);
            assert_eq!(reader(&bytes).nullable_string(flexible), Ok(None));
            assert!(reader(&bytes).string(flexible).is_err());
        }
        // Subtracting one from `i32::MIN` wraps around to `i32::MAX`.
        let bytes = Bytes::from_static(&[0x80, 0x80, 0x80, 0x80, 0x08]);
        assert!(reader(&bytes).nullable_string(true).is_err());
    }

    #[test]
    fn repaired_text_must_fit_the_string_size_limit() {
        let of = |size: i16| {
            let garbled = vec![0xff; size.unsigned_abs().into()];
            Bytes::from([&size.to_be_bytes()[..], &garbled].concat())
        };
        let text = reader(&of(10_922)).string(false).unwrap().into_owned();
        assert_eq!(text, "\u{fffd}".repeat(10_922));
        assert!(reader(&of(10_923)).string(false).is_err());
    }

    #[test]
    fn counts_are_checked_against_the_bytes_that_remain() {
        let bytes = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff]);
        assert_eq!(
            reader(&bytes).count(false, 1).map_err(|error| error.want),
            Err("an array that fits in the remaining bytes")
        );
        let bytes = Bytes::from_static(&[0, 0, 0, 2, 1, 2, 3]);
        assert_eq!(reader(&bytes).count(false, 1), Ok(2));
        assert!(reader(&bytes).count(false, 2).is_err());
    }

    #[test]
    fn reserved_memory_is_limited() {
        let bytes = Bytes::new();
        let mut reader = reader(&bytes);
        assert_eq!(reader.reserve::<u64>(4), Ok(()));
        assert!(reader.reserve::<u8>(1).is_err());
        assert!(reader.reserve::<u64>(usize::MAX).is_err());
    }

    #[test]
    fn tags_may_be_unordered_and_sizes_only_skip_unknown_tags() {
        let read = |bytes: &[u8]| {
            let mut found = Vec::new();
            let bytes = Bytes::copy_from_slice(bytes);
            let mut reader = reader(&bytes);
            let read = reader.tagged_fields(|tag, reader| {
                if tag == 1 {
                    found.push(reader.int16()?);
                }
                Ok(tag == 1)
            });
            read.map(|()| (found, reader.remaining()))
        };
        assert_eq!(read(&[2, 9, 1, 0xaa, 1, 2, 0, 7, 0x55]), Ok((vec![7], 1)));
        assert_eq!(read(&[2, 1, 2, 0, 7, 1, 2, 0, 8]), Ok((vec![7, 8], 0)));
        assert_eq!(read(&[1, 1, 99, 0, 7]), Ok((vec![7], 0)));
        assert_eq!(read(&[0xff, 0xff, 0xff, 0xff, 0x0f]), Ok((vec![], 0)));
        for bad in [&[1, 9, 2, 0][..], &[1, 1, 2, 0], &[2, 9, 0]] {
            assert!(read(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn byte_strings_share_the_memory_of_the_frame() {
        let bytes = Bytes::from_static(&[0, 0, 0, 2, 7, 8, 9]);
        let mut reader = reader(&bytes);
        let string = reader.nullable_bytes(false).unwrap().unwrap();
        assert_eq!(string.as_ptr(), bytes[4..].as_ptr());
        assert_eq!(reader.remaining(), 1);
    }
}
