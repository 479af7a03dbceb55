//! The offsets of share groups: DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and
//! DeleteShareGroupOffsets (92).

use std::collections::BTreeMap;
use std::rc::Rc;

use controller::Image;
use controller::image::LEVEL_SHARE_GROUPS;
use coordinator::{
    GroupError, GroupId, Request as GroupRequest, Response as GroupResponse, ShareDelete,
    ShareOffsets, ShareReset,
};
use runtime::loggable;
use server::Request;
use types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use wire::messages::{
    alter_share_group_offsets as alter, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe,
};

use super::service::Shares;
use crate::api::{
    Access, Allowed, Budget, HandlerResult, Op, RequestContext, decode, distinct, error_text,
    find_partition, limit_repeated_partitions, limit_repeats, logged_sender, on, op, outcome,
    partition_id, respond,
};
use crate::controller::{default_deadline, require_level};
use crate::groups::{allowed_group, group_code, high_watermarks, submit};
use crate::mutants::{self, Mutant};
use crate::shard::log_event;

/// Handles DescribeShareGroupOffsets.
pub(crate) async fn describe_share_group_offsets(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    request: &Request,
) -> HandlerResult {
    let body: describe::Request = decode(request)?;
    let (mut response, mut repeats) = (describe::Response::default(), Budget::for_repeats());
    for mut group in limit_repeats(body.groups, |it| it.group_id.clone()) {
        let topics = group.topics.iter_mut().flatten();
        let lists = topics.map(|it| (it.topic_name.clone(), &mut it.partitions));
        limit_repeated_partitions(lists, &mut repeats);
        let result = describe_group(context, shares, &group.group_id, group.topics).await;
        response.groups.push(describe::GroupResponse {
            group_id: group.group_id,
            error_code: code_of(&result),
            topics: result.unwrap_or_default(),
            error_message: None,
        });
    }
    let codes = outcome(response.groups.iter().map(|it| it.error_code));
    respond(&response, request.version, codes)
}

async fn describe_group(
    access: &Access,
    shares: &Shares,
    name: &str,
    named: Option<Vec<describe::Topic>>,
) -> Result<Vec<describe::TopicResponse>, ErrorCode> {
    let group = named_group(access, op::Describe, name)?;
    let request = GroupRequest::ShareOffsets(GroupId::clone(&group));
    let GroupResponse::ShareOffsets(Ok(offsets)) = ask(shares, &group, request).await? else {
        return Err(ErrorCode::UnknownServerError);
    };
    let mut topics: Vec<_> = {
        let image = shares.shard.image();
        let named = named.unwrap_or_else(|| subscribed(access, &image, &offsets));
        (named.into_iter().map(|it| unstarted(access, &image, it))).collect()
    };
    let snapshot = |topic: TopicId, index: i32| {
        let id = partition_id(topic, index)?;
        Some((id, offsets.get(&topic)?.get(&id.partition)?))
    };
    let mut started = BTreeMap::new();
    for topic in &topics {
        let indexes = topic.partitions.iter().map(|it| it.partition_index);
        let ids = indexes.filter_map(|index| snapshot(topic.topic_id, index));
        started.extend(ids.map(|(id, _)| (id, topic.topic_name.as_str())));
    }
    let controller = &shares.coordinators.controller;
    let ends = Box::pin(high_watermarks(&shares.shard, controller, started)).await;
    for topic in &mut topics {
        for partition in &mut topic.partitions {
            if let Some((id, snapshot)) = snapshot(topic.topic_id, partition.partition_index) {
                let end = ends.get(&(topic.topic_name.clone(), id.partition));
                let lag = end.map(|&end| snapshot.lag(end));
                partition.start_offset = snapshot.start().get();
                partition.leader_epoch = snapshot.epoch().map_or(-1, LeaderEpoch::get);
                partition.lag = lag.and_then(|it| i64::try_from(it).ok()).unwrap_or(-1);
            }
        }
    }
    Ok(topics)
}

