//! A window together with the calls that load and store it.

use std::time::Duration;

use types::{LeaderEpoch, Monotonic, Offset, OffsetRange};

use crate::acknowledge::{self, AckError, Acknowledgement};
use crate::acquire::{self, Acquired, Plan, Read, Want};
use crate::call::{Open, Opened, Refusal, Store, Token};
use crate::dead_letter::{DeadLetter, Fate};
use crate::mutants::{self, Mutant};
use crate::snapshot::length;
use crate::window::{Change, Changes, Counts, Limits, Lock, Run, Window};

/// Nothing is acquired while a change has waited longer than this for its Store, which bounds the
/// work that a crash repeats.
pub const STORE_WAIT_MAX: Duration = Duration::from_secs(4);

/// A share-partition without locks is dropped when it has had no request for this long.
const IDLE_TIME_MAX: Duration = Duration::from_mins(1);

/// The same if it has counted closes, which are not stored (W7).
const UNSTORED_IDLE_TIME_MAX: Duration = Duration::from_hours(24);

/// A point in the history of a share-partition. The default is before everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The outcome of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Pending,
    Stored,
    /// Its window was dropped. It may or may not have been stored.
    Lost,
}

/// One group's view of one partition, during one leader epoch.
///
/// Changes apply at once and are never undone. Each takes a new [`Ticket`], and a successful call
/// covers the tickets that were taken before it started. The caller reports one result for each
/// call, and ignores the response to one that it has reported as failed.
///
/// Most methods take time linear in the number of runs, which is at most the number of unfinished
/// records. While the partition is not open, they treat it as having no records.
#[derive(Debug, Default)]
pub struct SharePartition {
    leader_epoch: LeaderEpoch,
    state: Option<State>,
    latest: Ticket,
    stored: Ticket,
    /// The latest ticket of a window that was dropped.
    lost: Option<Ticket>,
    /// The latest ticket that the call in flight covers.
    in_flight: Option<Ticket>,
    /// The time of the oldest change that is not stored.
    unstored_since: Option<Monotonic>,
    /// The time of the oldest change since the last call started.
    unsent_since: Option<Monotonic>,
    /// The time of the latest close that counted as a failed attempt.
    closed: Option<Monotonic>,
    counts: Counts,
}

/// The state of a partition that is open.
#[derive(Debug)]
struct State {
    window: Window,
    token: Token,
    sequence: i64,
}

impl SharePartition {
    pub fn new(leader_epoch: LeaderEpoch) -> Self {
        Self {
            leader_epoch,
            ..Self::default()
        }
    }

    /// Returns whether a call should start now: a Store if the partition is open, and else an Open.
    /// The caller decides how soon to repeat a failed one.
    pub fn is_call_due(&self) -> bool {
        self.in_flight.is_none() && (!self.is_open() || self.stored < self.latest)
    }

    /// Starts an Open if one is due. It proposes `start`, which must not be past the log end.
    /// A call may be sent only once the log is durable up to the offset that comes with it (D9).
    pub fn start_open(&mut self, start: Option<Offset>) -> Option<(Offset, Open)> {
        let leader_epoch = self.leader_epoch;
        let open = Open {
            leader_epoch,
            start,
        };
        let end = start.unwrap_or(Offset::ZERO);
        (self.is_call_due() && !self.is_open()).then(|| (self.start_call(end), open))
    }

    /// Starts a Store of the present window if one is due (D2).
    pub fn start_store(&mut self) -> Option<(Offset, Store)> {
        let is_due = self.is_call_due();
        let state = self.state.as_mut().filter(|_| is_due)?;
        state.sequence += 1;
        let store = Store {
            token: state.token,
            sequence: state.sequence,
            snapshot: state.window.snapshot(),
        };
        // An end offset that no leader has set can be past the end of the log.
        let own_end = state.window.epoch.map(|_| state.window.end());
        Some((self.start_call(own_end.unwrap_or(Offset::ZERO)), store))
    }

