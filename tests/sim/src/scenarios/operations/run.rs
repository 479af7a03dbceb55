//! The driver of an operations run. It advances time under the monitor, starts and stops nodes, and
//! waits for the cluster to heal.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker::controller::wanted_voters;
use broker::node::StartError;
use client::admin::ConfigResource;
use controller::image::{self, DRAINED, ReplicaState};
use runtime::sim::{Crash, NodeHandle};
use types::{Monotonic, NodeId};
use wire::messages::elect_leaders::ELECTION_UNCLEAN;

use super::caller::Caller;
use super::fleet::{Fleet, Shards};
use super::monitor::{Monitor, describe};
use super::operator::{Operator, THROTTLE};
use super::restored::Rollback;
use super::state::State;
use crate::harness::cluster::Cluster;
use crate::harness::fault::Fault;
use crate::harness::injection::Injected;
use crate::history::Mark;
use crate::rng::Rng;

/// The interval at which the monitor checks the shards.
const TICK: Duration = Duration::from_millis(2);

/// The timeout for all replicas to rejoin the ISR under load, once all faults have ended.
pub(super) const HEALING_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for a node to exit after SIGTERM, regardless of what it was waiting for.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// The time in which a node notices that a hung shard runs again. Its supervisor checks every 250 ms.
const RESUMPTION_DELAY_MAX: Duration = Duration::from_millis(260);

/// The run has ended with a violation, which is stored in [`State`].
#[derive(Debug)]
pub(super) struct Violated;

pub(super) type Checked<T = ()> = Result<T, Violated>;

/// The action that ends a fault.
#[derive(Debug)]
pub(super) enum Repair {
    Start,
    Heal(Injected),
}

pub(super) struct Run {
    pub(super) cluster: Rc<Cluster>,
    pub(super) state: Rc<State>,
    pub(super) fleet: Fleet,
    pub(super) monitor: Monitor,
    pub(super) rng: Rng,
    /// The active faults, each with its end time and its node.
    pub(super) repairs: Vec<(Monotonic, NodeId, Repair)>,
    /// Whether a disk has lost data since the cluster was last healthy.
    pub(super) is_degraded: bool,
    /// Whether a broker that still had replicas was removed since the cluster was last healthy. Its
    /// partitions may then need an unclean election.
    pub(super) needs_election: bool,
    /// The restore of a voter, until that voter has caught up or its effects have been checked.
    pub(super) rollback: Option<Rollback>,
    /// The point in the history from which the loss of records has been accepted.
    pub(super) lossy_since: Option<Mark>,
}

impl Run {
    pub(super) fn new(cluster: Rc<Cluster>, state: &Rc<State>, fleet: Fleet, rng: Rng) -> Self {
        Self {
            cluster,
            state: Rc::clone(state),
            fleet,
            monitor: Monitor::default(),
            rng,
            repairs: Vec::new(),
            is_degraded: false,
            needs_election: false,
            rollback: None,
            lossy_since: None,
        }
    }

    pub(super) fn trace(&self, text: &str) {
        self.cluster.trace(text);
    }

    pub(super) fn fail<T>(&self, checker: &'static str, what: String) -> Checked<T> {
        self.state.violate(checker, what);
        Err(Violated)
    }

    /// Starts a client on its own host.
    pub(super) fn spawn<F>(&mut self, client: impl FnOnce(Operator) -> F) -> NodeHandle
    where
        F: Future<Output = ()> + 'static,
    {
        let operator = Operator::new(Caller::new(&self.state, self.rng.fork()));
        self.cluster.spawn(client(operator))
    }

    /// Runs a client to completion.
    pub(super) fn operate<F>(&mut self, client: impl FnOnce(Operator) -> F) -> Checked
    where
        F: Future<Output = ()> + 'static,
    {
        let host = self.spawn(client);
        while host.is_running() {
            self.tick()?;
        }
        Ok(())
    }

    /// Advances time by a random amount of up to `most_ms`.
    pub(super) fn wait(&mut self, most_ms: u64) -> Checked {
        let time = Duration::from_millis(self.rng.between(0, most_ms));
        self.wait_until(time, |_| false).map(drop)
    }

