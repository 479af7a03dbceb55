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
//! The controller measures a lease from the arrival of the last heartbeat. A broker that sends
//! heartbeats is fenced too if it asks for that, or if it has stopped applying metadata.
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

use crate::decide::check_epoch;
use crate::error::DecideError;
use crate::image::{Broker, BrokerEpoch, Image, LEVEL_CLUSTER};
use crate::mutants::{self, Mutant};
use crate::request::{BrokerStep, Request};

/// The maximum extension of a lease beyond the end of a stall.
const STALL_EXTENSION_MAX: Duration = Duration::from_secs(5);

/// A broker is fenced if it is behind and applies no metadata for this long, or for five leases if
/// that is longer. A saturated disk delays metadata by seconds, and a broker that knows of a fault
/// asks to be fenced much sooner.
const METADATA_STALL_MAX: Duration = Duration::from_secs(10);

/// The same limit for a broker whose disk hangs. If all disks hang, nothing is committed, so no
/// broker falls behind.
const HUNG_DISK_STALL_MAX: Duration = Duration::from_millis(100);

/// The most that one heartbeat adds to a broker's stall. A longer gap may be a pause of the
/// controller, after which the heartbeat is outdated.
const STALL_STEP_MAX: Duration = Duration::from_millis(250);

/// A broker's heartbeat, equivalent to Kafka's `BrokerHeartbeat` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
    /// The revision of the broker's image, which is the number of records that it has applied.
    pub revision: u64,
    /// Whether the broker requests to be fenced because it is not ready.
    pub wants_fence: bool,
    /// Whether the disk with the broker's metadata log hangs.
    pub cannot_persist: bool,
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
struct Session {
    epoch: BrokerEpoch,
    process: Process,
    /// The start of the lease. This is the time of the last heartbeat, or later if the controller
    /// stalled.
    renewed_at: Monotonic,
    lease: Duration,
    /// The highest image revision that the broker has reported.
    revision: u64,
    /// The time for which the broker has been behind without progress, and the time of the
    /// heartbeat that last showed it.
    stall: Option<(Duration, Monotonic)>,
    /// A revision that contains the registration. The broker must reach it before it is unfenced.
    registration_revision: u64,
    /// A revision in which other brokers lead this broker's partitions. A controlled shutdown
    /// completes once all active brokers have reached it.
    handover_revision: Option<u64>,
}

impl Session {
    fn record_revision(&mut self, revision: u64, image: &Image, now: Monotonic) {
        let stalled = match self.stall {
            Some((stalled, at)) if revision <= self.revision => {
                stalled + now.since(at).min(STALL_STEP_MAX)
            }
            _ => Duration::ZERO,
        };
        self.revision = self.revision.max(revision);
        self.stall = (self.revision < image.revision()).then_some((stalled, now));
    }

    fn has_stalled_for(&self, limit: Duration) -> bool {
        self.stall.is_some_and(|(stalled, _)| stalled >= limit)
    }

    /// Returns whether the broker cannot work although it sends heartbeats.
    fn is_broken(&self, heartbeat: &Heartbeat) -> bool {
        let limit = if heartbeat.cannot_persist {
            HUNG_DISK_STALL_MAX
        } else {
            METADATA_STALL_MAX.max(self.lease.saturating_mul(5))
        };
        heartbeat.wants_fence || self.has_stalled_for(limit)
    }
}

/// The leases of all registered brokers.
#[derive(Clone, Debug)]
pub struct BrokerLeases {
    lease: Duration,
    sessions: BTreeMap<NodeId, Session>,
    /// No broker counts as broken before this time. See [`Self::allow_for_stall`].
    lenient_until: Monotonic,
}

impl BrokerLeases {
    /// Starts a fresh lease for every broker. Called when a controller becomes active.
    pub fn new(lease: Duration, image: &Image, now: Monotonic) -> Self {
        let mut brokers = Self {
            lease,
            sessions: BTreeMap::new(),
            lenient_until: Monotonic::ZERO,
        };
        let now = if mutants::is_on(Mutant::LeasesNotRenewed) {
            Monotonic::ZERO
        } else {
            now
        };
        brokers.track_brokers(image, now);
        for session in brokers.sessions.values_mut() {
            session.process = Process::Unknown;
        }
        brokers
    }

    /// Starts leases for new registrations and drops those of unregistered brokers.
    fn track_brokers(&mut self, image: &Image, now: Monotonic) {
        self.sessions
            .retain(|&node, _| image.broker(node).is_some());
        for (node, broker) in image.brokers() {
            let epoch = broker.epoch;
            let session = Session {
                epoch,
                process: Process::Running,
                renewed_at: now,
                lease: self.lease,
                revision: 0,
                stall: None,
                registration_revision: image.revision(),
                handover_revision: None,
            };
            let known = self.sessions.entry(node).or_insert(session);
            if known.epoch != epoch {
                *known = session;
            }
        }
    }

    /// Renews a broker's lease and returns the request that changes its state, if any. The caller
    /// applies that request and then calls [`Self::respond`].
    ///
    /// Fails if the broker has to register again.
    pub fn on_heartbeat(
        &mut self,
        image: &Image,
        now: Monotonic,
        heartbeat: &Heartbeat,
    ) -> Result<Option<Request>, DecideError> {
        let node = heartbeat.node;
        let epoch = heartbeat.epoch;
        let broker = check_epoch(image, node, epoch)?;
        self.track_brokers(image, now);
        let session = self.sessions.get_mut(&node).expect("the broker is tracked");
        session.process = Process::Running;
        session.renewed_at = session.renewed_at.max(now);
        session.lease = heartbeat.session_timeout.unwrap_or(self.lease);
        session.record_revision(heartbeat.revision, image, now);
        if broker.is_shutting_down {
            session
                .handover_revision
                .get_or_insert_with(|| image.revision());
        }
        let step = self.next_step(image, broker, heartbeat, now);
        Ok(step.map(|step| Request::ChangeBroker { node, epoch, step }))
    }

