//! Translates a registry's Avro schemas into one schema of the library, with the same encoding.
//!
//! The library's own parser has no limits: it copies a type for each of its aliases, and follows
//! references to any depth. It also rejects names, defaults and unions that other libraries write.

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::Schema;
use apache_avro::schema::{
    EnumSchema, FixedSchema, Name, RecordField, RecordSchema, SchemaKind, UnionSchema,
};
use serde::Deserialize as _;
use serde_json::Value;

use super::avro_json::{FIELD_PREFIX, Form};
use crate::failure::Failure;

/// A namespace is copied into each name within it.
const NAME_SIZE_MAX: usize = 500;

/// The most levels of types, when each named type is defined at its first use.
const DEPTH_MAX: usize = 500;

/// A record takes three levels of JSON: itself, its list of fields and a field.
const JSON_DEPTH_MAX: usize = 3 * DEPTH_MAX + 16;

pub(super) struct Translated {
    pub(super) schema: Schema,
    /// The definitions of the types that are used more than once.
    pub(super) reused: Vec<Schema>,
    /// Whether the whole datum has the type `bytes`.
    pub(super) is_bytes: bool,
}

/// Translates the first schema. The others define the types to which it refers.
pub(super) fn translate(texts: &[String]) -> Result<Translated, Failure> {
    let schemas: Vec<Value> = texts.iter().map(|it| parse(it)).collect::<Result<_, _>>()?;
    let mut translator = Translator::default();
    for schema in &schemas {
        translator.find_definitions(schema, "")?;
    }
    let own = schemas.first().ok_or("there is no schema")?;
    let schema = translator.any(own, "", 0)?;
    let mut reused = Vec::new();
    translator.collect_reused(&schema, &mut reused);
    Ok(Translated {
        schema,
        reused,
        is_bytes: own == "bytes" || own["type"] == "bytes",
    })
}

