//! The leader of one partition for one epoch. It advances the high watermark and maintains the ISR.

use std::time::Duration;

use types::{BrokerEpoch, LeaderEpoch, Monotonic, NodeId, Offset};

use crate::isr::{InSyncReplicas, LeadershipCheck};
use crate::lag::{LagLimits, Sample};
use crate::model::{
    Broker, EpochEnd, EpochStart, Fetch, LeaderMarks, LogMarks, Partition, Proposal, Relation,
};
use crate::mutants::{self, Mutant};
use crate::removal::{Circumstances, Removal};

/// The reason why a fetch is rejected or a replica cannot become leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// `FENCED_LEADER_EPOCH`: the follower's metadata is older than the leader's.
    #[error("leader epoch {got} has ended; the current one is {current}")]
    LeaderEpochEnded {
        current: LeaderEpoch,
        got: LeaderEpoch,
    },
    /// `UNKNOWN_LEADER_EPOCH`: the follower's metadata is newer than the leader's.
    #[error("leader epoch {got} is unknown; the current one is {current}")]
    LeaderEpochUnknown {
        current: LeaderEpoch,
        got: LeaderEpoch,
    },
    /// `STALE_BROKER_EPOCH`: the request is from an earlier process, or from a registration that
    /// this leader has not seen yet.
    #[error("broker epoch {} is not the current one, {}", got.0, current.0)]
    BrokerEpochMismatch {
        current: BrokerEpoch,
        got: BrokerEpoch,
    },
    #[error("broker {node} has no replica of the partition")]
    NotReplica { node: NodeId },
    /// The fetch is inconsistent, or has an epoch that no log of the partition can contain.
    #[error("the fetch is invalid")]
    InvalidFetch,
    /// The log contains an epoch that is not older than the new one, so the metadata is behind the
    /// log. The partition must stay offline.
    #[error("the log has reached leader epoch {reached}, so epoch {epoch} cannot begin")]
    EpochInLog {
        epoch: LeaderEpoch,
        reached: LeaderEpoch,
    },
}

/// The status of an append with `acks=all`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// Every in-sync replica has persisted the append.
    Committed,
    /// At least one in-sync replica has not persisted the append yet.
    Pending,
    /// `NOT_ENOUGH_REPLICAS_AFTER_APPEND`: the high watermark cannot advance until the ISR grows.
    NotEnoughReplicas,
}

/// The leader of one partition for one epoch.
///
/// Invariants:
/// 1. The high watermark never decreases, and never advances past the persisted end of a member of
///    the *maximal* ISR. That is the committed ISR plus the replicas that a pending proposal adds.
/// 2. The high watermark advances only while the committed ISR has at least `min.insync.replicas`
///    members, all of which have fetched in this epoch with a matching log.
/// 3. At most one proposal is in flight, and it is never modified.
#[derive(Debug)]
pub struct Leader {
    epoch_start: Offset,
    log: LogMarks,
    high_watermark: Offset,
    replicas: InSyncReplicas,
}

impl Leader {
    /// Starts an epoch with `node` as the leader, using the high watermark that it had as a
    /// follower.
    ///
    /// The caller must write [`Self::epoch_start`] to the log before the first append.
    ///
    /// Fails with [`Error::EpochInLog`] if the log has already reached the epoch. Panics if `node`
    /// has no replica of the partition.
    pub fn new(
        node: NodeId,
        partition: &Partition<'_>,
        log: LogMarks,
        high_watermark: Offset,
        limits: LagLimits,
        now: Monotonic,
    ) -> Result<Self, Error> {
        log.check();
        let epoch = partition.leader_epoch;
        // A process must never append in an epoch that an earlier process has used. Two different
        // records could get the same offset and epoch, and followers could not detect the
        // divergence.
        if let Some(reached) = log.position().last_epoch.filter(|&last| last >= epoch) {
            return Err(Error::EpochInLog { epoch, reached });
        }
        let epoch_start = log.end;
        let replicas = InSyncReplicas::new(node, partition, &log, limits, now);
        Ok(Self::begin(epoch_start, log, high_watermark, replicas))
    }

