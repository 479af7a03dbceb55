//! The decoder for messages.

#![expect(
    clippy::inline_always,
    reason = "each method is a few instructions with a large return value, so without inlining, \
              parsing 100 partitions costs twice as much"
)]

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use types::primitive;
use types::size::ByteCount;

use crate::Malformed;
use crate::primitive::wrappers::{Text, text_of};

/// The version-dependent encoding of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub version: i16,
    /// Whether lengths are compact and structures end with tagged fields.
    pub flexible: bool,
}

/// A cursor that moves forward through a message. It accepts whatever Kafka accepts.
///
/// Invariants:
/// 1. `input` reads `frame`.
/// 2. `memory_left` is the number of bytes that decoding may still allocate for array elements.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    input: primitive::Reader<'a>,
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
            input: primitive::Reader::lenient(frame),
            memory_left: memory_max.0,
        }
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

    /// Reads a nullable string. Invalid UTF-8 is replaced rather than rejected, because Kafka
    /// decodes strings with Java's `new String(bytes, UTF_8)`.
    #[inline(always)]
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<Cow<'a, str>>, Malformed> {
        let Some(bytes) = self.nullable_string_bytes(flexible)? else {
            return Ok(None);
        };
        let text = text_of(bytes);
        // Replacement characters can make the string longer, and it must still be encodable.
        self.check_string_size(text.len())?;
        Ok(Some(text))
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
            Some(Cow::Borrowed(text)) => self.share_last(text.len()),
        };
        Ok(Some(Text::validated(bytes)))
    }

    /// Reads a nullable byte string without copying it.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, Malformed> {
        let bytes = self.nullable_slice(flexible)?;
        Ok(bytes.map(|bytes| self.share_last(bytes.len())))
    }

    /// Skips a nullable records field.
    #[inline(always)]
    pub fn skip_records(&mut self, flexible: bool) -> Result<(), Malformed> {
        self.nullable_slice(flexible).map(drop)
    }

    /// Reads `count` bytes without copying them.
    #[inline(always)]
    pub fn shared(&mut self, count: usize) -> Result<Bytes, Malformed> {
        self.bytes(count)?;
        Ok(self.share_last(count))
    }

    /// Returns the `count` bytes that were read last, as a slice of the frame.
    #[inline(always)]
    fn share_last(&self, count: usize) -> Bytes {
        let end = self.at_bytes();
        self.frame.slice(end - count..end)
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
        if !flexible || self.accept(0) {
            return Ok(());
        }
        self.tagged_fields(|_, _| Ok(false))
    }
}

impl<'a> Deref for Reader<'a> {
    type Target = primitive::Reader<'a>;

    #[inline(always)]
    fn deref(&self) -> &Self::Target {
        &self.input
    }
}

impl DerefMut for Reader<'_> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.input
    }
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
