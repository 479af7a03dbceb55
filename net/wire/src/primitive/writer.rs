//! The encoder for messages. It writes to one buffer but does not copy large byte strings.

use std::ops::{Deref, DerefMut};

use bytes::{BufMut, Bytes, BytesMut};
use types::primitive::{self, STRING_SIZE_MAX};

use crate::Unencodable;
use crate::api::ApiKey;
use crate::error_codes::known_error_code;

/// Byte strings up to this size are copied into the buffer, which is cheaper than an extra entry in
/// a vectored write.
const BYTES_COPIED_MAX: usize = 4096;

/// The maximum length of an array or byte string, set by its int32 length field.
const COUNT_MAX: usize = 2_147_483_647;

/// A message that is being encoded. Write lengths only with its own methods, which return an error
/// where those of [`primitive::Writer`] panic.
///
/// Invariants:
/// 1. `insertions` are sorted by position, and every position is within `buffer`.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: primitive::Writer,
    insertions: Vec<Insertion>,
    /// The API, if this is a broker's response. Error codes are only downgraded when it is set.
    response_of: Option<ApiKey>,
}

/// A byte string that belongs at position `at_bytes` of the buffer but is not copied into it.
#[derive(Debug)]
struct Insertion {
    at_bytes: usize,
    bytes: Bytes,
}

impl Writer {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            buffer: primitive::Writer::with_capacity(capacity),
            ..Self::default()
        }
    }

    /// Marks the message as a broker's response, so that error codes are downgraded for its
    /// version.
    pub(crate) fn for_response(self, key: ApiKey) -> Self {
        Self {
            response_of: Some(key),
            ..self
        }
    }

    /// Downgrades the error code that was just written, if the response version does not define it.
    pub(crate) fn adapt_error_code(&mut self, version: i16) {
        if let Some(key) = self.response_of
            && let Some(code) = self.buffer.written_mut().last_chunk_mut::<2>()
        {
            *code = known_error_code(key, version, i16::from_be_bytes(*code)).to_be_bytes();
        }
    }

    /// Returns the number of bytes written so far.
    pub fn size(&self) -> usize {
        let inserted = self.insertions.iter().map(|it| it.bytes.len());
        inserted.sum::<usize>() + self.buffer.size()
    }

    /// Returns the message as one buffer. This copies only if the message has several parts.
    pub fn into_bytes(self) -> Bytes {
        if self.insertions.is_empty() {
            return Bytes::from(self.buffer.finish());
        }
        let mut whole = BytesMut::with_capacity(self.size());
        for part in self.into_parts() {
            whole.put_slice(&part);
        }
        whole.freeze()
    }

    /// Returns the message as a list of buffers, without copying large byte strings.
    pub fn into_parts(self) -> Vec<Bytes> {
        let mut parts = Vec::with_capacity(2 * self.insertions.len() + 1);
        let mut rest = Bytes::from(self.buffer.finish());
        let mut start = 0;
        for insertion in self.insertions {
            let before = rest.split_to(insertion.at_bytes - start); // invariant 1
            start = insertion.at_bytes;
            parts.push(before);
            parts.push(insertion.bytes);
        }
        parts.push(rest);
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Writes a nullable string. Fails if it is longer than 32,767 bytes.
    #[inline]
    pub fn nullable_string(
        &mut self,
        value: Option<&str>,
        flexible: bool,
    ) -> Result<(), Unencodable> {
        checked(value.map_or(0, str::len), STRING_SIZE_MAX)?;
        self.nullable_str(value, flexible);
        Ok(())
    }

    /// Writes the length of a nullable array. Fails if it exceeds `i32::MAX`.
    #[inline]
    pub fn nullable_count(
        &mut self,
        count: Option<usize>,
        flexible: bool,
    ) -> Result<(), Unencodable> {
        checked(count.unwrap_or(0), COUNT_MAX)?;
        self.nullable_length(count, flexible);
        Ok(())
    }

    /// Writes a nullable byte string, without copying it if it is large. Fails if its length
    /// exceeds `i32::MAX`.
    pub fn nullable_bytes(
        &mut self,
        bytes: Option<&Bytes>,
        flexible: bool,
    ) -> Result<(), Unencodable> {
        self.nullable_count(bytes.map(Bytes::len), flexible)?;
        let Some(bytes) = bytes else {
            return Ok(());
        };
        if bytes.len() <= BYTES_COPIED_MAX {
            self.bytes(bytes);
        } else {
            self.insertions.push(Insertion {
                at_bytes: self.buffer.size(),
                bytes: bytes.clone(),
            });
        }
        Ok(())
    }

    /// Writes the tag, size and contents of a tagged field. Fails if the size exceeds `i32::MAX`.
    pub fn tagged_field(&mut self, tag: u32, field: Self) -> Result<(), Unencodable> {
        self.varint(tag);
        self.varint(checked(field.size(), COUNT_MAX)?);
        for part in field.into_parts() {
            self.bytes(&part);
        }
        Ok(())
    }

    /// Writes an empty tagged field section if the encoding is flexible.
    #[inline]
    pub fn no_tagged_fields(&mut self, flexible: bool) {
        if flexible {
            self.varint(0);
        }
    }
}

impl Deref for Writer {
    type Target = primitive::Writer;

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.buffer
    }
}

impl DerefMut for Writer {
    #[inline]
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.buffer
    }
}

#[inline]
fn checked(size: usize, size_max: usize) -> Result<u32, Unencodable> {
    match u32::try_from(size) {
        Ok(narrow) if size <= size_max => Ok(narrow),
        _ => Err(Unencodable::TooLong { size, size_max }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_take_as_few_bytes_as_possible() {
        for (value, want) in [
            (0, &[0][..]),
            (127, &[0x7f]),
            (128, &[0x80, 1]),
            (u32::MAX, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            let mut writer = Writer::new();
            writer.varint(value);
            assert_eq!(writer.into_bytes(), want);
        }
    }

    #[test]
    fn large_byte_strings_are_not_copied() {
        let large = Bytes::from(vec![7; BYTES_COPIED_MAX + 1]);
        let write = || {
            let mut writer = Writer::new();
            writer.int8(1);
            writer.nullable_bytes(Some(&large), false).unwrap();
            writer.int8(2);
            writer.nullable_bytes(Some(&large), false).unwrap();
            writer
        };
        let parts = write().into_parts();
        let heads = [&[1, 0, 0, 0x10, 1][..], &[2, 0, 0, 0x10, 1]];
        assert_eq!(parts, [heads[0], &large, heads[1], &large]);
        assert_eq!(parts[1].as_ptr(), large.as_ptr());
        assert_eq!(parts[3].as_ptr(), large.as_ptr());
        assert_eq!(write().into_bytes(), parts.concat());
        assert_eq!(write().size(), parts.concat().len());
    }

    #[test]
    fn strings_longer_than_their_length_field_are_refused() {
        let text = "x".repeat(STRING_SIZE_MAX + 1);
        for flexible in [false, true] {
            let written = Writer::new().nullable_string(Some(&text), flexible);
            let (size, size_max) = (32768, 32767);
            assert_eq!(written, Err(Unencodable::TooLong { size, size_max }));
        }
    }
}
