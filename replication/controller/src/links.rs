//! Moves leaders away from brokers that cannot reach each other (decision 0077).
//!
//! Like the leases, this state is only in the memory of the active controller. Each heartbeat lists
//! the brokers that do not respond to its sender. The controller *avoids* the brokers that these
//! reports have in common, and resigns their partitions for them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Monotonic, NodeId, PartitionIndex, TopicPartition};

use crate::image::{Broker, Image, Partition, ReplicaState};
use crate::request::{Request, Resignation};

/// A broker that has been silent for this long may be paused, which says nothing about its links.
const REPORT_EXPIRY: Duration = Duration::from_secs(2);

/// A report must have lasted for this long, so that the other brokers can find the same fault.
const SETTLE_TIME: Duration = Duration::from_millis(2_500);

/// The same for a slow link, which the leaders have already watched for 1.5 seconds.
const DISTANT_TIME: Duration = Duration::from_secs(1);

/// The same for the controller's own report. The other end is fenced 2 seconds after it has missed a
/// large entry.
const GIVE_WAY_TIME: Duration = Duration::from_millis(500);

/// The bounds on the pause between two moves of a partition, which doubles. Its new leader may have
/// reasons of its own to hand it back.
const MOVE_PAUSE_MIN: Duration = Duration::from_secs(2);
const MOVE_PAUSE_MAX: Duration = Duration::from_mins(5);

/// A broker, and one that does not respond to it.
type Link = (NodeId, NodeId);

#[derive(Debug, Default)]
pub struct BrokenLinks {
    /// Each broker's latest report, with its time.
    reports: BTreeMap<NodeId, (BTreeSet<NodeId>, Monotonic)>,
    /// The reported links between running brokers, with the time since which they are known.
    links: BTreeMap<Link, Monotonic>,
    settled: BTreeSet<Link>,
    avoided: BTreeSet<NodeId>,
    /// The brokers whose links several leaders find slow, with the time since which they do.
    distant: BTreeMap<NodeId, Monotonic>,
    /// The time of each partition's last move, and the pause that must follow it.
    moves: BTreeMap<TopicPartition, (Monotonic, Duration)>,
}

impl BrokenLinks {
    /// Records the brokers that `node` cannot reach, which may be none.
    pub fn report(&mut self, node: NodeId, unreachable: BTreeSet<NodeId>, now: Monotonic) {
        self.reports.insert(node, (unreachable, now));
    }

    /// Records the brokers that several leaders keep out of their ISRs for a slow link.
    pub fn set_distant(&mut self, nodes: &[NodeId], now: Monotonic) {
        let since = |&node: &NodeId| (node, *self.distant.get(&node).unwrap_or(&now));
        self.distant = nodes.iter().map(since).collect();
    }

    /// Returns a broker among `candidates` that has no broken link, if `node` reports one.
    pub fn better_than(
        &self,
        node: NodeId,
        candidates: &[NodeId],
        now: Monotonic,
    ) -> Option<NodeId> {
        let is_intact = |it: &NodeId| {
            self.reports.contains_key(it) && peers_of(*it, self.links.keys()).is_empty()
        };
        let mut own = self.links.iter().filter(|(link, _)| link.0 == node);
        let has_reported = own.any(|(_, since)| now.since(*since) >= GIVE_WAY_TIME);
        candidates
            .iter()
            .copied()
            .find(is_intact)
            .filter(|_| has_reported)
    }

    /// Returns each broker that should not lead, with the other ends of its broken links.
    pub fn avoided(&self) -> impl Iterator<Item = (NodeId, BTreeSet<NodeId>)> {
        (self.avoided.iter()).map(|&node| (node, peers_of(node, self.settled.iter())))
    }

    /// Returns the brokers that may lose partitions again if they get their preferred ones back.
    pub fn affected(&self) -> BTreeSet<NodeId> {
        let reporters = self.settled.iter().map(|it| it.0);
        let others = self.avoided.iter().chain(self.distant.keys());
        reporters.chain(others.copied()).collect()
    }

