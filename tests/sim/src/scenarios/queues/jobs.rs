//! The clients' view of one share-partition, against which each delivery is checked.
//!
//! An *era* lasts from one reset or deletion to the next. Within an era:
//!
//! 1. After a successful Accept or Reject, neither that leader nor a later one delivers the record.
//! 2. A record has a second holder only after an expiry, a closed session or a fault.
//! 3. In the end, each record from the first offset on was accepted, rejected or given up. None
//!    before that offset is delivered. It is not above a record that was sent after the assignment.
//! 4. A delivery count exceeds that of every successful Release. It exceeds neither the limit nor
//!    the number of attempts.
//! 5. No fetch waits while a record is available to it, unless a download may be slow.
//! 6. The start offset never decreases, unless the partition can lose records.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Monotonic;

pub(super) const LOCK_DURATION: Duration = Duration::from_secs(1);

/// The time within which a cluster without faults reacts to anything.
const DELAY_MAX: Duration = Duration::from_millis(300);

/// The time for which a lock lasts at least, counted from a request or its response.
pub(super) const LOCK_DURATION_MIN: Duration = LOCK_DURATION.saturating_sub(DELAY_MAX);

/// A record's offset and number. The offset is used again if the partition loses the record.
pub(super) type Job = (i64, usize);

#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: Monotonic,
    /// The last time at which a fault or a move had effects.
    pub(super) troubled: Monotonic,
}

impl Moment {
    pub(super) fn is_calm_since(self, since: Monotonic) -> bool {
        self.troubled < since
    }
}

/// A request, as it concerns one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) member: u32,
    pub(super) node: i32,
    /// The time at which the session added the partition.
    pub(super) added: Monotonic,
    pub(super) sent: Monotonic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Accept or Gap.
    Finish,
    Reject,
    Release,
    Renew,
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    member: u32,
    count: i16,
    since: Monotonic,
    /// Without a fault, the lock ends between these times.
    ends: (Monotonic, Monotonic),
}

#[derive(Debug, Default)]
struct Record {
    count_max: i16,
    /// Whether an Accept or a Reject was sent, whatever became of it.
    is_settled: bool,
    /// The same for an Accept alone.
    is_accepted: bool,
    /// The delivery count that each successful acknowledgement has ruled out, its node and time.
    ruled_out: Vec<(i16, i32, Monotonic)>,
    hold: Option<Hold>,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    delivery_limit: i16,
    may_lose_records: bool,
    pub(super) has_slow_reads: bool,
    /// `None` until a reset or a deletion is certain to have taken effect.
    era_began: Option<Monotonic>,
    /// The first offset of the era, if the clients have chosen it.
    first: Option<i64>,
    /// The number of the first record that was sent after the partition's assignment in this era.
    assigned_from: Option<usize>,
    /// The lowest offset that was delivered or described as the start offset.
    lowest: Option<i64>,
    start: i64,
    records: BTreeMap<Job, Record>,
    /// How often each offset was acquired without its record. An older buffer or another replica
    /// may still have a record that compaction has removed.
    gaps: BTreeMap<i64, i16>,
    /// The number of fetches without a response so far. Each may have acquired any record.
    unanswered: i16,
    /// The fetches that return as soon as there is a record, and when they have ended.
    waits: Vec<(Request, Option<Monotonic>)>,
}

impl Jobs {
    pub(super) fn new(delivery_limit: i16, may_lose_records: bool) -> Self {
        Self {
            delivery_limit,
            may_lose_records,
            ..Self::default()
        }
    }

    /// Call this before a reset or a deletion is sent.
    pub(super) fn end_era(&mut self) {
        (self.era_began, self.lowest, self.start) = (None, None, 0);
        self.assigned_from = None;
        self.records.clear();
        self.gaps.clear();
    }

    pub(super) fn begin_era(&mut self, first: Option<i64>, now: Monotonic) {
        (self.era_began, self.first) = (Some(now), first);
    }

    /// Notes that a member has the partition. Records from the number `next` on are not yet sent.
    pub(super) fn assigned(&mut self, next: usize) {
        self.assigned_from.get_or_insert(next);
    }

