//! The duties of the active controller.
//!
//! It tracks broker leases, fences unresponsive brokers, balances leaders, raises the replication
//! factor of the offsets topic, and admits nodes to the quorum.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use config::{NodeConfig, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use controller::request::{BrokerStep, Election, Registration};
use controller::{
    BrokerLeases, Heartbeat, HeartbeatReply, LogEnd, LogEnds, Reply, Request,
    raise_replication_factor,
};
use quorum::Change;
use runtime::{Queue, TaskGroup};
use types::{Monotonic, NodeId, ShardId, TopicPartition, VoterId};
use wire::cluster::calls::{CallRejection, Introduction, NodeFault};

use super::driver::ControllerDriver;
use super::error::ControlError;
use super::membership::{DesiredMembers, MemberTracker};
use super::peer_reports::PeerReports;
use crate::causes::with_causes;
use crate::rpc::{Dialer, PeerWarnings, RpcClient};
use crate::shard::{Cause, hung_shard_reason};

/// The interval between checks for work that no event triggers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Waking up this late means that the controller has stalled, so heartbeats may be queued.
const STALL: Duration = Duration::from_millis(100);

/// A stall of at least this length extends the leases.
const LONG_STALL: Duration = Duration::from_millis(250);

/// The time allowed for processing queued heartbeats after a stall.
const STALL_GRACE: Duration = Duration::from_millis(150);

/// The time after its last report at which a broker's fault is forgotten.
const FAULT_EXPIRY: Duration = Duration::from_secs(2);

/// The size limit of a fault's description, which every heartbeat response repeats.
const FAULT_SIZE_MAX: usize = 8 * 1024;

