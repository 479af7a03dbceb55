//! ConsumerGroupDescribe (69) and ShareGroupDescribe (77). Each treats a group of another type as
//! missing, which tells tools to use another API.

use std::rc::Rc;

use controller::Image;
use coordinator::{
    DescribedConsumer, DescribedConsumerGroup, GroupError, GroupId, Request as GroupRequest,
    Response as GroupResponse,
};
use server::{Reply, Request};
use types::{ErrorCode, TopicPartition};
use wire::Message;
use wire::messages::consumer_group_describe::{
    Assignment, Group, MEMBER_CLASSIC, MEMBER_CONSUMER, Member, Request as Body, Response,
    TopicPartitions,
};
use wire::messages::share_group_describe;
use wire::messages::topic::by_topic;

use super::coordinators::Coordinators;
use super::error::code;
use super::routing::{PendingResponse, allowed_group, submit};
use crate::api::{
    Access, HandlerResult, RequestContext, decode, limit_repeats, on, op, outcome, respond_later,
};
use crate::shard::Shard;

/// The number of topics and partitions above which a description is built and freed on a helper
/// thread. Each member repeats its list of topics, so there can be millions.
const ITEMS_INLINE_MAX: usize = 10_000;

/// Handles ConsumerGroupDescribe.
pub(crate) async fn consumer_group_describe(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let build = |groups| Response {
        groups,
        ..Default::default()
    };
    let ask = GroupRequest::ConsumerDescribe;
    describe_all(context, coordinators, request, ask, build).await
}

/// Handles ShareGroupDescribe, whose request has the same bytes.
pub(crate) async fn share_group_describe(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let build = |groups: Vec<Group>| share_group_describe::Response {
        groups: groups.into_iter().map(share_group).collect(),
        ..Default::default()
    };
    let ask = GroupRequest::ShareDescribe;
    describe_all(context, coordinators, request, ask, build).await
}

fn share_group(group: Group) -> share_group_describe::Group {
    let member = |it: Member| share_group_describe::Member {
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

/// Sends the request that `ask` returns for each group, and responds with the message that `build`
/// makes of the descriptions.
async fn describe_all<M: Message + Send + 'static>(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
    ask: fn(GroupId) -> GroupRequest,
    build: fn(Vec<Group>) -> M,
) -> HandlerResult {
    let (body, version): (Body, _) = (decode(request)?, request.version);
    let mut submitted = Vec::new();
    for id in limit_repeats(body.group_ids, String::clone) {
        let pending = match allowed_group(context, op::Describe, &id) {
            Ok(_) if id.is_empty() => Ok(PendingResponse::Rejected(GroupError::InvalidGroupId)),
            Ok(group) => {
                let describe = ask((*group).clone());
                Ok(submit(context.shard, coordinators, &group, describe).await)
            }
            Err(code) => Err(code),
        };
        submitted.push((id, pending));
    }
    let (shard, access) = (Rc::clone(context.shard), context.access.clone());
    Ok(Reply::later(async move {
        let mut groups = Vec::with_capacity(submitted.len());
        let mut item_count = 0;
        for (group_id, pending) in submitted {
            let mut group = match pending {
                Err(code) => failed(code.code()),
                Ok(pending) => match pending.response().await {
                    Ok(GroupResponse::ConsumerDescribe(Ok(it))) => {
                        item_count += count_items(&it);
                        let mut members = members(&shard, &it, item_count).await;
                        hide_subscriptions(&access, &mut members).await;
                        described(&access, &it, members)
                    }
                    Ok(GroupResponse::ConsumerDescribe(Err(error))) | Err(error) => Group {
                        // Kafka's tools print this message if there is no classic group either.
                        error_message: (error == GroupError::GroupNotFound)
                            .then(|| format!("Group {group_id} not found.")),
                        ..failed(code(error))
                    },
                    Ok(_) => failed(ErrorCode::UnknownServerError.code()),
                },
            };
            if body.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = access.operations(on::Group(&group_id));
            }
            groups.push(Group { group_id, ..group });
        }
        let codes = outcome(groups.iter().map(|group| group.error_code));
        let response = build(groups);
        let reply = respond_later(&response, version, codes);
        if item_count > ITEMS_INLINE_MAX {
            runtime::offload(move || drop(response)).await;
        }
        reply
    }))
}

fn count_items(group: &DescribedConsumerGroup) -> usize {
    let count = |it: &DescribedConsumer| 1 + it.subscription.topics.len() + it.target.len();
    group.members.iter().map(count).sum()
}

/// Describes the members of a group. `item_count` includes the request's earlier groups.
async fn members(shard: &Shard, group: &DescribedConsumerGroup, item_count: usize) -> Vec<Member> {
    let (image, all) = (Image::clone(&shard.image()), group.members.clone());
    let build = move || -> Vec<Member> { all.iter().map(|it| member(&image, it)).collect() };
    if item_count > ITEMS_INLINE_MAX {
        runtime::offload(build).await
    } else {
        build()
    }
}

/// Omits the subscribed topics that the client may not describe. They need not exist or be assigned.
async fn hide_subscriptions(access: &Access, members: &mut [Member]) {
    if access.is_unrestricted() {
        return;
    }
    for member in members {
        let names = &mut member.subscribed_topic_names;
        names.retain(|it| access.permits(op::Describe, on::Topic(it)));
        runtime::yield_if_due().await;
    }
}

fn failed(error_code: i16) -> Group {
    Group {
        error_code,
        ..Default::default()
    }
}

/// Fails if the client may not describe one of the assigned topics.
fn described(access: &Access, group: &DescribedConsumerGroup, members: Vec<Member>) -> Group {
    let assignments = members
        .iter()
        .flat_map(|it| [&it.assignment, &it.target_assignment]);
    for topic in assignments.flat_map(|it| &it.topic_partitions) {
        if let Err(code) = access.authorize(op::Describe, on::Topic(&topic.topic_name)) {
            return failed(code.code());
        }
    }
    Group {
        group_state: group.state.name().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor.name().to_owned(),
        members,
        ..Default::default()
    }
}

fn member(image: &Image, member: &DescribedConsumer) -> Member {
    let subscription = &member.subscription;
    let pattern = subscription.pattern.as_ref().map(ToString::to_string);
    Member {
        member_id: member.member.to_string(),
        instance_id: subscription.instance.as_ref().map(ToString::to_string),
        rack_id: subscription.rack.as_ref().map(ToString::to_string),
        member_epoch: member.current.epoch,
        client_id: subscription.client_id.to_string(),
        client_host: subscription.client_host.to_string(),
        subscribed_topic_names: subscription
            .topics
            .iter()
            .map(ToString::to_string)
            .collect(),
        subscribed_topic_regex: Some(pattern.unwrap_or_default()),
        assignment: assignment(image, member.current.assigned.keys()),
        target_assignment: assignment(image, member.target.iter()),
        member_type: match subscription.classic {
            Some(_) => MEMBER_CLASSIC,
            None => MEMBER_CONSUMER,
        },
    }
}

/// Omits topics that have been deleted.
fn assignment<'a>(
    image: &Image,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Assignment {
    let named = |topic_id, partitions| {
        Some(TopicPartitions {
            topic_id,
            topic_name: image.topic(topic_id)?.name.to_string(),
            partitions,
        })
    };
    let topics = by_topic(partitions.map(|it| (it.topic, it.partition.get())), named);
    Assignment {
        topic_partitions: topics.into_iter().flatten().collect(),
    }
}
