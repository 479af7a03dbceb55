//! TxnOffsetCommit (28): commits offsets that take effect when the producer's transaction commits.

use std::rc::Rc;

use coordinator::{GroupError, OffsetCommit, Request as GroupRequest, Response as GroupResponse};
use runtime::Queue;
use server::Request;
use transaction::{Claim, Producer, Protocol};
use types::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};
use wire::api::ApiKey;
use wire::messages::topic::TopicRef;
use wire::messages::{offset_commit as plain, txn_offset_commit as message};

use super::coordinators::Coordinators;
use super::offset_commit::{codes, commit, validate_commit};
use super::routing::{PendingResponse, allowed_group, partition_of};
use crate::api::{HandlerResult, Rejections, RequestContext, decode, op, outcome, respond};
use crate::partition::AppendRejection;
use crate::shard::Shard;
use crate::transactions::{allowed_id, confirm, unconfirmed_code};

/// The first version that adds the group's partition to the transaction (KIP-890).
const ADDING_VERSION: i16 = 5;

/// The first version that identifies topics by ID, and has the errors of the consumer protocol
/// (KIP-1319).
const TOPIC_ID_VERSION: i16 = 6;

type Committed = Result<Vec<Result<(), GroupError>>, GroupError>;

pub(crate) async fn txn_offset_commit(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    request: &Request,
) -> HandlerResult {
    let body: message::Request = decode(request)?;
    let codes = match execute(context, coordinators, &body, request.version).await {
        Ok(codes) => codes,
        Err(code) => vec![code.code(); body.topics.iter().map(|it| it.partitions.len()).sum()],
    };
    if codes.iter().any(|&code| code != 0) {
        report_rejections(context, &body, request.version, &codes);
    }
    let mut rest = codes.iter();
    let result = |(partition, &error_code): (&message::Partition, _)| message::PartitionResult {
        partition_index: partition.partition_index,
        error_code,
    };
    let topics = body.topics.into_iter().map(|topic| message::TopicResult {
        partitions: topic.partitions.iter().zip(&mut rest).map(result).collect(),
        name: topic.name,
        topic_id: topic.topic_id,
    });
    let response = message::Response {
        topics: topics.collect(),
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

#[cold]
fn report_rejections(
    context: &RequestContext<'_>,
    body: &message::Request,
    version: i16,
    codes: &[i16],
) {
    let group = Some(body.group_id.as_str());
    let mut rejections = Rejections::new(context.shard, ApiKey::TxnOffsetCommit, group);
    let mut codes = codes.iter();
    for topic in &body.topics {
        let named = if version >= TOPIC_ID_VERSION {
            TopicRef::Id(topic.topic_id)
        } else {
            TopicRef::Name(topic.name.as_str().into())
        };
        for (partition, &code) in topic.partitions.iter().zip(&mut codes) {
            rejections.add(&named, partition.partition_index, code, || None);
        }
    }
    rejections.report(context.session);
}

/// Returns the error code of each partition, or one code for all of them.
async fn execute(
    context: &RequestContext<'_>,
    coordinators: &Coordinators,
    body: &message::Request,
    version: i16,
) -> Result<Vec<i16>, ErrorCode> {
    let shard = context.shard;
    let claim = Claim {
        id: allowed_id(context, op::Write, &body.transactional_id)?.into_inner(),
        producer: ProducerId(body.producer_id),
        epoch: ProducerEpoch(body.producer_epoch),
        protocol: if version >= ADDING_VERSION {
            Protocol::V2
        } else {
            Protocol::V1
        },
    };
    let group = allowed_group(context, op::Read, &body.group_id)?;
    let plain = as_plain(body);
    let plain_version = plain_version(version);
    let (validations, offsets) = validate_commit(context, &shard.image(), &plain, plain_version);
    if offsets.is_empty() {
        return Ok(codes(validations, Ok(Vec::new())));
    }
    let commit = OffsetCommit {
        producer: Some(coordinator::Producer {
            id: claim.producer,
            epoch: claim.epoch,
        }),
        ..commit(&plain, offsets, plain_version)?
    };
    let partition = partition_of(&shard.image(), &group);
    let committed = async {
        let partition = partition.ok_or(ErrorCode::NotCoordinator)?;
        let work = move |shard, it| commit_here(shard, it, partition, claim, commit);
        let owner = shard.router.owner(partition);
        let pending = coordinators.sharded.run_on(owner, Queue::Latency, work);
        pending
            .await
            .await
            .unwrap_or(Err(ErrorCode::NotCoordinator))
    };
    Ok(match committed.await {
        Ok(committed) => codes(validations, committed),
        Err(code) => validations
            .iter()
            .map(|it| it.err().unwrap_or(code).code())
            .collect(),
    })
}

/// Returns the version of OffsetCommit whose rules apply. In version 8, topics have names, and a
/// member gets `ILLEGAL_GENERATION` for an unknown group or a stale epoch.
fn plain_version(version: i16) -> i16 {
    if version >= TOPIC_ID_VERSION { 10 } else { 8 }
}

/// Converts the request to an OffsetCommit, so that both are validated alike.
fn as_plain(body: &message::Request) -> plain::Request {
    let partition = |it: &message::Partition| plain::Partition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        committed_metadata: it.committed_metadata.clone(),
    };
    let topic = |it: &message::Topic| plain::Topic {
        name: it.name.clone(),
        topic_id: it.topic_id,
        partitions: it.partitions.iter().map(partition).collect(),
    };
    plain::Request {
        group_id: body.group_id.clone(),
        generation_id_or_member_epoch: body.generation_id_or_member_epoch,
        member_id: body.member_id.clone(),
        group_instance_id: body.group_instance_id.clone(),
        retention_time_ms: plain::RETENTION_DEFAULT,
        topics: body.topics.iter().map(topic).collect(),
        only_mirrors: false,
    }
}

/// Has the group's partition of `__consumer_offsets` confirmed for the transaction, and submits the
/// commit. Runs on the shard that owns the partition.
async fn commit_here(
    shard: Rc<Shard>,
    coordinators: Rc<Coordinators>,
    id: TopicPartition,
    claim: Claim,
    commit: OffsetCommit,
) -> Result<Committed, ErrorCode> {
    let partition = shard.partition(id).ok_or(ErrorCode::NotCoordinator)?;
    let producer = Producer {
        id: claim.producer,
        epoch: claim.epoch,
    };
    if !partition.is_confirmed(producer, claim.protocol) {
        match confirm(&coordinators.transactions, &claim, &[partition])
            .await
            .pop()
        {
            Some(Ok(())) => {}
            Some(Err(AppendRejection::Transaction(error))) => {
                return Err(unconfirmed_code(error, ErrorCode::CoordinatorNotAvailable));
            }
            Some(Err(_)) | None => return Err(ErrorCode::NotCoordinator),
        }
    }
    let request = GroupRequest::OffsetCommit(commit);
    let response = match coordinators.submit(id.partition, request) {
        Ok(response) => PendingResponse::Local(response).committed().await,
        Err(error) => Err(error),
    };
    Ok(match response {
        Ok(GroupResponse::OffsetCommit(committed)) => committed,
        Ok(_) => Err(GroupError::NotCoordinator),
        Err(error) => Err(error),
    })
}