    /// Creates the leader for a replica that was the partition's only one until now. Its epoch,
    /// which started at `epoch_start`, can continue because no other replica has records from it.
    ///
    /// Panics if `node` has no replica of the partition.
    pub fn from_sole_replica(
        node: NodeId,
        partition: &Partition<'_>,
        log: LogMarks,
        epoch_start: Offset,
        limits: LagLimits,
        now: Monotonic,
    ) -> Self {
        log.check();
        let high_watermark = log.persisted_end;
        let replicas = InSyncReplicas::new(node, partition, &log, limits, now);
        Self::begin(epoch_start, log, high_watermark, replicas)
    }

    fn begin(
        epoch_start: Offset,
        log: LogMarks,
        high_watermark: Offset,
        replicas: InSyncReplicas,
    ) -> Self {
        let mut leader = Self {
            epoch_start,
            log,
            high_watermark: high_watermark.min(log.end).max(log.start),
            replicas,
        };
        leader.advance();
        leader
    }

    /// Applies committed partition metadata. Updates must arrive in the order of the metadata log.
    ///
    /// Panics if the partition epoch decreases or the leader epoch changes. A new leader epoch
    /// needs a new `Leader` or `Follower`.
    pub fn update_metadata(&mut self, partition: &Partition<'_>, now: Monotonic) {
        self.replicas.update_metadata(partition, self.log.end, now);
        self.advance();
    }

    /// Names the nodes that report a hung disk. Their followers leave the ISR sooner once they are
    /// slow. This can change the [`Self::deadline`].
    pub fn set_hung_disks(&mut self, nodes: &[NodeId]) {
        self.replicas.set_hung_disks(nodes);
    }

    /// Reports that the log end offset or the persisted end has advanced.
    ///
    /// The cost is linear in the number of followers, and nothing is allocated.
    pub fn update_log(&mut self, log: LogMarks, now: Monotonic) {
        log.check();
        assert!(log.end >= self.log.end, "a leader does not truncate");
        self.replicas.update_log(self.log.end, &log, now);
        self.log = log;
        self.advance();
    }

    /// Handles a follower's fetch. `known` is the result of looking up [`Fetch::last_epoch`] in the
    /// local log, and `checksum` is that log's counterpart of [`Fetch::last_checksum`].
    ///
    /// The follower's progress is recorded only if its log matches. Any error except
    /// [`Error::EpochInLog`] can be returned, and the follower retries later.
    pub fn fetched(
        &mut self,
        from: Broker,
        fetch: &Fetch,
        known: Option<EpochEnd>,
        checksum: Option<u32>,
        now: Monotonic,
    ) -> Result<Relation, Error> {
        let index = self.validate(from, fetch)?;
        let checksums = checksum.zip(fetch.last_checksum);
        let differs = checksums.is_some_and(|(ours, theirs)| ours != theirs)
            && !mutants::is_on(Mutant::LastBatchNotCompared);
        let relation = match self.compare(fetch, known)? {
            Relation::Matches if differs => Relation::Conflicts,
            relation => relation,
        };
        if relation == Relation::Matches || mutants::is_on(Mutant::DivergingFetchCounts) {
            self.replicas.fetched(index, fetch, self.log.end, now);
            self.advance();
        }
        Ok(relation)
    }

    /// Checks the leader epoch and the broker epoch of a fetch, and returns the follower's index.
    fn validate(&self, from: Broker, fetch: &Fetch) -> Result<usize, Error> {
        let (current, got) = (self.epoch(), fetch.leader_epoch);
        if got < current {
            return Err(Error::LeaderEpochEnded { current, got });
        }
        if got > current {
            return Err(Error::LeaderEpochUnknown { current, got });
        }
        let (node, followers) = (from.node, self.replicas.followers());
        let index = followers.iter().position(|it| it.broker.node == node);
        let index = index.ok_or(Error::NotReplica { node })?;
        let (current, got) = (followers[index].broker.epoch, from.epoch);
        if got != current {
            return Err(Error::BrokerEpochMismatch { current, got });
        }
        Ok(index)
    }

