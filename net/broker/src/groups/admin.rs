//! Group administration: DescribeGroups (15), ListGroups (16) and DeleteGroups (42).

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coordinator::{
    Described, DescribedMember, GroupError, GroupId, List, Request as GroupRequest,
    Response as GroupResponse,
};
use runtime::loggable;
use server::{Reply, Request};
use types::ErrorCode;
use wire::messages::{delete_groups, describe_groups, list_groups};

use super::coordinators::Coordinators;
use super::error::code;
use super::routing::{PendingResponse, allowed_group, list, submit};
use crate::api::{
    HandlerResult, Op, PendingChange, RequestContext, decode, limit_repeats, logged_sender, on, op,
    outcome, refusal_text, respond, respond_later,
};
use crate::controller::default_deadline;
use crate::shard::log_event;

/// The state reported for a group that does not exist.
const DEAD: &str = "Dead";

/// The first version that returns an error for an unknown group (KIP-1043).
const NOT_FOUND_VERSION: i16 = 6;

/// Handles DescribeGroups.
pub(crate) async fn describe_groups(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: describe_groups::Request = decode(request)?;
    let version = request.version;
    let groups = limit_repeats(body.groups, String::clone);
    let mut submitted = Vec::with_capacity(groups.len());
    for group in groups {
        let submission = submit_for_group(
            context,
            coordinators,
            op::Describe,
            &group,
            GroupRequest::Describe,
        )
        .await;
        let operations = if body.include_authorized_operations {
            context.operations(on::Group(&group))
        } else {
            i32::MIN
        };
        submitted.push((group, submission, operations));
    }
    Ok(Reply::later(async move {
        let mut groups = Vec::with_capacity(submitted.len());
        for (group_id, submission, operations) in submitted {
            let result = match submission {
                Ok(pending) => pending.response().await,
                Err(code) => {
                    groups.push(describe_error(group_id, code.code()));
                    continue;
                }
            };
            let described = match result {
                Ok(GroupResponse::Describe(Ok(group))) => described(group_id, group, operations),
                Ok(GroupResponse::Describe(Err(GroupError::GroupNotFound))) => {
                    unknown_group(group_id, version, operations)
                }
                Ok(GroupResponse::Describe(Err(error))) | Err(error) => {
                    describe_error(group_id, code(error))
                }
                Ok(_) => describe_error(group_id, ErrorCode::UnknownServerError.code()),
            };
            groups.push(described);
        }
        let codes = outcome(groups.iter().map(|group| group.error_code));
        let response = describe_groups::Response {
            groups,
            ..Default::default()
        };
        respond_later(&response, version, codes)
    }))
}

/// Submits a request whose only argument is the group ID.
async fn submit_for_group(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    operation: impl Op,
    group: &str,
    request: impl Fn(GroupId) -> GroupRequest,
) -> Result<PendingResponse, ErrorCode> {
    let group = allowed_group(context, operation, group)?;
    let request = request(GroupId::clone(&group));
    Ok(submit(context.shard, coordinators, &group, request).await)
}

fn described(group_id: String, group: Described, operations: i32) -> describe_groups::Group {
    let member = |member: DescribedMember| describe_groups::Member {
        member_id: member.member.as_str().to_owned(),
        group_instance_id: member.instance.map(|instance| instance.as_str().to_owned()),
        client_id: member.client_id.as_str().to_owned(),
        client_host: member.client_host.as_str().to_owned(),
        member_metadata: Bytes::copy_from_slice(&member.metadata),
        member_assignment: Bytes::copy_from_slice(&member.assignment),
    };
    describe_groups::Group {
        group_id,
        group_state: group.state.name().to_owned(),
        protocol_type: group.protocol_type.as_str().to_owned(),
        protocol_data: group.protocol.as_str().to_owned(),
        members: group.members.into_iter().map(member).collect(),
        authorized_operations: operations,
        ..Default::default()
    }
}

