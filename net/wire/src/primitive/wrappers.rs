//! Wrapper types for string and floating-point fields, and Java-compatible UTF-8 decoding.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

/// UTF-8 text that shares the memory of its frame.
///
/// It keeps the whole frame alive, so copy it to a `String` if it must outlive the request.
#[derive(Clone, PartialEq, Eq)]
pub struct Text(Bytes);

impl Text {
    /// Returns `None` if the bytes are not valid UTF-8.
    pub fn new(bytes: Bytes) -> Option<Self> {
        str::from_utf8(&bytes).is_ok().then_some(Self(bytes))
    }

    /// Wraps the bytes of a `str` without checking them again.
    pub(super) fn validated(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("validated on construction")
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// Decodes bytes like Java's `new String(bytes, UTF_8)`, replacing invalid sequences with U+FFFD.
/// Valid input is not copied.
pub(super) fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(repaired(bytes)),
    }
}

/// Replaces invalid sequences as Java does. Java differs from Rust only for an encoded surrogate
/// (CESU-8), where it emits one U+FFFD for all three bytes instead of one for each.
#[cold]
fn repaired(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut of_surrogate = 0;
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        match chunk.invalid() {
            [] => {}
            [0x80..=0xbf] if of_surrogate > 0 && chunk.valid().is_empty() => of_surrogate -= 1,
            invalid => {
                text.push(char::REPLACEMENT_CHARACTER);
                of_surrogate = if invalid == [0xed] { 2 } else { 0 };
            }
        }
    }
    text
}

/// An IEEE 754 double that is compared bit by bit.
///
/// NaN equals itself, and -0 differs from 0. A message therefore always equals its decoded copy,
/// whatever value a client sent.
#[derive(Clone, Copy, Default)]
pub struct Float64(pub f64);

impl PartialEq for Float64 {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float64 {}

impl fmt::Debug for Float64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_rejects_invalid_utf_8() {
        assert_eq!(Text::new(Bytes::from_static(b"\xff")), None);
        assert_eq!(
            Text::new(Bytes::from_static("é".as_bytes())).as_deref(),
            Some("é")
        );
    }

    /// The expected values come from Java 17's `new String(bytes, UTF_8)`, with `_` in place of
    /// U+FFFD.
    #[test]
    fn invalid_utf_8_is_replaced_as_in_java() {
        for (bytes, want) in [
            (&b"M\xfcller"[..], "M_ller"),
            (b"\x80\xbf", "__"),
            (b"\xc0\x80", "__"),
            (b"\xc3", "_"),
            (b"\xc3a", "_a"),
            (b"\xe2\x82", "_"),
            (b"\xe2\x82a", "_a"),
            (b"\xe0\x80\x80", "___"),
            (b"\xf0\x9f\x98", "_"),
            (b"\xf0\x9f\x98a", "_a"),
            (b"\xf0\x80\x80\x80", "____"),
            (b"\xf4\x90\x80\x80", "____"),
            (b"\xf5\x80", "__"),
            (b"a\xed\xa0\x80b", "a_b"),
            (b"\xed\xa0", "_"),
            (b"\xed\xa0a\x80", "_a_"),
            (b"\xed\xa0\x80\x80", "__"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "__"),
            (b"\xeda", "_a"),
        ] {
            assert_eq!(text_of(bytes), want.replace('_', "\u{fffd}"), "{bytes:x?}");
        }
        assert!(matches!(text_of("é".as_bytes()), Cow::Borrowed("é")));
    }

    #[test]
    fn floats_are_compared_bit_by_bit() {
        assert_eq!(Float64(1.5), Float64(1.5));
        assert_eq!(Float64(f64::NAN), Float64(f64::NAN));
        assert_ne!(Float64(0.0), Float64(-0.0));
    }
}
