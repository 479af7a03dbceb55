//! Which brokers are heard of: in-memory state beside the image, kept by the controller's leader.
//!
//! ```text
//! heartbeat ─► Brokers::hear ─► a request, if the broker is to change ─► decide, commit, apply
//!                                                                          │
//!                 answer ◄──────────────── Brokers::answer ◄───────────────┘
//!
//! timer ─► Brokers::silent ─► requests that fence ─► decide, commit, apply
//! ```
//!
//! The lease of a broker counts from when its last heartbeat arrived. The broker counts from when it
//! sent it, so it stops believing in its lease before others take over.
//!
//! Each broker states the length of its own lease, so `broker.session.timeout.ms` may differ between nodes.
//! The controller's value applies until the first heartbeat, and to releases that state none.
//!
//! A controller that stood still takes the heartbeats that wait for it before it asks who is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Monotonic, NodeId};

use crate::error::DecideError;
use crate::image::{Broker, BrokerEpoch, Image, LEVEL_CLUSTER};
use crate::mutants::{self, Mutant};
use crate::request::{BrokerStep, Request};

/// The most that a lease is extended beyond the end of a stall.
const STALL_ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// A broker says that it runs, and what it wants (Kafka's `BrokerHeartbeat`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub node: NodeId,
    /// Its registration.
    pub epoch: BrokerEpoch,
    /// The revision of its image: how many records it has applied.
    pub revision: u64,
    /// Whether it wants to stay fenced, because it is not ready.
    pub wants_fence: bool,
    /// Whether it wants to stop.
    pub wants_shutdown: bool,
    /// The length of its lease; `None`: the controller's default.
    pub session_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// Whether its image is recent enough for it to be unfenced.
    pub is_caught_up: bool,
    pub is_fenced: bool,
    /// Whether it may stop now.
    pub should_shut_down: bool,
}

/// Whether the process of a registration still runs, as far as this controller knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    /// It registered with an earlier controller, and has sent no heartbeat to this one.
    Unknown,
    Running,
    /// It has ended, and the next one waits to register.
    Restarting,
}

/// What is known of a broker's registration.
#[derive(Clone, Copy, Debug)]
struct Heard {
    epoch: BrokerEpoch,
    process: Process,
    /// When its lease began: at the last heartbeat, or later after a stall of the controller.
    at: Monotonic,
    lease: Duration,
    /// The revision of its image then.
    revision: u64,
    /// It takes part once its image has this revision, which contains its registration.
    registered: u64,
    /// It may stop once all others have this revision, by which they lead its partitions.
    replaced: Option<u64>,
}

/// The brokers' leases and what their heartbeats said.
#[derive(Clone, Debug)]
pub struct Brokers {
    lease: Duration,
    heard: BTreeMap<NodeId, Heard>,
}

impl Brokers {
    /// Starts all leases anew, for a controller that has become the leader.
    pub fn new(lease: Duration, image: &Image, now: Monotonic) -> Self {
        let heard = BTreeMap::new();
        let mut brokers = Self { lease, heard };
        let now = if mutants::is_on(Mutant::LeasesNotRenewed) {
            Monotonic::ZERO
        } else {
            now
        };
        brokers.know(image, now);
        for heard in brokers.heard.values_mut() {
            heard.process = Process::Unknown;
        }
        brokers
    }

    /// Starts the leases of new registrations, and forgets brokers that are gone.
    fn know(&mut self, image: &Image, now: Monotonic) {
        self.heard.retain(|&node, _| image.broker(node).is_some());
        for (node, broker) in image.brokers() {
            let epoch = broker.epoch;
            let heard = Heard {
                epoch,
                process: Process::Running,
                at: now,
                lease: self.lease,
                revision: 0,
                registered: image.revision(),
                replaced: None,
            };
            let known = self.heard.entry(node).or_insert(heard);
            if known.epoch != epoch {
                *known = heard;
            }
        }
    }

    /// Takes a heartbeat. Returns the request that it leads to; after that is applied, or if there is
    /// none, [`Self::answer`] answers.
    ///
    /// *Errors*: the broker has to register anew.
    pub fn hear(
        &mut self,
        image: &Image,
        now: Monotonic,
        heartbeat: &Heartbeat,
    ) -> Result<Option<Request>, DecideError> {
        let node = heartbeat.node;
        let broker = image.broker(node);
        let broker = broker.ok_or(DecideError::BrokerNotRegistered { node })?;
        let epoch = broker.epoch;
        if epoch != heartbeat.epoch {
            let present = Some(epoch);
            return Err(DecideError::StaleBrokerEpoch { node, present });
        }
        self.know(image, now);
        let heard = self.heard.get_mut(&node).expect("it is known now");
        heard.process = Process::Running;
        heard.at = heard.at.max(now);
        heard.lease = heartbeat.session_timeout.unwrap_or(self.lease);
        heard.revision = heard.revision.max(heartbeat.revision);
        if broker.is_shutting_down {
            heard.replaced.get_or_insert_with(|| image.revision());
        }
        let step = self.next_step(image, broker, heartbeat);
        Ok(step.map(|step| Request::ChangeBroker { node, epoch, step }))
    }

