//! ConsumerGroupHeartbeat (68), the only membership request of the consumer protocol.

use controller::image::LEVEL_TRANSACTIONS;
use coordinator::record::Partitions;
use coordinator::{
    ConsumerHeartbeat, GroupError, GroupId, MemberUpdate, Request as GroupRequest,
    Response as GroupResponse, Subscriber,
};
use server::{Reply, Request};
use types::{ErrorCode, TopicId, TopicPartition};
use wire::Message;
use wire::messages::consumer_group_heartbeat::{
    Assignment, Request as Body, Response, TopicPartitions,
};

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

pub(super) const JOIN_EPOCH: i32 = 0;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Handles ConsumerGroupHeartbeat.
pub(crate) async fn consumer_group_heartbeat(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: Body = decode(request)?;
    let admitted = admit(context, coordinators, request, &body).await;
    submit_heartbeat(context, coordinators, request, admitted, |it| it).await
}

/// Submits a heartbeat if it was admitted, and responds with the message that `convert` returns.
pub(super) async fn submit_heartbeat<M: Message + 'static>(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    admitted: Result<(Allowed<op::Read, GroupId>, Box<ConsumerHeartbeat>), Failure>,
    convert: fn(Response) -> M,
) -> HandlerResult {
    let (shard, version) = (context.shard, request.version);
    let (group, beat) = match admitted {
        Ok(admitted) => admitted,
        Err((code, text)) => {
            return respond(
                &convert(rejected(code.code(), text)),
                version,
                outcome([code.code()]),
            );
        }
    };
    let beat = GroupRequest::ConsumerHeartbeat(beat);
    let pending = submit(shard, coordinators, &group, beat).await;
    affinity::record_group_request(context, request, Requester::Member, pending.owner(shard));
    Ok(Reply::later(async move {
        let result = match pending.response().await {
            Ok(GroupResponse::ConsumerHeartbeat(result)) => result,
            Ok(_) => Err(GroupError::NotAvailable),
            Err(error) => Err(error),
        };
        let response = match result {
            Ok(update) => updated(&update),
            Err(error) => rejected(code(error), error.to_string()),
        };
        let result = outcome([response.error_code]);
        respond_later(&convert(response), version, result)
    }))
}

/// Authorizes and validates a heartbeat. A member's first use of the protocol raises the metadata
/// level, because older releases would ignore the group's records.
async fn admit(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    body: &Body,
) -> Result<(Allowed<op::Read, GroupId>, Box<ConsumerHeartbeat>), Failure> {
    let group = authorize(context, body)?;
    if let Some(text) = inconsistency(body, request.version) {
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    let beat = Box::new(heartbeat(context, request, body).map_err(explain)?);
    let refuse = |code, text: String| {
        coordinators.shared.logger.warn(&body.group_id, &text);
        (code, text)
    };
    if let Some(pattern) = &beat.pattern {
        let checked = coordinators.shared.jobs.check_pattern(pattern).await;
        checked.map_err(|error| refuse(ErrorCode::InvalidRegularExpression, error.to_string()))?;
    }
    if beat.epoch == JOIN_EPOCH {
        let raised =
            require_level(context.shard, &coordinators.controller, LEVEL_TRANSACTIONS).await;
        raised.map_err(|error| refuse(ErrorCode::CoordinatorNotAvailable, error_text(&error)))?;
    }
    Ok((group, beat))
}

/// Checks the permissions for the group and for the topics of a heartbeat.
pub(super) fn authorize(
    context: &RequestContext<'_>,
    body: &Body,
) -> Result<Allowed<op::Read, GroupId>, Failure> {
    let group = allowed_group(context, op::Read, &body.group_id).map_err(explain)?;
    for topic in body.subscribed_topic_names.iter().flatten() {
        context
            .authorize(op::Describe, on::Topic(topic))
            .map_err(explain)?;
    }
    Ok(group)
}

pub(super) fn explain(code: ErrorCode) -> Failure {
    match code {
        ErrorCode::InvalidRequest => (code, "a string is too long".to_owned()),
        _ => (code, refusal_text(code)),
    }
}

/// Returns why a request is invalid in any state of the group.
fn inconsistency(body: &Body, version: i16) -> Option<&'static str> {
    let is_blank = |text: &String| text.trim().is_empty();
    let is_joining = body.member_epoch == JOIN_EPOCH;
    let may_lack_id = is_joining && version < OWN_ID_VERSION;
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

pub(super) fn heartbeat(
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
        subscriber: subscriber(context),
        rebalance_timeout_ms: Some(body.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: topics.transpose()?,
        pattern: parse_optional(body.subscribed_topic_regex.as_deref())?,
        assignor: parse_optional(body.server_assignor.as_deref())?,
        owned: body.topic_partitions.as_deref().map(owned),
        is_share: false,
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
    let topic = |(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
    };
    Response {
        member_id: Some(update.member.as_str().to_owned()),
        member_epoch: update.epoch,
        heartbeat_interval_ms: i32::try_from(update.interval.as_millis()).unwrap_or(i32::MAX),
        assignment: update.assignment.as_ref().map(|assigned| Assignment {
            topic_partitions: by_topic(assigned.iter()).into_iter().map(topic).collect(),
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

/// Groups sorted partitions by topic.
pub(super) fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for id in partitions {
        match topics.last_mut() {
            Some((topic, indexes)) if *topic == id.topic => indexes.push(id.partition.get()),
            _ => topics.push((id.topic, vec![id.partition.get()])),
        }
    }
    topics
}
