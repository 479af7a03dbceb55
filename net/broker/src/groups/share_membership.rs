//! ShareGroupHeartbeat (76) and ShareGroupDescribe (77). They are subsets of the consumer protocol's
//! requests, whose code they use.

use controller::image::LEVEL_SHARE_GROUPS;
use coordinator::{ConsumerHeartbeat, GroupId, Request as GroupRequest};
use server::Request;
use types::ErrorCode;
use wire::messages::{
    consumer_group_describe, consumer_group_heartbeat, share_group_describe, share_group_heartbeat,
};

use super::consumer_describe::describe_all;
use super::consumer_heartbeat::{JOIN_EPOCH, authorize, explain, heartbeat, submit_heartbeat};
use super::coordinators::Coordinators;
use crate::api::{Allowed, Failure, HandlerResult, RequestContext, decode, error_text, op};
use crate::controller::require_level;

const LEAVE_EPOCH: i32 = -1;

/// Handles ShareGroupHeartbeat.
pub(crate) async fn share_group_heartbeat(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: share_group_heartbeat::Request = decode(request)?;
    let body = consumer_group_heartbeat::Request {
        group_id: body.group_id,
        member_id: body.member_id,
        member_epoch: body.member_epoch,
        rack_id: body.rack_id,
        subscribed_topic_names: body.subscribed_topic_names,
        ..Default::default()
    };
    let admitted = admit(context, coordinators, request, &body).await;
    let convert = |it: consumer_group_heartbeat::Response| share_group_heartbeat::Response {
        throttle_time_ms: it.throttle_time_ms,
        error_code: it.error_code,
        error_message: it.error_message,
        member_id: it.member_id,
        member_epoch: it.member_epoch,
        heartbeat_interval_ms: it.heartbeat_interval_ms,
        assignment: it.assignment,
    };
    submit_heartbeat(context, coordinators, request, admitted, convert).await
}

/// Authorizes and validates a heartbeat. The first member of any share group raises the metadata
/// level.
async fn admit(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    body: &consumer_group_heartbeat::Request,
) -> Result<(Allowed<op::Read, GroupId>, Box<ConsumerHeartbeat>), Failure> {
    let group = authorize(context, body)?;
    if let Some(text) = inconsistency(body) {
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    let mut beat = Box::new(heartbeat(context, request, body).map_err(explain)?);
    beat.is_share = true;
    if beat.epoch == JOIN_EPOCH {
        let raised = require_level(context.shard, &coordinators.controller, LEVEL_SHARE_GROUPS);
        raised.await.inspect_err(|error| {
            (coordinators.shared.logger).warn(&body.group_id, &error_text(error));
        })?;
    }
    Ok((group, beat))
}

/// Returns why a request is invalid in any state of the group.
fn inconsistency(body: &consumer_group_heartbeat::Request) -> Option<&'static str> {
    let is_blank = |text: &String| text.trim().is_empty();
    let lacks_topics = (body.subscribed_topic_names.as_ref()).is_none_or(Vec::is_empty);
    Some(if is_blank(&body.member_id) {
        "the member ID is empty"
    } else if is_blank(&body.group_id) {
        "the group ID is empty"
    } else if body.rack_id.as_ref().is_some_and(is_blank) {
        "the rack ID is empty"
    } else if body.member_epoch == JOIN_EPOCH && lacks_topics {
        "a joining member must send topic names"
    } else if body.member_epoch < LEAVE_EPOCH {
        "the member epoch is less than -1"
    } else {
        return None;
    })
}

/// Handles ShareGroupDescribe.
pub(crate) async fn share_group_describe(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: share_group_describe::Request = decode(request)?;
    let body = consumer_group_describe::Request {
        group_ids: body.group_ids,
        include_authorized_operations: body.include_authorized_operations,
    };
    let build = |groups: Vec<consumer_group_describe::Group>| share_group_describe::Response {
        groups: groups.into_iter().map(share_group).collect(),
        ..Default::default()
    };
    let ask = GroupRequest::ShareDescribe;
    Ok(describe_all(context, coordinators, (body, request.version), ask, build).await)
}

fn share_group(group: consumer_group_describe::Group) -> share_group_describe::Group {
    let member = |it: consumer_group_describe::Member| share_group_describe::Member {
        member_id: it.member_id,
        rack_id: it.rack_id,
        member_epoch: it.member_epoch,
        client_id: it.client_id,
        client_host: it.client_host,
        subscribed_topic_names: it.subscribed_topic_names,
        assignment: it.assignment,
    };
    share_group_describe::Group {
        error_code: group.error_code,
        error_message: group.error_message,
        group_id: group.group_id,
        group_state: group.group_state,
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor_name,
        members: group.members.into_iter().map(member).collect(),
        authorized_operations: group.authorized_operations,
    }
}