    /// Decides which brokers to avoid.
    pub fn update(&mut self, image: &Image, now: Monotonic) {
        self.update_links(image, now);
        self.avoided = self.choose_avoided(image);
    }

    /// Returns the requests that move leaders now. No partition moves to a broker in `unfit`.
    pub fn poll(&mut self, image: &Image, unfit: &[NodeId], now: Monotonic) -> Vec<Request> {
        (self.moves).retain(|_, (at, _)| now.since(*at) < 2 * MOVE_PAUSE_MAX);
        if self.settled.is_empty() && self.distant.is_empty() {
            return Vec::new();
        }
        let mut resigned: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for topic in image.topics() {
            let min_isr = image.min_insync_replicas(topic);
            let is_coordinator = topic.name.as_str().starts_with("__");
            for (entry, index) in topic.partitions.iter().zip(0..) {
                let Some((leader, partition)) = entry.leader.zip(PartitionIndex::new(index)) else {
                    continue;
                };
                let needs = (entry.min_isr(min_isr), is_coordinator);
                let id = TopicPartition {
                    topic: topic.id,
                    partition,
                };
                let successor = (self.successor(image, (entry, leader), needs, unfit))
                    .or_else(|| self.nearer_leader((entry, leader), needs.0, unfit, now));
                if let Some(preferred) = successor
                    && self.begin_move(id, now)
                {
                    let resignation = Resignation::Handover { preferred };
                    resigned.entry(leader).or_default().push((id, resignation));
                }
            }
        }
        let request = |(node, partitions)| {
            Some(Request::Resign {
                node,
                epoch: image.broker(node)?.epoch,
                partitions,
            })
        };
        resigned.into_iter().filter_map(request).collect()
    }

    fn update_links(&mut self, image: &Image, now: Monotonic) {
        self.reports.retain(|&node, (_, at)| {
            now.since(*at) < REPORT_EXPIRY && image.broker(node).is_some_and(Broker::is_active)
        });
        let known = std::mem::take(&mut self.links);
        for (&node, (unreachable, _)) in &self.reports {
            let running = unreachable
                .iter()
                .filter(|it| self.reports.contains_key(it));
            for link in running.filter(|&&it| it != node).map(|&it| (node, it)) {
                self.links.insert(link, *known.get(&link).unwrap_or(&now));
            }
        }
        let settled = self.links.iter();
        let settled = settled.filter(|(_, since)| now.since(**since) >= SETTLE_TIME);
        self.settled = settled.map(|(&link, _)| link).collect();
    }

    /// Chooses brokers until each settled link has one, but never more than half of them.
    fn choose_avoided(&self, image: &Image) -> BTreeSet<NodeId> {
        let mut chosen = BTreeSet::new();
        while chosen.len() < self.reports.len() / 2 {
            let is_open = |it: &&Link| !chosen.contains(&it.0) && !chosen.contains(&it.1);
            let ends = self.settled.iter().filter(is_open);
            let ends: BTreeSet<NodeId> = ends.flat_map(|it| [it.0, it.1]).collect();
            let rank = |&node: &NodeId| {
                let broken = peers_of(node, self.links.keys().filter(is_open)).len();
                (
                    broken,
                    self.avoided.contains(&node),
                    Reverse(cost(image, node)),
                )
            };
            let suspects = ends.into_iter().filter(|&it| self.is_suspect(it));
            let Some(next) = suspects.max_by_key(rank) else {
                break;
            };
            chosen.insert(next);
        }
        chosen
    }

    /// One broker's word is not enough against another.
    fn is_suspect(&self, node: NodeId) -> bool {
        let accusers = self.links.keys().filter(|it| it.1 == node);
        self.links.keys().any(|it| it.0 == node) || accusers.count() >= 2
    }

