//! Process, network and disk faults. A lasting fault schedules its own repair, and the run
//! continues in the meantime.

use std::time::Duration;

use runtime::sim::Crash;
use types::NodeId;

use super::fleet::Backup;
use super::plan::{Cleanup, Step};
use super::run::{Checked, Repair, Run};
use crate::harness::damage::{self, Segment};
use crate::harness::fault::{Class, Fault};
use crate::harness::injection::{Direction, Injection};

impl Run {
    /// Draws a running node that has no fault, favoring partition leaders and the controller.
    pub(super) fn draw_node(&mut self) -> Option<NodeId> {
        let mut nodes = self.fleet.started();
        nodes.retain(|&it| !self.has_fault(it));
        let partitions = self.state.live_partitions();
        let leaders = partitions
            .iter()
            .filter_map(|it| self.state.metadata(it)?.leader);
        let leaders: Vec<NodeId> = leaders
            .chain(self.controller())
            .filter(|it| nodes.contains(it))
            .collect();
        let candidates = if leaders.is_empty() || self.rng.percent(50) {
            nodes
        } else {
            leaders
        };
        (!candidates.is_empty()).then(|| self.rng.pick(&candidates))
    }

    pub(super) fn repair_within(&mut self, most_ms: u64, node: NodeId, repair: Repair) {
        let time = Duration::from_millis(self.rng.between(0, most_ms));
        self.state.healthy_since.borrow_mut().remove(&node);
        self.repairs
            .push((self.cluster.simulation.now().after(time), node, repair));
    }

    /// Injects a fault, which lasts for a random time.
    pub(super) fn suffer(&mut self, node: NodeId, fault: Fault) -> Checked {
        match fault {
            Fault::Stop => {
                self.stop(node)?;
                self.repair_within(2_500, node, Repair::Start);
            }
            Fault::Blackout => self.blackout(),
            Fault::Pause => self.pause(node, 3_500),
            Fault::Partition => self.cut(node),
            Fault::ReplacedDisk => self.lose_disk(node, Step::Fault(fault))?,
            Fault::DamagedSegment => self.damage_segment(node)?,
            Fault::BadMetadata => self.damage_metadata(node)?,
            _ if fault.is_damage() && !self.can_lose_disk()? => {}
            _ => {
                let mut injection = self.cluster.draw(node, fault);
                if fault.class() == Class::Disk {
                    injection.time_max_ms = 2_000;
                }
                self.inject(injection);
            }
        }
        Ok(())
    }

    /// Injects a fault, and schedules its repair.
    fn inject(&mut self, injection: Injection) {
        let (node, time_max_ms) = (injection.node, injection.time_max_ms);
        let injected = self.cluster.inject(injection);
        if injected.down.is_empty() {
            return self.repair_within(time_max_ms, node, Repair::Heal(injected));
        }
        // Other steps postpone or cancel a start, so each is a repair of its own.
        for node in self.cluster.lift(injected) {
            self.repair_within(time_max_ms, node, Repair::Start);
        }
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        let crash = self.rng.pick(&[Crash::Process, Crash::Power]);
        self.kill(node, crash);
    }

    pub(super) fn pause(&mut self, node: NodeId, time_max_ms: u64) {
        self.inject(Injection {
            time_max_ms,
            ..self.cluster.draw(node, Fault::Pause)
        });
    }

    /// Partitions a node from one or all of the others, in one or both directions. Clients can
    /// still reach it.
    pub(super) fn cut(&mut self, node: NodeId) {
        let mut others = self.fleet.members();
        others.retain(|&it| it != node);
        if self.rng.percent(35) {
            others = vec![self.rng.pick(&others)];
        }
        self.cut_from(node, &others);
    }

    pub(super) fn cut_from(&mut self, node: NodeId, others: &[NodeId]) {
        let links = Direction::draw(&mut self.rng).links(node, others);
        self.cut_links(node, links, 3_500);
    }

