//! DescribeConfigs (32) and ListConfigResources (74).

use std::collections::BTreeMap;
use std::time::Duration;

use config::dead_letters::OWNER;
use config::{
    ConfigEntry, ConfigType, describe_all_brokers, describe_broker, describe_group,
    describe_logger, describe_topic, describe_topic_keys,
};
use controller::image::{Configs, Shortfall, Topic};
use controller::request::ConfigResource;
use serde_json::{Value, json};
use server::{Clients, Request};
use types::{ErrorCode, NodeId};
use wire::messages::describe_configs::{
    ConfigResult, RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP,
    RESOURCE_TOPIC, Request as Body, Resource, ResourceResult, Response, SOURCE_DEFAULT, Synonym,
    TYPE_STRING,
};
use wire::messages::{create_topics, list_config_resources};

use super::clients;
use super::shards::shards_of;
use crate::api::{
    Access, Failure, HandlerResult, Op, RequestContext, decode, limit_repeats, on, op, outcome,
    refusal_text, respond,
};
use crate::controller::full_listener_reason;
use crate::metrics::TierReport;
use crate::shard::{Cause, Loggers, Shard, Sharded};

/// The first version of ListConfigResources that lists more than client metrics (KIP-1142).
const LIST_ALL_TYPES_VERSION: i16 = 1;

/// A read-only broker config that states the release, for which Kafka's protocol has no field. It is
/// returned only by name, so that tools that copy a broker's configs do not meet it.
const VERSION_KEY: &str = "riverrun.version";

/// Like [`VERSION_KEY`], for the faults of all nodes that a broker knows of. The value is a JSON
/// array of objects with the members `node`, `cause` and `reason`.
const FAULTS_KEY: &str = "riverrun.node.faults";

/// Like [`VERSION_KEY`], but of a tiered topic or a mirror. They cover the partitions that this
/// broker leads.
const LEADER_KEYS: [&str; 4] = [
    TIERED_SIZE_KEY,
    PENDING_SIZE_KEY,
    UPLOAD_WAIT_KEY,
    MIRROR_LAG_KEY,
];
const TIERED_SIZE_KEY: &str = "riverrun.tiered.bytes";
const PENDING_SIZE_KEY: &str = "riverrun.upload.pending.bytes";
const MIRROR_LAG_KEY: &str = "riverrun.mirror.lag.seconds";
const UPLOAD_WAIT_KEY: &str = "riverrun.upload.wait.seconds";

/// Like [`VERSION_KEY`], for the mirrors in which this broker leads a partition that no copier keeps
/// up to date. The names are separated by commas.
const STALE_MIRRORS_KEY: &str = "riverrun.stale.mirrors";

/// Like [`VERSION_KEY`], for the shards of this broker that hold a topic's replicas.
const SHARDS_KEY: &str = "riverrun.shards";

/// Like [`VERSION_KEY`], for a topic that has few replicas although nobody may have asked for that.
/// The value is `grown` or `upgraded`, as in [`Shortfall`].
const SHORTFALL_KEY: &str = "riverrun.replica.shortfall";

/// Like [`VERSION_KEY`], for the stored defaults that no node's file has, as `key=value` separated by
/// spaces.
const ORPHANED_DEFAULTS_KEY: &str = "riverrun.orphaned.defaults";

