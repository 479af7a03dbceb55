//! ElectLeaders (43), AlterPartitionReassignments (45), ListPartitionReassignments (46): who holds a
//! partition, and who leads it.
//!
//! On a lone node each partition has one replica, which leads: nothing is elected, nothing moves, and
//! what is asked for is either so already or cannot be.

use std::collections::BTreeMap;
use std::rc::Rc;

use controller::Image;
use server::{Reply, Request};
use types::limits::TOPIC_NAME_LENGTH_MAX;
use types::{ErrorCode, NodeId, PartitionIndex};
use wire::messages::{
    alter_partition_reassignments as alter, elect_leaders, list_partition_reassignments as list,
};

use crate::handlers::bounds::Allowance;
use crate::handlers::message::{answer, decode, outcome};
use crate::handlers::reassignments::{self, Elected};
use crate::shard::Shard;

/// From this version on the response to ElectLeaders has an error code of its own.
const WHOLE_CODE_VERSION: i16 = 1;

/// Why something stays as it is.
type Refusal = (ErrorCode, Option<String>);

/// Elects leaders, and answers for each partition that was named.
pub(super) async fn elect_leaders(shard: &Rc<Shard>, request: &Request) -> Reply {
    let body: elect_leaders::Request = match decode(request) {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let elected = reassignments::elect_leaders(shard, request, &body).await;
    let image = shard.image();
    let is_about_none = body.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let topics = match (body.topic_partitions, &elected) {
        (Some(named), _) => named,
        (None, Ok(elected)) => every_topic(&image, elected),
        (None, Err(_)) => Vec::new(),
    };
    let mut texts = Allowance::for_texts();
    let result = |topic: &str, index| {
        let known = elected.as_ref().map_err(Clone::clone)?.get(topic);
        let known = known.and_then(|partitions| partitions.get(&index)).cloned();
        known.unwrap_or_else(|| Err(not_elected(&image, topic, index)))
    };
    let results = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|&partition_id| {
            let (code, reason) = result(&topic.topic, partition_id).err().unzip();
            elect_leaders::PartitionResult {
                partition_id,
                error_code: code.unwrap_or(ErrorCode::None).code(),
                error_message: reason.filter(|_| texts.take()),
            }
        });
        elect_leaders::TopicResult {
            partition_result: partitions.collect(),
            topic: topic.topic,
        }
    });
    let results: Vec<elect_leaders::TopicResult> = results.collect();
    let whole = match elected {
        Err((code, _)) if !is_about_none && request.version >= WHOLE_CODE_VERSION => code,
        _ => ErrorCode::None,
    };
    let response = elect_leaders::Response {
        error_code: whole.code(),
        replica_election_results: results,
        ..Default::default()
    };
    let partitions = response.replica_election_results.iter();
    let partitions = partitions.flat_map(|topic| &topic.partition_result);
    let codes = outcome(partitions.map(|partition| partition.error_code));
    answer(&response, request.version, codes)
}

/// Every topic, with the partitions that needed an election.
fn every_topic(image: &Image, elected: &Elected) -> Vec<elect_leaders::Topic> {
    let indexes = |name: &str| elected.get(name).into_iter().flat_map(BTreeMap::keys);
    let topics = image.topics().map(|topic| elect_leaders::Topic {
        topic: topic.name.as_str().to_owned(),
        partitions: indexes(topic.name.as_str()).copied().collect(),
    });
    topics.collect()
}

fn not_elected(image: &Image, topic: &str, index: i32) -> (ErrorCode, String) {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let Some(entry) = image.topic_named(topic) else {
        return (unknown, format!("No such topic as {}", shown(topic)));
    };
    if !has_partition(entry, index) {
        return (unknown, format!("No such partition as {topic}-{index}"));
    }
    let reason = "Leader election not needed for topic partition.";
    (ErrorCode::ElectionNotNeeded, reason.to_owned())
}

/// Returns of a name what can be one.
fn shown(topic: &str) -> &str {
    let end = topic.floor_char_boundary(TOPIC_NAME_LENGTH_MAX);
    topic.get(..end).unwrap_or_default()
}

fn has_partition(topic: &controller::image::Topic, index: i32) -> bool {
    PartitionIndex::new(index).is_some_and(|index| topic.partition(index).is_some())
}

/// Answers which partitions are where they shall be, and why the others cannot go there.
pub(super) async fn alter_partition_reassignments(shard: &Rc<Shard>, request: &Request) -> Reply {
    let body: alter::Request = match decode(request) {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    if shard.is_clustered() && !body.topics.is_empty() {
        return reassignments::alter_partition_reassignments(shard, request, body).await;
    }
    let image = shard.image();
    let mut texts = Allowance::for_texts();
    let responses: Vec<alter::TopicResult> = body
        .topics
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let (code, error_message) = match reassigned(&image, &topic.name, partition) {
                    Ok(()) => (ErrorCode::None, None),
                    Err(refusal) => refusal,
                };
                alter::PartitionResult {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                    error_message: error_message.filter(|_| texts.take()),
                }
            });
            alter::TopicResult {
                partitions: partitions.collect(),
                name: topic.name,
            }
        })
        .collect();
    let partitions = responses.iter().flat_map(|topic| &topic.partitions);
    let codes = outcome(partitions.map(|partition| partition.error_code));
    let response = alter::Response {
        // Kafka answers a request without topics without having looked at it.
        allow_replication_factor_change: body.allow_replication_factor_change
            || responses.is_empty(),
        // Kafka says nothing in so many words.
        error_message: responses.is_empty().then(String::new),
        responses,
        ..Default::default()
    };
    answer(&response, request.version, codes)
}

/// *Source*: the order of Kafka's checks, in `ReplicationControlManager`.
fn reassigned(image: &Image, topic: &str, partition: &alter::Partition) -> Result<(), Refusal> {
    let unknown = |reason| Err((ErrorCode::UnknownTopicOrPartition, Some(reason)));
    let index = partition.partition_index;
    let Some(entry) = image.topic_named(topic) else {
        return unknown(format!("Unable to find a topic named {}.", shown(topic)));
    };
    if !has_partition(entry, index) {
        return unknown(format!("Unable to find partition {topic}:{index}."));
    }
    let Some(replicas) = &partition.replicas else {
        return Err((ErrorCode::NoReassignmentInProgress, None));
    };
    check_replicas(image, replicas)
        .map_err(|reason| (ErrorCode::InvalidReplicaAssignment, Some(reason)))
}

/// Checks where a partition is to go. On a lone node what passes is where it is.
fn check_replicas(image: &Image, replicas: &[i32]) -> Result<(), String> {
    const ASSIGNMENT: &str = "The manual partition assignment includes";
    if replicas.is_empty() {
        return Err(format!("{ASSIGNMENT} an empty replica list."));
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut previous = None;
    for node in sorted {
        if image.broker(NodeId(node)).is_none() {
            return Err(format!(
                "{ASSIGNMENT} broker {node}, but no such broker is registered."
            ));
        }
        if previous == Some(node) {
            return Err(format!("{ASSIGNMENT} the broker {node} more than once."));
        }
        previous = Some(node);
    }
    Ok(())
}

/// Answers that nothing moves.
pub(super) fn list_partition_reassignments(shard: &Shard, request: &Request) -> Reply {
    match decode::<list::Request>(request) {
        Ok(body) if shard.is_clustered() => {
            reassignments::list_partition_reassignments(shard, request, &body)
        }
        Ok(_) => answer(&list::Response::default(), request.version, outcome([])),
        Err(refusal) => refusal,
    }
}
