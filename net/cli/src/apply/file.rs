//! Parses the files of `riverrun apply`.

use std::collections::BTreeMap;

use client::admin::{QuotaEntity, Quotas};
use config::{kafka_text, quantity};
use controller::acl::{Acl, CLUSTER_NAME, Host, PatternType, Permission, ResourceType, WILDCARD};
use controller::quota::{QuotaKind, QuotaValue};
use types::TopicName;

use super::fields::Fields;
use super::manifest::{
    File, Kind, Line, Located, Manifest, Mistake, RESOURCE_KEYS, Scope, Topic, UNMANAGED_CONFIGS,
};
use super::refusal::Refusal;
use super::scope::{check_prefix, quota_name};
use crate::acl;

/// The longest name or value, which is the limit of a string in Kafka's protocol.
const TEXT_LENGTH_MAX: usize = 32_767;

/// Joins files into one manifest, and collects the first mistake of each entry.
#[derive(Default)]
pub(super) struct Parser {
    manifest: Manifest,
    mistakes: Vec<Mistake>,
    /// The line of each topic, by its name with underscores for dots.
    topic_lines: BTreeMap<String, Line>,
}

impl Parser {
    pub(super) fn new(origin: String, limit: Scope) -> Self {
        let manifest = Manifest {
            origin,
            limit,
            ..Manifest::default()
        };
        Self {
            manifest,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, name: String, bytes: &[u8]) {
        self.manifest.files.push(File {
            name,
            ..File::default()
        });
        let result = self.file(bytes, self.manifest.files.len() - 1);
        self.mistakes.extend(result.err());
    }

    pub(super) fn finish(self) -> Result<Manifest, Refusal> {
        Refusal::check(&self.manifest, &self.mistakes, false)?;
        Ok(self.manifest)
    }

    fn file(&mut self, bytes: &[u8], file: usize) -> Result<(), Mistake> {
        let mut root = Fields::parse(&decode(bytes, file)?, file)?;
        self.manifest.files[file].scope = Scope {
            prefixes: prefixes(&mut root, "prefix")?,
            excluded: prefixes(&mut root, "exclude")?,
        };
        for (key, kind) in [
            ("topics", Kind::Topics),
            ("acls", Kind::Acls),
            ("quotas", Kind::Quotas),
        ] {
            let Some(entries) = root.tables(key)? else {
                continue;
            };
            self.manifest.files[file].kinds.push(kind);
            let parse = match kind {
                Kind::Topics => {
                    self.manifest.topics.get_or_insert_default();
                    Self::topic
                }
                Kind::Acls => {
                    self.manifest.acls.get_or_insert_default();
                    Self::acl
                }
                Kind::Quotas => {
                    self.manifest.quotas.get_or_insert_default();
                    Self::quota
                }
            };
            for fields in entries {
                let result = parse(self, fields);
                self.mistakes.extend(result.err());
            }
        }
        root.finish()?;
        // A failed export leaves an empty file, which every cluster would match.
        if self.manifest.files[file].kinds.is_empty() {
            return Err(root
                .line
                .mistake("the file has no [[topics]], [[acls]] or [[quotas]]"));
        }
        Ok(())
    }

    fn topic(&mut self, mut fields: Fields) -> Result<(), Mistake> {
        let name = fields.text("name")?;
        let partitions = fields.text("partitions")?;
        let replicas = fields.text("replicas")?;
        let given = fields.nested("configs")?;
        fields.finish()?;
        let name = name.ok_or_else(|| fields.line.mistake("the topic needs a name"))?;
        let line = name.line;
        check_name(&name)?;
        self.manifest.check_scope(line, &name.value)?;
        // A broker takes a dot and an underscore for the same character.
        if let Some(first) = self.topic_lines.insert(name.value.replace('.', "_"), line) {
            let name = name.value;
            let first = self.manifest.locate(first);
            return Err(line.mistake(format!("{name} collides with the topic in {first}")));
        }
        let mut configs = BTreeMap::new();
        for (key, Located { line, value }) in given {
            if UNMANAGED_CONFIGS.contains(&key.as_str()) {
                return Err(line.mistake(format!("{key} belongs to mirrors or reassignments")));
            }
            if key.len().max(value.len()) > TEXT_LENGTH_MAX {
                return Err(line.mistake("the config is too long"));
            }
            self.note_ambiguity(line, &key, &value);
            let value = kafka_text(&key, value.trim());
            configs.insert(key, line.with(value));
        }
        let topic = Topic {
            line,
            partitions: partitions.map(|it| count("partitions", &it)).transpose()?,
            replicas: replicas.map(|it| count("replicas", &it)).transpose()?,
            configs,
        };
        self.manifest
            .topics
            .get_or_insert_default()
            .insert(name.value, topic);
        Ok(())
    }

    fn acl(&mut self, mut fields: Fields) -> Result<(), Mistake> {
        let line = fields.line;
        let principal = fields.text("principal")?;
        let operations = fields.texts("operations")?;
        let pattern_type = if fields.flag("prefixed")? {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };
        let permission = if fields.flag("deny")? {
            Permission::Deny
        } else {
            Permission::Allow
        };
        let host = fields.text("host")?;
        let mut resources = Vec::new();
        for (key, kind) in RESOURCE_KEYS {
            resources.extend(fields.text(key)?.map(|it| (kind, it.value)));
        }
        if fields.flag("cluster")? {
            resources.push((ResourceType::Cluster, CLUSTER_NAME.to_owned()));
        }
        fields.finish()?;
        let is_complete = !operations.is_empty() && !resources.is_empty();
        let Some(principal) = principal.filter(|_| is_complete) else {
            let reason = "an ACL needs a principal, operations, and a resource such as a topic";
            return Err(line.mistake(reason));
        };
        let principal =
            acl::principal(&principal.value).map_err(|it| principal.line.mistake(it))?;
        for text in operations {
            let unknown = |hint| format!("unknown operation {:?}; {hint}", text.value);
            let operation = acl::operation(text.value.trim());
            let operation = operation.map_err(|hint| text.line.mistake(unknown(hint)))?;
            for (resource_type, name) in resources.iter().cloned() {
                let acl = Acl {
                    resource_type,
                    pattern_type,
                    name,
                    principal: principal.clone(),
                    host: Host::new(host.as_ref().map_or(WILDCARD, |it| &it.value)),
                    operation,
                    permission,
                };
                acl.check().map_err(|error| line.mistake(error))?;
                self.manifest.check_acl(line, &acl)?;
                self.manifest.acls.get_or_insert_default().insert(acl, line);
            }
        }
        Ok(())
    }

    fn quota(&mut self, mut fields: Fields) -> Result<(), Mistake> {
        let line = fields.line;
        let mut entity = QuotaEntity::new();
        for key in ["user", "client_id", "ip"] {
            let name = fields.text(key)?.map(|it| it.value);
            match (name, fields.flag(&format!("default_{key}"))?) {
                (None, false) => {}
                (Some(_), true) => {
                    return Err(line.mistake(format!("set either {key} or default_{key}")));
                }
                (name, _) => drop(entity.insert(key.replace('_', "-"), name)),
            }
        }
        let mut quotas = Quotas::new();
        for kind in QuotaKind::ALL {
            if let Some(text) = fields.text(kind.name())? {
                self.note_ambiguity(text.line, kind.name(), &text.value);
                quotas.insert(kind.name().to_owned(), rate(kind, &text)?);
            }
        }
        fields.finish()?;
        if entity.is_empty() || quotas.is_empty() {
            return Err(line.mistake("a quota needs a user, client_id or ip, and a limit"));
        }
        self.manifest.check_scope(line, quota_name(&entity))?;
        let all = self.manifest.quotas.get_or_insert_default();
        if let Some(first) = all.insert(entity, line.with(quotas)) {
            return Err(line.mistake(format!(
                "{} has the same entity",
                self.manifest.locate(first.line)
            )));
        }
        Ok(())
    }

    fn note_ambiguity(&mut self, line: Line, key: &str, value: &str) {
        let found = config::ambiguity(key, value);
        self.manifest
            .ambiguities
            .extend(found.map(|it| (key.to_owned(), line.with(it))));
    }
}

fn prefixes(root: &mut Fields, key: &str) -> Result<Vec<String>, Mistake> {
    let line = root.line_of(key);
    let texts = root.texts(key)?;
    // A template that has found no prefix must not claim the whole cluster.
    if let Some(line) = line.filter(|_| key == "prefix" && texts.is_empty()) {
        return Err(line.mistake("the list of prefixes is empty"));
    }
    for Located { line, value } in &texts {
        check_prefix(value).map_err(|it| line.mistake(it))?;
    }
    Ok(texts.into_iter().map(|it| it.value).collect())
}

/// Also accepts UTF-16, which Windows PowerShell writes when it redirects output.
fn decode(bytes: &[u8], file: usize) -> Result<String, Mistake> {
    const ADVICE: &str = "the encoding is not valid; save the file as UTF-8";
    let invalid = |number| Line { file, number }.mistake(ADVICE);
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes.as_chunks();
        let text = String::from_utf16(&units.iter().copied().map(unit).collect::<Vec<_>>());
        let text = text.ok().filter(|_| rest.is_empty());
        text.ok_or_else(|| invalid(1))
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let lines = bytes[..error.valid_up_to()].split(|&it| it == b'\n');
            invalid(lines.count())
        }),
    }?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Joining files leaves byte-order marks in the middle.
    Ok(text.replace("\n\u{feff}", "\n"))
}

