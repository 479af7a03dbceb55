//! Produce at a node that is about to stop: others take over its partitions, and what still comes for those
//! is passed on to them. The answer names the new leader, so a producer goes there without an error.
//!
//! A client whose request fails waits before it sends again, librdkafka for about 100 ms. A version that cannot
//! name the leader gets that error all the same: nothing else makes its client leave before the connection closes.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use controller::Image;
use runtime::Queue;
use server::{DeferredReply, Refusal, Reply, Request, Response, Session};
use types::{ByteCount, ErrorCode, NodeId, PartitionIndex, ShardId, TopicId};
use wire::Message as _;
use wire::cluster::calls::Forward;
use wire::messages::produce::{self, RequestView};
use wire::messages::topic::TopicRef;

use super::sequences;
use crate::api::{Leaders, RequestContext, outcome, resolve};
use crate::controller::BrokerLifecycle;
use crate::rpc::CallError;
use crate::shard::Shard;

/// A larger request gets an error, which names the new leader too.
const SIZE_MAX: ByteCount = ByteCount::mib(1);

/// How long a request waits for a new leader.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long the new leader may wait for its followers. It responds before the call to it times out, so that one
/// late partition does not fail the others.
const TIMEOUT_MS_MAX: i32 = 1_500;

/// How soon a leader is asked again that does not know yet that it is one.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(5);

/// Passes a request on if all its partitions get the same new leader; `None` if it is to be served here.
///
/// Whoever awaits one request after the other keeps their order.
pub(crate) async fn pass_on(context: &RequestContext<'_>, request: &Request) -> Option<Reply> {
    let RequestContext { shard, session, .. } = *context;
    if !shard.hands_over() || shard.is_stopping() || ByteCount::of(&request.body) > SIZE_MAX {
        return None;
    }
    let view = RequestView::parse(request.body.clone(), request.version).ok()?;
    if view.acks() == 0 {
        return None; // There is no answer that could name the leader.
    }
    let deadline = runtime::now().after(PATIENCE);
    loop {
        let left = deadline.since(runtime::now());
        let leader = runtime::timeout(left, next_leader(shard, &view))
            .await
            .ok()??;
        if view.version() < produce::LEADER_VERSION {
            return None;
        }
        let answered = match ask(shard, leader, request).await {
            Ok(body) => produce::Response::decode(&body, request.version).ok(),
            Err(CallError::Lost | CallError::TimedOut | CallError::Malformed) => None,
            Err(_) => return None,
        };
        // Without an answer nobody knows whether it was done.
        let response = answered.unwrap_or_else(|| failed(&view, ErrorCode::RequestTimedOut));
        if is_refused(&response) && runtime::now() < deadline {
            runtime::sleep(ASK_AGAIN_AFTER).await;
            continue;
        }
        let (shard, session) = (Rc::clone(shard), Rc::clone(session));
        return Some(Reply::later(async move {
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
    sequences::explain(shard, session, view, outcomes);
    name_leaders(shard, session, view, &mut response);
    let Ok(body) = response.encode(view.version()) else {
        return DeferredReply::Close(Refusal::NoResponse(ErrorCode::UnknownServerError));
    };
    let outcome = outcome(errors(&response));
    DeferredReply::Response(Response::from(body.into_bytes()).with_outcome(outcome))
}

/// Waits until this node leads none of a request's partitions; returns who leads all of them. `None` if they
/// have several leaders, or nobody could take one over.
async fn next_leader(shard: &Shard, view: &RequestView) -> Option<NodeId> {
    loop {
        let changed = shard.metadata_changed();
        match leader(&shard.image(), shard.node(), view) {
            Leader::Another(node) => return Some(node),
            Leader::None => return None,
            Leader::Leaving => {}
        }
        changed.await;
    }
}

/// Who leads all partitions of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leader {
    Another(NodeId),
    /// For one of them it is nobody, or this node until another one takes over.
    Leaving,
    /// They have several, or one of them cannot be taken over.
    None,
}

fn leader(image: &Image, node: NodeId, view: &RequestView) -> Leader {
    let (mut another, mut is_leaving) = (None, false);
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
                Some((None, _) | (Some(_), 2..)) => is_leaving = true,
                Some((Some(_), _)) | None => return Leader::None,
            }
        }
    }
    match another {
        _ if is_leaving => Leader::Leaving,
        Some(leader) => Leader::Another(leader),
        None => Leader::None,
    }
}

async fn ask(shard: &Shard, node: NodeId, request: &Request) -> Result<Bytes, CallError> {
    let request = Forward {
        api_key: request.key.wire(),
        api_version: request.version,
        client_id: request.client_id.as_str().to_owned(),
        body: with_short_timeout(request).unwrap_or_else(|| request.body.clone()),
    };
    let pending = shard.run_on(ShardId(0), Queue::Latency, move |shard| async move {
        let lifecycle = shard
            .try_service::<BrokerLifecycle>()
            .ok_or(CallError::NotController)?;
        lifecycle.pass_on(node, request).await
    });
    pending.await.await.unwrap_or(Err(CallError::Lost))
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

/// Returns whether nothing was done because the other node does not lead yet.
fn is_refused(response: &produce::Response) -> bool {
    errors(response).all(|code| code == ErrorCode::NotLeaderOrFollower.code())
}

fn failed(view: &RequestView, code: ErrorCode) -> produce::Response {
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

/// Says who leads now, beside what succeeded too.
fn name_leaders(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    response: &mut produce::Response,
) {
    let image = shard.image();
    let mut leaders = Leaders::new(&image);
    for (topic, answered) in view.topics().zip(&mut response.responses) {
        for partition in &mut answered.partition_responses {
            partition.current_leader = leaders.of(&topic.topic, partition.index);
        }
    }
    response.node_endpoints = leaders.endpoints(shard, session);
}
