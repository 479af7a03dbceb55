//! Group membership: JoinGroup (11), Heartbeat (12), LeaveGroup (13) and SyncGroup (14).

use std::rc::Rc;

use bytes::Bytes;
use coordinator::{
    Claim, GroupError, GroupId, Heartbeat, Join, JoinError, Joined, KnownMember, Leave,
    LeavingMember, Protocol, Request as GroupRequest, Response as GroupResponse, SkipAssignment,
    Sync, Synced, Text,
};
use server::{Reply, Request, Session};
use types::ErrorCode;
use wire::messages::{heartbeat, join_group, leave_group, sync_group};

use super::coordinators::Coordinators;
use super::error::{code, code_of, parse, parse_optional};
use super::routing::{PendingResponse, allowed_group, submit};
use crate::api::{
    HandlerResult, RequestContext, Requester, affinity, decode, op, outcome, respond, respond_later,
};

/// The first version in which a new member must rejoin with an assigned member ID (KIP-394).
const KNOWN_MEMBER_VERSION: i16 = 4;
/// The first JoinGroup version whose protocol name is nullable.
const NULL_PROTOCOL_VERSION: i16 = 7;
/// The first version that lets the group leader skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;
/// The first SyncGroup version that must include the protocol type and name (KIP-559).
const PROTOCOL_REQUIRED_VERSION: i16 = 5;
/// The first LeaveGroup version that takes several members.
const BATCHED_LEAVE_VERSION: i16 = 3;

/// Handles JoinGroup. The response is delayed until the join phase completes.
pub(crate) async fn join_group(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let body: join_group::Request = decode(request)?;
    let version = request.version;
    let group = allowed_group(context, op::Read, &body.group_id);
    let (group, join) = match group.and_then(|group| Ok((group, join(&body, session, request)?))) {
        Ok(parsed) => parsed,
        Err(code) => {
            let is_forbidden = code == ErrorCode::GroupAuthorizationFailed;
            let member = if is_forbidden {
                String::new()
            } else {
                body.member_id
            };
            let rejected = join_error(member, code.code(), version);
            return respond(&rejected, version, outcome([code.code()]));
        }
    };
    let pending = submit(
        shard,
        coordinators,
        &group,
        GroupRequest::Join(Box::new(join)),
    )
    .await;
    let (logger, session) = (coordinators.shared.logger.clone(), Rc::clone(session));
    Ok(Reply::later(async move {
        let response = match pending.response().await {
            Ok(GroupResponse::Join(Ok(joined))) => joined_response(joined),
            Ok(GroupResponse::Join(Err(JoinError { member, error }))) => {
                logger.error(group.as_str(), Some(&session), error);
                join_error(member.as_str().to_owned(), code(error), version)
            }
            Ok(_) => join_error(
                body.member_id,
                ErrorCode::UnknownServerError.code(),
                version,
            ),
            // Like Kafka, return an empty member ID if the request did not reach the group.
            Err(error) => join_error(String::new(), code(error), version),
        };
        respond_later(&response, version, outcome([response.error_code]))
    }))
}

fn join(
    body: &join_group::Request,
    session: &Session,
    request: &Request,
) -> Result<Join, ErrorCode> {
    let version = request.version;
    let protocol = |protocol: &join_group::Protocol| {
        Ok(Protocol {
            name: parse(&protocol.name)?,
            metadata: protocol.metadata.as_ref().into(),
        })
    };
    let host = format!("/{}", session.peer().ip().to_canonical());
    Ok(Join {
        group: parse(&body.group_id)?,
        member: parse(&body.member_id)?,
        instance: parse_optional(body.group_instance_id.as_deref())?,
        client_id: parse(request.client_id.as_str())?,
        client_host: parse(&host)?,
        user: session.principal().clone(),
        reason: (body.reason.as_deref().filter(|it| !it.is_empty()))
            .and_then(|it| runtime::loggable(it).parse().ok()),
        session_timeout_ms: body.session_timeout_ms,
        rebalance_timeout_ms: if version == 0 {
            body.session_timeout_ms
        } else {
            body.rebalance_timeout_ms
        },
        protocol_type: parse(&body.protocol_type)?,
        protocols: body
            .protocols
            .iter()
            .map(protocol)
            .collect::<Result<_, ErrorCode>>()?,
        known_member: if version >= KNOWN_MEMBER_VERSION {
            KnownMember::Required
        } else {
            KnownMember::Optional
        },
        skip_assignment: if version >= SKIP_ASSIGNMENT_VERSION {
            SkipAssignment::Supported
        } else {
            SkipAssignment::Unsupported
        },
        random: runtime::random_bytes(),
    })
}