/// Lists the partitions of those of a group's topics that the client may describe.
fn subscribed(access: &Access, image: &Image, offsets: &ShareOffsets) -> Vec<describe::Topic> {
    let topics = offsets.keys().filter_map(|&id| image.topic(id));
    let topics = topics.filter(|it| access.permits(op::Describe, on::Topic(it.name.as_str())));
    let topics = topics.map(|it| describe::Topic {
        topic_name: it.name.to_string(),
        partitions: (0..).take(it.partitions.len()).collect(),
    });
    topics.collect()
}

/// Describes a topic as if the group had never read it. One that is unknown or not allowed has no ID.
fn unstarted(access: &Access, image: &Image, topic: describe::Topic) -> describe::TopicResponse {
    let found = access.topic_named(op::Describe, image, &topic.topic_name);
    let refusal = found
        .err()
        .filter(|it| *it != ErrorCode::UnknownTopicOrPartition);
    let partition = |partition_index| describe::PartitionResponse {
        partition_index,
        start_offset: -1,
        leader_epoch: -1,
        error_code: refusal.map_or(0, ErrorCode::code),
        ..Default::default()
    };
    describe::TopicResponse {
        topic_id: found.map_or(TopicId::ZERO, |it| it.id),
        partitions: topic.partitions.into_iter().map(partition).collect(),
        topic_name: topic.topic_name,
    }
}

