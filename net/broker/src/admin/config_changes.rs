//! AlterConfigs (33) and IncrementalAlterConfigs (44).

use std::collections::BTreeSet;

use config::dead_letters::TOPIC_NAME;
use config::{SHARE_PREFIX, other_broker_config_name};
use controller::image::{
    LEVEL_DEAD_LETTERS, LEVEL_SHARE_GROUPS, LEVEL_TIERS, LEVEL_TRANSACTIONS, REMOTE_STORAGE_ENABLE,
};
use controller::request::{ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource};
use controller::{DecideError, Reply as Controlled, Request as Control};
use server::Request;
use types::mirror::SOURCE_KEY;
use types::{ErrorCode, NodeId};
use wire::messages::describe_configs::{RESOURCE_BROKER, RESOURCE_TOPIC};
use wire::messages::incremental_alter_configs::{
    OPERATION_APPEND, OPERATION_DELETE, OPERATION_SET, OPERATION_SUBTRACT,
};
use wire::messages::{alter_configs as replace, incremental_alter_configs as edit};

use super::configs::{authorize, parse_resource};
use super::dead_letters;
use crate::api::{
    Access, Failure, HandlerResult, RequestContext, code_and_message, decode, error_text, merge,
    on, op, outcome, repeated, respond,
};
use crate::controller::{
    ControllerClient, UNEXPECTED_REPLY, decide_code, default_deadline, mode, require_level,
};
use crate::shard::Shard;

/// Handles AlterConfigs, which replaces all configs of each resource.
pub(crate) async fn alter_configs(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: replace::Request = decode(request)?;
    let resources = body.resources.iter();
    let duplicates = repeated(resources.map(|it| (it.resource_type, &it.resource_name)));
    let plan = |requested: &replace::Resource| {
        let (kind, name) = (requested.resource_type, &requested.resource_name);
        check_unique(&duplicates, kind, name)?;
        distinct(requested.configs.iter().map(|config| config.name.as_str()))?;
        let mut configs = Vec::with_capacity(requested.configs.len());
        for config in &requested.configs {
            configs.push((
                config.name.clone(),
                value(&config.name, config.value.as_ref())?,
            ));
        }
        Ok(ConfigAlteration {
            resource: alterable(context, kind, name)?,
            change: ConfigChanges::Replace(configs),
        })
    };
    let planned = body.resources.iter().map(plan).collect();
    let results = execute(context, controller, request, planned, body.validate_only).await;
    let responses: Vec<replace::ResourceResult> = body
        .resources
        .into_iter()
        .zip(results)
        .map(|(requested, result)| {
            let (error_code, error_message) = code_and_message(result);
            replace::ResourceResult {
                error_code,
                error_message,
                resource_type: requested.resource_type,
                resource_name: requested.resource_name,
            }
        })
        .collect();
    let codes = outcome(responses.iter().map(|response| response.error_code));
    let response = replace::Response {
        responses,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// Handles IncrementalAlterConfigs, which changes only the configs that the request names.
pub(crate) async fn incremental_alter_configs(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: edit::Request = decode(request)?;
    let resources = body.resources.iter();
    let duplicates = repeated(resources.map(|it| (it.resource_type, &it.resource_name)));
    let plan = |requested: &edit::Resource| {
        let (kind, name) = (requested.resource_type, &requested.resource_name);
        check_unique(&duplicates, kind, name)?;
        distinct(requested.configs.iter().map(|change| change.name.as_str()))?;
        let mut changes = Vec::with_capacity(requested.configs.len());
        for change in &requested.configs {
            changes.push((change.name.clone(), operation(change)?));
        }
        if kind == RESOURCE_BROKER {
            delete_other_names(&mut changes);
        }
        let change = ConfigChanges::Edit(changes);
        let resource = if kind == RESOURCE_TOPIC && may_suspend_cleanup(context, &change) {
            parse_resource(context.shard, kind, name)?
        } else {
            alterable(context, kind, name)?
        };
        Ok(ConfigAlteration { resource, change })
    };
    let planned = body.resources.iter().map(plan).collect();
    let results = execute(context, controller, request, planned, body.validate_only).await;
    let responses: Vec<edit::ResourceResult> = body
        .resources
        .into_iter()
        .zip(results)
        .map(|(requested, result)| {
            let (error_code, error_message) = code_and_message(result);
            edit::ResourceResult {
                error_code,
                error_message,
                resource_type: requested.resource_type,
                resource_name: requested.resource_name,
            }
        })
        .collect();
    let codes = outcome(responses.iter().map(|response| response.error_code));
    let response = edit::Response {
        responses,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// Makes the change of a key with two names replace a value that is stored under the other one.
fn delete_other_names(changes: &mut Vec<(String, ConfigOperation)>) {
    let others = changes
        .iter()
        .filter_map(|it| other_broker_config_name(&it.0));
    for other in others.collect::<Vec<_>>() {
        if changes.iter().all(|it| it.0 != other) {
            changes.push((other.to_owned(), ConfigOperation::Delete));
        }
    }
}

/// The type and name of each resource that appears more than once in a request.
type Repeated<'a> = BTreeSet<(i8, &'a String)>;

fn check_unique(duplicates: &Repeated<'_>, kind: i8, name: &String) -> Result<(), Failure> {
    if duplicates.contains(&(kind, name)) {
        let text = "appears more than once in the request".to_owned();
        return Err((ErrorCode::InvalidRequest, text));
    }
    Ok(())
}

/// Resolves the resource to alter. Unlike an empty broker name, an empty topic name does not select
/// a cluster-wide default.
fn alterable(
    context: &RequestContext<'_>,
    kind: i8,
    name: &str,
) -> Result<ConfigResource, Failure> {
    authorize(context, op::AlterConfigs, kind, name)?;
    if kind == RESOURCE_TOPIC && name.is_empty() {
        let text = "the topic name is empty".to_owned();
        return Err((ErrorCode::InvalidRequest, text));
    }
    resolve_for_alter(context.shard, kind, name)
}

/// Returns whether a copier only empties the `cleanup.policy` of a mirror, which must not delete
/// records by configs that the copier may not update. The controller refuses the repeated
/// `mirror.source` for any other topic.
fn may_suspend_cleanup(access: &Access, change: &ConfigChanges) -> bool {
    let ConfigChanges::Edit(all) = change else {
        return false;
    };
    let [
        (policy_key, ConfigOperation::Set(policy)),
        (source_key, ConfigOperation::Set(source)),
    ] = all.as_slice()
    else {
        return false;
    };
    policy_key == "cleanup.policy"
        && policy.is_empty()
        && source_key == SOURCE_KEY
        && !source.trim().is_empty()
        && access.permits(op::ClusterAction, on::Cluster)
}

fn operation(change: &edit::Change) -> Result<ConfigOperation, Failure> {
    let value = || value(&change.name, change.value.as_ref());
    match change.config_operation {
        OPERATION_SET => value().map(ConfigOperation::Set),
        OPERATION_DELETE => Ok(ConfigOperation::Delete),
        OPERATION_APPEND => value().map(ConfigOperation::Append),
        OPERATION_SUBTRACT => value().map(ConfigOperation::Subtract),
        other => Err((
            ErrorCode::InvalidRequest,
            format!("unknown operation {other}"),
        )),
    }
}

/// Fails if a config name appears twice. This is checked before the resource is resolved.
fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let text = format!("config '{name}' appears twice");
            return Err((ErrorCode::InvalidRequest, text));
        }
    }
    Ok(())
}

