//! The unfinished records of a share-partition, and the one function that changes them.

use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use types::{LeaderEpoch, Monotonic, Offset, OffsetRange};

use crate::dead_letter::{ATTEMPTS, Cause, DeadLetter, Fate};
use crate::mutants::{self, Mutant};
use crate::snapshot::{Snapshot, UNFINISHED_MAX, length};

/// The memory of an unfinished record that is a run of its own, including its part of a snapshot.
pub const RECORD_BYTES: usize = 64;

const _: () = assert!(size_of::<Run>() + 8 <= RECORD_BYTES);

/// The number of clean closes during a record's last attempt at which it is given up (W7).
const CLOSES_MAX: u8 = 25;

/// A member ID.
pub type Member = Arc<str>;

/// A group's `share.*` configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub lock_duration: Duration,
    /// The number of failed attempts after which a record is given up.
    pub delivery_limit: u8,
    /// The number of unfinished records at which no new ones are acquired.
    pub locks_max: u32,
    pub may_renew: bool,
    pub has_dead_letter_topic: bool,
}

/// Numbers of records, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub accepted: u64,
    /// Released by their holder, or by the end of its session.
    pub released: u64,
    pub rejected: u64,
    pub expired: u64,
    /// Finished without a copy, at the delivery limit or after a mark.
    pub given_up: u64,
    /// Deleted from the log before they were finished.
    pub deleted: u64,
    /// Committed to the dead-letter topic.
    pub copied: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.released += other.released;
        self.rejected += other.rejected;
        self.expired += other.expired;
        self.given_up += other.given_up;
        self.deleted += other.deleted;
        self.copied += other.copied;
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) member: Member,
    pub(crate) deadline: Monotonic,
}

/// Consecutive unfinished records that have the same state.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) offsets: OffsetRange,
    /// The failed attempts. A marked run has its deliveries and its [`Cause`] here instead.
    pub(crate) failed: u8,
    /// The closes after which the last attempt was repeated. They are not stored.
    pub(crate) closes: u8,
    pub(crate) lock: Option<Lock>,
}

