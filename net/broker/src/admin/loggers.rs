//! Changes the levels of this node's loggers with IncrementalAlterConfigs (KIP-412).

use server::Request;
use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::describe_configs::RESOURCE_BROKER_LOGGER;
use wire::messages::incremental_alter_configs::{
    Change, OPERATION_DELETE, OPERATION_SET, Request as Body, Resource, ResourceResult, Response,
};

use crate::api::{
    Failure, HandlerResult, RequestContext, code_and_message, decode, on, op, outcome,
    refusal_text, respond,
};
use crate::shard::Loggers;

/// Kafka's levels, each with the one that it means here.
const LEVELS: [(&str, &str); 6] = [
    ("FATAL", "error"),
    ("ERROR", "error"),
    ("WARN", "warn"),
    ("INFO", "info"),
    ("DEBUG", "debug"),
    ("TRACE", "trace"),
];

/// Handles a request that only names the loggers of a broker, and returns `None` for any other.
/// Kafka's clients send such a request to that broker, and it must not go to the controller.
pub(crate) fn alter_loggers(
    context: &RequestContext<'_>,
    request: &Request,
) -> Option<HandlerResult> {
    if request.key != ApiKey::IncrementalAlterConfigs {
        return None;
    }
    let body: Body = decode(request).ok()?;
    let [resource] = &body.resources[..] else {
        return None;
    };
    if resource.resource_type != RESOURCE_BROKER_LOGGER {
        return None;
    }
    let (error_code, error_message) =
        code_and_message(alter(context, resource, body.validate_only));
    let response = Response {
        responses: vec![ResourceResult {
            error_code,
            error_message,
            resource_type: RESOURCE_BROKER_LOGGER,
            resource_name: resource.resource_name.clone(),
        }],
        ..Response::default()
    };
    Some(respond(&response, request.version, outcome([error_code])))
}

fn alter(
    context: &RequestContext<'_>,
    resource: &Resource,
    validate_only: bool,
) -> Result<(), Failure> {
    let allowed = context.authorize(op::AlterConfigs, on::Cluster);
    allowed.map_err(|code| (code, refusal_text(code)))?;
    let node = context.shard.node();
    let loggers = context.shard.loggers.get();
    let Some(loggers) = loggers.filter(|_| resource.resource_name == node.to_string()) else {
        let text = format!("this is broker {node}, which can only change its own loggers");
        return Err((ErrorCode::InvalidRequest, text));
    };
    if resource.configs.len() > Loggers::names().count() {
        let text = "the request names a logger twice, or one that does not exist".to_owned();
        return Err((ErrorCode::InvalidRequest, text));
    }
    let changes: Result<Vec<_>, _> = resource.configs.iter().map(parse).collect();
    for (logger, level) in changes?.into_iter().filter(|_| !validate_only) {
        loggers.set(logger, level);
        let change = format_args!("set the logger {logger} to {}", loggers.level(logger));
        context.audit_change(op::AlterConfigs, on::Cluster, change);
    }
    Ok(())
}

/// Returns the logger and its new level, which is `None` if it is to inherit one.
fn parse(change: &Change) -> Result<(&'static str, Option<&'static str>), Failure> {
    let Some(logger) = Loggers::names().find(|&it| it == change.name) else {
        let names = Loggers::names().collect::<Vec<_>>().join(", ");
        let text = format!("there is no such logger; the loggers are {names}");
        return Err((ErrorCode::InvalidConfig, text));
    };
    match change.config_operation {
        OPERATION_DELETE => Ok((logger, None)),
        OPERATION_SET => {
            let value = change.value.as_deref().unwrap_or_default().trim();
            let found = LEVELS.iter().find(|it| it.0.eq_ignore_ascii_case(value));
            found.map(|it| (logger, Some(it.1))).ok_or_else(|| {
                let levels = LEVELS.map(|it| it.0).join(", ");
                let text = format!("the level of the logger {logger} must be one of: {levels}");
                (ErrorCode::InvalidConfig, text)
            })
        }
        _ => {
            let text = "the level of a logger can only be set or deleted".to_owned();
            Err((ErrorCode::InvalidRequest, text))
        }
    }
}