pub(super) fn check_name(Located { line, value }: &Located<String>) -> Result<(), Mistake> {
    if config::is_internal(value) {
        return Err(line.mistake(format!("{value} is an internal topic")));
    }
    let parsed = value.parse::<TopicName>();
    parsed.map(drop).map_err(|error| line.mistake(error))
}

pub(super) fn count<T: TryFrom<u32>>(
    key: &str,
    Located { line, value }: &Located<String>,
) -> Result<Located<T>, Mistake> {
    let number = value.trim().replace('_', "").parse().ok();
    match number.filter(|&it| it > 0).map(T::try_from) {
        Some(Ok(number)) => Ok(line.with(number)),
        Some(Err(_)) => Err(line.mistake(format!("{value} {key} are too many"))),
        None => Err(line.mistake(format!("{key} must be a positive integer, not {value:?}"))),
    }
}

fn rate(kind: QuotaKind, Located { line, value }: &Located<String>) -> Result<f64, Mistake> {
    let key = kind.name();
    let plain = value.trim().replace('_', "");
    // In a number of bytes, a dot without a unit is more likely to separate thousands.
    let digits = if key.ends_with("byte_rate") && plain.parse::<u64>().is_err() {
        quantity::size(value).map(|it| it.to_string())
    } else {
        Some(plain)
    };
    let number = digits.and_then(|it| it.parse().ok());
    let number = number.ok_or_else(|| {
        let reason = config::unit_error(key, value);
        line.mistake(reason.unwrap_or_else(|| format!("{key} cannot be {value:?}")))
    })?;
    let checked = QuotaValue::new(kind, number).map_err(|error| line.mistake(error))?;
    Ok(checked.get())
}
