//! The invariants of replication, checked against everything that consumers and producers can
//! observe.
//!
//! 1. A record below any replica's high watermark never changes, on any replica.
//! 2. An acknowledged record is committed at its offset.
//! 3. A new leader has all committed records.
//! 4. After the faults end, the partition is available, every replica is in sync, and the logs
//!    agree.
//!
//! These hold while fewer than `min.insync.replicas` *custodians* have lost data and not yet
//! rejoined the ISR. A replica loses data with its disk or, with durability `os`, in a power
//! failure. The custodians are the members of the last ISR that met the minimum, plus any replicas
//! that have joined since. Beyond that limit only runs with `os` continue, and they may lose only
//! records that are on no disk.

use types::LeaderEpoch;

use crate::simulation::disk::{Log, Record};
use crate::simulation::messages::{Metadata, NODES_MAX, Nodes};
use crate::simulation::world::World;

pub(crate) struct Invariants {
    /// All records that consumers could have read, starting at offset 0.
    committed: Vec<Record>,
    /// The highest offset up to which a leader has deleted records.
    deleted_to: usize,
    custodians: Nodes,
    /// The lowest `min.insync.replicas` since the ISR last met the minimum.
    least_minimum: usize,
    /// For each node that has lost data, the directory and minimum incarnation with which it must
    /// rejoin the ISR to count as recovered.
    hit: [Option<(u64, u64)>; NODES_MAX],
    /// The first and last leader epochs in which too many custodians lost data.
    may_lose: Option<(LeaderEpoch, LeaderEpoch)>,
    loss_epoch: LeaderEpoch,
    is_over: bool,
}

impl Invariants {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            committed: Vec::new(),
            deleted_to: 0,
            custodians: Nodes::first(count),
            least_minimum: 2,
            hit: [None; NODES_MAX],
            may_lose: None,
            loss_epoch: LeaderEpoch::ZERO,
            is_over: false,
        }
    }

    /// Returns whether the guarantees no longer apply, which ends the run.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Ends the run if too many custodians have lost data. This can happen if a disk is lost while
    /// its replica is joining the ISR, which the controller cannot know.
    pub(crate) fn end_if_broken(&mut self) {
        self.is_over = !self.survives(self.hit());
    }

    pub(crate) fn custodians(&self) -> Nodes {
        self.custodians
    }

    pub(crate) fn hit(&self) -> Nodes {
        let is_hit = |node: &usize| self.hit[*node].is_some();
        (0..NODES_MAX).filter(is_hit).fold(Nodes::NONE, Nodes::with)
    }

    pub(crate) fn survives(&self, hit: Nodes) -> bool {
        self.custodians.and(hit).count() < self.least_minimum
    }

    pub(crate) fn survives_minimum(&self, min_isr: usize) -> bool {
        self.custodians.and(self.hit()).count() < min_isr.min(self.least_minimum)
    }

    pub(crate) fn committed(&mut self, metadata: &Metadata) {
        let min_isr = metadata.min_isr;
        if metadata.in_sync.count() >= min_isr {
            (self.custodians, self.least_minimum) = (metadata.in_sync, min_isr);
        } else {
            self.custodians = self.custodians.or(metadata.in_sync);
            self.least_minimum = self.least_minimum.min(min_isr);
        }
    }

    pub(crate) fn deleted(&mut self, to: usize) {
        self.deleted_to = self.deleted_to.max(to);
    }

    pub(crate) fn lost_data(
        &mut self,
        node: usize,
        directory: u64,
        incarnation: u64,
        epoch: LeaderEpoch,
    ) {
        self.hit[node] = Some((directory, incarnation));
        if !self.survives(self.hit()) {
            let since = self.may_lose.map_or(epoch, |(since, _)| since);
            self.may_lose = Some((since, epoch));
        }
    }

    pub(crate) fn joined(&mut self, node: usize, directory: u64, incarnation: u64) {
        let has_recovered = |(hit, since): (u64, u64)| hit == directory && since <= incarnation;
        if self.hit[node].is_some_and(has_recovered) {
            self.hit[node] = None;
        }
    }

    /// Returns the offset up to which `log` agrees with the committed records.
    fn agreement(&self, log: &Log) -> usize {
        if log.start > self.deleted_to {
            return 0;
        }
        let committed = self.committed.iter().skip(log.start);
        let equal = committed.zip(&log.records).take_while(|(a, b)| a == b);
        log.start + equal.count()
    }
}

impl World {
    /// Checks the records that a replica's high watermark has newly exposed to consumers.
    pub(crate) fn check_visible(&mut self, node: usize) {
        let process = &mut self.nodes[node].process;
        let high_watermark = usize::try_from(process.high_watermark().get()).unwrap();
        let from = std::mem::replace(&mut process.visible, high_watermark);
        // A replica that has not yet seen a permitted loss still exposes the lost records.
        if process.matched_epoch < self.invariants.loss_epoch {
            return;
        }
        let from = from.max(process.log.start);
        let visible = process.log.range(from, high_watermark);
        let is_leader = process.is_leader();
        let committed = &mut self.invariants.committed;
        for (at, record) in (from..).zip(visible) {
            if is_leader && at == committed.len() {
                committed.push(*record);
            }
            let known = committed.get(at);
            assert_eq!(
                known,
                Some(record),
                "changed: {node} exposes another record at {at}"
            );
        }
    }

    pub(crate) fn check_acknowledged(&self, node: usize, at: usize, value: u64) {
        let process = &self.nodes[node].process;
        if process.matched_epoch >= self.invariants.loss_epoch {
            let known = self.invariants.committed.get(at).map(|known| known.value);
            assert_eq!(known, Some(value), "changed: acknowledged at {at}");
        }
    }

    /// Checks that a new leader has all committed records.
    pub(crate) fn check_new_leader(&mut self, node: usize, epoch: LeaderEpoch) {
        let invariants = &mut self.invariants;
        let is_allowed = invariants.may_lose.is_some_and(|(since, _)| epoch > since);
        if epoch != self.controller.metadata.leader_epoch && !is_allowed {
            // The broker is applying an epoch that has already ended.
            return;
        }
        if is_allowed {
            invariants.may_lose = invariants.may_lose.filter(|&(_, last)| epoch <= last);
        }
        let has = invariants.agreement(&self.nodes[node].process.log);
        let all = invariants.committed.len();
        if has == all {
            return;
        }
        // Even a permitted loss must not drop records that some disk still has.
        let disks = self
            .nodes
            .iter()
            .map(|it| invariants.agreement(&it.disk.synced));
        let left = disks.max().unwrap();
        assert!(
            is_allowed && has >= left,
            "lost: leader {node} of epoch {epoch} has {has} of {all} committed records, a disk has {left}"
        );
        invariants.committed.truncate(has);
        invariants.loss_epoch = epoch;
    }

    pub(crate) fn check_recovered(&self) {
        let metadata = self.controller.metadata;
        let in_sync = metadata.in_sync;
        let leader = metadata
            .leader
            .unwrap_or_else(|| panic!("offline: {metadata:?}"));
        assert_eq!(
            in_sync,
            Nodes::first(self.count),
            "under-replicated: {metadata:?}"
        );
        let visible = self.nodes[leader].process.visible;
        for node in 0..self.count {
            let has = self.invariants.agreement(&self.nodes[node].process.log);
            assert!(
                has >= visible,
                "lost: {node} agrees up to {has}, {visible} are committed"
            );
        }
    }
}
