//! Simulated replication: brokers write, fetch, commit and propose ISR changes.

use std::collections::{BTreeMap, BTreeSet};

use controller::LogEnd;
use controller::image::ReplicaState;
use controller::request::IsrProposal;
use types::{Incarnation, LeaderEpoch, NodeId, Offset, TopicPartition};

use crate::simulation::node::{LeaderState, Log};
use crate::simulation::world::{Message, World};

impl World {
    /// Makes a broker perform a random subset of the work for its partitions.
    pub(crate) fn work(&mut self, node: usize) {
        for id in self.partitions() {
            if self.rng.percent(50) {
                self.write(node, id);
            }
            if self.rng.percent(60) {
                self.fetch(node, id);
            }
            if self.rng.percent(40) {
                self.propose(node, id);
            }
        }
    }

    pub(crate) fn log(&mut self, node: usize, incarnation: Incarnation) -> &mut Log {
        self.nodes[node].disk.logs.entry(incarnation).or_default()
    }

    pub(crate) fn write(&mut self, node: usize, id: TopicPartition) {
        let Some((partition, incarnation)) = self.nodes[node].led(id) else {
            return;
        };
        let epoch = partition.leader_epoch;
        let (number, marker) = (self.next(), self.next());
        let begun = &self.nodes[node].process.as_ref().unwrap().leading;
        if begun
            .get(&id)
            .is_none_or(|leading| leading.epoch != epoch.get())
        {
            self.begin_epoch(node, id, (epoch, incarnation));
            self.log(node, incarnation)
                .records
                .push((epoch.get(), marker));
        }
        self.log(node, incarnation)
            .records
            .push((epoch.get(), number));
        self.advance_high_watermark(node, id);
    }

    /// Starts a leader's epoch, checking that the leader has every committed record.
    pub(crate) fn begin_epoch(
        &mut self,
        node: usize,
        id: TopicPartition,
        led: (LeaderEpoch, Incarnation),
    ) {
        let (epoch, incarnation) = led;
        let log = self.log(node, incarnation).clone();
        let is_current = self
            .image()
            .partition(id)
            .is_some_and(|it| it.leader_epoch == epoch);
        let committed = self.committed.entry(id).or_default();
        assert!(
            !is_current || log.records.starts_with(committed),
            "the leader of epoch {epoch} of {id} lacks committed records"
        );
        let process = self.nodes[node].process.as_mut().unwrap();
        let leading = LeaderState {
            epoch: epoch.get(),
            start: log.records.len(),
            ends: BTreeMap::new(),
            proposal: None,
        };
        process.leading.insert(id, leading);
    }

    /// Makes a follower report its durable end and fetch more records.
    pub(crate) fn fetch(&mut self, node: usize, id: TopicPartition) {
        let follower = &self.nodes[node];
        let Some(partition) = follower.view().and_then(|view| view.partition(id)) else {
            return;
        };
        let (unclean, epoch) = (partition.unclean_epoch, partition.leader_epoch);
        let replica = partition.replica(follower.id).copied();
        let leader = self
            .nodes
            .iter()
            .position(|it| Some(it.id) == partition.leader);
        let (Some(replica), Some(leader)) = (replica.filter(|it| !it.is_offline), leader) else {
            return;
        };
        let (name, broker_epoch) = (follower.id, follower.epoch());
        let Some((led, incarnation)) = self.nodes[leader].led(id) else {
            return;
        };
        let view = self.nodes[leader].view().unwrap();
        let known = view.broker(name).map(|broker| broker.epoch);
        let is_same = led
            .replica(name)
            .is_some_and(|it| it.incarnation == replica.incarnation);
        let process = self.nodes[leader].process.as_ref().unwrap();
        let begun = process.leading.get(&id);
        let is_begun = begun.is_some_and(|leading| leading.epoch == epoch.get());
        if leader == node || !is_begun || !is_same || known != broker_epoch {
            return;
        }
        let records = self.log(leader, incarnation).clone();
        let count = if self.is_healed {
            usize::MAX
        } else {
            1 + self.rng.below(6)
        };
        let log = self.log(node, replica.incarnation);
        if let Some((truncated, _)) = log.truncate_to_match(&records.records) {
            let is_marked = unclean.is_some_and(|unclean| unclean.get() > truncated);
            assert!(
                is_marked,
                "{id}: a committed record of epoch {truncated} was truncated"
            );
        }
        let end = log.durable;
        log.copy_from(&records, count);
        let process = self.nodes[leader].process.as_mut().unwrap();
        let leading = process.leading.get_mut(&id).unwrap();
        let reported = (broker_epoch.unwrap(), end);
        leading.ends.insert(replica.incarnation, reported);
        self.advance_high_watermark(leader, id);
    }

