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

use super::client::{control, control_until, quorum_status};
use super::error::{control_code, decide_code};
use super::forwarding::default_deadline;
use crate::api::{HandlerResult, RequestContext, decode, error_text, outcome, respond};
use crate::rpc::Dialer;
use crate::shard::Shard;

const REMOVAL_MAX: Duration = Duration::from_secs(10);

/// The upper limit on the timeout of AddRaftVoter.
const ADDITION_MAX: Duration = Duration::from_mins(1);

/// The interval between checks for a change of the quorum.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

const NOT_YET: &str = "it is decided, but the controller quorum has not changed yet";

/// A directory ID that matches any directory of the node.
const ANY_DIRECTORY: [u8; 16] = [0; 16];

/// The reason why a voter was not added or removed.
struct Refusal {
    code: ErrorCode,
    reason: String,
}

impl Refusal {
    fn new(code: ErrorCode, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { code, reason }
    }
}

/// A quorum member as identified in a request.
struct Named {
    cluster: Option<String>,
    node: NodeId,
    directory: [u8; 16],
}

/// Promotes an observer to a voter.
pub(crate) async fn add_raft_voter(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: add::Request = decode(request)?;
    let patience = Duration::from_millis(u64::try_from(body.timeout_ms).unwrap_or(0));
    let deadline = runtime::now().after(patience.min(ADDITION_MAX));
    let named = Named {
        cluster: body.cluster_id,
        node: NodeId(body.voter_id),
        directory: body.voter_directory_id,
    };
    let (error_code, error_message) = told(add_voter(shard, &named, deadline).await);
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
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: remove::Request = decode(request)?;
    let named = Named {
        cluster: body.cluster_id,
        node: NodeId(body.voter_id),
        directory: body.voter_directory_id,
    };
    let (error_code, error_message) = told(remove_voter(shard, &named).await);
    let response = remove::Response {
        error_code,
        error_message,
        ..Default::default()
    };
    respond(&response, request.version, outcome([error_code]))
}

fn told(done: Result<(), Refusal>) -> (i16, Option<String>) {
    match done {
        Ok(()) => (ErrorCode::None.code(), None),
        Err(refusal) => (refusal.code.code(), Some(refusal.reason)),
    }
}

async fn add_voter(shard: &Rc<Shard>, named: &Named, deadline: Monotonic) -> Result<(), Refusal> {
    let dialer = check_cluster(shard, named)?;
    let node = named.node;
    let status = status(shard).await?;
    if votes(&status, node) {
        let reason = format!("node {node} votes already");
        return Err(Refusal::new(ErrorCode::DuplicateVoter, reason));
    }
    let is_meant = |id: VoterId| {
        id.node() == node
            && (named.directory == ANY_DIRECTORY || id == VoterId::new(node, named.directory))
    };
    let follows = |status: &Status| status.observers.iter().any(|it| is_meant(it.id));
    if !follows(&status) {
        let is_up = {
            let image = shard.image();
            image.broker(node).is_some_and(|it| !it.is_fenced)
        };
        if !is_up {
            let reason =
                format!("node {node} does not follow the controller quorum: start it first");
            return Err(Refusal::new(ErrorCode::VoterNotFound, reason));
        }
        // The node has only just started, or was only just removed as a voter.
        let reason = format!("node {node} does not follow the controller quorum yet");
        wait_for(shard, deadline, &reason, follows).await?;
    }
    decide(shard, dialer, node, true).await?;
    let is_done = |status: &Status| votes(status, node);
    wait_for(shard, deadline, NOT_YET, is_done).await
}

async fn remove_voter(shard: &Rc<Shard>, named: &Named) -> Result<(), Refusal> {
    let dialer = check_cluster(shard, named)?;
    let node = named.node;
    let status = status(shard).await?;
    let voter = status.voters.iter().find(|it| it.id.node() == node);
    let is_meant = |id| {
        let known = directory_of(shard, id);
        known == named.directory || VoterId::new(node, named.directory) == id
    };
    if !voter.is_some_and(|voter| is_meant(voter.id)) {
        let reason = format!("no node {node} with this directory votes");
        return Err(Refusal::new(ErrorCode::VoterNotFound, reason));
    }
    if status.voters.len() == 1 {
        let reason = format!("node {node} is the only one that votes");
        return Err(Refusal::new(ErrorCode::InvalidRequest, reason));
    }
    decide(shard, dialer, node, false).await?;
    let is_done = |status: &Status| !votes(status, node);
    let deadline = runtime::now().after(REMOVAL_MAX);
    wait_for(shard, deadline, NOT_YET, is_done).await
}

