//! Broker leases and heartbeats, which the active controller tracks in memory alongside the image.
//!
//! ```text
//! heartbeat ─► on_heartbeat ─► request, if the broker's state changes ─► decide, commit, apply
//!                                                                                 │
//!                 response ◄───────────────────── respond ◄───────────────────────┘
//!
//! timer ─► fence_expired ─► fencing requests ─► decide, commit, apply
//! ```
//!
//! The controller measures a lease from the arrival of the last heartbeat. The broker measures it
//! from the time of sending, so its own view of the lease expires before other brokers take over.
//!
//! Each heartbeat carries the length of the broker's lease, so `broker.session.timeout.ms` may
//! differ between nodes. The controller's value applies until the first heartbeat, and to older
//! releases that do not send one.
//!
//! After a stall, the controller must process queued heartbeats before it checks for expired
//! leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Monotonic, NodeId};

use crate::error::DecideError;
use crate::image::{Broker, BrokerEpoch, Image, LEVEL_CLUSTER};
use crate::mutants::{self, Mutant};
use crate::request::{BrokerStep, Request};

/// The maximum extension of a lease beyond the end of a stall.
const STALL_ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// A broker's heartbeat, equivalent to Kafka's `BrokerHeartbeat` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
    /// The revision of the broker's image, which is the number of records that it has applied.
    pub revision: u64,
    /// Whether the broker requests to be fenced because it is not ready.
    pub wants_fence: bool,
    /// Whether the broker requests a controlled shutdown.
    pub wants_shutdown: bool,
    /// The length of the broker's lease, or `None` for the controller's default.
    pub session_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// Whether the broker's image is recent enough for it to be unfenced.
    pub is_caught_up: bool,
    pub is_fenced: bool,
    /// Whether the controlled shutdown is complete, so that the broker may exit.
    pub should_shut_down: bool,
}

/// The state of a registered broker's process, as far as this controller knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    /// The broker registered with an earlier controller and has not sent a heartbeat to this one.
    Unknown,
    Running,
    /// The process has exited, and its successor is waiting to register.
    Restarting,
}

/// The heartbeat state of one broker registration.
#[derive(Clone, Copy, Debug)]
struct Heard {
    epoch: BrokerEpoch,
    process: Process,
    /// The start of the lease. This is the time of the last heartbeat, or later if the controller
    /// stalled.
    at: Monotonic,
    lease: Duration,
    /// The highest image revision that the broker has reported.
    revision: u64,
    /// A revision that contains the registration. The broker must reach it before it is unfenced.
    registered: u64,
    /// A revision in which other brokers lead this broker's partitions. A controlled shutdown
    /// completes once all active brokers have reached it.
    replaced: Option<u64>,
}

/// The leases of all registered brokers.
#[derive(Clone, Debug)]
pub struct Brokers {
    lease: Duration,
    heard: BTreeMap<NodeId, Heard>,
}

impl Brokers {
    /// Starts a fresh lease for every broker. Called when a controller becomes active.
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

    /// Starts leases for new registrations and drops those of unregistered brokers.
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

    /// Renews a broker's lease and returns the request that changes its state, if any. The caller
    /// applies that request and then calls [`Self::respond`].
    ///
    /// Fails if the broker has to register again.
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

    /// Records that an active broker wants to register after an unclean shutdown, and returns the
    /// other brokers in the same state. Returns `None` if the broker must wait until every active
    /// broker has contacted this controller or been fenced.
    ///
    /// After all nodes crash, the image still has every replica in the ISR. If they were removed
    /// one at a time, the first ones would be assumed to have missed records, and an election could
    /// not compare their logs.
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
            // This broker's lease must outlast the leases of the brokers that it is waiting for.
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

    /// Returns whether all active brokers have seen the new leaders of a stopping broker's
    /// partitions.
    fn is_replaced(&self, image: &Image, node: NodeId) -> bool {
        let Some(replaced) = self.heard.get(&node).and_then(|heard| heard.replaced) else {
            return false;
        };
        let mut others = image.brokers().filter(|(_, broker)| broker.is_active());
        others.all(|(other, _)| self.heard[&other].revision >= replaced)
            || mutants::is_on(Mutant::StopsBeforeOthersKnow)
    }

    /// Builds the response to a heartbeat. Call this after applying the request from
    /// [`Self::on_heartbeat`].
    pub fn answer(&self, image: &Image, heartbeat: &Heartbeat) -> HeartbeatReply {
        let broker = image.broker(heartbeat.node);
        let is_fenced = broker.is_none_or(|broker| broker.is_fenced);
        HeartbeatReply {
            is_caught_up: self.is_caught_up(heartbeat),
            is_fenced,
            should_shut_down: is_fenced && heartbeat.wants_shutdown,
        }
    }

    /// Extends all leases after a stall of the controller's own node that ended at `now`.
    ///
    /// The usual cause is a change to many partitions. Every broker has to apply it too, slightly
    /// later and perhaps more slowly, and fencing one of them would trigger another such change.
    /// Leases are therefore extended by twice the length of the stall.
    pub fn allow_for_stall(&mut self, stall: Duration, now: Monotonic) {
        let latest = now.after(stall.min(STALL_ALLOWANCE_MAX));
        for heard in self.heard.values_mut() {
            heard.at = heard.at.after(stall).after(stall).min(latest).max(heard.at);
        }
    }

    /// Returns a fencing request for each broker whose lease has expired. The caller must decide,
    /// commit and apply each one before the next, so that partitions do not move to a broker that
    /// is about to be fenced.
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

    /// Returns the time at which the next lease expires, or `None` if no broker holds one.
    pub fn deadline(&self, image: &Image) -> Option<Monotonic> {
        let heard = leased(image).filter_map(|(node, _)| self.heard.get(&node));
        heard.map(|heard| heard.at.after(heard.lease)).min()
    }
}

/// Returns the brokers that hold a lease. There are none at metadata level 1, where the only broker
/// is the controller itself.
fn leased(image: &Image) -> impl Iterator<Item = (NodeId, &Broker)> {
    let has_leases = image.level() >= LEVEL_CLUSTER;
    let brokers = image.brokers();
    brokers.filter(move |(_, broker)| has_leases && !broker.is_fenced)
}
