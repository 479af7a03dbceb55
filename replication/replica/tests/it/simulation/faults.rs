//! Fault injection. A disk is lost only if the durability guarantee covers the loss.

use crate::simulation::disk::Disk;
use crate::simulation::messages::{Event, Nodes};
use crate::simulation::process::Process;
use crate::simulation::world::{CONTROLLER, World};

impl World {
    /// Kills a process and restarts it after `pause_ms`.
    pub(crate) fn stop(&mut self, node: usize, pause_ms: u64) {
        let it = &mut self.nodes[node];
        (it.is_up, it.paused_until) = (false, 0);
        it.process = Process::default();
        it.generation += 1;
        let generation = it.generation;
        self.after(pause_ms, Event::Start { node, generation });
    }

    /// Draws a downtime. Half of them are far shorter than the fencing timeout.
    fn downtime(&mut self) -> u64 {
        if self.rng.permille(500) {
            self.rng.between(1, 30)
        } else {
            self.rng.between(50, 4_000)
        }
    }

    fn crash(&mut self, node: usize, loses_power: bool) {
        let pause = self.downtime();
        self.log(|| format!("{node} crashes for {pause} ms; loses power: {loses_power}"));
        self.stop(node, pause);
        if loses_power {
            let written = self.nodes[node].disk.unsynced.len();
            let kept = self.rng.below(written + 1);
            let it = &mut self.nodes[node];
            it.disk.lose_power(kept);
            it.boot += 1;
            if self.is_os() {
                self.lost_data(node);
            }
        }
    }

    /// Shuts a broker down cleanly, which syncs all data and writes the marker.
    fn shut_down(&mut self, node: usize) {
        let it = &mut self.nodes[node];
        let Some(epoch) = it.process.broker_epoch.filter(|_| it.is_up) else {
            return;
        };
        it.disk.sync(it.disk.entry_count());
        it.disk.clean_shutdown = Some(epoch);
        let reboots = self.rng.permille(500);
        self.nodes[node].boot += u64::from(reboots);
        let pause = self.downtime();
        self.log(|| format!("{node} shuts down for {pause} ms; reboots: {reboots}"));
        self.stop(node, pause);
    }

    fn take_disk(&mut self, node: usize) {
        let hit = self.invariants.hit().with(node);
        let is_mild = !self.profile.is_harsh;
        if !self.invariants.survives(hit) || is_mild && hit.count() > (self.count - 1) / 2 {
            return;
        }
        let pause = self.downtime();
        self.stop(node, pause);
        self.nodes[node].boot += 1;
        let log = &self.nodes[node].disk.synced;
        let (start, high_watermark) = (log.start, log.high_watermark);
        if self.kind.alters_records && self.rng.permille(700) {
            let disk = &mut self.nodes[node].disk;
            disk.lose_power(0);
            let from = high_watermark + self.rng.below(3);
            disk.synced.fork(from);
            disk.has_unreported_loss = true;
            self.log(|| format!("the disk of {node} has other records from {from} on"));
        } else if high_watermark > start && self.rng.permille(300) {
            let end = start + self.rng.below(high_watermark - start);
            let disk = &mut self.nodes[node].disk;
            disk.lose_power(0);
            disk.synced.lose_from(end);
            self.log(|| format!("the disk of {node} has lost records from {end} on"));
        } else {
            self.replace_disk(node);
        }
        self.lost_data(node);
    }

    fn replace_disk(&mut self, node: usize) {
        let directory = self.rng.bits();
        let returns = self.rng.permille(400);
        let it = &mut self.nodes[node];
        let old = it.spare_disk.take().filter(|_| returns);
        let new = old.unwrap_or_else(|| Disk::blank(directory, it.boot));
        let mut old = std::mem::replace(&mut it.disk, new);
        old.lose_power(0);
        it.spare_disk = Some(old);
        let directory = self.nodes[node].disk.directory;
        self.log(|| format!("{node} has another disk, {directory}"));
    }

    pub(crate) fn crash_rack(&mut self, loses_power: bool) {
        for node in 0..self.count {
            if self.rng.permille(800) {
                self.crash(node, loses_power);
            }
        }
    }

