//! A follower of one partition: what to fetch, and what becomes of its log.

use std::time::Duration;

use types::{LeaderEpoch, Monotonic, NodeId, Offset};

use crate::fetch::{Fetch, LeaderMarks};
use crate::log::{EpochEnd, EpochStart, LogMarks};
use crate::mutants::{self, Mutant};
use crate::partition::{Durability, Partition};

/// A follower that was refused, or answered what cannot be, asks again after this time.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// How long a follower waits for its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    /// For an answer: longer than the leader may hold a fetch back.
    pub answer: Duration,
    /// Before it asks again after the first refusal in an epoch: most often the leader does not know yet that
    /// it is one. Doubled each time, up to 50 ms.
    pub refusal: Duration,
}

/// What the caller does with its log now. Until it has called [`Follower::carried_out`], the follower
/// neither fetches nor has anything else to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Copy the records of the answer to the end of the log; there may be none.
    Append,
    /// Truncate the log to `to`.
    Truncate {
        to: Offset,
        /// Committed records are cut, after an unclean election lost them elsewhere: keep them beside
        /// the log.
        keeps_copy: bool,
    },
    /// Empty the log and begin it anew at `at`.
    Restart { at: Offset, keeps_copy: bool },
}

/// Committed records would have been cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leader's log ends at {to}, below the high watermark {high_watermark}")]
pub struct Halted {
    pub to: Offset,
    pub high_watermark: Offset,
}

/// What a log takes over from that of its leader, besides records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inheritance {
    /// Records below it are to be deleted.
    pub log_start: Offset,
    /// To be remembered before records are appended: the copy lacks the same tombstones.
    pub tombstones_removed_to: Offset,
    /// To be written to the log, so that it shows a leader without records too.
    pub epoch: Option<EpochStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Fetches at this time.
    Idle(Monotonic),
    /// A fetch is under way; another one follows at this time if no answer comes.
    Fetching(Monotonic),
    /// The caller carries out a step.
    Writing,
    /// Takes part in nothing until there is another leader.
    Halted,
}

/// A follower of one partition, under one leader after another.
///
/// Invariants:
/// 1. The high watermark rises up to what the log promises, and falls with a truncation only.
/// 2. Within an epoch, a log that matched its leader's once matches it for ever.
/// 3. A log that does not match is cut by the answer to its latest fetch only, and only if nothing was
///    written since.
/// 4. A log that matches is emptied only if it lacks committed records, or if nobody relies on it: it is not
///    electable, and has promised nothing by which its leader could add it to the ISR.
#[derive(Debug)]
pub struct Follower {
    epoch: LeaderEpoch,
    leader: Option<NodeId>,
    durability: Durability,
    unclean_epoch: Option<LeaderEpoch>,
    log: LogMarks,
    high_watermark: Offset,
    /// What the leader said last; `None` until the log was found to match in this epoch.
    told: Option<LeaderMarks>,
    is_electable: bool,
    /// Whether the leader of this epoch was promised anything.
    has_promised: bool,
    /// The leader's `tombstones_removed_to` when records were last copied in this epoch.
    copied_with: Option<Offset>,
    fetch_count: u64,
    /// The start and the promised end that the leader was told last.
    reported: (Offset, Offset),
    /// How long the next refusal is waited out.
    retry_after: Duration,
    state: State,
    patience: Patience,
}

impl Follower {
    /// Makes a follower of a log with the high watermark that was known for it.
    pub fn new(
        partition: &Partition<'_>,
        log: LogMarks,
        high_watermark: Offset,
        patience: Patience,
        now: Monotonic,
    ) -> Self {
        log.check();
        Self {
            epoch: partition.leader_epoch,
            leader: partition.leader,
            durability: partition.durability,
            unclean_epoch: partition.unclean_epoch,
            log,
            high_watermark: high_watermark.min(log.end).max(log.start),
            told: None,
            is_electable: partition.is_electable,
            has_promised: false,
            copied_with: None,
            fetch_count: 0,
            reported: (Offset::ZERO, Offset::ZERO),
            retry_after: patience.refusal,
            state: State::Idle(now),
            patience,
        }
    }

