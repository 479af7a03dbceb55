//! The simulated controller, which never fails. Each change updates the leader, the ISR and the
//! eligible replicas together in one record.

use replica::{LogPosition, Proposal};
use types::LeaderEpoch;

use crate::simulation::cluster_mutants::{ClusterMutant, is_on};
use crate::simulation::messages::{Message, Metadata, NODES_MAX, Nodes, Registration, index};
use crate::simulation::world::{CONTROLLER, World};

pub(crate) struct Controller {
    pub(crate) metadata: Metadata,
    /// The time of each broker's last heartbeat.
    last_heartbeat: [u64; NODES_MAX],
    pub(crate) directories: [u64; NODES_MAX],
    pub(crate) incarnations: [u64; NODES_MAX],
    replaced: Vec<u64>,
    /// The log positions reported in the current leader epoch.
    logs: [Option<LogPosition>; NODES_MAX],
    broker_epoch: i64,
    /// A broker is fenced after this long without a heartbeat.
    fencing_ms: u64,
}

impl Controller {
    pub(crate) fn new(count: usize, fencing_ms: u64) -> Self {
        let metadata = Metadata {
            version: 1,
            leader: None,
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: 0,
            in_sync: Nodes::first(count),
            eligible: Nodes::NONE,
            min_isr: 2,
            alive: Nodes::NONE,
            broker_epochs: [-1; NODES_MAX],
        };
        Self {
            metadata,
            last_heartbeat: [0; NODES_MAX],
            directories: std::array::from_fn(|node| u64::try_from(node).unwrap()),
            incarnations: [0; NODES_MAX],
            replaced: Vec::new(),
            logs: [None; NODES_MAX],
            broker_epoch: 0,
            fencing_ms,
        }
    }
}

impl World {
    /// Commits a new ISR. The replicas in `lost` may lack records, so they do not become eligible
    /// either.
    fn commit(&mut self, in_sync: Nodes, lost: Nodes, ends_leadership: bool) {
        let old = self.controller.metadata;
        let mut new = old;
        new.in_sync = in_sync.without(lost);
        let left = old.in_sync.without(in_sync);
        new.eligible = old.eligible.or(left).without(new.in_sync).without(lost);
        if new.in_sync.count() >= new.min_isr {
            new.eligible = Nodes::NONE;
        }
        let leader_stays = old.leader.is_some_and(|leader| new.in_sync.has(leader));
        if ends_leadership || !leader_stays {
            self.elect(&mut new);
        }
        self.publish(new);
    }

    /// Commits a record and sends it to every broker over the unreliable network.
    fn publish(&mut self, mut new: Metadata) {
        let old = self.controller.metadata;
        new.version += 1;
        if old.leader_epoch != new.leader_epoch
            || (old.in_sync, old.eligible) != (new.in_sync, new.eligible)
        {
            new.partition_epoch = old.partition_epoch + 1;
        }
        self.controller.metadata = new;
        self.invariants.committed(&new);
        self.log(|| format!("committed {new:?}"));
        for node in 0..self.count {
            self.send(CONTROLLER, node, Message::Committed(new));
        }
    }

    /// Starts a new leader epoch, with a leader if there is a candidate.
    fn elect(&mut self, new: &mut Metadata) {
        let had_leader = new.leader.is_some();
        new.leader = self.candidate(new);
        if let Some(leader) = new.leader.filter(|&leader| !new.in_sync.has(leader)) {
            new.in_sync = Nodes::one(leader);
            new.eligible = new.eligible.without(new.in_sync);
            if new.min_isr <= 1 {
                new.eligible = Nodes::NONE;
            }
        }
        if had_leader || new.leader.is_some() {
            new.leader_epoch = new.leader_epoch.next();
            self.controller.logs = [None; NODES_MAX];
        }
    }

    fn candidate(&mut self, new: &Metadata) -> Option<usize> {
        let in_sync = new.in_sync.and(new.alive);
        let eligible = new.eligible.and(new.alive);
        if !in_sync.is_empty() {
            Some(self.pick(in_sync))
        } else if !new.in_sync.is_empty() {
            None
        } else if !eligible.is_empty() {
            Some(self.pick(eligible))
        } else if is_on(ClusterMutant::UncleanElection) && !new.alive.is_empty() {
            Some(self.pick(new.alive))
        } else if self.is_os() && new.eligible.is_empty() {
            self.greatest_log(new)
        } else {
            None
        }
    }

    /// Picks the replica with the greatest log position once all have reported theirs. This is
    /// needed with durability `os`, where a power failure may have hit every replica that had the
    /// committed records.
    fn greatest_log(&self, new: &Metadata) -> Option<usize> {
        let is_fresh = new.leader.is_none() || is_on(ClusterMutant::OldLogEndsCompared);
        if !is_fresh {
            return None;
        }
        let compared = if is_on(ClusterMutant::FewLogsCompared) {
            self.invariants.custodians()
        } else {
            Nodes::first(self.count)
        };
        if is_on(ClusterMutant::FirstLogElected) {
            return compared.and(new.alive).iter().next();
        }
        let is_known = |node| new.alive.has(node) && self.controller.logs[node].is_some();
        if !compared.iter().all(is_known) {
            return None;
        }
        compared
            .iter()
            .max_by_key(|&node| self.controller.logs[node])
    }

