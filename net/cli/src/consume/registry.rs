//! Decodes records with the schemas of a registry that has Confluent's API.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use client::consumer::ConsumedRecord;
use client::properties::Properties;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tls::{HttpClient, Settings};
use types::{ByteCount, Secret};

use super::args::Decoded;
use super::avro::AvroSchema;
use super::frame::{Frame, SchemaId};
use super::protobuf::ProtobufSchema;
use crate::args::Bootstrap;
use crate::failure::Failure;

/// The cache is emptied when it has this many schemas, or this much of their text.
const SCHEMAS_MAX: usize = 1000;
const CACHED_SIZE_MAX: ByteCount = ByteCount::mib(4);

/// The most text of a schema together with its references.
const TEXT_SIZE_MAX: ByteCount = ByteCount::mib(2);

/// A response has the text as a JSON string, in which escapes make it longer.
const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(8);

/// The sources of `USER:PASSWORD` that keep it off the command line. The properties are Confluent's.
const LOGIN_PROPERTIES: [&str; 2] = [
    "basic.auth.user.info",
    "schema.registry.basic.auth.user.info",
];
const LOGIN_VARIABLE: &str = "RIVERRUN_REGISTRY_LOGIN";

/// The most schemas to which one may refer, directly or not.
const REFERENCES_MAX: usize = 200;

pub(super) struct Registry<'a> {
    /// It may contain a password, so no message quotes it.
    url: &'a str,
    parts: &'a [Decoded],
    bootstrap: &'a Bootstrap,
    schemas: BTreeMap<SchemaId, Schema>,
    /// The size of the texts that were downloaded for `schemas`.
    cached_size: Cell<usize>,
}

enum Schema {
    Avro {
        schema: Box<AvroSchema>,
        /// The other reading, if the references have several versions of one name.
        fallback: Option<Box<AvroSchema>>,
    },
    Protobuf(ProtobufSchema),
    Json,
}

#[derive(Deserialize)]
struct Registered {
    schema: String,
    /// A registry omits it for Avro.
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize)]
struct Reference {
    #[serde(default)]
    name: String,
    subject: String,
    version: i32,
}

/// The version that a serializer uses if references have several of one name. A record does not
/// say which it was.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Winner {
    /// As in Confluent's Java library.
    First,
    /// As in its Python library.
    Last,
}

impl<'a> Registry<'a> {
    pub(super) fn new(url: &'a str, parts: &'a [Decoded], bootstrap: &'a Bootstrap) -> Self {
        Self {
            url: url.trim_end_matches('/'),
            parts,
            bootstrap,
            schemas: BTreeMap::new(),
            cached_size: Cell::new(0),
        }
    }

    /// Returns the record with JSON in place of a framed key or value.
    pub(super) fn decode(&mut self, record: &ConsumedRecord) -> Result<ConsumedRecord, Failure> {
        let mut decoded = record.clone();
        for (part, name, header, hint, bytes) in [
            (
                Decoded::Key,
                "key",
                "__key_schema_id",
                "; if the keys have no schema, use --decode value",
                &mut decoded.key,
            ),
            (
                Decoded::Value,
                "value",
                "__value_schema_id",
                "",
                &mut decoded.value,
            ),
        ] {
            let is_wanted = self.parts.contains(&part) || self.parts.contains(&Decoded::Both);
            let Some(data) = bytes.as_deref().filter(|_| is_wanted) else {
                continue;
            };
            let failure = |why: String| {
                let ConsumedRecord {
                    topic,
                    partition,
                    offset,
                    ..
                } = record;
                format!(
                    "{topic} partition {partition} offset {offset}: cannot decode the {name}{why}{hint}"
                )
            };
            let found = record.headers.iter().rfind(|it| it.0 == header);
            let frame =
                match found.and_then(|it| it.1.as_deref()) {
                    Some(id) => Some(Frame::from_header(id, data).ok_or_else(|| {
                        failure(format!(": the header {header} has no schema ID"))
                    })?),
                    None => Frame::from_prefix(data),
                };
            if let Some(frame) = frame {
                let json = self.convert(frame);
                *bytes =
                    Some(json.map_err(|it| failure(format!(" with schema {}: {it}", frame.id)))?);
            }
        }
        Ok(decoded)
    }

    fn convert(&mut self, mut frame: Frame<'_>) -> Result<Bytes, Failure> {
        let Frame { id, data, .. } = frame;
        if !self.schemas.contains_key(&id) {
            let size = ByteCount::from(self.cached_size.get());
            if self.schemas.len() >= SCHEMAS_MAX || size >= CACHED_SIZE_MAX {
                self.schemas.clear();
                self.cached_size.set(0);
            }
            self.schemas.insert(id, self.schema(id)?);
        }
        match &self.schemas[&id] {
            Schema::Avro { schema, fallback } => {
                let retry = |error| fallback.as_ref().map_or(Err(error), |it| it.to_json(data));
                Ok(schema.to_json(data).or_else(retry)?.into())
            }
            Schema::Protobuf(schema) => {
                let indexes = frame
                    .take_indexes()
                    .ok_or("its message indexes are not valid")?;
                Ok(schema.to_json(&indexes, frame.data)?.into())
            }
            Schema::Json => {
                serde_json::from_slice::<IgnoredAny>(data)?;
                // Valid JSON has line breaks only between its tokens.
                Ok(data
                    .iter()
                    .copied()
                    .filter(|it| !b"\r\n".contains(it))
                    .collect())
            }
        }
    }