fn unknown_group(group_id: String, version: i16, operations: i32) -> describe_groups::Group {
    let dead = describe_groups::Group {
        group_state: DEAD.to_owned(),
        ..Default::default()
    };
    if version < NOT_FOUND_VERSION {
        return describe_groups::Group {
            group_id,
            authorized_operations: operations,
            ..dead
        };
    }
    describe_groups::Group {
        error_code: ErrorCode::GroupIdNotFound.code(),
        error_message: Some(format!("Group {group_id} not found.")),
        group_id,
        ..dead
    }
}

fn describe_error(group_id: String, error_code: i16) -> describe_groups::Group {
    describe_groups::Group {
        error_code,
        group_id,
        ..Default::default()
    }
}

/// Handles ListGroups.
pub(crate) async fn list_groups(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: list_groups::Request = decode(request)?;
    let filters = List {
        states: body.states_filter,
        types: body.types_filter,
    };
    let mut response = list_groups::Response::default();
    match list(coordinators, filters).await {
        Ok(mut listed) => {
            if !context.permits(op::Describe, on::Cluster) {
                listed.retain(|it| context.permits(op::Describe, on::Group(it.group.as_str())));
            }
            let group = |listed: coordinator::Listed| list_groups::Group {
                group_id: listed.group.as_str().to_owned(),
                protocol_type: listed.protocol_type.as_str().to_owned(),
                group_state: listed.state.name().to_owned(),
                group_type: listed.group_type.name().to_owned(),
            };
            response.groups = listed.into_iter().map(group).collect();
        }
        Err(error) => response.error_code = code(error),
    }
    let codes = outcome([response.error_code]);
    respond(&response, request.version, codes)
}

/// Handles DeleteGroups. Only empty groups can be deleted.
pub(crate) async fn delete_groups(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: delete_groups::Request = decode(request)?;
    let version = request.version;
    // Duplicate group names are ignored.
    let names: BTreeSet<String> = body.groups_names.into_iter().collect();
    let mut submitted = Vec::with_capacity(names.len());
    for group in names {
        let submission = submit_deletion(context, coordinators, request, &group).await;
        submitted.push((group, submission));
    }
    let access = context.access.clone();
    let events = Rc::clone(&context.shard.events);
    let client = logged_sender(context.session, request);
    Ok(Reply::later(async move {
        let mut results = Vec::with_capacity(submitted.len());
        for (group_id, submission) in submitted {
            let (error_code, error_message) = match submission {
                Err(code @ ErrorCode::GroupAuthorizationFailed) => {
                    (code.code(), Some(refusal_text(code)))
                }
                Err(code) => (code.code(), None),
                Ok((pending, change)) => {
                    let result = match pending.response().await {
                        Ok(GroupResponse::DeleteGroup(Ok(()))) => (0, None),
                        Ok(GroupResponse::DeleteGroup(Err(error))) | Err(error) => {
                            (code(error), Some(error.to_string()))
                        }
                        Ok(_) => (ErrorCode::UnknownServerError.code(), None),
                    };
                    change.finish(result.0);
                    result
                }
            };
            if error_code == 0 {
                let group = loggable(&group_id);
                log_event!(info, events.deletions, Some(&client), group, "deleted a group", {
                    group,
                    reason = "a client sent DeleteGroups"
                });
                let change = format_args!("deleted group {group_id}");
                access.audit_change(op::Delete, on::Group(&group_id), change);
            }
            results.push(delete_groups::GroupResult {
                group_id,
                error_code,
                error_message,
            });
        }
        let codes = outcome(results.iter().map(|result| result.error_code));
        let response = delete_groups::Response {
            results,
            ..Default::default()
        };
        respond_later(&response, version, codes)
    }))
}

async fn submit_deletion(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    name: &str,
) -> Result<(PendingResponse, PendingChange), ErrorCode> {
    let group = allowed_group(context, op::Delete, name)?;
    let change = context.begin_change(default_deadline(request), || {
        format!("deleted group {name}")
    });
    let change = change.await.or(Err(ErrorCode::RequestTimedOut))?;
    let delete = GroupRequest::DeleteGroup(GroupId::clone(&group));
    Ok((
        submit(context.shard, coordinators, &group, delete).await,
        change,
    ))
}
