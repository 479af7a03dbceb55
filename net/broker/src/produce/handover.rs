//! Forwards Produce requests to the new leaders during a controlled shutdown. The response names
//! the new leader, so the producer switches to it without seeing an error.
//!
//! This avoids the client's retry backoff, which is about 100 ms in librdkafka. Versions that
//! cannot name the leader still get the error, because nothing else makes the client switch before
//! the connection closes.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use controller::Image;
use server::{DeferredReply, Refusal, Reply, Request, Response, Session};
use types::{ByteCount, ErrorCode, NodeId, PartitionIndex, TopicId};
use wire::Message as _;
use wire::messages::produce::{self, RequestView};
use wire::messages::topic::TopicRef;

use super::sequences;
use crate::api::{LeaderHints, RequestContext, op, outcome, quota_client_id, resolve, throttle_ms};
use crate::controller::ControllerClient;
use crate::rpc::CallError;
use crate::shard::Shard;

/// A larger request is not forwarded. It gets an error that also names the new leader.
const SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The time that a request waits for a new leader.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// The cap on the timeout of a forwarded request. The new leader must respond before the RPC times
/// out, so that one slow partition does not fail the others.
const TIMEOUT_MS_MAX: i32 = 1_500;

/// The delay before retrying a new leader that has not yet learned of its election.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// Forwards a request if all its partitions move to the same new leader. Returns `None` if the
/// request must be handled locally.
///
/// Requests stay ordered if the caller awaits each in turn.
pub(crate) async fn forward_to_new_leader(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> Option<Reply> {
    let shard = context.shard;
    if !shard.is_handing_over() || shard.is_stopping() || ByteCount::of(&request.body) > SIZE_MAX {
        return None;
    }
    // Boxed, because this large future would otherwise be copied for every Produce request.
    Box::pin(forward(context, controller, request)).await
}

async fn forward(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> Option<Reply> {
    let RequestContext { shard, session, .. } = *context;
    let view = RequestView::parse(request.body.clone(), request.version).ok()?;
    if view.acks() == 0 {
        return None; // There is no response that could name the leader.
    }
    if view.transactional_id().is_some() {
        return None; // It could overtake an earlier batch that is waiting for its confirmation.
    }
    let is_allowed = |topic: produce::Topic<'_>| {
        context
            .topic(op::Write, &shard.image(), &topic.topic)
            .is_ok()
    };
    if !view.topics().all(is_allowed) {
        return None; // The client must not learn the leaders.
    }
    let deadline = runtime::now().after(NEW_LEADER_TIMEOUT);
    let leader = runtime::timeout(NEW_LEADER_TIMEOUT, next_leader(shard, &view))
        .await
        .ok()??;
    if view.version() < produce::LEADER_VERSION {
        return None;
    }
    if sequences::may_overtake(session, &view) {
        return None; // A leader of 0.6.0 would accept any sequence number from an unknown producer.
    }
    let epochs = leader_epochs(shard, &view);
    loop {
        let decoded = match send_to_leader(context, controller, leader, request).await {
            Ok(body) => produce::Response::decode(&body, request.version).ok(),
            Err(CallError::Lost | CallError::TimedOut | CallError::Malformed) => None,
            Err(_) => return None,
        };
        // Without a response, it is unknown whether the batches were appended.
        let mut response =
            decoded.unwrap_or_else(|| error_response(&view, ErrorCode::RequestTimedOut));
        if is_not_leader_yet(&response, leader, &epochs) && runtime::now() < deadline {
            runtime::sleep(RETRY_BACKOFF).await;
            continue;
        }
        // The next request may be read before this one's response is built.
        let failed = errors(&response).enumerate().filter(|&(_, code)| code != 0);
        let slots: Vec<usize> = failed.map(|(slot, _)| slot).collect();
        sequences::note_unsent(session, &view, &slots, request.received);
        // The new leader counts the request too, but cannot mute this connection.
        let wait = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        context.meter.throttle(wait);
        let (shard, session, meter) = (Rc::clone(shard), Rc::clone(session), context.meter.clone());
        return Some(Reply::later(async move {
            response.throttle_time_ms = throttle_ms(wait.max(meter.throttle_time().await));
            respond(&shard, &session, &view, response)
        }));
    }
}

fn respond(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    mut response: produce::Response,
) -> DeferredReply {
    let topics = response.responses.iter_mut();
    let outcomes = topics.flat_map(|topic| &mut topic.partition_responses);
    sequences::adjust_errors(shard, session, view, outcomes);
    add_current_leaders(shard, session, view, &mut response);
    let Ok(body) = response.encode(view.version()) else {
        return DeferredReply::Close(Refusal::NoResponse(ErrorCode::UnknownServerError));
    };
    let outcome = outcome(errors(&response));
    DeferredReply::Response(Response::from(body.into_bytes()).with_outcome(outcome))
}

/// Waits until this node leads none of the request's partitions, and returns their new leader.
/// Returns `None` if they have different leaders or one of them cannot be handed over.
async fn next_leader(shard: &Shard, view: &RequestView) -> Option<NodeId> {
    loop {
        let changed = shard.metadata_changed();
        match leader(&shard.image(), shard.node(), view) {
            Leader::Another(node) => return Some(node),
            Leader::None => return None,
            Leader::Pending => {}
        }
        changed.await;
    }
}

/// The common leader of a request's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leader {
    Another(NodeId),
    /// Some partition has no leader, or is still being handed over by this node.
    Pending,
    /// The partitions have different leaders, or one of them cannot be handed over.
    None,
}

