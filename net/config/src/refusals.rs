//! Kafka's settings whose purpose is to refuse something. One that would have no effect stops the
//! start, unless its value refuses nothing.

use controller::image::UNSET;

use super::error::{Location, NodeConfigError};
use super::file::Given;
use super::kafka_sources::KafkaSetting;
use super::node::{self, NodeConfig};
use super::protections::{AUTHORIZER, SWITCHES};
use super::stored_defaults::{is_stored, keeps_more};
use super::unused_keys::kafka_default;
use super::{advice, topic_keys};

const NO_CLASSES: &str = "riverrun cannot load Java classes; remove it, and use ACLs and quotas";
const NO_BOUNDS: &str = "a group's assignment interval has no bounds to configure; remove it";

/// The settings that riverrun does not enforce, each with the remedy. Kafka's default is accepted.
const UNENFORCED: &[(&str, &str)] = &[
    ("alter.config.policy.class.name", NO_CLASSES),
    ("client.quota.callback.class", NO_CLASSES),
    ("create.topic.policy.class.name", NO_CLASSES),
    (
        "cordoned.log.dirs",
        "only a whole broker can be closed to new replicas; remove it, and use `riverrun cluster drain`",
    ),
    ("group.consumer.max.assignment.interval.ms", NO_BOUNDS),
    ("group.consumer.min.assignment.interval.ms", NO_BOUNDS),
    ("group.share.max.assignment.interval.ms", NO_BOUNDS),
    ("group.share.min.assignment.interval.ms", NO_BOUNDS),
    (
        "max.connection.creation.rate",
        "only each address has such a limit; remove it, and set the quota connection_creation_rate",
    ),
    (
        "max.connections.per.ip.overrides",
        "it can only be set at runtime; remove it, and use `riverrun config set --brokers`",
    ),
];

/// The keys that keep data, besides those that the cluster stores.
const OTHER_KEEPING: [&str; 3] = [
    "log.retention.hours",
    "log.retention.minutes",
    "default.replication.factor",
];

/// The edit distance up to which an unknown key counts as a misspelling of one that keeps data.
const SLIP_MAX: usize = 2;

/// No key is this long, and computing the edit distance takes quadratic time.
const NAME_LENGTH_MAX: usize = 64;

/// Fails if a setting that is about to be ignored would make Kafka refuse something.
pub(super) fn check_ignored(setting: &KafkaSetting) -> Result<(), NodeConfigError> {
    let (key, value) = (setting.key(), setting.value());
    if value.is_empty() {
        return Ok(());
    }
    check_spelling(setting.location, &setting.shown_name(), &key, value)?;
    let is_unlimited = |max: i64| value.parse::<i64>() == Ok(max);
    let remedy = match key.as_str() {
        "group.coordinator.rebalance.protocols" => {
            let has_consumer = setting.items().any(|it| it.eq_ignore_ascii_case("consumer"));
            (!has_consumer).then_some("the consumer protocol cannot be turned off; add consumer")
        }
        "group.share.enable" => {
            is_false(value).then_some("share groups cannot be turned off; remove it, and use ACLs")
        }
        "log.message.timestamp.difference.max.ms" => (!is_unlimited(i64::MAX)).then_some(
            "use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
        ),
        key if key.starts_with("listener.name.") && key.contains(".max.connection") => {
            (!is_unlimited(i32::MAX.into())).then_some(
                "a listener has no limits of its own; use max.connections, or the quota connection_creation_rate",
            )
        }
        key => {
            let row = UNENFORCED.iter().find(|(name, _)| *name == key);
            row.map(|&(_, remedy)| remedy).filter(|_| kafka_default(key) != Some(value))
        }
    };
    remedy.map_or(Ok(()), |it| Err(setting.refused(it)))
}

