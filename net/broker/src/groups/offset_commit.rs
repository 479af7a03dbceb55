//! OffsetCommit (8) and OffsetDelete (47).

use std::fmt::Display;
use std::pin::pin;
use std::rc::Rc;

use controller::Image;
use coordinator::{
    GroupError, GroupId, MissingGroup, NewOffset, OffsetCommit, OffsetDelete,
    Request as GroupRequest, Response as GroupResponse,
};
use runtime::{LoggedClient, loggable};
use server::{Outcome, Reply, Request, Session};
use types::{ErrorCode, LeaderEpoch, PartitionIndex, TopicName};
use wire::api::ApiKey;
use wire::messages::topic::TopicRef;
use wire::messages::{offset_commit, offset_delete};

use super::coordinators::Coordinators;
use super::error::{code, code_of, parse};
use super::membership::claim;
use super::routing::{allowed_group, submit};
use crate::api::{
    Access, HandlerResult, Rejections, RequestContext, Requester, affinity, decode, find_partition,
    logged_sender, on, op, outcome, respond, respond_later,
};
use crate::controller::default_deadline;
use crate::mutants::{self, Mutant};
use crate::shard::{EventLog, Shard, log_event};

/// The first version that identifies topics by ID.
const TOPIC_ID_VERSION: i16 = 10;
/// The first version that returns `GROUP_ID_NOT_FOUND` for an unknown group.
const MISSING_GROUP_VERSION: i16 = 9;

/// The validation result of one partition. Only valid partitions are sent to the coordinator.
pub(super) type Validation = Result<(), ErrorCode>;

pub(crate) async fn offset_commit(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: offset_commit::Request = decode(request)?;
    let version = request.version;
    let respond_now = |topics, validations| {
        let response = commit_response(topics, validations, Ok(Vec::new()));
        let outcome = conclude(shard, context.session, &body.group_id, &response, version);
        respond(&response, version, outcome)
    };
    let count = body.topics.iter().map(|it| it.partitions.len()).sum();
    let group = match allowed_group(context, op::Read, &body.group_id) {
        Ok(group) => group,
        Err(code) => return respond_now(body.topics, vec![Err(code); count]),
    };
    let (validations, offsets) = validate_commit(context, &shard.image(), &body, version);
    if offsets.is_empty() {
        return respond_now(body.topics, validations);
    }
    let commit = match commit(&body, offsets, version) {
        Ok(commit) => GroupRequest::OffsetCommit(commit),
        Err(code) => return respond_now(body.topics, vec![Err(code); count]),
    };
    let pending = submit(shard, coordinators, &group, commit).await;
    affinity::record_group_request(context, request, requester(&body), pending.owner(shard));
    let phase = shard.offset_commit_phase();
    let (shard, session) = (Rc::clone(shard), Rc::clone(context.session));
    Ok(Reply::later(async move {
        let committed = pin!(pending.committed());
        let result = match phase.during(committed).await {
            Ok(GroupResponse::OffsetCommit(result)) => result,
            Ok(_) => Err(GroupError::NotAvailable),
            Err(error) => Err(error),
        };
        let response = commit_response(body.topics, validations, result);
        let outcome = conclude(&shard, &session, &body.group_id, &response, version);
        respond_later(&response, version, outcome)
    }))
}

/// A commit without a generation comes from a tool or a standalone consumer.
fn requester(body: &offset_commit::Request) -> Requester {
    if body.generation_id_or_member_epoch >= 0 {
        Requester::Member
    } else {
        Requester::Other
    }
}

pub(super) fn commit(
    body: &offset_commit::Request,
    offsets: Vec<NewOffset>,
    version: i16,
) -> Result<OffsetCommit, ErrorCode> {
    let instance = body.group_instance_id.as_deref();
    Ok(OffsetCommit {
        group: parse(&body.group_id)?,
        claim: claim(
            &body.member_id,
            instance,
            body.generation_id_or_member_epoch,
        )?,
        producer: None,
        missing_group: if version >= MISSING_GROUP_VERSION {
            MissingGroup::NotFound
        } else {
            MissingGroup::IllegalGeneration
        },
        retention_ms: (body.retention_time_ms != offset_commit::RETENTION_DEFAULT)
            .then_some(body.retention_time_ms),
        offsets,
    })
}

