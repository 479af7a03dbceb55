//! Arranges the faults that can fork the metadata, which independent draws rarely combine.
//!
//! A voter is backed up, a minority of the voters falls behind, and the others commit changes. The
//! voter is then restored, and meets that minority before the nodes that have the changes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::Crash;
use types::{Incarnation, NodeId, TopicId};

use super::plan::Step;
use super::run::{Checked, HEALING_TIMEOUT, Repair, Run};
use super::state::Partition;
use crate::harness::fault::Fault;
use crate::harness::injection::{Direction, Injection};

/// The time for which a restarted node is awaited.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);

impl Run {
    pub(super) fn provoke_fork(&mut self) -> Checked {
        self.heal()?;
        let (placed, partitions) = (self.placements(), self.state.live_partitions());
        let with_end = |it: Rc<Partition>| {
            let end = it.ledger.borrow().end();
            (it, end)
        };
        let mut old_records: Vec<_> = partitions.into_iter().map(with_end).collect();
        if !self.can_lose_disk()? {
            return Ok(());
        }
        let (restored, lagging) = self.draw_sides();
        self.trace(&format!(
            "node {restored} will be restored beside {lagging:?}"
        ));
        self.back_up(restored);
        if self.rng.percent(25) {
            // The other voters see a later start, so they recognize the copy.
            self.crash(restored);
            self.start(restored);
            self.can_lose_disk()?;
        }
        let mut current = self.fleet.members();
        current.retain(|it| *it != restored && !lagging.contains(it));
        for &node in &lagging {
            self.leave_behind(node);
        }
        self.advance_metadata(&current)?;

        self.crash(restored);
        self.repair_within(300, restored, Repair::Start);
        let now = self.cluster.simulation.now();
        for &node in &lagging {
            let end = now.after(Duration::from_millis(self.rng.between(0, 1_000)));
            let faults = self.repairs.iter_mut().filter(|it| it.1 == node);
            faults.for_each(|it| it.0 = end);
        }
        if self.rng.percent(40) {
            let voters = self.voters();
            current.retain(|it| voters.contains(it));
        }
        for node in current {
            self.kill(node, Crash::Power);
            let outage = Duration::from_millis(self.rng.between(2_500, 6_000));
            self.repairs.push((now.after(outage), node, Repair::Start));
        }
        let step = self.rng.pick(&[
            Step::RestoreDisk,
            Step::RestoreDisk,
            Step::RestoreDisk,
            Step::RestoreMetadata,
        ]);
        self.roll_back(restored, step);
        // An undone move has deleted the logs that the older metadata names.
        let moved = self.placements();
        old_records.retain(|(it, _)| {
            let id = (it.topic, it.index);
            placed.get(&id) == moved.get(&id)
        });
        if let Some(rollback) = &mut self.rollback {
            rollback.old_records = old_records;
        }
        self.heal()
    }

    /// Returns the logs of each partition.
    fn placements(&self) -> BTreeMap<(TopicId, i32), Vec<Incarnation>> {
        let logs = |partition: Rc<Partition>| {
            let replicas = self.state.metadata(&partition)?.replicas;
            let logs = replicas.iter().map(|it| it.incarnation).collect();
            Some(((partition.topic, partition.index), logs))
        };
        let partitions = self.state.live_partitions();
        partitions.into_iter().filter_map(logs).collect()
    }

    /// Draws the voter to restore, and the largest minority of the others. If the controller is in
    /// that minority, both histories go on with the same term.
    fn draw_sides(&mut self) -> (NodeId, Vec<NodeId>) {
        let mut voters = self.voters();
        let count = (voters.len() - 1) / 2;
        let controller = self.controller().filter(|_| count > 0);
        let mut lagging = Vec::from_iter(controller.filter(|_| self.rng.percent(70)));
        voters.retain(|it| !lagging.contains(it));
        while lagging.len() < count {
            lagging.push(voters.remove(self.rng.index(voters.len())));
        }
        (self.rng.pick(&voters), lagging)
    }

    /// Crashes a node, or freezes its machine so that it later resumes in the same role. The caller
    /// ends the fault.
    fn leave_behind(&mut self, node: NodeId) {
        self.state.healthy_since.borrow_mut().remove(&node);
        let end = self.cluster.simulation.now().after(HEALING_TIMEOUT);
        if self.rng.percent(65) {
            self.crash(node);
            self.repairs.push((end, node, Repair::Start));
            return;
        }
        for fault in [Fault::Partition, Fault::Pause] {
            let injected = self.cluster.inject(Injection {
                // A frozen machine's kernel receives nothing that the node could read later.
                links: Direction::In.links(node, &self.cluster.others(node)),
                ..self.cluster.draw(node, fault)
            });
            self.repairs.push((end, node, Repair::Heal(injected)));
        }
    }

    /// Lets the operators work, and restarts some nodes so that terms and leader epochs advance.
    fn advance_metadata(&mut self, nodes: &[NodeId]) -> Checked {
        let time = Duration::from_millis(self.rng.between(1_500, 3_000));
        self.wait_until(time, |_| false)?;
        for _ in 0..self.rng.pick(&[0, 0, 1, 1, 2]) {
            let node = self.rng.pick(nodes);
            self.crash(node);
            self.start(node);
            let is_ready = |run: &Self| run.fleet.shards().contains_key(&node);
            self.wait_until(RESTART_TIMEOUT, is_ready)?;
            self.wait(800)?;
        }
        Ok(())
    }
}
