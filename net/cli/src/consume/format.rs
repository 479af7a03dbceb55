//! The output formats of `riverrun consume`, including format strings as in kcat and rpk.

use std::io::Write as _;
use std::str::FromStr;

use base64::Engine as _;
use client::consumer::ConsumedRecord;

use crate::escapes::unescape;

/// The value of `--format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Lines,
    Json,
    Template(Template),
}

/// A parsed format string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key(Encoding),
    Value(Encoding),
    KeySize,
    ValueSize,
    /// The size of the value as a big-endian 32-bit integer.
    BinaryValueSize,
    Headers,
    HeaderCount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Raw,
    Hex,
    Base64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidFormat {
    #[error(r"expected lines, json, or a format string such as '%k %v\n'")]
    NoField,
    #[error("%{0} is not a field; use one of %t %p %o %T %k %v %K %V %h %H %R, or %% for %")]
    Field(String),
    #[error("{0} is not supported; %k and %v can be followed by {{hex}} or {{base64}}")]
    Modifier(String),
}

impl FromStr for Format {
    type Err = InvalidFormat;

    fn from_str(text: &str) -> Result<Self, InvalidFormat> {
        match text {
            "lines" => Ok(Self::Lines),
            "json" => Ok(Self::Json),
            // Without this check, a misspelled format would be printed once for each record.
            _ if !text.contains(['%', '\\']) => Err(InvalidFormat::NoField),
            _ => Template::parse(text).map(Self::Template),
        }
    }
}

impl Template {
    fn parse(mut text: &str) -> Result<Self, InvalidFormat> {
        let mut pieces = Vec::new();
        while let Some((literal, rest)) = text.split_once('%') {
            pieces.push(Piece::Text(unescape(literal)));
            let mut chars = rest.chars();
            let field = chars.next();
            let (modifier, rest) = match field {
                Some('%' | '{' | '}') => (None, chars.as_str()),
                _ => split_modifier(chars.as_str()),
            };
            let encoding = match (field, modifier) {
                (_, None) => Encoding::Raw,
                (Some('k' | 'v' | 's'), Some("hex")) => Encoding::Hex,
                (Some('k' | 'v' | 's'), Some("base64")) => Encoding::Base64,
                (_, Some(other)) => return Err(InvalidFormat::Modifier(format!("{{{other}}}"))),
            };
            pieces.push(match field {
                Some(literal @ ('%' | '{' | '}')) => Piece::Text(literal.to_string().into_bytes()),
                Some('t') => Piece::Topic,
                Some('p') => Piece::Partition,
                Some('o') => Piece::Offset,
                Some('T' | 'd') => Piece::Timestamp,
                Some('k') => Piece::Key(encoding),
                Some('v' | 's') => Piece::Value(encoding),
                Some('K') => Piece::KeySize,
                Some('V' | 'S') => Piece::ValueSize,
                Some('R') => Piece::BinaryValueSize,
                Some('h') => Piece::Headers,
                Some('H') => Piece::HeaderCount,
                other => return Err(InvalidFormat::Field(other.into_iter().collect())),
            });
            text = rest;
        }
        pieces.push(Piece::Text(unescape(text)));
        Ok(Self(pieces))
    }

    /// Appends a formatted record to `output`.
    pub(super) fn render(&self, record: &ConsumedRecord, output: &mut Vec<u8>) {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        for piece in &self.0 {
            match piece {
                Piece::Text(bytes) => output.extend(bytes),
                Piece::Topic => output.extend(record.topic.as_bytes()),
                Piece::Partition => number(record.partition, output),
                Piece::Offset => number(record.offset, output),
                Piece::Timestamp => number(record.timestamp.0, output),
                Piece::Key(encoding) => encoding.write(key.unwrap_or_default(), output),
                Piece::Value(encoding) => encoding.write(value.unwrap_or_default(), output),
                Piece::KeySize => number(size(key), output),
                Piece::ValueSize => number(size(value), output),
                Piece::BinaryValueSize => output.extend(size(value).to_be_bytes()),
                Piece::HeaderCount => number(record.headers.len(), output),
                Piece::Headers => {
                    for (index, (name, value)) in record.headers.iter().enumerate() {
                        output.extend((index > 0).then_some(b','));
                        output.extend_from_slice(name);
                        output.push(b'=');
                        output.extend(value.as_deref().unwrap_or(b"NULL"));
                    }
                }
            }
        }
    }
}

/// Splits off a leading `{modifier}`.
fn split_modifier(text: &str) -> (Option<&str>, &str) {
    match text.strip_prefix('{').and_then(|it| it.split_once('}')) {
        Some((modifier, rest)) => (Some(modifier), rest),
        None => (None, text),
    }
}

impl Encoding {
    fn write(self, bytes: &[u8], output: &mut Vec<u8>) {
        match self {
            Self::Raw => output.extend(bytes),
            Self::Hex => {
                for byte in bytes {
                    number(format_args!("{byte:02x}"), output);
                }
            }
            Self::Base64 => {
                output.extend(
                    base64::engine::general_purpose::STANDARD
                        .encode(bytes)
                        .bytes(),
                );
            }
        }
    }
}

fn number(value: impl std::fmt::Display, output: &mut Vec<u8>) {
    write!(output, "{value}").expect("writing to a vector cannot fail");
}

/// Returns the size of a key or value, or -1 for null.
fn size(bytes: Option<&[u8]>) -> i32 {
    bytes.map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::{Offset, TimestampMs};

    use super::*;

    fn rendered(text: &str) -> Result<Vec<u8>, InvalidFormat> {
        let record = ConsumedRecord {
            topic: "orders".into(),
            partition: 2,
            offset: Offset::ZERO.advance(7),
            leader_epoch: None,
            timestamp: TimestampMs(99),
            key: None,
            value: Some("hi".into()),
            headers: vec![("a".into(), Some("1".into())), ("b".into(), None)],
            transactional_producer: None,
        };
        let mut output = Vec::new();
        if let Format::Template(template) = text.parse()? {
            template.render(&record, &mut output);
        }
        Ok(output)
    }

    #[test]
    fn the_fields_of_kcat_and_rpk_are_rendered() {
        for (text, want) in [
            (r"%t[%p]@%o\t%T %d\n", "orders[2]@7\t99 99\n"),
            ("%k|%K|%s|%v|%S|%V", "|-1|hi|hi|2|2"),
            ("%H %h 100%%", "2 a=1,b=NULL 100%"),
            ("%R%v{hex} %v{base64}", "\0\0\0\u{2}6869 aGk="),
            (r#"{"o":%o} %{%}"#, r#"{"o":7} {}"#),
        ] {
            assert_eq!(rendered(text).unwrap(), want.as_bytes(), "{text}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(rendered("jsno"), Err(InvalidFormat::NoField));
        assert_eq!(rendered("%q"), Err(InvalidFormat::Field("q".into())));
        assert_eq!(rendered("a%"), Err(InvalidFormat::Field(String::new())));
        assert_eq!(
            rendered("%o{hex}"),
            Err(InvalidFormat::Modifier("{hex}".into()))
        );
    }

    proptest! {
        #[test]
        fn escaped_text_is_printed_unchanged(text in "[a-z%{}\\\\ä ]{0,20}") {
            let escaped = text.replace('\\', "\\\\").replace('%', "%%");
            prop_assert_eq!(rendered(&format!("{escaped}%p")).unwrap(), format!("{text}2").into_bytes());
        }
    }
}
