//! Warnings about settings that are accepted and shown, but do not do what they say. A setting with
//! its default value asks for nothing, so it gets no warning.

use std::time::Duration;

use controller::image::REMOTE_STORAGE_ENABLE;
use storage::Window;
use types::mirror::SOURCE_KEY;

use super::key::Key;
use super::node::{self, NodeConfig};
use super::topic::{OFFSETS_TOPIC, is_internal};
use super::{advice, broker_keys, group_keys, topic_keys, unused_keys};

const ALWAYS_COMPACTED: &str = "an internal topic is always compacted, and has no retention";
const ONLY_LONGER: &str =
    "it can only lengthen the 50 ms of durability=os; use durability=group to wait for a sync";

/// Returns a warning about one config that is set on a topic. `effective` looks up the value that
/// DescribeConfigs reports for any config of that topic.
pub fn topic_config_warning(
    topic: &str,
    name: &str,
    effective: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let key = &topic_keys::find(name)?.key;
    let value = effective(name)?;
    let has = |name: &str, word: &str| effective(name).is_some_and(|it| it.contains(word));
    let is_internal = is_internal(topic);
    let why = match name {
        "cleanup.policy" if is_internal && value != "compact" => ALWAYS_COMPACTED,
        "retention.ms" | "retention.bytes" if value.starts_with('-') => return None,
        "retention.ms" | "retention.bytes" if is_internal => ALWAYS_COMPACTED,
        _ if is_default(key, &value) => return None,
        "retention.ms" | "retention.bytes" if has(SOURCE_KEY, "/") => {
            "a mirror follows the retention of its source until it is promoted"
        }
        "retention.ms" | "retention.bytes" if !has("cleanup.policy", "delete") => {
            "cleanup.policy does not include delete"
        }
        "retention.bytes" => return segment_warning(name, effective),
        "local.retention.bytes" if has(REMOTE_STORAGE_ENABLE, "true") => {
            return segment_warning(name, effective);
        }
        "min.cleanable.dirty.ratio"
        | "min.compaction.lag.ms"
        | "max.compaction.lag.ms"
        | "delete.retention.ms"
            if !is_internal && !has("cleanup.policy", "compact") =>
        {
            "cleanup.policy does not include compact"
        }
        "local.retention.ms" | "local.retention.bytes" | "remote.log.copy.disable"
            if !has(REMOTE_STORAGE_ENABLE, "true") =>
        {
            "remote.storage.enable is not true"
        }
        "message.timestamp.before.max.ms" | "message.timestamp.after.max.ms"
            if has("message.timestamp.type", "LogAppendTime") =>
        {
            "message.timestamp.type is LogAppendTime"
        }
        "flush.messages" | "flush.ms" if !has("durability", "os") => {
            "with durability=group, every record is synced before it is acknowledged"
        }
        "flush.messages" if value == "1" => ONLY_LONGER,
        "flush.ms"
            if value
                .parse()
                .is_ok_and(|it| Duration::from_millis(it) <= Window::USUAL_AGE) =>
        {
            ONLY_LONGER
        }
        "durability" if is_internal && topic != OFFSETS_TOPIC => "transactions are always synced",
        "durability"
            if is_internal
                && !has("compression.type", "producer")
                && !has("compression.type", "uncompressed") =>
        {
            "offset commits are always synced if compression.type compresses them"
        }
        _ => return warning(name, key, &value),
    };
    Some(format!("{name} has no effect: {why}"))
}

/// Warns of a size limit that the active segment alone can exceed.
fn segment_warning(name: &str, effective: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let number = |name| effective(name)?.parse::<u64>().ok();
    let (limit, segment) = (number(name)?, number("segment.bytes")?);
    // A segment cannot be made smaller than this.
    (segment > limit.max(topic_keys::SEGMENT_BYTES_MIN.unsigned_abs())).then(|| {
        format!(
            "{name} is {limit}, but only whole segments are deleted, and segment.bytes is \
             {segment}; lower segment.bytes, or each partition can keep that much more"
        )
    })
}

/// Returns a warning about a config that is set at runtime for one broker or for all.
pub fn broker_config_warning(name: &str, value: &str) -> Option<String> {
    if let Some(row) = unused_keys::find_of_broker(name) {
        let why = advice::no_effect(name).filter(|_| !is_default(&row.key, value))?;
        return Some(format!("{name} has no effect: {why}"));
    }
    let row = topic_keys::find_by_key(name).or_else(|| broker_keys::find(name))?;
    warning(name, &row.key, value)
}

/// Returns a warning about a config that is set on a group.
pub fn group_config_warning(name: &str, value: &str) -> Option<String> {
    warning(name, group_keys::find(name)?, value)
}

fn warning(name: &str, key: &Key, value: &str) -> Option<String> {
    if let Some(nearest) = key.nearest_reachable(value) {
        return Some(format!("{name} = {value}: {nearest}"));
    }
    let why = key.no_effect().filter(|_| !is_default(key, value))?;
    Some(format!("{name} has no effect: {why}"))
}

fn is_default(key: &Key, value: &str) -> bool {
    key.parse(value).ok() == key.default_value()
}

