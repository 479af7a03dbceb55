//! The transactional InitProducerId (22), AddPartitionsToTxn (24), AddOffsetsToTxn (25) and EndTxn
//! (26).

use std::rc::Rc;
use std::time::Duration;

use config::{OFFSETS_TOPIC, is_internal};
use controller::image::LEVEL_TRANSACTIONS;
use coordinator::GroupId;
use server::{DeferredReply, Refusal, Reply, Request};
use transaction::{
    PartitionName, Producer, Protocol, Request as Coordinated, Response, TransactionError,
    TransactionalId,
};
use types::ErrorCode;
use wire::messages::{add_offsets_to_txn, add_partitions_to_txn, end_txn, init_producer_id};

use super::driver::Outcome;
use super::error::coordinator_code;
use super::peers::result_of;
use super::routing::submit;
use super::service::Transactions;
use crate::admin::auto_create;
use crate::api::{
    Allowed, HandlerResult, Op, RequestContext, decode, find_partition, is_routine, logged_client,
    on, op, outcome, respond,
};
use crate::controller::require_level;
use crate::shard::log_event;

/// The first version of EndTxn that bumps the epoch (KIP-890).
const BUMPING_VERSION: i16 = 5;

/// The time in which the end of an abandoned connection follows its last request.
const CLOSE_DELAY_MAX: Duration = Duration::from_millis(100);

/// Checks an operation on a transactional ID, and then parses it.
pub(crate) fn allowed_id<O: Op>(
    context: &RequestContext<'_>,
    operation: O,
    id: &str,
) -> Result<Allowed<O, TransactionalId>, ErrorCode> {
    let allowed = context.authorize(operation, on::TransactionalId(id))?;
    allowed.parse().map_err(|_| ErrorCode::InvalidRequest)
}

/// Initializes the producer of a transactional ID. The caller has checked the request's fields.
pub(crate) async fn init_producer(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    id: &str,
    body: &init_producer_id::Request,
) -> Result<Producer, ErrorCode> {
    let id = allowed_id(context, op::Write, id)?;
    let raised = require_level(context.shard, &transactions.controller, LEVEL_TRANSACTIONS).await;
    raised.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let producer = Producer::new(body.producer_id, body.producer_epoch);
    let request = Coordinated::Init {
        id: TransactionalId::clone(&id),
        timeout_ms: body.transaction_timeout_ms,
        producer: (body.producer_id != -1).then_some(producer),
    };
    let response = submit(transactions, &id, request).await;
    log_refusal(context, "InitProducerId", &id, &response);
    response.map(producer_of).map_err(coordinator_code)
}

/// Logs the coordinator's error, unless the client recovers from it by itself.
fn log_refusal(context: &RequestContext<'_>, api: &str, id: &TransactionalId, outcome: &Outcome) {
    let Err(reason) = *outcome else {
        return;
    };
    let error = coordinator_code(reason);
    // A full coordinator has a retriable code, but may stay full.
    if !is_routine(error) || reason == TransactionError::Full {
        let (client, id) = (
            logged_client(context.session),
            runtime::loggable(id.as_str()),
        );
        log_event!(info, context.shard.events.requests, Some(&client), (id, error), "refused a transactional request", {
            transactional_id = id,
            api,
            error = error.name(),
            reason = reason.to_string()
        });
    }
}

fn producer_of(response: Response) -> Producer {
    match response {
        Response::Producer(producer) => producer,
        other => unreachable!("{other:?} does not name a producer"),
    }
}