fn joined_response(joined: Joined) -> join_group::Response {
    let member = |member: coordinator::JoinedMember| join_group::Member {
        member_id: member.member.as_str().to_owned(),
        group_instance_id: member.instance.map(|instance| instance.as_str().to_owned()),
        metadata: Bytes::copy_from_slice(&member.metadata),
    };
    join_group::Response {
        generation_id: joined.generation,
        protocol_type: joined.protocol_type.as_ref().map(text),
        protocol_name: Some(joined.protocol.as_ref().map_or_default(text)),
        leader: joined
            .leader
            .map_or_default(|leader| leader.as_str().to_owned()),
        skip_assignment: joined.skip_assignment,
        member_id: joined.member.as_str().to_owned(),
        members: joined.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

fn join_error(member_id: String, error_code: i16, version: i16) -> join_group::Response {
    join_group::Response {
        error_code,
        member_id,
        generation_id: -1,
        protocol_name: (version < NULL_PROTOCOL_VERSION).then(String::new),
        ..Default::default()
    }
}

fn text(text: &Text) -> String {
    text.as_str().to_owned()
}

/// Parses the identity and generation that a member claims.
pub(super) fn claim(
    member: &str,
    instance: Option<&str>,
    generation: i32,
) -> Result<Claim, ErrorCode> {
    Ok(Claim {
        member: parse(member)?,
        instance: parse_optional(instance)?,
        generation,
    })
}

/// Handles SyncGroup. The response is delayed until the group leader has sent the assignment.
pub(crate) async fn sync_group(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: sync_group::Request = decode(request)?;
    let version = request.version;
    let checked = check_protocol_fields(&body, version);
    let group = checked.and_then(|()| allowed_group(context, op::Read, &body.group_id));
    let (group, sync) = match group.and_then(|group| Ok((group, sync(&body)?))) {
        Ok(parsed) => parsed,
        Err(code) => return respond(&sync_error(code.code()), version, outcome([code.code()])),
    };
    let pending = submit(shard, coordinators, &group, GroupRequest::Sync(sync)).await;
    Ok(Reply::later(async move {
        let response = match pending.response().await {
            Ok(GroupResponse::Sync(Ok(synced))) => synced_response(&synced),
            Ok(GroupResponse::Sync(Err(error))) | Err(error) => sync_error(code(error)),
            Ok(_) => sync_error(ErrorCode::UnknownServerError.code()),
        };
        respond_later(&response, version, outcome([response.error_code]))
    }))
}

/// Checks that the protocol type and name are present if the version requires them.
fn check_protocol_fields(body: &sync_group::Request, version: i16) -> Result<(), ErrorCode> {
    if version >= PROTOCOL_REQUIRED_VERSION
        && (body.protocol_type.is_none() || body.protocol_name.is_none())
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    Ok(())
}

fn sync(body: &sync_group::Request) -> Result<Sync, ErrorCode> {
    let assignment = |assignment: &sync_group::Assignment| {
        let member = parse(&assignment.member_id)?;
        Ok((member, assignment.assignment.as_ref().into()))
    };
    Ok(Sync {
        group: parse(&body.group_id)?,
        claim: claim(
            &body.member_id,
            body.group_instance_id.as_deref(),
            body.generation_id,
        )?,
        protocol_type: parse_optional(body.protocol_type.as_deref())?,
        protocol: parse_optional(body.protocol_name.as_deref())?,
        assignments: body
            .assignments
            .iter()
            .map(assignment)
            .collect::<Result<_, ErrorCode>>()?,
    })
}

fn synced_response(synced: &Synced) -> sync_group::Response {
    sync_group::Response {
        protocol_type: synced.protocol_type.as_ref().map(text),
        protocol_name: synced.protocol.as_ref().map(text),
        assignment: Bytes::copy_from_slice(&synced.assignment),
        ..Default::default()
    }
}

fn sync_error(error_code: i16) -> sync_group::Response {
    sync_group::Response {
        error_code,
        ..Default::default()
    }
}

/// Handles Heartbeat.
pub(crate) async fn heartbeat(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: heartbeat::Request = decode(request)?;
    let version = request.version;
    let group = allowed_group(context, op::Read, &body.group_id);
    let pending = match group.and_then(|group| Ok((group, parse_heartbeat(&body)?))) {
        Ok((group, parsed)) => {
            submit(shard, coordinators, &group, GroupRequest::Heartbeat(parsed)).await
        }
        Err(code) => return heartbeat_response(code.code(), version),
    };
    affinity::record_group_request(context, request, Requester::Member, pending.owner(shard));
    // The result is already known, so respond without a deferred reply.
    if let PendingResponse::Rejected(error) = pending {
        return heartbeat_response(code(error), version);
    }
    Ok(Reply::later(async move {
        let error_code = match pending.response().await {
            Ok(GroupResponse::Heartbeat(result)) => code_of(&result),
            Ok(_) => ErrorCode::UnknownServerError.code(),
            Err(error) => code(error),
        };
        let response = heartbeat::Response {
            error_code,
            ..Default::default()
        };
        respond_later(&response, version, outcome([error_code]))
    }))
}

fn parse_heartbeat(body: &heartbeat::Request) -> Result<Heartbeat, ErrorCode> {
    Ok(Heartbeat {
        group: parse(&body.group_id)?,
        claim: claim(
            &body.member_id,
            body.group_instance_id.as_deref(),
            body.generation_id,
        )?,
    })
}

fn heartbeat_response(error_code: i16, version: i16) -> HandlerResult {
    let response = heartbeat::Response {
        error_code,
        ..Default::default()
    };
    respond(&response, version, outcome([error_code]))
}

/// Handles LeaveGroup.
pub(crate) async fn leave_group(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: leave_group::Request = decode(request)?;
    let version = request.version;
    let members = if version >= BATCHED_LEAVE_VERSION {
        body.members
    } else {
        vec![leave_group::Member {
            member_id: body.member_id,
            ..Default::default()
        }]
    };
    let group = allowed_group(context, op::Read, &body.group_id);
    let (group, leaving) = match group.and_then(|group| Ok((group, leaving(&members)?))) {
        Ok(parsed) => parsed,
        Err(code) => {
            return respond(
                &leave_response(code.code(), Vec::new()),
                version,
                outcome([code.code()]),
            );
        }
    };
    let leave = Leave {
        group: GroupId::clone(&group),
        members: leaving,
        reason: members
            .iter()
            .find_map(|it| it.reason.as_ref()?.parse().ok()),
    };
    let pending = submit(shard, coordinators, &group, GroupRequest::Leave(leave)).await;
    Ok(Reply::later(async move {
        let result = match pending.response().await {
            Ok(GroupResponse::Leave(result)) => result,
            Ok(_) => Err(GroupError::NotAvailable),
            Err(error) => Err(error),
        };
        let response = leave_results_response(members, result, version);
        respond_later(&response, version, outcome([response.error_code]))
    }))
}

fn leaving(members: &[leave_group::Member]) -> Result<Vec<LeavingMember>, ErrorCode> {
    let leaving = |member: &leave_group::Member| {
        Ok(LeavingMember {
            member: parse(&member.member_id)?,
            instance: parse_optional(member.group_instance_id.as_deref())?,
        })
    };
    members.iter().map(leaving).collect()
}

fn leave_response(
    error_code: i16,
    members: Vec<leave_group::MemberResult>,
) -> leave_group::Response {
    leave_group::Response {
        error_code,
        members,
        ..Default::default()
    }
}

fn leave_results_response(
    members: Vec<leave_group::Member>,
    result: Result<Vec<Result<(), GroupError>>, GroupError>,
    version: i16,
) -> leave_group::Response {
    let results = match result {
        Ok(results) => results,
        Err(error) => return leave_response(code(error), Vec::new()),
    };
    if version < BATCHED_LEAVE_VERSION {
        return leave_response(results.first().map_or(0, code_of), Vec::new());
    }
    let members = members.into_iter().zip(results);
    let members = members.map(|(member, result)| leave_group::MemberResult {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: code_of(&result),
    });
    leave_response(0, members.collect())
}
