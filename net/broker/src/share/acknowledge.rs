//! ShareAcknowledge (79), and the first stage of ShareFetch: the session and the acknowledgements.
//!
//! Both are applied before the handler returns, because a deferred reply can be dropped (F3).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use coordinator::GroupId;
use runtime::{LoggedClient, Queue, loggable};
use server::{Reply, Request};
use share::{STORE_WAIT_MAX, are_well_formed};
use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{ErrorCode, Monotonic, TopicPartition};
use wire::messages::leader::LeaderIdAndEpoch;
use wire::messages::share_acknowledge::{
    AcknowledgementBatch, EPOCH_CLOSE, EPOCH_OPEN, PartitionResponse, REJECT, RENEW,
    Request as Body, Response, TopicResponse,
};
use wire::messages::topic::{TopicRef, by_topic};

use super::led::{acknowledgement, leader};
use super::service::Shares;
use super::sessions::{End, Handle, Step, Stepped, WirePartition, connection_of};
use crate::api::{
    Access, ByOwner, HandlerResult, LeaderHints, RequestContext, Slots, check_leader, decode,
    find_partition, is_stale_leader_error, logged_client, op, outcome, respond, respond_later,
};
use crate::groups::allowed_group;
use crate::shard::{Pending, Shard, log_event};

type Acks = Vec<(TopicPartition, Vec<AcknowledgementBatch>)>;

/// Acknowledgements that have been applied, and may not be stored yet.
#[derive(Default)]
pub(super) struct Applied {
    /// Each partition with acknowledgements, and its error code if its shard does not respond.
    codes: Vec<(WirePartition, ErrorCode)>,
    /// The indexes in `codes` and the results of each shard.
    stored: Vec<(Slots, Pending<Vec<ErrorCode>>)>,
    released: Vec<Pending<()>>,
}

impl Applied {
    /// Waits for the error code of each partition. They are sorted.
    pub(super) async fn codes(mut self) -> Vec<(WirePartition, ErrorCode)> {
        for (slots, pending) in self.stored {
            for (slot, code) in slots.into_iter().zip(pending.await.unwrap_or_default()) {
                self.codes[slot].1 = code;
            }
        }
        for pending in self.released {
            let _stopped = pending.await;
        }
        self.codes
    }
}

/// Handles ShareAcknowledge.
pub(crate) async fn share_acknowledge(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    request: &Request,
) -> HandlerResult {
    let (body, version): (Body, _) = (decode(request)?, request.version);
    let (stepped, applied) = match begin(context, shares, body, None).await {
        Ok(begun) => begun,
        Err(code) => {
            let response = Response {
                error_code: code.code(),
                ..Default::default()
            };
            return respond(&response, version, outcome([code.code()]));
        }
    };
    let (shard, session) = (Rc::clone(context.shard), Rc::clone(context.session));
    let group = stepped.handle.group.clone();
    Ok(Reply::later(async move {
        let codes = applied.codes().await;
        let result = outcome(codes.iter().map(|it| it.1.code()));
        let image = shard.image();
        let mut leaders = LeaderHints::new(&shard, &image);
        let partitions = codes.into_iter().map(|(partition, code)| {
            let response = PartitionResponse {
                partition_index: partition.1,
                error_code: code.code(),
                error_message: None,
                current_leader: hint(&mut leaders, partition, &[code.code()]),
            };
            (partition.0, response)
        });
        let responses = by_topic(partitions, |topic_id, partitions| TopicResponse {
            topic_id,
            partitions,
        });
        let response = Response {
            acquisition_lock_timeout_ms: lock_duration_ms(&shard, &group),
            responses,
            node_endpoints: leaders.endpoints(&shard, &session),
            ..Default::default()
        };
        respond_later(&response, version, result)
    }))
}