    fn start_call(&mut self, durable_first: Offset) -> Offset {
        (self.in_flight, self.unsent_since) = (Some(self.latest), None);
        if mutants::is_on(Mutant::StoredBeforeDurable) {
            return Offset::ZERO;
        }
        durable_first
    }

    /// Reports a successful Open. `epoch_end` is where the snapshot's epoch ends in this log. The
    /// records from there on are new, whatever the snapshot says about their offsets (D8).
    pub fn opened(&mut self, now: Monotonic, opened: &Opened, epoch_end: Option<Offset>) {
        self.complete();
        let mut window = Window::new(&opened.snapshot);
        let cut = epoch_end.filter(|it| *it < window.end() && window.epoch.is_some());
        if let Some(end) = cut.filter(|_| !mutants::is_on(Mutant::TruncationIgnored)) {
            window.cut(end, self.leader_epoch);
            self.note_change(now);
        }
        self.state = Some(State {
            window,
            token: opened.token,
            sequence: 0,
        });
    }

    /// Reports a successful Store.
    pub fn stored(&mut self) {
        self.complete();
        if mutants::is_on(Mutant::ChangeJoinsStoreInFlight) {
            (self.stored, self.unstored_since) = (self.latest, None);
        }
    }

    fn complete(&mut self) {
        let covered = self.in_flight.take().expect("a call is in flight");
        (self.stored, self.unstored_since) = (covered, self.unsent_since);
    }

    /// Reports that a call has failed, or gives it up. A refused token drops the window (D5).
    pub fn failed(&mut self, refusal: Refusal) {
        self.in_flight = None;
        if refusal == Refusal::Fenced {
            (self.state, self.lost) = (None, Some(self.latest));
        } else if let Some(state) = &mut self.state
            && mutants::is_on(Mutant::RepeatKeepsSequence)
        {
            state.sequence -= 1;
        }
    }

    /// Returns a ticket that passes once a later call has succeeded. A session that adds the
    /// partition waits for it, so that it never sees a window from before a reset (D7).
    pub fn barrier(&mut self, now: Monotonic) -> Ticket {
        if mutants::is_on(Mutant::WindowSurvivesReset) {
            return Ticket::default();
        }
        self.note_change(now)
    }

    fn note_change(&mut self, now: Monotonic) -> Ticket {
        self.unstored_since.get_or_insert(now);
        self.unsent_since.get_or_insert(now);
        self.latest.0 += 1;
        self.latest
    }

    pub fn outcome(&self, ticket: Ticket) -> Outcome {
        if Some(ticket) <= self.lost {
            Outcome::Lost
        } else if ticket <= self.stored || mutants::is_on(Mutant::AcknowledgedBeforeStored) {
            Outcome::Stored
        } else {
            Outcome::Pending
        }
    }

    /// Returns the offset from which a fetch should read, or `None` if it must wait.
    ///
    /// `barrier` is the session's, and `room` the number of new records for which there is memory.
    pub fn next_offset(
        &self,
        now: Monotonic,
        limits: &Limits,
        (barrier, room): (Ticket, u32),
    ) -> Option<Offset> {
        let is_overdue = (self.unstored_since).is_some_and(|it| now.since(it) > STORE_WAIT_MAX);
        let window = self
            .window()
            .filter(|_| barrier <= self.stored && !is_overdue)?;
        acquire::next_offset(window, limits, room)
    }

