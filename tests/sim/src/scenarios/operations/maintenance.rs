//! Changes to the cluster's membership and to the nodes' configuration files.

use std::time::Duration;

use client::admin;
use runtime::sim::Crash;
use types::NodeId;
use wire::messages::unregister_broker;

use super::operator::Operator;
use super::run::{Checked, HEALING_TIMEOUT, Repair, Run};
use crate::harness::broker::CLUSTER_PORT;
use crate::harness::fault::Fault;
use crate::harness::link::pause;

/// The timeout for a change to the set of voters or brokers.
const TIMEOUT: Duration = Duration::from_secs(4);

impl Run {
    /// Demotes a voter to an observer, or promotes an observer to a voter.
    pub(super) fn change_vote(&mut self, node: NodeId) -> Checked {
        if self.is_degraded {
            return Ok(());
        }
        let voters = self.voters();
        let is_voter = voters.contains(&node);
        if is_voter && voters.len() <= 2 {
            return Ok(());
        }
        self.trace(&format!("node {node} should be a voter: {}", !is_voter));
        self.operate(async move |mut operator| {
            set_vote(&mut operator, node, !is_voter).await;
        })
    }

    /// Starts a host that is not a member. It is either new, or was removed earlier and has its old
    /// disk or an empty one.
    pub(super) fn add_node(&mut self) -> Checked {
        let spare = self.fleet.select(|it| !it.is_member);
        if spare.is_empty() {
            return Ok(());
        }
        let node = self.rng.pick(&spare);
        self.start(node);
        self.wait(100)?;
        self.operate(async move |mut operator| operator.query(node).await)
    }

    /// Drains, stops and unregisters a node. Sometimes skips waiting for the reassignments, or
    /// removing it from the voters first.
    pub(super) fn remove_node(&mut self, node: NodeId) -> Checked {
        let plan = &self.state.plan;
        let members = self.fleet.members().into_iter();
        if self.is_degraded
            || members
                .filter(|&it| it != node && plan.is_broker(it))
                .count()
                < 3
        {
            return self.add_node();
        }
        self.operate(async move |mut operator| operator.drain(node).await)?;
        if self.rng.percent(75) {
            self.wait_until(TIMEOUT, |run| !run.has_replicas(node))?;
        }
        if self.voters().contains(&node) && self.rng.percent(70) {
            self.change_vote(node)?;
        }
        if self.rng.percent(30) {
            return self.remove_paused_node(node);
        }
        self.stop(node)?;
        self.fleet.host(node).is_member = false;
        self.unregister(node)?;
        let is_gone = !self.has_replicas(node) && self.state.image.borrow().broker(node).is_none();
        if is_gone && !self.voters().contains(&node) && self.rng.percent(30) {
            self.fleet.replace_disk(node);
            self.monitor.epochs.forget(node);
        }
        if self.rng.percent(40) {
            self.add_node()?;
        }
        Ok(())
    }

    /// Unregisters a node that is only paused. It then resumes, and receives requests before it has
    /// registered again.
    fn remove_paused_node(&mut self, node: NodeId) -> Checked {
        let paused = self.cluster.inject(self.cluster.draw(node, Fault::Pause));
        let resumption = self.cluster.simulation.now().after(TIMEOUT);
        self.repairs.push((resumption, node, Repair::Heal(paused)));
        let is_fenced = |run: &Self| {
            run.state
                .image
                .borrow()
                .broker(node)
                .is_none_or(|it| it.is_fenced)
        };
        self.wait_until(TIMEOUT, is_fenced)?;
        self.unregister(node)?;
        self.wait_until(TIMEOUT, |run| !run.has_fault(node))?;
        self.operate(async move |mut operator| {
            for _ in 0..100 {
                operator.query(node).await;
                pause(&mut operator.caller.rng, 1, 20).await;
            }
        })
    }

    fn unregister(&mut self, node: NodeId) -> Checked {
        self.trace(&format!("node {node} is removed"));
        self.operate(async move |mut operator| {
            let request = unregister_broker::Request { broker_id: node.0 };
            let mut others = operator.caller.state.brokers();
            others.retain(|&it| it != node);
            if let Some(broker) = operator.caller.pick(&others) {
                operator.caller.call_within(broker, &request, TIMEOUT).await;
            }
        })?;
        self.needs_election |= self.has_replicas(node);
        Ok(())
    }

    fn has_replicas(&self, node: NodeId) -> bool {
        let image = self.state.image.borrow();
        let mut partitions = image.topics().flat_map(|it| &it.partitions);
        partitions.any(|it| it.replica(node).is_some())
    }