/// Advances a request's session and applies its acknowledgements. `forgotten` is set for a fetch,
/// which also adds its partitions to the session.
pub(super) async fn begin(
    context: &RequestContext<'_>,
    shares: &Rc<Shares>,
    body: Body,
    forgotten: Option<Vec<WirePartition>>,
) -> Result<(Stepped, Applied), ErrorCode> {
    let present = |id: Option<String>| id.filter(|it| !it.is_empty());
    let group = present(body.group_id).ok_or(ErrorCode::InvalidRequest)?;
    let group = allowed_group(context, op::Read, &group)?.into_inner();
    let member = present(body.member_id).ok_or(ErrorCode::InvalidRequest)?;
    let mut partitions: BTreeMap<WirePartition, Vec<AcknowledgementBatch>> = BTreeMap::new();
    for topic in body.topics {
        for it in topic.partitions {
            let batches = partitions.entry((topic.topic_id, it.partition_index));
            batches.or_default().extend(it.acknowledgement_batches);
        }
    }
    let (epoch, is_fetch) = (body.share_session_epoch, forgotten.is_some());
    let added: Vec<_> = partitions.keys().copied().filter(|_| is_fetch).collect();
    let is_too_large = partitions.len() > CLUSTER_PARTITIONS_MAX;
    partitions.retain(|_, batches| !(is_fetch && batches.is_empty()));
    if epoch == EPOCH_OPEN && !is_fetch {
        return Err(ErrorCode::InvalidShareSessionEpoch);
    } else if is_too_large || (epoch == EPOCH_OPEN && !partitions.is_empty()) {
        return Err(ErrorCode::InvalidRequest);
    } else if epoch == EPOCH_OPEN {
        context.session.report_end();
    }
    let step = Step {
        group,
        member: member.into(),
        principal: context.session.principal().clone(),
        connection: connection_of(context.session),
        epoch,
        added,
        forgotten: forgotten.unwrap_or_default(),
    };
    let stepped = advance(shares, step).await?;
    let (session, may_renew) = (&stepped.handle, body.is_renew_ack);
    let mut applied = apply(context, shares, session, partitions, may_renew).await;
    if epoch == EPOCH_CLOSE {
        applied.released = shares
            .release(Arc::clone(&stepped.handle), End::Closed)
            .await;
    }
    Ok((stepped, applied))
}

async fn advance(shares: &Shares, step: Step) -> Result<Stepped, ErrorCode> {
    let home = shares.home(&step.member);
    let step = move |it: &Shares| it.sessions.borrow_mut().step(&step, &it.memory);
    if home == shares.shard.id() {
        return step(shares);
    }
    let work = move |_, it: Rc<Shares>| std::future::ready(step(&it));
    let pending = shares.sharded.run_on(home, Queue::Latency, work).await;
    (pending.await).unwrap_or(Err(ErrorCode::ShareSessionNotFound))
}

/// Sends acknowledgements to the shards of their partitions.
async fn apply(
    context: &RequestContext<'_>,
    shares: &Shares,
    session: &Arc<Handle>,
    partitions: BTreeMap<WirePartition, Vec<AcknowledgementBatch>>,
    may_renew: bool,
) -> Applied {
    let (mut applied, mut by_owner) = (Applied::default(), ByOwner::new());
    for (slot, (partition, batches)) in partitions.into_iter().enumerate() {
        let renews = |it: &AcknowledgementBatch| it.acknowledge_types.contains(&RENEW);
        let is_valid = are_well_formed(batches.iter().map(acknowledgement))
            && (may_renew || !batches.iter().any(renews));
        // The order of the checks is Kafka's.
        let code = match check_partition(context, &shares.shard, partition) {
            Err(ErrorCode::UnknownTopicId) => ErrorCode::UnknownTopicId,
            _ if !is_valid => ErrorCode::InvalidRequest,
            Err(code) => code,
            Ok(_) if batches.is_empty() => ErrorCode::None,
            Ok(id) => {
                by_owner.push(shares.shard.router.owner(id), slot, (id, batches));
                ErrorCode::NotLeaderOrFollower
            }
        };
        applied.codes.push((partition, code));
    }
    let deadline = runtime::now().after(STORE_WAIT_MAX);
    for group in by_owner.into_groups() {
        let (session, acks) = (Arc::clone(session), group.parts);
        let has_rejects = acks.iter().any(|(_, batches)| batches.iter().any(rejects));
        let client = has_rejects.then(|| logged_client(context.session));
        let work =
            move |_, it: Rc<Shares>| apply_here(&it, &session, client.as_ref(), &acks, deadline);
        let pending = shares.sharded.run_on(group.owner, Queue::Latency, work);
        applied.stored.push((group.slots, pending.await));
    }
    applied
}