    fn compare(&self, fetch: &Fetch, known: Option<EpochEnd>) -> Result<Relation, Error> {
        if fetch.persisted_end > fetch.offset || fetch.log_start > fetch.offset {
            return Err(Error::InvalidFetch);
        }
        if fetch.offset < self.log.start {
            return Ok(Relation::StartsLater);
        }
        let known = match fetch.last_epoch {
            // A log that has never had a record matches at any offset within the leader's log.
            None => EpochEnd {
                epoch: self.epoch(),
                end: self.log.end,
            },
            // The leader's log has reached the current epoch, so the lookup succeeds for every
            // valid epoch.
            Some(_) => known.ok_or(Error::InvalidFetch)?,
        };
        let is_same = fetch.last_epoch.is_none_or(|epoch| epoch == known.epoch);
        if is_same && fetch.offset <= known.end {
            Ok(Relation::Matches)
        } else {
            Ok(Relation::Diverges(known))
        }
    }

    /// Advances the high watermark to the lowest persisted end in the maximal ISR.
    fn advance(&mut self) {
        if !self.replicas.has_min_isr() && !mutants::is_on(Mutant::WatermarkBelowMinimum) {
            return;
        }
        let own = if mutants::is_on(Mutant::LeaderCountsWritten) {
            self.log.end
        } else {
            self.log.persisted_end
        };
        if let Some(persisted_end) = self.replicas.persisted_end(own) {
            self.high_watermark = self.high_watermark.max(persisted_end);
        }
    }

    /// Returns the proposal to send to the controller now, if any.
    ///
    /// Call this after [`Self::fetched`] and [`Self::update_metadata`], and at the
    /// [`Self::deadline`]. `circumstances` is called only for a follower that is overdue.
    pub fn poll(
        &mut self,
        circumstances: &dyn Fn(NodeId) -> Circumstances,
        now: Monotonic,
    ) -> Option<&Proposal> {
        if mutants::is_on(Mutant::ProposalForgotten) {
            self.replicas.forget_proposal(now);
            self.advance();
        }
        if self.replicas.stop_awaiting(now) {
            self.advance();
        }
        self.replicas.poll(self.join_offset(), circumstances, now)
    }

    /// Returns the reason for which the pending proposal removes a follower, if it does.
    pub fn proposed_removal(&self, node: NodeId) -> Option<Removal> {
        self.replicas.proposed_removal(node)
    }

    /// Returns the offset that a replica must persist to join the ISR. It must have all committed
    /// records, including those of earlier epochs, which the high watermark may not cover yet.
    fn join_offset(&self) -> Offset {
        if mutants::is_on(Mutant::JoinBelowWatermark) {
            self.epoch_start
        } else if mutants::is_on(Mutant::JoinBelowEpochStart) {
            self.high_watermark
        } else {
            self.high_watermark.max(self.epoch_start)
        }
    }

    /// Makes the pending proposal due immediately, because it was not delivered or the controller
    /// has changed.
    pub fn resend(&mut self, now: Monotonic) {
        self.replicas.resend(now);
    }

