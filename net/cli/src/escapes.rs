//! Backslash escapes in arguments, for bytes that are awkward to type in a shell.

use std::str::FromStr;

/// Replaces `\t`, `\n`, `\r`, `\0`, `\\` and `\xNN`. Any other backslash stands for itself.
pub(crate) fn unescape(text: &str) -> Vec<u8> {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let mut bytes = Vec::with_capacity(text.len());
    let mut left = text.as_bytes();
    while let Some((&first, after_first)) = left.split_first() {
        let (byte, rest) = match left {
            [b'\\', b't', rest @ ..] => (b'\t', rest),
            [b'\\', b'n', rest @ ..] => (b'\n', rest),
            [b'\\', b'r', rest @ ..] => (b'\r', rest),
            [b'\\', b'0', rest @ ..] => (0, rest),
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', b'x', high, low, rest @ ..] => match (digit(high), digit(low)) {
                (Some(high), Some(low)) => (high * 16 + low, rest),
                _ => (first, after_first),
            },
            _ => (first, after_first),
        };
        bytes.push(byte);
        left = rest;
    }
    bytes
}

/// The bytes between a key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Separator(Vec<u8>);

impl Separator {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Parses a separator at which lines can be split.
    pub(crate) fn within_line(text: &str) -> Result<Self, &'static str> {
        match unescape(text) {
            bytes if bytes.is_empty() => Err("the separator is empty"),
            bytes if bytes.contains(&b'\n') => Err("a line cannot contain a newline"),
            bytes => Ok(Self(bytes)),
        }
    }
}

impl FromStr for Separator {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(unescape(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_escapes_are_replaced_and_others_are_kept() {
        assert_eq!(
            unescape(r"a\t\n\r\0\\t\x1f\xFFä"),
            b"a\t\n\r\0\\t\x1f\xff\xc3\xa4"
        );
        for literal in ["", "\\", r"\q", r"\x", r"\x1", r"\xg1", "::"] {
            assert_eq!(unescape(literal), literal.as_bytes());
        }
        assert!(Separator::within_line("").is_err() && Separator::within_line(r"\n").is_err());
    }
}
