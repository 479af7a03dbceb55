//! The follower of one partition. It decides when to fetch, append and truncate.

use std::ops::Range;
use std::time::Duration;

use types::{LeaderEpoch, Monotonic, NodeId, Offset};

use crate::model::{
    Durability, EpochEnd, EpochStart, Fetch, LeaderMarks, LogMarks, Partition, TierMarks,
};
use crate::mutants::{self, Mutant};

/// The maximum backoff after a failed fetch, and the backoff after an inconsistent response.
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// A leader this many epochs ahead of a log shows that the controller has skipped epochs, which it
/// does whenever changes to the metadata may have been undone.
const EPOCH_GAP_MIN: i32 = 1 << 9;

/// A follower's timeouts for fetch requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchTimeouts {
    /// The time to wait for a response. It must exceed the time for which the leader may delay a
    /// fetch.
    pub response: Duration,
    /// The backoff after the first failed fetch in an epoch. It is short because the usual cause is
    /// that the new leader has not applied its metadata yet. It doubles with each failure, up to 50
    /// ms.
    pub initial_backoff: Duration,
}

/// A log operation for the caller to execute. The follower is paused until the caller calls
/// [`Follower::step_completed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Append the records of the response, if there are any.
    Append,
    /// Truncate the log to `to`.
    Truncate {
        to: Offset,
        /// The leader may have lost committed records, so save a copy of the truncated data.
        keeps_copy: bool,
    },
    /// Delete all records and restart the log at `at`. In a tiered partition, that is the tiered
    /// end, and the log takes its producers and epochs from the newest object.
    Restart { at: Offset, keeps_copy: bool },
}

/// The follower stopped because following the leader would truncate committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leader's log agrees only up to {to}, below the high watermark {high_watermark}")]
pub struct Halted {
    pub to: Offset,
    pub high_watermark: Offset,
}

/// The state that a follower's log copies from the leader in addition to records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InheritedState {
    /// Records below this offset must be deleted.
    pub log_start: Offset,
    /// Must be stored before records are appended, because the copy lacks the same tombstones as
    /// the leader.
    pub tombstones_removed_to: Offset,
    /// An epoch to write to the log, so that the log also records epochs that have no records.
    pub epoch: Option<EpochStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The next fetch is due at this time.
    Idle(Monotonic),
    /// A fetch is in flight, and times out at this time.
    Fetching(Monotonic),
    /// The caller is executing a step.
    Writing,
    /// Stopped until the leader epoch changes.
    Halted,
}

/// The follower of one partition. It persists across leader changes.
///
/// Invariants:
/// 1. The high watermark advances no further than the persisted end, and only a truncation lowers
///    it.
/// 2. Once the log has matched the leader's, it matches for the rest of the epoch.
/// 3. A diverging log is truncated only by the response to the latest fetch, and only if nothing
///    has been written since that fetch.
/// 4. A matching log is emptied only if it lacks committed records or nothing depends on it.
///    Nothing does if the replica is not electable and has reported no progress that could add it
///    to the ISR.
/// 5. In a tiered partition, records below the leader's log start offset are kept only if the
///    leader or the tier has confirmed the last of them.
/// 6. A stream only appends, and only at the log end offset. Anything else ends it, and takes a new
///    fetch.
/// 7. A compacted log that has missed an unclean election is copied again, unless it ends exactly
///    where the leader's epoch begins without having been truncated, or the caller has found
///    exactly the leader's records in it.
#[derive(Debug)]
pub struct Follower {
    epoch: LeaderEpoch,
    leader: Option<NodeId>,
    durability: Durability,
    unclean_epoch: Option<LeaderEpoch>,
    tier: Option<TierMarks>,
    log: LogMarks,
    high_watermark: Offset,
    /// The leader's latest offsets. `None` until the log has matched in this epoch.
    leader_marks: Option<LeaderMarks>,
    is_electable: bool,
    is_eligible: bool,
    /// Whether a nonzero persisted end has been sent to the leader of this epoch.
    has_reported_progress: bool,
    /// The leader's `tombstones_removed_to` when records were last copied in this epoch.
    copied_with: Option<Offset>,
    /// The latest unclean election at the time when the log began to copy from an empty state,
    /// or was found complete.
    filled_after: Option<LeaderEpoch>,
    fetch_count: u64,
    /// The offset at which the latest fetch continues, if it has stayed open after a response.
    stream_end: Option<Offset>,
    /// The log start offset and persisted end that were last sent to the leader.
    reported: (Offset, Offset),
    /// The backoff for the next failed fetch.
    backoff: Duration,
    presumed_loss: Option<Halted>,
    refetched: Option<Range<Offset>>,
    state: State,
    timeouts: FetchTimeouts,
}

