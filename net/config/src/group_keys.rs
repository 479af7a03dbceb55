//! The configs of groups. Most override a node key for one group. `share_keys.rs` interprets those
//! of share groups.

use std::time::Duration;

use controller::ConfigRefusal;
use controller::image::Configs;
use coordinator::{Assignor, ConsumerSettings, GroupType, MigrationPolicy, Timing};

use super::dead_letter_keys::{self, COPY_RECORD, TOPIC_NAME};
use super::describe::{ConfigEntry, dynamic_entry};
use super::key::Key;
use super::layers::{ConfigSource, Layer};
use super::node::{self, NodeConfig};
use super::share_keys::{self, GROUP_ONLY_KEYS};
use super::unused_keys::UNUSED_GROUP_KEYS;

const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

pub(super) const NAMES: [&str; 14] = [
    ASSIGNMENT_INTERVAL,
    HEARTBEAT_INTERVAL,
    SESSION_TIMEOUT,
    COPY_RECORD,
    TOPIC_NAME,
    share_keys::ASSIGNMENT_INTERVAL,
    share_keys::OFFSET_RESET,
    share_keys::DELIVERY_LIMIT,
    share_keys::HEARTBEAT_INTERVAL,
    share_keys::ISOLATION,
    share_keys::LOCKS_MAX,
    share_keys::LOCK_DURATION,
    share_keys::RENEW,
    share_keys::SESSION_TIMEOUT,
];

/// Returns the key that holds the default of a group config.
pub(super) fn find(name: &str) -> Option<&'static Key> {
    let of_node = node::find(&format!("group.{name}")).filter(|_| NAMES.contains(&name));
    let others = GROUP_ONLY_KEYS.iter().chain(dead_letter_keys::GROUP_KEYS);
    let mut others = others.chain(UNUSED_GROUP_KEYS);
    of_node.or_else(|| others.find(|key| key.name == name))
}

pub fn consumer_settings(node: &NodeConfig) -> ConsumerSettings {
    let names = node.consumer_assignors.iter();
    ConsumerSettings {
        timing: Timing {
            session_timeout: node.consumer_session,
            heartbeat_interval: node.consumer_heartbeat,
            assignment_interval: node.consumer_assignment_interval,
        },
        group_max_size: node.consumer_group_size_max,
        assignors: names.filter_map(|name| Assignor::named(name)).collect(),
        migration: match node.consumer_migration {
            "bidirectional" => MigrationPolicy::Bidirectional,
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            _ => MigrationPolicy::Disabled,
        },
        ..coordinator::Settings::default().consumer
    }
}

/// Applies a group's configs to the node's defaults.
pub fn group_timing(configs: &Configs, kind: GroupType, defaults: Timing) -> Timing {
    let get = |name: &str, default| {
        let value = configs.get(&format!("{}.{name}.ms", kind.name()));
        (value.and_then(|it| it.parse().ok())).map_or(default, Duration::from_millis)
    };
    Timing {
        session_timeout: get("session.timeout", defaults.session_timeout),
        heartbeat_interval: get("heartbeat.interval", defaults.heartbeat_interval),
        assignment_interval: get("assignment.interval", defaults.assignment_interval),
    }
}

/// Checks that a group's configs are within the node's bounds, and that heartbeats come more often
/// than sessions expire.
pub(super) fn check(
    node: &NodeConfig,
    configs: &Configs,
) -> Result<(), (&'static str, ConfigRefusal)> {
    let timing = group_timing(configs, GroupType::Consumer, consumer_settings(node).timing);
    let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let (session, heartbeat) = (ms(timing.session_timeout), ms(timing.heartbeat_interval));
    for (name, value, min, max) in [
        (
            SESSION_TIMEOUT,
            session,
            node.consumer_session_min,
            node.consumer_session_max,
        ),
        (
            HEARTBEAT_INTERVAL,
            heartbeat,
            node.consumer_heartbeat_min,
            node.consumer_heartbeat_max,
        ),
    ] {
        let (min, max) = (ms(min), ms(max));
        if configs.get(name).is_some() && !(min..=max).contains(&value) {
            return Err((name, ConfigRefusal::OutOfRange { value, min, max }));
        }
    }
    node.share.check(configs)?;
    let of_share = group_timing(configs, GroupType::Share, node.share.membership.timing);
    let names = [HEARTBEAT_INTERVAL, share_keys::HEARTBEAT_INTERVAL];
    for (name, it) in names.into_iter().zip([timing, of_share]) {
        let (value, min, max) = (ms(it.heartbeat_interval), 1, ms(it.session_timeout) - 1);
        if value > max {
            return Err((name, ConfigRefusal::OutOfRange { value, min, max }));
        }
    }
    Ok(())
}

/// Describes the configs of a group, which does not have to exist.
pub fn describe_group(node: &NodeConfig, configs: Option<&Configs>) -> Vec<ConfigEntry> {
    let entry = |name: &'static str| {
        let key = find(name)?;
        let own = configs.and_then(|configs| configs.get(name));
        let layers = [
            (name, own.map(AsRef::as_ref), ConfigSource::Group),
            (key.name, node.given(key.name), ConfigSource::File),
            (key.name, key.default, ConfigSource::Default),
        ];
        let layers = layers.into_iter().filter_map(|(name, value, source)| {
            value.map(|value| Layer {
                source,
                name,
                value,
            })
        });
        Some(dynamic_entry(name, key, &layers.collect::<Vec<_>>()))
    };
    let unused = UNUSED_GROUP_KEYS.iter().map(|key| key.name);
    NAMES.into_iter().chain(unused).filter_map(entry).collect()
}
