//! What only the leading controller does: it hears which brokers run, has others take over from those that
//! do not, keeps leaders where they should be, gives committed offsets their replicas, and lets nodes into the quorum.
//!
//! Introductions that this node sends on behalf of a connection between two others.
//!
//! A node introduces itself to the voters that it knows. The leader may be another one, or have a new address, so a
//! voter passes the introduction on, and the leader then introduces itself to the node.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use controller::request::{
    BrokerStep, ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Election, Mode,
    Registration,
};
use controller::{
    BrokerLeases, Heartbeat, HeartbeatReply, LogEnd, LogEnds, Reply, Request,
    raise_replication_factor,
};
use quorum::Change;
use runtime::{Queue, TaskGroup};
use types::{Monotonic, NodeId, TopicPartition, VoterId};
use wire::cluster::calls::{CallRejection, Introduction};

use super::driver::ControllerDriver;
use super::error::ControlError;
use super::roster::{Roster, Wishes};
use crate::causes::with_causes;
use crate::config::{NodeConfig, OFFSETS_TOPIC};
use crate::rpc::{Calls, Dialer, Warnings};

/// How often the controller looks whether there is something to do that no event tells.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// A controller that wakes so late has stood still: heartbeats wait for it.
const STALL: Duration = Duration::from_millis(100);

/// A delay from which on leases are extended.
const LONG_STALL: Duration = Duration::from_millis(250);

