//! Injects broker shutdowns, crashes and data loss.

use types::{Incarnation, TopicPartition};

use crate::simulation::node::{Disk, Log};
use crate::simulation::world::{Message, World};

impl World {
    /// Data loss is injected only above level 1, which does not record disks.
    pub(crate) fn may_lose_data(&self) -> bool {
        self.image()
            .brokers()
            .all(|(_, broker)| broker.level_max > 1)
    }

    pub(crate) fn stop_cleanly(&mut self, node: usize) {
        self.nodes[node].process = None;
        self.nodes[node].disk.logs.values_mut().for_each(Log::sync);
    }

    pub(crate) fn kill(&mut self, node: usize) {
        if self.nodes[node].process.take().is_some() {
            let disk = &mut self.nodes[node].disk;
            for log in disk.logs.values_mut() {
                log.lose_power(&mut self.rng);
            }
        }
    }

    pub(crate) fn start(&mut self, node: usize) {
        if self.nodes[node].process.is_none() {
            let start = self.next();
            self.nodes[node].start(start);
        }
    }

    /// Starts a controlled shutdown if the broker is running, and otherwise corrupts one of its
    /// logs.
    pub(crate) fn inject_fault(&mut self, node: usize) {
        if let Some(process) = &mut self.nodes[node].process {
            process.is_stopping = true;
            return;
        }
        if !self.may_lose_data() {
            return;
        }
        let disk = &mut self.nodes[node].disk;
        let logs: Vec<Incarnation> = disk.logs.keys().copied().collect();
        if let Some(log) = self.rng.pick(&logs) {
            let damaged = disk.logs.get_mut(&log).unwrap();
            damaged.corrupt(&mut self.rng);
            disk.lost.insert(log);
        }
    }

    /// Lets a leader commit what it can and then kills it. The other brokers then learn of the new
    /// leader.
    pub(crate) fn crash_leader(&mut self, id: TopicPartition) {
        let leader = self.image().partition(id).and_then(|it| it.leader);
        let Some(node) = self.nodes.iter().position(|it| Some(it.id) == leader) else {
            return;
        };
        self.write(node, id);
        self.sync(node);
        self.kill(node);
        self.wait();
        (0..self.nodes.len()).for_each(|node| self.write(node, id));
    }

    /// Crashes a broker, corrupts all of its logs and restarts it immediately.
    pub(crate) fn restart_with_data_loss(&mut self, node: usize) {
        if !self.may_lose_data() {
            return;
        }
        self.kill(node);
        let disk = &mut self.nodes[node].disk;
        for (&incarnation, log) in &mut disk.logs {
            log.corrupt(&mut self.rng);
            disk.lost.insert(incarnation);
        }
        self.start(node);
        (0..4).for_each(|_| self.send_heartbeat(node));
    }

    /// Replaces a broker's disk and then restores the original. Finally kills the broker and
    /// delivers its delayed registrations.
    pub(crate) fn swap_disks(&mut self, node: usize) {
        if !self.may_lose_data() {
            return;
        }
        for _ in 0..2 {
            self.kill(node);
            self.wait();
            let blank = Disk::blank(self.next());
            let this = &mut self.nodes[node];
            let disk = this.spare_disk.take().unwrap_or(blank);
            this.spare_disk = Some(std::mem::replace(&mut this.disk, disk));
            self.start(node);
            self.wait();
            for id in self.partitions() {
                self.write(node, id);
            }
        }
        self.kill(node);
        self.wait();
        let id = self.nodes[node].id;
        let is_late =
            |message: &Message| matches!(message, Message::Registration(_, it) if it.node == id);
        let (late, others): (Vec<_>, _) = self.in_flight.drain(..).partition(is_late);
        self.in_flight = others;
        for message in late {
            self.handle(message);
        }
    }

    /// Advances time until dead brokers are fenced. Running brokers send heartbeats and catch up
    /// meanwhile.
    pub(crate) fn wait(&mut self) {
        for _ in 0..3 {
            for node in 0..self.nodes.len() {
                self.send_heartbeat(node);
                self.catch_up(node);
            }
            self.advance_time(800);
        }
    }
}