    /// Returns the in-sync replica that should take over a partition, if there is a better one.
    fn successor(
        &self,
        image: &Image,
        (entry, leader): (&Partition, NodeId),
        (min_isr, is_coordinator): (usize, bool),
        unfit: &[NodeId],
    ) -> Option<NodeId> {
        let is_avoided = self.avoided.contains(&leader);
        if !is_avoided && self.settled.iter().all(|it| it.0 != leader) {
            return None;
        }
        let reached = entry
            .isr()
            .filter(|&it| !self.settled.contains(&(leader, it)));
        let is_stuck = reached.count() < min_isr;
        // A replica outside the ISR may need hours to join, so a partition that works does not rely on it.
        let running = || {
            let usable = (entry.replicas.iter())
                .filter(|it| !it.is_offline && (is_stuck || it.state == ReplicaState::InSync));
            let nodes = usable.map(|it| it.node);
            nodes.filter(|&it| image.broker(it).is_some_and(Broker::is_active))
        };
        let is_better = |&(node, reached): &(NodeId, usize)| {
            // A coordinator must reach the leaders of all partitions, and not only its followers.
            let helps_clients = is_coordinator && peers_of(node, self.links.keys()).is_empty();
            reached >= min_isr && (is_avoided || is_stuck || helps_clients)
        };
        let reach = |node: NodeId| {
            let broken = peers_of(node, self.links.keys());
            (node, running().filter(|it| !broken.contains(it)).count())
        };
        let others = entry
            .isr()
            .filter(|&it| it != leader && self.is_fit(it, unfit));
        let best = others.map(reach).filter(is_better);
        best.min_by_key(|it| Reverse(it.1)).map(|it| it.0)
    }

    /// Returns the successor of a distant leader, if the other in-sync replicas can do without it.
    fn nearer_leader(
        &self,
        (entry, leader): (&Partition, NodeId),
        min_isr: usize,
        unfit: &[NodeId],
        now: Monotonic,
    ) -> Option<NodeId> {
        let is_settled = now.since(*self.distant.get(&leader)?) >= DISTANT_TIME;
        let is_near =
            |it: &NodeId| self.is_fit(*it, unfit) && peers_of(*it, self.links.keys()).is_empty();
        let is_enough = entry.isr().filter(is_near).count() >= min_isr.max(2);
        entry
            .isr()
            .find(is_near)
            .filter(|_| is_settled && is_enough)
    }

    fn is_fit(&self, node: NodeId, unfit: &[NodeId]) -> bool {
        !self.avoided.contains(&node) && !self.distant.contains_key(&node) && !unfit.contains(&node)
    }

    /// Returns whether a partition may move now, and records that it does.
    fn begin_move(&mut self, id: TopicPartition, now: Monotonic) -> bool {
        let pause = match self.moves.get(&id) {
            Some(&(at, pause)) if now.since(at) < pause => return false,
            Some(&(_, pause)) => MOVE_PAUSE_MAX.min(pause * 2),
            None => MOVE_PAUSE_MIN,
        };
        self.moves.insert(id, (now, pause));
        true
    }
}

/// Returns the other ends of a broker's links, whichever end has reported them.
fn peers_of<'a>(node: NodeId, links: impl Iterator<Item = &'a Link>) -> BTreeSet<NodeId> {
    let other = |&(from, to): &Link| match node {
        _ if node == from => Some(to),
        _ if node == to => Some(from),
        _ => None,
    };
    links.filter_map(other).collect()
}

/// Counts the partitions of a leader that no other replica can take over, and all of them.
fn cost(image: &Image, node: NodeId) -> (usize, usize) {
    let partitions = image.topics().flat_map(|it| &it.partitions);
    let led = partitions.filter(|it| it.leader == Some(node));
    led.fold((0, 0), |(sole, all), it| {
        (sole + usize::from(it.isr().count() == 1), all + 1)
    })
}
