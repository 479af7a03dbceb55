//! Creates and deletes topics, and adds partitions to them.
//!
//! A new topic is validated in the same order as in Kafka 4.3: name, configs, replication factor,
//! partition count, assignment.

use types::limits::TOPIC_PARTITIONS_MAX;
use types::{LeaderEpoch, NodeId, TopicName};

use crate::decide::configs;
use crate::decide::draft::{Context, Draft, duplicates};
use crate::decide::mirrors;
use crate::decide::placement;
use crate::decide::placer::Placer;
use crate::decide::tiers;
use crate::error::DecideError;
use crate::image::defaults::LACKED_BROKERS;
use crate::image::{FIRST_LEADER_EPOCH_MAX, Image, LEVEL_EPOCHS, Topic};
use crate::mutants::{self, Mutant};
use crate::record::{PartitionsAdded, Record, TopicCreated};
use crate::request::{
    CreatedTopic, Decision, DeletedTopic, Mode, NewPartitions, NewTopic, Reply, TopicReference,
};
use crate::schema::ResourceKind;

pub(crate) fn create(
    context: &Context<'_>,
    topics: &[NewTopic],
    mode: Mode,
) -> Result<Decision, DecideError> {
    check_request_size(context, topics)?;
    let repeated = duplicates(topics.iter().map(|topic| &topic.name));
    let mut placer = Placer::new(context.image);
    let mut draft = Draft::new(context);
    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        let result = if repeated.contains(&topic.name) {
            let name = topic.name.to_string();
            Err(DecideError::DuplicateItem { name })
        } else {
            create_one(context, draft.image(), &mut placer, topic)
        };
        results.push(result.map(|(record, tiering)| {
            let created = CreatedTopic {
                id: record.topic,
                partition_count: record.assignments.len(),
                replication_factor: record.assignments.first().map_or(0, Vec::len),
            };
            let (topic, assignments) = (record.topic, record.assignments.clone());
            draft.push(Record::TopicCreated(record));
            placement::reconcile(&mut draft, topic, &assignments);
            tiers::push_change(&mut draft, topic, tiering);
            created
        }));
    }
    Ok(draft.finish(mode, Reply::CreateTopics(results)))
}

/// Limits the number of partitions that one request creates. This precedes all other checks.
fn check_request_size(context: &Context<'_>, topics: &[NewTopic]) -> Result<(), DecideError> {
    let default = context.settings.default_partitions;
    let count = |topic: &NewTopic| {
        if topic.assignments.is_empty() {
            usize::try_from(topic.partition_count).unwrap_or(default)
        } else {
            topic.assignments.len()
        }
    };
    context.check_request_size(topics.iter().map(count).fold(0, usize::saturating_add))
}

/// Returns the record of a new topic, and the result of [`tiers::check_configs`].
fn create_one(
    context: &Context<'_>,
    image: &Image,
    placer: &mut Placer,
    topic: &NewTopic,
) -> Result<(TopicCreated, Option<bool>), DecideError> {
    check_name(image, &topic.name)?;
    if topic.id.is_zero() || image.topic(topic.id).is_some() {
        return Err(DecideError::TopicIdTaken { id: topic.id });
    }
    let mut configs = configs::for_creation(context, ResourceKind::Topic, &topic.configs)?;
    mirrors::check_creation(image, &mut configs)?;
    let tiering = tiers::check_configs(context, &topic.name, &configs)?;
    let assignments = if topic.assignments.is_empty() {
        let is_default =
            topic.replication_factor == -1 && context.settings.default_replicas.is_none();
        if is_default && image.lacks_brokers() {
            configs.insert(LACKED_BROKERS.to_owned(), true.to_string());
        }
        place(context, placer, topic)?
    } else {
        if topic.partition_count != -1 || topic.replication_factor != -1 {
            return Err(DecideError::CountsWithAssignments);
        }
        placement::assigned_from_zero(image, &topic.assignments)?
    };
    check_capacity(context, image, 0, assignments.len())?;
    let replicas = assignments.iter().map(Vec::len).sum();
    placement::check_capacity(context, image, replicas)?;
    let max = context.settings.topics_max;
    if image.topic_count() >= max {
        return Err(DecideError::TooManyTopics { max });
    }
    let record = TopicCreated {
        topic: topic.id,
        name: topic.name.clone(),
        created_at: context.now,
        first_incarnation: image.next_incarnation(),
        assignments,
        configs: configs.into_iter().collect(),
    };
    Ok((record, tiering))
}