fn rejects(batch: &AcknowledgementBatch) -> bool {
    batch.acknowledge_types.contains(&REJECT)
}

/// Logs the first record that a member has rejected in a partition, if any.
fn log_rejection(
    shard: &Shard,
    session: &Handle,
    client: &LoggedClient,
    id: TopicPartition,
    batches: &[AcknowledgementBatch],
) {
    let first = |batch: &AcknowledgementBatch| {
        let mut types = batch
            .acknowledge_types
            .iter()
            .zip(batch.first_offset..=batch.last_offset);
        types.find(|it| *it.0 == REJECT).map(|it| it.1)
    };
    if let Some(offset) = batches.iter().find_map(first) {
        let group = loggable(session.group.as_str());
        log_event!(info, shard.events.requests, Some(client), (group, id.topic), "a share group archived records", {
            group,
            topic = shard.topic_name(id.topic),
            partition = %id.partition,
            offset,
            member = loggable(&session.member),
            reason = "the member has rejected them"
        });
    }
}

/// Applies acknowledgements at once. The future waits until they are stored. `client` is needed
/// only if they reject records.
fn apply_here(
    shares: &Shares,
    session: &Handle,
    client: Option<&LoggedClient>,
    acks: &Acks,
    deadline: Monotonic,
) -> impl Future<Output = Vec<ErrorCode>> + use<> {
    let results = acks.iter().map(|(id, batches)| {
        leader(&shares.shard, *id)?;
        let led = shares.find(&session.group, *id);
        let led = led.ok_or(ErrorCode::InvalidRecordState)?;
        let ticket = led.acknowledge(&session.member, batches)?;
        if let Some(client) = client {
            log_rejection(&shares.shard, session, client, *id, batches);
        }
        Ok(ticket.map(|ticket| (led, ticket)))
    });
    let results: Vec<Result<_, ErrorCode>> = results.collect();
    async move {
        let mut codes = Vec::with_capacity(results.len());
        for result in results {
            let result = match result {
                Ok(Some((led, ticket))) => led.stored(ticket, deadline).await,
                other => other.map(drop),
            };
            codes.push(result.err().unwrap_or(ErrorCode::None));
        }
        codes
    }
}

/// Checks that the client may read a partition, and that this node leads it.
pub(super) fn check_partition(
    access: &Access,
    shard: &Shard,
    (topic, index): WirePartition,
) -> Result<TopicPartition, ErrorCode> {
    let image = shard.image();
    let topic = access.topic(op::Read, &image, &TopicRef::Id(topic))?;
    let (id, entry) = find_partition(topic.into_inner(), index)?;
    check_leader(entry, shard.node(), -1).map(|()| id)
}

/// Returns a partition's leader if one of its errors calls for that.
pub(super) fn hint(
    leaders: &mut LeaderHints<'_>,
    (topic, index): WirePartition,
    codes: &[i16],
) -> LeaderIdAndEpoch {
    if codes.iter().any(|it| is_stale_leader_error(*it)) {
        leaders.of(&TopicRef::Id(topic), index)
    } else {
        LeaderIdAndEpoch::default()
    }
}

pub(super) fn lock_duration_ms(shard: &Shard, group: &GroupId) -> i32 {
    let config = (shard.config.share).config(shard.image().group_configs(group.as_str()));
    i32::try_from(config.limits.lock_duration.as_millis()).unwrap_or(i32::MAX)
}
