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
use super::rpc_service::{NodeService, voters_differ};
use crate::causes::with_causes;
use crate::rpc::{CallError, Calls, registered_address};

const PATIENCE: Duration = Duration::from_secs(2);

const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The maximum backoff for unreachable nodes, once this node is a member of the quorum.
const ASK_AGAIN_AFTER_MAX: Duration = Duration::from_secs(5);

/// The interval between log lines that list the nodes being waited for.
const REMIND_AFTER: Duration = Duration::from_secs(30);
const FIRST_REMINDER: Duration = Duration::from_secs(1);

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
                tracing::error!(reason, "this node does not fit into the cluster");
            }
        }
    }
}

/// The combined responses of the other voters to an introduction.
#[derive(Debug, Default)]
struct Heard {
    cluster: Option<[u8; 16]>,
    is_known: bool,
    /// The nodes that did not respond.
    silent: Vec<NodeId>,
    refused: BTreeSet<String>,
    /// Differences between their configurations and this node's.
    differences: BTreeSet<String>,
}

/// Polls the other voters until this node can either bootstrap a cluster or join one.
pub(crate) async fn begin(calls: &Calls, service: &NodeService, member: VoterId) -> StartMode {
    let own = member.node();
    let voters = calls.dialer().settings().voter_ids();
    let mut logged = LoggedReasons::default();
    let mut remind_at = runtime::now().after(FIRST_REMINDER);
    loop {
        let heard = ask_voters(calls, member, &[]).await;
        if let Some(cluster) = heard.cluster {
            return StartMode::Join(cluster);
        }
        let is_unanimous = heard.silent.is_empty() && heard.refused.is_empty();
        if is_unanimous && voters.first() == Some(&own) {
            service.found();
            return StartMode::Bootstrap;
        }
        logged.log(heard.refused);
        if runtime::now() >= remind_at {
            remind_at = runtime::now().after(REMIND_AFTER);
            // If all voters respond, the node is waiting for the first one to bootstrap the
            // cluster.
            let founder = voters.first().filter(|_| heard.silent.is_empty());
            let awaited = heard.silent.iter().chain(founder);
            let nodes: Vec<String> = awaited.map(NodeId::to_string).collect();
            let nodes = nodes.join(", ");
            tracing::info!(nodes, "waiting for other nodes of the cluster");
        }
        runtime::sleep(ASK_AGAIN_AFTER).await;
    }
}

/// Introduces this member to the quorum and logs configuration mismatches. Starts over whenever
/// contact with the leader is lost.
pub(crate) async fn introduce(calls: &Calls, member: VoterId, controller: &ControllerDriver) {
    let mut logged = LoggedReasons::default();
    let mut pause = ASK_AGAIN_AFTER;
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
        let heard = ask_voters(calls, member, &nodes.collect::<Vec<_>>()).await;
        let is_done = heard.is_known && heard.silent.is_empty();
        logged.log(heard.refused);
        logged.log(heard.differences);
        if is_done {
            controller.forgotten().await;
            pause = ASK_AGAIN_AFTER;
            continue;
        }
        runtime::race(runtime::sleep(pause), controller.forgotten()).await;
        if heard.is_known {
            pause = (pause * 2).min(ASK_AGAIN_AFTER_MAX);
        }
    }
}

/// Introduces this node to the configured voters and to the `current` members, which an operator
/// may have changed.
async fn ask_voters(calls: &Calls, member: VoterId, present: &[NodeId]) -> Heard {
    let settings = calls.dialer().settings();
    let introduction = settings.introduction(member);
    let own = settings.voter_ids();
    let voters: BTreeSet<NodeId> = own.iter().chain(present).copied().collect();
    let others = voters.into_iter().filter(|&node| node != member.node());
    let asked = others.map(async |node| (node, calls.ask(node, &introduction, PATIENCE).await));
    let mut heard = Heard::default();
    for (node, answer) in runtime::join_all(asked.collect()).await {
        match answer {
            // A response with an all-zero cluster ID does not identify a cluster.
            Ok(welcome) if !welcome.is_blank && welcome.cluster_id == [0; 16] => {
                heard.silent.push(node);
            }
            Ok(Welcome {
                is_blank,
                is_known,
                cluster_id,
                voters,
            }) => {
                let difference = voters_differ(&own, member.node(), &voters, node);
                heard.differences.extend(difference);
                heard.is_known |= is_known;
                if !is_blank {
                    heard.cluster = Some(cluster_id);
                }
            }
            Err(CallError::Refused { reason }) => {
                heard.refused.insert(reason);
            }
            // The node is reachable but has a different secret or cluster ID, so retries will not
            // help.
            Err(CallError::Unreachable(error)) if !matches!(error, peer::Error::Io(_)) => {
                heard
                    .refused
                    .insert(format!("node {node}: {}", with_causes(&error)));
            }
            Err(_) => heard.silent.push(node),
        }
    }
    heard
}
