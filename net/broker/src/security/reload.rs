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
use crate::api::{HandlerResult, RequestContext, decode, on, op, outcome, refusal_text, respond};
use crate::shard::Shard;

/// Handles an IncrementalAlterConfigs request that only names this node's stores, and returns
/// `None` for any other request. No path from a request is ever opened.
pub(crate) async fn reload_stores(
    context: &RequestContext<'_>,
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
            let reloaded = reload(shard).await;
            reloaded.map_err(|reason| (ErrorCode::InvalidRequest, reason))
        }
    };
    let (code, error_message) = result.err().unzip();
    let error_code = code.unwrap_or(ErrorCode::None).code();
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

async fn reload(shard: &Shard) -> Result<(), String> {
    let reload = |shard: Rc<Shard>| async move { shard.service::<Certificates>().reload().await };
    let reloaded = shard.run_on(ShardId(0), Queue::Latency, reload).await.await;
    reloaded
        .map_err(|it| it.to_string())?
        .map_err(|it| it.to_string())
}
