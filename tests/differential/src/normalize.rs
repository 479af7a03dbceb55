//! Removes the parts of a response in which two correct brokers may differ.
//!
//! The rules are listed in [`allowed::ALLOWED`]. In addition, broker-generated IDs (topic IDs and
//! the UUIDs in member IDs) are replaced by symbols named after their first appearance. This
//! preserves which IDs are equal to each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, Batches, DECOMPRESSED_SIZE_MAX, LENGTH_END};
use wire::api::ApiKey;

use crate::allowed::{self, Rule};
use crate::script::{RUN, UNKNOWN_ID};
use crate::tree::{Tree, replace_bytes};

/// Timestamps above this value come from a broker's clock. Scripts only use earlier ones.
const CLOCK_MIN_MS: i64 = 1_750_000_000_000;

/// The positions of the length and the checksum in a record batch.
const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;
const CRC_END: usize = 21;

/// The topic and broker configs that both brokers support.
const SHARED_CONFIGS: &[&str] = &[
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "log.index.interval.bytes",
    "log.message.timestamp.type",
    "log.retention.bytes",
    "log.segment.bytes",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.max.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "num.partitions",
    "preallocate",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

/// The features that both brokers support.
const SHARED_FEATURES: &[&str] = &["metadata.version"];

/// Normalizes the responses of one run.
#[derive(Debug)]
pub(crate) struct Normalizer {
    run: String,
    names: BTreeMap<String, String>,
    /// The current step, and the number of symbols that it has introduced.
    step: usize,
    named: usize,
}

impl Normalizer {
    pub(crate) fn new(run: &str) -> Self {
        Self {
            run: run.to_owned(),
            names: BTreeMap::new(),
            step: 0,
            named: 0,
        }
    }

    /// Normalizes a response. It must be called in step order, because it assigns symbols.
    pub(crate) fn normalize(&mut self, step: usize, key: ApiKey, response: &Tree) -> Tree {
        (self.step, self.named) = (step, 0);
        let unnamed = self.apply_rules(key, response, "");
        unnamed.map(&mut |leaf| self.named(leaf))
    }

    /// Applies the rules. Values that will become symbols still hold the broker's own value.
    fn apply_rules(&self, key: ApiKey, tree: &Tree, path: &str) -> Tree {
        let tree = match tree {
            Tree::Fields(fields) => {
                let fields = fields.iter().map(|(name, value)| {
                    let path = if path.is_empty() {
                        (*name).to_owned()
                    } else {
                        format!("{path}.{name}")
                    };
                    (*name, self.apply_rules(key, value, &path))
                });
                Tree::Fields(fields.collect())
            }
            Tree::List(elements) => Tree::List(
                elements
                    .iter()
                    .map(|element| self.apply_rules(key, element, path))
                    .collect(),
            ),
            Tree::Text(text) => Tree::Text(text.replace(&self.run, RUN)),
            Tree::Bytes(bytes) if allowed::rule(key, path) == Some(Rule::Decompressed) => {
                Tree::Bytes(replace_bytes(&decompressed(bytes), &self.run, RUN))
            }
            Tree::Bytes(bytes) => Tree::Bytes(replace_bytes(bytes, &self.run, RUN)),
            leaf => leaf.clone(),
        };
        match allowed::rule(key, path) {
            None | Some(Rule::Decompressed | Rule::Instead(..) | Rule::Lower | Rule::When(_)) => {
                tree
            }
            Some(Rule::Ignored) => Tree::Symbol("any".to_owned()),
            Some(Rule::Presence) => match tree {
                Tree::Text(_) => Tree::Symbol("text".to_owned()),
                Tree::Int(1..) => Tree::Symbol("number".to_owned()),
                other => other,
            },
            Some(Rule::Clock) => match tree {
                Tree::Int(time) if time > CLOCK_MIN_MS => Tree::Symbol("now".to_owned()),
                other => other,
            },
            Some(Rule::Named) => match tree {
                Tree::Int(-1) | Tree::Null => tree,
                Tree::Text(text) if text.is_empty() => Tree::Text(text),
                other => Tree::Symbol(format!("{} {other}", last_word(path))),
            },
            Some(Rule::AnyOrder) => self.sorted(tree, |_| true),
            Some(Rule::Ours) => self.sorted(tree, is_ours),
            Some(Rule::Shared) => self.sorted(tree, is_shared),
            Some(Rule::Without(names)) => without(tree, names),
        }
    }

    /// Filters and sorts a list. IDs that have no symbol yet do not affect the order.
    fn sorted(&self, list: Tree, keep: impl Fn(&Tree) -> bool) -> Tree {
        let Tree::List(mut elements) = list else {
            return list;
        };
        elements.retain(keep);
        elements.sort_by_cached_key(|element| element.map(&mut |leaf| self.known(leaf)));
        Tree::List(elements)
    }

    fn known(&self, leaf: &Tree) -> Tree {
        match leaf {
            Tree::Uuid(id) if is_generated(id) => self.known_name(&hex(id)),
            Tree::Symbol(value) => self.known_name(value),
            Tree::Text(text) => Tree::Text(replace_uuids(text, |uuid| {
                self.names.get(uuid).cloned().unwrap_or_default()
            })),
            other => other.clone(),
        }
    }

    fn known_name(&self, value: &str) -> Tree {
        Tree::Symbol(self.names.get(value).cloned().unwrap_or_default())
    }

    fn named(&mut self, leaf: &Tree) -> Tree {
        match leaf {
            Tree::Uuid(id) if is_generated(id) => Tree::Symbol(self.name("id", &hex(id))),
            Tree::Symbol(value) if value.contains(' ') => {
                let kind = value.split(' ').next().unwrap_or_default();
                Tree::Symbol(self.name(kind, value))
            }
            Tree::Text(text) => Tree::Text(replace_uuids(text, |uuid| {
                let name = self.name("uuid", uuid);
                format!("<{name}>")
            })),
            other => other.clone(),
        }
    }

    /// Returns the symbol for a value. Symbols are numbered per step, so that one difference does
    /// not cause others in later steps.
    fn name(&mut self, kind: &str, value: &str) -> String {
        if let Some(name) = self.names.get(value) {
            return name.clone();
        }
        self.named += 1;
        let name = format!("{kind} {} of step {}", self.named, self.step);
        self.names.insert(value.to_owned(), name.clone());
        name
    }
}

/// Decompresses record batches and strips their length and checksum. Bytes that are not valid
/// batches are left unchanged. Transactional batches contain generated IDs and times, so only their
/// offset, epoch and result are kept.
fn decompressed(bytes: &Bytes) -> Bytes {
    let mut plain = Vec::with_capacity(bytes.len());
    let mut batches = Batches::new(bytes);
    for batch in batches.by_ref().map_while(Result::ok) {
        let Ok(records) = record::decompress(&batch, DECOMPRESSED_SIZE_MAX) else {
            return bytes.clone();
        };
        let header = &batch.bytes()[..BATCH_HEADER_SIZE];
        if batch.header().attributes().is_transactional() {
            let (offset, epoch) = (
                batch.header().base_offset(),
                batch.header().producer_epoch(),
            );
            let result = record::read_marker(&batch).map(|marker| marker.result);
            plain.extend(format!("[{offset} {epoch:?} {result:?}]").into_bytes());
            continue;
        }
        plain.extend_from_slice(&header[..LENGTH_AT]);
        plain.extend_from_slice(&header[LENGTH_END..CRC_AT]);
        plain.extend_from_slice(&header[CRC_END..]);
        plain.extend_from_slice(&records);
    }
    plain.extend_from_slice(batches.remainder());
    plain.into()
}

fn last_word(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or_default()
}

/// Removes the list elements that have one of these names.
fn without(list: Tree, names: &[&str]) -> Tree {
    let Tree::List(mut elements) = list else {
        return list;
    };
    let is_named = |element: &Tree| matches!(element.at("name").or_else(|| element.at("topic")), Some(Tree::Text(name)) if names.contains(&name.as_str()));
    elements.retain(|element| !is_named(element));
    Tree::List(elements)
}

/// Returns whether a direct field of `element` contains the run's name. An element with an error
/// also counts, because it is only present if it was requested.
fn is_ours(element: &Tree) -> bool {
    if element.int_at("error_code").is_some_and(|error| error != 0) {
        return true;
    }
    let Tree::Fields(fields) = element else {
        return true;
    };
    fields
        .iter()
        .any(|(_, value)| matches!(value, Tree::Text(text) if text.contains(RUN)))
}

/// Returns whether an element is a config, feature or API that riverrun also supports.
fn is_shared(element: &Tree) -> bool {
    match (element.at("name"), element.int_at("api_key")) {
        (Some(Tree::Text(name)), _) => [SHARED_CONFIGS, SHARED_FEATURES]
            .iter()
            .any(|shared| shared.contains(&name.as_str())),
        (_, Some(key)) => i16::try_from(key).is_ok_and(|key| ApiKey::from_wire(key).is_some()),
        _ => true,
    }
}

/// Returns whether an ID was generated by a broker, meaning that it is neither zero nor made up by
/// the script.
fn is_generated(id: &[u8; 16]) -> bool {
    *id != [0; 16] && id.get(2..) != UNKNOWN_ID.get(2..)
}

fn hex(id: &[u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(*id))
}

/// Replaces every UUID in the dashed text format.
fn replace_uuids(text: &str, mut change: impl FnMut(&str) -> String) -> String {
    const LENGTH: usize = 36;
    let mut out = String::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        let uuid = rest.get(..LENGTH).filter(|candidate| is_uuid(candidate));
        let length = if let Some(uuid) = uuid {
            out.push_str(&change(uuid));
            LENGTH
        } else {
            out.push(character);
            character.len_utf8()
        };
        rest = rest.get(length..).unwrap_or_default();
    }
    out
}

