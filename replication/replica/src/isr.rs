//! The leader's view of the ISR: its members, proposals to change it, and the check for a newer
//! leader.

use std::collections::BTreeSet;
use std::time::Duration;

use types::{BrokerEpoch, LeaderEpoch, Monotonic, NodeId, Offset, PartitionEpoch};

use crate::lag::{Lag, LagLimits, SLOW_FACTOR, SLOW_FOR, Sample, join_limit};
use crate::model::{Broker, Durability, Fetch, LogMarks, Partition, Proposal};
use crate::mutants::{self, Mutant};
use crate::remote::{RemoteReplica, Standing};
use crate::removal::{Circumstances, Removal};

/// The retry interval for an unresolved proposal.
const RETRY_AFTER: Duration = Duration::from_millis(300);

/// The interval at which an overdue follower that may stay is judged again.
const REVIEW_AFTER: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct InSyncReplicas {
    leader: Broker,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    min_isr: usize,
    /// The size of the committed ISR, including the leader.
    in_sync_count: usize,
    followers: Vec<RemoteReplica>,
    pending: Option<Box<PendingProposal>>,
    /// The time that the leader takes to persist its own appends.
    leader_lag: Lag,
    is_leader_leaving: bool,
    durability: Durability,
    limits: LagLimits,
}

impl InSyncReplicas {
    pub(crate) fn new(
        leader: NodeId,
        partition: &Partition<'_>,
        log: &LogMarks,
        limits: LagLimits,
        now: Monotonic,
    ) -> Self {
        let mut leader_lag = Lag::new(log.end, now);
        leader_lag.reset(log.persisted_end, log.end, now);
        let epoch = BrokerEpoch(-1);
        let mut replicas = Self {
            leader: Broker {
                node: leader,
                epoch,
            },
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            min_isr: 0,
            in_sync_count: 0,
            followers: Vec::new(),
            pending: None,
            leader_lag,
            is_leader_leaving: false,
            durability: partition.durability,
            limits,
        };
        replicas.update_metadata(partition, log.end, now);
        replicas
    }

    pub(crate) fn update_metadata(
        &mut self,
        partition: &Partition<'_>,
        log_end: Offset,
        now: Monotonic,
    ) {
        assert_eq!(
            partition.leader_epoch, self.leader_epoch,
            "a leader has one epoch"
        );
        assert!(
            partition.partition_epoch >= self.partition_epoch,
            "partition epochs never decrease"
        );
        if partition.partition_epoch > self.partition_epoch {
            self.pending = None;
        }
        self.partition_epoch = partition.partition_epoch;
        self.min_isr = partition.min_isr;
        self.durability = partition.durability;
        let mut followers = Vec::with_capacity(partition.replicas.len().saturating_sub(1));
        let mut leader = None;
        for replica in partition.replicas {
            if replica.broker.node == self.leader.node {
                leader = Some(replica.broker);
                self.is_leader_leaving = replica.is_leaving;
                continue;
            }
            let known = self.followers.iter().find(|it| it.belongs_to(replica));
            followers.push(match known {
                Some(&(mut follower)) => {
                    follower.update_metadata(replica, log_end, now);
                    follower
                }
                None => RemoteReplica::new(replica, log_end, now),
            });
        }
        self.leader = leader.expect("a leader has a replica");
        self.in_sync_count = 1 + followers.iter().filter(|it| it.is_in_sync).count();
        self.followers = followers;
        for index in 0..self.followers.len() {
            let standing = self.standing(index);
            let follower = &mut self.followers[index];
            follower.standing = standing;
            follower
                .awaited_until
                .take_if(|_| standing != Standing::Good);
        }
    }

    /// Judges a follower by the latency of its node. A brief delay of another node can prevent its
    /// removal, but cannot let it join.
    fn standing(&self, index: usize) -> Standing {
        let own = self.followers[index].node_latency;
        if own.recent <= join_limit(self.limits.latency) || self.is_needed_by_target(index) {
            return Standing::Good;
        }
        let to_leave =
            self.relative_limit(index, Duration::ZERO, |it| Some(it.node_latency.recent));
        let to_join =
            self.relative_limit(index, Duration::ZERO, |it| Some(it.node_latency.lasting));
        if own.lasting > to_leave {
            Standing::Slow
        } else if own.recent > join_limit(to_join) {
            Standing::Barred
        } else {
            Standing::Good
        }
    }

