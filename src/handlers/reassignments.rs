//! ElectLeaders (43), AlterPartitionReassignments (45) and ListPartitionReassignments (46) where there are
//! several brokers: the controller decides.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use controller::image::{Partition, Reassignment, Topic};
use controller::request::{Election, PartitionName, ReplicaAssignment};
use controller::{DecideError, LogEnds, Reply as Controlled, Request as Control};
use server::{Reply, Request};
use types::{ErrorCode, NodeId, PartitionIndex};
use wire::messages::{
    alter_partition_reassignments as alter, elect_leaders, list_partition_reassignments as list,
};

use crate::drivers::controller::control_until;
use crate::handlers::bounds::Allowance;
use crate::handlers::failure;
use crate::handlers::forwarding::deadline;
use crate::handlers::message::{answer, outcome};
use crate::shard::Shard;

/// What became of one partition.
type Outcome = Result<(), (ErrorCode, String)>;

fn refused(error: &DecideError) -> (ErrorCode, String) {
    (failure::decide_code(error), failure::text(error))
}

/// Names a partition; a topic that no name can have is one that nobody has.
fn name(topic: &str, index: i32) -> Result<PartitionName, (ErrorCode, String)> {
    let parsed = topic.parse();
    let topic = parsed.map_err(|_| {
        let text = "there is no topic of this name".to_owned();
        (ErrorCode::UnknownTopicOrPartition, text)
    })?;
    Ok(PartitionName { topic, index })
}

/// What became of elections, by topic and partition.
pub(super) type Elected = BTreeMap<String, BTreeMap<i32, Outcome>>;

/// Elects leaders. Of all partitions, only those that needed an election are in the result.
pub(super) async fn elect_leaders(
    shard: &Shard,
    request: &Request,
    body: &elect_leaders::Request,
) -> Result<Elected, (ErrorCode, String)> {
    let election = match body.election_type {
        elect_leaders::ELECTION_PREFERRED => Election::Preferred,
        // The controller knows how far logs reach.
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
    let results = match control_until(&shard.mesh, request, deadline).await {
        Ok(Controlled::ElectLeaders(results)) => results,
        Ok(_) => return Err((ErrorCode::UnknownServerError, String::new())),
        Err(error) => return Err((failure::control_code(&error), failure::text(&error))),
    };
    for (name, result) in results {
        let of_topic = elected.entry(name.topic.as_str().to_owned()).or_default();
        of_topic.insert(name.index, result.map_err(|error| refused(&error)));
    }
    Ok(elected)
}

/// Moves partitions.
pub(super) async fn alter_partition_reassignments(
    shard: &Rc<Shard>,
    request: &Request,
    body: alter::Request,
) -> Reply {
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
    let count = assignments.len();
    let control_request = Control::AlterPartitionReassignments {
        assignments,
        allow_replication_factor_change: body.allow_replication_factor_change,
    };
    let done = control_until(
        &shard.mesh,
        control_request,
        deadline(request, body.timeout_ms),
    );
    let results: Vec<Outcome> = match done.await {
        Ok(Controlled::AlterPartitionReassignments(results)) => {
            let results = results.into_iter();
            results
                .map(|result| result.map_err(|error| refused(&error)))
                .collect()
        }
        Ok(_) => vec![Err((ErrorCode::UnknownServerError, String::new())); count],
        Err(error) => {
            let refusal = (failure::control_code(&error), failure::text(&error));
            vec![Err(refusal); count]
        }
    };
    let (mut results, mut planned) = (results.into_iter(), planned.into_iter());
    let mut texts = Allowance::for_texts();
    let responses = body.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let planned = planned.next().expect("one plan for each partition");
            let outcome = planned.and_then(|()| results.next().unwrap_or(Ok(())));
            let (code, text) = outcome.err().unzip();
            alter::PartitionResult {
                partition_index: partition.partition_index,
                error_code: code.unwrap_or(ErrorCode::None).code(),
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
    answer(&response, request.version, codes)
}

/// Tells which partitions are on their way.
pub(super) fn list_partition_reassignments(
    shard: &Shard,
    request: &Request,
    body: &list::Request,
) -> Reply {
    let image = shard.image();
    let mut named = BTreeSet::new();
    for topic in body.topics.iter().flatten() {
        let indexes = topic.partition_indexes.iter();
        named.extend(indexes.map(|&index| (topic.name.as_str(), index)));
    }
    let is_asked = |topic: &Topic, index: PartitionIndex| {
        body.topics.is_none() || named.contains(&(topic.name.as_str(), index.get()))
    };
    let mut topics: Vec<list::TopicResult> = Vec::new();
    for (topic, index, partition) in image.reassignments() {
        if !is_asked(topic, index) {
            continue;
        }
        let name = topic.name.as_str();
        if topics.last().is_none_or(|last| last.name != name) {
            topics.push(list::TopicResult {
                name: name.to_owned(),
                ..Default::default()
            });
        }
        let last = topics.last_mut().expect("it was pushed");
        last.partitions.push(moving(index, partition));
    }
    let response = list::Response {
        topics,
        ..Default::default()
    };
    answer(&response, request.version, outcome([]))
}

fn moving(index: PartitionIndex, partition: &Partition) -> list::PartitionResult {
    let reassigned = |kind| partition.reassigned(kind).map(|node| node.0).collect();
    list::PartitionResult {
        partition_index: index.get(),
        replicas: partition.replicas.iter().map(|it| it.node.0).collect(),
        adding_replicas: reassigned(Reassignment::Adding),
        removing_replicas: reassigned(Reassignment::Removing),
    }
}