fn check_name(image: &Image, name: &TopicName) -> Result<(), DecideError> {
    let name = name.clone();
    if image.topic_named(name.as_str()).is_some() {
        return Err(DecideError::TopicExists { name });
    }
    if let Some(existing) = image.collision(&name) {
        let existing = existing.name.clone();
        return Err(DecideError::NameCollision { name, existing });
    }
    Ok(())
}

/// Assigns replicas for the requested or default partition count and replication factor.
fn place(
    context: &Context<'_>,
    placer: &mut Placer,
    topic: &NewTopic,
) -> Result<Vec<Vec<NodeId>>, DecideError> {
    let factor = match topic.replication_factor {
        -1 => default_replicas(context)?,
        factor => usize::try_from(factor)
            .ok()
            .filter(|&factor| factor > 0)
            .ok_or(DecideError::ReplicationFactorNotPositive { factor })?,
    };
    let count = match topic.partition_count {
        -1 => context.settings.default_partitions,
        count => usize::try_from(count)
            .ok()
            .filter(|&count| count > 0)
            .ok_or(DecideError::PartitionCountNotPositive { count })?,
    };
    let mut spread = placer.spread(&[]);
    placer.place(&mut spread, count, factor)
}

fn default_replicas(context: &Context<'_>) -> Result<usize, DecideError> {
    let image = context.image;
    match context.settings.default_replicas {
        Some(factor) => Ok(factor),
        None if image.is_forming() => {
            let node = image.awaited_voters().next();
            let node = node.expect("a forming cluster awaits a voter");
            Err(DecideError::VoterAwaited { node })
        }
        None => Ok(image.default_replicas()),
    }
}

/// Checks that `add` more partitions would exceed neither the limit of a topic with `have`
/// partitions nor that of the cluster.
pub(crate) fn check_capacity(
    context: &Context<'_>,
    image: &Image,
    have: usize,
    add: usize,
) -> Result<(), DecideError> {
    let want = have.saturating_add(add);
    if !i32::try_from(want).is_ok_and(|want| want <= TOPIC_PARTITIONS_MAX) {
        let max = usize::try_from(TOPIC_PARTITIONS_MAX).expect("the bound is positive");
        return Err(DecideError::TopicTooLarge { want, max });
    }
    let (have, max) = (image.partition_count(), context.settings.partitions_max);
    if have.saturating_add(add) > max {
        return Err(DecideError::TooManyPartitions { have, add, max });
    }
    Ok(())
}

pub(crate) fn delete(context: &Context<'_>, topics: &[TopicReference]) -> Decision {
    let named: Vec<_> = topics
        .iter()
        .map(|item| find(context.image, item))
        .collect();
    let repeated = duplicates(named.iter().flatten().map(|topic| topic.id));
    let mut draft = Draft::new(context);
    let mut results = Vec::with_capacity(topics.len());
    let mut last_epoch = None;
    for topic in named {
        results.push(topic.and_then(|topic| {
            let (id, name) = (topic.id, topic.name.clone());
            if repeated.contains(&id) {
                let name = name.to_string();
                return Err(DecideError::DuplicateItem { name });
            }
            draft.push(Record::TopicDeleted { topic: id });
            let epochs = topic.partitions.iter().map(|it| it.leader_epoch);
            last_epoch = last_epoch.max(epochs.max());
            Ok(DeletedTopic { id, name })
        }));
    }
    if let Some(next) = last_epoch.and_then(|last| first_epoch_after(context.image, last)) {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
    draft.finish(Mode::Commit, Reply::DeleteTopics(results))
}

/// Returns the initial leader epoch for new partitions after deleting partitions with epochs up to
/// `last`, or `None` if it does not change. On a single broker, every partition has the same leader
/// in epoch 0, as in Kafka.
fn first_epoch_after(image: &Image, last: LeaderEpoch) -> Option<LeaderEpoch> {
    let is_single = last == LeaderEpoch::ZERO && image.brokers().count() == 1;
    if image.level() < LEVEL_EPOCHS || is_single || mutants::is_on(Mutant::RecreatedEpochsRestart) {
        return None;
    }
    let next = last.min(FIRST_LEADER_EPOCH_MAX).next();
    let next = next.min(FIRST_LEADER_EPOCH_MAX);
    (next > image.first_leader_epoch()).then_some(next)
}

fn find<'a>(image: &'a Image, topic: &TopicReference) -> Result<&'a Topic, DecideError> {
    match topic {
        TopicReference::Name(name) => {
            let name = name.clone();
            let found = image.topic_named(name.as_str());
            found.ok_or(DecideError::UnknownTopicName { name })
        }
        &TopicReference::Id(id) => image.topic(id).ok_or(DecideError::UnknownTopicId { id }),
    }
}