    /// Cuts each link in one direction for a while, as a fault of `node`.
    pub(super) fn cut_links(
        &mut self,
        node: NodeId,
        links: Vec<(NodeId, NodeId)>,
        time_max_ms: u64,
    ) {
        self.inject(Injection {
            time_max_ms,
            links,
            ..self.cluster.draw(node, Fault::Partition)
        });
    }

    /// Crashes every running node.
    pub(super) fn blackout(&mut self) {
        for node in self.fleet.started() {
            self.crash(node);
            self.repair_within(400, node, Repair::Start);
        }
    }

    /// Backs up each disk that has no backup yet, and occasionally refreshes an existing backup.
    pub(super) fn take_backups(&mut self) {
        let restores = [Step::RestoreDisk, Step::RestoreMetadata];
        if !restores.iter().any(|it| self.state.plan.steps.contains(it)) {
            return;
        }
        if self.cluster.has_decay() {
            // A restore would bring back damage that counts as repaired.
            return;
        }
        let mut nodes = self.fleet.members();
        // A disk on which no node has become ready is as good as an empty one.
        nodes.retain(|it| self.monitor.epochs.revisions.contains_key(it));
        for node in nodes {
            if self.fleet.host(node).backup.is_none() || self.rng.percent(30) {
                self.back_up(node);
            }
        }
    }

    pub(super) fn back_up(&mut self, node: NodeId) {
        let voters = self.voters();
        let host = self.fleet.host(node);
        host.backup = Some(Backup {
            disk: self.cluster.host(node).copy_disk(),
            starts: Some(host.starts),
            voters,
        });
    }

    /// Waits until the cluster can tolerate the loss of a node's disk, and returns whether it can.
    /// It cannot while a segment may be damaged.
    pub(super) fn can_lose_disk(&mut self) -> Checked<bool> {
        if self.cluster.has_decay() {
            self.heal()?;
            self.await_repairs()?;
        }
        if self.state.context.has_damage.get() && !self.cluster.can_have(Fault::ReplacedDisk) {
            return Ok(false);
        }
        self.heal()?;
        self.state.operators_paused.set(false);
        self.wait(500)?;
        self.is_degraded = true;
        Ok(true)
    }

    /// Replaces a node's disk with an empty one, with a backup, or with a backup of its metadata
    /// log alone.
    pub(super) fn lose_disk(&mut self, node: NodeId, step: Step) -> Checked {
        if !self.can_lose_disk()? {
            return Ok(());
        }
        let voters = self.voters();
        let node = if self.rng.percent(50) {
            self.rng.pick(&voters)
        } else {
            node
        };
        let mut lagging = None;
        if self.rng.percent(50) {
            lagging = self.draw_node().filter(|&it| it != node);
        }
        if let Some(other) = lagging {
            // Take another node down first, so that it lacks data that the lost disk had.
            let (outage, now) = (
                Duration::from_millis(self.rng.between(100, 2_500)),
                self.cluster.simulation.now(),
            );
            self.crash(other);
            self.repairs
                .push((now.after(outage + outage / 8), other, Repair::Start));
            self.wait_until(outage, |_| false)?;
        }
        if self.rng.percent(50) {
            self.blackout();
        } else {
            self.crash(node);
            self.repair_within(1_000, node, Repair::Start);
        }
        if lagging.is_some() && self.rng.percent(60) {
            self.delay_up_to_date_nodes(&[Some(node), lagging]);
        }
        self.roll_back(node, step);
        Ok(())
    }

    /// Replaces the disk or the metadata of a node that is down.
    pub(super) fn roll_back(&mut self, node: NodeId, step: Step) {
        let backup = self.fleet.host(node).backup.clone();
        let backup = backup.filter(|_| step != Step::Fault(Fault::ReplacedDisk));
        match &backup {
            None => self.fleet.replace_disk(node),
            Some(backup) if step == Step::RestoreMetadata => {
                self.fleet.replace_metadata(node, &backup.disk);
            }
            Some(backup) => self.cluster.host(node).restore_disk(&backup.disk),
        }
        self.trace(&format!("node {node} has lost data: {step:?}"));
        self.begin_rollback(node, backup.as_ref(), step);
    }