    /// Takes over the partition as some committed record left it, in the order of the records.
    ///
    /// *Panics*: if the leader epoch falls.
    pub fn commit(&mut self, partition: &Partition<'_>, now: Monotonic) {
        assert!(partition.leader_epoch >= self.epoch, "epochs rise");
        self.durability = partition.durability;
        self.unclean_epoch = partition.unclean_epoch;
        self.is_electable = partition.is_electable;
        if partition.leader_epoch == self.epoch {
            return;
        }
        (self.epoch, self.leader) = (partition.leader_epoch, partition.leader);
        (self.told, self.has_promised, self.copied_with) = (None, false, None);
        self.retry_after = self.patience.refusal;
        if self.state != State::Writing {
            self.state = State::Idle(now);
        }
    }

    /// Returns the fetch that is to be sent to [`Self::leader`] now, if there is one.
    ///
    /// To be called after every other method, and at the [`Self::deadline`].
    pub fn poll(&mut self, now: Monotonic) -> Option<Fetch> {
        self.leader?;
        let promised_end = if mutants::is_on(Mutant::FollowerPromisesWritten) {
            self.log.end
        } else if self.copied_with.is_none() && self.may_start_lower() {
            Offset::ZERO // invariant 4
        } else {
            self.log.promised_end
        };
        let wants_records = match self.state {
            State::Idle(at) | State::Fetching(at) if at <= now => true,
            State::Fetching(_) if (self.log.start, promised_end) != self.reported => false,
            _ => return None,
        };
        if wants_records {
            self.fetch_count += 1;
            self.state = State::Fetching(now.after(self.patience.answer));
        }
        self.reported = (self.log.start, promised_end);
        self.has_promised |= promised_end > Offset::ZERO;
        Some(Fetch {
            number: self.fetch_count,
            leader_epoch: self.epoch,
            offset: self.log.end,
            last_epoch: self.log.record_epoch,
            promised_end,
            log_start: self.log.start,
            wants_records,
        })
    }

