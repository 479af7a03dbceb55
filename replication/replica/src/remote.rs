//! What a leader knows of one follower.

use std::time::Duration;

use types::{Incarnation, Monotonic, Offset};

use crate::fetch::Fetch;
use crate::lag::Lag;
use crate::mutants::{self, Mutant};
use crate::partition::{Broker, Replica};

/// What a follower said in its last fetch that matched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported {
    pub(crate) promised_end: Offset,
    pub(crate) log_start: Offset,
    pub(crate) at: Monotonic,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteReplica {
    pub(crate) broker: Broker,
    incarnation: Incarnation,
    /// By committed metadata.
    pub(crate) is_in_sync: bool,
    /// Whether the last proposal has it in sync.
    pub(crate) is_proposed: bool,
    pub(crate) may_join: bool,
    /// `None` until the follower has fetched in this epoch and registration, and since it left the
    /// in-sync replicas: an old promise shows no life.
    pub(crate) reported: Option<Reported>,
    pub(crate) lag: Lag,
    /// The high watermark waits until this time for a follower that keeps up but is not in the ISR yet. Under
    /// steady load it would otherwise stay one round trip behind the high watermark, and never join.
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
            reported: None,
            lag: Lag::new(log_end, now),
            awaited_until: None,
        }
    }

    /// Returns whether this is the progress of `replica`, and not that of an earlier log on the same broker.
    pub(crate) fn belongs_to(&self, replica: &Replica) -> bool {
        let is_same_log = self.incarnation == replica.incarnation
            || mutants::is_on(Mutant::ProgressOutlivesReplica);
        self.broker.node == replica.broker.node && is_same_log
    }

    /// Takes over what was committed.
    pub(crate) fn commit(&mut self, replica: &Replica, log_end: Offset, now: Monotonic) {
        let has_left = self.is_in_sync && !replica.is_in_sync;
        if has_left || replica.broker != self.broker {
            self.reported = None;
            self.lag.wait(log_end, now);
        }
        if self.reported.is_none() || replica.is_in_sync || !replica.may_join {
            self.awaited_until = None;
        }
        self.broker = replica.broker;
        self.is_in_sync = replica.is_in_sync;
        self.may_join = replica.may_join;
    }

    /// Whether it belongs to the maximal in-sync set: it is in sync by committed metadata, or will be
    /// if a proposal of unknown outcome was accepted.
    pub(crate) fn counts(&self, has_proposal: bool) -> bool {
        if has_proposal && mutants::is_on(Mutant::PendingRemovalTaken) {
            return self.is_proposed;
        }
        let joins = has_proposal && self.is_proposed;
        self.is_in_sync || joins && !mutants::is_on(Mutant::PendingJoinIgnored)
    }

    /// Takes over what a fetch says. An acknowledgement above `slow` is slow.
    pub(crate) fn report(
        &mut self,
        fetch: &Fetch,
        log_end: Offset,
        slow: Duration,
        now: Monotonic,
    ) {
        let promised_end = fetch.promised_end;
        let reported = Reported {
            promised_end,
            log_start: fetch.log_start,
            at: now,
        };
        if self.reported.replace(reported).is_none() {
            self.lag.heard(promised_end, log_end, now);
        } else {
            let keeps_up = self.lag.promised(promised_end, log_end, slow, now);
            if keeps_up && self.may_join && !self.is_in_sync {
                // Long enough for the wait for its next fetch, and for its promise.
                self.awaited_until = Some(now.after(slow.saturating_mul(2)));
            }
        }
        if fetch.wants_records {
            self.lag.fetched(fetch.offset, now);
        }
    }
}