/// Fails if the unknown key `key` was meant to turn a protection on. `name` is the setting's name
/// for the message.
pub(super) fn check_spelling(
    location: Location,
    name: &str,
    key: &str,
    value: &str,
) -> Result<(), NodeConfigError> {
    let protects = |it: &&str| *it == AUTHORIZER || SWITCHES.contains(it) && is_false(value);
    let meant = advice::nearest_key(key).filter(protects);
    meant.map_or(Ok(()), |it| Err(misspelled(location, name, it)))
}

/// Fails if ignoring the unknown key `key` would keep less data than its author has asked for.
pub(super) fn check_keeping(
    location: Location,
    name: &str,
    key: &str,
    value: &str,
    given: &Given,
) -> Result<(), NodeConfigError> {
    let Some(meant) = meant_to_keep(location, key).filter(|_| !value.is_empty()) else {
        return Ok(());
    };
    let (own, typed) = match advice::in_another_unit(meant) {
        Some((own, unit)) => (own.name, advice::with_unit(value, unit)),
        None if meant == "log.dirs" => ("data.dir", value.to_owned()),
        None => (meant, value.to_owned()),
    };
    if given.contains_key(own) || default_suffices(own, &typed) {
        return Ok(());
    }
    // A `RIVERRUN_*` variable must have the key's own unit.
    let suggested = if meant == key { own } else { meant };
    Err(misspelled(location, name, suggested))
}

/// Returns whether a key's default keeps whatever this value would.
fn default_suffices(name: &str, typed: &str) -> bool {
    let Some(key) = node::find(name) else {
        return false;
    };
    key.read(typed).is_ok_and(|text| {
        key.parse(&text).ok() == key.default_value()
            || keeps_more(name, &text, UNSET) == Some(UNSET)
    })
}

fn misspelled(location: Location, name: &str, meant: &str) -> NodeConfigError {
    NodeConfigError::Security {
        location,
        name: name.to_owned(),
        why: format!("there is no such key; did you mean {meant}?"),
    }
}

/// Returns the key that keeps data of which `key` is a misspelling, or the topic config.
fn meant_to_keep(location: Location, key: &str) -> Option<&'static str> {
    let of_topic = topic_keys::find(key).map(|row| row.key.name);
    // Scripts have variables with similar names for the directory of their own logs.
    let directories = matches!(location, Location::Line(_)).then_some("log.dirs");
    let stored = node::keys().map(|it| it.name).filter(|it| is_stored(it));
    let candidates = stored.chain(OTHER_KEEPING).chain(directories);
    let prefixed = format!("log.{key}");
    let distance =
        |name: &&str| strsim::levenshtein(key, name).min(strsim::levenshtein(&prefixed, name));
    let is_short = key.len() <= NAME_LENGTH_MAX;
    let nearest = || {
        candidates
            .filter(|it| is_short && distance(it) <= SLIP_MAX)
            .min_by_key(distance)
    };
    of_topic.filter(|it| is_stored(it)).or_else(nearest)
}

/// Fails if a variable asks for a protection that a node with a TOML file would lack, because such a
/// node reads none of Kafka's variables.
pub(super) fn check_unread(
    variables: &[KafkaSetting],
    config: &NodeConfig,
) -> Result<(), NodeConfigError> {
    let is_missed = |setting: &&KafkaSetting| {
        let (key, value) = (setting.key(), setting.value());
        match key.as_str() {
            AUTHORIZER => config.given(AUTHORIZER).is_none(),
            key if SWITCHES.contains(&key) => is_false(value) && config.given(key).is_none(),
            key => {
                key.ends_with("ssl.client.auth")
                    && value.eq_ignore_ascii_case("required")
                    && config.security.undecided_listeners().next().is_some()
            }
        }
    };
    let why = "Kafka's variables apply only to `serve` without a TOML file; set the key in \
               riverrun's own configuration";
    let missed = variables.iter().find(is_missed);
    missed.map_or(Ok(()), |it| Err(it.refused(why)))
}

fn is_false(value: &str) -> bool {
    value.eq_ignore_ascii_case("false")
}
