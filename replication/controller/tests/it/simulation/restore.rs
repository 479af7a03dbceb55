//! Ends a run by restoring a broker from a snapshot, which also undoes changes to the metadata.

use controller::request::Registration;
use controller::{LogEnds, Request};
use types::TopicPartition;

use crate::simulation::node::Log;
use crate::simulation::world::World;

impl World {
    /// Lets a restored broker and some that have missed commits restart before all others, with the
    /// metadata of the latter. No record may be lost where their logs reveal the restore.
    pub(crate) fn restore_snapshot(&mut self) {
        let count = self.nodes.len();
        let restored = self.rng.below(count);
        let lagging = (restored + 1 + self.rng.below(count - 1)) % count;
        let snapshot = self.nodes[restored].disk.clone();
        self.replicate();
        let (mut first, others): (Vec<usize>, Vec<usize>) = (0..count)
            .filter(|&it| it != restored)
            .partition(|&it| it == lagging || self.rng.percent(25));
        for &node in &first {
            self.kill(node);
        }
        first.push(restored);
        let image = self.image().clone();
        self.wait();
        self.replicate();
        (0..count).for_each(|node| self.kill(node));
        self.nodes[restored].disk = snapshot;
        self.harness.controller.restore(image);
        self.ends = LogEnds::default();

        let mut revealed = self.partitions();
        revealed.retain(|&id| {
            let logs = self
                .replica_log(restored, id)
                .zip(self.replica_log(lagging, id));
            self.image().partition(id).unwrap().leader.is_some()
                && logs.is_some_and(|(copy, other)| copy.records.len() < other.high_watermark)
        });
        self.restart_after_crash(&first);
        self.restart_after_crash(&others);
        for id in revealed {
            let leader = self.image().partition(id).unwrap().leader;
            let leader = self.nodes.iter().position(|it| Some(it.id) == leader);
            let is_complete = |node| {
                let log = self.replica_log(node, id);
                log.is_some_and(|log| log.records.starts_with(&self.committed[&id]))
            };
            assert!(
                is_complete(leader.unwrap()) || !(0..count).any(is_complete),
                "the leader of {id} lacks committed records after a restore"
            );
        }
    }

    fn replicate(&mut self) {
        for _ in 0..self.rng.below(12) {
            for node in 0..self.nodes.len() {
                self.work(node);
                self.sync(node);
            }
        }
    }

    fn replica_log(&self, node: usize, id: TopicPartition) -> Option<&Log> {
        let replica = self.image().partition(id)?.replica(self.nodes[node].id)?;
        self.nodes[node].disk.logs.get(&replica.incarnation)
    }

    /// Registers brokers, and holds the elections that the running ones allow.
    fn restart_after_crash(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.start(node);
            let this = &self.nodes[node];
            let process = this.process.as_ref().unwrap();
            let stopped = self.nodes.iter().filter(|it| it.process.is_none());
            let registration = Registration {
                replaces: self.image().broker(this.id).map(|it| it.epoch),
                stopped_runs: vec![[0; 16]],
                restarting: stopped.map(|it| it.id).collect(),
                ..this.registration(process, false)
            };
            let start = process.start;
            let epoch = self.handle_registration(start, registration).unwrap();
            self.nodes[node].process.as_mut().unwrap().epoch = Some(epoch);
        }
        for node in 0..self.nodes.len() {
            self.catch_up(node);
            self.report_log_ends(node);
        }
        let request = Request::RecoverPartitions(self.ends.clone());
        self.commit(&request).unwrap();
    }
}