    /// Advances the high watermark to the lowest durable end among the current and proposed ISR
    /// members.
    pub(crate) fn advance_high_watermark(&mut self, node: usize, id: TopicPartition) {
        let Some((partition, incarnation)) = self.nodes[node].led(id) else {
            return;
        };
        let view = self.nodes[node].view().unwrap();
        let min_isr = view.min_insync_replicas(view.topic(id.topic).unwrap());
        if partition.isr().count() < partition.min_isr(min_isr) {
            return;
        }
        let leading = &self.nodes[node].process.as_ref().unwrap().leading[&id];
        let mut members: BTreeSet<NodeId> = partition.isr().collect();
        members.extend(
            leading
                .proposal
                .iter()
                .flat_map(|it| &it.isr)
                .map(|&(node, _)| node),
        );
        let log = &self.nodes[node].disk.logs[&incarnation];
        let mut watermark = log.durable;
        for member in members.into_iter().filter(|&it| it != self.nodes[node].id) {
            let epoch = view.broker(member).map(|broker| broker.epoch);
            let replica = partition.replica(member);
            match replica.and_then(|it| leading.ends.get(&it.incarnation)) {
                Some(&(reported, end)) if Some(reported) == epoch => watermark = watermark.min(end),
                _ => return,
            }
        }
        let log = self.log(node, incarnation);
        if watermark <= log.high_watermark {
            return;
        }
        log.high_watermark = watermark;
        let records = log.records[..watermark].to_vec();
        let committed = self.committed.entry(id).or_default();
        let known = committed.len().min(watermark);
        assert_eq!(
            committed[..known],
            records[..known],
            "{id} was committed twice"
        );
        committed.extend(&records[known..]);
    }

    pub(crate) fn propose(&mut self, node: usize, id: TopicPartition) {
        let Some((partition, incarnation)) = self.nodes[node].led(id) else {
            return;
        };
        let (partition, me) = (partition.clone(), self.nodes[node].id);
        let epoch = self.nodes[node].epoch().unwrap();
        let process = self.nodes[node].process.as_mut().unwrap();
        let Some(leading) = process.leading.get_mut(&id) else {
            return;
        };
        if leading.epoch != partition.leader_epoch.get() {
            return;
        }
        leading.proposal = leading
            .proposal
            .take()
            .filter(|it| it.partition_epoch >= partition.partition_epoch);
        if leading.proposal.is_none() {
            let watermark = self.nodes[node].disk.logs[&incarnation].high_watermark;
            let process = self.nodes[node].process.as_mut().unwrap();
            let leading = process.leading.get_mut(&id).unwrap();
            let least = watermark.max(leading.start);
            let mut isr = vec![(me, epoch)];
            for replica in &partition.replicas {
                let Some(&(reported, end)) = leading.ends.get(&replica.incarnation) else {
                    continue;
                };
                let is_member = replica.state == ReplicaState::InSync;
                let lags = end < least || is_member && !self.is_healed && self.rng.percent(15);
                if !lags {
                    isr.push((replica.node, reported));
                }
            }
            let proposed: BTreeSet<NodeId> = isr.iter().map(|&(node, _)| node).collect();
            if proposed == partition.isr().collect() {
                return;
            }
            leading.proposal = Some(IsrProposal {
                partition: id,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                isr,
            });
        }
        let process = self.nodes[node].process.as_ref().unwrap();
        let proposal = process.leading[&id].proposal.clone().unwrap();
        self.in_flight.push(Message::Proposal(me, epoch, proposal));
    }

    pub(crate) fn sync(&mut self, node: usize) {
        if self.nodes[node].process.is_some() {
            self.nodes[node].disk.logs.values_mut().for_each(Log::sync);
            for id in self.partitions() {
                if self.nodes[node]
                    .process
                    .as_ref()
                    .unwrap()
                    .leading
                    .contains_key(&id)
                {
                    self.advance_high_watermark(node, id);
                }
            }
        }
    }

    pub(crate) fn catch_up(&mut self, node: usize) {
        let image = self.harness.image();
        if let Some(process) = &mut self.nodes[node].process {
            process.catch_up(image);
        }
    }

    /// Makes a broker report the log ends of its leaderless partitions.
    pub(crate) fn report_log_ends(&mut self, node: usize) {
        self.sync(node);
        for id in self.partitions() {
            let this = &self.nodes[node];
            let partition = this.view().and_then(|view| view.partition(id));
            let Some(partition) = partition.filter(|partition| partition.leader.is_none()) else {
                continue;
            };
            let Some(replica) = partition.replica(this.id) else {
                continue;
            };
            let (last_epoch, end) = self.log_end(node, replica.incarnation);
            let log = this.disk.logs.get(&replica.incarnation);
            let high_watermark = log.map_or(0, |log| log.high_watermark);
            let end = LogEnd {
                incarnation: replica.incarnation,
                broker_epoch: this.epoch().unwrap(),
                leader_epoch: partition.leader_epoch,
                last_epoch: LeaderEpoch::new(last_epoch).unwrap(),
                end: Offset::new(i64::try_from(end).unwrap()).unwrap(),
                high_watermark: Offset::new(i64::try_from(high_watermark).unwrap()).unwrap(),
                is_synced: None,
                was_unsynced: false,
            };
            self.ends.report(self.harness.image(), id, end);
        }
    }

    /// Returns the last epoch and the length of a log.
    pub(crate) fn log_end(&self, node: usize, incarnation: Incarnation) -> (i32, usize) {
        let log = self.nodes[node].disk.logs.get(&incarnation);
        let records = log.map_or(&[][..], |log| &log.records);
        (records.last().map_or(0, |last| last.0), records.len())
    }
}
