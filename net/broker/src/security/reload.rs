//! Reloads the certificates on request. Kafka's operators do this by setting the location of a
//! store to its present value.

use std::rc::Rc;

use runtime::Queue;
use server::Request;
use types::{ErrorCode, ShardId};
use wire::api::ApiKey;
use wire::messages::describe_configs::RESOURCE_BROKER;
use wire::messages::incremental_alter_configs::{
    Change, OPERATION_SET, Request as Body, Resource, ResourceResult, Response,
};

use super::certificates::Certificates;
use crate::api::{
    HandlerResult, RequestContext, code_and_message, decode, on, op, outcome, refusal_text, respond,
};
use crate::shard::Sharded;

/// Handles an IncrementalAlterConfigs request that only names this node's stores, and returns
/// `None` for any other request. No path from a request is ever opened.
pub(crate) async fn reload_stores(
    context: &RequestContext<'_>,
    certificates: &Sharded<Certificates>,
    request: &Request,
) -> Option<HandlerResult> {
    let (shard, security) = (context.shard, &context.shard.config.security);
    if request.key != ApiKey::IncrementalAlterConfigs || !security.has_tls_listener() {
        return None;
    }
    let body: Body = decode(request).ok()?;
    let is_unchanged = |it: &Change| {
        let path = it.value.as_deref().unwrap_or_default();
        it.config_operation == OPERATION_SET && security.is_store_at(&it.name, path)
    };
    let is_reload = |it: &Resource| {
        it.resource_type == RESOURCE_BROKER
            && it.resource_name == shard.node().to_string()
            && !it.configs.is_empty()
            && it.configs.iter().all(is_unchanged)
    };
    if !matches!(&body.resources[..], [resource] if is_reload(resource)) {
        return None;
    }
    let result = match context.authorize(op::AlterConfigs, on::Cluster).err() {
        Some(code) => Err((code, refusal_text(code))),
        None if body.validate_only => Ok(()),
        None => {
            let change = format_args!("asked to reload the certificates");
            context.audit_change(op::AlterConfigs, on::Cluster, change);
            let reloaded = reload(certificates).await;
            reloaded.map_err(|reason| (ErrorCode::InvalidRequest, reason))
        }
    };
    let (error_code, error_message) = code_and_message(result);
    let response = Response {
        responses: vec![ResourceResult {
            error_code,
            error_message,
            resource_type: RESOURCE_BROKER,
            resource_name: shard.node().to_string(),
        }],
        ..Response::default()
    };
    Some(respond(&response, request.version, outcome([error_code])))
}

async fn reload(certificates: &Sharded<Certificates>) -> Result<(), String> {
    let reload = |_, it: Rc<Certificates>| async move { it.reload().await };
    let reloaded = certificates.run_on(ShardId(0), Queue::Latency, reload);
    reloaded
        .await
        .await
        .map_err(|it| it.to_string())?
        .map_err(|it| it.to_string())
}