    /// Returns when [`Self::poll`] is to be called again, if nothing else happens.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.leader?;
        match self.state {
            State::Idle(at) | State::Fetching(at) => Some(at),
            State::Writing | State::Halted => None,
        }
    }

    /// The leader answered that the log matches its own up to the fetch offset.
    pub fn matched(&mut self, fetch: &Fetch, leader: &LeaderMarks, now: Monotonic) -> Option<Step> {
        if fetch.leader_epoch != self.epoch || self.state == State::Halted {
            return None;
        }
        let is_first = self.told.is_none();
        if is_first && !fetch.wants_records {
            return None;
        }
        let told = self.told.get_or_insert(*leader);
        told.high_watermark = told.high_watermark.max(leader.high_watermark);
        told.log_start = told.log_start.max(leader.log_start);
        told.tombstones_removed_to = told.tombstones_removed_to.max(leader.tombstones_removed_to);
        self.advance();
        if !fetch.wants_records || self.state == State::Writing {
            return None;
        }
        if fetch.offset != self.log.end {
            // Another answer came first. Only that to the latest fetch leaves nothing under way.
            if self.is_latest(fetch) {
                self.state = State::Idle(now);
            }
            return None;
        }
        let is_cut_blindly = is_first && mutants::is_on(Mutant::TruncatedToWatermark);
        let step = if is_cut_blindly && self.high_watermark < self.log.end {
            let (to, keeps_copy) = (self.high_watermark, false);
            Step::Truncate { to, keeps_copy }
        } else if self.is_outdated(leader) {
            let (at, keeps_copy) = (leader.log_start, false);
            Step::Restart { at, keeps_copy }
        } else {
            self.copied_with = Some(leader.tombstones_removed_to);
            Step::Append
        };
        self.state = State::Writing;
        Some(step)
    }

    /// Returns whether the log must be copied from the leader's start although it matches.
    ///
    /// A log that ends below removed tombstones would keep the records that they deleted. Records that were copied
    /// from this leader after the removal are safe, because the leader had removed the deleted records before.
    fn is_outdated(&self, leader: &LeaderMarks) -> bool {
        if self.log.is_empty() {
            let may = self.may_start_lower() || mutants::is_on(Mutant::ElectableFollowerEmptied);
            return may && self.log.start > leader.log_start;
        }
        let removed_to = leader.tombstones_removed_to;
        let is_new = self.copied_with.is_none_or(|known| {
            known < removed_to && !mutants::is_on(Mutant::MissedTombstoneIgnored)
        });
        // The limit of the high watermark keeps invariant 4.
        is_new && self.log.end < removed_to.min(leader.high_watermark)
    }

    /// Returns whether the log is empty and may give up its end for the lower log start of a leader (invariant 4).
    fn may_start_lower(&self) -> bool {
        self.log.is_empty() && !self.is_electable && !self.has_promised
    }

    /// The leader answered that the follower's last epoch ends at `theirs` in its log; in the log of the
    /// follower, that epoch or the one before it ends at `ours`.
    ///
    /// *Errors*: [`Halted`], until there is another leader.
    pub fn diverged(
        &mut self,
        fetch: &Fetch,
        leader: &LeaderMarks,
        theirs: EpochEnd,
        ours: Offset,
        now: Monotonic,
    ) -> Result<Option<Step>, Halted> {
        if !self.is_latest(fetch) && !self.is_late_answer_taken(fetch) {
            return Ok(None);
        }
        let to = theirs.end.min(ours);
        if to >= self.log.end {
            // Nothing would change: the same question would get the same answer at once.
            self.state = State::Idle(now.after(RETRY_AFTER));
            return Ok(None);
        }
        let cuts_committed = to < self.high_watermark;
        let is_new_loss = self.log.position().last_epoch < self.unclean_epoch;
        if cuts_committed && !is_new_loss && self.durability == Durability::Synced {
            self.state = State::Halted;
            let high_watermark = self.high_watermark;
            return Err(Halted { to, high_watermark });
        }
        self.state = State::Writing;
        // The log may not know yet that they were committed.
        let keeps_copy = is_new_loss;
        Ok(Some(if to < self.log.start {
            let at = leader.log_start;
            Step::Restart { at, keeps_copy }
        } else {
            Step::Truncate { to, keeps_copy }
        }))
    }

    fn is_late_answer_taken(&self, fetch: &Fetch) -> bool {
        let is_on = mutants::is_on(Mutant::TruncatedByLateAnswer);
        is_on && fetch.leader_epoch == self.epoch && self.state != State::Writing
    }

    /// The leader answered that its log starts above the fetch offset.
    pub fn outrun(&mut self, fetch: &Fetch, leader: &LeaderMarks, now: Monotonic) -> Option<Step> {
        if !self.is_latest(fetch) {
            return None;
        }
        let at = leader.log_start;
        if at <= self.log.end {
            self.state = State::Idle(now.after(RETRY_AFTER));
            return None;
        }
        self.state = State::Writing;
        let keeps_copy = false;
        Some(Step::Restart { at, keeps_copy })
    }

    /// The leader refused a fetch, or the connection was lost.
    pub fn refused(&mut self, fetch: &Fetch, now: Monotonic) {
        if self.is_latest(fetch) {
            self.state = State::Idle(now.after(self.retry_after));
            self.retry_after = (self.retry_after * 2).min(RETRY_AFTER);
        }
    }

    fn is_latest(&self, fetch: &Fetch) -> bool {
        let is_waited_for = matches!(self.state, State::Fetching(_));
        is_waited_for && (fetch.leader_epoch, fetch.number) == (self.epoch, self.fetch_count)
    }

    /// A step was carried out, as far as the log could; the follower goes on from where it stands.
    pub fn carried_out(&mut self, log: LogMarks, now: Monotonic) {
        self.high_watermark = self.high_watermark.min(log.end).max(log.start);
        self.moved(log);
        if self.state == State::Writing {
            self.state = State::Idle(now);
        }
    }

    /// More of the log is promised, or it took over what [`Self::inheritance`] says.
    pub fn moved(&mut self, log: LogMarks) {
        log.check();
        self.log = log;
        self.advance();
    }

    fn advance(&mut self) {
        if let Some(told) = self.told {
            let known = told.high_watermark.min(self.log.promised_end);
            self.high_watermark = self.high_watermark.max(known);
        }
    }

    /// Returns the leader that is followed; `None` while there is none.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the offset below which the log has the committed records, as far as it knows.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns what the log is to take over now. It says so until [`Self::moved`] shows it done.
    pub fn inheritance(&self) -> Inheritance {
        let log = &self.log;
        let mut inheritance = Inheritance {
            log_start: log.start,
            tombstones_removed_to: log.tombstones_removed_to,
            epoch: None,
        };
        let Some(told) = self.told else {
            return inheritance;
        };
        inheritance.log_start = told.log_start.min(self.high_watermark).max(log.start);
        if log.end < told.tombstones_removed_to {
            inheritance.tombstones_removed_to =
                log.tombstones_removed_to.max(told.tombstones_removed_to);
        }
        if log.reached_epoch < Some(self.epoch) && log.end >= told.epoch_start {
            inheritance.epoch = Some(EpochStart {
                epoch: self.epoch,
                start: told.epoch_start.max(log.start),
            });
        }
        inheritance
    }
}
