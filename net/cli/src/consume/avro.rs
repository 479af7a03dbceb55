//! Converts Avro's binary encoding to JSON.

#![expect(
    clippy::mem_forget,
    reason = "the code that `self_referencing` generates has it"
)]

use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::ResolvedSchema;
use apache_avro::util::{max_allocation_bytes, max_decode_recursion_depth};
use ouroboros::self_referencing;

use super::avro_json::Json;
use super::avro_schema::{Translated, translate};
use super::json::JSON_SIZE_MAX;
use crate::failure::Failure;

/// Allows a value within 63 levels of nesting, even if the translation has wrapped each of them.
const DEPTH_MAX: usize = 128;

/// Building a reader takes time in proportion to the schema, so one serves all records.
#[self_referencing]
struct Writer {
    translated: Translated,
    #[borrows(translated)]
    #[covariant]
    reader: GenericDatumReader<'this>,
}

pub(super) struct AvroSchema {
    writer: Writer,
    /// Confluent's serializers omit Avro's length if the whole datum has the type `bytes`.
    lacks_length: bool,
}

impl AvroSchema {
    /// Parses a schema that is followed by its references. A name refers to its first definition.
    pub(super) fn parse(schemas: &[String]) -> Result<Self, Failure> {
        // The library's limits apply to the whole process.
        max_allocation_bytes(JSON_SIZE_MAX.0.try_into()?);
        max_decode_recursion_depth(DEPTH_MAX);
        let translated = translate(schemas)?;
        let lacks_length = translated.is_bytes;
        let writer = Writer::try_new(translated, |it| {
            let names = ResolvedSchema::new_with_schemata(it.reused.iter().collect())?;
            let reader = GenericDatumReader::builder(&it.schema);
            reader.resolved_writer_schemata(names).build()
        })?;
        Ok(Self {
            writer,
            lacks_length,
        })
    }

    pub(super) fn to_json(&self, datum: &[u8]) -> Result<Vec<u8>, Failure> {
        self.to_json_within::<{ JSON_SIZE_MAX.0 }>(datum)
    }

    fn to_json_within<const SIZE_MAX: u64>(&self, datum: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut with_length = Vec::new();
        let mut rest = datum;
        if self.lacks_length {
            // Avro's zigzag encoding doubles a length, and has the same varints as Protobuf.
            prost_reflect::prost::encode_length_delimiter(2 * datum.len(), &mut with_length)?;
            with_length.extend_from_slice(datum);
            rest = &with_length;
        }
        let reader = self.writer.borrow_reader();
        let json: Json<SIZE_MAX> = reader.read_deser(&mut rest).map_err(explain)?;
        if !rest.is_empty() {
            return Err("there are more bytes than the schema describes".into());
        }
        Ok(json.0)
    }
}

