//! The leader of one partition in one epoch: what is committed, and who is in sync.

use std::time::Duration;

use types::{LeaderEpoch, Monotonic, NodeId, Offset};

use crate::error::Error;
use crate::fetch::{Fetch, LeaderMarks, Relation};
use crate::in_sync::InSyncReplicas;
use crate::log::{EpochEnd, EpochStart, LogMarks};
use crate::mutants::{self, Mutant};
use crate::partition::{Broker, Partition};
use crate::proposal::Proposal;
use crate::rivals::Rivals;

/// Whether an append is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// Every in-sync replica has it.
    Committed,
    /// Some in-sync replica does not have it yet.
    Pending,
    /// `NOT_ENOUGH_REPLICAS_AFTER_APPEND`: the high watermark stands still until replicas join.
    NotEnoughReplicas,
}

/// The leader of one partition in one epoch.
///
/// Invariants:
/// 1. The high watermark never falls, and never passes the promised end of a member of the *maximal*
///    in-sync set: the committed one and those whom a proposal of unknown outcome adds.
/// 2. It moves only while the committed set has `min.insync.replicas` members, and each of them has
///    fetched in this epoch with a log that matches.
/// 3. There is one proposal in flight at most, and it does not change.
#[derive(Debug)]
pub struct Leader {
    epoch_start: Offset,
    log: LogMarks,
    high_watermark: Offset,
    replicas: InSyncReplicas,
}

impl Leader {
    /// Begins the epoch in which `node` leads, with the high watermark that it knew as a follower.
    ///
    /// The caller writes [`Self::epoch_start`] to the log before the first append.
    /// `lag_time_max`: `replica.lag.time.max.ms`.
    ///
    /// *Errors*: [`Error::EpochInLog`]. *Panics*: if `node` has no replica of the partition.
    pub fn new(
        node: NodeId,
        partition: &Partition<'_>,
        log: LogMarks,
        high_watermark: Offset,
        lag_time_max: Duration,
        now: Monotonic,
    ) -> Result<Self, Error> {
        log.check();
        let epoch = partition.leader_epoch;
        // A process must never append in an epoch in which an earlier one did: the same offset and
        // epoch would name two records, and no follower could see that they differ.
        if let Some(reached) = log.position().last_epoch.filter(|&last| last >= epoch) {
            return Err(Error::EpochInLog { epoch, reached });
        }
        let epoch_start = log.end;
        let replicas = InSyncReplicas::new(node, partition, &log, lag_time_max, now);
        Ok(Self::begin(epoch_start, log, high_watermark, replicas))
    }

