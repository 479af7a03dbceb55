//! Derives the ISR, the eligible replicas and the leader of a partition.
//!
//! A rule records what happened to the replicas, and [`Change::reconcile`] then applies the same
//! steps regardless of the event:
//! 1. A replica that cannot lead leaves the ISR.
//! 2. A reassignment completes when all target replicas are in sync, and the others are removed.
//! 3. Replicas stay eligible only while the ISR is below `min.insync.replicas`, because nothing can
//!    be committed in that state (KIP-966).
//! 4. The leader is elected from the ISR or, if that is empty, from the eligible replicas. Any
//!    other replica can only be elected by comparing logs (see `elections`).

use types::NodeId;

use crate::image::{Broker, Image, MinIsr, Partition, Reassignment, Replica, ReplicaState};
use crate::mutants::{self, Mutant};
use crate::request::LogCondition;

/// The set of brokers that will be active once the decision is applied.
#[derive(Clone, Copy)]
pub(crate) struct ActiveBrokers<'a> {
    image: &'a Image,
    changed: Option<(NodeId, bool)>,
}

impl<'a> ActiveBrokers<'a> {
    pub(crate) fn of(image: &'a Image) -> Self {
        let changed = None;
        Self { image, changed }
    }

    /// Like [`Self::of`], but overrides the state of one broker.
    pub(crate) fn with(image: &'a Image, node: NodeId, is_active: bool) -> Self {
        let changed = Some((node, is_active));
        Self { image, changed }
    }

    pub(crate) fn is_active(self, node: NodeId) -> bool {
        match self.changed {
            Some((changed, is_active)) if changed == node => is_active,
            _ => self.image.broker(node).is_some_and(Broker::is_active),
        }
    }

    pub(crate) fn can_lead(self, replica: &Replica) -> bool {
        !replica.is_offline && self.is_active(replica.node)
    }
}

/// A pending change to one partition.
pub(crate) struct Change<'a> {
    current: &'a Partition,
    pub(crate) next: Partition,
    /// A leader whose epoch must end, even if it is elected again.
    deposed: Option<NodeId>,
}

impl<'a> Change<'a> {
    pub(crate) fn of(current: &'a Partition) -> Self {
        Self {
            current,
            next: current.clone(),
            deposed: None,
        }
    }

    /// Ends the leadership of a restarting broker. It has lost its unsynced records, so it must not
    /// write different ones at the same offsets in the same epoch.
    ///
    /// A sole replica keeps its epoch, because no follower can have fetched from it.
    pub(crate) fn end_leadership(&mut self, node: NodeId) {
        let leads = self.next.leader == Some(node) && self.next.replicas.len() > 1;
        if leads && !mutants::is_on(Mutant::LeaderSurvivesRestart) {
            self.deposed = self.next.leader.take();
        }
    }

    /// Makes the leader, if there is one, continue in a new epoch.
    pub(crate) fn renew_epoch(&mut self) {
        self.deposed = self.deposed.or(self.next.leader);
    }

    /// Updates a replica according to the log condition that its broker reported.
    pub(crate) fn set_log_condition(&mut self, node: NodeId, condition: LogCondition) {
        let mut replicas = self.next.replicas.iter_mut();
        let Some(replica) = replicas.find(|replica| replica.node == node) else {
            return;
        };
        replica.is_offline = condition == LogCondition::Offline;
        match condition {
            LogCondition::Lost if !mutants::is_on(Mutant::LostLogCounts) => {
                replica.state = ReplicaState::OutOfSync;
            }
            LogCondition::Unsynced => self.mark_unverified(node),
            LogCondition::Intact | LogCondition::Offline | LogCondition::Lost => {}
        }
    }

    /// Prevents a replica from leading until it has caught up or its log has been compared with the
    /// others. A sole replica is exempt, because there is nothing to compare it with.
    pub(crate) fn mark_unverified(&mut self, node: NodeId) {
        let has_others = self.next.replicas.len() > 1;
        let state = self.next.replica(node).map(|replica| replica.state);
        if has_others && state >= Some(ReplicaState::Eligible) {
            self.set_state(node, ReplicaState::LastKnownEligible);
        }
    }

    /// Lets a sole replica that is a copy lead in a new epoch, as after an unclean election. Its
    /// next records may reuse the offsets of those that it has lost.
    pub(crate) fn resume_from_copy(&mut self, node: NodeId) {
        if let [only] = &self.next.replicas[..]
            && only.state != ReplicaState::OutOfSync
            && !only.is_offline
        {
            self.deposed = Some(node);
            self.next.unclean_epoch = Some(self.current.leader_epoch.next());
        }
    }

