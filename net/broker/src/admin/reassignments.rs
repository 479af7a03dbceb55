//! ElectLeaders (43), AlterPartitionReassignments (45) and ListPartitionReassignments (46).
//!
//! In a cluster, the controller executes elections and reassignments. On a standalone node, each
//! partition's only replica is its leader, so a request is either already satisfied or invalid.

use std::collections::{BTreeMap, BTreeSet};

use controller::image::{Partition, Reassignment, Topic};
use controller::request::{Election, PartitionName, ReplicaAssignment};
use controller::{Image, LogEnds, Reply as Controlled, Request as Control};
use server::Request;
use types::limits::TOPIC_NAME_LENGTH_MAX;
use types::{ErrorCode, NodeId, PartitionIndex};
use wire::messages::{
    alter_partition_reassignments as alter, elect_leaders, list_partition_reassignments as list,
};

use crate::api::{
    Budget, Failure, HandlerResult, RequestContext, code_and_message, decode, find_partition,
    merge, on, op, outcome, refusal_text, respond,
};
use crate::controller::{ControllerClient, UNEXPECTED_REPLY, deadline, refused};
use crate::shard::Shard;

/// The first version in which the ElectLeaders response has a top-level error code.
const TOP_LEVEL_ERROR_VERSION: i16 = 1;

/// The error code and message for one partition.
type PartitionError = (ErrorCode, Option<String>);

/// Handles ElectLeaders.
pub(crate) async fn elect_leaders(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: elect_leaders::Request = decode(request)?;
    let allowed = context.authorize(op::Alter, on::Cluster);
    let elected = match allowed {
        Ok(_) => elect_in_cluster(context, controller, request, &body).await,
        Err(code) => Err((code, refusal_text(code))),
    };
    for (topic, results) in elected.iter().flatten() {
        for (index, _) in results.iter().filter(|(_, result)| result.is_ok()) {
            context.audit_change(
                op::Alter,
                on::Cluster,
                format_args!("elected the leader of {topic}-{index}"),
            );
        }
    }
    let image = shard.image();
    let is_empty_request =
        body.topic_partitions.as_ref().is_some_and(Vec::is_empty) && allowed.is_ok();
    let topics = match (body.topic_partitions, &elected) {
        (Some(named), _) => named,
        (None, Ok(elected)) => every_topic(&image, elected),
        (None, Err(_)) => Vec::new(),
    };
    let mut texts = Budget::for_error_messages();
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
    let top_level_error = match elected {
        Err((code, _)) if !is_empty_request && request.version >= TOP_LEVEL_ERROR_VERSION => code,
        _ => ErrorCode::None,
    };
    let response = elect_leaders::Response {
        error_code: top_level_error.code(),
        replica_election_results: results,
        ..Default::default()
    };
    let partitions = response.replica_election_results.iter();
    let partitions = partitions.flat_map(|topic| &topic.partition_result);
    let codes = outcome(partitions.map(|partition| partition.error_code));
    respond(&response, request.version, codes)
}

/// Lists every topic, with the partitions that needed an election.
fn every_topic(image: &Image, elected: &Elected) -> Vec<elect_leaders::Topic> {
    let indexes = |name: &str| elected.get(name).into_iter().flat_map(BTreeMap::keys);
    let topics = image.topics().map(|topic| elect_leaders::Topic {
        topic: topic.name.as_str().to_owned(),
        partitions: indexes(topic.name.as_str()).copied().collect(),
    });
    topics.collect()
}

fn not_elected(image: &Image, topic: &str, index: i32) -> Failure {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let Some(entry) = image.topic_named(topic) else {
        return (
            unknown,
            format!("No such topic as {}", truncated_name(topic)),
        );
    };
    if find_partition(entry, index).is_err() {
        return (unknown, format!("No such partition as {topic}-{index}"));
    }
    let reason = "Leader election not needed for topic partition.";
    (ErrorCode::ElectionNotNeeded, reason.to_owned())
}

/// Truncates a name to the maximum length of a topic name, for use in an error message.
fn truncated_name(topic: &str) -> &str {
    let end = topic.floor_char_boundary(TOPIC_NAME_LENGTH_MAX);
    topic.get(..end).unwrap_or_default()
}