/// Parses JSON with a limit on its depth in place of the parser's own, which is too low.
fn parse(text: &str) -> Result<Value, Failure> {
    let (mut depth, mut is_in_string) = (0_usize, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (is_in_string, byte) {
            (_, b'"') => is_in_string = !is_in_string,
            (true, b'\\') => _ = bytes.next(),
            (false, b'[' | b'{') if depth == JSON_DEPTH_MAX => return Err(too_deep()),
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    let mut parser = serde_json::Deserializer::from_str(text);
    parser.disable_recursion_limit();
    let value = Value::deserialize(&mut parser)?;
    parser.end()?;
    Ok(value)
}

fn too_deep() -> Failure {
    format!("the schema has more than {DEPTH_MAX} levels of types").into()
}

#[derive(Default)]
struct Translator<'a> {
    /// The first definition of each full name.
    definitions: BTreeMap<String, &'a Value>,
    /// The new names of the definitions that have been used. Several can share an original name.
    used: BTreeMap<*const Value, Name>,
    name_count: usize,
    reused: BTreeSet<String>,
}

impl<'a> Translator<'a> {
    /// [`parse`] has limited the depth of `node`.
    fn find_definitions(&mut self, node: &'a Value, enclosing: &str) -> Result<(), Failure> {
        for branch in node.as_array().into_iter().flatten() {
            self.find_definitions(branch, enclosing)?;
        }
        match node["type"].as_str() {
            Some("array") => self.find_definitions(&node["items"], enclosing)?,
            Some("map") => self.find_definitions(&node["values"], enclosing)?,
            Some("record" | "error" | "enum" | "fixed") => {
                let name = defined_name(node, enclosing)?;
                self.definitions.entry(name.clone()).or_insert(node);
                for field in node["fields"].as_array().into_iter().flatten() {
                    self.find_definitions(&field["type"], namespace(&name))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn any(&mut self, node: &Value, enclosing: &str, depth: usize) -> Result<Schema, Failure> {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let depth = depth + 1;
        if let Value::Array(branches) = node {
            return self.union(branches, enclosing, depth);
        }
        let kind = node.as_str().or_else(|| node["type"].as_str());
        match kind.ok_or("a type is not valid")? {
            "null" => Ok(Schema::Null),
            "boolean" => Ok(Schema::Boolean),
            "int" => Ok(Schema::Int),
            "long" => Ok(Schema::Long),
            "float" => Ok(Schema::Float),
            "double" => Ok(Schema::Double),
            "string" => Ok(Schema::String),
            "bytes" => Ok(wrap(self.new_name()?, form_of(node)?, Schema::Bytes)),
            "array" => Ok(Schema::array(self.any(&node["items"], enclosing, depth)?).build()),
            "map" => {
                let map = Schema::map(self.any(&node["values"], enclosing, depth)?).build();
                Ok(wrap(self.new_name()?, Form::Map, map))
            }
            "record" | "error" | "enum" | "fixed" if node.is_object() => {
                self.named(node, &defined_name(node, enclosing)?, depth)
            }
            other => {
                let mut name = full_name(other, enclosing)?;
                // Java also prints a type without a namespace by its short name.
                if !self.definitions.contains_key(&name) {
                    name = full_name(other, "")?;
                }
                let found = self.definitions.get(&name).copied();
                let found = found.ok_or_else(|| format!("the type {other} is not defined"))?;
                self.named(found, &name, depth)
            }
        }
    }

    fn union(&mut self, nodes: &[Value], enclosing: &str, depth: usize) -> Result<Schema, Failure> {
        let mut branches = Vec::new();
        // The library refuses a nested union, and a second branch of the same name or kind.
        let mut refused = BTreeSet::from([Err(SchemaKind::Union)]);
        for node in nodes {
            let mut branch = self.any(node, enclosing, depth)?;
            let kind = SchemaKind::from(&branch);
            if !refused.insert(branch.name().map(ToString::to_string).ok_or(kind)) {
                branch = wrap(self.new_name()?, Form::Plain, branch);
            }
            branches.push(branch);
        }
        Ok(Schema::Union(UnionSchema::new(branches)?))
    }

    fn named(&mut self, node: &Value, original: &str, depth: usize) -> Result<Schema, Failure> {
        if let Some(name) = self.used.get(&std::ptr::from_ref(node)).cloned() {
            self.reused.insert(name.name().to_owned());
            return Ok(Schema::Ref { name });
        }
        let name = self.new_name()?;
        self.used.insert(std::ptr::from_ref(node), name.clone());
        if node["type"] == "enum" {
            return enumeration(name, node);
        }
        if node["type"] == "fixed" {
            return self.fixed(name, node);
        }
        let mut fields = Vec::new();
        for field in node["fields"].as_array().ok_or("a record has no fields")? {
            let label = field["name"].as_str().ok_or("a field has no name")?;
            let schema = self.any(&field["type"], namespace(original), depth)?;
            fields.push(record_field(format!("{FIELD_PREFIX}{label}"), schema));
        }
        Ok(record(name, fields))
    }

    fn fixed(&mut self, name: Name, node: &Value) -> Result<Schema, Failure> {
        let size = node["size"].as_u64().ok_or("a fixed type has no size")?;
        let fixed = FixedSchema::builder().name(self.new_name()?);
        let fixed = fixed.size(usize::try_from(size)?).build();
        Ok(wrap(name, form_of(node)?, Schema::Fixed(fixed)))
    }

    fn collect_reused(&self, schema: &Schema, found: &mut Vec<Schema>) {
        let is_reused = |name: &Name| self.reused.contains(name.name());
        match schema {
            Schema::Record(RecordSchema { name, .. }) | Schema::Enum(EnumSchema { name, .. })
                if is_reused(name) =>
            {
                found.push(schema.clone());
            }
            Schema::Record(record) => {
                for field in &record.fields {
                    self.collect_reused(&field.schema, found);
                }
            }
            Schema::Union(union) => {
                for branch in union.variants() {
                    self.collect_reused(branch, found);
                }
            }
            Schema::Array(array) => self.collect_reused(&array.items, found),
            Schema::Map(map) => self.collect_reused(&map.types, found),
            _ => {}
        }
    }

    fn new_name(&mut self) -> Result<Name, Failure> {
        self.name_count += 1;
        Ok(Name::new(format!("t{}", self.name_count))?)
    }
}

fn enumeration(name: Name, node: &Value) -> Result<Schema, Failure> {
    let symbols = serde_json::from_value(node["symbols"].clone());
    let symbols: Vec<String> = symbols.map_err(|_| "an enum's symbols are not valid")?;
    let schema = EnumSchema::builder().name(name).symbols(symbols);
    Ok(Schema::Enum(schema.build()))
}

/// Returns how to print a type whose kind is `bytes` or `fixed`.
fn form_of(node: &Value) -> Result<Form, Failure> {
    Ok(match node["logicalType"].as_str() {
        Some("decimal") if node["scale"].is_null() => Form::Decimal(0),
        Some("decimal") => Form::Decimal(node["scale"].as_u64().ok_or("a scale is not valid")?),
        Some("big-decimal") if node["type"] == "bytes" => Form::BigDecimal,
        Some("duration") if node["type"] == "fixed" && node["size"] == 12 => Form::Duration,
        _ => Form::Plain,
    })
}

fn wrap(name: Name, form: Form, schema: Schema) -> Schema {
    record(name, vec![record_field(form.to_field_name(), schema)])
}

fn record(name: Name, fields: Vec<RecordField>) -> Schema {
    Schema::Record(RecordSchema::builder().name(name).fields(fields).build())
}

fn record_field(name: String, schema: Schema) -> RecordField {
    RecordField::builder().name(name).schema(schema).build()
}

fn defined_name(node: &Value, enclosing: &str) -> Result<String, Failure> {
    let name = node["name"].as_str().ok_or("a type has no name")?;
    full_name(name, node["namespace"].as_str().unwrap_or(enclosing))
}

/// The result has a dot even without a namespace.
fn full_name(name: &str, namespace: &str) -> Result<String, Failure> {
    let name = if name.contains('.') {
        name.to_owned()
    } else {
        format!("{namespace}.{name}")
    };
    if name.len() > NAME_SIZE_MAX {
        return Err(format!("a name has more than {NAME_SIZE_MAX} bytes").into());
    }
    Ok(name)
}

fn namespace(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or("", |it| it.0)
}
