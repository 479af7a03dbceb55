//! Converts Protobuf messages to JSON, with the file descriptors that a registry has compiled.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Kind, SerializeOptions};

use super::json::{JSON_SIZE_MAX, serializer};
use super::protobuf_size::check_size;
use crate::failure::Failure;

/// A file with one message type, whose fields are numbered from 1.
struct BuiltIn {
    file: &'static str,
    message: &'static str,
    fields: &'static [(&'static str, Type)],
}

const ANY: &str = "google.protobuf.Any";

/// Stands in for `Any`. The library would fail on a type that the schema does not import, and would
/// follow nested values until the stack overflows.
const OPAQUE: BuiltIn = BuiltIn {
    file: "riverrun/opaque.proto",
    message: "riverrun.Opaque",
    fields: &[("type_url", Type::String), ("value", Type::Bytes)],
};

/// Common types that serializers do not register, and that the library lacks.
const BUILT_IN: &[BuiltIn] = &[
    OPAQUE,
    BuiltIn {
        file: "confluent/type/decimal.proto",
        message: "confluent.type.Decimal",
        fields: &[
            ("value", Type::Bytes),
            ("precision", Type::Uint32),
            ("scale", Type::Int32),
        ],
    },
    BuiltIn {
        file: "google/type/date.proto",
        message: "google.type.Date",
        fields: &[
            ("year", Type::Int32),
            ("month", Type::Int32),
            ("day", Type::Int32),
        ],
    },
    BuiltIn {
        file: "google/type/timeofday.proto",
        message: "google.type.TimeOfDay",
        fields: &[
            ("hours", Type::Int32),
            ("minutes", Type::Int32),
            ("seconds", Type::Int32),
            ("nanos", Type::Int32),
        ],
    },
    BuiltIn {
        file: "google/type/money.proto",
        message: "google.type.Money",
        fields: &[
            ("currency_code", Type::String),
            ("units", Type::Int64),
            ("nanos", Type::Int32),
        ],
    },
    BuiltIn {
        file: "google/type/latlng.proto",
        message: "google.type.LatLng",
        fields: &[("latitude", Type::Double), ("longitude", Type::Double)],
    },
];

pub(super) struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    /// Parses descriptors in Base64, each with the name by which others import it. The first is the
    /// writer's, and a name refers to its first descriptor.
    pub(super) fn parse(descriptors: &[(String, String)]) -> Result<Self, Failure> {
        // The well-known types have fields of the type `Any` too, so they are changed like the rest.
        let mut pool = DescriptorPool::new();
        let global = DescriptorPool::global();
        let mut files: Vec<_> = global.file_descriptor_protos().cloned().collect();
        for (name, text) in descriptors {
            let bytes = BASE64_STANDARD.decode(text).map_err(
                |_| "the registry does not serve PROTOBUF schemas with format=serialized",
            )?;
            let mut file = FileDescriptorProto::decode(&bytes[..])?;
            file.name = Some(name.clone());
            if files.iter().all(|it| it.name != file.name) {
                files.push(file);
            }
        }
        for file in &mut files {
            replace_any(&mut file.message_type, &mut file.extension);
            file.dependency.push(OPAQUE.file.to_owned());
        }
        let imports: Vec<String> = files.iter().flat_map(|it| it.dependency.clone()).collect();
        for name in imports {
            if pool.get_file_by_name(&name).is_none() && files.iter().all(|it| it.name() != name) {
                pool.add_file_descriptor_proto(built_in(name))?;
            }
        }
        pool.add_file_descriptor_protos(files)?;
        let fields = pool
            .all_messages()
            .flat_map(|it| it.fields().collect::<Vec<_>>());
        let kinds = fields.map(|it| it.kind());
        let is_any = |kind: Kind| kind.as_message().is_some_and(|it| it.full_name() == ANY);
        if kinds
            .chain(pool.all_extensions().map(|it| it.kind()))
            .any(is_any)
        {
            return Err(format!("a field must name {ANY} by its full name").into());
        }
        let own = descriptors
            .first()
            .and_then(|it| pool.get_file_by_name(&it.0));
        Ok(Self(own.ok_or("there is no schema")?))
    }

    pub(super) fn to_json(&self, indexes: &[usize], data: &[u8]) -> Result<Vec<u8>, Failure> {
        let kind = indexes.split_first().and_then(|(&first, nested)| {
            let outer = self.0.messages().nth(first)?;
            nested
                .iter()
                .try_fold(outer, |it, &index| it.child_messages().nth(index))
        });
        let kind = kind.ok_or_else(|| format!("it has no message type at {indexes:?}"))?;
        check_size(&kind, data)?;
        let mut json = serializer(JSON_SIZE_MAX);
        let options = SerializeOptions::new().skip_default_fields(false);
        DynamicMessage::decode(kind, data)?.serialize_with_options(&mut json, &options)?;
        Ok(json.into_inner().bytes)
    }
}