/// Handles AlterPartitionReassignments.
pub(crate) async fn alter_partition_reassignments(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: alter::Request = decode(request)?;
    if let Err(code) = context.authorize(op::Alter, on::Cluster) {
        return respond(
            &refused_reassignments(body, code),
            request.version,
            outcome([code.code()]),
        );
    }
    if shard.is_clustered() && !body.topics.is_empty() {
        return reassign_in_cluster(context, controller, request, body).await;
    }
    let image = shard.image();
    let mut texts = Budget::for_error_messages();
    let responses: Vec<alter::TopicResult> = body
        .topics
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let (code, error_message) = match check_reassignment(&image, &topic.name, partition)
                {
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
        // If the request has no topics, Kafka returns true instead of echoing the flag.
        allow_replication_factor_change: body.allow_replication_factor_change
            || responses.is_empty(),
        // In that case Kafka also returns an empty message instead of null.
        error_message: responses.is_empty().then(String::new),
        responses,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

fn refused_reassignments(body: alter::Request, code: ErrorCode) -> alter::Response {
    let mut texts = Budget::for_error_messages();
    let responses = body.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|partition| alter::PartitionResult {
                partition_index: partition.partition_index,
                error_code: code.code(),
                error_message: texts.take().then(|| refusal_text(code)),
            });
        alter::TopicResult {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    alter::Response {
        error_code: code.code(),
        error_message: Some(refusal_text(code)),
        responses: responses.collect(),
        ..Default::default()
    }
}

/// Validates a reassignment on a standalone node, in the same order as Kafka's
/// `ReplicationControlManager`.
fn check_reassignment(
    image: &Image,
    topic: &str,
    partition: &alter::Partition,
) -> Result<(), PartitionError> {
    let unknown = |reason| Err((ErrorCode::UnknownTopicOrPartition, Some(reason)));
    let index = partition.partition_index;
    let Some(entry) = image.topic_named(topic) else {
        return unknown(format!(
            "Unable to find a topic named {}.",
            truncated_name(topic)
        ));
    };
    if find_partition(entry, index).is_err() {
        return unknown(format!("Unable to find partition {topic}:{index}."));
    }
    let Some(replicas) = &partition.replicas else {
        return Err((ErrorCode::NoReassignmentInProgress, None));
    };
    check_replicas(image, replicas)
        .map_err(|reason| (ErrorCode::InvalidReplicaAssignment, Some(reason)))
}

/// Validates the target replicas. On a standalone node, only the current assignment passes.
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

/// Handles ListPartitionReassignments. A standalone node never has a reassignment in progress.
pub(crate) fn list_partition_reassignments(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: list::Request = decode(request)?;
    if let Err(code) = context.authorize(op::Describe, on::Cluster) {
        let partition = |partition_index| list::PartitionResult {
            partition_index,
            ..Default::default()
        };
        let topics = body
            .topics
            .into_iter()
            .flatten()
            .map(|topic| list::TopicResult {
                name: topic.name,
                partitions: topic.partition_indexes.into_iter().map(partition).collect(),
            });
        let response = list::Response {
            error_code: code.code(),
            error_message: Some(refusal_text(code)),
            topics: topics.collect(),
            ..Default::default()
        };
        return respond(&response, request.version, outcome([code.code()]));
    }
    if shard.is_clustered() {
        return list_in_cluster(shard, request, &body);
    }
    respond(&list::Response::default(), request.version, outcome([]))
}

/// The result for one partition.
type Outcome = Result<(), Failure>;

/// Parses a partition's name. An invalid topic name is reported as an unknown topic.
fn name(topic: &str, index: i32) -> Result<PartitionName, Failure> {
    let parsed = topic.parse();
    let topic = parsed.map_err(|_| {
        let text = "there is no topic with this name".to_owned();
        (ErrorCode::UnknownTopicOrPartition, text)
    })?;
    Ok(PartitionName { topic, index })
}

/// Election results by topic and partition.
type Elected = BTreeMap<String, BTreeMap<i32, Outcome>>;

/// Runs elections on the controller. If the request covers all partitions, the result has only
/// those that needed an election.
async fn elect_in_cluster(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    body: &elect_leaders::Request,
) -> Result<Elected, Failure> {
    let shard = context.shard;
    let election = match body.election_type {
        elect_leaders::ELECTION_PREFERRED => Election::Preferred,
        // The controller fills in the log end offsets.
        elect_leaders::ELECTION_UNCLEAN => Election::Unclean(LogEnds::default()),
        other => {
            return Err((
                ErrorCode::InvalidRequest,
                format!("Unknown election type {other}"),
            ));
        }
    };
    let mut elected = Elected::new();
    if !shard.is_clustered() {
        return Ok(elected);
    }
    let partitions = body.topic_partitions.as_ref().map(|topics| {
        let named = topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.filter_map(|&index| name(&topic.topic, index).ok())
        });
        named.collect()
    });
    let deadline = deadline(request, body.timeout_ms);
    let request = Control::ElectLeaders {
        election,
        partitions,
    };
    let executed = controller.execute_for(context, request, deadline);
    let Controlled::ElectLeaders(results) = executed.await? else {
        return Err(UNEXPECTED_REPLY);
    };
    for (name, result) in results {
        let of_topic = elected.entry(name.topic.as_str().to_owned()).or_default();
        of_topic.insert(name.index, result.map_err(|error| refused(&error)));
    }
    Ok(elected)
}

