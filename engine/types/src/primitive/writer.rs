//! The encoder for primitive types.

/// Appends primitive types to a buffer.
///
/// A length that does not fit its field causes a panic, so callers must have checked it.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
}

impl Writer {
    #[inline]
    pub fn with_capacity(capacity: usize) -> Self {
        let buffer = Vec::with_capacity(capacity);
        Self { buffer }
    }

    pub fn reserve(&mut self, additional: usize) {
        self.buffer.reserve(additional);
    }

    /// Returns the number of bytes written so far.
    #[inline]
    pub fn size(&self) -> usize {
        self.buffer.len()
    }

    #[inline]
    pub fn written_mut(&mut self) -> &mut [u8] {
        &mut self.buffer
    }

    #[inline]
    pub fn finish(self) -> Vec<u8> {
        self.buffer
    }

    /// Writes raw bytes without a length prefix.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    #[inline]
    pub fn int8(&mut self, value: i8) {
        self.bytes(&value.to_be_bytes());
    }

    #[inline]
    pub fn int16(&mut self, value: i16) {
        self.bytes(&value.to_be_bytes());
    }

    #[inline]
    pub fn int32(&mut self, value: i32) {
        self.bytes(&value.to_be_bytes());
    }

    #[inline]
    pub fn int64(&mut self, value: i64) {
        self.bytes(&value.to_be_bytes());
    }

    /// Writes an unsigned varint in its shortest form.
    #[inline]
    pub fn varint(&mut self, value: u32) {
        let mut left = value;
        while left >= 0x80 {
            self.buffer.push(low_seven_bits(left) | 0x80);
            left >>= 7;
        }
        self.buffer.push(low_seven_bits(left));
    }

    #[inline]
    pub fn nullable_str(&mut self, text: Option<&str>, flexible: bool) {
        let size = text.map(str::len);
        if flexible {
            self.nullable_length(size, flexible);
        } else {
            let size = size.map_or(Ok(-1), i16::try_from);
            self.int16(size.expect("a string has at most 32,767 bytes"));
        }
        self.bytes(text.unwrap_or_default().as_bytes());
    }

    #[inline]
    pub fn str(&mut self, text: &str, flexible: bool) {
        self.nullable_str(Some(text), flexible);
    }

    /// Writes the length of a nullable array or byte string.
    #[inline]
    pub fn nullable_length(&mut self, length: Option<usize>, flexible: bool) {
        let length = length.map_or(Ok(-1), i32::try_from);
        let length = length.expect("a frame is smaller than 2 GiB");
        if flexible {
            self.varint(length.cast_unsigned().wrapping_add(1));
        } else {
            self.int32(length);
        }
    }

    #[inline]
    pub fn length(&mut self, length: usize, flexible: bool) {
        self.nullable_length(Some(length), flexible);
    }

    /// Writes a byte string with its length.
    pub fn slice(&mut self, bytes: &[u8], flexible: bool) {
        self.length(bytes.len(), flexible);
        self.bytes(bytes);
    }

    /// Ends a flexible structure with the fields that are present. Their tags must ascend.
    pub fn tagged_fields(&mut self, fields: &[(u32, Option<&[u8]>)]) {
        let narrow = |size| u32::try_from(size).expect("a frame is smaller than 2 GiB");
        let present = || fields.iter().filter_map(|&(tag, it)| Some((tag, it?)));
        self.varint(narrow(present().count()));
        for (tag, field) in present() {
            self.varint(tag);
            self.varint(narrow(field.len()));
            self.bytes(field);
        }
    }
}

#[inline]
fn low_seven_bits(value: u32) -> u8 {
    u8::try_from(value & 0x7f).expect("masked to seven bits")
}
