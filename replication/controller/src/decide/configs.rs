//! Alters topic, broker and group configs. Names and values are validated by the schema.
//!
//! The changes to one resource are atomic, and those that have no effect are not written. Deletion
//! is allowed, so that a config unknown to this release can be removed. `mirrors.rs` and `tiers.rs`
//! have the exceptions.

use types::limits::CONFIG_VALUE_LENGTH_MAX;
use types::properties::split_list;
use types::{NodeId, TopicId};

use crate::apply::change;
use crate::decide::changes::Changes;
use crate::decide::draft::{Context, Draft, duplicates};
use crate::decide::{mirrors, tiers};
use crate::error::DecideError;
use crate::image::defaults::OPERATORS_MIN_ISR;
use crate::image::{
    Configs, Image, LEVEL_TRANSACTIONS, MIN_INSYNC_REPLICAS, Restore, STORED, UNSET,
};
use crate::record::{ConfigScope, ConfigsChanged, GroupConfigsChanged, Record};
use crate::request::{
    ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Decision, Mode, Reply,
};
use crate::schema::{ConfigRefusal, ResourceKind};

/// The maximum number of groups with configs.
const CONFIGURED_GROUPS_MAX: usize = 10_000;

/// The maximum length of the ID of a group with configs, in bytes.
const GROUP_ID_LENGTH_MAX: usize = 1_024;

/// The stored keys whose built-in default is a rule, which no value expresses.
const RULE_KEYS: [&str; 2] = [MIN_INSYNC_REPLICAS, "offsets.retention.minutes"];

/// A config name and its new value. `None` restores the default.
type Change = (String, Option<String>);

/// Validates the configs of a new resource and returns them normalized and sorted by name.
pub(crate) fn for_creation(
    context: &Context<'_>,
    kind: ResourceKind,
    configs: &[(String, String)],
) -> Result<Configs, DecideError> {
    check_unique(configs.iter().map(|(name, _)| name))?;
    let kept = configs.iter().map(|(name, value)| {
        let value = check_value(context, kind, name, value)?;
        Ok((name.clone(), value))
    });
    let kept = kept.collect::<Result<Configs, DecideError>>()?;
    check_together(context, kind, &kept)?;
    Ok(kept)
}

pub(crate) fn alter(context: &Context<'_>, resources: &[ConfigAlteration], mode: Mode) -> Decision {
    let repeated = duplicates(resources.iter().map(|item| &item.resource));
    let mut draft = Draft::new(context);
    let mut results = Vec::with_capacity(resources.len());
    for item in resources {
        let result = if repeated.contains(&item.resource) {
            let name = match &item.resource {
                ConfigResource::Topic(name) => name.to_string(),
                ConfigResource::Broker(node) => format!("broker {node}"),
                ConfigResource::AllBrokers => "all brokers".to_owned(),
                ConfigResource::Group(group) => format!("group {group}"),
            };
            Err(DecideError::DuplicateItem { name })
        } else {
            alter_one(context, &mut draft, item)
        };
        results.push(result);
    }
    draft.finish(mode, Reply::AlterConfigs(results))
}

/// Returns the record's scope if the record changes `min.insync.replicas`.
fn min_isr_scope(record: &ConfigsChanged) -> Option<ConfigScope> {
    let mut names = record.changes.iter().map(|(name, _)| name);
    names
        .any(|name| name == MIN_INSYNC_REPLICAS)
        .then_some(record.scope)
}

/// Reconciles partitions after a change of `min.insync.replicas`. The ISR may already satisfy a
/// lower minimum, in which case eligible replicas can miss records committed from now on.
pub(super) fn reconcile(draft: &mut Draft<'_>, scope: ConfigScope) {
    let image = draft.image();
    let changes = match scope {
        ConfigScope::Topic(id) => Changes::of_topics(image, image.topic(id).into_iter()),
        ConfigScope::AllBrokers => Changes::of_topics(image, image.topics()),
        ConfigScope::Broker(_) => return,
    };
    let records = changes.into_records();
    draft.push_independent(records);
}

