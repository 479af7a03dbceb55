//! The decoder for primitive types. Every length is checked against the remaining input before it
//! is used.

#![deny(clippy::indexing_slicing)]
#![expect(
    clippy::inline_always,
    reason = "each method is a few instructions with a large return value, so without inlining, \
              parsing 100 partitions costs twice as much"
)]

use super::STRING_SIZE_MAX;

/// The input is truncated, or is not valid for its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed at byte {at_bytes}: expected {want}")]
pub struct Malformed {
    /// The position of the error, in bytes from the start of the decoder's input.
    pub at_bytes: usize,
    /// A description of the expected input.
    pub want: &'static str,
}

/// A cursor that moves forward through untrusted bytes.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    size: usize,
    rest: &'a [u8],
    is_strict: bool,
}

impl<'a> Reader<'a> {
    /// Creates a reader that takes only -1 for null, and rejects varints of more than 32 bits.
    #[inline(always)]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            size: bytes.len(),
            rest: bytes,
            is_strict: true,
        }
    }

    /// Creates a reader that accepts what Kafka accepts in a request: any negative length is null,
    /// and the bits of a varint beyond the 32nd are discarded.
    #[inline(always)]
    pub fn lenient(bytes: &'a [u8]) -> Self {
        Self {
            is_strict: false,
            ..Self::new(bytes)
        }
    }

    /// Returns the current position, in bytes from the start of the input.
    #[inline(always)]
    pub fn at_bytes(&self) -> usize {
        self.size - self.rest.len()
    }

    /// Returns the number of unread bytes.
    #[inline(always)]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Creates an error at the current position. `want` describes the expected input.
    #[cold]
    pub fn malformed(&self, want: &'static str) -> Malformed {
        Malformed {
            at_bytes: self.at_bytes(),
            want,
        }
    }

    /// Fails if any bytes remain.
    pub fn finish(self) -> Result<(), Malformed> {
        match self.rest {
            [] => Ok(()),
            _ => Err(self.malformed("the end")),
        }
    }

    /// Skips the next byte if it is `wanted`, and returns whether it was.
    #[inline(always)]
    pub fn accept(&mut self, wanted: u8) -> bool {
        let rest = self.rest.strip_prefix(&[wanted]);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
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

    /// Reads an unsigned LEB128 varint of at most five bytes.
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
            if self.is_strict && shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            rest = after;
            if byte < 0x80 {
                self.rest = rest;
                return Ok(value);
            }
        }
        Err(self.malformed("a varint of at most five bytes"))
    }

    /// Reads a length or count, which may be null.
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
        match usize::try_from(length) {
            Err(_) if self.is_strict && length != -1 => Err(self.malformed("a length or null")),
            length => Ok(length.ok()),
        }
    }

    /// Reads a nullable string without checking that it is UTF-8.
    #[inline(always)]
    pub fn nullable_string_bytes(&mut self, flexible: bool) -> Result<Option<&'a [u8]>, Malformed> {
        let Some(length) = self.length(flexible, Classic::Int16)? else {
            return Ok(None);
        };
        self.check_string_size(length)?;
        self.bytes(length).map(Some)
    }

    #[inline(always)]
    pub fn check_string_size(&self, size: usize) -> Result<(), Malformed> {
        if size > STRING_SIZE_MAX {
            return Err(self.malformed("a string of at most 32767 bytes"));
        }
        Ok(())
    }

    /// Reads a nullable string. Fails unless it is UTF-8.
    #[inline]
    pub fn nullable_str(&mut self, flexible: bool) -> Result<Option<&'a str>, Malformed> {
        let text = self.nullable_string_bytes(flexible)?.map(str::from_utf8);
        text.transpose().map_err(|_| self.malformed("UTF-8"))
    }

    /// Like [`Reader::nullable_str`], but rejects null.
    #[inline]
    pub fn str(&mut self, flexible: bool) -> Result<&'a str, Malformed> {
        let text = self.nullable_str(flexible)?;
        text.ok_or_else(|| self.malformed("a string, not null"))
    }

    /// Reads a nullable byte string.
    #[inline(always)]
    pub fn nullable_slice(&mut self, flexible: bool) -> Result<Option<&'a [u8]>, Malformed> {
        match self.length(flexible, Classic::Int32)? {
            None => Ok(None),
            Some(length) => self.bytes(length).map(Some),
        }
    }

    /// Like [`Reader::nullable_slice`], but rejects null.
    pub fn slice(&mut self, flexible: bool) -> Result<&'a [u8], Malformed> {
        let bytes = self.nullable_slice(flexible)?;
        bytes.ok_or_else(|| self.malformed("a byte string, not null"))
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

    /// Reads the tag and the contents of one tagged field.
    pub fn next_tagged_field(&mut self) -> Result<(u32, &'a [u8]), Malformed> {
        let (tag, size) = (self.varint()?, self.varint()?);
        let size = usize::try_from(size).expect("a u32 fits in a usize");
        Ok((tag, self.bytes(size)?))
    }

    /// Reads the tagged fields at the end of a structure, and returns the one with the tag
    /// `wanted`. Fails unless the tags ascend.
    pub fn tagged_field(&mut self, wanted: u32) -> Result<Option<&'a [u8]>, Malformed> {
        let (mut found, mut last) = (None, None);
        for _ in 0..self.varint()? {
            let (tag, field) = self.next_tagged_field()?;
            if last.replace(tag) >= Some(tag) {
                return Err(self.malformed("ascending tags"));
            }
            if tag == wanted {
                found = Some(field);
            }
        }
        Ok(found)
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
    use crate::primitive::{CLASSIC, FLEXIBLE, Writer};

    #[test]
    fn varints_round_trip_and_stay_within_32_bits() {
        for value in [0, 1, 127, 128, 16_383, 16_384, u32::MAX] {
            let mut writer = Writer::default();
            writer.varint(value);
            let bytes = writer.finish();
            let mut reader = Reader::new(&bytes);
            assert_eq!(reader.varint(), Ok(value));
            assert_eq!(reader.finish(), Ok(()));
        }
        let mut reader = Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x1f]);
        assert!(reader.varint().is_err());
        let mut reader = Reader::new(&[0xff; 6]);
        assert!(reader.varint().is_err());
    }

    #[test]
    fn lengths_beyond_the_input_are_rejected() {
        let mut reader = Reader::new(&[0x7f, 0xff, 0xff, 0xff, 0]);
        assert!(reader.count(CLASSIC, 1).is_err());
        let mut reader = Reader::new(&[0x7f, 0xff, 0xff, 0xff, 0]);
        assert!(reader.slice(CLASSIC).is_err());
        let mut reader = Reader::new(&[0x7f, 0xff, 0]);
        assert!(reader.str(CLASSIC).is_err());
        let mut reader = Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
        assert!(reader.count(FLEXIBLE, 1).is_err());
    }

    #[test]
    fn a_strict_reader_takes_only_minus_one_for_null() {
        assert_eq!(Reader::new(&[0xff, 0xff]).nullable_str(CLASSIC), Ok(None));
        assert_eq!(Reader::new(&[0]).nullable_str(FLEXIBLE), Ok(None));
        assert!(Reader::new(&[0xff, 0xfe]).nullable_str(CLASSIC).is_err());
        let largest = [0xff, 0xff, 0xff, 0xff, 0x0f];
        assert!(Reader::new(&largest).nullable_str(FLEXIBLE).is_err());
        assert!(Reader::new(&[0, 1, 0xff]).str(CLASSIC).is_err());
    }

    #[test]
    fn tags_must_ascend_and_unknown_ones_are_skipped() {
        let mut reader = Reader::new(&[2, 0, 1, 7, 5, 2, 8, 9]);
        assert_eq!(reader.tagged_field(5), Ok(Some(&[8, 9][..])));
        let mut reader = Reader::new(&[2, 5, 1, 7, 5, 2, 8, 9]);
        assert!(reader.tagged_field(5).is_err());
        let mut reader = Reader::new(&[1, 0, 200, 1]);
        assert!(reader.tagged_field(0).is_err());
    }
}
