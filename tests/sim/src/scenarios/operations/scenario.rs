//! The sequence of an operations run, from forming the cluster to the final audit.

use std::rc::Rc;

use runtime::sim::{Crash, NodeHandle};
use types::NodeId;

use super::fleet::Fleet;
use super::operator::Operator;
use super::plan::{Plan, Step};
use super::run::{Checked, HEALING_TIMEOUT, Repair, Run};
use super::state::State;
use super::{logins, security, workload};
use crate::harness::clients::committer;
use crate::harness::clients::group::Group;
use crate::harness::clients::offsets;
use crate::harness::clients::topic::Topic;
use crate::harness::cluster::Cluster;
use crate::history::{Durability, Event, History, Mark};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;
use crate::scenarios::transactions::Workload;

/// The driver takes no further step while this many faults are active.
const FAULTS_MAX: usize = 2;

/// Executes an operations run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let plan = Plan::draw(&mut rng);
    let cluster = Rc::new(Cluster::with_seed(seed, plan.hosts(), &rng));
    let fleet = Fleet::new(&cluster, &plan, &mut rng);
    let context = Rc::clone(&cluster.context);
    let state = Rc::new(State::new(plan, Rc::clone(&context)));
    let mut run = Run::new(cluster, &state, fleet, rng);
    run.trace(&format!("{:?}", state.plan));
    let transactions = Workload::draw(&context, seed, 4);
    let transactions = transactions.map(|it| it.with_latency(state.plan.latency));
    if run.execute(transactions).is_err() {
        run.trace("a guarantee is violated");
    }
    let mut history = context.take_history();
    if let Some(since) = run.lossy_since {
        history = excuse_transactions(&history, since);
    }
    let checked = state.violation().map_or(Ok(()), Err);
    let mut outcome = run.cluster.outcome_of(&history, checked, verbosity);
    let tally = state.tally.get();
    (outcome.tally.acknowledged, outcome.tally.read) = (tally.acknowledged, tally.read);
    outcome
}

/// Accepts what the transactional clients have reported after a loss of records, which can break a
/// transaction apart.
fn excuse_transactions(history: &History, since: Mark) -> History {
    let mut excused = History::default();
    for (mark, event) in history.events() {
        excused.push(match event {
            Event::Unexpected(what) if mark >= since && what.starts_with("transactions, at ") => {
                Event::Action(what.clone())
            }
            event => event.clone(),
        });
    }
    excused
}

impl Run {
    fn execute(&mut self, transactions: Option<Workload>) -> Checked {
        self.add_latency();
        for node in self.fleet.members() {
            self.start(node);
        }
        let is_formed = |run: &Self| run.fleet.shards().len() == run.fleet.members().len();
        self.wait_until(HEALING_TIMEOUT, is_formed)?;
        self.heal()?;
        let load = self.spawn(|it| workload::run(Rc::clone(&it.caller.state), it.caller.rng));
        self.start_group();
        self.start_security();
        let copiers = transactions
            .clone()
            .map(|it| self.spawn(async move |_| it.run().await));
        for _ in 0..2 {
            self.spawn(Operator::run);
        }
        for taken in 0..self.rng.between(3, 8) {
            if self.state.plan.fork_after == Some(taken) {
                self.provoke_fork()?;
            }
            self.state.operators_paused.set(false);
            self.take_backups();
            self.wait(1_200)?;
            self.wait_until(HEALING_TIMEOUT, |run| run.repairs.len() < FAULTS_MAX)?;
            if self.monitor.is_suspended {
                self.heal()?;
            }
            let step = self.rng.pick(&self.state.plan.steps);
            if let Some(node) = self.draw_node() {
                self.trace(&format!("{step:?}, node {node}"));
                self.take(step, node)?;
            }
            if self.monitor.is_suspended {
                self.heal()?;
            }
        }
        self.wait(1_000)?;
        self.heal()?;
        if self.state.plan.has_acls {
            let nodes = self.state.brokers();
            self.operate(|it| security::audit(it.caller, nodes))?;
            let nodes = self.state.brokers();
            self.operate(|it| logins::audit(it.caller, nodes))?;
        }
        self.audit_configs()?;
        self.state.context.finish();
        self.await_client(
            &load,
            "a producer gets no acknowledgement from a healthy cluster",
        )?;
        if let (Some(transactions), Some(copiers)) = (transactions, copiers) {
            if self.lossy_since.is_some() {
                self.cluster.simulation.crash(&copiers, Crash::Process);
                self.await_closed_transactions()?;
            } else {
                self.await_client(&copiers, "transactions or a group do not finish")?;
                let audit = self.spawn(async move |_| transactions.audit().await);
                self.await_client(&audit, "the audit of transactions does not finish")?;
            }
        }
        self.audit()?;
        self.audit_group()
    }