/// Validates the changes to one resource and adds their records. The resources of a request are
/// distinct, so each is checked against the unmodified image.
fn alter_one(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    item: &ConfigAlteration,
) -> Result<(), DecideError> {
    let resource = resolve(context.image, &item.resource);
    if resource.is_err() && matches!(item.resource, ConfigResource::Topic(_)) {
        // Like Kafka, report an invalid config in preference to an unknown topic.
        let placeholder = Resource {
            kind: ResourceKind::Topic,
            owner: Owner::Scope(ConfigScope::Topic(TopicId::ZERO)),
            configs: &NO_CONFIGS,
        };
        planned(context, &placeholder, &item.change)?;
    }
    let resource = resource?;
    let mut changes = planned(context, &resource, &item.change)?;
    // Clients do not see the stored defaults, and cannot change them by name.
    changes.retain(|(name, _)| !name.starts_with(STORED));
    if item.resource == ConfigResource::AllBrokers {
        note_min_isr(context.image, &mut changes);
        restore_defaults(context.image, &item.change, &mut changes);
    }
    if resource.kind == ResourceKind::Topic {
        mirrors::check_changes(resource.configs, &item.change, &mut changes)?;
    }
    changes.retain(|(name, value)| resource.configs.get(name) != value.as_ref());
    changes.retain(|(name, _)| name != Restore::KEY);
    if changes.is_empty() {
        return Ok(());
    }
    match (resource.owner, &item.resource) {
        (Owner::Scope(scope @ ConfigScope::Topic(id)), ConfigResource::Topic(name)) => {
            let mut configs = resource.configs.clone();
            change(&mut configs, &changes);
            let tiering = tiers::check_configs(context, name, &configs)?;
            push_changes(context, draft, scope, changes)?;
            tiers::push_change(draft, id, tiering);
            Ok(())
        }
        (Owner::Scope(scope), _) => push_changes(context, draft, scope, changes),
        (Owner::Group(group), _) => push_group_changes(draft, group, changes),
    }
}

fn push_changes(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    scope: ConfigScope,
    changes: Vec<Change>,
) -> Result<(), DecideError> {
    for (name, _) in changes.iter().filter(|(_, value)| value.is_some()) {
        let checked = context.schema.check_scope(scope, name);
        checked.map_err(|refusal| refused(name, refusal))?;
    }
    push_configs(draft, scope, changes);
    Ok(())
}

/// Adds the record of valid changes, if there are any, and those that follow from it.
pub(super) fn push_configs(draft: &mut Draft<'_>, scope: ConfigScope, mut changes: Vec<Change>) {
    if changes.is_empty() {
        return;
    }
    changes.sort();
    let record = ConfigsChanged { scope, changes };
    let scope = min_isr_scope(&record);
    draft.push(Record::ConfigsChanged(record));
    if let Some(scope) = scope {
        reconcile(draft, scope);
    }
}

fn push_group_changes(
    draft: &mut Draft<'_>,
    group: &str,
    mut changes: Vec<Change>,
) -> Result<(), DecideError> {
    let image = draft.image();
    let (have, want) = (image.level(), LEVEL_TRANSACTIONS);
    if have < want {
        return Err(DecideError::LevelTooLow { have, want });
    }
    let max = CONFIGURED_GROUPS_MAX;
    if image.group_configs(group).is_none() && image.group_configs.len() >= max {
        return Err(DecideError::TooManyConfiguredGroups { max });
    }
    changes.sort();
    let group = group.to_owned();
    draft.push(Record::GroupConfigsChanged(GroupConfigsChanged {
        group,
        changes,
    }));
    Ok(())
}