fn leader(image: &Image, node: NodeId, view: &RequestView) -> Leader {
    let (mut another, mut is_pending) = (None, false);
    for topic in view.topics() {
        for partition in topic.partitions {
            let entry = resolve(image, &topic.topic).ok();
            let index = PartitionIndex::new(partition.index);
            let entry = entry.and_then(|entry| entry.partition(index?));
            match entry.map(|entry| (entry.leader, entry.isr().count())) {
                Some((Some(leader), _)) if leader != node => {
                    if *another.get_or_insert(leader) != leader {
                        return Leader::None;
                    }
                }
                Some((None, _) | (Some(_), 2..)) => is_pending = true,
                Some((Some(_), _)) | None => return Leader::None,
            }
        }
    }
    match another {
        _ if is_pending => Leader::Pending,
        Some(leader) => Leader::Another(leader),
        None => Leader::None,
    }
}

async fn send_to_leader(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    node: NodeId,
    request: &Request,
) -> Result<Bytes, CallError> {
    let body = with_short_timeout(request).unwrap_or_else(|| request.body.clone());
    let client_id = &quota_client_id(context.session);
    let request = context
        .caller()
        .forward(request.key, request.version, client_id, body);
    let pending = controller.on_shard_zero(move |_, local| async move {
        let lifecycle = local.lifecycle().ok_or(CallError::NotController)?;
        lifecycle.forward_to_leader(node, request).await
    });
    pending.await.unwrap_or(Err(CallError::Lost))
}

fn with_short_timeout(request: &Request) -> Option<Bytes> {
    let mut body = produce::Request::decode(&request.body, request.version).ok()?;
    body.timeout_ms = body.timeout_ms.min(TIMEOUT_MS_MAX);
    Some(body.encode(request.version).ok()?.into_bytes())
}

fn errors(response: &produce::Response) -> impl Iterator<Item = i16> {
    let topics = response.responses.iter();
    topics.flat_map(|topic| topic.partition_responses.iter().map(|it| it.error_code))
}

fn leader_epochs(shard: &Shard, view: &RequestView) -> Vec<i32> {
    let image = shard.image();
    let (mut leaders, mut epochs) = (LeaderHints::new(shard, &image), Vec::new());
    for topic in view.topics() {
        for partition in topic.partitions {
            epochs.push(leaders.of(&topic.topic, partition.index).leader_epoch);
        }
    }
    epochs
}

/// Returns whether every partition failed because `node` still names an earlier leader.
///
/// A node returns the same error if it stops leading after the append. Only the client may repeat
/// such a batch, because that can duplicate it.
fn is_not_leader_yet(response: &produce::Response, node: NodeId, epochs: &[i32]) -> bool {
    let topics = response.responses.iter();
    let outcomes = topics.flat_map(|topic| &topic.partition_responses);
    outcomes.zip(epochs).all(|(outcome, &epoch)| {
        outcome.error_code == ErrorCode::NotLeaderOrFollower.code()
            // The partition's shard adds a message, and may have led an earlier epoch.
            && outcome.error_message.is_none()
            && outcome.current_leader.leader_id != node.0
            && (0..epoch).contains(&outcome.current_leader.leader_epoch)
    })
}

fn error_response(view: &RequestView, code: ErrorCode) -> produce::Response {
    let partition = |partition: produce::Partition| produce::PartitionResponse {
        index: partition.index,
        error_code: code.code(),
        base_offset: -1,
        ..Default::default()
    };
    let topic = |topic: produce::Topic<'_>| {
        let (name, topic_id) = match topic.topic {
            TopicRef::Name(name) => (name.into_owned(), TopicId::ZERO),
            TopicRef::Id(id) => (String::new(), id),
        };
        produce::TopicResponse {
            name,
            topic_id,
            partition_responses: topic.partitions.map(partition).collect(),
        }
    };
    produce::Response {
        responses: view.topics().map(topic).collect(),
        ..Default::default()
    }
}

/// Adds the current leader to every partition, including those that succeeded.
fn add_current_leaders(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    response: &mut produce::Response,
) {
    let image = shard.image();
    let mut leaders = LeaderHints::new(shard, &image);
    for (topic, topic_response) in view.topics().zip(&mut response.responses) {
        for partition in &mut topic_response.partition_responses {
            partition.current_leader = leaders.of(&topic.topic, partition.index);
        }
    }
    response.node_endpoints = leaders.endpoints(shard, session);
}
