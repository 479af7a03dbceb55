//! Kafka's settings whose purpose is to refuse something. One that would have no effect stops the
//! start, unless its value refuses nothing.

use controller::image::UNSET;

use self::SharedWith::{Clients, Nobody, PlugIns};
use super::error::{Location, NodeConfigError};
use super::file::Given;
use super::kafka_sources::KafkaSetting;
use super::node::{self, NodeConfig};
use super::protections::{AUTHORIZER, SWITCHES};
use super::security::{has_users, listener_prefix, restricts};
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

/// Kafka's other keys for the retention. It ignores them beside one with a smaller unit.
const KAFKAS_UNITS: [&str; 2] = ["log.retention.hours", "log.retention.minutes"];

/// The other names that ask to keep data, besides the keys that the cluster stores.
const OTHER_KEEPING: [&str; 2] = ["log.retention.days", "default.replication.factor"];

/// The other software in a Kafka set-up that can have a setting of the same name.
#[derive(Clone, Copy)]
enum SharedWith {
    Nobody,
    PlugIns,
    /// Containers also set it for their tools and health checks, under any prefix.
    Clients,
}

/// The ends of the keys that limit the clients of a listener, each with the whole key.
const RESTRICTIONS: [(&str, &str, SharedWith); 9] = [
    ("client.auth", "ssl.client.auth", Nobody),
    ("mapping.rules", "ssl.principal.mapping.rules", Nobody),
    ("enabled.mechanisms", "sasl.enabled.mechanisms", Nobody),
    ("truststore.location", "ssl.truststore.location", PlugIns),
    (
        "truststore.certificates",
        "ssl.truststore.certificates",
        PlugIns,
    ),
    (
        "expected.audience",
        "sasl.oauthbearer.expected.audience",
        PlugIns,
    ),
    (
        "expected.issuer",
        "sasl.oauthbearer.expected.issuer",
        PlugIns,
    ),
    (
        "jwks.endpoint.url",
        "sasl.oauthbearer.jwks.endpoint.url",
        PlugIns,
    ),
    ("jaas.config", "sasl.jaas.config", Clients),
];

/// The beginnings of the keys of Kafka's plug-ins.
const PLUG_INS: &[&str] = &[
    "confluent.",
    "consumer.",
    "cruise.",
    "jmx.",
    "kafka.rest.",
    "ldap.",
    "metric",
    "oauth.",
    "producer.",
    "remote.",
    "rest.",
    "rlmm.",
    "rsm.",
    "schema.",
    "zookeeper.",
];

/// The edit distance up to which an unknown key counts as a misspelling of one that keeps data.
const SLIP_MAX: usize = 2;

/// No key is this long, and computing the edit distance takes quadratic time.
const NAME_LENGTH_MAX: usize = 64;

/// Fails if a setting that is about to be ignored would make Kafka refuse something.
pub(super) fn check_ignored(setting: &KafkaSetting) -> Result<(), NodeConfigError> {
    let (key, value) = (setting.key(), setting.value());
    // Bitnami's keys for client certificates have a check of their own.
    if value.is_empty() || key.starts_with("tls.") && key.ends_with("client.auth") {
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
    // A slip in the prefix keeps these from being recognized as security settings.
    let is_of_tool = location == Location::Environment && key.starts_with("client.");
    let is_own = |shared| match shared {
        Nobody => !key.starts_with("confluent.") && !key.starts_with("kafka.rest."),
        PlugIns => !PLUG_INS.iter().any(|it| key.starts_with(it)),
        Clients => {
            key.starts_with("list") || key.contains(".plain.") || has_users(value) && !is_of_tool
        }
    };
    let mut restrictions = RESTRICTIONS
        .iter()
        .filter(|it| key.ends_with(it.0) && is_own(it.2));
    if let Some((_, meant, _)) = restrictions.find(|it| restricts(it.1, value)) {
        return Err(misspelled(
            location,
            name,
            &format!("listener.name.NAME.{meant}"),
        ));
    }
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
    let applies = |key: &str| given.get(key).map(String::as_str);
    let meant = endangered_key(location, key, value, applies);
    meant.map_or(Ok(()), |it| Err(misspelled(location, name, it)))
}

/// Fails if a setting in a unit that Kafka lacks keeps more than the value that `own` already has.
pub(super) fn check_outranked(
    setting: &KafkaSetting,
    own: &str,
    typed: &str,
    given: &Given,
) -> Result<(), NodeConfigError> {
    let applies = given.get(own).map(String::as_str);
    let is_kafkas = KAFKAS_UNITS.contains(&setting.key().as_str());
    if applies.is_none() || is_kafkas || suffices(own, applies, typed) {
        return Ok(());
    }
    Err(setting.refused("another line sets this value too, and keeps less; remove one of them"))
}

/// Returns the key to write instead of `key`, if the value that `applies` to it keeps less.
fn endangered_key<'a>(
    location: Location,
    key: &str,
    value: &str,
    applies: impl Fn(&str) -> Option<&'a str>,
) -> Option<&'static str> {
    if value.is_empty() {
        return None;
    }
    let time = meant_time(key);
    if let Some((own, None)) = time {
        // A bare number may mean any time.
        let has_unit = value.ends_with(char::is_alphabetic);
        let is_kept = applies(own) == Some("-1") || has_unit && suffices(own, applies(own), value);
        return (!is_kept).then_some(own);
    }
    let Some(meant) = meant_to_keep(location, key) else {
        let (own, unit) = time?;
        return (!suffices(own, applies(own), &advice::with_unit(value, unit?))).then_some(own);
    };
    let (own, typed) = match advice::in_another_unit(meant) {
        Some((own, unit)) => (own.name, advice::with_unit(value, unit)),
        None if meant == "log.dirs" => ("data.dir", value.to_owned()),
        None => (meant, value.to_owned()),
    };
    // A `RIVERRUN_*` variable must have the key's own unit.
    (!suffices(own, applies(own), &typed)).then_some(if meant == key { own } else { meant })
}

