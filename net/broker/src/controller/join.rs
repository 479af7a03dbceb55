//! Bootstraps or joins a cluster when a node starts without metadata.
//!
//! A cluster is bootstrapped only if all configured voters respond and none of them belongs to a
//! cluster. The voter with the lowest ID then bootstraps it. As a result, voters that have lost
//! their disks never elect an empty log, and a standalone node keeps its data when it becomes the
//! first node of a larger cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use types::{NodeId, VoterId};
use wire::cluster::calls::Welcome;

use super::driver::ControllerDriver;
use super::ineffective::safeguards_mismatch;
use super::rpc_service::{NodeService, voters_mismatch};
use crate::causes::with_causes;
use crate::rpc::{CallError, RpcClient, registered_address};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The maximum backoff for unreachable nodes, once this node is a member of the quorum.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The interval between log lines that list the nodes being waited for.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(30);
const FIRST_PROGRESS_LOG: Duration = Duration::from_secs(1);

/// The way in which a node without metadata enters a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// The node creates a new cluster.
    Bootstrap,
    /// The node joins the existing cluster with this ID.
    Join([u8; 16]),
}

/// Logs each distinct reason only once.
#[derive(Debug, Default)]
struct LoggedReasons(BTreeSet<String>);

impl LoggedReasons {
    fn log(&mut self, reasons: BTreeSet<String>) {
        for reason in reasons {
            if self.0.insert(reason.clone()) {
                tracing::error!(
                    reason,
                    "this node's configuration does not match the cluster"
                );
            }
        }
    }
}

/// The combined responses of the other voters to an introduction.
#[derive(Debug, Default)]
struct VoterResponses {
    cluster: Option<[u8; 16]>,
    is_known: bool,
    /// The nodes that did not respond.
    unresponsive: Vec<NodeId>,
    rejections: BTreeSet<String>,
    /// Differences between their configurations and this node's.
    differences: BTreeSet<String>,
}

/// Polls the other voters until this node can either bootstrap a cluster or join one.
pub(crate) async fn discover_cluster(
    calls: &RpcClient,
    service: &NodeService,
    member: VoterId,
) -> StartMode {
    let own = member.node();
    let voters = calls.dialer().settings().voter_ids();
    let mut logged = LoggedReasons::default();
    let mut log_at = runtime::now().after(FIRST_PROGRESS_LOG);
    loop {
        let responses = query_voters(calls, member, &[]).await;
        if let Some(cluster) = responses.cluster {
            return StartMode::Join(cluster);
        }
        let is_unanimous = responses.unresponsive.is_empty() && responses.rejections.is_empty();
        if is_unanimous && voters.first() == Some(&own) {
            service.mark_bootstrapping();
            return StartMode::Bootstrap;
        }
        logged.log(responses.rejections);
        if runtime::now() >= log_at {
            log_at = runtime::now().after(PROGRESS_LOG_INTERVAL);
            // If all voters respond, the node is waiting for the first one to bootstrap the
            // cluster.
            let bootstrapper = voters.first().filter(|_| responses.unresponsive.is_empty());
            let awaited = responses.unresponsive.iter().chain(bootstrapper);
            let nodes: Vec<String> = awaited.map(NodeId::to_string).collect();
            let nodes = nodes.join(", ");
            tracing::info!(nodes, "waiting for other nodes of the cluster");
        }
        runtime::sleep(RETRY_BACKOFF).await;
    }
}

/// Introduces this member to the quorum and logs configuration mismatches. Starts over whenever
/// contact with the leader is lost.
pub(crate) async fn introduce(calls: &RpcClient, member: VoterId, controller: &ControllerDriver) {
    let mut logged = LoggedReasons::default();
    let mut backoff = RETRY_BACKOFF;
    let advertised = &calls.dialer().settings().advertised;
    let registered = registered_address(&controller.image(), member.node());
    let has_moved = registered
        .is_some_and(|(host, port)| host != advertised.host() || port != advertised.port());
    loop {
        let status = controller.status();
        // If a voter becomes the leader before its new address is in the metadata, observers can
        // learn the address only from that voter.
        let is_voter = status.voters.iter().any(|it| it.id == member);
        let observers = status.observers.iter().filter(|_| has_moved && is_voter);
        let nodes = status.voters.iter().chain(observers).map(|it| it.id.node());
        let responses = query_voters(calls, member, &nodes.collect::<Vec<_>>()).await;
        let is_done = responses.is_known && responses.unresponsive.is_empty();
        logged.log(responses.rejections);
        logged.log(responses.differences);
        if is_done {
            controller.contact_lost().await;
            backoff = RETRY_BACKOFF;
            continue;
        }
        runtime::race(runtime::sleep(backoff), controller.contact_lost()).await;
        if responses.is_known {
            backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
        }
    }
}

/// Introduces this node to the configured voters and to the `current` members, which an operator
/// may have changed.
async fn query_voters(calls: &RpcClient, member: VoterId, current: &[NodeId]) -> VoterResponses {
    let settings = calls.dialer().settings();
    let introduction = settings.introduction(member);
    let own = settings.voter_ids();
    let voters: BTreeSet<NodeId> = own.iter().chain(current).copied().collect();
    let others = voters.into_iter().filter(|&node| node != member.node());
    let requests =
        others.map(async |node| (node, calls.call(node, &introduction, RPC_TIMEOUT).await));
    let mut responses = VoterResponses::default();
    for (node, response) in runtime::join_all(requests.collect()).await {
        match response {
            // A response with an all-zero cluster ID does not identify a cluster.
            Ok(welcome) if !welcome.is_blank && welcome.cluster_id == [0; 16] => {
                responses.unresponsive.push(node);
            }
            Ok(Welcome {
                is_blank,
                is_known,
                cluster_id,
                voters,
                safeguards,
            }) => {
                responses
                    .differences
                    .extend(safeguards_mismatch(settings, safeguards, node));
                let difference = voters_mismatch(&own, member.node(), &voters, node);
                responses.differences.extend(difference);
                responses.is_known |= is_known;
                if !is_blank {
                    responses.cluster = Some(cluster_id);
                }
            }
            Err(CallError::Refused { reason }) => {
                responses.rejections.insert(reason);
            }
            // The node is reachable but has a different secret or cluster ID, so retries will not
            // help.
            Err(CallError::Unreachable(error)) if !matches!(error, peer::Error::Io(_)) => {
                responses
                    .rejections
                    .insert(format!("node {node}: {}", with_causes(&error)));
            }
            Err(_) => responses.unresponsive.push(node),
        }
    }
    responses
}