    /// Advances time until `condition` holds or `limit` has passed. Returns whether the condition
    /// holds.
    pub(super) fn wait_until(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Checked<bool> {
        let deadline = self.cluster.simulation.now().after(limit);
        while !condition(self) {
            if self.cluster.simulation.now() >= deadline {
                return Ok(false);
            }
            self.tick()?;
        }
        Ok(true)
    }

    fn tick(&mut self) -> Checked {
        self.cluster.simulation.run_for(TICK);
        let now = self.cluster.simulation.now();
        while let Some(index) = self.repairs.iter().position(|(due, ..)| *due <= now) {
            let (_, node, repair) = self.repairs.remove(index);
            self.repair(node, repair);
        }
        for node in self.fleet.started() {
            let broker = self.cluster.node(node);
            if !broker.host.is_running() && !broker.may_fail() {
                self.exited(node)?;
            }
        }
        let shards = self.fleet.shards();
        self.watch_rollback(&shards);
        self.update_health(&shards);
        self.monitor
            .check(&self.state, &shards, &self.fleet.controllers(), now);
        self.state.violation().map_or(Ok(()), |_| Err(Violated))
    }

    /// Handles a node that exited on its own. That is allowed only after a recovery of the quorum or
    /// a rollback, and only with an error that names the cause.
    fn exited(&mut self, node: NodeId) -> Checked {
        let reason = self.cluster.node(node).failure().unwrap_or_default();
        self.trace(&format!("node {node} has exited: {reason}"));
        if self.monitor.is_suspended && reason == StartError::QuorumRecovered.to_string() {
            // The real command line restarts the node within the same process.
            self.start(node);
        } else if !self.record_fork_exit(node, &reason) {
            return self.fail("nodes", format!("node {node} has exited: {reason}"));
        }
        Ok(())
    }

    /// Updates `healthy_since`. No node counts as healthy during a network partition, because any
    /// node may be separated from the controller.
    fn update_health(&self, shards: &Shards) {
        let splits =
            |it: Fault| it.is_of_links() || matches!(it, Fault::BlockedPort | Fault::FlakyNetwork);
        let mut repairs = self.repairs.iter();
        let is_cut =
            repairs.any(|it| matches!(&it.2, Repair::Heal(it) if splits(it.injection.fault)));
        let is_healthy = |node: &NodeId| {
            !is_cut
                && !self.monitor.is_suspended
                && shards.contains_key(node)
                && !self.has_fault(*node)
        };
        let mut since = self.state.healthy_since.borrow_mut();
        since.retain(|node, _| is_healthy(node));
        for &node in shards.keys().filter(|it| is_healthy(it)) {
            since
                .entry(node)
                .or_insert_with(|| self.cluster.simulation.now());
        }
    }

    pub(super) fn has_fault(&self, node: NodeId) -> bool {
        self.repairs.iter().any(|it| it.1 == node)
    }

    fn repair(&mut self, node: NodeId, repair: Repair) {
        match repair {
            Repair::Start => self.start(node),
            Repair::Heal(injected) => {
                if injected.injection.fault == Fault::HungShard {
                    let until = self.cluster.simulation.now().after(RESUMPTION_DELAY_MAX);
                    self.state.refuses_until.borrow_mut().insert(node, until);
                }
                for node in self.cluster.lift(injected) {
                    self.start(node);
                }
            }
        }
    }

    /// Starts a node with the current addresses and a random number of shards.
    pub(super) fn start(&mut self, node: NodeId) {
        let config = self.fleet.config(node, true);
        let shards = self.cluster.widen(self.rng.pick(&[1, 1, 1, 2, 3]));
        self.trace(&format!("node {node} starts with {shards} shards"));
        let now = self.cluster.simulation.now();
        self.state.rules.borrow_mut().started.insert(node, now);
        self.cluster.node(node).configure(config);
        self.cluster.node(node).start(shards);
        let host = self.fleet.host(node);
        host.starts += 1;
        host.is_member = true;
    }

    pub(super) fn kill(&self, node: NodeId, crash: Crash) {
        self.state.healthy_since.borrow_mut().remove(&node);
        self.cluster.crash(node, crash);
    }

    /// Sends SIGTERM and waits for the node to exit.
    pub(super) fn stop(&mut self, node: NodeId) -> Checked {
        self.trace(&format!("node {node} gets SIGTERM"));
        self.state.healthy_since.borrow_mut().remove(&node);
        self.cluster.node(node).request_stop();
        let handle = self.cluster.host(node).clone();
        if !self.wait_until(STOP_TIMEOUT, |_| !handle.is_running())? {
            return self.fail("nodes", format!("node {node} ignores SIGTERM"));
        }
        Ok(())
    }

    /// Waits until all faults have ended and all operators are idle.
    pub(super) fn quiesce(&mut self) -> Checked {
        self.state.operators_paused.set(true);
        let is_quiet = |run: &Self| run.repairs.is_empty() && run.state.operators_busy.get() == 0;
        let is_quiet = self.wait_until(Duration::from_mins(1), is_quiet)?;
        assert!(is_quiet, "all faults and requests end within a minute");
        Ok(())
    }

    /// Completes any unfinished operations and waits until the cluster is healthy. Operators stay
    /// paused afterwards.
    pub(super) fn heal(&mut self) -> Checked {
        self.quiesce()?;
        self.resolve_rollback()?;
        self.restore_usual_voters()?;
        let deadline = self.cluster.simulation.now().after(HEALING_TIMEOUT);
        while let Some(problem) = self.problem() {
            if self.cluster.simulation.now() >= deadline {
                return self.fail("healing", problem);
            }
            self.finish_operations()?;
            self.wait_until(Duration::from_millis(50), |_| false)?;
        }
        self.trace("the cluster is healthy");
        (self.is_degraded, self.needs_election) = (false, false);
        Ok(())
    }

    fn finish_operations(&mut self) -> Checked {
        let image = self.state.image.borrow().clone();
        for node in self.needed() {
            if !self.cluster.node(node).is_started() {
                self.start(node);
            }
        }
        let state = Rc::clone(&self.state);
        // With every replica up, an unclean election picks the longest log and loses nothing.
        let is_active = |node: &NodeId| image.broker(*node).is_some_and(image::Broker::is_active);
        let has_all =
            self.fleet.shards().len() == self.needed().len() && self.needed().iter().all(is_active);
        let elects = (self.needs_election || awaits_topic_recovery(&image)) && has_all;
        self.operate(async move |mut operator| {
            if elects {
                operator.elect(ELECTION_UNCLEAN).await;
            }
            if image.all_brokers_configs().contains_key(THROTTLE) {
                operator
                    .configure(&ConfigResource::Brokers, THROTTLE, None)
                    .await;
            }
            for (node, _) in image.brokers().filter(|(node, _)| image.is_drained(*node)) {
                operator
                    .configure(&ConfigResource::Broker(node), DRAINED, None)
                    .await;
            }
            let topics: Vec<_> = state.topics.borrow().values().cloned().collect();
            for topic in topics
                .iter()
                .filter(|it| it.is_doomed.get() && image.topic(it.id).is_some())
            {
                operator.delete(topic.id).await;
            }
            for plan in state
                .plan
                .topics
                .iter()
                .filter(|it| image.topic_named(&it.name).is_none())
            {
                operator.create(plan).await;
            }
        })
    }

    /// Returns the nodes that must run: the members, and any removed node that the metadata still
    /// refers to.
    pub(super) fn needed(&self) -> BTreeSet<NodeId> {
        let image = self.state.image.borrow();
        let partitions = image.topics().flat_map(|it| &it.partitions);
        let mut needed: BTreeSet<NodeId> = partitions
            .flat_map(|it| &it.replicas)
            .map(|it| it.node)
            .collect();
        needed.extend(self.fleet.members());
        needed.extend(image.brokers().map(|(node, _)| node));
        needed.extend(self.voters());
        needed
    }

    /// Returns the nodes that should be voters.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let mut voters = wanted_voters(&self.state.image.borrow(), &self.fleet.listed());
        voters.sort_unstable();
        voters
    }

