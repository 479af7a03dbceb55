//! The JSON record format that `consume` prints and `produce` reads, with one object per line.
//!
//! ```text
//! {"topic":"t","partition":0,"offset":7,"timestamp":1767225600000,
//!  "key":"k","value":"v","headers":[{"key":"h","value":"x"}]}
//! ```
//!
//! Bytes that are not UTF-8 are written as `key_base64` or `value_base64`, in headers too. A null
//! key or value is `null`. On input, every field is optional, `topic` and `offset` are ignored, and
//! `partition` counts only on request. A timestamp is a number of milliseconds or a date and time.
//! The input can also have the field names and the flat headers of `kcat -J`.

use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::consumer::ConsumedRecord;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde::ser::{Serialize, SerializeMap as _, Serializer};
use types::TimestampMs;

use crate::timestamp;

/// The accepted numeric timestamps, covering the years 1973 to 5138. A current time in seconds,
/// microseconds or nanoseconds falls outside this range.
pub(crate) const TIMESTAMP_RANGE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// Some editors start a file with this, so it can also appear within concatenated files.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The field names for text and for base64.
const KEY: [&str; 2] = ["key", "key_base64"];
const VALUE: [&str; 2] = ["value", "value_base64"];

pub(crate) struct JsonRecord<'a>(pub(super) &'a ConsumedRecord);

impl Serialize for JsonRecord<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.0;
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("topic", &*record.topic)?;
        object.serialize_entry("partition", &record.partition)?;
        object.serialize_entry("offset", &record.offset.get())?;
        object.serialize_entry("timestamp", &record.timestamp.0)?;
        entry::<S>(&mut object, KEY, record.key.as_deref())?;
        entry::<S>(&mut object, VALUE, record.value.as_deref())?;
        let headers: Vec<_> = record.headers.iter().map(JsonHeader::of).collect();
        object.serialize_entry("headers", &headers)?;
        object.end()
    }
}

struct JsonHeader<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
}

impl<'a> JsonHeader<'a> {
    fn of((key, value): &'a (bytes::Bytes, Option<bytes::Bytes>)) -> Self {
        let value = value.as_deref();
        Self { key, value }
    }
}

impl Serialize for JsonHeader<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        entry::<S>(&mut object, KEY, Some(self.key))?;
        entry::<S>(&mut object, VALUE, self.value)?;
        object.end()
    }
}

fn entry<S: Serializer>(
    object: &mut S::SerializeMap,
    [as_text, as_base64]: [&'static str; 2],
    bytes: Option<&[u8]>,
) -> Result<(), S::Error> {
    match bytes.map(|bytes| (std::str::from_utf8(bytes), bytes)) {
        None => object.serialize_entry(as_text, &()),
        Some((Ok(text), _)) => object.serialize_entry(as_text, text),
        Some((Err(_), bytes)) => object.serialize_entry(as_base64, &BASE64_STANDARD.encode(bytes)),
    }
}

/// The key and nullable value of each header, in order.
type Headers = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A record parsed from a line of JSON.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct InputRecord {
    /// `None` is a null key.
    pub(crate) key: Option<Vec<u8>>,
    /// `None` is a null value.
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Headers,
    /// Milliseconds since the Unix epoch. `None` means the current time.
    pub(crate) timestamp: Option<i64>,
    /// Not checked yet, because it is usually ignored.
    pub(crate) partition: Option<serde_json::Value>,
}

/// The reason why a line is not a valid record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    /// The line is not JSON, or does not match the schema.
    #[error("{}", without_line(.0))]
    Json(serde_json::Error),
    /// The object continues on the next line, or the line starts an array.
    #[error("expected one JSON object per line; jq -c converts other JSON ('.[]' for an array)")]
    NotOneObject,
    /// Both the text field and the base64 field are present.
    #[error("{0} and {0}_base64 cannot be used together")]
    ConflictingFields(&'static str),
    #[error("{0} is not base64")]
    NotBase64(&'static str),
    #[error("a header has no key")]
    HeaderWithoutKey,
    #[error("the header {0:?} has no value")]
    HeaderWithoutValue(String),
    /// A numeric timestamp is outside [`TIMESTAMP_RANGE_MS`].
    #[error(
        "timestamp {0} is not a time in milliseconds since 1970{hint}; or use a string: \
         \"2026-01-31T12:00:00Z\"", hint = unit_hint(*.0)
    )]
    TimestampOutOfRange(i64),
    #[error("timestamp {0:?} is not a time such as \"2026-01-31T12:00:00Z\"")]
    InvalidTimestamp(String),
    #[error("timestamp {0:?} has no time zone; append Z for UTC, or an offset such as +01:00")]
    TimestampWithoutZone(String),
    /// The line starts with a UTF-16 byte order mark.
    #[error("the input is UTF-16, not UTF-8; to convert it: iconv -f UTF-16 -t UTF-8")]
    Utf16,
}

