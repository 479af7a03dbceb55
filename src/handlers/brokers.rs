//! UnregisterBroker (64): who belongs to the cluster.

use std::rc::Rc;

use server::{Reply, Request};
use types::{ErrorCode, NodeId};
use wire::messages::unregister_broker::{Request as Body, Response};

use crate::drivers::controller::control_until;
use crate::handlers::failure;
use crate::handlers::forwarding::default_deadline;
use crate::handlers::message::{answer, decode, outcome};
use crate::shard::Shard;

/// Removes a broker that is gone for good; one that runs stays.
pub(super) async fn unregister_broker(shard: &Rc<Shard>, request: &Request) -> Reply {
    let body: Body = match decode(request) {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let id = body.broker_id;
    if shard.is_clustered() {
        let done = control_until(
            &shard.mesh,
            controller::Request::UnregisterBroker(NodeId(id)),
            default_deadline(request),
        )
        .await;
        let refused = done.err();
        let code = refused
            .as_ref()
            .map_or(ErrorCode::None, failure::control_code);
        let response = Response {
            error_code: code.code(),
            error_message: refused.map(|error| failure::text(&error)),
            ..Default::default()
        };
        return answer(&response, request.version, outcome([response.error_code]));
    }
    let (code, reason) = if shard.image().broker(NodeId(id)).is_none() {
        let reason = format!("Broker ID {id} is not currently registered");
        (ErrorCode::BrokerIdNotRegistered, reason)
    } else {
        // Kafka takes it out, and its clients find no broker any more.
        (ErrorCode::InvalidRequest, format!("broker {id} is running"))
    };
    let response = Response {
        error_code: code.code(),
        error_message: Some(reason),
        ..Default::default()
    };
    answer(&response, request.version, outcome([response.error_code]))
}