impl Follower {
    /// Creates a follower for a log, starting from its last known high watermark.
    pub fn new(
        partition: &Partition<'_>,
        log: LogMarks,
        high_watermark: Offset,
        timeouts: FetchTimeouts,
        now: Monotonic,
    ) -> Self {
        log.check();
        Self {
            epoch: partition.leader_epoch,
            leader: partition.leader,
            durability: partition.durability,
            unclean_epoch: partition.unclean_epoch,
            tier: partition.tier,
            log,
            high_watermark: high_watermark.min(log.end).max(log.start),
            leader_marks: None,
            is_electable: partition.is_electable,
            is_eligible: partition.is_eligible,
            has_reported_progress: false,
            copied_with: None,
            filled_after: None,
            fetch_count: 0,
            stream_end: None,
            reported: (Offset::ZERO, Offset::ZERO),
            backoff: timeouts.initial_backoff,
            presumed_loss: None,
            refetched: None,
            state: State::Idle(now),
            timeouts,
        }
    }

    /// Applies committed partition metadata. Updates must arrive in the order of the metadata log.
    ///
    /// Panics if the leader epoch decreases.
    pub fn update_metadata(&mut self, partition: &Partition<'_>, now: Monotonic) {
        assert!(
            partition.leader_epoch >= self.epoch,
            "leader epochs never decrease"
        );
        self.durability = partition.durability;
        self.unclean_epoch = partition.unclean_epoch;
        self.tier = partition.tier;
        self.is_electable = partition.is_electable;
        self.is_eligible = partition.is_eligible;
        if partition.leader_epoch == self.epoch {
            return;
        }
        (self.epoch, self.leader) = (partition.leader_epoch, partition.leader);
        (
            self.leader_marks,
            self.has_reported_progress,
            self.copied_with,
        ) = (None, false, None);
        self.stream_end = None;
        self.backoff = self.timeouts.initial_backoff;
        if self.state != State::Writing {
            self.state = State::Idle(now);
        }
    }

    /// Returns the leader epoch in the latest metadata.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the fetch to send to [`Self::leader`] now, if any.
    ///
    /// Call this after every other method, and at the [`Self::deadline`].
    pub fn poll(&mut self, now: Monotonic) -> Option<Fetch> {
        self.leader?;
        let persisted_end = if mutants::is_on(Mutant::FollowerPromisesWritten) {
            self.log.end
        } else if self.may_diverge_earlier()
            || (self.copied_with.is_none() && self.may_restart_lower())
        {
            Offset::ZERO // invariant 4
        } else {
            self.log.persisted_end
        };
        let has_news = (self.log.start, persisted_end) != self.reported;
        let wants_records = match self.state {
            State::Idle(at) | State::Fetching(at) if at <= now => true,
            State::Fetching(_) if has_news => false,
            // The step is an append (invariant 6), which leaves the earlier records as they are.
            State::Writing if has_news && self.stream_end.is_some() => false,
            _ => return None,
        };
        if wants_records {
            self.fetch_count += 1;
            self.stream_end = None;
            self.state = State::Fetching(now.after(self.timeouts.response));
        }
        self.reported = (self.log.start, persisted_end);
        self.has_reported_progress |= persisted_end > Offset::ZERO;
        Some(Fetch {
            number: self.fetch_count,
            leader_epoch: self.epoch,
            offset: self.log.end,
            last_epoch: self.log.record_epoch,
            last_checksum: None,
            persisted_end,
            log_start: self.log.start,
            wants_records,
        })
    }