impl From<serde_json::Error> for ParseError {
    fn from(error: serde_json::Error) -> Self {
        if error.is_eof() {
            Self::NotOneObject
        } else {
            Self::Json(error)
        }
    }
}

/// Formats the error without its line number, which is always 1 because lines are parsed
/// separately.
fn without_line(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let message = text
        .rsplit_once(" at line ")
        .map_or(&*text, |(message, _)| message);
    format!("{message}, at column {}", error.column())
}

/// Returns a hint with the value in milliseconds, if the timestamp appears to be in another unit.
fn unit_hint(input: i64) -> String {
    let in_seconds = input.checked_mul(1_000);
    let units = [
        ("seconds", in_seconds),
        ("microseconds", Some(input / 1_000)),
        ("nanoseconds", Some(input / 1_000_000)),
    ];
    let hint = units.into_iter().find_map(|(unit, time)| {
        let time = time.filter(|time| TIMESTAMP_RANGE_MS.contains(time))?;
        Some(format!("; if it is in {unit}, use {time}"))
    });
    hint.unwrap_or_default()
}

/// The `timestamp` field of an input record.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a timestamp must be a string, or an integer number of milliseconds since 1970"
)]
enum Time {
    Milliseconds(i64),
    Text(String),
}

impl Time {
    /// Converts to milliseconds. `is_printed` means that the record has an offset and thus came
    /// from `consume`, so any timestamp is accepted.
    fn read(self, is_printed: bool) -> Result<i64, ParseError> {
        match self {
            Self::Milliseconds(time)
                if is_printed
                    || time == TimestampMs::NONE.0
                    || TIMESTAMP_RANGE_MS.contains(&time) =>
            {
                Ok(time)
            }
            Self::Milliseconds(time) => Err(ParseError::TimestampOutOfRange(time)),
            Self::Text(text) => match (timestamp::parse(&text), text.parse()) {
                (Some(time), _) => Ok(time.0),
                // Protobuf's JSON and others put 64-bit numbers in quotes.
                (None, Ok(time)) => Self::Milliseconds(time).read(is_printed),
                _ if timestamp::parse(&format!("{text}Z")).is_some() => {
                    Err(ParseError::TimestampWithoutZone(text))
                }
                _ => Err(ParseError::InvalidTimestamp(text)),
            },
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(alias = "payload")]
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    headers: Vec<HeaderItem>,
    #[serde(alias = "ts")]
    timestamp: Option<Time>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    partition: Option<serde_json::Value>,
    offset: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderObject {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Parses one line. Returns `None` if it is blank.
pub(crate) fn parse(line: &[u8]) -> Result<Option<InputRecord>, ParseError> {
    if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
        return Err(ParseError::Utf16);
    }
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
    if line.trim_ascii().is_empty() {
        return Ok(None);
    }
    if line.trim_ascii_start().starts_with(b"[") {
        return Err(ParseError::NotOneObject);
    }
    let object: Object = serde_json::from_slice(line)?;
    let is_printed = object.offset.is_some();
    let timestamp = object.timestamp.map(|time| time.read(is_printed));
    Ok(Some(InputRecord {
        key: bytes(KEY, object.key, object.key_base64)?,
        value: bytes(VALUE, object.value, object.value_base64)?,
        headers: headers(object.headers)?,
        timestamp: timestamp.transpose()?,
        partition: object.partition,
    }))
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a header must have only one key and one value, as strings"
)]
enum HeaderItem {
    Text(Option<String>),
    Object(HeaderObject),
}

/// Reads a list in which each header is an object, or a key that is followed by its value.
fn headers(items: Vec<HeaderItem>) -> Result<Headers, ParseError> {
    let mut items = items.into_iter();
    let mut headers = Headers::new();
    while let Some(item) = items.next() {
        headers.push(match item {
            HeaderItem::Text(key) => {
                let key = key.ok_or(ParseError::HeaderWithoutKey)?;
                let Some(HeaderItem::Text(value)) = items.next() else {
                    return Err(ParseError::HeaderWithoutValue(key));
                };
                (key.into_bytes(), value.map(String::into_bytes))
            }
            HeaderItem::Object(header) => {
                let key = bytes(KEY, header.key, header.key_base64)?;
                let value = bytes(VALUE, header.value, header.value_base64)?;
                (key.ok_or(ParseError::HeaderWithoutKey)?, value)
            }
        });
    }
    Ok(headers)
}

fn bytes(
    [as_text, as_base64]: [&'static str; 2],
    text: Option<String>,
    encoded: Option<String>,
) -> Result<Option<Vec<u8>>, ParseError> {
    match (text, encoded) {
        (Some(_), Some(_)) => Err(ParseError::ConflictingFields(as_text)),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(encoded)) => {
            let decoded = BASE64_STANDARD.decode(encoded).ok();
            decoded.map(Some).ok_or(ParseError::NotBase64(as_base64))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;
    use proptest::prelude::*;
    use types::Offset;

    use super::*;

    fn consumed(input: &InputRecord) -> ConsumedRecord {
        let shared = |bytes: &Vec<u8>| Bytes::from(bytes.clone());
        ConsumedRecord {
            topic: "t".into(),
            partition: 3,
            offset: Offset::new(7).unwrap(),
            leader_epoch: None,
            timestamp: TimestampMs(input.timestamp.unwrap()),
            key: input.key.as_ref().map(shared),
            value: input.value.as_ref().map(shared),
            headers: (input.headers.iter())
                .map(|(key, value)| (shared(key), value.as_ref().map(shared)))
                .collect(),
            transactional_producer: None,
        }
    }

    fn printed(input: &InputRecord) -> String {
        serde_json::to_string(&JsonRecord(&consumed(input))).unwrap()
    }

    #[test]
    fn a_record_is_printed_as_documented() {
        let input = InputRecord {
            key: Some(b"k".to_vec()),
            value: Some(vec![0xff]),
            headers: vec![(b"h".to_vec(), None)],
            timestamp: Some(5),
            partition: None,
        };
        assert_eq!(
            printed(&input),
            r#"{"topic":"t","partition":3,"offset":7,"timestamp":5,"key":"k","#.to_owned()
                + r#""value_base64":"/w==","headers":[{"key":"h","value":null}]}"#
        );
    }

    #[test]
    fn the_output_of_kcat_is_read() {
        let line = br#"{"topic":"t","partition":0,"offset":1,"tstype":"create","ts":5,"broker":1,
            "headers":["a","1","a",null],"key":null,"payload":"v"}"#;
        let want = InputRecord {
            key: None,
            value: Some("v".into()),
            headers: vec![("a".into(), Some("1".into())), ("a".into(), None)],
            timestamp: Some(5),
            partition: Some(0.into()),
        };
        assert_eq!(parse(line).unwrap(), Some(want));
    }

    #[test]
    fn all_fields_are_optional() {
        assert_eq!(parse(b"{}").unwrap(), Some(InputRecord::default()));
    }

    #[test]
    fn byte_order_marks_and_whitespace_are_ignored() {
        for blank in [&b""[..], b"\r", b" \t", b"\xef\xbb\xbf", b"\xef\xbb\xbf\r"] {
            assert_eq!(parse(blank).unwrap(), None, "{blank:?}");
        }
        let input = InputRecord {
            value: Some(b"a".to_vec()),
            ..InputRecord::default()
        };
        for line in [
            &b"\xef\xbb\xbf{\"value\":\"a\"}"[..],
            b" {\"value\":\"a\"}\r",
        ] {
            assert_eq!(parse(line).unwrap().as_ref(), Some(&input));
        }
    }

    #[test]
    fn the_unit_of_a_timestamp_is_never_guessed() {
        let time = |input: &str| {
            let line = format!(r#"{{"timestamp":{input}}}"#);
            let parsed = parse(line.as_bytes());
            parsed
                .map(|input| input.unwrap().timestamp)
                .map_err(|error| error.to_string())
        };
        assert_eq!(time("1767225600000"), Ok(Some(1_767_225_600_000)));
        assert_eq!(
            time(r#""2026-01-01T00:00:00Z""#),
            Ok(Some(1_767_225_600_000))
        );
        assert_eq!(time(r#""1970-01-01T00:00:05Z""#), Ok(Some(5_000)));
        assert_eq!(time("-1"), Ok(Some(-1)), "none, as it is printed");
        assert_eq!(time("null"), Ok(None));
        assert_eq!(time(r#""1767225600000""#), Ok(Some(1_767_225_600_000)));
        for (input, want) in [
            ("1767225600", "if it is in seconds, use 1767225600000;"),
            (
                "1767225600123456",
                "if it is in microseconds, use 1767225600123;",
            ),
            (
                "1767225600123456789",
                "if it is in nanoseconds, use 1767225600123;",
            ),
            ("0", "not a time in milliseconds since 1970;"),
            ("1767225600.5", "integer number of milliseconds since 1970"),
            (r#""2026-01-01 12:00:00""#, "has no time zone; append Z"),
            (r#""1767225600""#, "if it is in seconds"),
            (r#""yesterday""#, "\"yesterday\" is not a time such as"),
        ] {
            let message = time(input).unwrap_err();
            assert!(message.contains(want), "{input}: {message}");
        }
    }

    #[test]
    fn invalid_lines_have_specific_errors() {
        for (line, want) in [
            ("{", "expected one JSON object per line"),
            ("hello", "expected value, at column 1"),
            ("[]", "expected one JSON object per line"),
            ("\"a\"", "invalid type"),
            (r#"{"valeu":"x"}"#, "unknown field `valeu`"),
            (r#"{"value":1}"#, "expected a string"),
            (
                r#"{"value":"a","value_base64":"YQ=="}"#,
                "value and value_base64",
            ),
            (r#"{"key_base64":"?"}"#, "key_base64 is not base64"),
            (r#"{"headers":[{"value":"x"}]}"#, "a header has no key"),
            (r#"{"headers":[{"key":"a","key":"b"}]}"#, "only one key"),
            (r#"{"headers":["a"]}"#, "has no value"),
            (r#"{"value":"a","payload":"b"}"#, "duplicate field"),
        ] {
            let message = parse(line.as_bytes()).unwrap_err().to_string();
            assert!(message.contains(want), "{line}: {message}");
        }
    }

    fn some_bytes() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![".{0,8}".prop_map(String::into_bytes), any::<Vec<u8>>()]
    }

    proptest! {
        #[test]
        fn printed_records_round_trip(
            key in prop::option::of(some_bytes()),
            value in prop::option::of(some_bytes()),
            headers in prop::collection::vec((some_bytes(), prop::option::of(some_bytes())), 0..3),
            timestamp: i64,
        ) {
            let partition = Some(3.into());
            let input = InputRecord { key, value, headers, timestamp: Some(timestamp), partition };
            let line = printed(&input);
            prop_assert!(!line.contains('\n'));
            prop_assert_eq!(parse(line.as_bytes()).unwrap(), Some(input));
        }
    }
}
