//! ConsumerGroupHeartbeat (68), the only membership request of the consumer protocol, and
//! ShareGroupHeartbeat (76). That has a subset of its fields, and a response with the same bytes.

use std::rc::Rc;

use controller::image::{LEVEL_SHARE_GROUPS, LEVEL_TRANSACTIONS};
use coordinator::record::Partitions;
use coordinator::{
    ConsumerHeartbeat, GroupError, GroupId, MemberUpdate, Request as GroupRequest,
    Response as GroupResponse, Subscriber,
};
use server::{Reply, Request};
use types::{ErrorCode, TimestampMs, TopicId, TopicPartition};
use wire::api::ApiKey;
use wire::messages::consumer_group_heartbeat::{
    Assignment, Request as Body, Response, TopicPartitions,
};
use wire::messages::share_group_heartbeat;
use wire::messages::topic::by_topic;

use super::coordinators::Coordinators;
use super::error::{code, parse, parse_optional};
use super::routing::{allowed_group, submit};
use crate::api::{
    Allowed, Caller, Failure, HandlerResult, RequestContext, Requester, affinity, decode,
    error_text, is_librdkafka, on, op, outcome, partition_id, refusal_text, respond, respond_later,
};
use crate::controller::require_level;

/// The first version in which the client chooses its member ID (KIP-1082).
const OWN_ID_VERSION: i16 = 1;

const JOIN_EPOCH: i32 = 0;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Handles ConsumerGroupHeartbeat.
pub(crate) async fn consumer_group_heartbeat(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let awaits_starts = false;
    member_heartbeat(context, coordinators, request, awaits_starts, |_, _| {}).await
}

/// Handles both heartbeats. `start` gets the partitions in which a share group lacks a start.
pub(crate) async fn member_heartbeat(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    awaits_starts: bool,
    start: impl FnOnce(&GroupId, &[(TopicPartition, TimestampMs)]) + 'static,
) -> HandlerResult {
    let body: Body = if is_share(request) {
        let body: share_group_heartbeat::Request = decode(request)?;
        Body {
            group_id: body.group_id,
            member_id: body.member_id,
            member_epoch: body.member_epoch,
            rack_id: body.rack_id,
            subscribed_topic_names: body.subscribed_topic_names,
            ..Default::default()
        }
    } else {
        decode(request)?
    };
    let (shard, version) = (context.shard, request.version);
    let (group, mut beat) = match admit(context, coordinators, request, &body).await {
        Ok(admitted) => admitted,
        Err((code, text)) => {
            return respond(
                &rejected(code.code(), text),
                version,
                outcome([code.code()]),
            );
        }
    };
    beat.awaits_starts = awaits_starts;
    let beat = GroupRequest::ConsumerHeartbeat(beat);
    let pending = submit(shard, coordinators, &group, beat).await;
    affinity::record_group_request(context, request, Requester::Member, pending.owner(shard));
    let logger = coordinators.shared.logger.clone();
    let session = Rc::clone(context.session);
    Ok(Reply::later(async move {
        let result = match pending.response().await {
            Ok(GroupResponse::ConsumerHeartbeat(result)) => result,
            Ok(_) => Err(GroupError::NotAvailable),
            Err(error) => Err(error),
        };
        let response = match result {
            Ok(update) => {
                start(&group, &update.unstarted);
                updated(&update)
            }
            Err(error) => {
                logger.error(group.as_str(), Some(&session), error);
                rejected(code(error), error.to_string())
            }
        };
        respond_later(&response, version, outcome([response.error_code]))
    }))
}

fn is_share(request: &Request) -> bool {
    request.key == ApiKey::ShareGroupHeartbeat
}