    /// Notes that an active broker wants to register after an unclean shutdown. Returns the other brokers that do;
    /// `None` if it has to wait until each active broker has been heard of or fenced.
    ///
    /// After a crash of all nodes, the image still has every replica in the ISR. Removed one by one, the first ones
    /// would count as having missed records, and an election could not compare their logs.
    pub fn hear_restart(
        &mut self,
        image: &Image,
        now: Monotonic,
        node: NodeId,
    ) -> Option<BTreeSet<NodeId>> {
        self.know(image, now);
        let others = |process| {
            let active = image.brokers().filter(|(_, broker)| broker.is_active());
            let others = active
                .map(|(other, _)| other)
                .filter(|&other| other != node);
            let found = others.filter(|other| self.heard[other].process == process);
            found.collect::<BTreeSet<NodeId>>()
        };
        if others(Process::Unknown).is_empty() {
            return Some(others(Process::Restarting));
        }
        let own = self.heard.get_mut(&node);
        if let Some(own) = own.filter(|it| it.process != Process::Running) {
            // Its lease must outlast those of the brokers that it waits for.
            (own.process, own.at) = (Process::Restarting, now);
        }
        None
    }

    fn next_step(
        &self,
        image: &Image,
        broker: &Broker,
        heartbeat: &Heartbeat,
    ) -> Option<BrokerStep> {
        if image.level() < LEVEL_CLUSTER {
            return None;
        }
        let is_ready = !heartbeat.wants_fence && !heartbeat.wants_shutdown;
        if broker.is_fenced {
            let takes_part = is_ready && !broker.is_shutting_down && self.is_caught_up(heartbeat);
            takes_part.then_some(BrokerStep::Unfence)
        } else if broker.is_shutting_down {
            self.is_replaced(image, heartbeat.node)
                .then_some(BrokerStep::Fence)
        } else if heartbeat.wants_shutdown {
            Some(BrokerStep::ShutDown)
        } else {
            heartbeat.wants_fence.then_some(BrokerStep::Fence)
        }
    }

    fn is_caught_up(&self, heartbeat: &Heartbeat) -> bool {
        let heard = self.heard.get(&heartbeat.node);
        heard.is_some_and(|heard| heartbeat.revision >= heard.registered)
    }

    /// Whether all other brokers know who leads instead of one that stops.
    fn is_replaced(&self, image: &Image, node: NodeId) -> bool {
        let Some(replaced) = self.heard.get(&node).and_then(|heard| heard.replaced) else {
            return false;
        };
        let mut others = image.brokers().filter(|(_, broker)| broker.is_active());
        others.all(|(other, _)| self.heard[&other].revision >= replaced)
            || mutants::is_on(Mutant::StopsBeforeOthersKnow)
    }

    /// Answers a heartbeat, after what it led to is applied.
    pub fn answer(&self, image: &Image, heartbeat: &Heartbeat) -> HeartbeatReply {
        let broker = image.broker(heartbeat.node);
        let is_fenced = broker.is_none_or(|broker| broker.is_fenced);
        HeartbeatReply {
            is_caught_up: self.is_caught_up(heartbeat),
            is_fenced,
            should_shut_down: is_fenced && heartbeat.wants_shutdown,
        }
    }

    /// Extends all leases after the controller's own node has stalled for a time that ends `now`.
    ///
    /// The usual cause is a change of many partitions, which every broker has to apply too, a little later and
    /// perhaps more slowly. Fencing one of them would cause the next such change. So the stall does not count, and
    /// brokers get as much time again.
    pub fn allow_for_stall(&mut self, stall: Duration, now: Monotonic) {
        let latest = now.after(stall.min(STALL_ALLOWANCE_MAX));
        for heard in self.heard.values_mut() {
            heard.at = heard.at.after(stall).after(stall).min(latest).max(heard.at);
        }
    }

    /// Returns requests that fence the brokers whose leases have ended. Each is decided, committed and
    /// applied before the next, so that partitions do not go to a broker that is about to be fenced.
    pub fn silent(&mut self, image: &Image, now: Monotonic) -> Vec<Request> {
        self.know(image, now);
        let is_over = |heard: &Heard| heard.at.after(heard.lease) <= now;
        let silent = leased(image).filter(|(node, _)| is_over(&self.heard[node]));
        let fence = silent.map(|(node, broker)| Request::ChangeBroker {
            node,
            epoch: broker.epoch,
            step: BrokerStep::Fence,
        });
        fence.collect()
    }

    /// Returns when the next lease ends; `None` if no broker has one.
    pub fn deadline(&self, image: &Image) -> Option<Monotonic> {
        let heard = leased(image).filter_map(|(node, _)| self.heard.get(&node));
        heard.map(|heard| heard.at.after(heard.lease)).min()
    }
}

/// Returns the brokers that are fenced when they are silent. At level 1 there is one, which is the
/// controller itself.
fn leased(image: &Image) -> impl Iterator<Item = (NodeId, &Broker)> {
    let has_leases = image.level() >= LEVEL_CLUSTER;
    let brokers = image.brokers();
    brokers.filter(move |(_, broker)| has_leases && !broker.is_fenced)
}
