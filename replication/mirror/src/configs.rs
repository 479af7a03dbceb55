//! Compares and changes topic configs.
//!
//! A mirror gets the source's effective values. If it kept the target's defaults, a promotion could
//! shorten the retention and delete records. For the same reason, they are set all at once, and
//! until then a mirror has an empty `cleanup.policy`, which deletes nothing.

use std::collections::BTreeMap;

use client::BrokerError;
use types::ErrorCode;
use types::limits::BATCH_SIZE_MAX;
use types::mirror::{SOURCE_KEY, Source};
use wire::messages::describe_configs::{self, RESOURCE_GROUP, RESOURCE_TOPIC, SOURCE_TOPIC};
use wire::messages::incremental_alter_configs::{self as alter, OPERATION_SET};

use super::remote::{Name, Remote};
use super::report::Problem;

/// The most topics whose configs are in one response. Each takes about 10 KiB when decoded.
pub(super) const TOPICS_MAX: usize = 200;

pub(super) const POLICY_KEY: &str = "cleanup.policy";

/// The configs that decide which records compaction removes.
pub(super) const COMPACTION_KEYS: [&str; 3] =
    [POLICY_KEY, "min.compaction.lag.ms", "delete.retention.ms"];

/// The configs for which some Kafka release accepts more than riverrun, with riverrun's lowest and
/// highest value. The nearest value deletes no record that the source keeps.
const RANGES: [(&str, i64, i64); 3] = [
    ("max.message.bytes", 0, BATCH_SIZE_MAX.0.cast_signed()),
    ("segment.bytes", 1 << 20, i64::MAX),
    ("segment.index.bytes", 4, i64::MAX),
];

/// The prefixes of the configs that belong to a cluster's own replication, durability and tiering.
const LOCAL_PREFIXES: [&str; 9] = [
    SOURCE_KEY,
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "leader.replication.throttled.",
    "follower.replication.throttled.",
    "durability",
    "flush.",
    "remote.",
    "local.retention.",
];

/// A config's name and value.
pub(super) type Setting = (String, String);

/// The effective value of each config of a topic, and whether the topic itself sets it.
#[derive(Debug, Default)]
pub(super) struct Configs(BTreeMap<String, (String, bool)>);

impl Configs {
    pub(super) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", |(value, _)| value)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the settings that `copy` needs, and a warning for each that it cannot have.
    pub(super) fn missing_from(&self, copy: &Self) -> (Vec<Setting>, Vec<String>) {
        let (mut changes, mut warnings) = (Vec::new(), Vec::new());
        for (key, (value, is_own)) in &self.0 {
            if LOCAL_PREFIXES.iter().any(|it| key.starts_with(it)) {
                continue;
            }
            let nearest = clamped(key, value);
            if let Some(nearest) = &nearest {
                warnings.push(format!(
                    "{key} is {nearest} on the target, instead of {value}"
                ));
            }
            let value = nearest.as_ref().unwrap_or(value);
            match copy.0.get(key) {
                Some((copied, is_set)) if is_same(value, copied) && (*is_set || !is_own) => {}
                Some(_) => changes.push((key.clone(), value.clone())),
                None if *is_own => warnings.push(format!("the target does not know {key}")),
                None => {}
            }
        }
        (changes, warnings)
    }
}

/// Returns the nearest value that riverrun accepts, if that is another one.
fn clamped(key: &str, value: &str) -> Option<String> {
    let &(_, min, max) = RANGES.iter().find(|it| it.0 == key)?;
    let value: i64 = value.parse().ok()?;
    let nearest = value.clamp(min, max);
    (nearest != value).then(|| nearest.to_string())
}

/// Compares values that two brokers may spell differently.
fn is_same(one: &str, other: &str) -> bool {
    let fraction = |text: &str| text.parse::<f64>().ok().filter(|it| it.abs() <= 1.0);
    let includes = |all: &str, some: &str| {
        let mut items = some.split(',');
        items.all(|item| all.split(',').any(|it| it.trim() == item.trim()))
    };
    match (fraction(one), fraction(other)) {
        (Some(one), Some(other)) => one.to_bits() == other.to_bits(),
        _ => includes(one, other) && includes(other, one),
    }
}

pub(super) fn request<'a>(names: impl Iterator<Item = &'a Name>) -> describe_configs::Request {
    let resource = |name: &Name| describe_configs::Resource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name.to_string(),
        configuration_keys: None,
    };
    describe_configs::Request {
        resources: names.map(resource).collect(),
        ..Default::default()
    }
}

/// The configs of several topics.
#[derive(Debug, Default)]
pub(super) struct Described(BTreeMap<String, Result<Configs, BrokerError>>);

impl Described {
    pub(super) fn of(response: describe_configs::Response) -> Self {
        let mut topics = BTreeMap::new();
        for result in response.results {
            let mut configs = Configs::default();
            for config in result.configs {
                if let Some(value) = config.value {
                    let is_own = config.config_source == SOURCE_TOPIC;
                    configs.0.insert(config.name, (value, is_own));
                }
            }
            let checked = BrokerError::check(result.error_code, result.error_message);
            topics.insert(result.resource_name, checked.map(|()| configs));
        }
        Self(topics)
    }

