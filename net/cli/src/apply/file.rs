//! Reads the file of `riverrun apply`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use client::admin::{QuotaEntity, Quotas};
use config::kafka_text;
use controller::acl::{Acl, CLUSTER_NAME, Host, PatternType, Permission, ResourceType, WILDCARD};
use controller::quota::{QuotaKind, QuotaValue};
use types::{TopicName, quantity};

use super::fields::Fields;
use super::manifest::{Line, Located, Manifest, Mistake, RESOURCE_KEYS, Topic, UNMANAGED_CONFIGS};
use crate::acl;
use crate::failure::Failure;

const FILE_SIZE_MAX: u64 = 64 << 20;

/// The longest name or value, which is the limit of a string in Kafka's protocol.
const TEXT_LENGTH_MAX: usize = 32_767;

/// Reads a file, or standard input if the path is `-`.
pub(crate) fn read(path: &Path) -> Result<Manifest, Failure> {
    let mut bytes = Vec::new();
    let mut origin = path.display().to_string();
    let length = if origin == "-" {
        "standard input".clone_into(&mut origin);
        io::stdin().take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|it| it.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes))
    };
    let length = length.map_err(|error| format!("cannot read {origin}: {error}"))?;
    if length as u64 > FILE_SIZE_MAX {
        return Err(format!("{origin} is larger than {} MiB", FILE_SIZE_MAX >> 20).into());
    }
    let manifest = parse(&bytes).map_err(|mistake| format!("{origin}: {mistake}"))?;
    Ok(Manifest { origin, ..manifest })
}

pub(super) fn parse(bytes: &[u8]) -> Result<Manifest, Mistake> {
    let mut root = Fields::parse(&decode(bytes)?)?;
    let manifest = Manifest {
        topics: root.tables("topics")?.map(topics).transpose()?,
        acls: root.tables("acls")?.map(acls).transpose()?,
        quotas: root.tables("quotas")?.map(quotas).transpose()?,
        ..Manifest::default()
    };
    root.finish()?;
    // A failed export leaves an empty file, which every cluster would match.
    if manifest.topics.is_none() && manifest.acls.is_none() && manifest.quotas.is_none() {
        return Err(Line(1).mistake("the file has no [[topics]], [[acls]] or [[quotas]]"));
    }
    Ok(manifest)
}

/// Also accepts UTF-16, which Windows PowerShell writes when it redirects output.
fn decode(bytes: &[u8]) -> Result<String, Mistake> {
    const ADVICE: &str = "the encoding is not valid; save the file as UTF-8";
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes.as_chunks();
        let text = String::from_utf16(&units.iter().copied().map(unit).collect::<Vec<_>>());
        let text = text.ok().filter(|_| rest.is_empty());
        text.ok_or_else(|| Line(1).mistake(ADVICE))
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let lines = bytes[..error.valid_up_to()].split(|&it| it == b'\n');
            Line(lines.count()).mistake(ADVICE)
        }),
    }?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Joining files leaves byte-order marks in the middle.
    Ok(text.replace("\n\u{feff}", "\n"))
}

fn topics(entries: Vec<Fields>) -> Result<BTreeMap<String, Topic>, Mistake> {
    let mut topics = BTreeMap::new();
    let mut lines = BTreeMap::new();
    for mut fields in entries {
        let name = fields.text("name")?;
        let partitions = fields.text("partitions")?;
        let replicas = fields.text("replicas")?;
        let given = fields.nested("configs")?;
        fields.finish()?;
        let name = name.ok_or_else(|| fields.line.mistake("the topic needs a name"))?;
        let line = name.line;
        check_name(&name)?;
        // A broker takes a dot and an underscore for the same character.
        if let Some(Line(first)) = lines.insert(name.value.replace('.', "_"), line) {
            let name = name.value;
            return Err(line.mistake(format!("{name} collides with the topic on line {first}")));
        }
        let mut configs = BTreeMap::new();
        for (key, Located { line, value }) in given {
            if UNMANAGED_CONFIGS.contains(&key.as_str()) {
                return Err(line.mistake(format!("{key} belongs to mirrors or reassignments")));
            }
            if key.len().max(value.len()) > TEXT_LENGTH_MAX {
                return Err(line.mistake("the config is too long"));
            }
            let value = kafka_text(&key, value.trim());
            configs.insert(key, line.with(value));
        }
        let topic = Topic {
            line,
            partitions: partitions.map(|it| count("partitions", &it)).transpose()?,
            replicas: replicas.map(|it| count("replicas", &it)).transpose()?,
            configs,
        };
        topics.insert(name.value, topic);
    }
    Ok(topics)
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

fn acls(entries: Vec<Fields>) -> Result<BTreeMap<Acl, Line>, Mistake> {
    let mut acls = BTreeMap::new();
    for mut fields in entries {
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
                acls.insert(acl, line);
            }
        }
    }
    Ok(acls)
}

fn quotas(entries: Vec<Fields>) -> Result<BTreeMap<QuotaEntity, Located<Quotas>>, Mistake> {
    let mut all = BTreeMap::new();
    for mut fields in entries {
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
                quotas.insert(kind.name().to_owned(), rate(kind, &text)?);
            }
        }
        fields.finish()?;
        if entity.is_empty() || quotas.is_empty() {
            return Err(line.mistake("a quota needs a user, client_id or ip, and a limit"));
        }
        if let Some(first) = all.insert(entity, line.with(quotas)) {
            return Err(line.mistake(format!("line {} has the same entity", first.line.0)));
        }
    }
    Ok(all)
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
    let number = number.ok_or_else(|| line.mistake(format!("{key} cannot be {value:?}")))?;
    let checked = QuotaValue::new(kind, number).map_err(|error| line.mistake(error))?;
    Ok(checked.get())
}
