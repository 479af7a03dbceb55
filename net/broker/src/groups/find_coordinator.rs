//! FindCoordinator (10): locates the coordinator of a group or a transactional ID.

use config::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use controller::image::LEVEL_TRANSACTIONS;
use coordinator::GroupId;
use server::{Request, Session};
use types::{ErrorCode, NodeId, TopicPartition};
use wire::messages::find_coordinator::{self, Coordinator, KEY_GROUP, KEY_SHARE, KEY_TRANSACTION};

use super::coordinators::Coordinators;
use super::error::parse;
use super::routing::partition_of;
use crate::admin::auto_create;
use crate::api::{
    Address, HandlerResult, RequestContext, address, decode, on, op, outcome, respond,
};
use crate::controller::require_level;
use crate::mutants::{self, Mutant};
use crate::shard::Shard;

/// The first version that takes several keys.
const BATCHED_VERSION: i16 = 4;

/// The first version with the keys of share groups. They are not supported, but Kafka's permission
/// for them is still checked first.
const SHARE_VERSION: i16 = 6;

/// Handles FindCoordinator.
pub(crate) async fn find_coordinator(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let body: find_coordinator::Request = decode(request)?;
    let batched = request.version >= BATCHED_VERSION;
    let keys = if batched {
        body.coordinator_keys
    } else {
        vec![body.key]
    };
    let refusal = |key: &String| match body.key_type {
        KEY_GROUP => context.authorize(op::Describe, on::Group(key)).err(),
        KEY_TRANSACTION => context
            .authorize(op::Describe, on::TransactionalId(key))
            .err(),
        KEY_SHARE if request.version >= SHARE_VERSION => {
            context.authorize(op::ClusterAction, on::Cluster).err()
        }
        _ => None,
    };
    let refusals: Vec<Option<ErrorCode>> = keys.iter().map(refusal).collect();
    // A client that may not use any of its keys must not cause a topic to be created.
    let prepared = if refusals.contains(&None) {
        prepare(shard, coordinators, body.key_type).await
    } else {
        Ok(())
    };
    let found: Vec<Coordinator> = keys
        .into_iter()
        .zip(refusals)
        .map(|(key, refusal)| {
            if let Some(code) = refusal {
                return coordinator(key, Err((code, None)));
            }
            let found = prepared.clone().and_then(|()| {
                let (topic, partition) = if body.key_type == KEY_TRANSACTION {
                    let partition = crate::transactions::partition_of_key(&shard.image(), &key);
                    (TRANSACTIONS_TOPIC, partition)
                } else {
                    let group = parse::<GroupId>(&key).map_err(|code| (code, None))?;
                    (OFFSETS_TOPIC, partition_of(&shard.image(), &group))
                };
                leader(shard, coordinators, session, topic, partition)
            });
            coordinator(key, found)
        })
        .collect();
    let codes = outcome(found.iter().map(|coordinator| coordinator.error_code));
    let mut response = find_coordinator::Response::default();
    if batched {
        response.coordinators = found;
    } else if let Some(found) = found.into_iter().next() {
        response.error_code = found.error_code;
        response.error_message = found.error_message;
        response.node_id = found.node_id;
        response.host = found.host;
        response.port = found.port;
    }
    respond(&response, request.version, codes)
}

type Failure = (ErrorCode, Option<String>);

/// Checks the key type, and creates its coordinators' topic if necessary.
async fn prepare(shard: &Shard, coordinators: &Coordinators, key_type: i8) -> Result<(), Failure> {
    let controller = &coordinators.controller;
    let unavailable = |topic, reason| {
        coordinators.shared.logger.unavailable(topic, &reason);
        (ErrorCode::CoordinatorNotAvailable, Some(reason))
    };
    let topic = match key_type {
        KEY_GROUP => OFFSETS_TOPIC,
        KEY_TRANSACTION => {
            let raised = require_level(shard, controller, LEVEL_TRANSACTIONS).await;
            raised.map_err(|error| unavailable(TRANSACTIONS_TOPIC, error.to_string()))?;
            TRANSACTIONS_TOPIC
        }
        _ => return Err((ErrorCode::InvalidRequest, None)),
    };
    if shard.image().topic_named(topic).is_some() {
        return Ok(());
    }
    match auto_create::create(shard, controller, &[topic])
        .await
        .pop_first()
    {
        None => Ok(()),
        Some((_, (_, reason))) => {
            let reason = reason.unwrap_or_default();
            Err(unavailable(
                topic,
                format!("{topic} cannot be created: {reason}"),
            ))
        }
    }
}

/// Finds the leader of a coordinator's partition.
fn leader(
    shard: &Shard,
    coordinators: &Coordinators,
    session: &Session,
    topic: &str,
    partition: Option<TopicPartition>,
) -> Result<(NodeId, Address), Failure> {
    let image = shard.image();
    let entry = partition.and_then(|id| image.partition(id));
    let leader = entry.and_then(|entry| entry.leader);
    let broker = leader.and_then(|node| Some((node, image.broker(node)?)));
    let Some((node, broker)) = broker else {
        if let Some(id) = partition {
            let reason = format!("partition {} has no leader", id.partition.get());
            coordinators.shared.logger.unavailable(topic, &reason);
        }
        return Err((ErrorCode::CoordinatorNotAvailable, None));
    };
    // librdkafka reconnects to the same node at once, and only turns to another if it repeats this
    // request while it has no connection. Even a new connection is therefore closed. An error would
    // make it repeat the request too late.
    if node == shard.node()
        && partition.is_some_and(|it| shard.refuses(it))
        && !mutants::is_on(Mutant::StaleMetadataKeepsClients)
    {
        session.close_after_response();
    }
    Ok((node, address(shard, session, (node, broker))))
}

fn coordinator(key: String, found: Result<(NodeId, Address), Failure>) -> Coordinator {
    match found {
        Ok((node, address)) => Coordinator {
            key,
            node_id: node.0,
            host: address.host,
            port: address.port.into(),
            ..Default::default()
        },
        Err((code, error_message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: code.code(),
            error_message,
            ..Default::default()
        },
    }
}