/// Records that the cluster-wide `min.insync.replicas` is an operator's, or no longer is.
fn note_min_isr(image: &Image, changes: &mut Vec<Change>) {
    let change = changes.iter().find(|it| it.0 == MIN_INSYNC_REPLICAS);
    let change = change.filter(|_| image.stored_default(MIN_INSYNC_REPLICAS).is_some());
    let note = change.map(|it| (format!("{STORED}{OPERATORS_MIN_ISR}"), it.1.clone()));
    changes.extend(note);
}

/// Replaces a deletion of the cluster-wide `min.insync.replicas` with the value from the
/// configuration files. Leaders read only the metadata, so the same record must commit the default.
///
/// No file can ask for the default of a key in [`RULE_KEYS`]. Deleting such a key by name therefore
/// also resets its stored value, if no file has the key.
fn restore_defaults(image: &Image, requested: &ConfigChanges, changes: &mut Vec<Change>) {
    let mut resets = Vec::new();
    for (name, value) in changes.iter_mut().filter(|it| it.1.is_none()) {
        let Some(stored) = image.stored_default(name).filter(|&it| it != UNSET) else {
            continue;
        };
        let mut reported = image.all_reports();
        if RULE_KEYS.contains(&name.as_str())
            && matches!(requested, ConfigChanges::Edit(_))
            && reported.all(|(key, given)| key != name.as_str() || given == UNSET)
        {
            resets.push((format!("{STORED}{name}"), Some(UNSET.to_owned())));
        } else if name == MIN_INSYNC_REPLICAS {
            *value = Some(stored.to_owned());
        }
    }
    changes.extend(resets);
}

fn planned(
    context: &Context<'_>,
    resource: &Resource<'_>,
    change: &ConfigChanges,
) -> Result<Vec<Change>, DecideError> {
    match change {
        ConfigChanges::Replace(configs) => replace(context, resource, configs),
        ConfigChanges::Edit(operations) => edit(context, resource, operations),
    }
}

static NO_CONFIGS: Configs = Configs::new();

/// An existing resource and its current configs.
struct Resource<'a> {
    kind: ResourceKind,
    owner: Owner<'a>,
    configs: &'a Configs,
}

/// Where the image keeps a resource's configs.
#[derive(Clone, Copy)]
enum Owner<'a> {
    Scope(ConfigScope),
    Group(&'a str),
}

fn resolve<'a>(image: &'a Image, wanted: &'a ConfigResource) -> Result<Resource<'a>, DecideError> {
    match wanted {
        ConfigResource::Topic(name) => {
            let Some(topic) = image.topic_named(name.as_str()) else {
                let name = name.clone();
                return Err(DecideError::UnknownTopicName { name });
            };
            Ok(Resource {
                kind: ResourceKind::Topic,
                owner: Owner::Scope(ConfigScope::Topic(topic.id)),
                configs: &topic.configs,
            })
        }
        &ConfigResource::Broker(node) => {
            check_broker(image, node)?;
            Ok(Resource {
                kind: ResourceKind::Broker,
                owner: Owner::Scope(ConfigScope::Broker(node)),
                configs: image.broker_configs(node).unwrap_or(&NO_CONFIGS),
            })
        }
        ConfigResource::AllBrokers => Ok(Resource {
            kind: ResourceKind::Broker,
            owner: Owner::Scope(ConfigScope::AllBrokers),
            configs: image.all_brokers_configs(),
        }),
        ConfigResource::Group(group) if (1..=GROUP_ID_LENGTH_MAX).contains(&group.len()) => {
            Ok(Resource {
                kind: ResourceKind::Group,
                owner: Owner::Group(group),
                configs: image.group_configs(group).unwrap_or(&NO_CONFIGS),
            })
        }
        ConfigResource::Group(_) => Err(DecideError::GroupIdLength {
            max: GROUP_ID_LENGTH_MAX,
        }),
    }
}

pub(crate) fn check_broker(image: &Image, node: NodeId) -> Result<(), DecideError> {
    let known = image.broker(node).map(|_| ());
    known.ok_or(DecideError::UnknownBroker { node })
}

