//! InitProducerId (22) and DescribeProducers (61): who produces.

use std::rc::Rc;

use server::{Outcome, Reply, Request};
use types::{ErrorCode, PartitionIndex, TopicPartition};
use wire::messages::topic::TopicRef;
use wire::messages::{describe_producers, init_producer_id};

use crate::handlers::bounds::{Allowance, drop_repeated};
use crate::handlers::failure;
use crate::handlers::inquire::{Planned, inquire};
use crate::handlers::message::{answer, decode, outcome};
use crate::handlers::resolve::resolve;
use crate::partition::{Finding, Inquiry};
use crate::shard::Shard;

/// What a client says that has no producer id yet, and no epoch.
const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// Gives an idempotent producer an id; transactions are not served.
pub(super) async fn init_producer_id(shard: &Rc<Shard>, request: &Request) -> Reply {
    let body: init_producer_id::Request = match decode(request) {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let given = if is_contradictory(&body) {
        Err(ErrorCode::InvalidRequest)
    } else if let Some(transactional_id) = &body.transactional_id {
        // The answer has no text, and this is the one code that names transactions and that every
        // client takes as final: librdkafka asks again for ever after most others.
        let client_id = request.client_id.as_str();
        tracing::warn!(
            client_id,
            transactional_id,
            "refused a transactional producer: there are no transactions yet"
        );
        Err(ErrorCode::TransactionalIdAuthorizationFailed)
    } else {
        match shard.producer_ids.take(&shard.mesh, shard.node()).await {
            Ok(id) => Ok(id),
            Err(error) => Err(match failure::control_code(&error) {
                // As in Kafka: older clients treat the other two as fatal here.
                ErrorCode::NotController | ErrorCode::RequestTimedOut => {
                    ErrorCode::CoordinatorLoadInProgress
                }
                code => code,
            }),
        }
    };
    let (response, outcome) = match given {
        Ok(id) => {
            let response = init_producer_id::Response {
                producer_id: id.0,
                ..Default::default()
            };
            (response, Outcome::Served)
        }
        Err(code) => {
            let response = init_producer_id::Response {
                error_code: code.code(),
                producer_epoch: -1,
                ..Default::default()
            };
            (response, Outcome::Failed(code.code()))
        }
    };
    answer(&response, request.version, outcome)
}

/// Whether a transactional id is empty, or a producer has an id without an epoch or the reverse.
fn is_contradictory(body: &init_producer_id::Request) -> bool {
    body.transactional_id.as_deref() == Some("")
        || (body.producer_id == NO_PRODUCER_ID) != (body.producer_epoch == NO_PRODUCER_EPOCH)
}

/// Answers which producers partitions remember.
pub(super) async fn describe_producers(shard: &Rc<Shard>, request: &Request) -> Reply {
    let mut body: describe_producers::Request = match decode(request) {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let topics = body.topics.iter_mut();
    let lists = topics.map(|it| (it.name.clone(), &mut it.partition_indexes));
    drop_repeated(lists, &mut Allowance::for_repeats());
    let mut planned = Vec::new();
    for topic in &body.topics {
        for &index in &topic.partition_indexes {
            planned.push(plan(shard, &topic.name, index));
        }
    }
    let faults = planned.iter().map(|planned| {
        let (partition, _) = planned.as_ref().map_err(|&code| code)?;
        Ok((*partition, Inquiry::Fault))
    });
    let faults = faults.collect();
    let mut findings = inquire(shard, planned).await.into_iter();
    // Some of a partition may be damaged while its producers are known.
    let mut faults = inquire(shard, faults).await.into_iter();
    let mut texts = Allowance::for_texts();
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| describe_producers::TopicResult {
            partitions: topic
                .partition_indexes
                .iter()
                .map(|&index| {
                    let finding = findings.next().expect("one finding per partition");
                    let fault = match faults.next() {
                        Some(Ok(Finding::Fault(fault))) => fault,
                        _ => None,
                    };
                    let mut result = described(index, finding);
                    result.error_message = fault.filter(|_| texts.take());
                    codes.push(result.error_code);
                    result
                })
                .collect(),
            name: topic.name,
        })
        .collect();
    let response = describe_producers::Response {
        topics,
        ..Default::default()
    };
    answer(&response, request.version, outcome(codes))
}

fn plan(shard: &Shard, topic: &str, index: i32) -> Planned {
    let image = shard.image();
    if topic.parse::<types::TopicName>().is_err() {
        return Err(ErrorCode::InvalidTopic);
    }
    let topic = resolve(&image, &TopicRef::Name(topic.into()))?;
    let partition = PartitionIndex::new(index)
        .filter(|&index| topic.partition(index).is_some())
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((
        TopicPartition {
            topic: topic.id,
            partition,
        },
        Inquiry::Producers,
    ))
}

fn described(
    partition_index: i32,
    finding: Result<Finding, ErrorCode>,
) -> describe_producers::PartitionResult {
    let mut result = describe_producers::PartitionResult {
        partition_index,
        ..Default::default()
    };
    match finding {
        Ok(Finding::Producers(producers)) => {
            result.active_producers = producers
                .into_iter()
                .map(|producer| describe_producers::Producer {
                    producer_id: producer.id.0,
                    producer_epoch: producer.epoch.0.into(),
                    last_sequence: producer.last_sequence.get(),
                    last_timestamp: producer.last_timestamp.0,
                    coordinator_epoch: -1,
                    ..Default::default()
                })
                .collect();
        }
        Ok(_) => result.error_code = ErrorCode::UnknownServerError.code(),
        Err(code) => result.error_code = code.code(),
    }
    result
}