pub(crate) fn create_partitions(
    context: &Context<'_>,
    topics: &[NewPartitions],
    mode: Mode,
) -> Result<Decision, DecideError> {
    check_added_partitions(context, topics)?;
    let repeated = duplicates(topics.iter().map(|item| &item.topic));
    let mut placer = Placer::new(context.image);
    let mut draft = Draft::new(context);
    let mut results = Vec::with_capacity(topics.len());
    for item in topics {
        let result = if repeated.contains(&item.topic) {
            let name = item.topic.to_string();
            Err(DecideError::DuplicateItem { name })
        } else {
            add_partitions(context, draft.image(), &mut placer, item)
        };
        results.push(result.map(|record| {
            let (topic, assignments) = (record.topic, record.assignments.clone());
            draft.push(Record::PartitionsAdded(record));
            placement::reconcile(&mut draft, topic, &assignments);
        }));
    }
    Ok(draft.finish(mode, Reply::CreatePartitions(results)))
}

/// Limits the number of partitions that one request adds. Unknown topics are not counted.
fn check_added_partitions(
    context: &Context<'_>,
    topics: &[NewPartitions],
) -> Result<(), DecideError> {
    let added = |item: &NewPartitions| {
        let topic = context.image.topic_named(item.topic.as_str())?;
        let want = usize::try_from(item.partition_count).ok()?;
        want.checked_sub(topic.partitions.len())
    };
    let want = topics.iter().filter_map(added);
    context.check_request_size(want.fold(0, usize::saturating_add))
}

fn add_partitions(
    context: &Context<'_>,
    image: &Image,
    placer: &mut Placer,
    item: &NewPartitions,
) -> Result<PartitionsAdded, DecideError> {
    let name = item.topic.clone();
    let Some(topic) = image.topic_named(name.as_str()) else {
        return Err(DecideError::UnknownTopicName { name });
    };
    if item.only_mirror && !topic.is_mirror() {
        return Err(DecideError::NotMirror { name });
    }
    let (have, want) = (topic.partitions.len(), item.partition_count);
    let added = usize::try_from(want).ok();
    let added = added.and_then(|want| want.checked_sub(have));
    let Some(count) = added.filter(|&added| added > 0) else {
        return Err(DecideError::NotAnIncrease { name, have, want });
    };
    check_capacity(context, image, have, count)?;
    let factor = topic.replication_factor();
    let assignments = match &item.assignments {
        None => {
            let mut spread = placer.spread(&topic.partitions);
            placer.place(&mut spread, count, factor)?
        }
        Some(assigned) => {
            if assigned.len() != count {
                let (want, got) = (count, assigned.len());
                return Err(DecideError::AssignmentCount { want, got });
            }
            placement::check(image, assigned, factor)?;
            assigned.clone()
        }
    };
    let replicas = assignments.iter().map(Vec::len).sum();
    placement::check_capacity(context, image, replicas)?;
    Ok(PartitionsAdded {
        topic: topic.id,
        first_partition: u32::try_from(have).expect("a topic's partitions are bounded"),
        first_incarnation: image.next_incarnation(),
        assignments,
    })
}