    /// Returns whether fetches must carry [`Fetch::last_checksum`], because the log has not matched
    /// in this epoch yet.
    pub fn needs_checksum(&self) -> bool {
        self.leader_marks.is_none() && !self.log.is_empty()
    }

    /// Returns the time of the next call to [`Self::poll`], unless another event occurs first.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.leader?;
        match self.state {
            State::Idle(at) | State::Fetching(at) => Some(at),
            State::Writing | State::Halted => None,
        }
    }

    /// Handles a response that leaves its fetch open, with the records from `fetch.offset` to `end`.
    pub fn streamed(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
        end: Offset,
        now: Monotonic,
    ) -> Option<Step> {
        let mut fetch = *fetch;
        if mutants::is_on(Mutant::StreamGapCopied) {
            fetch.offset = self.log.end;
        }
        if mutants::is_on(Mutant::StreamOutlivesLeader) && fetch.leader_epoch < self.epoch {
            fetch.leader_epoch = self.epoch;
            fetch.number = self.fetch_count;
        }
        if !self.is_latest(&fetch) {
            self.end_stream(&fetch, now);
            return None;
        }
        let step = self.matched(&fetch, leader, now);
        self.stream_end = (step == Some(Step::Append)).then_some(end);
        self.backoff = self.timeouts.initial_backoff;
        step
    }

    /// Makes a new fetch due if `fetch` is the open stream.
    fn end_stream(&mut self, fetch: &Fetch, now: Monotonic) {
        if self.is_stream(fetch) {
            self.stream_end = None;
            if self.is_latest(fetch) {
                self.state = State::Idle(now);
            }
        }
    }

    fn is_stream(&self, fetch: &Fetch) -> bool {
        self.stream_end.is_some()
            && (fetch.leader_epoch, fetch.number) == (self.epoch, self.fetch_count)
    }

    /// Handles a response with `Relation::Matches` that completes its fetch.
    pub fn matched(&mut self, fetch: &Fetch, leader: &LeaderMarks, now: Monotonic) -> Option<Step> {
        if fetch.leader_epoch != self.epoch || self.state == State::Halted {
            return None;
        }
        self.end_stream(fetch, now);
        let is_first = self.leader_marks.is_none();
        if is_first && !fetch.wants_records {
            return None;
        }
        if is_first && self.is_unconfirmed(fetch, leader) {
            return self.restart_at_tier(fetch, leader, now);
        }
        if fetch.offset == leader.log_start && self.may_diverge_earlier() {
            if !self.is_latest(fetch) {
                return None;
            }
            // `poll` withholds the progress, which keeps the replica out of the ISR during its backup.
            self.state = State::Writing;
            let (at, keeps_copy) = (leader.log_start, false);
            return Some(Step::Restart { at, keeps_copy });
        }
        // Each replica of a tiered partition decides for itself what it keeps.
        let log_start = self.tier.map_or(leader.log_start, |_| Offset::ZERO);
        let marks = self.leader_marks.get_or_insert(LeaderMarks {
            log_start,
            ..*leader
        });
        marks.high_watermark = marks.high_watermark.max(leader.high_watermark);
        marks.log_start = marks.log_start.max(log_start);
        marks.tombstones_removed_to = marks
            .tombstones_removed_to
            .max(leader.tombstones_removed_to);
        self.advance();
        if !fetch.wants_records || self.state == State::Writing {
            return None;
        }
        if fetch.offset != self.log.end {
            // Another response arrived first. Fetch again unless a later fetch is still in flight.
            if self.is_latest(fetch) {
                self.state = State::Idle(now);
            }
            return None;
        }
        let truncates_blindly = is_first && mutants::is_on(Mutant::TruncatedToWatermark);
        let step = if truncates_blindly && self.high_watermark < self.log.end {
            let (to, keeps_copy) = (self.high_watermark, false);
            Step::Truncate { to, keeps_copy }
        } else if self.is_outdated(leader) || (is_first && self.may_skip_tiered()) {
            let (at, keeps_copy) = (self.restart_offset(leader), false);
            self.refetched = Some(at.max(leader.log_start).max(self.log.start)..self.log.end);
            Step::Restart { at, keeps_copy }
        } else {
            if self.log.is_empty() {
                self.filled_after = self.unclean_epoch;
            }
            self.copied_with = Some(leader.tombstones_removed_to);
            Step::Append
        };
        self.stream_end = None;
        self.state = State::Writing;
        Some(step)
    }

    /// Returns whether a match proves nothing about the log (invariant 5). The leader may have
    /// forgotten the epochs of its deleted records, and then confirms any older one.
    fn is_unconfirmed(&self, fetch: &Fetch, leader: &LeaderMarks) -> bool {
        let Some(tier) = self.tier else {
            return false;
        };
        let is_in_tier = tier.end == self.log.end
            && (tier.last_epoch.is_none() || tier.last_epoch == self.log.record_epoch);
        let is_confirmed = fetch.offset > leader.log_start || self.log.is_empty() || is_in_tier;
        !is_confirmed && !mutants::is_on(Mutant::FollowerTrustsLeader)
    }

    /// Restarts a log that ends at or below the leader's log start offset, once the tiered end has
    /// reached that offset. Until then, this node's metadata is behind the leader's.
    fn restart_at_tier(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
        now: Monotonic,
    ) -> Option<Step> {
        if !self.is_latest(fetch) {
            return None;
        }
        let at = self.restart_offset(leader);
        if at < leader.log_start {
            self.state = State::Idle(now.after(BACKOFF_MAX));
            return None;
        }
        self.state = State::Writing;
        // A log that reaches the tiered end is here only because it diverges.
        let keeps_copy = !self.log.is_empty() && (at == self.log.end || self.is_new_loss());
        Some(Step::Restart { at, keeps_copy })
    }

    fn restart_offset(&self, leader: &LeaderMarks) -> Offset {
        self.tier.map_or(leader.log_start, |tier| tier.end)
    }

    /// Returns whether the log is empty and would copy tiered records. It skips them only once in an
    /// epoch, because uploads could outrun its restarts.
    fn may_skip_tiered(&self) -> bool {
        self.log.is_empty() && self.tier.is_some_and(|tier| self.log.end < tier.end)
    }

    /// Handles a new high watermark that the leader sends without completing `fetch`.
    pub fn committed(&mut self, fetch: &Fetch, high_watermark: Offset, now: Monotonic) {
        if !self.is_latest(fetch) && !self.is_stream(fetch) {
            return;
        }
        let Some(marks) = &mut self.leader_marks else {
            // The response with the leader's other offsets was dropped, so ask for them again.
            self.state = State::Idle(now);
            return;
        };
        marks.high_watermark = marks.high_watermark.max(high_watermark);
        self.advance();
    }

    /// Returns whether a matching log must nevertheless be copied again from the leader's log start
    /// offset.
    ///
    /// A log that ends below removed tombstones would keep the records that they deleted. Records
    /// copied from this leader after the removal are safe, because the leader had already removed
    /// the deleted records by then.
    fn is_outdated(&self, leader: &LeaderMarks) -> bool {
        if self.log.is_empty() {
            let may_restart =
                self.may_restart_lower() || mutants::is_on(Mutant::ElectableFollowerEmptied);
            let lowest = self.restart_offset(leader).max(leader.log_start);
            return may_restart && (self.log.start > lowest || self.has_premature_mark(leader));
        }
        // No replica joins the ISR below the start of the epoch, so invariant 4 holds.
        if self.copied_with.is_none() && self.may_lack_values() && self.log.end < leader.epoch_start
        {
            return true;
        }
        self.has_missed_tombstones(leader)
    }

    /// Returns whether the log was being copied from a more compacted leader. This one would send
    /// deleted values below the inherited tombstone mark, which promises repairs that there are none.
    fn has_premature_mark(&self, leader: &LeaderMarks) -> bool {
        self.copied_with.is_none()
            && self.log.tombstones_removed_to > self.log.end.max(leader.tombstones_removed_to)
    }

    fn has_missed_tombstones(&self, leader: &LeaderMarks) -> bool {
        let removed_to = if self.has_premature_mark(leader) {
            self.log.tombstones_removed_to
        } else {
            leader.tombstones_removed_to
        };
        let is_new = self.copied_with.is_none_or(|known| {
            known < removed_to && !mutants::is_on(Mutant::MissedTombstoneIgnored)
        });
        // The cap maintains invariant 4. A leader that has crashed may not know its high watermark
        // yet, but no replica can join its ISR below the start of its epoch.
        let cap = if self.is_eligible {
            leader.high_watermark
        } else {
            leader.high_watermark.max(leader.epoch_start)
        };
        is_new && self.log.end < removed_to.min(cap)
    }

    /// Returns whether compaction may have removed values in favor of records that an unclean
    /// election has abandoned. A log that was catching up need not have had those records itself.
    pub fn may_lack_values(&self) -> bool {
        self.log.is_compacted
            && self.tier.is_none()
            && !self.is_electable
            && self.is_new_loss()
            && self.filled_after != self.unclean_epoch
    }

    /// Returns the offset at which to truncate a log that diverges from `from` on.
    ///
    /// A log that must be copied again gives up one more offset. It then ends below the leader's
    /// epoch, which shows that need even after a crash (invariant 7).
    pub fn truncation_offset(&self, from: Offset) -> Offset {
        let is_marked = from > self.log.start && self.may_lack_values();
        Offset::new(from.get() - i64::from(is_marked)).unwrap_or(from)
    }

    /// Returns the offsets that the current step removes only to fetch them again. This replica may
    /// have their last intact copy, so the caller must first see that the leader can supply them.
    pub fn refetched(&self) -> Option<Range<Offset>> {
        self.refetched.clone().filter(|it| !it.is_empty())
    }

    /// Returns whether the current step, a restart, is unnecessary if the log has the same records
    /// as the leader at the [`Self::refetched`] offsets.
    pub fn may_keep_log(&self) -> bool {
        // A higher tombstone mark may be from the abandoned history. It would make repairs refuse
        // the leader's batches, and later followers start over.
        self.may_lack_values()
            && self.leader_marks.is_some_and(|it| {
                self.log.start <= it.log_start
                    && self.log.tombstones_removed_to <= it.tombstones_removed_to.min(self.log.end)
                    && !self.has_missed_tombstones(&it)
            })
    }

    /// Reports that the condition of [`Self::may_keep_log`] holds. The caller then completes the
    /// step without executing it.
    pub fn keep_log(&mut self) {
        self.filled_after = self.unclean_epoch;
    }

    /// Returns whether the log is empty and may restart at a lower offset to match the leader's log
    /// start offset (invariant 4).
    fn may_restart_lower(&self) -> bool {
        self.log.is_empty() && !self.is_electable && !self.has_reported_progress
    }

    /// Handles a response with `Relation::Diverges`. `theirs` is the diverging epoch from the
    /// response, and `ours` is the end of that epoch, or of the one before it, in the local log.
    ///
    /// Fails with [`Halted`] if committed records would be truncated. The follower then stops until
    /// the leader epoch changes.
    pub fn diverged(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
        theirs: EpochEnd,
        ours: Offset,
        now: Monotonic,
    ) -> Result<Option<Step>, Halted> {
        if !mutants::is_on(Mutant::StreamTruncates) {
            self.end_stream(fetch, now); // invariant 6
        }
        if !self.is_latest(fetch) && !self.accepts_stale_response(fetch) {
            return Ok(None);
        }
        let to = theirs.end.min(ours);
        if to >= self.log.end {
            // There is nothing to truncate. Back off, because an immediate retry would get the same
            // response.
            self.state = State::Idle(now.after(BACKOFF_MAX));
            return Ok(None);
        }
        self.begin_truncation(to)?;
        // Save the records even above the high watermark, which may lag behind the committed
        // offset.
        let keeps_copy =
            self.presumed_loss.is_some() || self.is_new_loss() || self.has_skipped_epochs();
        Ok(Some(if to < self.log.start {
            let at = self.restart_offset(leader);
            Step::Restart { at, keeps_copy }
        } else {
            let shared_end = to;
            // With one offset less, the next fetch is out of range. That saves the rest of the log,
            // and keeps the replica out of the ISR meanwhile.
            let is_unproven = to == leader.log_start && self.may_diverge_earlier();
            let to = Offset::new(to.get() - 1)
                .filter(|&it| is_unproven && it >= self.log.start)
                .unwrap_or_else(|| self.truncation_offset(shared_end));
            self.refetched = Some(to.max(leader.log_start)..shared_end);
            Step::Truncate { to, keeps_copy }
        }))
    }

    /// Handles a response with `Relation::Conflicts`, and fails like [`Self::diverged`].
    ///
    /// Only the last batch is known to differ, so an electable replica removes no more than that.
    /// Another one removes all records above its high watermark, and then the rest. The next fetch
    /// compares what remains.
    pub fn conflicted(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
    ) -> Result<Option<Step>, Halted> {
        self.end_stream(fetch, Monotonic::ZERO); // invariant 6
        if !self.is_latest(fetch) || self.log.is_empty() {
            return Ok(None);
        }
        let keeps_copy = true;
        let last = Offset::new(self.log.end.get() - 1).filter(|_| self.is_electable);
        let to = last.unwrap_or(self.high_watermark).max(self.log.start);
        if to < self.log.end {
            self.begin_truncation(to)?;
            return Ok(Some(Step::Truncate { to, keeps_copy }));
        }
        self.begin_truncation(self.log.start)?;
        let at = self.restart_offset(leader);
        Ok(Some(Step::Restart { at, keeps_copy }))
    }

    /// Pauses the follower for the removal of the records from `to` on, or halts it if nothing
    /// explains why the leader lacks committed ones.
    fn begin_truncation(&mut self, to: Offset) -> Result<(), Halted> {
        // Nothing below the tiered end can be lost, and replicas may disagree about deleted records.
        let lost_from = self.tier.map_or(to, |tier| to.max(tier.end));
        let truncates_committed = lost_from < self.high_watermark;
        if truncates_committed && !self.is_new_loss() {
            let high_watermark = self.high_watermark;
            let loss = Halted { to, high_watermark };
            if self.durability == Durability::Synced {
                self.state = State::Halted;
                return Err(loss);
            }
            self.presumed_loss = Some(loss);
        }
        self.state = State::Writing;
        Ok(())
    }

    /// Returns the committed records that the current step removes on the assumption that a power
    /// failure has taken them from the leader. If any was synced, the caller must [`Self::halt`].
    pub fn presumed_loss(&self) -> Option<Halted> {
        self.presumed_loss
    }

    /// Refuses the current step, and stops until the leader epoch changes.
    pub fn halt(&mut self) {
        self.presumed_loss = None;
        self.state = State::Halted;
    }

    /// Returns whether an unclean election has happened since the log's last epoch.
    fn is_new_loss(&self) -> bool {
        self.log.position().last_epoch < self.unclean_epoch
    }

    fn has_skipped_epochs(&self) -> bool {
        let last = self.log.record_epoch;
        last.is_some_and(|last| self.epoch.get() - last.get() >= EPOCH_GAP_MIN)
    }

    fn accepts_stale_response(&self, fetch: &Fetch) -> bool {
        let is_on = mutants::is_on(Mutant::TruncatedByLateAnswer);
        is_on && fetch.leader_epoch == self.epoch && self.state != State::Writing
    }

    /// Handles a response with `Relation::StartsLater`.
    pub fn out_of_range(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
        now: Monotonic,
    ) -> Option<Step> {
        self.end_stream(fetch, now); // invariant 6
        if !self.is_latest(fetch) {
            return None;
        }
        let at = leader.log_start;
        if at <= self.log.end {
            self.state = State::Idle(now.after(BACKOFF_MAX));
            return None;
        }
        if self.tier.is_some() {
            return self.restart_at_tier(fetch, leader, now);
        }
        self.state = State::Writing;
        let keeps_copy = false;
        Some(Step::Restart { at, keeps_copy })
    }

    /// Returns whether the caller must back up the whole log, if there is room, before it executes
    /// the current `step`. The leader's log starts too late to show where the two diverge.
    pub fn needs_backup(&self, step: Step) -> bool {
        matches!(step, Step::Restart { keeps_copy, .. } if !keeps_copy)
            && self.may_have_abandoned_records()
    }

    /// Returns whether the log may have the only copy of records that an unclean election has
    /// abandoned. The leader's deletions then concern other records at the same offsets.
    fn may_have_abandoned_records(&self) -> bool {
        self.leader_marks.is_none()
            && self.tier.is_none()
            && !self.log.is_empty()
            && self.is_new_loss()
            && self.filled_after != self.unclean_epoch
    }

    /// Returns whether agreement up to the leader's log start offset proves nothing. The leader may
    /// have forgotten the epochs of its deleted records.
    fn may_diverge_earlier(&self) -> bool {
        !self.is_electable && self.may_have_abandoned_records()
    }

    /// Handles an error response or a lost connection by backing off.
    pub fn fetch_failed(&mut self, fetch: &Fetch, now: Monotonic) {
        if self.is_latest(fetch) {
            self.state = State::Idle(now.after(self.backoff));
            self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        }
        self.end_stream(fetch, now);
    }

    fn is_latest(&self, fetch: &Fetch) -> bool {
        let is_in_flight = matches!(self.state, State::Fetching(_));
        is_in_flight && (fetch.leader_epoch, fetch.number) == (self.epoch, self.fetch_count)
    }

    /// Reports that a step has finished, possibly only in part. The follower continues from the
    /// state in `log`.
    pub fn step_completed(&mut self, log: LogMarks, now: Monotonic) {
        self.presumed_loss = None;
        self.refetched = None;
        self.high_watermark = self.high_watermark.min(log.end).max(log.start);
        self.update_log(log);
        if self.state == State::Writing {
            let is_appended =
                |&end: &Offset| end == log.end || mutants::is_on(Mutant::DroppedRecordsAwaited);
            self.stream_end = self.stream_end.filter(is_appended);
            self.state = match self.stream_end {
                Some(_) => State::Fetching(now.after(self.timeouts.response)),
                None => State::Idle(now),
            };
        }
    }

    /// Reports that the persisted end has advanced, or that [`Self::inherited_state`] has been
    /// applied to the log.
    pub fn update_log(&mut self, log: LogMarks) {
        log.check();
        self.log = log;
        self.advance();
    }

    fn advance(&mut self) {
        if let Some(marks) = self.leader_marks {
            let known = marks.high_watermark.min(self.log.persisted_end);
            self.high_watermark = self.high_watermark.max(known);
        }
    }

    /// Returns the leader's tombstone mark for the records of the latest [`Step::Append`]. A mark from
    /// a former leader must not exceed both it and the log end offset when they are appended.
    pub fn copied_with(&self) -> Option<Offset> {
        self.copied_with
    }

    /// Returns the current leader, or `None` if the partition has none.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the offset below which the local records are known to be committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the state that the log must copy from the leader. It is returned until
    /// [`Self::update_log`] shows that it has been applied.
    pub fn inherited_state(&self) -> InheritedState {
        let log = &self.log;
        let mut inherited_state = InheritedState {
            log_start: log.start,
            tombstones_removed_to: log.tombstones_removed_to,
            epoch: None,
        };
        let Some(marks) = self.leader_marks else {
            return inherited_state;
        };
        inherited_state.log_start = marks.log_start.min(self.high_watermark).max(log.start);
        // A later value is not true of this log until it has been checked with the next records.
        if let Some(removed_to) = self.copied_with.filter(|&it| log.end < it) {
            inherited_state.tombstones_removed_to = log.tombstones_removed_to.max(removed_to);
        }
        if log.reached_epoch < Some(self.epoch) && log.end >= marks.epoch_start {
            inherited_state.epoch = Some(EpochStart {
                epoch: self.epoch,
                start: marks.epoch_start.max(log.start),
            });
        }
        inherited_state
    }
}