    /// Records that an active broker wants to register after an unclean shutdown, and returns the
    /// other brokers in the same state. Returns `None` if the broker must wait until every active
    /// broker has contacted this controller or been fenced.
    ///
    /// After all nodes crash, the image still has every replica in the ISR. If they were removed
    /// one at a time, the first ones would be assumed to have missed records, and an election could
    /// not compare their logs.
    pub fn on_restart(
        &mut self,
        image: &Image,
        now: Monotonic,
        node: NodeId,
    ) -> Option<BTreeSet<NodeId>> {
        self.track_brokers(image, now);
        let others = |process| {
            let active = image.brokers().filter(|(_, broker)| broker.is_active());
            let others = active
                .map(|(other, _)| other)
                .filter(|&other| other != node);
            let found = others.filter(|other| self.sessions[other].process == process);
            found.collect::<BTreeSet<NodeId>>()
        };
        if others(Process::Unknown).is_empty() {
            return Some(others(Process::Restarting));
        }
        let own = self.sessions.get_mut(&node);
        if let Some(own) = own.filter(|it| it.process != Process::Running) {
            // This broker's lease must outlast the leases of the brokers that it is waiting for.
            (own.process, own.renewed_at) = (Process::Restarting, now);
        }
        None
    }

    fn next_step(
        &self,
        image: &Image,
        broker: &Broker,
        heartbeat: &Heartbeat,
        now: Monotonic,
    ) -> Option<BrokerStep> {
        if image.level() < LEVEL_CLUSTER {
            return None;
        }
        let is_broken = self.sessions[&heartbeat.node].is_broken(heartbeat);
        let is_ready = !is_broken && !heartbeat.cannot_persist && !heartbeat.wants_shutdown;
        if broker.is_fenced {
            let may_unfence = is_ready && !broker.is_shutting_down && self.is_caught_up(heartbeat);
            may_unfence.then_some(BrokerStep::Unfence)
        } else if broker.is_shutting_down {
            self.is_handover_complete(image, heartbeat.node)
                .then_some(BrokerStep::Fence)
        } else if heartbeat.wants_shutdown {
            Some(BrokerStep::ShutDown)
        } else {
            (is_broken && now >= self.lenient_until).then_some(BrokerStep::Fence)
        }
    }

    fn is_caught_up(&self, heartbeat: &Heartbeat) -> bool {
        let session = self.sessions.get(&heartbeat.node);
        session.is_some_and(|session| heartbeat.revision >= session.registration_revision)
    }

    /// Returns whether all active brokers have seen the new leaders of a stopping broker's
    /// partitions. A broker that has applied nothing for a whole lease is not waited for.
    fn is_handover_complete(&self, image: &Image, node: NodeId) -> bool {
        let Some(handover_revision) = self
            .sessions
            .get(&node)
            .and_then(|session| session.handover_revision)
        else {
            return false;
        };
        let mut others = image.brokers().filter(|(_, broker)| broker.is_active());
        let is_done =
            |it: &Session| it.revision >= handover_revision || it.has_stalled_for(it.lease);
        others.all(|(other, _)| is_done(&self.sessions[&other]))
            || mutants::is_on(Mutant::StopsBeforeOthersKnow)
    }

    /// Builds the response to a heartbeat. Call this after applying the request from
    /// [`Self::on_heartbeat`].
    pub fn respond(&self, image: &Image, heartbeat: &Heartbeat) -> HeartbeatReply {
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
        let latest = now.after(stall.min(STALL_EXTENSION_MAX));
        self.lenient_until = self.lenient_until.max(latest);
        for session in self.sessions.values_mut() {
            session.renewed_at = session
                .renewed_at
                .after(stall)
                .after(stall)
                .min(latest)
                .max(session.renewed_at);
        }
    }

    /// Returns a fencing request for each broker whose lease has expired. The caller must decide,
    /// commit and apply each one before the next, so that partitions do not move to a broker that
    /// is about to be fenced.
    pub fn fence_expired(&mut self, image: &Image, now: Monotonic) -> Vec<Request> {
        self.track_brokers(image, now);
        let is_expired = |session: &Session| session.renewed_at.after(session.lease) <= now;
        let expired = leased(image).filter(|(node, _)| is_expired(&self.sessions[node]));
        let fence = expired.map(|(node, broker)| Request::ChangeBroker {
            node,
            epoch: broker.epoch,
            step: BrokerStep::Fence,
        });
        fence.collect()
    }

    /// Returns the time at which the next lease expires, or `None` if no broker holds one.
    pub fn deadline(&self, image: &Image) -> Option<Monotonic> {
        let sessions = leased(image).filter_map(|(node, _)| self.sessions.get(&node));
        sessions
            .map(|session| session.renewed_at.after(session.lease))
            .min()
    }
}

/// Returns the brokers that hold a lease. There are none at metadata level 1, where the only broker
/// is the controller itself.
fn leased(image: &Image) -> impl Iterator<Item = (NodeId, &Broker)> {
    let has_leases = image.level() >= LEVEL_CLUSTER;
    let brokers = image.brokers();
    brokers.filter(move |(_, broker)| has_leases && !broker.is_fenced)
}
