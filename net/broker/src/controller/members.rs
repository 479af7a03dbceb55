//! Handlers for AddRaftVoter, RemoveRaftVoter and UnregisterBroker.
//!
//! The voter handlers do not change the quorum directly. They record in the metadata whether a node
//! should vote, and the active controller promotes it once it has caught up. The decision therefore
//! survives later membership changes and controller failovers.

use std::rc::Rc;
use std::time::Duration;

use controller::image::VOTE;
use controller::request::{ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Mode};
use quorum::Status;
use server::Request;
use types::{ErrorCode, Monotonic, NodeId, VoterId};
use wire::messages::unregister_broker::{Request as Body, Response};
use wire::messages::{add_raft_voter as add, remove_raft_voter as remove};

use super::client::ControllerClient;
use super::driver::CONTROLLER_WAIT;
use super::error::refused;
use super::forwarding::default_deadline;
use crate::api::{
    Failure, HandlerResult, RequestContext, code_and_message, decode, on, op, outcome,
    refusal_text, respond,
};
use crate::rpc::Dialer;
use crate::shard::Shard;

const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The upper limit on the timeout of AddRaftVoter.
const ADD_TIMEOUT_MAX: Duration = Duration::from_mins(1);

/// The interval between checks for a change of the quorum.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const CHANGE_PENDING: &str =
    "the change is recorded, but the controller quorum has not applied it yet";

/// A directory ID that matches any directory of the node.
const ANY_DIRECTORY: [u8; 16] = [0; 16];

/// A quorum member as identified in a request.
struct VoterKey {
    cluster: Option<String>,
    node: NodeId,
    directory: [u8; 16],
}

/// Promotes an observer to a voter.
pub(crate) async fn add_raft_voter(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: add::Request = decode(request)?;
    let timeout = Duration::from_millis(u64::try_from(body.timeout_ms).unwrap_or(0));
    let deadline = runtime::now().after(timeout.min(ADD_TIMEOUT_MAX));
    let voter_key = VoterKey {
        cluster: body.cluster_id,
        node: NodeId(body.voter_id),
        directory: body.voter_directory_id,
    };
    let added = add_voter(shard, controller, &voter_key, deadline);
    let result = change_voter(context, ("added", voter_key.node), added).await;
    let (error_code, error_message) = code_and_message(result);
    let response = add::Response {
        error_code,
        error_message,
        ..Default::default()
    };
    respond(&response, request.version, outcome([error_code]))
}

/// Removes a voter, whether or not it is running.
pub(crate) async fn remove_raft_voter(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: remove::Request = decode(request)?;
    let voter_key = VoterKey {
        cluster: body.cluster_id,
        node: NodeId(body.voter_id),
        directory: body.voter_directory_id,
    };
    let removed = remove_voter(shard, controller, &voter_key);
    let result = change_voter(context, ("removed", voter_key.node), removed).await;
    let (error_code, error_message) = code_and_message(result);
    let response = remove::Response {
        error_code,
        error_message,
        ..Default::default()
    };
    respond(&response, request.version, outcome([error_code]))
}

/// Runs `change` if the client may alter the cluster.
async fn change_voter(
    context: &RequestContext<'_>,
    (verb, node): (&str, NodeId),
    change: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let allowed = context.authorize(op::Alter, on::Cluster);
    allowed.map_err(|code| (code, refusal_text(code)))?;
    let deadline = runtime::now().after(CONTROLLER_WAIT);
    let pending = context.begin_change(deadline, || format!("{verb} voter {node}"));
    let pending = (pending.await).map_err(|it| (ErrorCode::RequestTimedOut, it.to_string()))?;
    let result = change.await;
    pending.finish(result.as_ref().err().map_or(0, |it| it.0.code()));
    result?;
    context.audit_change(op::Alter, on::Cluster, format_args!("{verb} voter {node}"));
    Ok(())
}

async fn add_voter(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    voter_key: &VoterKey,
    deadline: Monotonic,
) -> Result<(), Failure> {
    let dialer = check_cluster(shard, voter_key)?;
    let node = voter_key.node;
    let status = status(controller).await?;
    if is_voter(&status, node) {
        let reason = format!("node {node} votes already");
        return Err((ErrorCode::DuplicateVoter, reason));
    }
    let is_match = |id: VoterId| {
        id.node() == node
            && (voter_key.directory == ANY_DIRECTORY
                || id == VoterId::new(node, voter_key.directory))
    };
    let is_observer = |status: &Status| status.observers.iter().any(|it| is_match(it.id));
    if !is_observer(&status) {
        let is_up = {
            let image = shard.image();
            image.broker(node).is_some_and(|it| !it.is_fenced)
        };
        if !is_up {
            let reason =
                format!("node {node} does not follow the controller quorum: start it first");
            return Err((ErrorCode::VoterNotFound, reason));
        }
        // The node has only just started, or was only just removed as a voter.
        let reason = format!("node {node} does not follow the controller quorum yet");
        wait_for(controller, deadline, &reason, is_observer).await?;
    }
    record_vote(controller, dialer, node, true).await?;
    let is_done = |status: &Status| is_voter(status, node);
    wait_for(controller, deadline, CHANGE_PENDING, is_done).await
}