/// Authorizes and validates a heartbeat. A member's first use of the protocol raises the metadata
/// level, because older releases would ignore the group's records.
async fn admit(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    body: &Body,
) -> Result<(Allowed<op::Read, GroupId>, Box<ConsumerHeartbeat>), Failure> {
    let explain = |code| match code {
        ErrorCode::InvalidRequest => (code, "a string is too long".to_owned()),
        _ => (code, refusal_text(code)),
    };
    let group = allowed_group(context, op::Read, &body.group_id).map_err(explain)?;
    for topic in body.subscribed_topic_names.iter().flatten() {
        context
            .authorize(op::Describe, on::Topic(topic))
            .map_err(explain)?;
    }
    if let Some(text) = inconsistency(body, request) {
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    let beat = Box::new(heartbeat(context, request, body).map_err(explain)?);
    let refuse = |code, text: String| {
        coordinators
            .shared
            .logger
            .warn(&body.group_id, Some(context.session), &text);
        (code, text)
    };
    if let Some(pattern) = &beat.pattern {
        let checked = coordinators.shared.jobs.check_pattern(pattern).await;
        checked.map_err(|error| refuse(ErrorCode::InvalidRegularExpression, error.to_string()))?;
    }
    if beat.epoch == JOIN_EPOCH {
        let level = if beat.is_share {
            LEVEL_SHARE_GROUPS
        } else {
            LEVEL_TRANSACTIONS
        };
        let raised = require_level(context.shard, &coordinators.controller, level).await;
        raised.map_err(|error| refuse(ErrorCode::CoordinatorNotAvailable, error_text(&error)))?;
    }
    Ok((group, beat))
}

/// Returns why a request is invalid in any state of the group.
fn inconsistency(body: &Body, request: &Request) -> Option<&'static str> {
    let is_blank = |text: &String| text.trim().is_empty();
    let is_joining = body.member_epoch == JOIN_EPOCH;
    let may_lack_id = is_joining && request.version < OWN_ID_VERSION;
    let has_subscription =
        body.subscribed_topic_names.is_some() || body.subscribed_topic_regex.is_some();
    Some(if is_blank(&body.member_id) && !may_lack_id {
        "the member ID is empty"
    } else if is_blank(&body.group_id) {
        "the group ID is empty"
    } else if body.instance_id.as_ref().is_some_and(is_blank) {
        "the instance ID is empty"
    } else if body.rack_id.as_ref().is_some_and(is_blank) {
        "the rack ID is empty"
    } else if is_joining && is_share(request) {
        let lacks_topics = (body.subscribed_topic_names.as_ref()).is_none_or(Vec::is_empty);
        return lacks_topics.then_some("a joining member must send topic names");
    } else if is_joining && body.rebalance_timeout_ms == -1 {
        "a joining member must send its rebalance timeout"
    } else if is_joining && !body.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
        "a joining member must send an empty list of partitions"
    } else if is_joining && !has_subscription {
        "a joining member must send topic names or a pattern"
    } else if body.member_epoch == STATIC_LEAVE_EPOCH && body.instance_id.is_none() {
        "only a static member can leave with epoch -2"
    } else if body.member_epoch < STATIC_LEAVE_EPOCH {
        "the member epoch is less than -2"
    } else {
        return None;
    })
}

fn heartbeat(
    context: &RequestContext<'_>,
    request: &Request,
    body: &Body,
) -> Result<ConsumerHeartbeat, ErrorCode> {
    let address = context.session.peer().ip();
    let topics = body.subscribed_topic_names.as_ref();
    let topics = topics.map(|names| names.iter().map(|name| parse(name)).collect());
    Ok(ConsumerHeartbeat {
        group: parse(&body.group_id)?,
        member: match body.member_id.as_str() {
            // Kafka's member IDs are random UUIDs, written like topic IDs.
            "" => parse(&TopicId(runtime::random_bytes()).to_string())?,
            id => parse(id)?,
        },
        epoch: body.member_epoch,
        instance: parse_optional(body.instance_id.as_deref())?,
        rack: parse_optional(body.rack_id.as_deref())?,
        client_id: parse(request.client_id.as_str())?,
        client_host: parse(&format!("/{}", address.to_canonical()))?,
        user: context.session.principal().clone(),
        subscriber: subscriber(context),
        rebalance_timeout_ms: Some(body.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: topics.transpose()?,
        pattern: parse_optional(body.subscribed_topic_regex.as_deref())?,
        assignor: parse_optional(body.server_assignor.as_deref())?,
        owned: body.topic_partitions.as_deref().map(owned),
        is_share: is_share(request),
        awaits_starts: false,
        is_interval_timeout: is_librdkafka(context.session),
    })
}

/// Without an authorizer all clients are the same subscriber, for which a pattern is resolved once.
fn subscriber(context: &RequestContext<'_>) -> Subscriber {
    let (principal, address) = if context.shard.config.has_authorizer() {
        (
            context.session.principal().clone(),
            context.session.peer().ip(),
        )
    } else {
        (Caller::NODE.principal, Caller::NODE.address)
    };
    Subscriber { principal, address }
}

fn owned(topics: &[TopicPartitions]) -> Partitions {
    let partitions = topics.iter().flat_map(|it| {
        let indexes = it.partitions.iter();
        indexes.filter_map(|&index| partition_id(it.topic_id, index))
    });
    partitions.collect()
}

fn updated(update: &MemberUpdate) -> Response {
    let pair = |it: &TopicPartition| (it.topic, it.partition.get());
    let topic = |topic_id, partitions| TopicPartitions {
        topic_id,
        partitions,
    };
    Response {
        member_id: Some(update.member.as_str().to_owned()),
        member_epoch: update.epoch,
        heartbeat_interval_ms: i32::try_from(update.interval.as_millis()).unwrap_or(i32::MAX),
        assignment: update.assignment.as_ref().map(|assigned| Assignment {
            topic_partitions: by_topic(assigned.iter().map(pair), topic),
        }),
        ..Default::default()
    }
}

fn rejected(error_code: i16, text: String) -> Response {
    Response {
        error_code,
        error_message: Some(text),
        ..Default::default()
    }
}