/// Performs the controller's duties while this node leads the quorum.
pub(crate) struct ActiveController {
    controller: Rc<ControllerDriver>,
    dialer: Rc<Dialer>,
    lease: Duration,
    /// `None` while another node leads.
    brokers: RefCell<Option<BrokerLeases>>,
    /// The fault that each broker has reported, with the time of its last report.
    faults: RefCell<BTreeMap<NodeId, (NodeFault, Monotonic)>>,
    pub(super) peers: RefCell<PeerReports>,
    /// The number of open RPC connections from each node.
    connections: RefCell<BTreeMap<NodeId, usize>>,
    /// The interval between preferred leader elections, or `None` if they are disabled.
    balance_interval: Option<Duration>,
    balanced_at: Cell<Monotonic>,
    /// The time of the last lease check.
    checked_at: Cell<Monotonic>,
    /// The target replication factor of each internal topic.
    internal_factors: [(&'static str, usize); 2],
    /// The reported log ends of leaderless partitions.
    log_ends: RefCell<LogEnds>,
    members: RefCell<MemberTracker>,
    introductions: Rc<Introductions>,
    /// Warnings about clock skew between this node and others.
    pub(super) clocks: PeerWarnings,
    tasks: TaskGroup,
}

impl ActiveController {
    pub(crate) fn new(
        controller: Rc<ControllerDriver>,
        dialer: Rc<Dialer>,
        config: &NodeConfig,
    ) -> Rc<Self> {
        Rc::new(Self {
            controller,
            members: RefCell::default(),
            introductions: Introductions::new(Rc::clone(&dialer)),
            dialer,
            lease: config.session_timeout,
            brokers: RefCell::new(None),
            faults: RefCell::default(),
            peers: RefCell::default(),
            connections: RefCell::default(),
            balance_interval: config
                .balances_leaders
                .then_some(config.leader_balance_interval),
            balanced_at: Cell::new(runtime::now()),
            checked_at: Cell::new(runtime::now()),
            internal_factors: [
                (OFFSETS_TOPIC, config.offsets_replication_factor),
                (TRANSACTIONS_TOPIC, config.transactions_replication_factor()),
            ],
            log_ends: RefCell::default(),
            clocks: PeerWarnings::new("clock skew between this node and another"),
            tasks: TaskGroup::new(),
        })
    }

    pub(crate) fn controller(&self) -> &Rc<ControllerDriver> {
        &self.controller
    }

    /// Performs the duties whenever this node leads. Never returns.
    pub(crate) async fn run(self: Rc<Self>) {
        loop {
            self.controller.wait_to_lead().await;
            let brokers = BrokerLeases::new(self.lease, &self.controller.image(), runtime::now());
            *self.brokers.borrow_mut() = Some(brokers);
            *self.log_ends.borrow_mut() = LogEnds::default();
            self.peers.take();
            self.checked_at.set(runtime::now());
            *self.members.borrow_mut() = MemberTracker::default();
            self.balanced_at.set(runtime::now());
            self.fence_exited_brokers();
            while self.controller.leads() {
                self.run_checks().await;
            }
            *self.brokers.borrow_mut() = None;
        }
    }

    /// Adds the replicas that an internal topic lacks because the cluster was smaller when it was
    /// created.
    async fn replicate_internal(&self, name: &str, replicas: usize) {
        let request = {
            let image = self.controller.image();
            let topic = image.topic_named(name);
            topic.and_then(|it| raise_replication_factor(&image, it, replicas))
        };
        if let Some(request) = request
            && let Some(Reply::AlterPartitionReassignments(results)) =
                self.execute_internal(&request).await
            && results.iter().any(Result::is_ok)
        {
            tracing::info!(
                topic = name,
                replicas,
                "the cluster has grown: adding replicas"
            );
        }
    }

    async fn run_checks(&self) {
        let now = runtime::now();
        let deadline = self.deadline();
        let next = now.after(CHECK_INTERVAL);
        // A deadline that has already passed reveals a stall before this call.
        let next = deadline.map_or(next, |deadline| deadline.min(next));
        runtime::sleep_until(next.max(now)).await;
        if runtime::now() >= next.after(STALL) {
            runtime::sleep(STALL_GRACE).await;
        }
        for request in self.fence_expired() {
            self.execute_internal(&request).await;
        }
        self.avoid_broken_links().await;
        self.update_members();
        for (name, replicas) in self.internal_factors {
            self.replicate_internal(name, replicas).await;
        }
        let since_balanced = runtime::now().since(self.balanced_at.get());
        if self.balance_interval.is_some_and(|it| since_balanced >= it) && !self.has_bad_disk() {
            self.balanced_at.set(runtime::now());
            let full = self.faults().into_iter().filter(Cause::is_lack_of_space);
            let affected = self.peers.borrow().affected();
            let except = full.map(|it| NodeId(it.node_id)).chain(affected).collect();
            let request = Request::BalanceLeaders { except };
            while let Some(Reply::BalanceLeaders { more: true }) =
                self.execute_internal(&request).await
            {}
        }
    }

    async fn avoid_broken_links(&self) {
        let (own, now) = (self.dialer.identity().node, runtime::now());
        let unfit: Vec<NodeId> = self.faults.borrow().keys().copied().collect();
        let voters = self.controller.status().voters;
        let fit: Vec<NodeId> = voters
            .iter()
            .map(|it| it.id.node())
            .filter(|it| !unfit.contains(it))
            .collect();
        (self.peers.borrow_mut()).update(&self.controller.image(), now);
        let next = (self.peers.borrow_mut()).next_controller(own, &fit, now);
        if let Some(next) = voters.iter().find(|it| Some(it.id.node()) == next) {
            tracing::warn!(node = %next.id.node(), "this node has a broken link: another becomes the controller");
            return self.controller.quorum().transfer_leadership(next.id);
        }
        let requests = (self.peers.borrow_mut()).moves(&self.controller.image(), &unfit, now);
        for request in requests {
            if let Some(Reply::Resign(partitions @ 1..)) = self.execute_internal(&request).await
                && let Request::Resign { node, .. } = request
            {
                tracing::warn!(%node, partitions, "moved leaders away from a slow or broken link");
            }
        }
    }

    /// Returns the requests that fence brokers whose lease has expired, allowing for the time by
    /// which this check is late.
    fn fence_expired(&self) -> Vec<Request> {
        let now = runtime::now();
        let delay = now.since(self.checked_at.replace(now).after(CHECK_INTERVAL));
        let mut brokers = self.brokers.borrow_mut();
        let Some(brokers) = brokers.as_mut() else {
            return Vec::new();
        };
        if delay >= LONG_STALL {
            brokers.allow_for_stall(delay, now);
        }
        brokers.fence_expired(&self.controller.image(), now)
    }

    fn deadline(&self) -> Option<Monotonic> {
        let image = self.controller.image();
        self.brokers.borrow().as_ref()?.deadline(&image)
    }

    /// Executes a request that the controller initiates itself. After a failure, the next check
    /// retries it.
    async fn execute_internal(&self, request: &Request) -> Option<Reply> {
        match self.controller.commit(request).await {
            Ok((reply, has_changed)) => {
                // The end of each of a broker's connections, and of its lease, can ask for this.
                if let Request::ChangeBroker {
                    node,
                    step: BrokerStep::Fence,
                    ..
                } = request
                    && has_changed
                {
                    tracing::warn!(%node, "a broker was silent: others have taken over its partitions");
                }
                Some(reply)
            }
            // The broker has registered again, or another node leads.
            Err(ControlError::Refused(_) | ControlError::Stopping) => None,
            Err(error) => {
                let reason = with_causes(&error);
                tracing::debug!(reason, "a background request of the controller failed");
                None
            }
        }
    }

    pub(super) async fn on_heartbeat(
        &self,
        heartbeat: Heartbeat,
        fault: Option<NodeFault>,
    ) -> Result<HeartbeatReply, CallRejection> {
        // A suspended controller sends no metadata, for which no broker is to blame. It renews the
        // lease, and does not respond as the controller.
        let is_suspended = self.controller.quorum().is_suspended();
        let accepted = {
            let image = self.controller.image();
            let mut brokers = self.brokers.borrow_mut();
            let brokers = brokers.as_mut().ok_or(CallRejection::NotController)?;
            brokers.on_heartbeat(&image, runtime::now(), &heartbeat)
        };
        let request = accepted.map_err(|error| CallRejection::Refused(error.to_string()))?;
        // A deposed controller keeps its leases until its next check.
        if is_suspended || !self.controller.leads() {
            return Err(CallRejection::NotController);
        }
        self.record_fault(heartbeat.node, fault);
        if let Some(request) = request {
            let result = self.controller.execute(&request).await;
            result.map_err(|_| CallRejection::NotController)?;
            if !heartbeat.wants_shutdown && is_fencing(&request) {
                self.log_fencing(heartbeat.node);
            }
        }
        let image = self.controller.image();
        let brokers = self.brokers.borrow();
        let brokers = brokers.as_ref().ok_or(CallRejection::NotController)?;
        Ok(brokers.respond(&image, &heartbeat))
    }

    fn record_fault(&self, node: NodeId, fault: Option<NodeFault>) {
        let (mut faults, now) = (self.faults.borrow_mut(), runtime::now());
        faults.retain(|&it, (_, at)| it != node && now.since(*at) < FAULT_EXPIRY);
        let is_valid = |it: &NodeFault| {
            it.node_id == node.0 && it.cause.len() + it.reason.len() <= FAULT_SIZE_MAX
        };
        faults.extend(fault.filter(is_valid).map(|it| (node, (it, now))));
    }

    /// Returns the faults that brokers report. One whose shard 0 is hung sends no heartbeats, and
    /// reports that by refusing connections.
    pub(super) fn faults(&self) -> Vec<NodeFault> {
        let faults = self.faults.borrow();
        let hung = self.dialer.hung_nodes(FAULT_EXPIRY).into_iter();
        let hung = hung.filter(|node| !faults.contains_key(node));
        let hung = hung.map(|node| Cause::HungShard.of(node, hung_shard_reason(ShardId(0))));
        let reported = faults.values().map(|(fault, _)| fault.clone());
        let mut all: Vec<NodeFault> = reported.chain(hung).collect();
        // A node's own fault explains more than what the others notice of it.
        for fault in self.peers.borrow().faults() {
            if all.iter().all(|it| it.node_id != fault.node_id) {
                all.push(fault.clone());
            }
        }
        all
    }

    /// Returns whether an active broker would hand preferred leadership straight back.
    fn has_bad_disk(&self) -> bool {
        let causes = [Cause::SlowDisk, Cause::HungDisk].map(Cause::name);
        let image = self.controller.image();
        self.faults.borrow().iter().any(|(&node, (fault, _))| {
            causes.contains(&&*fault.cause) && image.broker(node).is_some_and(|it| !it.is_fenced)
        })
    }

    fn log_fencing(&self, node: NodeId) {
        let faults = self.faults.borrow();
        let reason = faults.get(&node).map(|(fault, _)| &*fault.reason);
        let reason = reason.unwrap_or("it does not apply metadata");
        tracing::warn!(%node, reason, "a broker cannot work: others have taken over its partitions");
    }

    /// Returns the other brokers that are restarting together with the one that registers (see
    /// [`BrokerLeases::on_restart`]).
    ///
    /// Fails if the broker must retry its registration.
    pub(super) fn on_restart(
        &self,
        registration: &Registration,
    ) -> Result<BTreeSet<NodeId>, CallRejection> {
        let (image, node) = (self.controller.image(), registration.node);
        if !registration.may_be_restored(image.broker(node).filter(|it| it.is_active())) {
            return Ok(BTreeSet::new());
        }
        let mut brokers = self.brokers.borrow_mut();
        let others = (brokers.as_mut()).and_then(|it| it.on_restart(&image, runtime::now(), node));
        others.ok_or(CallRejection::NotController)
    }

    /// Records the log ends of leaderless partitions, and elects a leader wherever enough of them
    /// are known.
    pub(super) async fn on_log_ends(
        &self,
        ends: impl Iterator<Item = (TopicPartition, LogEnd)>,
    ) -> Result<(), CallRejection> {
        if !self.controller.leads() {
            return Err(CallRejection::NotController);
        }
        let log_ends = {
            let image = self.controller.image();
            let mut log_ends = self.log_ends.borrow_mut();
            log_ends.retain_leaderless(&image);
            for (partition, end) in ends {
                log_ends.report(&image, partition, end);
            }
            log_ends.clone()
        };
        let recovered = self
            .execute_internal(&Request::RecoverPartitions(log_ends))
            .await;
        if let Some(Reply::RecoverPartitions(count @ 1..)) = recovered {
            tracing::warn!(
                partitions = count,
                "elected the replicas with the longest logs; records can be missing only after a recovery of the \
                 quorum, or with durability=os after a power failure"
            );
        }
        Ok(())
    }

    /// Executes a request. An unclean election is given the reported log ends.
    pub(crate) async fn execute(&self, request: Request) -> Result<Reply, ControlError> {
        let Request::ElectLeaders {
            election: Election::Unclean(_),
            partitions,
        } = request
        else {
            return self.controller.execute(&request).await;
        };
        let request = Request::ElectLeaders {
            election: Election::Unclean(self.log_ends.borrow().clone()),
            partitions,
        };
        let reply = self.controller.execute(&request).await?;
        if let Reply::ElectLeaders(results) = &reply {
            for (partition, _) in results.iter().filter(|(_, result)| result.is_ok()) {
                let (topic, partition) = (&partition.topic, partition.index);
                tracing::warn!(%topic, partition, "elected a replica that may lack committed records, as requested");
            }
        }
        Ok(reply)
    }

    pub(crate) fn connected(&self, node: NodeId) {
        *self.connections.borrow_mut().entry(node).or_default() += 1;
    }

    /// Handles a closed connection. If the node's process has exited, the broker is fenced without
    /// waiting for its lease to expire.
    pub(super) async fn disconnected(&self, node: NodeId) {
        {
            let mut connections = self.connections.borrow_mut();
            let count = connections.entry(node).or_default();
            *count = count.saturating_sub(1);
            if *count > 0 {
                return;
            }
        }
        self.fence_if_exited(node).await;
    }

    /// Fences brokers that exited together with the previous controller. Called on becoming the
    /// leader.
    fn fence_exited_brokers(self: &Rc<Self>) {
        let own = self.dialer.identity().node;
        let nodes: Vec<NodeId> = {
            let image = self.controller.image();
            let others = image.brokers().filter(|&(node, broker)| {
                let is_connected = self
                    .connections
                    .borrow()
                    .get(&node)
                    .is_some_and(|&it| it > 0);
                node != own && !broker.is_fenced && !is_connected
            });
            others.map(|(node, _)| node).collect()
        };
        for node in nodes {
            let active = Rc::clone(self);
            self.tasks.spawn(Queue::Latency, async move {
                active.fence_if_exited(node).await;
            });
        }
    }

    async fn fence_if_exited(&self, node: NodeId) {
        let epoch = {
            let image = self.controller.image();
            let broker = image.broker(node).filter(|broker| !broker.is_fenced);
            broker.map(|broker| broker.epoch)
        };
        let Some(epoch) = epoch.filter(|_| self.controller.leads()) else {
            return;
        };
        if self.dialer.has_exited(node).await {
            let step = BrokerStep::Fence;
            self.execute_internal(&Request::ChangeBroker { node, epoch, step })
                .await;
        }
    }

    /// Adds a node to the quorum as a learner, if this node leads. Returns whether it was already a
    /// member.
    pub(super) fn admit_member(&self, member: VoterId) -> bool {
        let status = self.controller.status();
        let mut members = status.voters.iter().chain(&status.observers);
        if members.any(|it| it.id == member) {
            return true;
        }
        if self.controller.leads() {
            // A learner with the node's previous directory ID will never come back.
            let stale = status
                .observers
                .iter()
                .filter(|it| it.id.node() == member.node());
            let mut changes: Vec<Change> = stale.map(|it| Change::Remove(it.id)).collect();
            changes.push(Change::AddLearner(member));
            self.change(&changes);
        }
        false
    }

    /// Relays an introduction between a node and the leader.
    ///
    /// A node introduces itself to the voters that it knows, but the leader may be a different node
    /// or have a new address. So a voter forwards the introduction to the leader, which then
    /// introduces itself to the node.
    pub(super) fn relay(&self, from: NodeId, member: VoterId, introduction: Introduction) {
        let own = self.dialer.identity().node;
        let Some(leader) = self.controller.status().leader else {
            return;
        };
        let is_direct = from == member.node();
        if leader.node() == own && !is_direct {
            let introduction = self.dialer.settings().introduction(leader);
            self.introductions.send(member.node(), introduction);
        } else if is_direct && leader.node() != own && leader.node() != from {
            self.introductions.send(leader.node(), introduction);
        }
    }

    /// Proposes the next membership change of the quorum, if one is due.
    fn update_members(&self) {
        let listed = self.dialer.settings().voter_ids();
        let desired = DesiredMembers::of(&self.controller.image(), &listed);
        let status = self.controller.status();
        let changes = (self.members.borrow_mut()).next_change(&status, &desired, runtime::now());
        if !changes.is_empty() {
            self.change(&changes);
        }
    }

    fn change(&self, changes: &[Change]) {
        if let Err(error) = self.controller.change_members(changes) {
            tracing::debug!(%error, "the members of the controller quorum cannot be changed now");
        }
    }
}

fn is_fencing(request: &Request) -> bool {
    let step = BrokerStep::Fence;
    matches!(request, Request::ChangeBroker { step: it, .. } if *it == step)
}

const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(2);

struct Introductions {
    calls: RpcClient,
    /// The recipient and the introduced member of each request in flight. Duplicates are not sent.
    in_flight: RefCell<BTreeSet<(NodeId, i64)>>,
    tasks: TaskGroup,
}

impl Introductions {
    pub(super) fn new(dialer: Rc<Dialer>) -> Rc<Self> {
        Rc::new(Self {
            calls: RpcClient::new(dialer),
            in_flight: RefCell::default(),
            tasks: TaskGroup::new(),
        })
    }

    /// Sends an introduction in the background.
    pub(super) fn send(self: &Rc<Self>, to: NodeId, introduction: Introduction) {
        let key = (to, introduction.member);
        if !self.in_flight.borrow_mut().insert(key) {
            return;
        }
        let this = Rc::clone(self);
        self.tasks.spawn(Queue::Background, async move {
            // The node introduces itself again until it receives the metadata.
            let _failed = this
                .calls
                .call(to, &introduction, INTRODUCTION_TIMEOUT)
                .await;
            this.in_flight.borrow_mut().remove(&key);
        });
    }
}