    /// Returns the ID of the cluster that a topic mirrors.
    pub(super) fn source_cluster(&self, name: &str) -> Option<String> {
        let configs = self.0.get(name)?.as_ref().ok()?;
        let source: Source = configs.get(SOURCE_KEY).parse().ok()?;
        Some(source.cluster_id)
    }

    pub(super) fn take(&mut self, name: &str) -> Result<Configs, BrokerError> {
        let missing = || Err(ErrorCode::UnknownTopicOrPartition.into());
        self.0.remove(name).unwrap_or_else(missing)
    }
}

pub(super) async fn describe<'a>(
    remote: &Remote,
    names: impl Iterator<Item = &'a Name>,
) -> Result<Described, Problem> {
    let request = request(names);
    if request.resources.is_empty() {
        return Ok(Described::default());
    }
    remote.call_any(request).await.map(Described::of)
}

pub(super) async fn of_group(
    remote: &Remote,
    group: &str,
) -> Result<Result<Configs, BrokerError>, Problem> {
    let request = describe_configs::Request {
        resources: vec![describe_configs::Resource {
            resource_type: RESOURCE_GROUP,
            resource_name: group.to_owned(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    Ok(Described::of(remote.call_any(request).await?).take(group))
}

pub(super) fn keys_request(kind: i8, names: &[Name], keys: &[&str]) -> describe_configs::Request {
    let mut request = request(names.iter());
    for resource in &mut request.resources {
        resource.resource_type = kind;
        resource.configuration_keys = Some(keys.iter().map(|&it| it.to_owned()).collect());
    }
    request
}

pub(super) async fn describe_keys(
    remote: &Remote,
    kind: i8,
    names: &[Name],
    keys: &[&str],
) -> Result<Described, Problem> {
    let request = keys_request(kind, names, keys);
    remote.call_any(request).await.map(Described::of)
}

/// Sets configs in one request, and returns the topics that were refused.
pub(super) async fn set(
    remote: &Remote,
    topics: &[(Name, Vec<Setting>)],
    validate_only: bool,
) -> Result<Vec<(String, BrokerError)>, Problem> {
    set_all(remote, RESOURCE_TOPIC, topics, validate_only).await
}

/// Like [`set`], for resources of any kind.
pub(super) async fn set_all(
    remote: &Remote,
    kind: i8,
    topics: &[(Name, Vec<Setting>)],
    validate_only: bool,
) -> Result<Vec<(String, BrokerError)>, Problem> {
    let change = |(name, value): &Setting| alter::Change {
        name: name.clone(),
        config_operation: OPERATION_SET,
        value: Some(value.clone()),
    };
    let resource = |(name, settings): &(Name, Vec<Setting>)| alter::Resource {
        resource_type: kind,
        resource_name: name.to_string(),
        configs: settings.iter().map(change).collect(),
    };
    let request = alter::Request {
        resources: topics.iter().map(resource).collect(),
        validate_only,
    };
    let mut errors = BTreeMap::new();
    for it in remote.call_any(request).await?.responses {
        errors.insert(
            it.resource_name,
            BrokerError::of(it.error_code, it.error_message),
        );
    }
    let refusals = topics.iter().filter_map(|(name, _)| {
        let omitted = || Some(BrokerError::from(ErrorCode::UnknownServerError));
        Some((
            name.to_string(),
            errors.remove(&**name).unwrap_or_else(omitted)?,
        ))
    });
    Ok(refusals.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(entries: &[(&str, &str, bool)]) -> Configs {
        let mut configs = Configs::default();
        for &(key, value, is_own) in entries {
            configs.0.insert(key.into(), (value.into(), is_own));
        }
        configs
    }

    #[test]
    fn effective_values_are_copied_except_local_and_unknown_ones() {
        let source = configs(&[
            ("retention.ms", "9223372036854775807", false),
            ("segment.ms", "5", true),
            ("segment.bytes", "7000000", false),
            ("cleanup.policy", "compact,delete", true),
            ("min.cleanable.dirty.ratio", "1.0E-4", true),
            ("min.insync.replicas", "2", true),
            ("message.format.version", "3.0", false),
            ("vendor.placement", "eu", true),
        ]);
        let copy = configs(&[
            ("retention.ms", "9223372036854775806", false),
            ("segment.ms", "5", false),
            ("segment.bytes", "7000000", false),
            ("cleanup.policy", "delete,compact", true),
            ("min.cleanable.dirty.ratio", "0.0001", true),
            ("min.insync.replicas", "1", false),
        ]);
        let (changes, warnings) = source.missing_from(&copy);
        let keys: Vec<_> = changes.iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["retention.ms", "segment.ms"]);
        assert_eq!(warnings, ["the target does not know vendor.placement"]);
    }

    #[test]
    fn a_size_that_riverrun_refuses_becomes_the_nearest_one() {
        for (key, value, nearest) in [
            ("max.message.bytes", "209715200", "104857600"),
            ("segment.bytes", "14", "1048576"),
        ] {
            let source = configs(&[(key, value, true)]);
            let (changes, warnings) = source.missing_from(&configs(&[(key, "2000000", false)]));
            assert_eq!(changes, [(key.to_owned(), nearest.to_owned())]);
            assert_eq!(warnings.len(), 1);
            assert!(
                source
                    .missing_from(&configs(&[(key, nearest, true)]))
                    .0
                    .is_empty()
            );
        }
    }
}