/// How long those that wait take to be heard.
const HEARING: Duration = Duration::from_millis(150);

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The controller's duties on this node, carried out while it leads the quorum.
pub(crate) struct ActiveController {
    controller: Rc<ControllerDriver>,
    dialer: Rc<Dialer>,
    lease: Duration,
    /// `None` while another node leads.
    brokers: RefCell<Option<BrokerLeases>>,
    /// How many connections each node has over which it asks.
    connections: RefCell<BTreeMap<NodeId, usize>>,
    /// How often leaders are moved to the preferred replicas, if they are.
    balance_interval: Option<Duration>,
    balanced_at: Cell<Monotonic>,
    /// When the leases were checked last.
    checked_at: Cell<Monotonic>,
    /// What the configuration of this node says of `min.insync.replicas`, if it does.
    min_in_sync: Option<String>,
    /// Whether the cluster has a value of it.
    has_min_in_sync: Cell<bool>,
    /// How many replicas the offsets topic should have.
    offsets_factor: usize,
    /// How far logs reach whose partitions have no leader.
    log_ends: RefCell<LogEnds>,
    roster: RefCell<Roster>,
    introductions: Rc<Introductions>,
    /// What was said of the clocks of others.
    pub(super) clocks: Warnings,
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
            roster: RefCell::default(),
            introductions: Introductions::new(Rc::clone(&dialer)),
            dialer,
            lease: config.session_timeout,
            brokers: RefCell::new(None),
            connections: RefCell::default(),
            balance_interval: config
                .balances_leaders
                .then_some(config.leader_balance_interval),
            balanced_at: Cell::new(runtime::now()),
            checked_at: Cell::new(runtime::now()),
            min_in_sync: config.given(MIN_IN_SYNC).map(str::to_owned),
            has_min_in_sync: Cell::new(false),
            offsets_factor: config.offsets_replication_factor,
            log_ends: RefCell::default(),
            clocks: Warnings::new("the clock of another node is wrong, or this one's is"),
            tasks: TaskGroup::new(),
        })
    }

    pub(crate) fn controller(&self) -> &Rc<ControllerDriver> {
        &self.controller
    }

    /// Does its duties whenever this node leads, for ever.
    pub(crate) async fn run(self: Rc<Self>) {
        loop {
            self.controller.wait_to_lead().await;
            let brokers = BrokerLeases::new(self.lease, &self.controller.image(), runtime::now());
            *self.brokers.borrow_mut() = Some(brokers);
            *self.log_ends.borrow_mut() = LogEnds::default();
            self.checked_at.set(runtime::now());
            *self.roster.borrow_mut() = Roster::default();
            self.balanced_at.set(runtime::now());
            self.look_for_ended();
            self.has_min_in_sync.set(self.min_in_sync.is_none());
            while self.controller.leads() {
                self.look().await;
            }
            *self.brokers.borrow_mut() = None;
        }
    }

    /// Makes the configured `min.insync.replicas` that of the cluster, unless it has one: leaders and the controller
    /// have to count with the same.
    async fn commit_min_in_sync(&self) {
        let Some(configured) = &self.min_in_sync else {
            return;
        };
        if self.has_min_in_sync.get() {
            return;
        }
        let committed = {
            let image = self.controller.image();
            image.all_brokers_configs().get(MIN_IN_SYNC).cloned()
        };
        if let Some(committed) = committed {
            if committed != *configured {
                tracing::warn!(
                    committed,
                    configured,
                    "min.insync.replicas of the configuration file has no effect, because it was set for all brokers"
                );
            }
            self.has_min_in_sync.set(true);
            return;
        }
        let set = ConfigOperation::Set(configured.clone());
        let alteration = ConfigAlteration {
            resource: ConfigResource::AllBrokers,
            change: ConfigChanges::Edit(vec![(MIN_IN_SYNC.to_owned(), set)]),
        };
        let alter = Request::AlterConfigs {
            resources: vec![alteration],
            mode: Mode::Commit,
        };
        self.do_duty(&alter).await;
    }

    /// Adds the replicas that the offsets topic lacks because the cluster was smaller when it was created.
    async fn replicate_offsets(&self) {
        let request = {
            let image = self.controller.image();
            let topic = image.topic_named(OFFSETS_TOPIC);
            topic.and_then(|it| raise_replication_factor(&image, it, self.offsets_factor))
        };
        if let Some(request) = request
            && let Some(Reply::AlterPartitionReassignments(results)) = self.do_duty(&request).await
            && results.iter().any(Result::is_ok)
        {
            let replicas = self.offsets_factor;
            tracing::info!(
                topic = OFFSETS_TOPIC,
                replicas,
                "the cluster has grown: adding replicas"
            );
        }
    }

    async fn look(&self) {
        let now = runtime::now();
        let deadline = self.deadline();
        let next = now.after(LOOK_INTERVAL);
        // A deadline that has already passed reveals a stall before this call.
        let next = deadline.map_or(next, |deadline| deadline.min(next));
        runtime::sleep_until(next.max(now)).await;
        if runtime::now() >= next.after(STALL) {
            runtime::sleep(HEARING).await;
        }
        for request in self.silent() {
            self.do_duty(&request).await;
        }
        self.update_members();
        self.commit_min_in_sync().await;
        self.replicate_offsets().await;
        let unbalanced = runtime::now().since(self.balanced_at.get());
        if self.balance_interval.is_some_and(|it| unbalanced >= it) {
            self.balanced_at.set(runtime::now());
            while let Some(Reply::BalanceLeaders { more: true }) =
                self.do_duty(&Request::BalanceLeaders).await
            {}
        }
    }

    /// Returns the requests that fence silent brokers, allowing for the time by which this check is late.
    fn silent(&self) -> Vec<Request> {
        let now = runtime::now();
        let delay = now.since(self.checked_at.replace(now).after(LOOK_INTERVAL));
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

    /// Carries out what nobody has asked for; the next look tries again.
    async fn do_duty(&self, request: &Request) -> Option<Reply> {
        match self.controller.execute(request).await {
            Ok(reply) => {
                if let Request::ChangeBroker {
                    node,
                    step: BrokerStep::Fence,
                    ..
                } = request
                {
                    tracing::warn!(%node, "a broker was silent: others have taken over its partitions");
                }
                Some(reply)
            }
            // The broker has registered again, or another node leads.
            Err(ControlError::Refused(_) | ControlError::Stopping) => None,
            Err(error) => {
                let reason = with_causes(&error);
                tracing::debug!(reason, "the controller could not do its duty");
                None
            }
        }
    }

    /// Takes a heartbeat and answers it.
    pub(super) async fn hear(
        &self,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatReply, CallRejection> {
        let heard = {
            let image = self.controller.image();
            let mut brokers = self.brokers.borrow_mut();
            let brokers = brokers.as_mut().ok_or(CallRejection::NotController)?;
            brokers.on_heartbeat(&image, runtime::now(), heartbeat)
        };
        let request = heard.map_err(|error| CallRejection::Refused(error.to_string()))?;
        if let Some(request) = request {
            let done = self.controller.execute(&request).await;
            done.map_err(|_| CallRejection::NotController)?;
        }
        let image = self.controller.image();
        let brokers = self.brokers.borrow();
        let brokers = brokers.as_ref().ok_or(CallRejection::NotController)?;
        Ok(brokers.respond(&image, heartbeat))
    }

    /// Returns the other brokers that restart together with one that registers ([`BrokerLeases::on_restart`]).
    ///
    /// *Errors*: the broker has to send its registration again.
    pub(super) fn hear_restart(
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

    /// Takes the ends of logs whose partitions have no leader, and elects where enough of them are known.
    pub(super) async fn hear_log_ends(
        &self,
        ends: impl Iterator<Item = (TopicPartition, LogEnd)>,
    ) -> Result<(), CallRejection> {
        if !self.controller.leads() {
            return Err(CallRejection::NotController);
        }
        let known = {
            let image = self.controller.image();
            let mut known = self.log_ends.borrow_mut();
            known.retain_leaderless(&image);
            for (partition, end) in ends {
                known.report(&image, partition, end);
            }
            known.clone()
        };
        let recovered = self.do_duty(&Request::RecoverPartitions(known)).await;
        if let Some(Reply::RecoverPartitions(count @ 1..)) = recovered {
            tracing::warn!(
                partitions = count,
                "elected the replicas with the longest logs; records can be missing only after a recovery of the \
                 quorum, or with durability=os after a power failure"
            );
        }
        Ok(())
    }

    /// Carries out a request that came to this controller.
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
                tracing::warn!(%topic, partition, "elected a replica that may lack committed records, as ordered");
            }
        }
        Ok(reply)
    }

    pub(crate) fn connected(&self, node: NodeId) {
        *self.connections.borrow_mut().entry(node).or_default() += 1;
    }

    /// A connection of a node has ended: perhaps its process has, and nobody needs to wait for its silence.
    pub(super) async fn disconnected(&self, node: NodeId) {
        {
            let mut connections = self.connections.borrow_mut();
            let count = connections.entry(node).or_default();
            *count = count.saturating_sub(1);
            if *count > 0 {
                return;
            }
        }
        self.fence_if_ended(node).await;
    }

    /// A controller that has just begun to lead looks which brokers ended with the one before it.
    fn look_for_ended(self: &Rc<Self>) {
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
                active.fence_if_ended(node).await;
            });
        }
    }

    async fn fence_if_ended(&self, node: NodeId) {
        let epoch = {
            let image = self.controller.image();
            let broker = image.broker(node).filter(|broker| !broker.is_fenced);
            broker.map(|broker| broker.epoch)
        };
        let Some(epoch) = epoch.filter(|_| self.controller.leads()) else {
            return;
        };
        if self.dialer.has_ended(node).await {
            let step = BrokerStep::Fence;
            self.do_duty(&Request::ChangeBroker { node, epoch, step })
                .await;
        }
    }

    /// Lets a node follow the quorum, if this one leads it; returns whether it does already.
    pub(super) fn take_in(&self, member: VoterId) -> bool {
        let status = self.controller.status();
        let mut members = status.voters.iter().chain(&status.observers);
        if members.any(|it| it.id == member) {
            return true;
        }
        if self.controller.leads() {
            // Of a lost directory of the same node nothing is heard any more.
            let former = status
                .observers
                .iter()
                .filter(|it| it.id.node() == member.node());
            let mut changes: Vec<Change> = former.map(|it| Change::Remove(it.id)).collect();
            changes.push(Change::AddLearner(member));
            self.change(&changes);
        }
        false
    }

    /// Passes on the introduction of a node that may not know the leader's address, and responds to one that was
    /// passed on with the leader's own.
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

    /// Makes the next change of the quorum's members, if one is due.
    fn update_members(&self) {
        let listed = self.dialer.settings().voter_ids();
        let wishes = Wishes::of(&self.controller.image(), &listed);
        let status = self.controller.status();
        let changes = (self.roster.borrow_mut()).next_change(&status, &wishes, runtime::now());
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

const TIMEOUT: Duration = Duration::from_secs(2);

struct Introductions {
    calls: Calls,
    /// The receiver and the introduced member of each request in flight, which limits their number.
    in_flight: RefCell<BTreeSet<(NodeId, i64)>>,
    tasks: TaskGroup,
}

impl Introductions {
    pub(super) fn new(dialer: Rc<Dialer>) -> Rc<Self> {
        Rc::new(Self {
            calls: Calls::new(dialer),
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
            let _failed = this.calls.ask(to, &introduction, TIMEOUT).await;
            this.in_flight.borrow_mut().remove(&key);
        });
    }
}