fn value(name: &str, value: Option<&String>) -> Result<String, Failure> {
    let missing = || {
        (
            ErrorCode::InvalidRequest,
            format!("config '{name}' has no value"),
        )
    };
    value.cloned().ok_or_else(missing)
}

/// Sends the valid alterations to the controller, and returns one result per resource in request
/// order.
async fn execute(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    mut planned: Vec<Result<ConfigAlteration, Failure>>,
    validate_only: bool,
) -> Vec<Result<(), Failure>> {
    for plan in &mut planned {
        if plan.as_ref().is_ok_and(is_promotion)
            && let Err(code) = context.authorize(op::ClusterAction, on::Cluster)
        {
            let text = "promoting a mirror needs ClusterAction on the cluster".to_owned();
            *plan = Err((code, text));
        }
        if let Ok(alteration) = plan
            && let Err(failure) = dead_letters::authorize(context, alteration)
        {
            *plan = Err(failure);
        }
        if !validate_only
            && let Some(level) = plan.as_ref().ok().and_then(needed_level)
            && (level != LEVEL_TIERS || context.shard.config.remote.is_enabled)
            && let Err(error) = require_level(context.shard, controller, level).await
        {
            *plan = Err(error.into());
        }
    }
    let alter = Control::AlterConfigs {
        resources: planned.iter().flatten().cloned().collect(),
        mode: mode(validate_only),
    };
    let deadline = default_deadline(request);
    let executed = match controller.execute_for(context, alter, deadline).await {
        Ok(Controlled::AlterConfigs(results)) => Ok(results),
        Ok(_) => Err(UNEXPECTED_REPLY),
        Err(error) => Err(error.into()),
    };
    let results = merge(planned, executed).map(|result| {
        let (ConfigAlteration { resource, change }, result) = result?;
        result.map_err(|error| (code(&resource, &error), error_text(&error)))?;
        if !validate_only {
            audit(context, &resource, &change);
        }
        Ok(())
    });
    results.collect()
}

