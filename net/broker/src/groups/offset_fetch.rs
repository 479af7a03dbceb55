//! OffsetFetch (9): returns committed offsets.
//!
//! A request names one group up to version 7, and several from version 8. The handler converts the
//! old form to the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use controller::Image;
use coordinator::record::CommittedOffset;
use coordinator::{
    Claim, FetchedTopic, GroupError, GroupId, OffsetFetch, Request as GroupRequest,
    Response as GroupResponse, Stability, Wanted, WantedTopic,
};
use server::{Reply, Request};
use types::{ErrorCode, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use wire::messages::offset_fetch::{
    Group, GroupPartitionResult, GroupResult, GroupTopic, GroupTopicResult, OFFSET_NONE,
    PartitionResult, Request as Body, Response, TopicResult,
};

use super::coordinators::Coordinators;
use super::error::{code, parse};
use super::lost_offsets::lower_lost;
use super::routing::{
    PendingResponse, allowed_group, coordinator_epoch, still_coordinates, submit,
};
use crate::api::{
    Access, Allowed, Budget, HandlerResult, RequestContext, decode, limit_repeated_partitions,
    limit_repeats, on, op, outcome, respond_later,
};
use crate::shard::Shard;

/// The first version that takes several groups (KIP-709).
const BATCHED_VERSION: i16 = 8;
/// The first version that identifies topics by ID.
const TOPIC_ID_VERSION: i16 = 10;
/// The first version with a group-level error code. Older versions repeat the error in every
/// partition.
const GROUP_ERROR_VERSION: i16 = 2;

enum Submission {
    Submitted(PendingResponse),
    /// The coordinator would not wait for a commit that is ahead on the same connection. The request
    /// is therefore submitted once the earlier ones have their responses.
    Deferred(Allowed<op::Describe, GroupId>, Box<GroupRequest>),
}

impl Submission {
    async fn response(
        self,
        shard: &Rc<Shard>,
        coordinators: &Coordinators,
    ) -> Result<GroupResponse, GroupError> {
        let pending = match self {
            Self::Submitted(pending) => pending,
            Self::Deferred(group, request) => submit(shard, coordinators, &group, *request).await,
        };
        let mut response = pending.response().await?;
        if let GroupResponse::OffsetFetch(Ok(topics)) = &mut response {
            lower_lost(shard, &coordinators.controller, topics).await?;
        }
        Ok(response)
    }
}

/// Handles OffsetFetch.
pub(crate) async fn offset_fetch(
    context: &RequestContext<'_>,
    coordinators: &Rc<Coordinators>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: Body = decode(request)?;
    let version = request.version;
    let stability = if body.require_stable {
        Stability::Required
    } else {
        Stability::Optional
    };
    let groups = if version >= BATCHED_VERSION {
        body.groups
    } else {
        vec![single(body)]
    };
    let groups = limit_repeats(groups, |group| group.group_id.clone());
    let mut submitted = Vec::with_capacity(groups.len());
    let mut repeats = Budget::for_repeats();
    for mut group in groups {
        let topics = group.topics.iter_mut().flatten();
        let lists = topics.map(|it| ((it.name.clone(), it.topic_id), &mut it.partition_indexes));
        limit_repeated_partitions(lists, &mut repeats);
        let submission = submit_group(context, coordinators, &group, stability, version).await;
        submitted.push((group, submission));
    }
    let (shard, access) = (Rc::clone(shard), context.access.clone());
    let coordinators = Rc::clone(coordinators);
    Ok(Reply::later(async move {
        let mut fetched = Vec::with_capacity(submitted.len());
        let mut epochs = BTreeSet::new();
        for (group, submission) in submitted {
            let offsets = match submission {
                Ok((submission, epoch)) => match submission.response(&shard, &coordinators).await {
                    Ok(GroupResponse::OffsetFetch(result)) => {
                        epochs.extend(result.is_ok().then_some(epoch));
                        result.map_err(code)
                    }
                    Ok(_) => Err(code(GroupError::NotAvailable)),
                    Err(error) => Err(code(error)),
                },
                Err(code) => Err(code.code()),
            };
            fetched.push((group, offsets));
        }
        if !still_coordinates(&shard, &coordinators, epochs).await {
            let forbidden = ErrorCode::GroupAuthorizationFailed.code();
            for (_, offsets) in fetched
                .iter_mut()
                .filter(|it| it.1.as_ref().err() != Some(&forbidden))
            {
                *offsets = Err(code(GroupError::NotCoordinator));
            }
        }
        let result = |(group, offsets)| result(&access, &shard.image(), group, offsets, version);
        let mut results: Vec<GroupResult> = fetched.into_iter().map(result).collect();
        let codes = outcome(results.iter().map(|group| group.error_code));
        let response = if version >= BATCHED_VERSION {
            Response {
                groups: results,
                ..Default::default()
            }
        } else {
            let result = results.pop().expect("the request has one group");
            single_response(result, version)
        };
        respond_later(&response, version, codes)
    }))
}

/// Converts a single-group request to the batched form.
fn single(body: Body) -> Group {
    let topic = |topic: wire::messages::offset_fetch::Topic| GroupTopic {
        name: topic.name,
        partition_indexes: topic.partition_indexes,
        ..Default::default()
    };
    Group {
        group_id: body.group_id,
        topics: (body.topics).map(|topics| topics.into_iter().map(topic).collect()),
        ..Default::default()
    }
}

async fn submit_group(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    group: &Group,
    stability: Stability,
    version: i16,
) -> Result<(Submission, (TopicPartition, LeaderEpoch)), ErrorCode> {
    let shard = context.shard;
    let id = allowed_group(context, op::Describe, &group.group_id)?;
    let wanted = match &group.topics {
        None => Wanted::All,
        Some(topics) => Wanted::Topics(wanted(&shard.image(), topics, version)),
    };
    let fetch = OffsetFetch {
        group: GroupId::clone(&id),
        wanted,
        stability,
        claim: claim(group)?,
    };
    let request = GroupRequest::OffsetFetch(fetch);
    let epoch = coordinator_epoch(shard, &id).ok_or(ErrorCode::NotCoordinator)?;
    let submission = match stability {
        Stability::Required => {
            Submission::Submitted(submit(shard, coordinators, &id, request).await)
        }
        Stability::Optional => Submission::Deferred(id, Box::new(request)),
    };
    Ok((submission, epoch))
}

/// Returns the member that sends the request, unless it comes from a tool or an older client.
fn claim(group: &Group) -> Result<Option<Claim>, ErrorCode> {
    if group.member_id.is_none() && group.member_epoch < 0 {
        return Ok(None);
    }
    Ok(Some(Claim {
        member: parse(group.member_id.as_deref().unwrap_or_default())?,
        instance: None,
        generation: group.member_epoch,
    }))
}

/// Converts the requested topics for the coordinator. Drops unknown topic IDs, invalid names and
/// negative partition indexes.
fn wanted(image: &Image, topics: &[GroupTopic], version: i16) -> Vec<WantedTopic> {
    let wanted = |topic: &GroupTopic| {
        let (name, id) = if version >= TOPIC_ID_VERSION {
            (image.topic(topic.topic_id)?.name.clone(), topic.topic_id)
        } else {
            // Pass the current ID, so that offsets of a deleted topic with the same name are
            // ignored.
            let known = image.topic_named(&topic.name);
            let id = known.map_or(TopicId::ZERO, |known| known.id);
            (topic.name.parse().ok()?, id)
        };
        let partitions = topic.partition_indexes.iter();
        Some(WantedTopic {
            topic: name,
            topic_id: id,
            partitions: partitions
                .filter_map(|&index| PartitionIndex::new(index))
                .collect(),
        })
    };
    topics.iter().filter_map(wanted).collect()
}

fn result(
    access: &Access,
    image: &Image,
    group: Group,
    fetched: Result<Vec<FetchedTopic>, i16>,
    version: i16,
) -> GroupResult {
    let (error_code, fetched) = match fetched {
        Ok(fetched) => (0, fetched),
        Err(code) => (code, Vec::new()),
    };
    let topics = match group.topics {
        // Offsets of a deleted topic are omitted if the response needs a topic ID.
        None => (fetched.into_iter())
            .filter(|topic| access.permits(op::Describe, on::Topic(topic.topic.as_str())))
            .filter_map(|topic| whole_topic(image, topic, version))
            .collect(),
        Some(_) if error_code != 0 && version >= GROUP_ERROR_VERSION => Vec::new(),
        Some(requested) => {
            let known = known(fetched);
            (requested.into_iter())
                .map(|topic| requested_topic(access, image, topic, &known, error_code, version))
                .collect()
        }
    };
    GroupResult {
        group_id: group.group_id,
        topics,
        error_code,
    }
}

fn whole_topic(image: &Image, topic: FetchedTopic, version: i16) -> Option<GroupTopicResult> {
    let name = topic.topic.as_str();
    let known = image.topic_named(name).map(|known| known.id);
    let topic_id = if version >= TOPIC_ID_VERSION {
        known?
    } else {
        TopicId::ZERO
    };
    // Ignore offsets that were committed for a deleted topic with the same name.
    let is_stale = |committed: &CommittedOffset| {
        known.is_some_and(|known| !committed.topic_id.is_zero() && committed.topic_id != known)
    };
    let unstable: BTreeSet<PartitionIndex> = topic.unstable.into_iter().collect();
    let code = |index| {
        if unstable.contains(&index) {
            ErrorCode::UnstableOffsetCommit.code()
        } else {
            0
        }
    };
    let partitions = topic.partitions.into_iter();
    Some(GroupTopicResult {
        name: name.to_owned(),
        topic_id,
        partitions: partitions
            .filter(|(_, offset)| !offset.as_ref().is_some_and(is_stale))
            .map(|(index, offset)| partition(index.get(), offset.as_ref(), code(index)))
            .collect(),
    })
}

/// The coordinator's results, by topic name and partition index. A partition has `None` if an open
/// transaction may still change its offset.
type OffsetsByTopic = BTreeMap<String, BTreeMap<i32, Option<CommittedOffset>>>;

fn known(fetched: Vec<FetchedTopic>) -> OffsetsByTopic {
    let mut known = OffsetsByTopic::new();
    for topic in fetched {
        let partitions = known.entry(topic.topic.as_str().to_owned()).or_default();
        let found = topic.partitions.into_iter();
        partitions.extend(found.filter_map(|(index, offset)| Some((index.get(), Some(offset?)))));
        partitions.extend(topic.unstable.iter().map(|index| (index.get(), None)));
    }
    known
}

fn requested_topic(
    access: &Access,
    image: &Image,
    topic: GroupTopic,
    known: &OffsetsByTopic,
    error_code: i16,
    version: i16,
) -> GroupTopicResult {
    let mut error_code = error_code;
    let name = if version < TOPIC_ID_VERSION {
        topic.name
    } else if let Some(found) = image.topic(topic.topic_id) {
        found.name.as_str().to_owned()
    } else {
        error_code = ErrorCode::UnknownTopicId.code();
        String::new()
    };
    let mut offsets = known.get(&name);
    if error_code == 0
        && let Err(code) = access.authorize(op::Describe, on::Topic(&name))
    {
        (error_code, offsets) = (code.code(), None);
    }
    let partitions = topic.partition_indexes.into_iter();
    GroupTopicResult {
        partitions: partitions
            .map(
                |index| match offsets.and_then(|offsets| offsets.get(&index)) {
                    Some(None) => partition(index, None, ErrorCode::UnstableOffsetCommit.code()),
                    offset => partition(index, offset.and_then(Option::as_ref), error_code),
                },
            )
            .collect(),
        name: if version < TOPIC_ID_VERSION {
            name
        } else {
            String::new()
        },
        topic_id: topic.topic_id,
    }
}

fn partition(
    partition_index: i32,
    offset: Option<&CommittedOffset>,
    error_code: i16,
) -> GroupPartitionResult {
    let epoch = offset.and_then(|offset| offset.leader_epoch);
    GroupPartitionResult {
        partition_index,
        committed_offset: offset.map_or(OFFSET_NONE, |offset| offset.offset),
        committed_leader_epoch: epoch.map_or(-1, LeaderEpoch::get),
        metadata: Some(offset.map_or_default(|offset| offset.metadata.as_str().to_owned())),
        error_code,
    }
}

fn single_response(result: GroupResult, version: i16) -> Response {
    let partition = |partition: GroupPartitionResult| PartitionResult {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    };
    let topic = |topic: GroupTopicResult| TopicResult {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    Response {
        topics: result.topics.into_iter().map(topic).collect(),
        error_code: if version >= GROUP_ERROR_VERSION {
            result.error_code
        } else {
            0
        },
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {

    use controller::Record;
    use controller::record::TopicCreated;
    use types::{Incarnation, NodeId, TimestampMs};

    use super::*;

    const ID: TopicId = TopicId([2; 16]);

    /// An image with a topic named `t`, whose ID is `ID`.
    fn image() -> Image {
        let mut image = Image::empty();
        let created = TopicCreated {
            topic: ID,
            name: "t".parse().unwrap(),
            created_at: TimestampMs(0),
            first_incarnation: Incarnation(0),
            assignments: vec![vec![NodeId(1)]],
            configs: Vec::new(),
        };
        for record in [
            Record::LevelRaised { level: 1 },
            Record::TopicCreated(created),
        ] {
            image.apply(&record).unwrap();
        }
        image
    }

    #[test]
    fn a_topic_name_resolves_to_the_current_topic_id() {
        let requested = ["t", "gone"].map(|name| GroupTopic {
            name: name.to_owned(),
            ..GroupTopic::default()
        });
        let wanted = wanted(&image(), &requested, TOPIC_ID_VERSION - 1);
        let ids: Vec<TopicId> = wanted.iter().map(|topic| topic.topic_id).collect();
        assert_eq!(ids, [ID, TopicId::ZERO]);
    }

    #[test]
    fn fetching_all_offsets_omits_those_of_a_recreated_topic() {
        let committed = |topic_id| CommittedOffset {
            offset: 7,
            leader_epoch: None,
            committed_in: None,
            metadata: coordinator::Text::default(),
            committed_at: TimestampMs(0),
            expire_at: None,
            topic_id,
        };
        let ids = [TopicId([1; 16]), ID, TopicId::ZERO];
        let partitions = (0..).zip(ids.map(committed));
        let fetched = FetchedTopic {
            topic: "t".parse().unwrap(),
            unstable: Vec::new(),
            partitions: partitions
                .map(|(index, offset)| (PartitionIndex::new(index).unwrap(), Some(offset)))
                .collect(),
        };
        for version in [TOPIC_ID_VERSION - 1, TOPIC_ID_VERSION] {
            let topic = whole_topic(&image(), fetched.clone(), version).unwrap();
            let partitions = topic.partitions.iter();
            let indexes: Vec<i32> = partitions.map(|it| it.partition_index).collect();
            assert_eq!(indexes, [1, 2], "version {version}");
        }
    }
}
