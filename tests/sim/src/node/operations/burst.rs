//! Several faults and actions in quick succession, all around one partition.
//!
//! Many races need an operation, a replica that misses it and a new leader within a fraction of a second. Independent
//! steps would take thousands of runs to coincide like that.

use std::rc::Rc;
use std::time::Duration;

use broker::controller::ControllerDriver;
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

impl Run<'_> {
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
            let until = self.simulation.now().after(Duration::from_millis(2_500));
            partition.idle_until.set(Some(until));
            self.wait_until(Duration::from_millis(350), |_| false)?;
        }
        let action = self.rng.pick(ACTIONS);
        let is_interrupted = action != Action::DeleteRecords && self.rng.percent(75);
        if is_interrupted {
            self.begin(action, partition, follower);
            let changes = self.rng.between(1, 3);
            self.await_decisions(partition, changes);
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

    fn begin(&mut self, action: Action, partition: &Rc<Partition>, follower: NodeId) {
        let focus = Some((Rc::clone(partition), follower));
        self.spawn(async move |mut operator| {
            operator.focus = focus;
            operator.take(action).await;
        });
    }

    /// Runs until the instant at which the controller has changed a partition so many times. Other nodes have not
    /// applied the last change yet.
    fn await_decisions(&self, partition: &Partition, count: u64) {
        let shards = self
            .controller()
            .and_then(|it| self.fleet.shards().remove(&it));
        let Some(controller) = shards.and_then(|it| it[0].try_service::<ControllerDriver>()) else {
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
                .simulation
                .run_until(Duration::from_millis(400), || epoch() != before)
                .is_err()
            {
                return;
            }
        }
    }

    fn is_available(&self, node: NodeId) -> bool {
        !self.has_fault(node) && self.fleet.select(|it| it.is_started).contains(&node)
    }
}