fn replace(
    context: &Context<'_>,
    resource: &Resource<'_>,
    configs: &[(String, String)],
) -> Result<Vec<Change>, DecideError> {
    let set = for_creation(context, resource.kind, configs)?;
    let removed = resource.configs.keys();
    let removed = removed.filter(|&name| !set.contains_key(name));
    let mut changes: Vec<Change> = removed.map(|name| (name.clone(), None)).collect();
    changes.extend(set.into_iter().map(|(name, value)| (name, Some(value))));
    Ok(changes)
}

fn edit(
    context: &Context<'_>,
    resource: &Resource<'_>,
    operations: &[(String, ConfigOperation)],
) -> Result<Vec<Change>, DecideError> {
    check_unique(operations.iter().map(|(name, _)| name))?;
    let mut changes = Vec::with_capacity(operations.len());
    for (name, operation) in operations {
        let value = match operation {
            ConfigOperation::Set(value) => Some(value.clone()),
            ConfigOperation::Delete => None,
            ConfigOperation::Append(items) => {
                let mut list = current_list(context, resource, name)?;
                check_length(name, items)?;
                // As in Kafka, an empty item is appended too, which makes the list invalid.
                for item in split_list(items).chain(items.trim().is_empty().then_some("")) {
                    if !list.contains(&item) {
                        list.push(item);
                    }
                }
                Some(list.join(","))
            }
            ConfigOperation::Subtract(items) => {
                let mut list = current_list(context, resource, name)?;
                check_length(name, items)?;
                let removed: Vec<_> = split_list(items).collect();
                list.retain(|item| !removed.contains(item));
                Some(list.join(","))
            }
        };
        changes.push((name.clone(), value));
    }
    // Like Kafka, validate values only after computing all of them, so that `NotAList` is reported
    // first.
    let mut merged = resource.configs.clone();
    for (name, value) in &mut changes {
        match value {
            Some(value) => {
                *value = check_value(context, resource.kind, name, value)?;
                merged.insert(name.clone(), value.clone());
            }
            None => drop(merged.remove(name)),
        }
    }
    check_together(context, resource.kind, &merged)?;
    Ok(changes)
}

/// Returns the items of a list config, using its default if it is not set.
fn current_list<'a>(
    context: &Context<'a>,
    resource: &Resource<'a>,
    name: &str,
) -> Result<Vec<&'a str>, DecideError> {
    let schema = context.schema;
    let Some(default) = schema.list_default(context.image, resource.kind, name) else {
        let name = name.to_owned();
        return Err(DecideError::NotAList { name });
    };
    let value = resource.configs.get(name).map_or(default, String::as_str);
    Ok(split_list(value).collect())
}

fn check_unique<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), DecideError> {
    match duplicates(names).pop_first() {
        None => Ok(()),
        Some(name) => Err(DecideError::DuplicateConfig { name: name.clone() }),
    }
}

fn check_value(
    context: &Context<'_>,
    kind: ResourceKind,
    name: &str,
    value: &str,
) -> Result<String, DecideError> {
    check_length(name, value)?;
    let checked = context.schema.check(kind, name, value);
    checked.map_err(|refusal| refused(name, refusal))
}

fn check_together(
    context: &Context<'_>,
    kind: ResourceKind,
    configs: &Configs,
) -> Result<(), DecideError> {
    let checked = context.schema.check_together(context.image, kind, configs);
    checked.map_err(|(name, refusal)| refused(name, refusal))
}

/// Limits the length of a value. This must precede list operations, which take quadratic time.
fn check_length(name: &str, value: &str) -> Result<(), DecideError> {
    let (length, max) = (value.len(), CONFIG_VALUE_LENGTH_MAX);
    if length > max {
        return Err(refused(name, ConfigRefusal::TooLong { length, max }));
    }
    Ok(())
}

fn refused(name: &str, refusal: ConfigRefusal) -> DecideError {
    let name = name.to_owned();
    DecideError::ConfigRefused { name, refusal }
}