    pub(crate) fn set_state(&mut self, node: NodeId, state: ReplicaState) {
        if let Some(replica) = self.next.replicas.iter_mut().find(|it| it.node == node) {
            replica.state = state;
        }
    }

    /// Elects a replica that may lack committed records. All other replicas become out of sync.
    pub(crate) fn elect_unclean(&mut self, node: NodeId) {
        // Only a partition without a leader may give up committed records.
        assert!(self.current.leader.is_none());
        for replica in &mut self.next.replicas {
            replica.state = if replica.node == node {
                ReplicaState::InSync
            } else {
                ReplicaState::OutOfSync
            };
        }
        self.next.leader = Some(node);
        self.next.unclean_epoch = Some(self.current.leader_epoch.next());
    }

    /// Returns the current state with the partition epoch bumped.
    pub(crate) fn unchanged(&self) -> Partition {
        Partition {
            partition_epoch: self.current.partition_epoch.next(),
            ..self.current.clone()
        }
    }

    /// Derives the new state of the partition, or returns `None` if nothing changes. `min_isr` is
    /// the configured `min.insync.replicas`.
    pub(crate) fn reconcile(
        mut self,
        brokers: ActiveBrokers<'_>,
        min_isr: MinIsr,
    ) -> Option<Partition> {
        for replica in &mut self.next.replicas {
            if replica.state == ReplicaState::InSync && !brokers.can_lead(replica) {
                replica.state = ReplicaState::Eligible;
            }
        }
        self.complete_reassignment();
        // A sole remaining replica has no other log to be compared with.
        if let [only] = &mut self.next.replicas[..]
            && only.state == ReplicaState::LastKnownEligible
        {
            only.state = ReplicaState::Eligible;
        }
        self.clear_eligible(min_isr);
        let leader = self.next.leader;
        if leader.is_none_or(|leader| self.next.isr().all(|node| node != leader)) {
            self.next.leader = self.elect(brokers);
            self.clear_eligible(min_isr);
        }
        let next = self.finish(brokers.image)?;
        // No decision leaves a fenced broker or an offline replica in charge.
        let leader = next.leader.and_then(|leader| next.replica(leader));
        assert!(leader.is_none_or(|leader| brokers.can_lead(leader)));
        Some(next)
    }

    /// Chooses the first replica that may lead. Within the ISR, a leader that just restarted is the
    /// last choice.
    fn elect(&mut self, brokers: ActiveBrokers<'_>) -> Option<NodeId> {
        let ready = self.next.isr().find(|&node| Some(node) != self.deposed);
        let ready = ready.or_else(|| self.next.isr().next());
        if ready.is_some() {
            return ready;
        }
        let may_lead = |replica: &Replica| {
            replica.state == ReplicaState::Eligible || mutants::is_on(Mutant::AnyoneLeads)
        };
        let mut replicas = self.next.replicas.iter_mut();
        let leader = replicas.find(|replica| may_lead(replica) && brokers.can_lead(replica))?;
        leader.state = ReplicaState::InSync;
        Some(leader.node)
    }

    /// Bumps the epochs. Returns `None` if nothing has changed.
    fn finish(mut self, image: &Image) -> Option<Partition> {
        if self.deposed.is_some() || self.next.leader != self.current.leader {
            self.next.leader_epoch = image.leader_epoch_after(self.current.leader_epoch);
            if self.next.unclean_epoch != self.current.unclean_epoch {
                self.next.unclean_epoch = Some(self.next.leader_epoch);
            }
        }
        if self.next == *self.current {
            return None;
        }
        self.next.partition_epoch = self.current.partition_epoch.next();
        Some(self.next)
    }

    fn complete_reassignment(&mut self) {
        let stays = |replica: &Replica| replica.reassignment != Some(Reassignment::Removing);
        let mut staying = self.next.replicas.iter().filter(|replica| stays(replica));
        let all_in_sync = staying.all(|replica| replica.state == ReplicaState::InSync);
        if all_in_sync || mutants::is_on(Mutant::RemovedBeforeCopied) {
            self.next.replicas.retain(stays);
            for replica in &mut self.next.replicas {
                replica.reassignment = None;
            }
        }
    }

    fn clear_eligible(&mut self, min_isr: MinIsr) {
        let is_enough = self.next.isr().count() >= self.next.min_isr(min_isr);
        if is_enough && !mutants::is_on(Mutant::EligibleForEver) {
            for replica in &mut self.next.replicas {
                if replica.state != ReplicaState::InSync {
                    replica.state = ReplicaState::OutOfSync;
                }
            }
        }
    }
}