/// A change to a range of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    Acquire(&'a Lock),
    /// Has the new deadline.
    Renew(Monotonic),
    Accept,
    Reject(&'a Limits),
    /// The offsets have no records that could be delivered.
    Skip,
    Delete,
    Release(&'a Limits),
    Expire(&'a Limits),
    /// A release of records that the application may not have seen.
    Close(&'a Limits),
    /// Ends a lock without a failed attempt.
    Unlock,
    /// Finishes marked records.
    Settle(Fate),
}

/// Ascending ranges that do not overlap, and what happens to each.
pub(crate) type Changes<'a> = Vec<(OffsetRange, Change<'a>)>;

/// An end offset and the unfinished runs below it. All other records below the end are finished.
///
/// Invariants:
/// 1. The runs ascend, and adjacent ones differ in their failed attempts, closes or lock.
/// 2. `unfinished` is the number of their records, and at most [`UNFINISHED_MAX`].
/// 3. A marked run has no lock, and `has_marks` says whether there is one.
#[derive(Debug)]
pub(crate) struct Window {
    pub(crate) epoch: Option<LeaderEpoch>,
    /// Records below this offset are passed over for now, and stay unfinished.
    pub(crate) readable_from: Offset,
    /// Whether the log was last seen as a mirror. This matters only while the end is 0.
    pub(crate) awaits_mirror: bool,
    end: Offset,
    runs: Vec<Run>,
    unfinished: u32,
    has_marks: bool,
}

impl Window {
    pub(crate) fn new(snapshot: &Snapshot) -> Self {
        let run = |(offsets, failed)| Run {
            offsets,
            failed,
            closes: 0,
            lock: None,
        };
        Self {
            epoch: snapshot.epoch(),
            readable_from: Offset::ZERO,
            awaits_mirror: snapshot.awaits_mirror(),
            end: snapshot.end(),
            runs: snapshot.runs().into_iter().map(run).collect(),
            unfinished: snapshot.unfinished(),
            has_marks: snapshot.has_dead_letters(),
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        if self.awaits_mirror && self.end == Offset::ZERO {
            return Snapshot::awaiting_mirror();
        }
        let mut runs: Vec<(OffsetRange, u8)> = Vec::with_capacity(self.runs.len());
        for run in &self.runs {
            match runs.last_mut() {
                _ if run.lock.is_some() && mutants::is_on(Mutant::SnapshotOmitsAcquired) => {}
                Some((last, failed)) if (last.end, *failed) == (run.offsets.start, run.failed) => {
                    last.end = run.offsets.end;
                }
                _ => runs.push((run.offsets, run.failed)),
            }
        }
        Snapshot::new(self.epoch, self.end, &runs)
    }

    /// Returns the first offset that can still be delivered, or else the end.
    pub(crate) fn start(&self) -> Offset {
        let first = self.runs.iter().find(|it| !it.is_marked());
        first.map_or(self.end, |it| it.offsets.start)
    }

    /// Returns the first offset that is neither locked nor marked, or else the end.
    pub(crate) fn first_free(&self) -> Offset {
        let first = self.runs.iter().find(|it| !it.is_marked() && !it.is_held());
        first.map_or(self.end, |it| it.offsets.start)
    }

    pub(crate) fn has_marks(&self) -> bool {
        self.has_marks
    }

    pub(crate) fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let marked = (self.runs.iter()).filter_map(|it| Some((it, Cause::of(it.failed)?)));
        marked.flat_map(|(run, cause)| {
            let offsets = (0..).map(|it| run.offsets.start.advance(it));
            let offsets = offsets.take_while(|it| *it < run.offsets.end);
            offsets.map(move |offset| DeadLetter {
                offset,
                cause,
                delivery_count: run.failed & ATTEMPTS,
            })
        })
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Returns the readable parts of the runs that no member holds.
    pub(crate) fn available(&self) -> impl Iterator<Item = Run> {
        let from = self.readable_from;
        let is_free =
            move |it: &&Run| it.lock.is_none() && !it.is_marked() && it.offsets.end > from;
        let runs = self.runs.iter().filter(is_free);
        runs.cloned().map(move |mut run| {
            run.offsets.start = run.offsets.start.max(from);
            run
        })
    }

    pub(crate) fn unfinished(&self) -> u32 {
        self.unfinished
    }

    /// Forgets the records from `end` on, which the log has lost.
    pub(crate) fn cut(&mut self, end: Offset, epoch: LeaderEpoch) {
        let lost = OffsetRange {
            start: end,
            end: self.end,
        };
        self.apply(&[(lost, Change::Skip)], epoch, &mut Counts::default());
        (self.end, self.epoch) = (end, Some(epoch));
    }

    /// Applies [`Changes`] in one pass over the runs. Offsets that are finished stay so.
    ///
    /// Changes past the end move it, and must leave out no offset there. `epoch` is the leader's.
    pub(crate) fn apply(
        &mut self,
        changes: &[(OffsetRange, Change<'_>)],
        epoch: LeaderEpoch,
        counts: &mut Counts,
    ) {
        let Some(end) = changes.last().map(|it| it.0.end) else {
            return;
        };
        if end > self.end {
            let start = std::mem::replace(&mut self.end, end);
            self.epoch = Some(epoch);
            self.runs.push(Run {
                offsets: OffsetRange { start, end },
                failed: 0,
                closes: 0,
                lock: None,
            });
        }
        let capacity = self.runs.len() + changes.len();
        let mut old = std::mem::replace(&mut self.runs, Vec::with_capacity(capacity)).into_iter();
        let (mut changes, mut rest) = (changes.iter().peekable(), None);
        while let Some(mut run) = rest.take().or_else(|| old.next()) {
            let OffsetRange { start, end } = run.offsets;
            while changes.next_if(|it| it.0.end <= start).is_some() {}
            let (split, change) = match changes.peek() {
                Some((range, change)) if range.start <= start => (range.end, Some(*change)),
                Some((range, _)) => (range.start, None),
                None => (end, None),
            };
            if split < end {
                rest.insert(run.clone()).offsets.start = split;
                run.offsets.end = split;
            }
            if let Some(change) = change {
                if !run.change(change, counts) {
                    continue;
                }
                self.has_marks |= run.is_marked();
            }
            self.push(run);
        }
        self.has_marks = self.has_marks && self.runs.iter().any(Run::is_marked);
        self.runs.shrink_to_fit();
        let unfinished: u64 = self.runs.iter().map(|it| length(it.offsets)).sum();
        self.unfinished = u32::try_from(unfinished).unwrap_or(u32::MAX);
        assert!(self.unfinished <= UNFINISHED_MAX); // invariant 2
    }

    fn push(&mut self, run: Run) {
        match self.runs.last_mut() {
            Some(last)
                if last.offsets.end == run.offsets.start
                    && (last.failed, last.closes) == (run.failed, run.closes)
                    && last.lock == run.lock =>
            {
                last.offsets.end = run.offsets.end;
            }
            _ => self.runs.push(run),
        }
    }
}

impl Run {
    pub(crate) fn is_marked(&self) -> bool {
        self.failed > ATTEMPTS
    }

    fn is_held(&self) -> bool {
        self.lock.is_some() && !mutants::is_on(Mutant::RetentionEndsLock)
    }

    /// Returns whether the run is still unfinished (W2). Every record that is rejected or given up
    /// passes through here.
    fn change(&mut self, change: Change<'_>, counts: &mut Counts) -> bool {
        let count = length(self.offsets);
        match change {
            Change::Acquire(lock) => {
                let earlier = self.lock.replace(lock.clone());
                assert!(earlier.is_none(), "a record has at most one holder");
                return true;
            }
            Change::Renew(_) if mutants::is_on(Mutant::OldDeadlineEndsNewLock) => return true,
            Change::Renew(deadline) => {
                let lock = self.lock.as_mut().expect("only a holder can renew");
                lock.deadline = deadline;
                return true;
            }
            Change::Release(limits) | Change::Expire(limits) => {
                match change {
                    Change::Release(_) => counts.released += count,
                    _ => counts.expired += count,
                }
                self.lock = None;
                if self.has_attempts_left(limits) {
                    self.failed += 1;
                    return true;
                } else if self.mark(Cause::DeliveryLimit, limits) {
                    return true;
                }
                counts.given_up += count;
            }
            Change::Close(limits) => {
                counts.released += count;
                self.lock = None;
                if self.has_attempts_left(limits) {
                    self.failed += 1;
                } else {
                    self.closes += 1;
                }
                if self.closes < CLOSES_MAX || self.mark(Cause::DeliveryLimit, limits) {
                    return true;
                }
                counts.given_up += count;
            }
            Change::Unlock => {
                counts.released += count;
                self.lock = None;
                return true;
            }
            Change::Reject(limits) => {
                counts.rejected += count;
                return self.mark(Cause::Rejected, limits);
            }
            Change::Accept => counts.accepted += count,
            // Its headers still reach the dead-letter topic.
            Change::Delete if self.is_marked() => return true,
            // Its holder may still reject it.
            Change::Delete if self.is_held() => return true,
            Change::Delete => counts.deleted += count,
            Change::Skip => {}
            Change::Settle(_) if !self.is_marked() => return true,
            Change::Settle(Fate::Copied) => counts.copied += count,
            Change::Settle(Fate::CopiedEmpty) => {
                counts.copied += count;
                counts.deleted += count;
            }
            Change::Settle(Fate::GivenUp) => counts.given_up += count,
        }
        false
    }

    /// Returns whether another attempt may follow the present one.
    fn has_attempts_left(&self, limits: &Limits) -> bool {
        self.failed + 1 < limits.delivery_limit.min(ATTEMPTS)
    }

    /// Ends the run's last attempt with a mark. Returns `false` if the group keeps no dead letters.
    fn mark(&mut self, cause: Cause, limits: &Limits) -> bool {
        self.failed = cause.with_attempts(self.failed + 1);
        (self.closes, self.lock) = (0, None);
        limits.has_dead_letter_topic
    }
}