    /// Returns a node that acts as the quorum leader. It may be a stale leader.
    pub(super) fn controller(&self) -> Option<NodeId> {
        let mut controllers = self.fleet.controllers().into_iter();
        controllers.find(|(_, it)| it.leads()).map(|(node, _)| node)
    }

    /// Describes one reason why the cluster is not healthy, if there is any.
    fn problem(&self) -> Option<String> {
        let (image, shards, needed) = (
            self.state.image.borrow(),
            self.fleet.shards(),
            self.needed(),
        );
        for node in &needed {
            let Some(shards) = shards.get(node) else {
                return Some(format!("node {node} is not ready"));
            };
            if shards.iter().any(|it| *it.image() != *image) {
                return Some(format!("node {node} does not get the newest metadata"));
            }
            if !image
                .broker(*node)
                .is_some_and(|it| it.is_active() && !image.is_drained(*node))
            {
                return Some(format!("node {node} is not an active broker"));
            }
        }
        for topic in image.topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let is_in_sync = partition
                    .replicas
                    .iter()
                    .all(|it| it.state == ReplicaState::InSync);
                if !is_in_sync || partition.is_being_reassigned() {
                    return Some(format!(
                        "{}-{index} has {}",
                        topic.name,
                        describe(partition)
                    ));
                }
            }
        }
        if self.state.live_topics().len() < self.state.plan.topics.len() {
            return Some("a topic cannot be created".to_owned());
        }
        let Some(controller) = self.controller() else {
            return Some("there is no controller".to_owned());
        };
        let status = self.fleet.controllers()[&controller].status();
        let nodes = |members: &[quorum::Replica]| {
            let mut nodes: Vec<NodeId> = members.iter().map(|it| it.id.node()).collect();
            nodes.sort_unstable();
            nodes
        };
        let (voters, observers, wanted) = (
            nodes(&status.voters),
            nodes(&status.observers),
            self.voters(),
        );
        let others: Vec<NodeId> = needed
            .into_iter()
            .filter(|it| !wanted.contains(it))
            .collect();
        (voters != wanted || observers != others).then(|| {
            format!("the quorum has voters {voters:?} and observers {observers:?}, not {wanted:?} and {others:?}")
        })
    }
}

/// Returns whether the manual calls for `topic recover` after a recovery of the quorum, because no
/// leaderless partition has a surviving replica with its log. Any other must elect by itself first.
fn awaits_topic_recovery(image: &controller::Image) -> bool {
    let partitions = image.topics().flat_map(|it| &it.partitions);
    let mut leaderless = partitions.filter(|it| it.leader.is_none()).peekable();
    let is_out = |it: &image::Replica| it.state == ReplicaState::OutOfSync;
    leaderless.peek().is_some()
        && leaderless
            .all(|it| it.unclean_epoch == Some(it.leader_epoch) && it.replicas.iter().all(is_out))
}