/// Handles AlterShareGroupOffsets.
pub(crate) async fn alter_share_group_offsets(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    request: &Request,
) -> HandlerResult {
    let body: alter::Request = decode(request)?;
    let mut response = alter::Response::default();
    let result = async {
        let group = named_group(context, op::Read, &body.group_id)?;
        let controller = &shares.coordinators.controller;
        if let Err(error) = require_level(context.shard, controller, LEVEL_SHARE_GROUPS).await {
            response.error_message = Some(error_text(&error));
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let mut starts = BTreeMap::new();
        let topics = body.topics.into_iter();
        let topics = topics.map(|it| plan_reset(context, it, &mut starts));
        let topics: Vec<_> = topics.collect();
        let text = format!("reset {} start offsets", starts.len());
        let reset = GroupRequest::ShareReset(ShareReset {
            group: GroupId::clone(&group),
            starts: starts.into_iter().collect(),
        });
        change(context, shares, request, (op::Read, &group), reset, &text).await?;
        Ok(topics)
    };
    let result: Result<_, ErrorCode> = result.await;
    response.error_code = code_of(&result);
    response.responses = result.unwrap_or_default();
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let codes = outcome(
        partitions
            .map(|it| it.error_code)
            .chain([response.error_code]),
    );
    respond(&response, request.version, codes)
}

/// Adds the valid start offsets of a topic to `starts`, and returns the errors of the others.
fn plan_reset(
    context: &RequestContext<'_>,
    topic: alter::Topic,
    starts: &mut BTreeMap<TopicPartition, Offset>,
) -> alter::TopicResponse {
    let image = context.shard.image();
    let found = context.topic_named(op::Read, &image, &topic.topic_name);
    let found = found.and_then(|it| {
        let is_late = !topic.mirror_id.is_zero() && (it.id != topic.mirror_id || !it.is_mirror());
        if is_late && !mutants::is_on(Mutant::LateCommitAccepted) {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(it)
    });
    let plan = |it: &alter::Partition| {
        let planned = found.and_then(|topic| {
            let (id, _) = find_partition(topic.into_inner(), it.partition_index)?;
            let start = Offset::new(it.start_offset).ok_or(ErrorCode::InvalidRequest)?;
            Ok(starts.insert(id, start))
        });
        alter::PartitionResponse {
            partition_index: it.partition_index,
            error_code: code_of(&planned),
            error_message: None,
        }
    };
    // The ID would tell a client that may not describe the topic that it exists.
    let is_visible = found.is_ok() || context.permits(op::Describe, on::Topic(&topic.topic_name));
    let visible = image.topic_named(&topic.topic_name).filter(|_| is_visible);
    alter::TopicResponse {
        partitions: topic.partitions.iter().map(plan).collect(),
        topic_id: visible.map_or(TopicId::ZERO, |it| it.id),
        topic_name: topic.topic_name,
    }
}

/// Handles DeleteShareGroupOffsets.
pub(crate) async fn delete_share_group_offsets(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    request: &Request,
) -> HandlerResult {
    let body: delete::Request = decode(request)?;
    let result = delete_offsets(context, shares, request, body).await;
    let response = delete::Response {
        error_code: code_of(&result),
        responses: result.unwrap_or_default(),
        ..Default::default()
    };
    let codes = response.responses.iter().map(|it| it.error_code);
    let codes = outcome(codes.chain([response.error_code]));
    respond(&response, request.version, codes)
}

async fn delete_offsets(
    context: &RequestContext<'_>,
    shares: &Shares,
    request: &Request,
    body: delete::Request,
) -> Result<Vec<delete::TopicResponse>, ErrorCode> {
    let group = named_group(context, op::Delete, &body.group_id)?;
    let plan = |delete::Topic { topic_name }| {
        let image = context.shard.image();
        let found = context.topic_named(op::Read, &image, &topic_name);
        delete::TopicResponse {
            topic_id: found.map_or(TopicId::ZERO, |it| it.id),
            error_code: code_of(&found),
            error_message: None,
            topic_name,
        }
    };
    let named = distinct(body.topics, |it| it.topic_name.clone());
    let mut topics: Vec<_> = named.into_iter().map(plan).collect();
    let valid = topics.iter().filter(|it| it.error_code == 0);
    let ids: Vec<_> = valid.map(|it| it.topic_id).collect();
    let text = format!("deleted the offsets of {} topics", ids.len());
    let deletion = GroupRequest::ShareDelete(ShareDelete {
        group: GroupId::clone(&group),
        topics: ids,
    });
    let allowed = (op::Delete, &group);
    let response = change(context, shares, request, allowed, deletion, &text).await?;
    let GroupResponse::ShareDelete(Ok(were_subscribed)) = response else {
        return Err(ErrorCode::UnknownServerError);
    };
    let valid = topics.iter_mut().filter(|it| it.error_code == 0);
    for (topic, _) in valid.zip(were_subscribed).filter(|it| !it.1) {
        topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
        topic.error_message = Some("the group has no offsets for this topic".to_owned());
    }
    let (limiter, group) = (&context.shard.events.deletions, loggable(group.as_str()));
    let client = logged_sender(context.session, request);
    for it in topics.iter().filter(|it| it.error_code == 0) {
        let topic = it.topic_name.as_str();
        log_event!(info, limiter, Some(&client), (group, topic), "deleted committed offsets", {
            group,
            topic,
            reason = "a client sent DeleteShareGroupOffsets"
        });
    }
    Ok(topics)
}

/// Submits a change of offsets, and writes its audit line. Fails if the coordinator refuses it.
async fn change<O: Op>(
    access: &Access,
    shares: &Shares,
    request: &Request,
    (operation, group): (O, &Allowed<O, GroupId>),
    change: GroupRequest,
    what: &str,
) -> Result<GroupResponse, ErrorCode> {
    let text = format!("{what} of group {}", group.as_str());
    let pending = access.begin_change(default_deadline(request), || text.clone());
    let pending = pending.await.or(Err(ErrorCode::RequestTimedOut))?;
    let result = ask(shares, group, change).await;
    pending.finish(code_of(&result));
    if result.is_ok() {
        access.audit_change(operation, on::Group(group.as_str()), format_args!("{text}"));
    }
    result
}

async fn ask(
    shares: &Shares,
    group: &Allowed<impl Op, GroupId>,
    request: GroupRequest,
) -> Result<GroupResponse, ErrorCode> {
    let pending = submit(&shares.shard, &shares.coordinators, group, request).await;
    let response = pending.committed().await.map_err(group_code)?;
    (response.error().map_or(Ok(response), Err)).map_err(group_code)
}

fn named_group<O: Op>(
    access: &Access,
    operation: O,
    name: &str,
) -> Result<Allowed<O, GroupId>, ErrorCode> {
    let group = allowed_group(access, operation, name)?;
    if group.is_empty() {
        return Err(group_code(GroupError::InvalidGroupId));
    }
    Ok(group)
}

fn code_of<T>(result: &Result<T, ErrorCode>) -> i16 {
    result.as_ref().err().map_or(0, |code| code.code())
}