    /// Returns the size below which the ISR never falls because a follower is slow. An acknowledged
    /// record would otherwise have one copy, and nothing remains with which to compare the follower.
    fn size_min(&self) -> usize {
        if mutants::is_on(Mutant::LastFollowerRemoved) {
            return self.min_isr;
        }
        self.min_isr.max(2)
    }

    /// Returns whether a reassignment leaves no more replicas than [`Self::size_min`], and this one
    /// among them. It can then stay in the ISR however slow it is.
    fn is_needed_by_target(&self, index: usize) -> bool {
        let staying = self.followers.iter().filter(|it| !it.is_leaving).count();
        let staying = staying + usize::from(!self.is_leader_leaving);
        staying <= self.size_min().min(self.followers.len()) && !self.followers[index].is_leaving
    }

    /// Returns the limit on a follower's latency, given those of the leader and the other followers.
    /// A replica that stays is not compared with those that a reassignment removes.
    fn relative_limit(
        &self,
        index: usize,
        leader: Duration,
        latency: impl Fn(&RemoteReplica) -> Option<Duration>,
    ) -> Duration {
        let counts = |is_leaving: bool| !is_leaving || self.followers[index].is_leaving;
        let others = self.followers.iter().enumerate();
        let others = others.filter(|(other, it)| *other != index && counts(it.is_leaving));
        let mut latencies: Vec<Duration> = others.filter_map(|(_, it)| latency(it)).collect();
        latencies.extend(counts(self.is_leader_leaving).then_some(leader));
        latencies.sort_unstable();
        let median = latencies.get(latencies.len() / 2);
        let limit = median.map_or(self.limits.time, |it| it.saturating_mul(SLOW_FACTOR));
        limit.max(self.limits.latency)
    }

    pub(crate) fn take_samples(&mut self, mut take: impl FnMut(NodeId, Sample)) {
        for follower in &mut self.followers {
            // An append that needs no sync says nothing about the disk, and the probes time the link.
            if let Some(sample) = follower.sample.take()
                && self.durability == Durability::Synced
                // The leader's own sync has no transfer, so only another follower is a comparison.
                && (self.in_sync_count > 2
                    || !matches!(sample, Sample::Slow { .. })
                    || mutants::is_on(Mutant::LoneFollowerCondemned))
            {
                take(follower.broker.node, sample);
            }
        }
    }

    pub(crate) fn barred(&self) -> impl Iterator<Item = NodeId> {
        let outside = self.followers.iter().filter(|it| !it.is_in_sync);
        let barred = outside.filter(|it| it.may_join && it.standing != Standing::Good);
        barred.map(|it| it.broker.node)
    }

    pub(crate) fn set_hung_disks(&mut self, nodes: &[NodeId]) {
        for follower in &mut self.followers {
            follower.lag.has_hung_disk = nodes.contains(&follower.broker.node);
        }
    }

    pub(crate) fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub(crate) fn has_min_isr(&self) -> bool {
        self.in_sync_count >= self.min_isr
    }

    pub(crate) fn leadership_check(&self) -> LeadershipCheck {
        let has_proposal = self.pending.is_some();
        let all = || self.followers.iter();
        // Below `min.insync.replicas`, replicas that have left the ISR are electable too.
        let electable = self.has_min_isr().then(|| {
            let counting = all().filter(|it| it.is_in_maximal_isr(has_proposal));
            counting.map(|it| it.broker.node).collect()
        });
        LeadershipCheck {
            leader_epoch: self.leader_epoch,
            nodes: all().map(|it| it.broker.node).collect(),
            electable,
            min_isr: self.min_isr,
        }
    }

    pub(crate) fn waits_for(&self, node: NodeId) -> bool {
        !self.has_min_isr() || self.is_counted(node)
    }

    pub(crate) fn is_counted(&self, node: NodeId) -> bool {
        let mut followers = self.followers.iter();
        followers.any(|it| it.broker.node == node && self.counts(it))
    }

    /// Returns whether a follower is in the maximal ISR or about to join it.
    fn counts(&self, follower: &RemoteReplica) -> bool {
        follower.is_in_maximal_isr(self.pending.is_some()) || follower.awaited_until.is_some()
    }

    pub(crate) fn followers(&self) -> &[RemoteReplica] {
        &self.followers
    }