/// Returns a member's directory ID from its broker registration, or zeros if it is unknown.
pub(crate) fn directory_of(shard: &Shard, member: VoterId) -> [u8; 16] {
    let image = shard.image();
    let broker = image.broker(member.node());
    let mut directories = broker.into_iter().flat_map(|it| &it.directories);
    let own = directories.find(|it| VoterId::new(member.node(), it.0) == member);
    own.map_or([0; 16], |it| it.0)
}

fn check_cluster<'a>(shard: &'a Shard, named: &Named) -> Result<&'a Dialer, Refusal> {
    let own = shard.cluster_id();
    if named.cluster.as_deref().is_some_and(|it| it != own) {
        let reason = format!("this is cluster {own}");
        return Err(Refusal::new(ErrorCode::InconsistentClusterId, reason));
    }
    let dialer = shard.dialer().map(Rc::as_ref);
    dialer.ok_or_else(|| {
        let reason =
            "this node is a cluster of its own, which quorum.voters in its configuration changes";
        Refusal::new(ErrorCode::InvalidRequest, reason)
    })
}

async fn status(shard: &Shard) -> Result<Status, Refusal> {
    match quorum_status(&shard.mesh).await {
        Some(status) if status.leader.is_some() => Ok(status),
        _ => {
            let reason = "the controller quorum has no leader now";
            Err(Refusal::new(ErrorCode::NotController, reason))
        }
    }
}

fn votes(status: &Status, node: NodeId) -> bool {
    status.voters.iter().any(|it| it.id.node() == node)
}

/// Records whether a node should vote. The setting is stored only if it differs from
/// `quorum.voters`, so that later changes to that key still apply.
async fn decide(
    shard: &Shard,
    dialer: &Dialer,
    node: NodeId,
    is_to_vote: bool,
) -> Result<(), Refusal> {
    let is_listed = dialer.settings().voter_ids().contains(&node);
    let operation = if is_listed == is_to_vote {
        ConfigOperation::Delete
    } else {
        ConfigOperation::Set(is_to_vote.to_string())
    };
    let alteration = ConfigAlteration {
        resource: ConfigResource::Broker(node),
        change: ConfigChanges::Edit(vec![(VOTE.to_owned(), operation)]),
    };
    let alter = controller::Request::AlterConfigs {
        resources: vec![alteration],
        mode: Mode::Commit,
    };
    let refused = match control(&shard.mesh, alter).await {
        Ok(controller::Reply::AlterConfigs(results)) => results.into_iter().find_map(Result::err),
        Ok(_) => None,
        Err(error) => {
            let code = control_code(&error);
            return Err(Refusal::new(code, error_text(&error)));
        }
    };
    refused.map_or(Ok(()), |error| {
        let code = decide_code(&error);
        Err(Refusal::new(code, error_text(&error)))
    })
}

async fn wait_for(
    shard: &Shard,
    deadline: Monotonic,
    not_yet: &str,
    is_done: impl Fn(&Status) -> bool,
) -> Result<(), Refusal> {
    loop {
        // The quorum may briefly have no leader, for example after the leader itself was removed.
        if status(shard).await.is_ok_and(|status| is_done(&status)) {
            return Ok(());
        }
        if runtime::now() >= deadline {
            return Err(Refusal::new(ErrorCode::RequestTimedOut, not_yet));
        }
        runtime::sleep(LOOK_INTERVAL).await;
    }
}

/// Unregisters a broker that is permanently gone. A running broker is not removed.
pub(crate) async fn unregister_broker(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: Body = decode(request)?;
    let id = body.broker_id;
    if shard.is_clustered() {
        let done = control_until(
            &shard.mesh,
            controller::Request::UnregisterBroker(NodeId(id)),
            default_deadline(request),
        )
        .await;
        let refused = done.err();
        let code = refused.as_ref().map_or(ErrorCode::None, control_code);
        let response = Response {
            error_code: code.code(),
            error_message: refused.map(|error| error_text(&error)),
            ..Default::default()
        };
        return respond(&response, request.version, outcome([response.error_code]));
    }
    let (code, reason) = if shard.image().broker(NodeId(id)).is_none() {
        let reason = format!("Broker ID {id} is not currently registered");
        (ErrorCode::BrokerIdNotRegistered, reason)
    } else {
        // Kafka would unregister it, leaving its clients without any broker.
        (ErrorCode::InvalidRequest, format!("broker {id} is running"))
    };
    let response = Response {
        error_code: code.code(),
        error_message: Some(reason),
        ..Default::default()
    };
    respond(&response, request.version, outcome([response.error_code]))
}