    /// Locks records for a fetch, and finishes the gaps and skipped batches that it passes. Does
    /// nothing unless the read includes [`Self::next_offset`], which may have changed meanwhile.
    pub fn acquire(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        (barrier, room): (Ticket, u32),
        want: &mut Want,
        read: &Read<'_>,
    ) -> Acquired {
        let is_read =
            |it| read.offsets.start <= it || mutants::is_on(Mutant::AcquiredAfterStaleRead);
        let is_ready = (self.next_offset(now, limits, (barrier, room))).is_some_and(is_read);
        let Some(State { window, .. }) = self.state.as_mut().filter(|_| is_ready) else {
            return Acquired::default();
        };
        let lock = Lock {
            member: want.member.clone(),
            deadline: now.after(limits.lock_duration),
        };
        let mut plan = Plan {
            read,
            lock: &lock,
            want,
            changes: Vec::new(),
            acquired: Acquired::default(),
        };
        plan.fill(window, limits, room);
        window.apply(&plan.changes, self.leader_epoch, &mut self.counts);
        if mutants::is_on(Mutant::RedeliverySetsEpoch)
            && plan.acquired.deliveries.iter().any(|it| it.count > 1)
        {
            window.epoch = LeaderEpoch::new(self.leader_epoch.get() - 1);
        }
        // Locks are not stored (D3), but finished offsets are, or they would count as lag.
        if plan.changes.iter().any(|it| it.1 == Change::Skip) {
            self.note_change(now);
        }
        plan.acquired
    }

