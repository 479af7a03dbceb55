//! Decodes records with the schemas of a registry that has Confluent's API. A framed key or value
//! is a zero byte, a schema ID of four big-endian bytes, and the data.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use client::consumer::ConsumedRecord;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tls::{HttpClient, Settings};

use super::args::Decoded;
use super::avro::AvroSchema;
use crate::failure::Failure;

/// The cache is emptied when it has this many schemas.
const SCHEMAS_MAX: usize = 1000;

/// The most schemas to which one may refer, directly or not.
const REFERENCES_MAX: usize = 200;

pub(super) struct Registry<'a> {
    /// It may contain a password, so no message quotes it.
    url: &'a str,
    parts: &'a [Decoded],
    schemas: BTreeMap<i32, Schema>,
}

enum Schema {
    Avro(AvroSchema),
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

#[derive(Deserialize)]
struct Reference {
    subject: String,
    version: i32,
}

impl<'a> Registry<'a> {
    pub(super) fn new(url: &'a str, parts: &'a [Decoded]) -> Self {
        Self {
            url: url.trim_end_matches('/'),
            parts,
            schemas: BTreeMap::new(),
        }
    }

    /// Returns the record with JSON in place of a framed key or value.
    pub(super) fn decode(&mut self, record: &ConsumedRecord) -> Result<ConsumedRecord, Failure> {
        let mut decoded = record.clone();
        for (part, name, hint, bytes) in [
            (
                Decoded::Key,
                "key",
                "; if the keys have no schema, use --decode value",
                &mut decoded.key,
            ),
            (Decoded::Value, "value", "", &mut decoded.value),
        ] {
            let is_wanted = self.parts.contains(&part) || self.parts.contains(&Decoded::Both);
            if is_wanted && let Some((id, data)) = bytes.as_deref().and_then(unframe) {
                let json = self.convert(id, data).map_err(|error| {
                    let ConsumedRecord {
                        topic,
                        partition,
                        offset,
                        ..
                    } = record;
                    format!(
                        "{topic} partition {partition} offset {offset}: cannot decode the {name} \
                         with schema {id}: {error}{hint}"
                    )
                })?;
                *bytes = Some(json);
            }
        }
        Ok(decoded)
    }

    fn convert(&mut self, id: i32, data: &[u8]) -> Result<Bytes, Failure> {
        if !self.schemas.contains_key(&id) {
            if self.schemas.len() >= SCHEMAS_MAX {
                self.schemas.clear();
            }
            self.schemas.insert(id, self.schema(id)?);
        }
        match &self.schemas[&id] {
            Schema::Avro(schema) => Ok(schema.to_json(data)?.into()),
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

    fn schema(&self, id: i32) -> Result<Schema, Failure> {
        let found = self.get(&format!("schemas/ids/{id}"))?;
        match found.kind.as_deref() {
            None | Some("AVRO") => {}
            Some("JSON") => return Ok(Schema::Json),
            Some(other) => return Err(format!("{other} schemas are not supported").into()),
        }
        let mut schemas = vec![found.schema];
        let mut wanted = found.references.unwrap_or_default();
        let mut seen = BTreeSet::new();
        while let Some(Reference { subject, version }) = wanted.pop() {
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
            let found = self.get(&format!("{path}?deleted=true"))?;
            schemas.push(found.schema);
            wanted.extend(found.references.unwrap_or_default());
        }
        Ok(Schema::Avro(AvroSchema::parse(&schemas)?))
    }

    fn get(&self, path: &str) -> Result<Registered, Failure> {
        let settings = Settings::from_properties(|_| None)?;
        let body = HttpClient::new(&format!("{}/{path}", self.url), &settings)?.get();
        let body =
            body.map_err(|error| format!("cannot get /{path} from the registry: {error}"))?;
        let found = serde_json::from_slice(&body);
        Ok(found.map_err(|_| format!("the registry's response for /{path} is not a schema"))?)
    }
}

/// Returns the schema ID and the data. IDs are positive, so a small 64-bit number is not a frame.
fn unframe(bytes: &[u8]) -> Option<(i32, &[u8])> {
    let (id, data) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((id, data))
}
