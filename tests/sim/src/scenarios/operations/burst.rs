//! Several faults and actions in quick succession, all around one partition.
//!
//! Many races need an operation, a replica that misses it and a new leader within a fraction of a
//! second. Independent steps would take thousands of runs to coincide like that.

use std::rc::Rc;
use std::time::Duration;

use types::NodeId;

use super::plan::Action;
use super::run::{Checked, Repair, Run};
use super::state::Partition;

const ACTIONS: &[Action] = &[
    Action::AwayAndBack,
    Action::AwayAndBack,
    Action::DeleteRecords,
    Action::DeleteRecords,
    Action::Reassign,
    Action::Options,
];

impl Run {
    pub(super) fn burst(&mut self) -> Checked {
        let partitions = self.state.live_partitions();
        let leader = |run: &Self, partition| run.state.metadata(partition)?.leader;
        let Some(partition) = partitions.get(self.rng.index(partitions.len().max(1))) else {
            return Ok(());
        };
        let mut followers = self.state.replicas(partition);
        followers.retain(|&it| Some(it) != leader(self, partition));
        let Some(&follower) = followers.get(self.rng.index(followers.len().max(1))) else {
            return Ok(());
        };
        self.trace(&format!(
            "around {}-{} and node {follower}",
            partition.name, partition.index
        ));
        if self.rng.percent(70) {
            let until = self
                .cluster
                .simulation
                .now()
                .after(Duration::from_millis(2_500));
            partition.idle_until.set(Some(until));
            self.wait_until(Duration::from_millis(350), |_| false)?;
        }
        let action = self.rng.pick(ACTIONS);
        if self.rng.percent(40) && self.outdate_leader(action, partition, follower)? {
            return Ok(());
        }
        let is_interrupted = action != Action::DeleteRecords && self.rng.percent(75);
        if is_interrupted {
            self.begin(action, partition, follower);
            let changes = self.rng.between(1, 3);
            if let Some(controller) = self.controller() {
                self.await_changes(controller, partition, changes);
            }
        }
        if let Some(leader) = leader(self, partition) {
            let controller = self.controller().filter(|_| action == Action::Options);
            match controller.or_else(|| is_interrupted.then_some(leader)) {
                Some(node) if self.is_available(node) => self.pause(node, 600),
                None if self.is_available(follower) => self.cut_from(follower, &[leader]),
                _ => {}
            }
            if is_interrupted && self.is_available(follower) && self.rng.percent(60) {
                self.cut_from(follower, &[leader]);
            }
        }
        self.begin(action, partition, follower);
        self.wait(100)?;
        if let Some(leader) = leader(self, partition).filter(|&it| self.is_available(it))
            && self.rng.percent(70)
        {
            self.crash(leader);
            self.repair_within(1_500, leader, Repair::Start);
        }
        Ok(())
    }

    /// Lets the leader apply one action, then partitions it from the controller. It keeps serving
    /// the follower, and receives the changes of the next action late and all at once. Returns
    /// `false` if the nodes are unavailable or one of them is the controller.
    fn outdate_leader(
        &mut self,
        action: Action,
        partition: &Rc<Partition>,
        follower: NodeId,
    ) -> Checked<bool> {
        let leader = self.state.metadata(partition).and_then(|it| it.leader);
        let (Some(leader), Some(controller)) = (leader, self.controller()) else {
            return Ok(false);
        };
        if [leader, follower].contains(&controller)
            || !self.is_available(leader)
            || !self.is_available(follower)
        {
            return Ok(false);
        }
        self.begin(action, partition, follower);
        self.await_changes(leader, partition, 2);
        self.cut_between(leader, controller, 2_500);
        self.wait(300)?;
        self.cut_between(follower, leader, 3_500);
        self.begin(action, partition, follower);
        self.await_changes(controller, partition, 2);
        self.wait(50)?;
        for (from, to) in [(leader, controller), (controller, leader)] {
            let (from, to) = (self.cluster.host(from), self.cluster.host(to));
            self.cluster.simulation.restore_link(from, to);
        }
        Ok(true)
    }

    fn cut_between(&mut self, node: NodeId, other: NodeId, most_ms: u64) {
        self.cut_links(node, vec![(node, other), (other, node)], most_ms);
    }

    fn begin(&mut self, action: Action, partition: &Rc<Partition>, follower: NodeId) {
        let focus = Some((Rc::clone(partition), follower));
        self.spawn(async move |mut operator| {
            operator.focus = focus;
            operator.take(action).await;
        });
    }

    /// Runs until the instant at which a node has applied `count` changes to a partition. If that
    /// node is the active controller, the others have not applied the last change yet.
    fn await_changes(&self, node: NodeId, partition: &Partition, count: u64) {
        let Some(controller) = self.fleet.controllers().remove(&node) else {
            return;
        };
        let epoch = || {
            let image = controller.image();
            let index = usize::try_from(partition.index).ok()?;
            Some(
                image
                    .topic(partition.topic)?
                    .partitions
                    .get(index)?
                    .partition_epoch,
            )
        };
        for _ in 0..count {
            let before = epoch();
            if self
                .cluster
                .simulation
                .run_until(Duration::from_millis(400), || epoch() != before)
                .is_err()
            {
                return;
            }
        }
    }

    fn is_available(&self, node: NodeId) -> bool {
        !self.has_fault(node) && self.fleet.started().contains(&node)
    }
}