    /// Waits for a client that must finish in a healthy cluster.
    fn await_client(&mut self, client: &NodeHandle, failure: &str) -> Checked {
        if self.wait_until(HEALING_TIMEOUT, |_| !client.is_running())? {
            return Ok(());
        }
        self.fail("healing", failure.to_owned())
    }

    /// Adds latency to all links of one node, and to a few other links.
    fn add_latency(&mut self) {
        let (latency, hosts) = (self.state.plan.latency, self.cluster.ids());
        let distant = self.rng.pick(&self.fleet.members());
        for (index, &near) in hosts.iter().enumerate() {
            for &far in &hosts[..index] {
                if !latency.is_zero() && ([near, far].contains(&distant) || self.rng.percent(10)) {
                    self.trace(&format!("nodes {near} and {far} are {latency:?} apart"));
                    let ends = [self.cluster.host(near), self.cluster.host(far)];
                    self.cluster.simulation.set_latency(ends, latency);
                    let bandwidth = types::ByteCount::mib(8);
                    self.cluster.simulation.set_bandwidth(ends, bandwidth);
                }
            }
        }
    }

    fn take(&mut self, step: Step, node: NodeId) -> Checked {
        match step {
            Step::Fault(fault) => self.suffer(node, fault)?,
            Step::Crash => {
                self.crash(node);
                self.repair_within(2_500, node, Repair::Start);
            }
            Step::Burst => self.burst()?,
            Step::ChangeVote => self.change_vote(node)?,
            Step::AddNode => self.add_node()?,
            Step::RemoveNode => self.remove_node(node)?,
            Step::ChangeTimeouts => self.change_timeouts()?,
            Step::ChangeAddress => self.change_address(node)?,
            Step::StartAlone => self.start_alone(node)?,
            Step::RecoverQuorum => self.recover_quorum()?,
            Step::RestoreDisk | Step::RestoreMetadata => self.lose_disk(node, step)?,
        }
        Ok(())
    }

    fn start_security(&mut self) {
        if self.state.plan.has_acls {
            self.spawn(|it| security::change(it.caller));
            let mut nodes = self.cluster.ids();
            nodes.retain(|&it| self.state.plan.is_broker(it));
            for node in nodes {
                self.spawn(|it| security::probe(it.caller, node));
                self.spawn(|it| logins::probe(it.caller, node));
            }
        }
    }

    fn start_group(&mut self) {
        let mut topics = self.state.live_topics().into_iter();
        let first = topics.find(|it| it.plan.name == self.state.plan.topics[0].name);
        let Some(first) = first.filter(|_| self.state.plan.has_group) else {
            return;
        };
        let topic = Rc::new(Topic::new(
            &first.plan.name,
            first.id,
            first.plan.partitions,
            Durability::Group,
        ));
        let (context, rng) = (Rc::clone(&self.state.context), &mut self.rng);
        let group = context.open_group(|number| Group::new(number, &topic, rng));
        self.spawn(|it| committer::run(context, group, it.caller.rng));
    }

    /// Dooms the group's topic, so that the group's offsets are no longer checked.
    pub(super) fn end_group(&self) {
        for group in self.state.context.groups() {
            group.topic.doom();
            let topic = group.topic.id;
            self.state
                .context
                .record_event(Event::TopicDeletionRequested { topic });
        }
    }

    fn audit_group(&mut self) -> Checked {
        let audit = self.spawn(async |mut it| {
            offsets::observe_all(&it.caller.state.context, &mut it.caller.rng).await;
        });
        self.await_client(&audit, "no coordinator returns the committed offsets")
    }
}