    /// Applies all of a member's acknowledgements or none. They have succeeded once the ticket is
    /// stored (D1), or at once if there is none, because they only renew locks.
    pub fn acknowledge(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        member: &str,
        acks: &[Acknowledgement<'_>],
    ) -> Result<Option<Ticket>, AckError> {
        acknowledge::validate(acks, limits)?;
        let window = &mut self.state.as_mut().ok_or(AckError::NotHeld)?.window;
        let mut changes = Vec::new();
        let planned = acknowledge::plan(window, (now, limits), member, acks, &mut changes);
        if planned.is_ok() || mutants::is_on(Mutant::PartialAcknowledgement) {
            window.apply(&changes, self.leader_epoch, &mut self.counts);
        }
        planned?;
        // One that changes nothing may repeat one that is not stored yet.
        let is_skipped = changes.is_empty() && mutants::is_on(Mutant::RepeatSkipsStore);
        Ok((!acknowledge::only_renew(acks) && !is_skipped).then(|| self.note_change(now)))
    }

    /// Releases a member's records as a failed attempt (W7).
    pub fn end_session(&mut self, now: Monotonic, limits: &Limits, member: &str) {
        let change = Change::Release(limits);
        self.unlock(now, change, |it| *it.member == *member);
    }

    /// Releases the records of a member that has closed the session that it began at `opened`.
    ///
    /// A closing client does not show the result of its last fetch to the application, and workers
    /// that stop together pass such records on to each other. So of the sessions that were open at
    /// the same time, only the first to close fails an attempt, and a last attempt is repeated (W7).
    pub fn close_session(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        member: &str,
        opened: Monotonic,
    ) {
        let is_own = |lock: &Lock| *lock.member == *member;
        if Some(opened) <= self.closed {
            self.unlock(now, Change::Unlock, is_own);
        } else if self.locks().any(|it| is_own(it.1)) {
            self.unlock(now, Change::Close(limits), is_own);
            self.closed = Some(now);
        }
    }

    /// Makes fetches pass over the records below `offset`, which cannot be read at present (W1).
    pub fn set_readable_from(&mut self, offset: Offset) {
        if let Some(state) = &mut self.state {
            state.window.readable_from = offset;
        }
    }

    /// Returns whether every record below `offset` has been delivered or finished.
    pub fn has_reached(&self, offset: Offset) -> bool {
        self.window().is_some_and(|it| it.end() >= offset)
    }

    /// Ends the locks whose deadlines have been reached.
    pub fn expire(&mut self, now: Monotonic, limits: &Limits) {
        let change = Change::Expire(limits);
        self.unlock(now, change, |it| it.deadline <= now);
    }

    fn unlock(&mut self, now: Monotonic, change: Change<'_>, is_ended: impl Fn(&Lock) -> bool) {
        let ended = self.locks().filter(|it| is_ended(it.1));
        let changes: Changes<'_> = ended.map(|it| (it.0, change)).collect();
        self.apply(now, &changes);
    }

    /// Call this before [`Self::set_log_start`]. A mirror begins at its source's log start offset,
    /// so a window that is still at offset 0 skips to `end` without counting anything (W8).
    pub fn set_mirror_start(&mut self, now: Monotonic, is_mirror: bool, end: Offset) {
        let start = Offset::ZERO;
        let window = self.state.as_mut().map(|it| &mut it.window);
        let Some(window) = window.filter(|it| it.end() == start) else {
            return;
        };
        if start < end && (is_mirror || window.awaits_mirror) {
            self.apply(now, &[(OffsetRange { start, end }, Change::Skip)]);
        } else if std::mem::replace(&mut window.awaits_mirror, is_mirror) != is_mirror {
            // This is stored, because nothing shows that a promoted topic was a mirror.
            self.note_change(now);
        }
    }

    /// Finishes the records below `end`, the log start offset, that no member holds (W8). Call this
    /// before each acquisition, because a lock may have ended.
    pub fn set_log_start(&mut self, now: Monotonic, end: Offset) {
        if self.window().is_none_or(|it| it.start() >= end) {
            return;
        }
        let start = self.window().map_or(end, Window::first_free);
        if start < end {
            self.apply(now, &[(OffsetRange { start, end }, Change::Delete)]);
        }
    }

    fn apply(&mut self, now: Monotonic, changes: &[(OffsetRange, Change<'_>)]) {
        if let Some(state) = self.state.as_mut().filter(|_| !changes.is_empty()) {
            (state.window).apply(changes, self.leader_epoch, &mut self.counts);
            self.note_change(now);
        }
    }

    pub fn has_dead_letters(&self) -> bool {
        self.window().is_some_and(Window::has_marks)
    }

    /// Returns the marked records in ascending order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        self.window().into_iter().flat_map(Window::dead_letters)
    }

    /// Returns the ticket that must be stored before the present dead letters are copied. That
    /// Store also shows that no reset has discarded them.
    pub fn begin_copy(&mut self, now: Monotonic) -> Ticket {
        self.note_change(now)
    }

    /// Finishes dead letters, whose offsets must ascend, unless the window that had them at
    /// [`Self::begin_copy`] is gone.
    pub fn finish_copy(&mut self, now: Monotonic, ticket: Ticket, fates: &[(Offset, Fate)]) {
        let change = |&(start, fate): &(Offset, Fate)| {
            let end = start.advance(1);
            (OffsetRange { start, end }, Change::Settle(fate))
        };
        if self.outcome(ticket) != Outcome::Lost {
            self.apply(now, &fates.iter().map(change).collect::<Changes<'_>>());
        }
    }

    /// Returns the time at which [`Self::expire`] must be called next.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.locks().map(|it| it.1.deadline).min()
    }

    pub fn is_open(&self) -> bool {
        self.state.is_some()
    }

    /// Returns whether dropping this would lose neither a lock nor a change, nor delay a copy.
    pub fn is_idle(&self) -> bool {
        let has_work = self.has_dead_letters() || self.locks().next().is_some();
        !self.is_open() || (self.stored == self.latest && !has_work)
    }

    /// Returns for how long this must be kept after the latest request, even if it is idle.
    pub fn idle_time_max(&self) -> Duration {
        let has_closes = |window: &Window| window.runs().iter().any(|it| it.closes > 0);
        if self.window().is_some_and(has_closes) {
            UNSTORED_IDLE_TIME_MAX
        } else {
            IDLE_TIME_MAX
        }
    }

    pub fn unfinished(&self) -> u32 {
        self.window().map_or(0, Window::unfinished)
    }

    /// Returns the number of records that members hold.
    pub fn locked(&self) -> u32 {
        let count: u64 = self.locks().map(|it| length(it.0)).sum();
        u32::try_from(count).expect("locked records are unfinished")
    }

    /// Returns the counts since the last call.
    pub fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    fn window(&self) -> Option<&Window> {
        self.state.as_ref().map(|it| &it.window)
    }

    fn locks(&self) -> impl Iterator<Item = (OffsetRange, &Lock)> {
        let runs: &[Run] = self.window().map_or(&[], Window::runs);
        (runs.iter()).filter_map(|it| Some((it.offsets, it.lock.as_ref()?)))
    }
}