/// Replaces the library's messages that are meant for programmers.
fn explain(error: apache_avro::Error) -> Failure {
    match error.into_details() {
        Details::ReadBytes(_) | Details::ReadVariableIntegerBytes(_) => {
            "there are fewer bytes than the schema describes".into()
        }
        Details::MemoryAllocation { .. } => format!("a length exceeds {JSON_SIZE_MAX}").into(),
        Details::DecodeRecursionLimit { .. } => {
            "the data has more than 63 levels of nesting".into()
        }
        Details::DeserializeValue(message) => message.into(),
        other => other.to_string().into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const NODE: &str = r#"{"type":"record","name":"a.Node","fields":[
        {"name":"text","type":"string"},
        {"name":"nulls","type":{"type":"array","items":"null"}},
        {"name":"next","type":["null","Node"]}]}"#;

    fn decode(datum: &[u8]) -> Result<String, Failure> {
        let schema = AvroSchema::parse(&[r#"["a.Node","long"]"#.into(), NODE.into()]).unwrap();
        Ok(String::from_utf8(schema.to_json_within::<4096>(datum)?).unwrap())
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
        let deep = |records| [&[0], &b"\0\0\x02".repeat(records)[..], &[0; 3]].concat();
        assert!(decode(&deep(62)).is_ok());
        let error = decode(&deep(63)).unwrap_err().to_string();
        assert_eq!(error, "the data has more than 63 levels of nesting");
        let error = decode(b"\0\xfe\xff\xff\x7f").unwrap_err().to_string();
        assert_eq!(error, "a length exceeds 64 MiB");
        // A block of -2^63 items, whose count has no positive counterpart.
        assert!(decode(&[&[0; 2][..], &[0xff; 9], &[1, 0, 0, 0]].concat()).is_err());
    }

    /// Returns records of which each has two fields that refer to the next.
    fn chain(count: usize, refer: fn(String) -> Value) -> Result<AvroSchema, Failure> {
        let record = |index: usize| {
            let next = refer(format!("r{}", index + 1));
            let fields = ["a", "b"].map(|it| json!({ "name": it, "type": next }));
            let fields = &fields[..if index < count { 2 } else { 0 }];
            json!({ "type": "record", "name": format!("n.r{index}"), "fields": fields }).to_string()
        };
        AvroSchema::parse(&(0..=count).map(record).collect::<Vec<_>>())
    }

    #[test]
    fn no_schema_exhausts_time_memory_or_the_stack() {
        let check = || {
            let doubling = chain(50, Value::from).unwrap();
            assert!(doubling.to_json_within::<4096>(&[]).is_err());
            let endless = chain(1, |_| "r0".into()).unwrap();
            assert!(endless.to_json(&[]).is_err());
            assert!(chain(500, Value::from).unwrap().to_json(&[]).is_err());
            let longest = chain(250, |it| json!({ "type": "map", "values": it })).unwrap();
            assert_eq!(longest.to_json(&[0, 0]).unwrap(), br#"{"a":{},"b":{}}"#);
            assert!(chain(3000, |it| json!(["null", it])).is_err());
            let inline = |levels: usize| {
                let open = |it| {
                    format!(
                        r#"{{"type":"record","name":"r{it}","fields":[{{"name":"a","type":["null","#
                    )
                };
                let text = (0..levels).map(open).collect::<String>() + r#""int""#;
                AvroSchema::parse(&[text + &"]}]}".repeat(levels)])
            };
            assert_eq!(
                inline(250).unwrap().to_json(&[0]).unwrap(),
                br#"{"a":null}"#
            );
            for error in [inline(251), AvroSchema::parse(&["[".repeat(1 << 20)])] {
                let error = error.err().unwrap().to_string();
                assert!(error.contains("500 levels"), "{error}");
            }
            let name = json!({ "type": "fixed", "size": 1, "name": "n".repeat(500) });
            assert!(AvroSchema::parse(&[name.to_string()]).is_err());
        };
        // The usual stack of a main thread.
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread.spawn(check).unwrap().join().unwrap();
    }

    #[test]
    fn each_type_has_its_json() {
        let logical = |kind, name| json!({ "type": kind, "logicalType": name, "name": "a-b.F", "size": 12, "scale": 2 });
        let cases: [(Value, &[u8], &str); 11] = [
            (json!("float"), &0.1_f32.to_le_bytes(), "0.1"),
            (json!("double"), &f64::NAN.to_le_bytes(), "null"),
            (json!({ "type": "array", "items": "int" }), &[0], "[]"),
            (
                json!({ "type": "map", "values": "boolean" }),
                b"\x04\x06map\x01\x04.\"\0\0",
                r#"{"map":true,".\"":false}"#,
            ),
            (json!(["long", ["int", "int"]]), &[2, 2, 1], "-1"),
            (logical("string", "uuid"), b"\x02X", r#""X""#),
            (logical("bytes", "decimal"), &[2, 0xfb], r#""-0.05""#),
            (logical("bytes", "decimal"), &[0], r#""0.00""#),
            (logical("bytes", "big-decimal"), &[6, 2, 15, 2], r#""1.5""#),
            (logical("bytes", "big-decimal"), &[6, 2, 1, 5], r#""1000""#),
            (
                logical("fixed", "duration"),
                &[1, 0, 0, 0, 2, 0, 0, 0, 0, 1, 0, 0],
                r#"{"months":1,"days":2,"milliseconds":256}"#,
            ),
        ];
        for (kind, datum, expected) in cases {
            // Other libraries accept such a name and such a default.
            let field = json!({ "name": "big-decimal", "type": kind, "default": null });
            let record = json!({ "type": "record", "name": "R", "fields": [field] });
            let schema = AvroSchema::parse(&[record.to_string()]).unwrap();
            let printed = String::from_utf8(schema.to_json(datum).unwrap()).unwrap();
            assert_eq!(printed, format!(r#"{{"big-decimal":{expected}}}"#));
        }
    }

    #[test]
    fn a_scale_is_optional_and_a_reference_can_be_an_object() {
        let decimal =
            r#"{"type":"fixed","name":"D","size":1,"logicalType":"decimal","precision":2}"#;
        let schema = AvroSchema::parse(&[r#"{"type":"D"}"#.into(), decimal.into()]).unwrap();
        assert_eq!(schema.to_json(&[7]).unwrap(), br#""7""#);
    }

    #[test]
    fn a_short_name_can_refer_to_a_type_without_a_namespace() {
        let own = r#"{"type":"record","name":"shop.Order","fields":[{"name":"a","type":"E"}]}"#;
        let other = r#"{"type":"enum","name":"E","symbols":["X"]}"#;
        let schema = AvroSchema::parse(&[own.into(), other.into()]).unwrap();
        assert_eq!(schema.to_json(&[0]).unwrap(), br#"{"a":"X"}"#);
    }

    #[test]
    fn a_datum_of_bytes_has_no_length() {
        for text in [r#""bytes""#, r#"{"type":"bytes"}"#] {
            let schema = AvroSchema::parse(&[text.into()]).unwrap();
            for datum in [&b""[..], b"\x04ab", &[7; 200]] {
                assert_eq!(
                    schema.to_json(datum).unwrap(),
                    serde_json::to_vec(datum).unwrap()
                );
            }
        }
    }

    #[test]
    fn a_name_refers_to_its_first_definition() {
        let version = |it| format!(r#"{{"type":"enum","name":"a.E","symbols":["{it}"]}}"#);
        let schemas = [r#""a.E""#.into(), version("X"), version("Y"), version("Z")];
        let schema = AvroSchema::parse(&schemas).unwrap();
        assert_eq!(schema.to_json(&[0]).unwrap(), br#""X""#);
    }

    proptest! {
        #[test]
        fn a_wide_decimal_keeps_every_digit(number: i128, shift in 0..128) {
            let number: i128 = number >> shift;
            let text = r#"{"type":"fixed","name":"D","size":16,"logicalType":"decimal","precision":38,"scale":3}"#;
            let schema = AvroSchema::parse(&[r#""D""#.into(), text.into()]).unwrap();
            let sign = if number < 0 { "-" } else { "" };
            let want = format!("\"{sign}{}.{:03}\"", (number / 1000).abs(), (number % 1000).abs());
            prop_assert_eq!(schema.to_json(&number.to_be_bytes()).unwrap(), want.into_bytes());
        }

        #[test]
        fn any_bytes_give_json_or_an_error(datum in prop::collection::vec(prop_oneof![0..3_u8, any::<u8>()], 0..12)) {
            if let Ok(json) = decode(&datum) {
                prop_assert!(serde_json::from_str::<Value>(&json).is_ok());
            }
        }
    }
}
