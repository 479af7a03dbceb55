//! InitProducerId (22) and DescribeProducers (61).

use server::{Outcome, Request};
use transaction::Producer;
use types::ErrorCode;
use wire::messages::{describe_producers, init_producer_id};

use crate::api::{
    Budget, HandlerResult, PlannedOp, RequestContext, decode, execute_all, find_partition,
    limit_repeated_partitions, on, op, outcome, respond,
};
use crate::controller::control_code;
use crate::partition::{PartitionOp, PartitionOpResult};
use crate::transactions::{Transactions, init_producer};

/// The producer ID that a client sends when it has none yet.
const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// Assigns an ID and an epoch to an idempotent or transactional producer.
pub(crate) async fn init_producer_id(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: init_producer_id::Request = decode(request)?;
    let allowed = match &body.transactional_id {
        Some(id) => context
            .authorize(op::Write, on::TransactionalId(id))
            .map(|_| ()),
        None => context.authorize_idempotence(),
    };
    let allocated = if let Err(code) = allowed {
        Err(code)
    } else if is_contradictory(&body) {
        Err(ErrorCode::InvalidRequest)
    } else if let Some(transactional_id) = &body.transactional_id {
        init_producer(context, transactions, transactional_id, &body).await
    } else {
        match transactions.producer_ids.take(shard.node()).await {
            Ok(id) => Ok(Producer::new(id.0, 0)),
            Err(error) => Err(match control_code(&error) {
                // Like Kafka, return a retriable code. Older clients treat these two as fatal here.
                ErrorCode::NotController | ErrorCode::RequestTimedOut => {
                    ErrorCode::CoordinatorLoadInProgress
                }
                code => code,
            }),
        }
    };
    let (response, outcome) = match allocated {
        Ok(producer) => {
            let response = init_producer_id::Response {
                producer_id: producer.id.0,
                producer_epoch: producer.epoch.0,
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
    respond(&response, request.version, outcome)
}

/// Returns whether the transactional ID is empty, or only one of the producer ID and epoch is set.
fn is_contradictory(body: &init_producer_id::Request) -> bool {
    body.transactional_id.as_deref() == Some("")
        || (body.producer_id == NO_PRODUCER_ID) != (body.producer_epoch == NO_PRODUCER_EPOCH)
}

/// Handles DescribeProducers.
pub(crate) async fn describe_producers(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let mut body: describe_producers::Request = decode(request)?;
    let topics = body.topics.iter_mut();
    let lists = topics.map(|it| (it.name.clone(), &mut it.partition_indexes));
    limit_repeated_partitions(lists, &mut Budget::for_repeats());
    let mut planned = Vec::new();
    for topic in &body.topics {
        for &index in &topic.partition_indexes {
            planned.push(plan(context, &topic.name, index));
        }
    }
    let faults = planned.iter().map(|planned| {
        let (partition, _) = planned.as_ref().map_err(|&code| code)?;
        Ok((*partition, PartitionOp::Fault))
    });
    let faults = faults.collect();
    let mut op_results = execute_all(shard, planned).await.into_iter();
    // A partition can be partly damaged even though its producer state is available.
    let mut faults = execute_all(shard, faults).await.into_iter();
    let mut texts = Budget::for_error_messages();
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| describe_producers::TopicResult {
            partitions: topic
                .partition_indexes
                .iter()
                .map(|&index| {
                    let op_result = op_results.next().expect("one result per partition");
                    let fault = match faults.next() {
                        Some(Ok(PartitionOpResult::Fault(fault))) => fault,
                        _ => None,
                    };
                    let mut result = described(index, op_result);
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
    respond(&response, request.version, outcome(codes))
}

fn plan(context: &RequestContext<'_>, topic: &str, index: i32) -> PlannedOp {
    let image = context.shard.image();
    if topic.parse::<types::TopicName>().is_err() {
        return Err(ErrorCode::InvalidTopic);
    }
    let topic = context.topic_named(op::Read, &image, topic)?;
    Ok((find_partition(&topic, index)?.0, PartitionOp::Producers))
}

fn described(
    partition_index: i32,
    op_result: Result<PartitionOpResult, ErrorCode>,
) -> describe_producers::PartitionResult {
    let mut result = describe_producers::PartitionResult {
        partition_index,
        ..Default::default()
    };
    match op_result {
        Ok(PartitionOpResult::Producers(producers)) => {
            result.active_producers = producers
                .into_iter()
                .map(|producer| describe_producers::Producer {
                    producer_id: producer.id.0,
                    producer_epoch: producer.epoch.0.into(),
                    last_sequence: producer.last_sequence.map_or(-1, types::Sequence::get),
                    last_timestamp: producer.last_timestamp.0,
                    coordinator_epoch: producer
                        .coordinator_epoch
                        .map_or(-1, types::LeaderEpoch::get),
                    current_txn_start_offset: producer
                        .transaction_start
                        .map_or(-1, types::Offset::get),
                })
                .collect();
        }
        Ok(_) => result.error_code = ErrorCode::UnknownServerError.code(),
        Err(code) => result.error_code = code.code(),
    }
    result
}