    pub(crate) fn on_register(&mut self, node: usize, registration: Registration) {
        let controller = &self.controller;
        let current = controller.metadata.broker_epochs[node];
        let directory = registration.directory;
        let has_new_directory = directory != controller.directories[node];
        if has_new_directory {
            let was_replaced = controller.replaced.contains(&directory);
            let is_refused = was_replaced && is_on(ClusterMutant::ReplacedDiskRefused);
            if controller.metadata.alive.has(node) || is_refused {
                return;
            }
        }
        let incarnation = registration.incarnation;
        let newest = controller.incarnations[node];
        let is_old = !has_new_directory && incarnation < newest;
        if is_old && !is_on(ClusterMutant::OldProcessRegistered) {
            return;
        }
        if has_new_directory || incarnation != newest {
            let replaces_current = registration.replaces == current;
            if !replaces_current && !is_on(ClusterMutant::AnyRegistrationReplaced) {
                let refused = registration;
                let message = Message::RegisterRefused { refused, current };
                return self.send(CONTROLLER, node, message);
            }
            self.register(node, registration);
        }
        let metadata = self.controller.metadata;
        let accepted = registration;
        let message = Message::Registered { accepted, metadata };
        self.send(CONTROLLER, node, message);
    }

    fn register(&mut self, node: usize, registration: Registration) {
        let now = self.now_ms;
        let controller = &mut self.controller;
        let old = controller.directories[node];
        let has_new_directory = old != registration.directory;
        if has_new_directory {
            controller.replaced.push(old);
        }
        controller.directories[node] = registration.directory;
        controller.incarnations[node] = registration.incarnation;
        controller.last_heartbeat[node] = now;
        if !is_on(ClusterMutant::OldLogEndsCompared) {
            controller.logs[node] = None;
        }
        controller.broker_epoch += 1;
        let metadata = &mut controller.metadata;
        metadata.broker_epochs[node] = controller.broker_epoch;
        metadata.alive = metadata.alive.with(node);
        let is_replaced = has_new_directory && !is_on(ClusterMutant::BlankDiskKeepsPlace);
        let lost = if is_replaced || !registration.is_intact {
            Nodes::one(node)
        } else {
            Nodes::NONE
        };
        let led = metadata.leader == Some(node);
        let ends_leadership = led && !is_on(ClusterMutant::LeadershipSurvivesRestart);
        self.commit(self.controller.metadata.in_sync, lost, ends_leadership);
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        node: usize,
        broker_epoch: i64,
        leader_epoch: Option<LeaderEpoch>,
        log: LogPosition,
    ) {
        let old = self.controller.metadata;
        if broker_epoch != old.broker_epochs[node] {
            let message = Message::StaleBrokerEpoch { broker_epoch };
            return self.send(CONTROLLER, node, message);
        }
        self.controller.last_heartbeat[node] = self.now_ms;
        if leader_epoch == Some(old.leader_epoch) {
            self.controller.logs[node] = Some(log);
        }
        let mut new = old;
        new.alive = new.alive.with(node);
        if new.leader.is_none() {
            self.elect(&mut new);
        }
        if new.leader != old.leader || new.alive != old.alive {
            self.publish(new);
        }
        self.send(
            CONTROLLER,
            node,
            Message::Committed(self.controller.metadata),
        );
    }

    pub(crate) fn on_alter(&mut self, from: usize, proposal: &Proposal) {
        let now = self.controller.metadata;
        let is_outdated = proposal.partition_epoch.0 != now.partition_epoch
            && !is_on(ClusterMutant::OutdatedProposalTaken);
        let is_current = proposal.leader_epoch == now.leader_epoch && !is_outdated;
        if now.leader != Some(from) || !is_current {
            return self.send(CONTROLLER, from, Message::Committed(now));
        }
        let mut in_sync = Nodes::NONE;
        let mut is_accepted = true;
        for broker in &proposal.isr {
            let node = index(broker.node);
            is_accepted &= now.alive.has(node) && *broker == now.broker(node);
            in_sync = in_sync.with(node);
        }
        if is_accepted {
            self.joined(in_sync.without(now.in_sync));
            self.commit(in_sync, Nodes::NONE, false);
            if !self.is_os() {
                self.invariants.end_if_broken();
            }
        } else {
            // Increment the partition epoch, so that the leader sees the rejected proposal as
            // resolved.
            self.controller.metadata.partition_epoch += 1;
            self.publish(self.controller.metadata);
        }
    }

    /// Fences the brokers whose heartbeats have timed out.
    pub(crate) fn fence(&mut self) {
        for node in self.controller.metadata.alive.iter() {
            if self.now_ms - self.controller.last_heartbeat[node] > self.controller.fencing_ms {
                let silent = Nodes::one(node);
                let metadata = &mut self.controller.metadata;
                metadata.alive = metadata.alive.without(silent);
                let in_sync = metadata.in_sync.without(silent);
                self.commit(in_sync, Nodes::NONE, false);
            }
        }
    }

    /// Elects a leader again although the current one is healthy.
    pub(crate) fn move_leader(&mut self) {
        self.commit(self.controller.metadata.in_sync, Nodes::NONE, true);
    }

    pub(crate) fn set_minimum(&mut self, min_isr: usize) {
        let mut new = self.controller.metadata;
        new.min_isr = min_isr;
        let is_reached = new.in_sync.count() >= min_isr;
        let empties = if is_reached {
            !is_on(ClusterMutant::EligibleStayAtMinimum)
        } else {
            is_on(ClusterMutant::EligibleGoBelowMinimum)
        };
        if empties {
            new.eligible = Nodes::NONE;
        }
        self.publish(new);
    }
}