    fn schema(&self, id: SchemaId) -> Result<Schema, Failure> {
        let path = match id {
            SchemaId::Number(_) => format!("schemas/ids/{id}"),
            SchemaId::Guid(_) => format!("schemas/guids/{id}"),
        };
        let found = self.get(&path)?;
        match found.kind.as_deref() {
            None | Some("AVRO") => self.avro(&found),
            Some("JSON") => Ok(Schema::Json),
            Some("PROTOBUF") => {
                let found = self.get(&format!("{path}?format=serialized"))?;
                let files = self.with_references(&found, Winner::First, "&format=serialized")?;
                Ok(Schema::Protobuf(ProtobufSchema::parse(&files)?))
            }
            Some(other) => Err(format!("{other} schemas are not supported").into()),
        }
    }

    fn avro(&self, own: &Registered) -> Result<Schema, Failure> {
        let parse = |all: Vec<(String, String)>| {
            let texts: Vec<String> = all.into_iter().map(|it| it.1).collect();
            AvroSchema::parse(&texts).map(Box::new)
        };
        let all = self.with_references(own, Winner::Last, "")?;
        let mut names = BTreeSet::new();
        let fallback = if all.iter().all(|it| names.insert(&it.0)) {
            None
        } else {
            Some(parse(self.with_references(own, Winner::First, "")?)?)
        };
        let schema = parse(all)?;
        Ok(Schema::Avro { schema, fallback })
    }

    /// Returns the names and texts of a schema and of all to which it refers. The schema itself comes
    /// first, and the winner precedes the other versions of its name.
    fn with_references(
        &self,
        own: &Registered,
        winner: Winner,
        query: &str,
    ) -> Result<Vec<(String, String)>, Failure> {
        let as_stack = |references: Option<Vec<Reference>>| {
            let mut stack = references.unwrap_or_default();
            if winner == Winner::First {
                stack.reverse();
            }
            stack
        };
        let mut schemas = vec![("the schema".to_owned(), own.schema.clone())];
        let mut wanted = as_stack(own.references.clone());
        let mut seen = BTreeSet::new();
        let mut size = 0;
        let mut admit = |text: &str| {
            size += text.len();
            self.cached_size.update(|it| it + text.len());
            if ByteCount::from(size) > TEXT_SIZE_MAX {
                return Err(format!(
                    "with its references, it is larger than {TEXT_SIZE_MAX}"
                ));
            }
            Ok(())
        };
        admit(&own.schema)?;
        while let Some(Reference {
            name,
            subject,
            version,
        }) = wanted.pop()
        {
            let subject: String = form_urlencoded::byte_serialize(subject.as_bytes()).collect();
            let path = format!(
                "subjects/{}/versions/{version}",
                subject.replace('+', "%20")
            );
            if !seen.insert(path.clone()) {
                continue;
            }
            if seen.len() > REFERENCES_MAX {
                return Err(format!("it has more than {REFERENCES_MAX} references").into());
            }
            // Old records may need a version that has been deleted since.
            let found = self.get(&format!("{path}?deleted=true{query}"))?;
            admit(&found.schema)?;
            schemas.push((name, found.schema));
            wanted.extend(as_stack(found.references));
            if wanted.len() > REFERENCES_MAX * REFERENCES_MAX {
                return Err(format!("it has more than {REFERENCES_MAX} references").into());
            }
        }
        Ok(schemas)
    }

    fn login(&self) -> Result<Option<Secret>, Failure> {
        let file = self.bootstrap.target()?.command_config;
        let properties = file.as_deref().map(Properties::read).transpose()?;
        let find = |name| Some(properties.as_ref()?.get(name)?.to_owned());
        let login = LOGIN_PROPERTIES.into_iter().find_map(find);
        let login = login.or_else(|| std::env::var(LOGIN_VARIABLE).ok());
        Ok(login.filter(|it| !it.is_empty()).map(Secret::new))
    }

    fn get(&self, path: &str) -> Result<Registered, Failure> {
        let settings = Settings::from_properties(|_| None)?;
        let client = HttpClient::new(&format!("{}/{path}", self.url), &settings)?;
        let body = client.get_as(self.login()?.as_ref(), RESPONSE_SIZE_MAX.0);
        let body =
            body.map_err(|error| format!("cannot get /{path} from the registry: {error}"))?;
        let found = serde_json::from_slice(&body);
        Ok(found.map_err(|_| format!("the registry's response for /{path} is not a schema"))?)
    }
}
