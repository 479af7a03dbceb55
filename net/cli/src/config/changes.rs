//! Changes of configurations: from what was typed to what is said when they are made.

use std::collections::BTreeMap;

use broker::config::kafka_text;
use client::admin::{ConfigChange, ConfigResource};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};

use crate::args::Setting;
use crate::failure::Failure;

/// Makes changes of keys to set and of keys to put back to their defaults.
pub(crate) fn changes(set: &[Setting], unset: &[String]) -> Vec<ConfigChange> {
    let set = set.iter().map(|Setting { key, value }| ConfigChange {
        name: key.clone(),
        value: Some(kafka_text(key, value)),
    });
    let unset = unset.iter().map(|key| ConfigChange {
        name: key.clone(),
        value: None,
    });
    set.chain(unset).collect()
}

/// Says what was changed, a line each.
pub(crate) fn told(subject: &str, changes: &[ConfigChange]) -> String {
    let line = |ConfigChange { name, value }: &ConfigChange| match value {
        Some(value) => format!("{subject}: {name} = {value}\n"),
        None => format!("{subject}: {name} is the default\n"),
    };
    changes.iter().map(line).collect()
}

/// Says what was changed: the value of each key, null for the default.
pub(crate) fn document(changes: &[ConfigChange]) -> Value {
    let pair = |change: &'_ ConfigChange| (change.name.clone(), change.value.clone());
    json!(changes.iter().map(pair).collect::<BTreeMap<_, _>>())
}

/// Finds a key among those to put back that the resource does not have, and says so.
///
/// *Errors*: the configurations are not told.
pub(crate) fn unknown_key(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Option<Failure>, client::Error> {
    let unset: Vec<&ConfigChange> = changes.iter().filter(|it| it.value.is_none()).collect();
    // Of all brokers only what is set is told, of one of them everything.
    let told = match resource {
        ConfigResource::Brokers => {
            let first = cluster.metadata().brokers.keys().next();
            first.map(|node| ConfigResource::Broker(*node))
        }
        one => Some(one.clone()),
    };
    let (false, Some(told)) = (unset.is_empty(), told) else {
        return Ok(None);
    };
    let known = Admin::new(cluster).configs(&told)?;
    let is_unknown = |change: &&&ConfigChange| !known.iter().any(|it| it.name == change.name);
    let found = unset.iter().find(is_unknown);
    Ok(found.map(|change| unknown(&told, &change.name)))
}

/// Says that a resource has no such key.
pub(super) fn unknown(resource: &ConfigResource, key: &str) -> Failure {
    let option = match resource {
        ConfigResource::Topic(name) => format!("--topic {name}"),
        ConfigResource::Broker(node) => format!("--broker {node}"),
        ConfigResource::Brokers => return format!("{key} is not set for all brokers").into(),
    };
    let name = name(resource);
    format!("{name} has no configuration {key}; see: riverrun config get {option} --all").into()
}

/// Says what has the configurations.
pub(super) fn name(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => name.clone(),
        ConfigResource::Broker(node) => format!("broker {node}"),
        ConfigResource::Brokers => "all brokers".to_owned(),
    }
}