async fn remove_voter(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    voter_key: &VoterKey,
) -> Result<(), Failure> {
    let dialer = check_cluster(shard, voter_key)?;
    let node = voter_key.node;
    let status = status(controller).await?;
    let voter = status.voters.iter().find(|it| it.id.node() == node);
    let is_match = |id| {
        let known = directory_of(shard, id);
        known == voter_key.directory || VoterId::new(node, voter_key.directory) == id
    };
    if !voter.is_some_and(|voter| is_match(voter.id)) {
        let reason = format!("node {node} with this directory ID is not a voter");
        return Err((ErrorCode::VoterNotFound, reason));
    }
    if status.voters.len() == 1 {
        let reason = format!("node {node} is the only voter");
        return Err((ErrorCode::InvalidRequest, reason));
    }
    record_vote(controller, dialer, node, false).await?;
    let is_done = |status: &Status| !is_voter(status, node);
    let deadline = runtime::now().after(REMOVE_TIMEOUT);
    wait_for(controller, deadline, CHANGE_PENDING, is_done).await
}

/// Returns a member's directory ID from its broker registration, or zeros if it is unknown.
pub(crate) fn directory_of(shard: &Shard, member: VoterId) -> [u8; 16] {
    let image = shard.image();
    let broker = image.broker(member.node());
    let mut directories = broker.into_iter().flat_map(|it| &it.directories);
    let own = directories.find(|it| VoterId::new(member.node(), it.0) == member);
    own.map_or([0; 16], |it| it.0)
}

fn check_cluster<'a>(shard: &'a Shard, voter_key: &VoterKey) -> Result<&'a Dialer, Failure> {
    let own = shard.cluster_id();
    if voter_key.cluster.as_deref().is_some_and(|it| it != own) {
        let reason = format!("this is cluster {own}");
        return Err((ErrorCode::InconsistentClusterId, reason));
    }
    let dialer = shard.dialer().map(Rc::as_ref);
    dialer.ok_or_else(|| {
        let reason =
            "this node is a cluster of its own, which quorum.voters in its configuration changes";
        (ErrorCode::InvalidRequest, reason.to_owned())
    })
}

async fn status(controller: &ControllerClient) -> Result<Status, Failure> {
    match controller.quorum_status().await {
        Some(status) if status.leader.is_some() => Ok(status),
        _ => {
            let reason = "the controller quorum currently has no leader";
            Err((ErrorCode::NotController, reason.to_owned()))
        }
    }
}

fn is_voter(status: &Status, node: NodeId) -> bool {
    status.voters.iter().any(|it| it.id.node() == node)
}

/// Records whether a node should vote. The setting is stored only if it differs from
/// `quorum.voters`, so that later changes to that key still apply.
async fn record_vote(
    controller: &ControllerClient,
    dialer: &Dialer,
    node: NodeId,
    should_vote: bool,
) -> Result<(), Failure> {
    let is_listed = dialer.settings().voter_ids().contains(&node);
    let operation = if is_listed == should_vote {
        ConfigOperation::Delete
    } else {
        ConfigOperation::Set(should_vote.to_string())
    };
    let alteration = ConfigAlteration {
        resource: ConfigResource::Broker(node),
        change: ConfigChanges::Edit(vec![(VOTE.to_owned(), operation)]),
    };
    let alter = controller::Request::AlterConfigs {
        resources: vec![alteration],
        mode: Mode::Commit,
    };
    let deadline = runtime::now().after(CONTROLLER_WAIT);
    let controller::Reply::AlterConfigs(results) = controller.execute(alter, deadline).await?
    else {
        return Ok(());
    };
    (results.into_iter()).try_for_each(|result| result.map_err(|error| refused(&error)))
}

async fn wait_for(
    controller: &ControllerClient,
    deadline: Monotonic,
    timeout_message: &str,
    is_done: impl Fn(&Status) -> bool,
) -> Result<(), Failure> {
    loop {
        // The quorum may briefly have no leader, for example after the leader itself was removed.
        if status(controller)
            .await
            .is_ok_and(|status| is_done(&status))
        {
            return Ok(());
        }
        if runtime::now() >= deadline {
            return Err((ErrorCode::RequestTimedOut, timeout_message.to_owned()));
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

/// Unregisters a broker that is permanently gone. A running broker is not removed.
pub(crate) async fn unregister_broker(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: Body = decode(request)?;
    let id = body.broker_id;
    let result = if let Err(code) = context.authorize(op::Alter, on::Cluster) {
        Err((code, refusal_text(code)))
    } else if shard.is_clustered() {
        let unregister = controller::Request::UnregisterBroker(NodeId(id));
        let executed = controller.execute_for(context, unregister, default_deadline(request));
        executed.await.map_err(Failure::from)
    } else if shard.image().broker(NodeId(id)).is_none() {
        let reason = format!("Broker ID {id} is not currently registered");
        Err((ErrorCode::BrokerIdNotRegistered, reason))
    } else {
        // Kafka would unregister it, leaving its clients without any broker.
        Err((ErrorCode::InvalidRequest, format!("broker {id} is running")))
    };
    if result.is_ok() {
        let change = format_args!("unregistered broker {id}");
        context.audit_change(op::Alter, on::Cluster, change);
    }
    let (error_code, error_message) = code_and_message(result);
    let response = Response {
        error_code,
        error_message,
        ..Default::default()
    };
    respond(&response, request.version, outcome([error_code]))
}