    /// Returns the time of the next call to [`Self::poll`], unless another event occurs first.
    pub fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        self.replicas.deadline(now)
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.replicas.leader_epoch()
    }

    pub fn epoch_start(&self) -> EpochStart {
        EpochStart {
            epoch: self.epoch(),
            start: self.epoch_start,
        }
    }

    /// Returns the offset below which records are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the latest offset to report to clients, or `None` until the high watermark covers
    /// everything that earlier leaders committed. Clients then get `OFFSET_NOT_AVAILABLE`, or
    /// `COORDINATOR_LOAD_IN_PROGRESS` from a coordinator.
    pub fn latest_offset(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start).then_some(self.high_watermark)
    }

    /// Returns whether appends with `acks=all` are accepted. If not, they fail with
    /// `NOT_ENOUGH_REPLICAS`.
    pub fn has_enough_replicas(&self) -> bool {
        self.replicas.has_min_isr()
    }

    /// Returns the `acks=all` status of an append that ends at `end`.
    pub fn acknowledgement(&self, end: Offset) -> Acknowledgement {
        if end <= self.high_watermark {
            Acknowledgement::Committed
        } else if self.has_enough_replicas() {
            Acknowledgement::Pending
        } else {
            Acknowledgement::NotEnoughReplicas
        }
    }

    /// Returns the time that the slowest follower in the ISR takes to persist an append. Returns
    /// `None` if there is no such follower or no recent append.
    pub fn follower_latency(&self, now: Monotonic) -> Option<Duration> {
        self.replicas.follower_latency(now)
    }

    /// Returns whether the leader [has a successor](Self::has_successor), and all followers in the
    /// ISR take longer than `replica.latency.max.ms`.
    pub fn is_slow_for_all(&self, now: Monotonic) -> bool {
        self.replicas.is_slow_for_all(now)
    }

    /// Returns whether another replica can lead, with another follower than this node.
    pub fn has_successor(&self) -> bool {
        self.replicas.has_successor()
    }

    /// Returns the replicas to query in order to confirm that there is no newer leader.
    pub fn leadership_check(&self) -> LeadershipCheck {
        self.replicas.leadership_check()
    }

    /// Returns the low watermark that DeleteRecords waits for, which is the lowest log start offset
    /// of any live replica. It is zero until all of them have fetched.
    ///
    /// Below `min.insync.replicas`, replicas that are down count too. They remain electable, and
    /// would serve the deleted records again as the next leader.
    pub fn low_watermark(&self) -> Offset {
        let followers = self.replicas.followers().iter();
        let live = followers.filter(|it| it.may_join || !self.has_enough_replicas());
        let starts = live.map(|it| {
            it.reported
                .map_or(Offset::ZERO, |reported| reported.log_start)
        });
        starts.fold(self.log.start, Offset::min)
    }

    /// Returns the log start offsets of the in-sync followers that have fetched.
    pub fn follower_log_starts(&self) -> impl Iterator<Item = Offset> {
        let in_sync = self.replicas.followers().iter().filter(|it| it.is_in_sync);
        in_sync.filter_map(|it| Some(it.reported?.log_start))
    }

    /// Returns the offset from which compaction must keep tombstones for followers that are
    /// catching up. A follower that misses a tombstone starts over, so a long copy might otherwise
    /// never finish.
    pub fn tombstones_needed_from(&self, now: Monotonic) -> Option<Offset> {
        self.replicas.catching_up_from(now)
    }

    /// Returns whether a follower must fetch again before its progress counts. The caller must then
    /// complete any delayed fetch from it, because the follower would otherwise wait for new
    /// records.
    pub fn needs_fetch_from(&self, node: NodeId) -> bool {
        let mut followers = self.replicas.followers().iter();
        followers.any(|it| it.broker.node == node && it.reported.is_none())
    }

    /// Returns whether the high watermark may depend on a follower's progress.
    pub fn waits_for(&self, node: NodeId) -> bool {
        self.replicas.waits_for(node)
    }

    /// Returns whether a follower is in the ISR or about to join it.
    pub fn is_counted(&self, node: NodeId) -> bool {
        self.replicas.is_counted(node)
    }

    /// Passes on the measurements since the last call. Call this after [`Self::poll`].
    pub fn take_samples(&mut self, take: impl FnMut(NodeId, Sample)) {
        self.replicas.take_samples(take);
    }

    /// Returns the followers that the latency of their node keeps out of the ISR.
    pub fn barred(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.barred()
    }

    /// Returns whether a node's fetch may stay open, because it is a follower whose progress counts.
    pub fn may_stream_to(&self, node: NodeId) -> bool {
        let mut followers = self.replicas.followers().iter();
        followers.any(|it| it.broker.node == node && it.reported.is_some())
    }

    /// Returns the offsets to include in every fetch response.
    pub fn marks(&self) -> LeaderMarks {
        LeaderMarks {
            epoch_start: self.epoch_start,
            high_watermark: self.high_watermark,
            log_start: self.log.start,
            tombstones_removed_to: self.log.tombstones_removed_to,
        }
    }
}
