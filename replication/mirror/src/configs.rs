//! Compares and changes topic configs.
//!
//! A mirror gets the source's effective values. If it kept the target's defaults, a promotion could
//! shorten the retention and delete records.

use std::collections::{BTreeMap, BTreeSet};

use client::BrokerError;
use types::ErrorCode;
use types::mirror::SOURCE_KEY;
use wire::messages::describe_configs::{self, RESOURCE_TOPIC, SOURCE_TOPIC};
use wire::messages::incremental_alter_configs::{self as alter, OPERATION_SET};

use super::remote::{Name, Remote};
use super::report::Problem;

/// The most topics whose configs are in one response. Each takes about 10 KiB when decoded.
pub(super) const TOPICS_MAX: usize = 200;

/// The most values that are remembered as refused.
const REFUSED_MAX: usize = 1_000;

pub(super) const POLICY_KEY: &str = "cleanup.policy";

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

    /// Returns the settings that `copy` needs, and the topic's own configs that it does not know.
    pub(super) fn missing_from(&self, copy: &Self) -> (Vec<Setting>, Vec<String>) {
        let (mut changes, mut unknown) = (Vec::new(), Vec::new());
        for (key, (value, is_own)) in &self.0 {
            if LOCAL_PREFIXES.iter().any(|it| key.starts_with(it)) {
                continue;
            }
            match copy.0.get(key) {
                Some((copied, is_set)) if is_same(value, copied) && (*is_set || !is_own) => {}
                Some(_) => changes.push((key.clone(), value.clone())),
                None if *is_own => unknown.push(key.clone()),
                None => {}
            }
        }
        (changes, unknown)
    }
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

/// Sets configs in one request, and returns the topics that were refused.
pub(super) async fn set(
    remote: &Remote,
    topics: &[(Name, Vec<Setting>)],
    validate_only: bool,
) -> Result<Vec<(String, BrokerError)>, Problem> {
    let change = |(name, value): &Setting| alter::Change {
        name: name.clone(),
        config_operation: OPERATION_SET,
        value: Some(value.clone()),
    };
    let resource = |(name, settings): &(Name, Vec<Setting>)| alter::Resource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name.to_string(),
        configs: settings.iter().map(change).collect(),
    };
    let request = alter::Request {
        resources: topics.iter().map(resource).collect(),
        validate_only,
    };
    let results = remote.call_any(request).await?.responses.into_iter();
    let refusals = results.filter_map(|it| {
        let error = BrokerError::of(it.error_code, it.error_message)?;
        Some((it.resource_name, error))
    });
    Ok(refusals.collect())
}

/// The values that Kafka accepts and the target does not. A topic is copied without them.
#[derive(Debug, Default)]
pub(super) struct Refused(BTreeSet<Setting>);

impl Refused {
    pub(super) fn others(&self, settings: &[Setting]) -> Vec<Setting> {
        let others = settings.iter().filter(|it| !self.0.contains(it));
        others.cloned().collect()
    }

    /// Asks the target about each of a topic's settings, and changes nothing.
    pub(super) async fn learn(
        &mut self,
        target: &Remote,
        topic: &Name,
        settings: &[Setting],
    ) -> Result<(), Problem> {
        for setting in self.others(settings) {
            let alone = [(Name::clone(topic), vec![setting.clone()])];
            if let Some((_, error)) = set(target, &alone, true).await?.pop()
                && error.known() == Some(ErrorCode::InvalidConfig)
            {
                let (key, value) = &setting;
                let warning =
                    format!("{key}={value} is not copied, for {topic} or any other topic");
                target.io.warn(Problem::of(warning, &error));
                if self.0.len() == REFUSED_MAX {
                    self.0.pop_first();
                }
                self.0.insert(setting);
            }
        }
        Ok(())
    }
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
            ("segment.bytes", "7", false),
            ("cleanup.policy", "compact,delete", true),
            ("min.cleanable.dirty.ratio", "1.0E-4", true),
            ("min.insync.replicas", "2", true),
            ("message.format.version", "3.0", false),
            ("vendor.placement", "eu", true),
        ]);
        let copy = configs(&[
            ("retention.ms", "9223372036854775806", false),
            ("segment.ms", "5", false),
            ("segment.bytes", "7", false),
            ("cleanup.policy", "delete,compact", true),
            ("min.cleanable.dirty.ratio", "0.0001", true),
            ("min.insync.replicas", "1", false),
        ]);
        let (changes, unknown) = source.missing_from(&copy);
        let keys: Vec<_> = changes.iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["retention.ms", "segment.ms"]);
        assert_eq!(unknown, ["vendor.placement"]);
    }
}