/// Handles AddPartitionsToTxn. Either all partitions are added or none.
pub(crate) async fn add_partitions_to_txn(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let body: add_partitions_to_txn::Request = decode(request)?;
    let topics = body.v3_and_below_topics;
    let id = allowed_id(context, op::Write, &body.v3_and_below_transactional_id);
    let mut checked = Vec::new();
    for topic in &topics {
        let check = |&index| match &id {
            Ok(_) => writable(context, &topic.name, index),
            Err(code) => Err(*code),
        };
        checked.extend(topic.partitions.iter().map(check));
    }
    let partitions: Result<Vec<_>, _> = checked.iter().cloned().collect();
    let shared = match (id, partitions) {
        (Ok(id), Ok(partitions)) if !partitions.is_empty() => {
            let (producer, epoch) = (
                body.v3_and_below_producer_id,
                body.v3_and_below_producer_epoch,
            );
            let added = add(
                context,
                transactions,
                &id,
                Producer::new(producer, epoch),
                partitions,
            )
            .await;
            added.err().unwrap_or(ErrorCode::None)
        }
        _ => ErrorCode::OperationNotAttempted,
    };
    let code = |checked: Result<_, ErrorCode>| match checked.err().unwrap_or(shared) {
        // The field is not called `error_code`, so the encoder does not downgrade it.
        ErrorCode::ProducerFenced if request.version < 2 => ErrorCode::InvalidProducerEpoch.code(),
        code => code.code(),
    };
    let codes: Vec<i16> = checked.into_iter().map(code).collect();
    let mut rest = codes.iter().copied();
    let result = |topic: add_partitions_to_txn::Topic| add_partitions_to_txn::TopicResult {
        name: topic.name,
        results_by_partition: (topic.partitions.into_iter().zip(&mut rest))
            .map(
                |(partition_index, partition_error_code)| add_partitions_to_txn::PartitionResult {
                    partition_index,
                    partition_error_code,
                },
            )
            .collect(),
    };
    let response = add_partitions_to_txn::Response {
        results_by_topic_v3_and_below: topics.into_iter().map(result).collect(),
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

fn writable(
    context: &RequestContext<'_>,
    topic: &str,
    index: i32,
) -> Result<PartitionName, ErrorCode> {
    if is_internal(topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let image = context.shard.image();
    let topic = context.topic_named(op::Write, &image, topic)?;
    if topic.is_mirror() {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(PartitionName {
        topic: topic.name.clone(),
        index: find_partition(&topic, index)?.0.partition,
    })
}

async fn add(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    id: &Allowed<op::Write, TransactionalId>,
    producer: Producer,
    partitions: Vec<PartitionName>,
) -> Result<(), ErrorCode> {
    let request = Coordinated::Add {
        id: TransactionalId::clone(id),
        producer,
        partitions,
        connection: context.session.opened(),
    };
    let added = submit(transactions, id, request).await;
    log_refusal(context, "AddPartitionsToTxn or AddOffsetsToTxn", id, &added);
    added.map(drop).map_err(coordinator_code)
}

/// Handles AddOffsetsToTxn.
pub(crate) async fn add_offsets_to_txn(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let body: add_offsets_to_txn::Request = decode(request)?;
    let added = async {
        let id = allowed_id(context, op::Write, &body.transactional_id)?;
        let group = context.authorize(op::Read, on::Group(&body.group_id))?;
        let group = group
            .parse::<GroupId>()
            .map_err(|_| ErrorCode::InvalidGroupId)?;
        let partition = offsets_partition(context, transactions, &group).await?;
        let producer = Producer::new(body.producer_id, body.producer_epoch);
        add(context, transactions, &id, producer, vec![partition]).await
    };
    let error_code = added.await.err().unwrap_or(ErrorCode::None).code();
    let response = add_offsets_to_txn::Response {
        error_code,
        ..Default::default()
    };
    respond(&response, request.version, outcome([error_code]))
}

/// Returns a group's partition of `__consumer_offsets`.
async fn offsets_partition(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    group: &GroupId,
) -> Result<PartitionName, ErrorCode> {
    let find = || {
        let image = context.shard.image();
        let topic = image.topic_named(OFFSETS_TOPIC)?;
        Some(PartitionName {
            topic: topic.name.clone(),
            index: group.partition(i32::try_from(topic.partitions.len()).ok()?),
        })
    };
    if find().is_none() {
        // Producers add the offsets before they look for the group's coordinator.
        auto_create::create(context.shard, &transactions.controller, &[OFFSETS_TOPIC]).await;
    }
    find().ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// Handles EndTxn.
pub(crate) async fn end_txn(
    context: &RequestContext<'_>,
    transactions: &Rc<Transactions>,
    request: &Request,
) -> HandlerResult {
    let body: end_txn::Request = decode(request)?;
    let version = request.version;
    let id = match allowed_id(context, op::Write, &body.transactional_id) {
        Ok(id) => id,
        Err(code) => return respond_to_end(Err(code), version),
    };
    let (name, connection) = (TransactionalId::clone(&id), context.session.opened());
    let end = move |is_awaited| Coordinated::End {
        id: name.clone(),
        producer: Producer::new(body.producer_id, body.producer_epoch),
        result: result_of(body.committed),
        protocol: if version >= BUMPING_VERSION {
            Protocol::V2
        } else {
            Protocol::V1
        },
        connection,
        is_awaited,
    };
    let ended = submit(transactions, &id, end(false)).await;
    log_refusal(context, "EndTxn", &id, &ended);
    if ended != Err(TransactionError::DoubtfulConnection) {
        return finish_end(ended, version);
    }
    // Not every client repeats an EndTxn, so it must succeed unless the client has gone.
    let (transactions, session) = (Rc::clone(transactions), Rc::clone(context.session));
    Ok(Reply::later(async move {
        runtime::sleep(CLOSE_DELAY_MAX).await;
        if session.is_closed_by_client() {
            return DeferredReply::Close(Refusal::Superseded);
        }
        match finish_end(submit(&transactions, &id, end(true)).await, version) {
            Ok(Reply::Now(response)) => DeferredReply::Response(response),
            Ok(_) => unreachable!("the response is ready"),
            Err(refusal) => DeferredReply::Close(refusal),
        }
    }))
}

fn finish_end(ended: Outcome, version: i16) -> HandlerResult {
    if ended == Err(TransactionError::OlderConnection) {
        return Err(Refusal::Superseded);
    }
    respond_to_end(ended.map(producer_of).map_err(coordinator_code), version)
}

fn respond_to_end(ended: Result<Producer, ErrorCode>, version: i16) -> HandlerResult {
    let mut response = end_txn::Response::default();
    match ended {
        Ok(next) => (response.producer_id, response.producer_epoch) = (next.id.0, next.epoch.0),
        Err(code) => response.error_code = code.code(),
    }
    respond(&response, version, outcome([response.error_code]))
}
