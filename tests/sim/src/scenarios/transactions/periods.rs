//! When the faults of a run were active, which determines the errors and delays that they excuse.

use std::time::Duration;

use types::Monotonic;

/// The time for which a fault still has effects after the cluster looks healthy again.
pub(crate) const AFTERMATH: Duration = Duration::from_secs(1);

/// The time in which a healthy cluster must complete a request, or end an expired transaction.
pub(crate) const PROGRESS_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A node, a disk or the network fails, or the cluster has not recovered from that yet. This
    /// excuses any delay and any retriable error.
    Failure,
    /// A node is down, and the others have taken over all that they can. This excuses the same, but
    /// only for transactional IDs that wait for the unreplicated partition.
    Outage,
    /// An operator moves a partition or replaces a topic. This excuses retriable errors.
    Move,
    /// A node is not running, or its connections are reset. This excuses their loss.
    Disconnect(i32),
}

#[derive(Debug)]
struct Period {
    cause: Cause,
    from: Monotonic,
    /// The end, including the aftermath. `None` while the cause lasts.
    until: Option<Monotonic>,
}

/// The periods of a run's faults, in the order in which they began.
#[derive(Debug, Default)]
pub(crate) struct Periods {
    all: Vec<Period>,
    is_unknown: bool,
    /// Whether a node's wall clock has jumped.
    has_moved_clock: bool,
}

impl Periods {
    /// Returns the faults of a run that does not record them. Any of them may be active at any
    /// time, and clocks may jump.
    pub(crate) fn unknown() -> Self {
        Self {
            all: Vec::new(),
            is_unknown: true,
            has_moved_clock: true,
        }
    }

    pub(crate) fn may_move_clocks(&self) -> bool {
        self.has_moved_clock
    }

    pub(crate) fn move_clock(&mut self) {
        self.has_moved_clock = true;
    }

    pub(crate) fn begin(&mut self, cause: Cause, from: Monotonic) {
        let until = None;
        self.all.push(Period { cause, from, until });
    }

    pub(crate) fn end(&mut self, cause: Cause, now: Monotonic) {
        for period in self.all.iter_mut().filter(|it| it.cause == cause) {
            period.until.get_or_insert_with(|| now.after(AFTERMATH));
        }
    }

    pub(crate) fn is_active(&self, cause: Cause) -> bool {
        self.all
            .iter()
            .any(|it| it.cause == cause && it.until.is_none())
    }

    /// Returns whether a cause had effects at any time from `since` on.
    pub(crate) fn was_active(&self, cause: Cause, since: Monotonic) -> bool {
        let is_recent = |it: &Period| it.cause == cause && it.until.is_none_or(|end| end >= since);
        self.is_unknown || self.all.iter().any(is_recent)
    }

    /// Returns the last time up to `now` at which any cause had effects.
    pub(crate) fn last_active(&self, now: Monotonic) -> Monotonic {
        let ends = self.all.iter().map(|it| it.until.unwrap_or(now));
        ends.max().unwrap_or_default().min(now)
    }

    /// Returns the lengths of the stretches between two times in which nothing excused a delay. The
    /// last one ends at `now`.
    fn calms(&self, [from, now]: [Monotonic; 2], needs_all_nodes: bool) -> Vec<Duration> {
        if self.is_unknown {
            return vec![Duration::ZERO];
        }
        let delays = |it: &&Period| {
            it.cause == Cause::Failure || (needs_all_nodes && it.cause == Cause::Outage)
        };
        let (mut calms, mut start) = (Vec::new(), from);
        for period in self.all.iter().filter(delays) {
            calms.push(period.from.max(start).since(start));
            start = start.max(period.until.unwrap_or(now));
        }
        calms.push(now.max(start).since(start));
        calms
    }

    /// Returns whether something that lasted for this span should have finished earlier.
    pub(crate) fn was_overdue(&self, span: [Monotonic; 2], needs_all_nodes: bool) -> bool {
        let calms = self.calms(span, needs_all_nodes);
        calms.into_iter().any(|calm| calm > PROGRESS_MAX)
    }

    /// Like [`Self::was_overdue`], but only the time since the latest fault counts.
    pub(crate) fn is_overdue(&self, span: [Monotonic; 2], needs_all_nodes: bool) -> bool {
        self.calms(span, needs_all_nodes).last() > Some(&PROGRESS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn an_outage_excuses_only_the_delay_of_those_who_need_the_node() {
        let mut faults = Periods::default();
        faults.begin(Cause::Failure, at(2));
        faults.begin(Cause::Outage, at(2));
        faults.end(Cause::Failure, at(3));
        faults.begin(Cause::Move, at(5));
        assert!(!faults.was_overdue([0, 7].map(at), false));
        assert!(faults.is_overdue([0, 8].map(at), false));
        assert!(!faults.was_overdue([0, 8].map(at), true));
        faults.begin(Cause::Failure, at(9));
        assert!(faults.was_overdue([0, 10].map(at), false));
        assert!(!faults.is_overdue([0, 10].map(at), false));
        assert!(!faults.was_overdue([6, 20].map(at), false));
        assert!(!Periods::unknown().was_overdue([0, 60].map(at), false));
    }

    #[test]
    fn a_restart_excuses_only_the_loss_of_older_connections_to_that_node() {
        let mut faults = Periods::default();
        faults.begin(Cause::Disconnect(1), at(2));
        assert!(faults.was_active(Cause::Disconnect(1), at(9)));
        faults.end(Cause::Disconnect(1), at(3));
        assert!(faults.was_active(Cause::Disconnect(1), at(0)));
        assert!(!faults.was_active(Cause::Disconnect(1), at(5)));
        assert!(!faults.was_active(Cause::Disconnect(2), at(0)));
    }
}
