//! Forwards the requests that only the controller can execute, whichever node a client sends them
//! to. The controller judges the client that the request names, by its own settings and ACLs.
//!
//! If no controller responds in time, the local handler builds the response. Its deadline has
//! passed too, so it executes nothing, and reports a timeout for each item of the request.

use std::time::Duration;

use bytes::Bytes;
use config::NodeConfig;
use controller::image::{LEVEL_MIRRORS, LEVEL_SECURITY};
use server::{Reply, Request, Response};
use types::mirror::SOURCE_KEY;
use types::{ErrorCode, Monotonic};
use wire::api::ApiKey;
use wire::cluster::calls::Forward;
use wire::messages::{
    add_raft_voter, alter_partition_reassignments, create_partitions, create_topics, delete_topics,
    elect_leaders, remove_raft_voter, update_features,
};
use wire::{Call, Message as _};

use super::client::ControllerClient;
use super::driver::CONTROLLER_WAIT;
use super::error::ControlError;
use crate::api::{
    Caller, HandlerResult, RequestContext, error_text, outcome, quota_client_id, respond,
};
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

/// The timeout for requests that do not specify one. By default, clients wait 30 seconds for a
/// response.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(25);

/// The longest timeout. A request must not take effect long after its client has gone.
const TIMEOUT_MAX: Duration = Duration::from_mins(5);

/// Extra time for AddRaftVoter, because the controller may use the whole timeout before it responds
/// with a specific error.
const ADD_VOTER_MARGIN: Duration = Duration::from_millis(500);

/// Returns the deadline of a request with a timeout. Some clients send 0 for their default.
pub(crate) fn deadline(request: &Request, timeout_ms: i32) -> Monotonic {
    match u64::try_from(timeout_ms) {
        Ok(timeout @ 1..) => {
            (request.received).after(Duration::from_millis(timeout).min(TIMEOUT_MAX))
        }
        _ => default_deadline(request),
    }
}

/// Returns the deadline of a request without a timeout.
pub(crate) fn default_deadline(request: &Request) -> Monotonic {
    request.received.after(TIMEOUT_DEFAULT)
}