    /// Updates the lag measurements after an append or sync on the leader. `log_end` is the
    /// previous log end offset.
    pub(crate) fn update_log(&mut self, log_end: Offset, log: &LogMarks, now: Monotonic) {
        if self.followers.is_empty() {
            return;
        }
        if log.end > log_end {
            for follower in &mut self.followers {
                follower.lag.appended(log.end, now);
            }
            self.leader_lag.appended(log.end, now);
        }
        let lag = &mut self.leader_lag;
        lag.persisted(log.persisted_end, log.end, self.limits.latency, now);
    }

    /// Records a fetch from the follower at `index`, whose log matches.
    pub(crate) fn fetched(&mut self, index: usize, fetch: &Fetch, log_end: Offset, now: Monotonic) {
        let slow = self.slow_limit(index, now);
        self.followers[index].report(fetch, log_end, slow, now);
    }

    /// Returns the lowest persisted end of the maximal ISR and of the followers about to join it.
    /// `own` is the leader's. Returns `None` if one of them has not fetched yet.
    pub(crate) fn persisted_end(&self, own: Offset) -> Option<Offset> {
        let mut lowest = own;
        for follower in self.followers.iter().filter(|it| self.counts(it)) {
            match follower.reported {
                Some(reported) => lowest = lowest.min(reported.persisted_end),
                None if mutants::is_on(Mutant::SilentReplicaIgnored) => {}
                None => return None,
            }
        }
        Some(lowest)
    }

    /// Stops waiting for followers that have not joined the ISR in time. Returns whether there were
    /// any.
    pub(crate) fn stop_awaiting(&mut self, now: Monotonic) -> bool {
        let mut is_any = false;
        for follower in &mut self.followers {
            is_any |= follower.awaited_until.take_if(|at| *at <= now).is_some();
        }
        is_any
    }

    /// Returns the lowest persisted end of the followers that are outside the ISR but still
    /// fetching.
    pub(crate) fn catching_up_from(&self, now: Monotonic) -> Option<Offset> {
        let live = self.followers.iter().filter(|it| it.may_join);
        let outside = live.filter(|it| !it.is_in_sync);
        let reports = outside.filter_map(|it| it.reported);
        let recent = reports.filter(|it| now.since(it.at) < self.limits.time);
        recent.map(|it| it.persisted_end).min()
    }

    /// Returns the proposal to send now, if any. A replica can join once it has persisted up to
    /// `join_offset`.
    pub(crate) fn poll(
        &mut self,
        join_offset: Offset,
        circumstances: &dyn Fn(NodeId) -> Circumstances,
        now: Monotonic,
    ) -> Option<&Proposal> {
        if self.followers.is_empty() {
            return None;
        }
        if self.pending.is_none() {
            self.pending = self.propose(join_offset, circumstances, now).map(Box::new);
        }
        self.pending.as_mut()?.send(now)
    }

    /// Proposes to add every follower that has caught up, and to remove the slowest of those that
    /// lag.
    fn propose(
        &mut self,
        join_offset: Offset,
        circumstances: &dyn Fn(NodeId) -> Circumstances,
        now: Monotonic,
    ) -> Option<PendingProposal> {
        let mut removed = self.follower_to_remove(circumstances, now);
        let needs_any = !self.has_min_isr();
        let needs_working = self.in_sync_count < self.size_min();
        for (index, follower) in self.followers.iter_mut().enumerate() {
            follower.is_proposed = if follower.is_in_sync {
                removed.is_none_or(|it| it.0 != index)
            } else {
                let has_enough = follower
                    .reported
                    .is_some_and(|it| it.persisted_end >= join_offset);
                let works = !follower.node_latency.is_unreachable && !follower.lag.has_hung_disk;
                let is_steady = follower.standing == Standing::Good && !follower.lag.is_slow(now);
                follower.may_join
                    && has_enough
                    && (is_steady || needs_any || (needs_working && works))
            };
        }
        if let Some((index, _)) = removed {
            self.followers[index].give_up(now);
        } else {
            removed = self.remove_slow_node();
        }
        if (self.followers.iter()).all(|it| it.is_proposed == it.is_in_sync) {
            return None;
        }
        let proposed = self.followers.iter().filter(|it| it.is_proposed);
        let proposed = proposed.map(|follower| follower.broker);
        Some(PendingProposal {
            proposal: Proposal {
                leader_epoch: self.leader_epoch,
                partition_epoch: self.partition_epoch,
                isr: std::iter::once(self.leader).chain(proposed).collect(),
            },
            removed: removed.map(|(index, why)| (self.followers[index].broker.node, why)),
            due: now,
        })
    }

