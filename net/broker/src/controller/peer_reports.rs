//! The active controller's view of what the brokers report about each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller::image::Broker;
use controller::{BrokenLinks, Image, Request};
use types::limits::BROKERS_MAX;
use types::{Monotonic, NodeId};
use wire::cluster::calls::{Heartbeat, NodeFault, SlowPeer};

use crate::mutants::{Mutant, is_on};
use crate::shard::Cause;

/// The time after which a report of slow followers is forgotten.
const REPORT_EXPIRY: Duration = Duration::from_secs(2);

/// The interval between a controller's attempts to give way, each of which delays its decisions.
const GIVE_WAY_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct PeerReports {
    links: BrokenLinks,
    slow: BTreeMap<NodeId, (Vec<SlowPeer>, Monotonic)>,
    faults: Vec<NodeFault>,
    gave_way_at: Option<Monotonic>,
}

impl PeerReports {
    pub(super) fn record(&mut self, node: NodeId, heartbeat: &Heartbeat, now: Monotonic) {
        let unreachable = heartbeat.unreachable.iter().take(BROKERS_MAX);
        let mut unreachable: BTreeSet<NodeId> = unreachable.copied().map(NodeId).collect();
        if is_on(Mutant::SingleLinkIgnored) && unreachable.len() == 1 {
            unreachable.clear();
        }
        self.links.report(node, unreachable, now);
        let slow = heartbeat.slow_peers.iter().take(BROKERS_MAX);
        self.slow.insert(node, (slow.cloned().collect(), now));
    }

    /// Updates the faults.
    pub(super) fn update(&mut self, image: &Image, now: Monotonic) {
        (self.slow).retain(|_, (_, at)| now.since(*at) < REPORT_EXPIRY);
        let slow = self.slow_followers(image);
        let reporters = |node: &NodeId| {
            let is_about = |it: &SlowPeer| it.node_id == node.0 && it.is_distant;
            self.slow
                .values()
                .filter(|it| it.0.iter().any(is_about))
                .count()
        };
        // A node that only one leader finds distant may be well placed for the others.
        let nodes = slow.iter().map(|it| NodeId(it.node_id));
        let distant: Vec<NodeId> = nodes.filter(|it| reporters(it) > 1).collect();
        self.links.set_distant(&distant, now);
        self.links.update(image, now);
        let broken = self.links.avoided().map(|(node, peers)| {
            let reason = format!(
                "its link to {} is broken, or drops large packets",
                list(&peers)
            );
            with_peers(Cause::BrokenLink.of(node, reason), &peers)
        });
        let mut faults: Vec<NodeFault> = broken.collect();
        for fault in slow {
            if faults.iter().all(|it| it.node_id != fault.node_id) {
                faults.push(fault);
            }
        }
        self.log(&faults);
        self.faults = faults;
    }

    /// Returns the requests that move leaders. No partition moves to a broker in `unfit`.
    pub(super) fn moves(
        &mut self,
        image: &Image,
        unfit: &[NodeId],
        now: Monotonic,
    ) -> Vec<Request> {
        if is_on(Mutant::LeaderWithoutFollowersStays) {
            return Vec::new();
        }
        self.links.poll(image, unfit, now)
    }

    /// Returns the voter that should replace this controller before anything moves. The entry with
    /// the moves may be too large for a broken link, whose other end would then be fenced.
    pub(super) fn next_controller(
        &mut self,
        own: NodeId,
        voters: &[NodeId],
        now: Monotonic,
    ) -> Option<NodeId> {
        let is_due = self
            .gave_way_at
            .is_none_or(|at| now.since(at) >= GIVE_WAY_INTERVAL);
        let next = self
            .links
            .better_than(own, voters, now)
            .filter(|_| is_due)?;
        self.gave_way_at = Some(now);
        Some(next)
    }

    fn slow_followers(&self, image: &Image) -> Vec<NodeFault> {
        let mut followers: BTreeMap<NodeId, (BTreeSet<NodeId>, i32)> = BTreeMap::new();
        for (&leader, (peers, _)) in &self.slow {
            for peer in peers {
                let (leaders, latency_ms) = followers.entry(NodeId(peer.node_id)).or_default();
                leaders.insert(leader);
                *latency_ms = peer.latency_ms.max(*latency_ms);
            }
        }
        followers.retain(|&node, _| image.broker(node).is_some_and(Broker::is_active));
        let fault = |(node, (leaders, latency_ms)): (NodeId, (BTreeSet<NodeId>, i32))| {
            let reason = format!(
                "it takes about {latency_ms} ms to respond to {}, so its replicas stay out of sync",
                list(&leaders)
            );
            with_peers(Cause::SlowFollower.of(node, reason), &leaders)
        };
        followers.into_iter().map(fault).collect()
    }

    fn log(&self, faults: &[NodeFault]) {
        let has = |all: &[NodeFault], one: &NodeFault| {
            (all.iter()).any(|it| (it.node_id, &it.cause) == (one.node_id, &one.cause))
        };
        for new in faults.iter().filter(|it| !has(&self.faults, it)) {
            let (node, cause, reason) = (new.node_id, &new.cause, &new.reason);
            tracing::warn!(node, cause, reason, "a fault between brokers has begun");
        }
        for old in self.faults.iter().filter(|it| !has(faults, it)) {
            let (node, cause) = (old.node_id, &old.cause);
            tracing::info!(node, cause, "a fault between brokers has ended");
        }
    }

    /// Returns at most one fault for each node.
    pub(super) fn faults(&self) -> &[NodeFault] {
        &self.faults
    }

    /// Returns the brokers that must not get their preferred partitions back.
    pub(super) fn affected(&self) -> BTreeSet<NodeId> {
        self.links.affected()
    }
}

fn with_peers(fault: NodeFault, peers: &BTreeSet<NodeId>) -> NodeFault {
    let peers = peers.iter().map(|it| it.0).collect();
    NodeFault { peers, ..fault }
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", ids.join(", "))
}