    /// Keeps the voters that have the latest metadata down for longer than the others wait for them.
    /// Sometimes keeps the other nodes that have it down too.
    fn delay_up_to_date_nodes(&mut self, outdated: &[Option<NodeId>]) {
        let mut nodes = if self.rng.percent(50) {
            self.voters()
        } else {
            self.fleet.members()
        };
        nodes.retain(|&it| !outdated.contains(&Some(it)));
        for node in nodes {
            let is_start = |it: &(_, NodeId, Repair)| it.1 == node && matches!(it.2, Repair::Start);
            if self.repairs.extract_if(.., |it| is_start(it)).count() == 0 {
                if self.has_fault(node) || !self.cluster.node(node).is_started() {
                    continue;
                }
                self.crash(node);
            }
            let outage = Duration::from_millis(self.rng.between(1_000, 8_000));
            self.repairs.push((
                self.cluster.simulation.now().after(outage),
                node,
                Repair::Start,
            ));
        }
    }

    /// Damages the metadata log of a node while the others are healthy, as its replacement requires.
    fn damage_metadata(&mut self, node: NodeId) -> Checked {
        self.heal()?;
        if self.voters().len() >= 3 {
            let injection = self.cluster.draw(node, Fault::BadMetadata);
            let injected = self.cluster.inject(injection);
            self.wait(500)?;
            self.cluster.lift(injected);
            self.monitor.epochs.forget(node);
            self.repair_within(300, node, Repair::Start);
        }
        self.heal()
    }

    /// Damages a closed segment while its node is down, preferring compacted topics.
    pub(super) fn damage_segment(&mut self, node: NodeId) -> Checked {
        if !self.can_lose_disk()? {
            return Ok(());
        }
        self.crash(node);
        let segments = self.segments(node, "logs");
        let closed = segments
            .windows(2)
            .filter(|it| it[0].log == it[1].log && it[0].size > 0);
        let mut closed: Vec<&Segment> = closed.map(|it| &it[0]).collect();
        let topics = self.state.live_topics();
        let is_compacted = |segment: &&Segment| {
            let mut compacted = topics
                .iter()
                .filter(|it| it.plan.cleanup == Cleanup::Compaction);
            compacted.any(|it| it.id == segment.log.partition.topic)
        };
        if closed.iter().any(is_compacted) {
            closed.retain(is_compacted);
        }
        if closed.is_empty() {
            self.repair_within(300, node, Repair::Start);
        } else {
            // Favor the newest segments, which hold values whose tombstones have not been compacted
            // yet.
            let newest = closed.iter().filter(|it| {
                closed
                    .iter()
                    .all(|other| other.log != it.log || other.base_offset <= it.base_offset)
            });
            let newest: Vec<&Segment> = newest.copied().collect();
            let candidates = if self.rng.percent(70) {
                &newest
            } else {
                &closed
            };
            let segment = Some(self.rng.pick(candidates).path.clone());
            self.inject(Injection {
                time_max_ms: 300,
                segment,
                ..self.cluster.draw(node, Fault::DamagedSegment)
            });
            if self.rng.percent(50)
                && self.wait_until(Duration::from_secs(3), |run| {
                    run.fleet.shards().contains_key(&node)
                })?
            {
                // Let the node catch up, then isolate it from the peers that could repair the
                // segment.
                self.wait(100)?;
                self.cut(node);
            }
        }
        Ok(())
    }

    /// Lists the segments in a subdirectory of a node's data directory, sorted by log and base
    /// offset.
    pub(super) fn segments(&self, node: NodeId, folder: &str) -> Vec<Segment> {
        damage::segments(self.cluster.host(node), folder)
    }
}