impl NodeConfig {
    /// Returns a warning for each key that has no effect, or another value than it was given.
    pub fn effect_warnings(&self) -> Vec<String> {
        let warning = |name| Some(format!("{name} has no effect: {}", self.no_effect(name)?));
        let unused = self.changed().filter_map(warning);
        self.adjusted.values().cloned().chain(unused).collect()
    }

    fn no_effect(&self, name: &str) -> Option<&'static str> {
        let wants_tiers = self.remote.is_enabled || self.remote.lacks_url;
        Some(match name {
            "super.users" | "allow.everyone.if.no.acl.found" if !self.has_authorizer() => {
                "without authorizer.class.name, every client may do everything"
            }
            "admin.console" | "admin.metrics.public" if self.admin_listen.is_none() => {
                "admin.listen is not set"
            }
            "leader.imbalance.check.interval.ms" if !self.balances_leaders => {
                "auto.leader.rebalance.enable is false"
            }
            "log.scrubber.period.ms" | "log.scrubber.io.max.bytes.per.second"
                if !self.scrubber_enabled =>
            {
                "log.scrubber.enable is false"
            }
            _ if !wants_tiers
                && (name.starts_with("remote.") || name.starts_with("log.local.")) =>
            {
                "remote.log.storage.system.enable is false"
            }
            _ => node::find(name)?.no_effect()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::TRANSACTIONS_TOPIC;

    /// Returns the warning about the first of a topic's configs.
    fn of_topic(topic: &str, configs: &str) -> Option<String> {
        let configs: Vec<_> = configs
            .split(' ')
            .filter_map(|it| it.split_once('='))
            .collect();
        let effective = |name: &str| {
            let own = configs.iter().find(|it| it.0 == name).map(|it| it.1);
            own.or_else(|| topic_keys::find(name)?.key.default)
                .map(str::to_owned)
        };
        topic_config_warning(topic, configs[0].0, &effective)
    }

    #[test]
    fn a_topic_config_without_an_effect_gets_its_reason() {
        for (topic, configs, want) in [
            ("t", "flush.messages=1", "with durability=group"),
            ("t", "flush.messages=1 durability=os", "only lengthen"),
            ("t", "flush.ms=50 durability=os", "only lengthen"),
            ("t", "unclean.leader.election.enable=true", "never elected"),
            ("t", "max.message.bytes=2147483647", "maximum of 104857600"),
            (
                "t",
                "retention.ms=1 cleanup.policy=compact",
                "include delete",
            ),
            ("t", "retention.ms=1 mirror.source=a/b", "a mirror follows"),
            ("t", "retention.bytes=1000000", "lower segment.bytes"),
            (
                "t",
                "local.retention.bytes=1 remote.storage.enable=true",
                "lower segment.bytes",
            ),
            ("t", "delete.retention.ms=1", "include compact"),
            ("t", "local.retention.ms=1", "remote.storage.enable"),
            (OFFSETS_TOPIC, "cleanup.policy=delete", "always compacted"),
            (OFFSETS_TOPIC, "retention.bytes=1", "no retention"),
            (
                OFFSETS_TOPIC,
                "durability=os compression.type=lz4",
                "always synced",
            ),
            (TRANSACTIONS_TOPIC, "durability=os", "always synced"),
        ] {
            let warning = of_topic(topic, configs).unwrap_or_default();
            assert!(warning.contains(want), "{configs}: {warning}");
        }
    }

    #[test]
    fn a_topic_config_that_is_honoured_gets_no_warning() {
        for (topic, configs) in [
            ("t", "unclean.leader.election.enable=false"),
            ("t", "max.message.bytes=104857600"),
            ("t", "retention.ms=1"),
            ("t", "retention.bytes=1073741824"),
            ("t", "retention.bytes=1000000 segment.bytes=1048576"),
            ("t", "retention.ms=-1 cleanup.policy=compact"),
            ("t", "local.retention.ms=1 remote.storage.enable=true"),
            (OFFSETS_TOPIC, "durability=os"),
            (OFFSETS_TOPIC, "cleanup.policy=compact"),
            (TRANSACTIONS_TOPIC, "durability=group"),
        ] {
            assert_eq!(of_topic(topic, configs), None, "{configs}");
        }
    }

    #[test]
    fn a_node_key_without_an_effect_gets_its_reason() {
        let warnings = |setting| NodeConfig::parse("", &[setting]).unwrap().effect_warnings();
        for (setting, want) in [
            ("log.cleaner.threads=4", "each shard compacts"),
            (
                "allow.everyone.if.no.acl.found=true",
                "authorizer.class.name",
            ),
            ("admin.console=all", "admin.listen"),
            ("remote.storage.region=r", "system.enable"),
        ] {
            assert!(warnings(setting).concat().contains(want), "{setting}");
        }
        assert_eq!(warnings("log.cleaner.threads=1"), [""; 0]);
        assert!(broker_config_warning("follower.replication.throttled.rate", "5").is_none());
        assert!(broker_config_warning("leader.replication.throttled.rate", "5").is_none());
    }
}
