//! Converts Avro's binary encoding to JSON.

use std::io::{self, BufRead as _, Write};

use serde_avro_fast::Schema;
use serde_avro_fast::de::DeserializerState;
use types::ByteCount;

use super::avro_schema::union_of;
use crate::failure::Failure;

/// A few bytes can stand for an array of a billion nulls.
const JSON_SIZE_MAX: ByteCount = ByteCount::mib(64);

/// A union whose first branch is the writer's schema. The other branches define the types to which
/// that schema refers.
pub(super) struct AvroSchema(Schema);

impl AvroSchema {
    /// Parses a schema that is followed by its references.
    pub(super) fn parse(schemas: &[String]) -> Result<Self, Failure> {
        Ok(Self(union_of(schemas)?.parse()?))
    }

    pub(super) fn to_json(&self, datum: &[u8]) -> Result<Vec<u8>, Failure> {
        self.to_json_within(datum, JSON_SIZE_MAX)
    }

    fn to_json_within(&self, datum: &[u8], size_max: ByteCount) -> Result<Vec<u8>, Failure> {
        let first_branch = [&[0], datum].concat();
        let mut state = DeserializerState::from_slice(&first_branch, &self.0);
        let mut json = serde_json::Serializer::new(Bounded {
            bytes: Vec::new(),
            size_max,
        });
        serde_transcode::transcode(state.deserializer(), &mut json)?;
        if !state.into_reader().fill_buf()?.is_empty() {
            return Err("there are more bytes than the schema describes".into());
        }
        Ok(json.into_inner().bytes)
    }
}

struct Bounded {
    bytes: Vec<u8>,
    size_max: ByteCount,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if ByteCount::from(self.bytes.len() + bytes.len()) > self.size_max {
            return Err(io::Error::other(format!(
                "its JSON exceeds {}",
                self.size_max
            )));
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODE: &str = r#"{"type":"record","name":"a.Node","fields":[
        {"name":"text","type":"string"},
        {"name":"nulls","type":{"type":"array","items":"null"}},
        {"name":"next","type":["null","Node"]}]}"#;

    fn decode(datum: &[u8]) -> Result<String, Failure> {
        let schema = AvroSchema::parse(&[r#"["a.Node","long"]"#.into(), NODE.into()]).unwrap();
        Ok(String::from_utf8(schema.to_json_within(datum, ByteCount::kib(4))?).unwrap())
    }

    #[test]
    fn only_a_whole_datum_is_decoded() {
        let datum = b"\0\x04hi\x02\0\0";
        assert_eq!(
            decode(datum).unwrap(),
            r#"{"text":"hi","nulls":[null],"next":null}"#
        );
        for size in 0..datum.len() {
            assert!(decode(&datum[..size]).is_err(), "{size}");
        }
        assert_eq!(decode(b"\x02\x03").unwrap(), "-2");
        assert!(decode(b"\x02\x03\0").is_err());
    }

    #[test]
    fn size_and_depth_are_limited() {
        let error = decode(b"\0\0\xfe\xff\xff\x7f\0\0").unwrap_err().to_string();
        assert!(error.contains("exceeds 4 KiB"), "{error}");
        let deep = [&[0], &b"\0\0\x02".repeat(50)[..], &[0; 3]].concat();
        assert!(decode(&deep).is_err());
        // A block of -2^63 items, whose count has no positive counterpart.
        assert!(decode(&[&[0; 2][..], &[0xff; 9], &[1, 0, 0, 0]].concat()).is_err());
    }

    #[test]
    fn a_scale_is_optional_and_a_reference_can_be_an_object() {
        let decimal =
            r#"{"type":"fixed","name":"D","size":1,"logicalType":"decimal","precision":2}"#;
        let schema = AvroSchema::parse(&[r#"{"type":"D"}"#.into(), decimal.into()]).unwrap();
        assert_eq!(schema.to_json(&[7]).unwrap(), br#""7""#);
    }

    proptest! {
        #[test]
        fn any_bytes_give_json_or_an_error(datum in prop::collection::vec(prop_oneof![0..3_u8, any::<u8>()], 0..12)) {
            if let Ok(json) = decode(&datum) {
                prop_assert!(serde_json::from_str::<serde_json::Value>(&json).is_ok());
            }
        }
    }
}