    /// The same for a leader that was the only replica until now: its epoch, which started at
    /// `epoch_start`, goes on, since nobody else has anything of it.
    ///
    /// *Panics*: as [`Self::new`].
    pub fn joined_by_others(
        node: NodeId,
        partition: &Partition<'_>,
        log: LogMarks,
        epoch_start: Offset,
        lag_time_max: Duration,
        now: Monotonic,
    ) -> Self {
        log.check();
        let high_watermark = log.promised_end;
        let replicas = InSyncReplicas::new(node, partition, &log, lag_time_max, now);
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

    /// Takes over the partition as some committed record left it, in the order of the records.
    ///
    /// *Panics*: in another leader epoch, which begins with another leader or follower; and if the
    /// partition epoch falls.
    pub fn commit(&mut self, partition: &Partition<'_>, now: Monotonic) {
        self.replicas.commit(partition, self.log.end, now);
        self.advance();
    }

    /// The log has grown, or promises more.
    ///
    /// *Cost*: linear in the number of followers; no allocation.
    pub fn moved(&mut self, log: LogMarks, now: Monotonic) {
        log.check();
        assert!(log.end >= self.log.end, "a leader does not truncate");
        self.replicas.moved(self.log.end, &log, now);
        self.log = log;
        self.advance();
    }

    /// A follower has fetched. `known` is what the log answers for [`Fetch::last_epoch`].
    ///
    /// Returns how its log relates to this one. Only a log that matches counts for anything else.
    ///
    /// *Errors*: all but [`Error::EpochInLog`]; the follower asks again later.
    pub fn fetched(
        &mut self,
        from: Broker,
        fetch: &Fetch,
        known: Option<EpochEnd>,
        now: Monotonic,
    ) -> Result<Relation, Error> {
        let index = self.admit(from, fetch)?;
        let relation = self.compare(fetch, known)?;
        if relation == Relation::Matches || mutants::is_on(Mutant::DivergingFetchCounts) {
            self.replicas.fetched(index, fetch, self.log.end, now);
            self.advance();
        }
        Ok(relation)
    }

    /// Only the present registration of a replica counts, and only if it knows this leader.
    fn admit(&self, from: Broker, fetch: &Fetch) -> Result<usize, Error> {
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
        if fetch.promised_end > fetch.offset || fetch.log_start > fetch.offset {
            return Err(Error::InvalidFetch);
        }
        if fetch.offset < self.log.start {
            return Ok(Relation::StartsLater);
        }
        let known = match fetch.last_epoch {
            // Without a record any place in the log will do.
            None => EpochEnd {
                epoch: self.epoch(),
                end: self.log.end,
            },
            // The log has reached this epoch, so it knows an answer for every earlier one.
            Some(_) => known.ok_or(Error::InvalidFetch)?,
        };
        let is_same = fetch.last_epoch.is_none_or(|epoch| epoch == known.epoch);
        if is_same && fetch.offset <= known.end {
            Ok(Relation::Matches)
        } else {
            Ok(Relation::Diverges(known))
        }
    }

    /// Moves the high watermark to the least end that the maximal in-sync set promises.
    fn advance(&mut self) {
        if !self.replicas.has_minimum() && !mutants::is_on(Mutant::WatermarkBelowMinimum) {
            return;
        }
        let own = if mutants::is_on(Mutant::LeaderCountsWritten) {
            self.log.end
        } else {
            self.log.promised_end
        };
        if let Some(promised_end) = self.replicas.promised_end(own) {
            self.high_watermark = self.high_watermark.max(promised_end);
        }
    }

    /// Returns the proposal that is to be sent to the controller now, if there is one.
    ///
    /// To be called after [`Self::fetched`] and [`Self::commit`], and at the [`Self::deadline`].
    pub fn poll(&mut self, now: Monotonic) -> Option<&Proposal> {
        if mutants::is_on(Mutant::ProposalForgotten) {
            self.replicas.forget_proposal(now);
            self.advance();
        }
        if self.replicas.stop_awaiting(now) {
            self.advance();
        }
        self.replicas.poll(self.joins_from(), now)
    }

    /// Returns what a replica must promise to join: all that is committed, and all that was when this
    /// epoch began, which the high watermark may not have reached yet.
    fn joins_from(&self) -> Offset {
        if mutants::is_on(Mutant::JoinBelowWatermark) {
            self.epoch_start
        } else if mutants::is_on(Mutant::JoinBelowEpochStart) {
            self.high_watermark
        } else {
            self.high_watermark.max(self.epoch_start)
        }
    }

    /// The proposal in flight was not delivered, or the controller has changed: it is due at once.
    pub fn resend(&mut self, now: Monotonic) {
        self.replicas.resend(now);
    }

    /// Returns when [`Self::poll`] is to be called again, if nothing else happens.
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

    /// Returns the latest offset for clients; `None` until this leader knows all that earlier ones
    /// committed (`OFFSET_NOT_AVAILABLE`, and `COORDINATOR_LOAD_IN_PROGRESS` for a coordinator).
    pub fn latest_offset(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start).then_some(self.high_watermark)
    }

    /// Returns whether an append with acks=all may be taken; `NOT_ENOUGH_REPLICAS` if not.
    pub fn has_enough_replicas(&self) -> bool {
        self.replicas.has_minimum()
    }

    /// Returns whether an append that ends at `end` can be acknowledged with acks=all.
    pub fn acknowledgement(&self, end: Offset) -> Acknowledgement {
        if end <= self.high_watermark {
            Acknowledgement::Committed
        } else if self.has_enough_replicas() {
            Acknowledgement::Pending
        } else {
            Acknowledgement::NotEnoughReplicas
        }
    }

    /// Returns who has to be asked before this leader can be sure that there is no newer one.
    pub fn rivals(&self) -> Rivals {
        self.replicas.rivals()
    }

    /// Returns the offset below which no replica of a live broker has records: the low watermark that
    /// DeleteRecords waits for. Zero until all were heard of.
    ///
    /// Below `min.insync.replicas` every replica counts. One that is down stays electable then, and as the next
    /// leader it would serve the deleted records again.
    pub fn low_watermark(&self) -> Offset {
        let followers = self.replicas.followers().iter();
        let live = followers.filter(|it| it.may_join || !self.has_enough_replicas());
        let starts = live.map(|it| it.reported.map_or(Offset::ZERO, |said| said.log_start));
        starts.fold(self.log.start, Offset::min)
    }

    /// Returns the offset from which compaction has to keep tombstones for followers that are catching up. A
    /// follower that misses one starts again, so without this a long copy might never end.
    pub fn tombstones_needed_from(&self, now: Monotonic) -> Option<Offset> {
        self.replicas.catching_up_from(now)
    }

    /// Returns whether a follower has to fetch again before it counts. Whoever holds a fetch of it back answers
    /// it now: without new records it would not ask.
    pub fn awaits(&self, node: NodeId) -> bool {
        let mut followers = self.replicas.followers().iter();
        followers.any(|it| it.broker.node == node && it.reported.is_none())
    }

    /// Returns what goes with every answer to a follower.
    pub fn marks(&self) -> LeaderMarks {
        LeaderMarks {
            epoch_start: self.epoch_start,
            high_watermark: self.high_watermark,
            log_start: self.log.start,
            tombstones_removed_to: self.log.tombstones_removed_to,
        }
    }
}