fn replace_any(messages: &mut [DescriptorProto], fields: &mut [FieldDescriptorProto]) {
    for message in messages {
        replace_any(&mut message.nested_type, &mut message.field);
        replace_any(&mut [], &mut message.extension);
    }
    for field in fields {
        if field.type_name().trim_start_matches('.') == ANY {
            field.type_name = Some(format!(".{}", OPAQUE.message));
        }
    }
}

/// An unknown file is empty. That suffices if it only defines options, as `confluent/meta.proto`
/// does. Otherwise the library names the missing type.
fn built_in(name: String) -> FileDescriptorProto {
    let known = BUILT_IN.iter().find(|it| it.file == name);
    let mut file = FileDescriptorProto {
        name: Some(name),
        syntax: Some("proto3".to_owned()),
        ..Default::default()
    };
    if let Some(known) = known {
        let field = |(number, &(name, kind)): (i32, &(&str, Type))| FieldDescriptorProto {
            name: Some(name.to_owned()),
            number: Some(number),
            r#type: Some(kind.into()),
            ..Default::default()
        };
        let (package, name) = known.message.rsplit_once('.').expect("it has a package");
        file.package = Some(package.to_owned());
        file.message_type.push(DescriptorProto {
            name: Some(name.to_owned()),
            field: (1..).zip(known.fields).map(field).collect(),
            ..Default::default()
        });
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a schema whose message has one repeated field of this type.
    fn list_of(kind: Type, type_name: Option<&str>) -> ProtobufSchema {
        let field = FieldDescriptorProto {
            name: Some("items".to_owned()),
            number: Some(1),
            label: Some(3),
            r#type: Some(kind.into()),
            type_name: type_name.map(str::to_owned),
            ..Default::default()
        };
        let mut file = built_in("own".to_owned());
        file.dependency
            .push("google/protobuf/type.proto".to_owned());
        file.message_type.push(DescriptorProto {
            name: Some("List".to_owned()),
            field: vec![field],
            ..Default::default()
        });
        let text = BASE64_STANDARD.encode(file.encode_to_vec());
        ProtobufSchema::parse(&[("own".to_owned(), text)]).unwrap()
    }

    #[test]
    fn an_any_inside_a_well_known_type_is_not_followed() {
        let schema = list_of(Type::Message, Some(".google.protobuf.Option"));
        let json = schema
            .to_json(&[0], b"\x0a\x08\x12\x06\x0a\x01t\x12\x01v")
            .unwrap();
        let want = r#"{"items":[{"name":"","value":{"typeUrl":"t","value":"dg=="}}]}"#;
        assert_eq!(String::from_utf8(json).unwrap(), want);
    }

    #[test]
    fn a_message_with_too_many_values_is_refused_before_it_is_built() {
        let delimited = |content: &[u8]| {
            let mut data = vec![0x0a];
            prost_reflect::prost::encode_length_delimiter(content.len(), &mut data).unwrap();
            [&data[..], content].concat()
        };
        let (numbers, lists) = (
            list_of(Type::Int32, None),
            list_of(Type::Message, Some(".List")),
        );
        assert!(numbers.to_json(&[0], &delimited(&vec![1; 1000])).is_ok());
        assert!(lists.to_json(&[0], &b"\x0a\0".repeat(1000)).is_ok());
        for (schema, data) in [
            (&numbers, delimited(&vec![1; 1_000_001])),
            (&lists, delimited(&b"\x0a\0".repeat(200_000))),
            // Groups of a field that the schema lacks.
            (&lists, b"\x13\x14".repeat(200_001)),
        ] {
            let error = schema.to_json(&[0], &data).unwrap_err().to_string();
            assert!(error.contains("1000000 values"), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_give_json_or_an_error(data in proptest::collection::vec(0..24_u8, 0..24)) {
            thread_local!(static SCHEMA: ProtobufSchema = list_of(Type::Message, Some(".List")));
            if let Ok(json) = SCHEMA.with(|it| it.to_json(&[0], &data)) {
                proptest::prop_assert!(serde_json::from_slice::<serde_json::Value>(&json).is_ok());
            }
        }
    }

    #[test]
    fn a_message_is_decoded_with_the_type_at_its_indexes() {
        let file = built_in("google/type/date.proto".to_owned());
        let descriptor = (
            "own".to_owned(),
            BASE64_STANDARD.encode(file.encode_to_vec()),
        );
        let schema = ProtobufSchema::parse(&[descriptor]).unwrap();
        let json = schema.to_json(&[0], b"\x10\x05").unwrap();
        assert_eq!(json, br#"{"year":0,"month":5,"day":0}"#);
        assert!(schema.to_json(&[0], b"\x10").is_err());
        assert!(schema.to_json(&[1], b"").is_err() && schema.to_json(&[0, 0], b"").is_err());
    }
}