    pub(crate) fn inject_fault(&mut self) {
        let node = self.rng.below(self.count);
        match self.rng.between(0, 105) {
            0..=17 => {
                let loses_power = self.rng.permille(500);
                self.crash(node, loses_power);
            }
            18..=24 => {
                let loses_power = self.rng.permille(600);
                self.crash_rack(loses_power);
                if self.rng.permille(400) {
                    let delay = self.rng.between(2, 150);
                    self.after(delay, Event::RackPowerFails);
                }
            }
            25..=34 => self.take_disk(node),
            35..=59 => self.partition_network(node),
            60..=69 => {
                let pause = self.rng.between(50, 4_000);
                if self.nodes[node].is_up {
                    self.nodes[node].paused_until = self.now_ms + pause;
                }
            }
            70..=77 => {
                let is_slow = self.rng.permille(500);
                let slow_ms = self.rng.between(5, 500);
                self.nodes[node].slow_ms = if is_slow { slow_ms } else { 0 };
            }
            78..=85 => self.change_minimum(),
            86..=90 => self.move_leader(),
            91..=95 => self.shut_down(node),
            96..=98 => self.delete_records(node),
            _ => self.is_blocked = Default::default(),
        }
    }

    fn change_minimum(&mut self) {
        let most = u64::try_from(self.count).unwrap();
        let min_isr = if self.rng.permille(500) {
            2
        } else {
            usize::try_from(self.rng.between(1, most)).unwrap()
        };
        if !self.is_os() && !self.invariants.survives_minimum(min_isr) {
            return;
        }
        self.set_minimum(min_isr);
        for node in 0..self.count {
            let delay = self.rng.between(0, 2_000);
            self.after(delay, Event::MinimumInFile { node, min_isr });
        }
    }

    fn partition_network(&mut self, node: usize) {
        let hosts: Vec<usize> = (0..self.count).chain([CONTROLLER]).collect();
        let other = hosts[self.rng.below(hosts.len())];
        match self.rng.between(0, 5) {
            // The node is isolated from the cluster, but clients can still reach it.
            0 => {
                for host in hosts {
                    (self.is_blocked[node][host], self.is_blocked[host][node]) = (true, true);
                }
            }
            1 => hosts
                .into_iter()
                .for_each(|host| self.is_blocked[node][host] = true),
            2 => (self.is_blocked[node][other], self.is_blocked[other][node]) = (true, true),
            3 => self.is_blocked[node][other] = true,
            // The leader receives no metadata, but its heartbeats keep it from being fenced.
            4 => {
                if let Some(leader) = self.controller.metadata.leader {
                    self.is_blocked[CONTROLLER][leader] = true;
                }
            }
            _ => self.is_blocked[other][node] = true,
        }
        self.log(|| format!("the network is partitioned at {node}, {other}"));
    }

    pub(crate) fn heal(&mut self) {
        self.log(|| "everything heals".to_owned());
        self.is_blocked = Default::default();
        (self.profile.loss_permille, self.profile.late_permille) = (0, 0);
        for node in 0..self.count {
            let it = &mut self.nodes[node];
            (it.paused_until, it.slow_ms) = (0, 0);
            let generation = it.generation;
            if !it.is_up {
                self.after(100, Event::Start { node, generation });
            }
        }
    }

    /// Records that a node has lost data.
    fn lost_data(&mut self, node: usize) {
        let disk = &self.nodes[node].disk;
        let (directory, incarnation) = (disk.directory, disk.incarnation + 1);
        let epoch = self.controller.metadata.leader_epoch;
        self.invariants
            .lost_data(node, directory, incarnation, epoch);
    }

    /// Records that replicas have joined the ISR, which means that they have recovered any lost
    /// data.
    pub(crate) fn joined(&mut self, nodes: Nodes) {
        for node in nodes.iter() {
            let directory = self.controller.directories[node];
            let incarnation = self.controller.incarnations[node];
            self.invariants.joined(node, directory, incarnation);
        }
    }
}
