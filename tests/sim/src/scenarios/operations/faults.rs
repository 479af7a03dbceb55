//! Process, network and disk faults. A lasting fault schedules its own repair, and the run
//! continues in the meantime.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{Crash, DiskImage};
use storage::LogId;
use types::NodeId;

use super::fleet::Backup;
use super::plan::{Cleanup, Step};
use super::run::{Checked, Repair, Run};
use crate::scenarios::node::script::{FIRST_DIRECTORY, InjectedFault};

/// A segment file on a node's disk.
pub(super) struct Segment {
    pub(super) log: LogId,
    pub(super) base_offset: i64,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

impl Run<'_> {
    /// Draws a running node that has no fault, favoring partition leaders and the controller.
    pub(super) fn draw_node(&mut self) -> Option<NodeId> {
        let mut nodes = self.fleet.select(|it| it.is_started);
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
            .push((self.simulation.now().after(time), node, repair));
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        let crash = self.rng.pick(&[Crash::Process, Crash::Power]);
        self.kill(node, crash);
    }

    pub(super) fn pause(&mut self, node: NodeId, most_ms: u64) {
        self.simulation.pause(&self.fleet.handle(node));
        self.repair_within(most_ms, node, Repair::Resume);
    }

    pub(super) fn slow_disk(&mut self, node: NodeId) {
        self.fleet
            .handle(node)
            .set_disk(InjectedFault::SlowDisk.disk());
        self.repair_within(2_000, node, Repair::Disk);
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
        let (outgoing, incoming) = self.rng.pick(&[(true, true), (true, false), (false, true)]);
        let mut pairs: Vec<_> = others
            .iter()
            .filter(|_| outgoing)
            .map(|&it| (node, it))
            .collect();
        pairs.extend(others.iter().filter(|_| incoming).map(|&it| (it, node)));
        self.cut_links(node, pairs, 3_500);
    }

    /// Cuts each link in one direction for up to `most_ms`, as a fault of `node`.
    pub(super) fn cut_links(&mut self, node: NodeId, pairs: Vec<(NodeId, NodeId)>, most_ms: u64) {
        self.trace(&format!("cut: {pairs:?}"));
        for &(from, to) in &pairs {
            self.simulation
                .cut_link(&self.fleet.handle(from), &self.fleet.handle(to));
        }
        self.repair_within(most_ms, node, Repair::Join(pairs));
    }

    /// Crashes every running node.
    pub(super) fn blackout(&mut self) {
        for node in self.fleet.select(|it| it.is_started) {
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
            disk: host.broker.node.copy_disk(),
            starts: Some(host.starts),
            voters,
        });
    }

    /// Waits until the cluster can tolerate the loss of a node's disk, and returns whether it can.
    /// It cannot after a segment was damaged, because the damage persists until it is read.
    pub(super) fn can_lose_disk(&mut self) -> Checked<bool> {
        if self.state.context.has_damage.get() {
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
                self.simulation.now(),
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
        let backup = backup.filter(|_| step != Step::ReplaceDisk);
        match &backup {
            None => self.fleet.replace_disk(node),
            Some(backup) if step == Step::RestoreMetadata => {
                self.fleet.replace_metadata(node, &backup.disk);
            }
            Some(backup) => self.fleet.handle(node).restore_disk(&backup.disk),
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
                if self.has_fault(node) || !self.fleet.host(node).is_started {
                    continue;
                }
                self.crash(node);
            }
            let outage = Duration::from_millis(self.rng.between(1_000, 8_000));
            self.repairs
                .push((self.simulation.now().after(outage), node, Repair::Start));
        }
    }

    /// Inverts a byte in a closed segment while its node is down, preferring compacted topics.
    ///
    /// The node must be down because, like Kafka, a running node sends verified segments without
    /// reading them.
    pub(super) fn damage_segment(&mut self, node: NodeId) -> Checked {
        if !self.can_lose_disk()? {
            return Ok(());
        }
        self.crash(node);
        self.repair_within(300, node, Repair::Start);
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
        if !closed.is_empty() {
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
            let segment = self.rng.pick(candidates);
            let position = self.rng.between(0, segment.size - 1);
            self.trace(&format!(
                "node {node}: byte {position} of {} is damaged",
                segment.path.display()
            ));
            self.state.context.has_damage.set(true);
            self.fleet.handle(node).corrupt(&segment.path, position);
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

    /// Deletes a segment, or its whole log directory, while its node is down.
    pub(super) fn delete_files(&mut self, node: NodeId) -> Checked {
        if !self.can_lose_disk()? {
            return Ok(());
        }
        self.crash(node);
        self.repair_within(300, node, Repair::Start);
        let segments = self.segments(node, "logs");
        if let Some(segment) = segments.get(self.rng.index(segments.len().max(1))) {
            let folder = segment.path.parent().filter(|_| self.rng.percent(40));
            let path = folder.unwrap_or(&segment.path);
            self.trace(&format!("node {node}: {} is deleted", path.display()));
            self.state.context.has_damage.set(true);
            let handle = self.fleet.handle(node);
            let mut image = handle.copy_disk();
            image.replace_directory(path, &DiskImage::default());
            handle.restore_disk(&image);
        }
        Ok(())
    }

    /// Lists the segments in a subdirectory of a node's data directory, sorted by log and base
    /// offset.
    pub(super) fn segments(&self, node: NodeId, folder: &str) -> Vec<Segment> {
        let folder = Path::new(FIRST_DIRECTORY).join(folder);
        let segment = |(path, size): (PathBuf, u64)| {
            let (log, file) = path.strip_prefix(&folder).ok()?.to_str()?.split_once('/')?;
            Some(Segment {
                log: LogId::from_directory_name(log)?,
                base_offset: file.strip_suffix(".log")?.parse().ok()?,
                path,
                size,
            })
        };
        let files = self.fleet.handle(node).files().into_iter();
        let mut segments: Vec<Segment> = files.filter_map(segment).collect();
        segments.sort_by_key(|it| (it.log, it.base_offset));
        segments
    }
}