/// Forwards a request if another node is the controller. Returns `None` if the local handler should
/// respond.
pub(crate) async fn forward(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> Option<HandlerResult> {
    let shard = context.shard;
    if !is_controller_remote(shard) || awaits_upgrade(shard, request) {
        return None;
    }
    if request.key == ApiKey::DescribeQuorum && has_lost_quorum(controller).await {
        return None;
    }
    let (body, deadline) = prepare(&shard.config, request)?;
    let client_id = &quota_client_id(context.session);
    let forward = context
        .caller()
        .forward(request.key, request.version, client_id, body);
    match send(controller, forward, deadline).await {
        Some(body) => {
            context.meter.throttle(mutation_throttle(request, &body));
            Some(Ok(Reply::Now(Response::from(body))))
        }
        None => voter_timeout(request),
    }
}

/// Returns the throttle time in the controller's response to a change of topics. Only this node can
/// mute the client's connection.
fn mutation_throttle(request: &Request, response: &[u8]) -> Duration {
    let has_throttle = match request.key {
        ApiKey::CreateTopics => create_topics::Response::begins_with_throttle(request.version),
        ApiKey::DeleteTopics => delete_topics::Response::begins_with_throttle(request.version),
        ApiKey::CreatePartitions => {
            create_partitions::Response::begins_with_throttle(request.version)
        }
        _ => false,
    };
    let field = response.first_chunk().filter(|_| has_throttle);
    let ms = field.map_or(0, |&it| i32::from_be_bytes(it));
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Forwards a CreateTopics request that originates on this node. Returns `None` as [`forward`]
/// does.
pub(crate) async fn create_topics(
    shard: &Shard,
    controller: &ControllerClient,
    caller: &Caller,
    client_id: &str,
    mut body: create_topics::Request,
    deadline: Monotonic,
) -> Option<create_topics::Response> {
    const VERSION: i16 = Caller::CREATE_TOPICS_VERSION;
    if !is_controller_remote(shard) {
        return None;
    }
    fill_defaults(&shard.config, &mut body);
    let body = body.encode(VERSION).ok()?.into_bytes();
    let forward = caller.forward(ApiKey::CreateTopics, VERSION, client_id, body);
    let response = send(controller, forward, deadline).await?;
    create_topics::Response::decode(&response, VERSION).ok()
}

/// Forwards an UpdateFeatures request that originates on this node. Returns `None` as [`forward`]
/// does.
pub(super) async fn update_features(
    shard: &Shard,
    controller: &ControllerClient,
    body: &update_features::Request,
    deadline: Monotonic,
) -> Option<update_features::Response> {
    const VERSION: i16 = Caller::UPDATE_FEATURES_VERSION;
    if !is_controller_remote(shard) {
        return None;
    }
    let body = body.encode(VERSION).ok()?.into_bytes();
    let forward = Caller::NODE.forward(ApiKey::UpdateFeatures, VERSION, "", body);
    let response = send(controller, forward, deadline).await?;
    update_features::Response::decode(&response, VERSION).ok()
}

/// Returns whether a request needs a metadata level that some broker does not read. The local
/// handler then names that broker, which a controller of the older release could not.
fn awaits_upgrade(shard: &Shard, request: &Request) -> bool {
    let is_behind = |level| shard.image().brokers_below(level).next().is_some();
    match request.key {
        ApiKey::CreateAcls | ApiKey::AlterUserScramCredentials => is_behind(LEVEL_SECURITY),
        ApiKey::CreateTopics => is_behind(LEVEL_MIRRORS) && creates_only_mirrors(request),
        _ => false,
    }
}

fn creates_only_mirrors(request: &Request) -> bool {
    let is_source = |it: &create_topics::Config| {
        it.name == SOURCE_KEY && it.value.as_ref().is_some_and(|it| !it.trim().is_empty())
    };
    let body = create_topics::Request::decode(&request.body, request.version);
    body.is_ok_and(|body| (body.topics.iter()).all(|it| it.configs.iter().any(is_source)))
}

fn is_controller_remote(shard: &Shard) -> bool {
    shard.is_clustered() && shard.controller_node.get() != Some(shard.node())
}

/// Returns whether the controller has been missing for longer than a request would wait for it.
/// Operators then need this node's own view at once.
async fn has_lost_quorum(controller: &ControllerClient) -> bool {
    let is_lost = controller.on_shard_zero(|_, local| async move {
        (local.driver()).is_some_and(|it| it.quorum().staleness() > CONTROLLER_WAIT)
    });
    is_lost.await == Ok(true)
}

async fn send(
    controller: &ControllerClient,
    forward: Forward,
    deadline: Monotonic,
) -> Option<Bytes> {
    let sent = controller.on_shard_zero(move |shard, local| async move {
        shard.ready().await;
        local.lifecycle()?.forward(forward, deadline).await
    });
    sent.await.ok()?
}

/// Returns the body to forward and its deadline, or `None` if the request is malformed or does not
/// need the controller.
fn prepare(config: &NodeConfig, request: &Request) -> Option<(Bytes, Monotonic)> {
    fn decoded<C: Call>(request: &Request) -> Option<C> {
        C::decode(&request.body, request.version).ok()
    }
    let after = |timeout_ms| deadline(request, timeout_ms);
    let mut body = request.body.clone();
    let deadline = match request.key {
        ApiKey::CreateTopics => {
            let mut topics = decoded::<create_topics::Request>(request)?;
            if fill_defaults(config, &mut topics) {
                body = topics.encode(request.version).ok()?.into_bytes();
            }
            after(topics.timeout_ms)
        }
        // The controller may allow what this node's own handler refuses.
        ApiKey::DeleteTopics
            if !config.deletes_topics && !is_on(Mutant::DisabledDeletionForwarded) =>
        {
            return None;
        }
        ApiKey::DeleteTopics => after(decoded::<delete_topics::Request>(request)?.timeout_ms),
        ApiKey::CreatePartitions => {
            after(decoded::<create_partitions::Request>(request)?.timeout_ms)
        }
        ApiKey::ElectLeaders => after(decoded::<elect_leaders::Request>(request)?.timeout_ms),
        ApiKey::AlterPartitionReassignments => {
            after(decoded::<alter_partition_reassignments::Request>(request)?.timeout_ms)
        }
        ApiKey::UpdateFeatures => after(decoded::<update_features::Request>(request)?.timeout_ms),
        ApiKey::AddRaftVoter => {
            after(decoded::<add_raft_voter::Request>(request)?.timeout_ms).after(ADD_VOTER_MARGIN)
        }
        ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::AlterClientQuotas
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterUserScramCredentials
        | ApiKey::UnregisterBroker
        | ApiKey::RemoveRaftVoter => default_deadline(request),
        // If no controller responds, the response is built from this node's own view.
        ApiKey::DescribeQuorum => request.received.after(CONTROLLER_WAIT),
        _ => return None,
    };
    Some((body, deadline))
}

/// Fills in default partition counts and replication factors from this node's configuration, so
/// that they match what it reports in DescribeConfigs. Returns whether the request changed.
fn fill_defaults(config: &NodeConfig, body: &mut create_topics::Request) -> bool {
    let given = |key| config.given(key).and_then(|it| it.parse::<i16>().ok());
    let (partitions, factor) = (given("num.partitions"), given("default.replication.factor"));
    let mut is_changed = false;
    for topic in body
        .topics
        .iter_mut()
        .filter(|it| it.assignments.is_empty())
    {
        if let (-1, Some(partitions)) = (topic.num_partitions, partitions) {
            topic.num_partitions = partitions.into();
            is_changed = true;
        }
        if let (-1, Some(factor)) = (topic.replication_factor, factor) {
            topic.replication_factor = factor;
            is_changed = true;
        }
    }
    is_changed
}

/// Builds the timeout response for a voter change. Those handlers need the leader's view of the
/// quorum, so they must not run here.
fn voter_timeout(request: &Request) -> Option<HandlerResult> {
    let error_code = ErrorCode::RequestTimedOut.code();
    let error_message = Some(error_text(&ControlError::TimedOut));
    let (version, failed) = (request.version, outcome([error_code]));
    match request.key {
        ApiKey::AddRaftVoter => {
            let response = add_raft_voter::Response {
                error_code,
                error_message,
                ..Default::default()
            };
            Some(respond(&response, version, failed))
        }
        ApiKey::RemoveRaftVoter => {
            let response = remove_raft_voter::Response {
                error_code,
                error_message,
                ..Default::default()
            };
            Some(respond(&response, version, failed))
        }
        _ => None,
    }
}