    /// Returns whether a time is in the present era.
    pub(super) fn is_current(&self, time: Monotonic) -> bool {
        self.era_began.is_some_and(|it| it <= time)
    }

    pub(super) fn fetch_sent(&mut self, request: Request, is_eager: bool) {
        self.unanswered += 1;
        if is_eager && !self.has_slow_reads && self.is_current(request.added) {
            self.waits.push((request, None));
        }
    }

    /// Call this after the deliveries of the fetch.
    pub(super) fn fetch_ended(&mut self, member: u32, is_answered: bool, now: Monotonic) {
        self.unanswered -= i16::from(is_answered);
        self.waits.retain_mut(|(request, ended)| {
            if request.member == member {
                ended.get_or_insert(now);
            }
            ended.is_none_or(|it| it.since(request.sent) > DELAY_MAX)
        });
    }

    pub(super) fn deliver_gap(&mut self, offset: i64) {
        *self.gaps.entry(offset).or_default() += 1;
    }

    /// Checks a delivery. `offered` is the time since which the record could be delivered for the
    /// first time, if that is known.
    pub(super) fn deliver(
        &mut self,
        (job, count): (Job, i16),
        request: Request,
        offered: Option<Monotonic>,
        at: Moment,
    ) -> Result<(), String> {
        // A session that is older than the era may be served from an older window.
        let is_current = self.is_current(request.added);
        let as_gap = self.gaps.get(&job.0).copied().unwrap_or(0);
        let record = self.records.entry(job).or_default();
        let (seen, previous) = (record.count_max, record.hold.take());
        record.count_max = seen.max(count);
        // Only a fault lets a deposed leader go on, and only in a session that it already has.
        let must_know = |node, time| {
            time < request.added
                || (time < request.sent && (node == request.node || at.is_calm_since(request.sent)))
        };
        let mut ruled_out = record.ruled_out.iter();
        if let Some((_, _, time)) = ruled_out.find(|it| count <= it.0 && must_know(it.1, it.2)) {
            return Err(format!("it was acknowledged at {:.3?}", time.since_start()));
        }
        let previous = previous.filter(|it| at.is_calm_since(it.since));
        if let Some(hold) = previous.filter(|it| at.now < it.ends.0) {
            return Err(format!("it is still locked: {hold:?}"));
        } else if !(1..=self.delivery_limit).contains(&count) {
            return Err(format!("the limit is {}", self.delivery_limit));
        } else if !is_current {
            return Ok(());
        } else if count > seen + as_gap + self.unanswered {
            return Err(format!("it has had only {seen} attempts"));
        } else if let Some(first) = (self.first).filter(|it| job.0 < *it && !self.may_lose_records)
        {
            return Err(format!("the group was reset to {first}"));
        }
        record.hold = Some(Hold {
            member: request.member,
            count,
            since: request.sent,
            ends: (at.now.after(LOCK_DURATION_MIN), at.now.after(LOCK_DURATION)),
        });
        self.note_offset(job.0);
        let freed = previous.filter(|it| it.count + 1 == count);
        let available = freed
            .map(|it| it.ends.1)
            .or_else(|| offered.filter(|_| count == 1));
        available.map_or(Ok(()), |since| self.check_waits(since, at))
    }

