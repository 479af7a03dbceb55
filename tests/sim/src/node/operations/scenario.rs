//! The sequence of an operations run, from forming the cluster to the final audit.

use std::rc::Rc;

use runtime::sim::Simulation;
use types::NodeId;

use super::fleet::Fleet;
use super::operator::Operator;
use super::plan::{Plan, Step};
use super::run::{Checked, HEALING_MAX, Repair, Run};
use super::state::State;
use super::workload;
use crate::node::broker::PORT;
use crate::node::context::ClientContext;
use crate::outcome::Outcome;
use crate::outcome::Telling;
use crate::rng::Rng;

/// The driver takes no further step while this many faults are active.
const FAULTS_MAX: usize = 2;

/// Executes an operations run.
pub(crate) fn live(seed: u64, telling: Telling) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let plan = Plan::draw(&mut rng);
    let fleet = Fleet::new(&simulation, &plan, &mut rng);
    let brokers = fleet
        .hosts()
        .map(|(_, host)| host.broker.node.address(PORT));
    let context = Rc::new(ClientContext::of_cluster(brokers.collect()));
    let state = Rc::new(State::new(plan, Rc::clone(&context)));
    let mut run = Run::new(&simulation, &state, fleet, rng);
    run.trace(&format!("{:?}", state.plan));
    if run.play().is_err() {
        run.trace("a guarantee is violated");
    }
    let history = context.take_history();
    if telling == Telling::History {
        history.print();
    }
    let mut outcome = Outcome::judge(&history, simulation.trace_hash(), simulation.now());
    outcome.violations.extend(state.violation());
    state.count(|tally| tally.virtual_ms = outcome.tally.virtual_ms);
    outcome.tally = state.tally.get();
    run.end();
    outcome
}

impl Run<'_> {
    fn play(&mut self) -> Checked {
        self.add_latency();
        for node in self.fleet.members() {
            self.start(node);
        }
        let is_formed = |run: &Self| run.fleet.shards().len() == run.fleet.members().len();
        self.wait_until(HEALING_MAX, is_formed)?;
        self.heal()?;
        let load = self.spawn(|it| workload::run(Rc::clone(&it.caller.state), it.caller.rng));
        self.start_group();
        for _ in 0..2 {
            self.spawn(Operator::run);
        }
        for _ in 0..self.rng.between(3, 8) {
            self.state.operators_rest.set(false);
            self.take_backups();
            self.wait(1_200)?;
            self.wait_until(HEALING_MAX, |run| run.repairs.len() < FAULTS_MAX)?;
            let step = self.rng.pick(&self.state.plan.steps);
            if let Some(node) = self.draw_node() {
                self.trace(&format!("{step:?}, node {node}"));
                self.take(step, node)?;
            }
        }
        self.wait(1_000)?;
        self.heal()?;
        self.audit_configs()?;
        self.state.context.finish();
        if !self.wait_until(HEALING_MAX, |_| !load.is_running())? {
            return self.fail(
                "healing",
                "a producer gets no acknowledgement from a healthy cluster".to_owned(),
            );
        }
        self.audit()?;
        self.audit_group()
    }

    /// Adds latency to all links of one node, and to a few other links.
    fn add_latency(&mut self) {
        let (latency, hosts) = (self.state.plan.latency, self.fleet.select(|_| true));
        let distant = self.rng.pick(&self.fleet.members());
        for (index, &near) in hosts.iter().enumerate() {
            for &far in &hosts[..index] {
                if !latency.is_zero() && ([near, far].contains(&distant) || self.rng.percent(10)) {
                    self.trace(&format!("nodes {near} and {far} are {latency:?} apart"));
                    let ends = [&self.fleet.handle(near), &self.fleet.handle(far)];
                    self.simulation.set_latency(ends, latency);
                }
            }
        }
    }

    fn take(&mut self, step: Step, node: NodeId) -> Checked {
        match step {
            Step::Kill => {
                self.crash(node);
                self.repair_within(2_500, node, Repair::Start);
            }
            Step::Stop => {
                self.stop(node)?;
                self.repair_within(2_500, node, Repair::Start);
            }
            Step::Pause => self.pause(node, 3_500),
            Step::Burst => self.burst()?,
            Step::Cut => self.cut(node),
            Step::SlowDisk => self.slow_disk(node),
            Step::Blackout => self.blackout(),
            Step::ChangeVote => self.change_vote(node)?,
            Step::AddNode => self.add_node()?,
            Step::RemoveNode => self.remove_node(node)?,
            Step::ChangeTimeouts => self.change_timeouts()?,
            Step::ChangeAddress => self.change_address(node)?,
            Step::StartAlone => self.start_alone(node)?,
            Step::RecoverQuorum => self.recover_quorum()?,
            Step::ReplaceDisk | Step::RestoreDisk | Step::RestoreMetadata => {
                self.lose_disk(node, step)?;
            }
            Step::DeleteFiles => self.delete_files(node)?,
            Step::DamageSegment => self.damage_segment(node)?,
        }
        Ok(())
    }
}