    /// Changes the configured timeouts of some nodes in a rolling restart.
    pub(super) fn change_timeouts(&mut self) -> Checked {
        let session_timeout_ms = self.rng.pick(self.state.plan.session_timeouts_ms());
        let replica_lag_ms = self.rng.pick(&[1_000, 3_000, 30_000]);
        self.trace(&format!(
            "new timeouts: {session_timeout_ms} ms and {replica_lag_ms} ms"
        ));
        for _ in 0..self.rng.between(1, 3) {
            let Some(node) = self.draw_node() else { break };
            let host = self.fleet.host(node);
            (host.session_timeout_ms, host.replica_lag_ms) = (session_timeout_ms, replica_lag_ms);
            self.stop(node)?;
            self.start(node);
            self.wait_until(TIMEOUT, |run| run.fleet.shards().contains_key(&node))?;
        }
        Ok(())
    }

    /// Moves a node to another address. Each of the other nodes has the new address in its
    /// configuration from its next start.
    pub(super) fn change_address(&mut self, node: NodeId) -> Checked {
        self.stop(node)?;
        self.cluster.node(node).cluster_port.update(|port| port + 1);
        self.repair_within(500, node, Repair::Start);
        // A node that has moved too, and has not registered yet, cannot be found by the only voter.
        // It must find the voter, so it needs the new address.
        for other in self.fleet.started() {
            let broker = self.cluster.node(other);
            let is_unknown = broker.cluster_port.get() != CLUSTER_PORT && !broker.is_ready();
            if is_unknown && self.voters() == [node] {
                self.kill(other, Crash::Process);
                self.start(other);
            }
        }
        Ok(())
    }

    /// Starts a member with a file that lacks the authorizer, if the cluster has an ACL. It must exit
    /// with an error rather than serve everyone.
    fn start_unprotected(&mut self, node: NodeId) -> Checked {
        if !self.state.rules.borrow().has_lasting_acl() {
            return Ok(());
        }
        self.stop(node)?;
        self.trace(&format!("node {node} starts without an authorizer"));
        let broker = self.cluster.node(node);
        broker.configure(self.fleet.config_without_authorizer(node));
        broker.start(1);
        broker.leave_down();
        self.wait_until(HEALING_TIMEOUT, |run| {
            let broker = run.cluster.node(node);
            broker.is_ready() || !broker.host.is_running()
        })?;
        let failure = self.cluster.node(node).failure();
        if !failure
            .as_ref()
            .is_some_and(|it| it.contains("no authorizer"))
        {
            let what = format!("node {node} lacks the authorizer, and its failure is {failure:?}");
            return self.fail("nodes", what);
        }
        self.start(node);
        self.heal()
    }

    /// Starts a member without `quorum.voters`. It must exit with an error rather than serve
    /// clients as a standalone node. Before that, it may start with another incomplete file.
    pub(super) fn start_alone(&mut self, node: NodeId) -> Checked {
        self.heal()?;
        self.start_unprotected(node)?;
        // The quorum does not need the metadata of a node without a vote.
        let is_emptied = node.0 % 2 == 0 && !self.voters().contains(&node);
        self.stop(node)?;
        if is_emptied {
            self.cluster.empty_metadata(node);
        }
        self.trace(&format!("node {node} starts without quorum.voters"));
        let config = self.fleet.config(node, false);
        let broker = self.cluster.node(node);
        broker.configure(config);
        broker.start(1);
        broker.leave_down();
        let handle = broker.host.clone();
        self.wait_until(HEALING_TIMEOUT / 6, |_| !handle.is_running())?;
        let broker = self.cluster.node(node);
        if broker.is_ready() || broker.failure().is_none() {
            return self.fail(
                "nodes",
                format!(
                    "node {node} was started without quorum.voters, but does not exit with an error"
                ),
            );
        }
        self.start(node);
        if is_emptied {
            self.heal()?;
        }
        Ok(())
    }
}

/// Adds or removes a voter, like `riverrun cluster quorum --add` and `--remove`.
async fn set_vote(operator: &mut Operator, node: NodeId, should_vote: bool) -> Option<()> {
    let caller = &mut operator.caller;
    let broker = caller.any_broker();
    let quorum = caller
        .call_within(broker, &admin::describe_quorum(), TIMEOUT)
        .await?;
    let quorum = admin::quorum_described(quorum).ok()?;
    let member = quorum
        .voters
        .iter()
        .chain(&quorum.observers)
        .find(|it| it.node == node)?;
    for _ in 0..caller.rng.pick(&[1, 1, 2]) {
        if should_vote {
            caller
                .call_within(broker, &admin::add_voter(member, TIMEOUT), TIMEOUT)
                .await;
        } else {
            caller
                .call_within(broker, &admin::remove_voter(member), TIMEOUT)
                .await;
        }
    }
    Some(())
}