/// Resolves the partitions of a commit. Unknown and forbidden partitions never reach the coordinator.
pub(super) fn validate_commit(
    access: &Access,
    image: &Image,
    body: &offset_commit::Request,
    version: i16,
) -> (Vec<Validation>, Vec<NewOffset>) {
    let mut validations = Vec::new();
    let mut offsets = Vec::new();
    for topic in &body.topics {
        let by_id = version >= TOPIC_ID_VERSION;
        let named = if by_id {
            TopicRef::Id(topic.topic_id)
        } else {
            TopicRef::Name(topic.name.as_str().into())
        };
        let known = access.topic(op::Read, image, &named).and_then(|known| {
            let is_late = body.only_mirrors && !known.is_mirror();
            if is_late && !mutants::is_on(Mutant::LateCommitAccepted) {
                return Err(ErrorCode::PolicyViolation);
            }
            Ok(known)
        });
        for partition in &topic.partitions {
            let offset = known.and_then(|known| {
                let (id, state) = find_partition(&known, partition.partition_index)?;
                let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
                Ok(NewOffset {
                    topic: known.name.clone(),
                    topic_id: known.id,
                    partition: id.partition,
                    offset: partition.committed_offset,
                    committed_in: Some(state.leader_epoch),
                    leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
                    metadata: (metadata.parse()).map_err(|_| ErrorCode::OffsetMetadataTooLarge)?,
                })
            });
            validations.push(offset.map(|offset| offsets.push(offset)));
        }
    }
    (validations, offsets)
}

/// Builds the response by merging the coordinator's results with the validation errors.
fn commit_response(
    topics: Vec<offset_commit::Topic>,
    validations: Vec<Validation>,
    result: Result<Vec<Result<(), GroupError>>, GroupError>,
) -> offset_commit::Response {
    let mut codes = codes(validations, result).into_iter();
    let topics = topics.into_iter().map(|topic| offset_commit::TopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| offset_commit::PartitionResult {
                partition_index: partition.partition_index,
                error_code: codes.next().expect("one code per partition"),
            })
            .collect(),
    });
    offset_commit::Response {
        topics: topics.collect(),
        ..Default::default()
    }
}

pub(super) fn codes(
    validations: Vec<Validation>,
    result: Result<Vec<Result<(), GroupError>>, GroupError>,
) -> Vec<i16> {
    let (whole, each) = match result {
        Ok(each) => (0, each),
        Err(error) => (code(error), Vec::new()),
    };
    let mut each = each.into_iter();
    let mut code = |validation: Validation| match validation {
        Ok(()) => each.next().map_or(whole, |result| code_of(&result)),
        Err(code) => code.code(),
    };
    validations.into_iter().map(&mut code).collect()
}

/// Returns the outcome for the metrics, and reports the partitions that were refused.
fn conclude(
    shard: &Shard,
    session: &Session,
    group: &str,
    response: &offset_commit::Response,
    version: i16,
) -> Outcome {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let outcome = outcome(partitions.map(|partition| partition.error_code));
    if outcome != Outcome::Served {
        let mut rejections = Rejections::new(shard, ApiKey::OffsetCommit, Some(group));
        for topic in &response.topics {
            let named = if version >= TOPIC_ID_VERSION {
                TopicRef::Id(topic.topic_id)
            } else {
                TopicRef::Name(topic.name.as_str().into())
            };
            for it in &topic.partitions {
                rejections.add(&named, it.partition_index, it.error_code, || None);
            }
        }
        rejections.report(session);
    }
    outcome
}