/// A promotion ends the copy for good, so it is not left to those who may alter the topic's configs.
fn is_promotion(alteration: &ConfigAlteration) -> bool {
    let promotes = |name: &str, value: &str| name == SOURCE_KEY && value.trim().is_empty();
    sets_any(alteration, promotes)
}

fn sets_any(alteration: &ConfigAlteration, is_wanted: impl Fn(&str, &str) -> bool) -> bool {
    match &alteration.change {
        ConfigChanges::Replace(all) => all.iter().any(|(name, value)| is_wanted(name, value)),
        ConfigChanges::Edit(all) => all.iter().any(|(name, operation)| {
            matches!(operation, ConfigOperation::Set(value) if is_wanted(name, value))
        }),
    }
}

pub(super) fn enables_tiering(name: &str, value: &str) -> bool {
    name == REMOTE_STORAGE_ENABLE && value.trim().eq_ignore_ascii_case("true")
}

/// Returns the metadata level that a change of configs needs.
fn needed_level(alteration: &ConfigAlteration) -> Option<u16> {
    let is_for_shares = match &alteration.change {
        ConfigChanges::Replace(all) => all.iter().any(|it| it.0.starts_with(SHARE_PREFIX)),
        ConfigChanges::Edit(all) => all.iter().any(|it| it.0.starts_with(SHARE_PREFIX)),
    };
    let names_topic = |name: &str, value: &str| name == TOPIC_NAME && !value.trim().is_empty();
    match alteration.resource {
        ConfigResource::Group(_) if sets_any(alteration, names_topic) => Some(LEVEL_DEAD_LETTERS),
        ConfigResource::Group(_) if is_for_shares => Some(LEVEL_SHARE_GROUPS),
        ConfigResource::Group(_) => Some(LEVEL_TRANSACTIONS),
        ConfigResource::Topic(_) if sets_any(alteration, enables_tiering) => Some(LEVEL_TIERS),
        _ => None,
    }
}

fn audit(access: &Access, resource: &ConfigResource, change: &ConfigChanges) {
    let (verb, items): (_, Vec<String>) = match change {
        ConfigChanges::Replace(all) => (
            "replaced",
            all.iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect(),
        ),
        ConfigChanges::Edit(all) => {
            let item = |(name, operation): &(String, ConfigOperation)| match operation {
                ConfigOperation::Set(value) => format!("{name}={value}"),
                ConfigOperation::Delete => format!("{name} deleted"),
                ConfigOperation::Append(value) => format!("{name}+={value}"),
                ConfigOperation::Subtract(value) => format!("{name}-={value}"),
            };
            ("altered", all.iter().map(item).collect())
        }
    };
    // Only accepted changes get here, and no secret can be changed at run time.
    let (alter, items) = (op::AlterConfigs, items.join(", "));
    match resource {
        ConfigResource::Topic(name) if may_suspend_cleanup(access, change) => access.audit_change(
            op::ClusterAction,
            on::Cluster,
            format_args!("{verb} configs of topic {name}: {items}"),
        ),
        ConfigResource::Topic(name) => access.audit_change(
            alter,
            on::Topic(name.as_str()),
            format_args!("{verb} configs: {items}"),
        ),
        ConfigResource::Group(name) => access.audit_change(
            alter,
            on::Group(name),
            format_args!("{verb} configs: {items}"),
        ),
        ConfigResource::Broker(node) => access.audit_change(
            alter,
            on::Cluster,
            format_args!("{verb} configs of broker {node}: {items}"),
        ),
        ConfigResource::AllBrokers => access.audit_change(
            alter,
            on::Cluster,
            format_args!("{verb} configs of all brokers: {items}"),
        ),
    }
}

/// Maps a controller error to its error code. For an invalid broker config, Kafka returns
/// INVALID_REQUEST rather than INVALID_CONFIG.
fn code(resource: &ConfigResource, error: &DecideError) -> ErrorCode {
    match (resource, error) {
        (
            ConfigResource::Broker(_) | ConfigResource::AllBrokers,
            DecideError::ConfigRefused { .. },
        ) => ErrorCode::InvalidRequest,
        _ => decide_code(error),
    }
}

/// Resolves a resource to alter. Any registered broker is accepted, because the controller stores
/// the configs of all brokers.
fn resolve_for_alter(shard: &Shard, kind: i8, name: &str) -> Result<ConfigResource, Failure> {
    let node = name.parse().map(NodeId).ok();
    let broker = node.filter(|&node| shard.image().broker(node).is_some());
    match broker {
        Some(broker) if kind == RESOURCE_BROKER => Ok(ConfigResource::Broker(broker)),
        _ => parse_resource(shard, kind, name),
    }
}
