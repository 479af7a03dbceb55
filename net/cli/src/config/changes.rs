//! Builds, validates and prints config changes, for `riverrun config` and `riverrun topic`.

use client::admin::{ConfigChange, ConfigResource};
use client::blocking::{Admin, Cluster};
use config::kafka_text;
use serde_json::{Value, json};
use types::CollectMap;

use crate::args::Setting;
use crate::failure::Failure;
use crate::output::line;

/// Builds the changes that set the keys in `set` and reset those in `unset` to their defaults.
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

/// Formats the changes, one per line.
pub(crate) fn format_changes(subject: &str, changes: &[ConfigChange]) -> String {
    let format = |ConfigChange { name, value }: &ConfigChange| match value {
        Some(value) => line(&format!("{subject}: {name} = {value}")),
        None => line(&format!("{subject}: {name} was reset to its default")),
    };
    changes.iter().map(format).collect()
}

/// Returns the changes as a JSON object. A key that was reset is null.
pub(crate) fn to_json(changes: &[ConfigChange]) -> Value {
    let pair = |change: &'_ ConfigChange| (change.name.clone(), change.value.clone());
    json!(changes.iter().map(pair).collect_map())
}

/// Returns an error message for the first key to reset that the resource does not have. Fails if
/// DescribeConfigs fails.
pub(crate) fn unknown_key(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Option<Failure>, client::Error> {
    let unset: Vec<&ConfigChange> = changes.iter().filter(|it| it.value.is_none()).collect();
    // The cluster-wide resource lists only keys that are set, so use one broker's full list.
    let described = match resource {
        ConfigResource::Brokers => {
            let first = cluster.metadata().brokers.keys().next();
            first.map(|node| ConfigResource::Broker(*node))
        }
        one => Some(one.clone()),
    };
    let (false, Some(described)) = (unset.is_empty(), described) else {
        return Ok(None);
    };
    let known = Admin::new(cluster).configs(&described)?;
    let is_unknown = |change: &&&ConfigChange| !known.iter().any(|it| it.name == change.name);
    let found = unset.iter().find(is_unknown);
    Ok(found.map(|change| unknown(&described, &change.name)))
}

/// Builds the error for a key that the resource does not have.
pub(super) fn unknown(resource: &ConfigResource, key: &str) -> Failure {
    let option = match resource {
        ConfigResource::Topic(name) => format!("--topic {name}"),
        ConfigResource::Group(name) => format!("--group {name}"),
        ConfigResource::Broker(node) => format!("--broker {node}"),
        ConfigResource::Brokers => return format!("{key} is not set for all brokers").into(),
    };
    let name = resource.subject();
    format!("{name} has no configuration {key}; see: riverrun config get {option} --all").into()
}