/// Handles DescribeConfigs.
pub(crate) async fn describe_configs(
    context: &RequestContext<'_>,
    clients: &Sharded<Clients>,
    request: &Request,
) -> HandlerResult {
    let mut body: Body = decode(request)?;
    let named = std::mem::take(&mut body.resources);
    let resources = limit_repeats(named, |it| (it.resource_type, it.resource_name.clone()));
    let mut results: Vec<ResourceResult> = resources
        .iter()
        .map(|resource| describe(context, &body, resource))
        .collect();
    add_leader_figures(context.shard, &resources, &mut results).await;
    add_stale_mirrors(context.shard, &resources, &mut results).await;
    add_shards(context, &resources, &mut results).await;
    add_clients(clients, &resources, &mut results).await;
    let codes = outcome(results.iter().map(|result| result.error_code));
    let response = Response {
        results,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

fn describe(context: &RequestContext<'_>, body: &Body, requested: &Resource) -> ResourceResult {
    let mut result = ResourceResult {
        resource_type: requested.resource_type,
        resource_name: requested.resource_name.clone(),
        ..Default::default()
    };
    let (kind, name) = (requested.resource_type, &requested.resource_name);
    // An empty list, like null, selects all keys.
    let keys = requested
        .configuration_keys
        .as_deref()
        .filter(|keys| !keys.is_empty());
    let is_wanted = |name: &str| keys.is_none_or(|keys| keys.iter().any(|key| key == name));
    let allowed = match clients::wanted(requested) {
        Some(_) => authorize(context, op::Describe, kind, name),
        None => authorize(context, op::DescribeConfigs, kind, name),
    };
    let entries = match allowed.and_then(|()| entries(context.shard, kind, name, is_wanted)) {
        Ok(entries) => entries,
        Err((code, text)) => {
            result.error_code = code.code();
            result.error_message = Some(text);
            return result;
        }
    };
    result.configs = entries
        .into_iter()
        .filter(|entry| is_wanted(&entry.name))
        .map(|entry| config(entry, body))
        .collect();
    for name in [VERSION_KEY, FAULTS_KEY, ORPHANED_DEFAULTS_KEY] {
        if kind == RESOURCE_BROKER && keys.into_iter().flatten().any(|key| key == name) {
            let value = match name {
                VERSION_KEY => env!("CARGO_PKG_VERSION").to_owned(),
                ORPHANED_DEFAULTS_KEY => orphaned_defaults(context.shard),
                _ => node_faults(context.shard),
            };
            result.configs.push(read_only(name, value));
        }
    }
    if kind == RESOURCE_GROUP && keys.into_iter().flatten().any(|key| key == OWNER) {
        let image = context.shard.image();
        let owner = image.group_configs(name).and_then(|it| it.get(OWNER));
        let owner = owner.cloned().unwrap_or_default();
        result.configs.push(read_only(OWNER, owner));
    }
    if kind == RESOURCE_TOPIC && keys.into_iter().flatten().any(|key| key == SHORTFALL_KEY) {
        let cause = replica_shortfall(context.shard, name);
        (result.configs).extend(cause.map(|it| read_only(SHORTFALL_KEY, it.to_owned())));
    }
    result
}

fn orphaned_defaults(shard: &Shard) -> String {
    let image = shard.image();
    let all = image.orphaned_defaults();
    let all: Vec<String> = all.map(|(key, value)| format!("{key}={value}")).collect();
    all.join(" ")
}

fn replica_shortfall(shard: &Shard, topic: &str) -> Option<&'static str> {
    let image = shard.image();
    let cause = image.replica_shortfall(image.topic_named(topic)?)?;
    // Internal topics have their own replication factors, which the controller restores.
    match (cause, shard.config.default_replication_factor) {
        _ if config::is_internal(topic) => None,
        (Shortfall::Grown, None | Some(2..)) => Some("grown"),
        (Shortfall::Upgraded, None) => Some("upgraded"),
        (Shortfall::Grown | Shortfall::Upgraded, Some(_)) => None,
    }
}

/// Adds the [`LEADER_KEYS`] to the topics that name them, unless they were refused.
async fn add_leader_figures(shard: &Shard, resources: &[Resource], results: &mut [ResourceResult]) {
    let has_key = |resource: &Resource, key: &str| {
        let mut keys = resource.configuration_keys.iter().flatten();
        keys.any(|it| it == key)
    };
    let mut asked = Vec::new();
    for (resource, result) in resources.iter().zip(results) {
        let is_topic = resource.resource_type == RESOURCE_TOPIC && result.error_code == 0;
        if is_topic && LEADER_KEYS.iter().any(|&key| has_key(resource, key)) {
            asked.push((resource, result));
        }
    }
    if asked.is_empty()
        || !(shard.image().has_tiers() || shard.image().topics().any(Topic::is_mirror))
    {
        return;
    }
    // A hung shard must not hold up the other configs.
    let reports = runtime::timeout(Duration::from_secs(1), Box::pin(shard.reports())).await;
    let reports = reports.unwrap_or_default();
    let mut tiers = BTreeMap::<&str, TierReport>::new();
    for tiering in reports.iter().filter_map(|it| it.tiering.as_ref()) {
        for (topic, report) in &tiering.topics {
            *tiers.entry(topic).or_default() += *report;
        }
    }
    let mut lags = BTreeMap::<String, Option<Duration>>::new();
    for &(topic, lag) in reports.iter().flat_map(|it| &it.mirror_lags) {
        let longest = lags.entry(shard.topic_name(topic)).or_insert(lag);
        *longest = longest.zip(lag).map(|(one, other)| one.max(other));
    }
    for (resource, result) in asked {
        let tier = tiers.get(resource.resource_name.as_str());
        let lag = lags.get(&resource.resource_name).copied().flatten();
        for (key, value) in [
            (TIERED_SIZE_KEY, tier.map(|it| it.tiered)),
            (PENDING_SIZE_KEY, tier.map(|it| it.pending)),
            (UPLOAD_WAIT_KEY, tier.map(|it| it.pending_age.as_secs())),
            (MIRROR_LAG_KEY, lag.as_ref().map(Duration::as_secs)),
        ] {
            if let Some(value) = value.filter(|_| has_key(resource, key)) {
                result.configs.push(read_only(key, value.to_string()));
            }
        }
    }
}

/// Adds [`STALE_MIRRORS_KEY`] to the first broker that names it, unless that was refused.
async fn add_stale_mirrors(shard: &Shard, resources: &[Resource], results: &mut [ResourceResult]) {
    let asked = resources.iter().zip(results).find(|(resource, result)| {
        let mut keys = resource.configuration_keys.iter().flatten();
        let is_broker = resource.resource_type == RESOURCE_BROKER && result.error_code == 0;
        is_broker && keys.any(|key| key == STALE_MIRRORS_KEY)
    });
    let Some((_, result)) = asked.filter(|_| shard.image().topics().any(Topic::is_mirror)) else {
        return;
    };
    let reports = runtime::timeout(Duration::from_secs(1), Box::pin(shard.reports())).await;
    let reports = reports.unwrap_or_default().into_iter();
    let mut topics: Vec<_> = reports.flat_map(|it| it.stale_mirrors).collect();
    topics.sort_unstable();
    topics.dedup();
    let names: Vec<String> = topics.into_iter().map(|it| shard.topic_name(it)).collect();
    result
        .configs
        .push(read_only(STALE_MIRRORS_KEY, names.join(",")));
}

/// Adds [`SHARDS_KEY`] once to each topic that names it, unless that was refused.
async fn add_shards(
    context: &RequestContext<'_>,
    resources: &[Resource],
    results: &mut [ResourceResult],
) {
    let asked = resources.iter().zip(results).filter(|(resource, result)| {
        let mut keys = resource.configuration_keys.iter().flatten();
        let is_topic = resource.resource_type == RESOURCE_TOPIC && result.error_code == 0;
        is_topic && keys.any(|key| key == SHARDS_KEY)
    });
    let asked = asked.map(|(resource, result)| (resource.resource_name.as_str(), result));
    let (topics, results): (Vec<_>, Vec<_>) = asked.unzip();
    if topics.is_empty() {
        return;
    }
    let mut found = shards_of(context, &topics).await;
    for (topic, result) in topics.into_iter().zip(results) {
        let value = found.remove(topic).map(|it| it.to_string());
        result
            .configs
            .extend(value.map(|it| read_only(SHARDS_KEY, it)));
    }
}

/// Adds the clients to the first broker that asks for them, unless that was refused. Each is a config
/// of its own, because the length of a value is limited.
async fn add_clients(
    all: &Sharded<Clients>,
    resources: &[Resource],
    results: &mut [ResourceResult],
) {
    let mut allowed = resources
        .iter()
        .zip(results)
        .filter(|it| it.1.error_code == 0);
    let asked = allowed.find_map(|(resource, result)| Some((clients::wanted(resource)?, result)));
    if let Some(((key, grouping), result)) = asked {
        let values = Box::pin(clients::report(all, grouping)).await;
        let configs = values.iter().enumerate();
        let configs =
            configs.map(|(index, it)| read_only(&format!("{key}.{index}"), it.to_string()));
        result.configs.extend(configs);
    }
}

fn read_only(name: &str, value: String) -> ConfigResult {
    ConfigResult {
        name: name.to_owned(),
        value: Some(value),
        read_only: true,
        config_source: SOURCE_DEFAULT,
        config_type: TYPE_STRING,
        ..Default::default()
    }
}

fn node_faults(shard: &Shard) -> String {
    // Of a node's faults, the last one counts. Any other is more urgent than a kept log.
    let health = shard.health();
    let kept = shard.router.all().find_map(|it| {
        let logs = health.kept_logs(it);
        let reason = match logs.values().max()? {
            Some(fault) => format!("a tiered partition has a fault: {fault}"),
            None => "the log of a moved replica is kept until its objects are checked".to_owned(),
        };
        Some(Cause::KeptLog.of(shard.node(), reason))
    });
    let full = health.is_listener_full();
    let full = full.then(|| Cause::FullListener.of(shard.node(), full_listener_reason()));
    let old = health
        .old_logs_fault()
        .map(|it| Cause::OldLogs.of(shard.node(), it));
    let faults = kept
        .into_iter()
        .chain(old)
        .chain(full)
        .chain(shard.node_faults());
    let faults =
        faults.map(|it| json!({ "node": it.node_id, "cause": it.cause, "reason": it.reason }));
    faults.collect::<Value>().to_string()
}

/// Checks an operation on a topic or a group, or on the cluster for the configs of brokers.
pub(super) fn authorize(
    access: &Access,
    operation: impl Op,
    kind: i8,
    name: &str,
) -> Result<(), Failure> {
    let refusal = match kind {
        RESOURCE_TOPIC => access.authorize(operation, on::Topic(name)).err(),
        RESOURCE_GROUP => access.authorize(operation, on::Group(name)).err(),
        RESOURCE_BROKER | RESOURCE_BROKER_LOGGER | RESOURCE_CLIENT_METRICS => {
            access.authorize(operation, on::Cluster).err()
        }
        other => return Err(unknown_type(other)),
    };
    refusal.map_or(Ok(()), |code| Err((code, refusal_text(code))))
}

fn unknown_type(kind: i8) -> Failure {
    let text = format!("resource type {kind} has no configs");
    (ErrorCode::InvalidRequest, text)
}

/// Returns at least the wanted configs of a resource.
fn entries(
    shard: &Shard,
    kind: i8,
    name: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<ConfigEntry>, Failure> {
    let image = shard.image();
    let resource = match kind {
        RESOURCE_GROUP | RESOURCE_CLIENT_METRICS if name.is_empty() => {
            return Err((ErrorCode::InvalidRequest, "the name is empty".to_owned()));
        }
        // Kafka returns defaults for any name. None of those configs would have an effect here.
        RESOURCE_CLIENT_METRICS => return Ok(Vec::new()),
        RESOURCE_BROKER_LOGGER if name == shard.node().to_string() => {
            let describe = |name| Some(describe_logger(name, shard.loggers.get()?.level(name)));
            return Ok(Loggers::names().filter_map(describe).collect());
        }
        _ => find(shard, kind, name)?,
    };
    Ok(match resource {
        ConfigResource::Topic(name) => match image.topic_named(name.as_str()) {
            Some(topic) => describe_topic_keys(
                &shard.config,
                &image,
                &topic.configs,
                topic.replication_factor(),
                is_wanted,
            ),
            None => Vec::new(),
        },
        ConfigResource::Broker(_) => describe_broker(&shard.config, &image, shard.router.shards()),
        ConfigResource::AllBrokers => describe_all_brokers(&image),
        ConfigResource::Group(name) => describe_group(&shard.config, image.group_configs(&name)),
    })
}

fn config(entry: ConfigEntry, body: &Body) -> ConfigResult {
    let synonyms = if body.include_synonyms {
        entry.synonyms
    } else {
        Vec::new()
    };
    let is_sensitive = entry.kind == ConfigType::Password;
    ConfigResult {
        name: entry.name.into_owned(),
        is_sensitive,
        value: entry.value,
        read_only: entry.read_only,
        config_source: entry.source.code(),
        synonyms: synonyms
            .into_iter()
            .map(|synonym| Synonym {
                name: synonym.name.into_owned(),
                value: (!is_sensitive).then_some(synonym.value),
                source: synonym.source.code(),
            })
            .collect(),
        config_type: entry.kind.code(),
        documentation: body
            .include_documentation
            .then(|| entry.documentation.trim().to_owned()),
    }
}

/// Describes the configs of a new topic for the CreateTopics response. `set` holds those that the
/// request specified.
pub(super) fn describe_created_topic(
    shard: &Shard,
    set: &Configs,
    replicas: usize,
) -> Vec<create_topics::ConfigResult> {
    describe_topic(&shard.config, &shard.image(), set, replicas)
        .into_iter()
        .map(|entry| create_topics::ConfigResult {
            name: entry.name.into_owned(),
            value: entry.value,
            read_only: entry.read_only,
            config_source: entry.source.code(),
            ..Default::default()
        })
        .collect()
}

/// Handles ListConfigResources.
pub(crate) fn list_config_resources(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: list_config_resources::Request = decode(request)?;
    if let Err(code) = context.authorize(op::DescribeConfigs, on::Cluster) {
        let response = list_config_resources::Response {
            error_code: code.code(),
            ..Default::default()
        };
        return respond(&response, request.version, outcome([code.code()]));
    }
    let wanted = if request.version < LIST_ALL_TYPES_VERSION {
        vec![RESOURCE_CLIENT_METRICS]
    } else if body.resource_types.is_empty() {
        vec![RESOURCE_TOPIC, RESOURCE_BROKER, RESOURCE_GROUP]
    } else {
        body.resource_types
    };
    let image = shard.image();
    let mut response = list_config_resources::Response::default();
    let mut add = |resource_name: String, resource_type: i8| {
        response
            .config_resources
            .push(list_config_resources::Resource {
                resource_name,
                resource_type,
            });
    };
    for kind in wanted {
        match kind {
            RESOURCE_TOPIC => {
                for topic in image.topics() {
                    add(topic.name.as_str().to_owned(), kind);
                }
            }
            RESOURCE_BROKER | RESOURCE_BROKER_LOGGER => {
                for (node, _) in image.brokers() {
                    add(node.to_string(), kind);
                }
            }
            RESOURCE_GROUP => {
                for group in image.configured_groups() {
                    add(group.to_owned(), kind);
                }
            }
            // The broker stores no configs for this resource type.
            RESOURCE_CLIENT_METRICS => {}
            _ => response.error_code = ErrorCode::UnsupportedVersion.code(),
        }
    }
    let codes = outcome([response.error_code]);
    respond(&response, request.version, codes)
}

/// Resolves a resource to describe. Fails if it is a topic that does not exist.
fn find(shard: &Shard, kind: i8, name: &str) -> Result<ConfigResource, Failure> {
    let resource = parse_resource(shard, kind, name)?;
    if kind == RESOURCE_TOPIC && shard.image().topic_named(name).is_none() {
        let text = format!("there is no topic '{name}'");
        return Err((ErrorCode::UnknownTopicOrPartition, text));
    }
    Ok(resource)
}

/// Parses a resource type and name, without checking that a topic exists.
pub(super) fn parse_resource(
    shard: &Shard,
    kind: i8,
    name: &str,
) -> Result<ConfigResource, Failure> {
    match kind {
        RESOURCE_TOPIC => {
            let topic = name.parse().map_err(|error: types::InvalidTopicName| {
                (ErrorCode::InvalidTopic, error.to_string())
            })?;
            Ok(ConfigResource::Topic(topic))
        }
        RESOURCE_BROKER if name.is_empty() => Ok(ConfigResource::AllBrokers),
        RESOURCE_BROKER => match name.parse().map(NodeId) {
            Ok(node) if node == shard.node() => Ok(ConfigResource::Broker(node)),
            _ => Err((
                ErrorCode::InvalidRequest,
                format!("this is broker {}, not '{name}'", shard.node()),
            )),
        },
        RESOURCE_GROUP if name.is_empty() => Err((ErrorCode::InvalidRequest, "the name is empty".to_owned())),
        RESOURCE_GROUP => Ok(ConfigResource::Group(name.to_owned())),
        RESOURCE_BROKER_LOGGER => Err((
            ErrorCode::InvalidRequest,
            "a broker's loggers can only be read from that broker, and changed by an IncrementalAlterConfigs request to it that names nothing else"
                .to_owned(),
        )),
        RESOURCE_CLIENT_METRICS => Err((
            ErrorCode::InvalidRequest,
            "client metrics (KIP-714) are not supported".to_owned(),
        )),
        other => Err(unknown_type(other)),
    }
}