/// Returns the stored key of the time that `key` may mean, and the unit of `key` unless it has none
/// or an unknown one such as `hrs` or `weeks`.
fn meant_time(key: &str) -> Option<(&'static str, Option<&'static str>)> {
    let name = Some(key).filter(|it| it.len() <= NAME_LENGTH_MAX)?;
    let spelled_out = name.split_once(".time.").map(|it| (it.0, "time"));
    let readings = [Some((name, "")), spelled_out, name.rsplit_once('.')];
    let of_nodes = node::keys().map(|it| (it.name, it.name));
    let of_topics = topic_keys::rows().map(|it| (it.name, it.key.name));
    let stored = of_nodes.chain(of_topics).filter(|it| is_stored(it.1));
    let stems = stored.filter_map(|(name, own)| {
        let stem = (name.strip_suffix(".ms")).or_else(|| name.strip_suffix(".minutes"))?;
        Some([stem, stem.trim_start_matches("log.")].map(|it| (it, own)))
    });
    let distances = stems.flatten().flat_map(|(known, own)| {
        let readings = readings.into_iter().flatten();
        readings.map(move |(stem, word)| (strsim::levenshtein(stem, known), own, word))
    });
    let (distance, own, word) = distances.min()?;
    let unit = advice::unit_of(word);
    let is_size = unit.map_or_else(
        || word == "size" || strsim::levenshtein(word, "bytes") <= SLIP_MAX,
        |it| it.ends_with('B'),
    );
    (distance <= SLIP_MAX && !is_size).then_some((own, unit))
}

/// Returns whether the value that applies to a key, or else its default, keeps whatever `typed` would.
fn suffices(name: &str, applies: Option<&str>, typed: &str) -> bool {
    let Some(key) = node::find(name) else {
        return false;
    };
    let Ok(text) = key.read(typed) else {
        // A value such as `1y` may mean any time.
        return applies.is_some_and(|it| it == "-1" || !is_stored(name));
    };
    let value = applies.map_or_else(|| key.default_value(), |it| key.parse(it).ok());
    let kept = applies.unwrap_or(UNSET);
    key.parse(&text).ok() == value
        || keeps_more(name, &text, kept).map_or_else(|| applies.is_some(), |it| it == kept)
}

fn misspelled(location: Location, name: &str, meant: &str) -> NodeConfigError {
    NodeConfigError::Security {
        location,
        name: name.to_owned(),
        why: advice::no_such_key(Some(meant)),
    }
}

/// Returns the key that keeps data of which `key` is a misspelling, or the topic config.
fn meant_to_keep(location: Location, key: &str) -> Option<&'static str> {
    let of_topic = topic_keys::find(key).map(|row| row.key.name);
    // Scripts have variables with similar names for the directory of their own logs.
    let directories = ["log.dirs", "data.dir"].into_iter();
    let directories = directories.filter(|_| matches!(location, Location::Line(_)));
    let stored = node::keys().map(|it| it.name).filter(|it| is_stored(it));
    let candidates = (stored.chain(KAFKAS_UNITS).chain(OTHER_KEEPING)).chain(directories);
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

/// Fails if a variable protects or keeps something that a node with a TOML file would not, because
/// such a node reads none of Kafka's variables.
pub(super) fn check_unread(
    variables: &[KafkaSetting],
    config: &NodeConfig,
) -> Result<(), NodeConfigError> {
    let lines = variables
        .iter()
        .filter(|it| it.key() == "controller.listener.names");
    let controllers = Vec::from_iter(lines.flat_map(KafkaSetting::items).map(listener_prefix));
    let is_missed = |setting: &&KafkaSetting| {
        let (key, value) = (setting.key(), setting.value());
        match key.as_str() {
            key if controllers.iter().any(|it| key.starts_with(it)) => false,
            AUTHORIZER => config.given(AUTHORIZER).is_none(),
            key if SWITCHES.contains(&key) => is_false(value) && config.given(key).is_none(),
            "log.dirs" | "log.dir" => !value.is_empty() && config.given("data.dir").is_none(),
            key if config.security.escaping(key, value).is_some() => true,
            key if key.ends_with("ssl.client.auth") => {
                value.eq_ignore_ascii_case("required")
                    && config.security.undecided_listeners().next().is_some()
            }
            key => endangered_key(setting.location, key, value, |it| config.given(it))
                .is_some_and(|it| it != "default.replication.factor"),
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