pub(crate) async fn offset_delete(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: offset_delete::Request = decode(request)?;
    let version = request.version;
    let group = match allowed_group(context, op::Delete, &body.group_id) {
        Ok(group) => group,
        Err(code) => return respond(&delete_error(code.code()), version, outcome([code.code()])),
    };
    let (validations, partitions) = validate_deletion(context, &shard.image(), &body);
    let describe = || deleted_offsets(&body.group_id, partitions.iter().cloned());
    let Ok(change) = context
        .begin_change(default_deadline(request), describe)
        .await
    else {
        let code = ErrorCode::RequestTimedOut.code();
        return respond(&delete_error(code), version, outcome([code]));
    };
    let access = context.access.clone();
    let events = Rc::clone(&shard.events);
    let client = logged_sender(context.session, request);
    let delete = OffsetDelete {
        group: GroupId::clone(&group),
        partitions,
    };
    let pending = submit(
        shard,
        coordinators,
        &group,
        GroupRequest::OffsetDelete(delete),
    )
    .await;
    Ok(Reply::later(async move {
        let response = match pending.committed().await {
            Ok(GroupResponse::OffsetDelete(Ok(each))) => {
                delete_response(body.topics, validations, each)
            }
            Ok(GroupResponse::OffsetDelete(Err(error))) | Err(error) => delete_error(code(error)),
            Ok(_) => delete_error(ErrorCode::UnknownServerError.code()),
        };
        change.finish(response.error_code);
        audit_deletion(&access, &body.group_id, &response);
        log_deletion(&events, &client, loggable(&body.group_id), &response);
        respond_later(&response, version, outcome([response.error_code]))
    }))
}

fn log_deletion(
    events: &EventLog,
    client: &LoggedClient,
    group: &str,
    response: &offset_delete::Response,
) {
    for it in &response.topics {
        let topic = it.name.as_str();
        let partitions = it.partitions.iter().filter(|it| it.error_code == 0).count();
        if partitions > 0 {
            log_event!(info, events.deletions, Some(client), (group, topic), "deleted committed offsets", {
                group,
                topic,
                partitions,
                reason = "a client sent OffsetDelete"
            });
        }
    }
}

fn audit_deletion(access: &Access, group: &str, response: &offset_delete::Response) {
    let deleted = response.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter(|it| it.error_code == 0);
        partitions.map(|it| (&topic.name, it.partition_index))
    });
    if deleted.clone().next().is_some() {
        let change = deleted_offsets(group, deleted);
        access.audit_change(op::Delete, on::Group(group), format_args!("{change}"));
    }
}

fn deleted_offsets(
    group: &str,
    partitions: impl Iterator<Item = (impl Display, impl Display)>,
) -> String {
    let names: Vec<_> = partitions
        .map(|(topic, index)| format!("{topic}-{index}"))
        .collect();
    format!(
        "deleted the offsets of group {group} for {}",
        names.join(", ")
    )
}

fn validate_deletion(
    access: &Access,
    image: &Image,
    body: &offset_delete::Request,
) -> (Vec<Validation>, Vec<(TopicName, PartitionIndex)>) {
    let mut validations = Vec::new();
    let mut partitions = Vec::new();
    for topic in &body.topics {
        let known = access.topic_named(op::Read, image, &topic.name);
        for partition in &topic.partitions {
            let found = known.and_then(|known| {
                let index = find_partition(&known, partition.partition_index)?
                    .0
                    .partition;
                Ok((known.name.clone(), index))
            });
            validations.push(found.map(|found| partitions.push(found)));
        }
    }
    (validations, partitions)
}

fn delete_error(error_code: i16) -> offset_delete::Response {
    offset_delete::Response {
        error_code,
        ..Default::default()
    }
}

fn delete_response(
    topics: Vec<offset_delete::Topic>,
    validations: Vec<Validation>,
    each: Vec<Result<(), GroupError>>,
) -> offset_delete::Response {
    let mut codes = codes(validations, Ok(each)).into_iter();
    let topics = topics.into_iter().map(|topic| offset_delete::TopicResult {
        partitions: topic
            .partitions
            .iter()
            .map(|partition| offset_delete::PartitionResult {
                partition_index: partition.partition_index,
                error_code: codes.next().expect("one code per partition"),
            })
            .collect(),
        name: topic.name,
    });
    offset_delete::Response {
        topics: topics.collect(),
        ..Default::default()
    }
}
