//! The leader's state for one follower.

use std::time::Duration;

use types::{Incarnation, Monotonic, Offset};

use crate::lag::{Lag, Sample, join_limit};
use crate::model::{Broker, Fetch, Replica};
use crate::mutants::{self, Mutant};
use crate::peers::PeerLatency;
use crate::removal::Circumstances;

/// A backlog of its node explains no more than this time without any progress of a replica, which
/// may be stuck in one log or one data directory.
const BUSY_SILENCE_MAX: Duration = Duration::from_secs(20);

/// What the latency of a follower's node means for its place in the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Good,
    /// The follower may stay, but not join.
    Barred,
    /// The follower must leave.
    Slow,
}

/// The offsets from the follower's last matching fetch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported {
    pub(crate) persisted_end: Offset,
    pub(crate) log_start: Offset,
    pub(crate) at: Monotonic,
}

#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct RemoteReplica {
    pub(crate) broker: Broker,
    incarnation: Incarnation,
    /// Whether the follower is in the committed ISR.
    pub(crate) is_in_sync: bool,
    /// Whether the follower is in the ISR of the latest proposal.
    pub(crate) is_proposed: bool,
    pub(crate) may_join: bool,
    pub(crate) is_leaving: bool,
    pub(crate) node_latency: PeerLatency,
    pub(crate) standing: Standing,
    /// The latest measurement that the driver has not taken.
    pub(crate) sample: Option<Sample>,
    /// `None` until the follower has fetched in this leader epoch and broker epoch. It is also
    /// cleared when the follower leaves the ISR, because old progress does not show that it is
    /// alive.
    pub(crate) reported: Option<Reported>,
    pub(crate) lag: Lag,
    /// The last time that the persisted end advanced.
    advanced_at: Monotonic,
    /// An overdue follower that was allowed to stay is not judged again before this time.
    pub(crate) spared_until: Monotonic,
    /// The high watermark waits until this time for a follower that keeps up but is not in the ISR
    /// yet. Under steady load it would otherwise stay one round trip behind the high watermark, and
    /// never join.
    pub(crate) awaited_until: Option<Monotonic>,
}

impl RemoteReplica {
    pub(crate) fn new(replica: &Replica, log_end: Offset, now: Monotonic) -> Self {
        Self {
            broker: replica.broker,
            incarnation: replica.incarnation,
            is_in_sync: replica.is_in_sync,
            is_proposed: replica.is_in_sync,
            may_join: replica.may_join,
            is_leaving: replica.is_leaving,
            node_latency: replica.latency,
            standing: Standing::Good,
            sample: None,
            reported: None,
            lag: Lag::new(log_end, now),
            advanced_at: now,
            spared_until: now,
            awaited_until: None,
        }
    }

    /// Returns whether this state tracks `replica`, rather than an earlier log on the same broker.
    pub(crate) fn belongs_to(&self, replica: &Replica) -> bool {
        let is_same_log = self.incarnation == replica.incarnation
            || mutants::is_on(Mutant::ProgressOutlivesReplica);
        self.broker.node == replica.broker.node && is_same_log
    }

    pub(crate) fn update_metadata(&mut self, replica: &Replica, log_end: Offset, now: Monotonic) {
        let has_left = self.is_in_sync && !replica.is_in_sync;
        if has_left || replica.broker != self.broker {
            self.reported = None;
            self.lag.restart(log_end, now);
        }
        if self.reported.is_none() || replica.is_in_sync || !replica.may_join {
            self.awaited_until = None;
        }
        self.broker = replica.broker;
        self.is_in_sync = replica.is_in_sync;
        self.may_join = replica.may_join;
        self.is_leaving = replica.is_leaving;
        self.node_latency = replica.latency;
    }

    /// Returns whether the follower is in the committed ISR or is added by a pending proposal.
    pub(crate) fn is_in_maximal_isr(&self, has_proposal: bool) -> bool {
        if has_proposal && mutants::is_on(Mutant::PendingRemovalTaken) {
            return self.is_proposed;
        }
        let joins = has_proposal && self.is_proposed;
        self.is_in_sync || joins && !mutants::is_on(Mutant::PendingJoinIgnored)
    }

    /// Records the progress in a fetch. A latency above `slow` counts as slow.
    pub(crate) fn report(
        &mut self,
        fetch: &Fetch,
        log_end: Offset,
        slow: Duration,
        now: Monotonic,
    ) {
        let persisted_end = fetch.persisted_end;
        let reported = Reported {
            persisted_end,
            log_start: fetch.log_start,
            at: now,
        };
        let previous = self.reported.replace(reported);
        if previous.is_none_or(|it| it.persisted_end < persisted_end) {
            self.advanced_at = now;
        }
        if previous.is_none() {
            self.lag.reset(persisted_end, log_end, now);
        } else {
            let keeps_up = self.measure(persisted_end, log_end, slow, now);
            if keeps_up && self.may_join && !self.is_in_sync && self.standing == Standing::Good {
                // Allow one round trip for its next fetch, and one for the acknowledgement.
                self.awaited_until = Some(now.after(slow.saturating_mul(2)));
            }
        }
        if fetch.wants_records {
            self.lag.fetched(fetch.offset, now);
        }
    }

    /// Returns whether `persisted_end` completes a measurement that is not slow.
    fn measure(
        &mut self,
        persisted_end: Offset,
        log_end: Offset,
        slow: Duration,
        now: Monotonic,
    ) -> bool {
        let limit = if self.is_in_sync {
            slow
        } else {
            join_limit(slow)
        };
        let began = self.lag.timed_append();
        let Some(is_fast) = self.lag.persisted(persisted_end, log_end, limit, now) else {
            return false;
        };
        self.sample = began.map(|began| match (is_fast, self.is_in_sync) {
            (true, _) => Sample::Fast,
            (false, true) => slow_sample(began, now),
            (false, false) => Sample::Behind,
        });
        is_fast
    }

    /// Records that the follower is removed while it still owes the timed append.
    pub(crate) fn give_up(&mut self, now: Monotonic) {
        self.sample = self.lag.timed_append().map(|it| slow_sample(it, now));
    }

    /// Returns the latency with which other replicas are compared. Outside the ISR, only the latency
    /// of its node says anything, and only if that is known.
    pub(crate) fn reference_latency(&self, now: Monotonic) -> Option<Duration> {
        let node = self.node_latency.recent;
        if self.is_in_sync {
            Some(self.lag.latency(now).max(node))
        } else {
            (!node.is_zero()).then_some(node)
        }
    }

    /// Returns whether the follower has lagged for `time`, not counting a stall of the leader.
    pub(crate) fn is_lagging(&self, time: Duration, known: Circumstances, now: Monotonic) -> bool {
        let Some(began) = self.lag.behind_at(Duration::ZERO) else {
            return false;
        };
        let stalled = (known.stall).map_or_default(|it| it.end.since(it.start.max(began)));
        now.since(began).saturating_sub(stalled) >= time
    }

    /// Returns whether a backlog explains the follower's latency.
    pub(crate) fn has_backlog(&self, known: Circumstances, now: Monotonic) -> bool {
        let began = self.lag.behind_at(Duration::ZERO).unwrap_or(now);
        known.is_busy && now.since(self.advanced_at.max(began)) < BUSY_SILENCE_MAX
    }
}

fn slow_sample(began: Monotonic, now: Monotonic) -> Sample {
    let latency = now.since(began);
    Sample::Slow { latency, began }
}