    fn check_waits(&self, available: Monotonic, at: Moment) -> Result<(), String> {
        for (request, ended) in &self.waits {
            let since = available.max(request.sent);
            let waited = ended.unwrap_or(at.now).max(since).since(since);
            if waited > DELAY_MAX && at.is_calm_since(since) && self.is_current(request.added) {
                let (member, since) = (request.member, since.since_start());
                return Err(format!(
                    "it was available while member {member} waited for {waited:.3?} from {since:.3?}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn acknowledgement_sent(&mut self, job: Job, verdict: Verdict, request: Request) {
        let record = self.records.entry(job).or_default();
        record.is_settled |= matches!(verdict, Verdict::Finish | Verdict::Reject);
        record.is_accepted |= verdict == Verdict::Finish;
        let hold = record.hold.as_mut();
        match hold.filter(|it| it.member == request.member) {
            Some(hold) if verdict == Verdict::Renew => {
                hold.ends.1 = request.sent.after(LOCK_DURATION);
            }
            Some(hold) => hold.ends.0 = request.sent,
            None => {}
        }
    }

    pub(super) fn acknowledged(
        &mut self,
        (job, count): (Job, i16),
        verdict: Verdict,
        request: Request,
        now: Monotonic,
    ) {
        if !self.is_current(request.sent) {
            return;
        }
        let record = self.records.entry(job).or_default();
        let hold = record.hold.as_mut();
        match (verdict, hold.filter(|it| it.member == request.member)) {
            (Verdict::Renew, Some(hold)) => hold.ends.0 = request.sent.after(LOCK_DURATION_MIN),
            (Verdict::Release, Some(hold)) => hold.ends.1 = request.sent,
            _ => {}
        }
        match verdict {
            Verdict::Finish | Verdict::Reject => {
                record.ruled_out.push((i16::MAX, request.node, now));
            }
            Verdict::Release => record.ruled_out.push((count, request.node, now)),
            Verdict::Renew => {}
        }
    }

    /// Notes that a member's locks may end now, or that they must.
    pub(super) fn end_session(&mut self, member: u32, is_certain: bool, now: Monotonic) {
        let holds = self.records.values_mut().filter_map(|it| it.hold.as_mut());
        for hold in holds.filter(|it| it.member == member) {
            hold.ends.0 = now;
            if is_certain {
                hold.ends.1 = hold.ends.1.min(now);
            }
        }
    }

    /// Checks a start offset from the present coordinator.
    pub(super) fn describe(&mut self, start: i64) -> Result<(), String> {
        self.note_offset(start);
        let before = std::mem::replace(&mut self.start, start);
        if start < before && !self.may_lose_records {
            return Err(format!("the start offset fell from {before} to {start}"));
        }
        Ok(())
    }

    fn note_offset(&mut self, offset: i64) {
        self.lowest = Some(self.lowest.map_or(offset, |it| it.min(offset)));
    }

    fn is_before_first(&self, job: Job) -> bool {
        let is_old = self.assigned_from.is_none_or(|it| job.1 < it);
        let first = self.first.or_else(|| self.lowest.filter(|_| is_old));
        first.is_some_and(|it| job.0 < it)
    }

    /// Checks a record that the group had to deliver, and that its dead-letter topic lacks.
    pub(super) fn check_accepted(&self, job: Job) -> Result<(), String> {
        if self.is_before_first(job) || self.records.get(&job).is_some_and(|it| it.is_accepted) {
            return Ok(());
        }
        Err(format!(
            "offset {} is neither accepted nor a dead letter",
            job.0
        ))
    }

    /// Checks a record that the group had to deliver, once it has no lag.
    pub(super) fn check_finished(&self, job: Job) -> Result<(), String> {
        let is_before = self.is_before_first(job);
        let record = self.records.get(&job);
        let seen = record.map_or(0, |it| it.count_max);
        let may_be_given_up = seen + self.unanswered >= self.delivery_limit;
        if is_before || may_be_given_up || record.is_some_and(|it| it.is_settled) {
            return Ok(());
        }
        let offset = job.0;
        Err(format!("offset {offset} was skipped after {seen} attempts"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: Job = (7, 0);

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    fn jobs() -> Jobs {
        let mut jobs = Jobs::new(3, false);
        jobs.begin_era(Some(5), at(1));
        jobs
    }

    /// Each member has a node of its own.
    fn request(member: u8, ms: u64) -> Request {
        Request {
            member: member.into(),
            node: member.into(),
            added: at(1),
            sent: at(ms),
        }
    }

    fn fetch(jobs: &mut Jobs, request: Request, delivery: (Job, i16), troubled_ms: u64) -> bool {
        let (now, troubled) = (request.sent, at(troubled_ms));
        jobs.fetch_sent(request, false);
        let result = jobs.deliver(delivery, request, None, Moment { now, troubled });
        jobs.fetch_ended(request.member, true, now);
        result.is_ok()
    }

    /// Returns the state after member 1 has had the record for 10 ms.
    fn after(verdict: Verdict) -> Jobs {
        let mut jobs = jobs();
        assert!(fetch(&mut jobs, request(1, 10), (JOB, 1), 0));
        jobs.acknowledgement_sent(JOB, verdict, request(1, 20));
        jobs.acknowledged((JOB, 1), verdict, request(1, 20), at(21));
        jobs
    }

    #[test]
    fn only_a_deposed_leader_may_ignore_an_acknowledgement_and_only_in_an_older_session() {
        let allows = |verdict, request, count, troubled_ms| {
            fetch(&mut after(verdict), request, (JOB, count), troubled_ms)
        };
        let newer = Request {
            added: at(25),
            ..request(2, 30)
        };
        assert!(!allows(Verdict::Finish, request(2, 30), 2, 0));
        assert!(allows(Verdict::Finish, request(2, 30), 2, 30));
        assert!(!allows(Verdict::Finish, request(1, 30), 2, 30));
        assert!(!allows(Verdict::Finish, newer, 2, 30));
        assert!(!allows(Verdict::Release, request(2, 30), 1, 0));
        assert!(allows(Verdict::Release, request(2, 30), 2, 0));
        assert!(!allows(Verdict::Release, request(2, 30), 3, 0));
    }

    #[test]
    fn a_second_holder_needs_an_expiry_a_closed_session_or_a_fault() {
        let allows = |mut jobs, ms, troubled| fetch(&mut jobs, request(2, ms), (JOB, 2), troubled);
        assert!(!allows(after(Verdict::Renew), 715, 0));
        assert!(allows(after(Verdict::Renew), 1_020, 0));
        assert!(allows(after(Verdict::Renew), 715, 15));
        let mut closed = after(Verdict::Renew);
        closed.end_session(1, true, at(30));
        assert!(allows(closed, 40, 0));
    }

    #[test]
    fn a_fetch_must_not_wait_beside_a_released_record() {
        for (waited_ms, is_allowed) in [(100, true), (500, false)] {
            let mut jobs = after(Verdict::Release);
            jobs.fetch_sent(request(3, 30), true);
            jobs.fetch_ended(3, true, at(30 + waited_ms));
            assert_eq!(fetch(&mut jobs, request(2, 900), (JOB, 2), 0), is_allowed);
        }
    }

    #[test]
    fn a_record_is_skipped_unless_it_was_finished_or_may_have_been_given_up() {
        assert_eq!(after(Verdict::Finish).check_finished(JOB), Ok(()));
        let mut jobs = after(Verdict::Release);
        assert_eq!(jobs.check_finished((4, 1)), Ok(()));
        for member in [2, 3] {
            assert!(jobs.check_finished(JOB).is_err());
            jobs.fetch_sent(request(member, 30), false);
        }
        assert_eq!(jobs.check_finished(JOB), Ok(()));
    }

    #[test]
    fn only_an_accepted_record_needs_no_dead_letter() {
        assert_eq!(after(Verdict::Finish).check_accepted(JOB), Ok(()));
        assert!(after(Verdict::Reject).check_accepted(JOB).is_err());
        assert!(after(Verdict::Release).check_accepted(JOB).is_err());
    }

    #[test]
    fn latest_excuses_only_the_records_from_before_the_assignment() {
        let mut jobs = Jobs::new(3, false);
        jobs.begin_era(None, at(1));
        jobs.assigned(2);
        assert_eq!(jobs.describe(8), Ok(()));
        assert_eq!(jobs.check_finished((6, 1)), Ok(()));
        assert!(jobs.check_finished((7, 2)).is_err());
    }

    #[test]
    fn a_group_goes_back_only_in_a_new_era() {
        let mut jobs = after(Verdict::Finish);
        assert!(!fetch(&mut jobs, request(1, 30), ((4, 1), 1), 0));
        assert_eq!(jobs.describe(8), Ok(()));
        assert!(jobs.describe(6).is_err());
        jobs.end_era();
        jobs.begin_era(Some(0), at(40));
        assert_eq!(jobs.describe(0), Ok(()));
        assert!(fetch(&mut jobs, request(1, 50), (JOB, 1), 0));
    }
}