/// Submits the reassignments to the controller.
async fn reassign_in_cluster(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    body: alter::Request,
) -> HandlerResult {
    let mut assignments = Vec::new();
    let mut planned = Vec::new();
    for topic in &body.topics {
        for partition in &topic.partitions {
            let nodes = |ids: &Vec<i32>| ids.iter().copied().map(NodeId).collect();
            let assigned = name(&topic.name, partition.partition_index).map(|name| {
                assignments.push(ReplicaAssignment {
                    partition: name,
                    replicas: partition.replicas.as_ref().map(nodes),
                });
            });
            planned.push(assigned);
        }
    }
    let control_request = Control::AlterPartitionReassignments {
        assignments,
        allow_replication_factor_change: body.allow_replication_factor_change,
    };
    let deadline = deadline(request, body.timeout_ms);
    let executed = controller.execute_for(context, control_request, deadline);
    let executed = match executed.await {
        Ok(Controlled::AlterPartitionReassignments(results)) => Ok(results),
        Ok(_) => Err(UNEXPECTED_REPLY),
        Err(error) => Err(error.into()),
    };
    let mut results = merge(planned, executed);
    let mut texts = Budget::for_error_messages();
    let responses = body.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let result = results.next().expect("one result for each partition");
            let outcome = result.and_then(|((), it)| it.map_err(|error| refused(&error)));
            if outcome.is_ok() {
                audit_reassignment(context, &topic.name, partition);
            }
            let (error_code, text) = code_and_message(outcome);
            alter::PartitionResult {
                partition_index: partition.partition_index,
                error_code,
                error_message: text.filter(|_| texts.take()),
            }
        });
        alter::TopicResult {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    let response = alter::Response {
        allow_replication_factor_change: body.allow_replication_factor_change,
        responses: responses.collect(),
        ..Default::default()
    };
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let codes = outcome(partitions.map(|partition| partition.error_code));
    respond(&response, request.version, codes)
}

fn audit_reassignment(context: &RequestContext<'_>, topic: &str, partition: &alter::Partition) {
    let index = partition.partition_index;
    let change = match &partition.replicas {
        Some(replicas) => format!("reassigned {topic}-{index} to {replicas:?}"),
        None => format!("cancelled the reassignment of {topic}-{index}"),
    };
    context.audit_change(op::Alter, on::Cluster, format_args!("{change}"));
}

/// Lists the reassignments in progress.
fn list_in_cluster(shard: &Shard, request: &Request, body: &list::Request) -> HandlerResult {
    let image = shard.image();
    let mut named = BTreeSet::new();
    for topic in body.topics.iter().flatten() {
        let indexes = topic.partition_indexes.iter();
        named.extend(indexes.map(|&index| (topic.name.as_str(), index)));
    }
    let is_requested = |topic: &Topic, index: PartitionIndex| {
        body.topics.is_none() || named.contains(&(topic.name.as_str(), index.get()))
    };
    let mut topics: Vec<list::TopicResult> = Vec::new();
    for (topic, index, partition) in image.reassignments() {
        if !is_requested(topic, index) {
            continue;
        }
        let name = topic.name.as_str();
        if topics.last().is_none_or(|last| last.name != name) {
            topics.push(list::TopicResult {
                name: name.to_owned(),
                ..Default::default()
            });
        }
        let last = topics.last_mut().expect("a topic was just pushed");
        last.partitions.push(ongoing_reassignment(index, partition));
    }
    let response = list::Response {
        topics,
        ..Default::default()
    };
    respond(&response, request.version, outcome([]))
}

fn ongoing_reassignment(index: PartitionIndex, partition: &Partition) -> list::PartitionResult {
    let reassigned = |kind| partition.reassigned(kind).map(|node| node.0).collect();
    list::PartitionResult {
        partition_index: index.get(),
        replicas: partition.replicas.iter().map(|it| it.node.0).collect(),
        adding_replicas: reassigned(Reassignment::Adding),
        removing_replicas: reassigned(Reassignment::Removing),
    }
}