    /// Takes the follower on the slowest node out of the proposed ISR, if that can spare it. Its
    /// replacement may join in the same step, so that a reassignment never completes with both.
    fn remove_slow_node(&mut self) -> Option<(usize, Removal)> {
        let slow = self.followers.iter().enumerate();
        let slow = slow.filter(|(_, it)| it.is_proposed && it.standing == Standing::Slow);
        let slow = slow.map(|(index, it)| (index, it.node_latency));
        let (index, latency) = slow.max_by_key(|(_, it)| (it.is_unreachable, it.lasting))?;
        let (removal, size_min) = if latency.is_unreachable {
            (Removal::Unreachable, self.min_isr)
        } else {
            (Removal::SlowNode(latency.lasting), self.size_min())
        };
        // The leader takes the follower's place in this count.
        if self.followers.iter().filter(|it| it.is_proposed).count() < size_min {
            return None;
        }
        self.followers[index].is_proposed = false;
        Some((index, removal))
    }

    /// Returns the slowest of the followers that are overdue without an excuse.
    fn follower_to_remove(
        &mut self,
        circumstances: &dyn Fn(NodeId) -> Circumstances,
        now: Monotonic,
    ) -> Option<(usize, Removal)> {
        loop {
            let indexes = 0..self.followers.len();
            let is_due = |index: &usize| self.removal_time(*index, now).is_some_and(|at| at <= now);
            let lag = |index: &usize| self.followers[*index].lag.latency(now);
            let index = indexes.filter(is_due).max_by_key(lag)?;
            let known = circumstances(self.followers[index].broker.node);
            if let Some(removal) = self.judge(index, known, now) {
                return Some((index, removal));
            }
            self.followers[index].spared_until = now.after(REVIEW_AFTER);
        }
    }

    /// Returns the reason to remove an overdue follower, unless it may stay.
    fn judge(&self, index: usize, known: Circumstances, now: Monotonic) -> Option<Removal> {
        let follower = &self.followers[index];
        let latency = follower.lag.latency(now);
        if follower.is_lagging(self.limits.time, known, now) {
            return Some(Removal::Lagging(latency));
        }
        let has_stalled = known.stall.is_some_and(|it| now.since(it.end) < SLOW_FOR);
        if has_stalled || self.slow_at(index, now).is_none_or(|at| now < at) {
            None
        } else if follower.lag.has_hung_disk || known.has_full_disk {
            Some(Removal::FailedDisk(latency))
        } else if self.in_sync_count <= self.size_min() || follower.has_backlog(known, now) {
            None
        } else {
            Some(Removal::Slow(latency))
        }
    }

    /// Returns the time at which a follower is overdue if it makes no progress.
    fn removal_time(&self, index: usize, now: Monotonic) -> Option<Monotonic> {
        let follower = &self.followers[index];
        if !follower.is_in_sync {
            return None;
        }
        let behind_at = follower.lag.behind_at(self.limits.time)?;
        let due = (self.slow_at(index, now)).map_or(behind_at, |at| at.min(behind_at));
        Some(due.max(follower.spared_until))
    }

    /// Returns the time at which a follower has been slow for long enough, unless it is needed for
    /// `min.insync.replicas`.
    fn slow_at(&self, index: usize, now: Monotonic) -> Option<Monotonic> {
        if self.in_sync_count <= self.min_isr {
            return None;
        }
        (self.followers[index].lag).slow_at(self.slow_limit(index, now))
    }

    /// Returns the latency above which a follower counts as slow. The limit is relative to the
    /// other replicas, including the leader, so that no follower is removed if all disks are slow or
    /// all nodes are distant.
    fn slow_limit(&self, index: usize, now: Monotonic) -> Duration {
        if self.followers[index].lag.latency(now) <= join_limit(self.limits.latency) {
            return self.limits.latency;
        }
        if self.is_needed_by_target(index) {
            return self.limits.time.max(self.limits.latency);
        }
        let leader = self.leader_lag.latency(now);
        self.relative_limit(index, leader, |it| it.reference_latency(now))
    }