fn is_uuid(text: &str) -> bool {
    text.bytes().enumerate().all(|(index, byte)| match index {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::body;

    fn joined(leader: &str, members: &[&str]) -> Tree {
        let members: Vec<Tree> = members.iter().map(|id| body! { member_id: *id }).collect();
        body! { throttle_time_ms: 3, leader: leader, members: members }
    }

    const A: &str = "c-11111111-2222-3333-4444-555555555555";
    const B: &str = "d-66666666-7777-8888-9999-aaaaaaaaaaaa";

    #[test]
    fn ids_are_named_by_first_appearance() {
        let (mut left, mut right) = (Normalizer::new("r00000"), Normalizer::new("r11111"));
        let one = left.normalize(0, ApiKey::JoinGroup, &joined(A, &[A, B]));
        let x = "c-99999999-2222-3333-4444-555555555555";
        let other = right.normalize(0, ApiKey::JoinGroup, &joined(x, &[B, x]));
        assert_eq!(one, other);
        // A different leader is a real difference.
        let third = Normalizer::new("r2").normalize(0, ApiKey::JoinGroup, &joined(B, &[A, B]));
        assert_ne!(one, third);
    }

    #[test]
    fn the_run_name_is_replaced_by_the_placeholder() {
        let response = |run: &str| body! { groups: vec![body! { group_id: format!("{run}-g") }, body! { group_id: "other" }] };
        let left = Normalizer::new("r00000").normalize(0, ApiKey::ListGroups, &response("r00000"));
        let right = Normalizer::new("rfffff").normalize(0, ApiKey::ListGroups, &response("rfffff"));
        assert_eq!(left, right);
        assert_eq!(
            left,
            body! { groups: vec![body! { group_id: format!("{RUN}-g") }] }
        );
    }

    #[test]
    fn only_the_presence_of_documentation_is_compared() {
        let normalize = |message: Option<&str>| {
            Normalizer::new("r00000").normalize(
                0,
                ApiKey::CreateAcls,
                &body! { documentation: message },
            )
        };
        assert_eq!(normalize(Some("one")), normalize(Some("two")));
        assert_ne!(normalize(Some("one")), normalize(None));
    }
}