    /// Returns whether the partition has several followers, and all in the ISR take too long.
    pub(crate) fn is_slow_for_all(&self, now: Monotonic) -> bool {
        let mut in_sync = self.followers.iter().filter(|it| it.is_in_sync);
        let waits =
            |it: &RemoteReplica| it.lag.is_active(now) && it.lag.latency(now) > self.limits.latency;
        self.has_successor() && in_sync.all(waits)
    }

    /// Returns whether another replica can lead, with another follower than this node.
    pub(crate) fn has_successor(&self) -> bool {
        self.in_sync_count > 1 && self.followers.iter().filter(|it| it.may_join).count() > 1
    }

    pub(crate) fn proposed_removal(&self, node: NodeId) -> Option<Removal> {
        let (removed, removal) = self.pending.as_ref()?.removed?;
        (removed == node).then_some(removal)
    }

    /// Returns the latency of the slowest follower in the ISR, if the leader is writing.
    pub(crate) fn follower_latency(&self, now: Monotonic) -> Option<Duration> {
        let in_sync = self.followers.iter().filter(|it| it.is_in_sync);
        let slowest = in_sync.map(|it| it.lag.latency(now)).max();
        slowest.filter(|_| self.leader_lag.is_active(now))
    }

    pub(crate) fn resend(&mut self, now: Monotonic) {
        if let Some(pending) = &mut self.pending {
            pending.due = now;
        }
    }

    /// Drops a proposal that is due for a retry. Used only by [`Mutant::ProposalForgotten`].
    pub(crate) fn forget_proposal(&mut self, now: Monotonic) {
        self.pending.take_if(|pending| pending.due <= now);
    }

    pub(crate) fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let awaited = self.followers.iter().filter_map(|it| it.awaited_until);
        awaited.chain(self.proposal_due(now)).min()
    }

    fn proposal_due(&self, now: Monotonic) -> Option<Monotonic> {
        if let Some(pending) = &self.pending {
            return Some(pending.due);
        }
        let indexes = 0..self.followers.len();
        let removals = indexes.filter_map(|index| self.removal_time(index, now));
        // An idle partition may see no append or fetch for a long time, so joining needs a deadline
        // too.
        let outside = self
            .followers
            .iter()
            .filter(|it| !it.is_in_sync && it.may_join);
        let joins = outside.filter_map(|it| it.lag.fast_at());
        removals.chain(joins.filter(|&at| at > now)).min()
    }
}

/// A proposal whose outcome is not known yet.
#[derive(Clone, Debug)]
struct PendingProposal {
    proposal: Proposal,
    removed: Option<(NodeId, Removal)>,
    due: Monotonic,
}

impl PendingProposal {
    /// Returns the proposal if it is due, and schedules the next retry.
    fn send(&mut self, now: Monotonic) -> Option<&Proposal> {
        if now < self.due {
            return None;
        }
        self.due = now.after(RETRY_AFTER);
        Some(&self.proposal)
    }
}

/// Lets a possibly isolated leader confirm that no other replica has replaced it.
///
/// A newer leader cannot commit anything until the replicas that it needs have seen its epoch. The
/// leader therefore queries the other replicas for their epochs until [`Self::is_confirmed`]
/// returns `true`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeadershipCheck {
    /// The epoch to confirm.
    pub leader_epoch: LeaderEpoch,
    /// The replicas to query.
    pub nodes: BTreeSet<NodeId>,
    /// The electable subset of `nodes`. `None` if it is unknown because the ISR is below
    /// `min.insync.replicas`.
    electable: Option<BTreeSet<NodeId>>,
    min_isr: usize,
}

impl LeadershipCheck {
    /// Returns whether no newer leader can have committed anything before the first query.
    /// `confirmed_by` holds the replicas that reported no newer epoch.
    pub fn is_confirmed(&self, confirmed_by: &BTreeSet<NodeId>) -> bool {
        let is_confirmed = match &self.electable {
            // All of them must confirm, because a newly elected leader may have been assigned
            // different followers.
            Some(electable) => electable.is_subset(confirmed_by),
            None => self.nodes.difference(confirmed_by).count() < self.min_isr,
        };
        is_confirmed || mutants::is_on(Mutant::NewerLeaderIgnored)
    }
}
