//! The quorum's timeouts, in ticks.
//!
//! A dead leader is replaced within 0.4 s in half of all cases, and within 0.7 s in nearly all. A
//! stall of 200 ms does not change a node's role. [`Pace`] stretches the lease and the election
//! timeouts together.

use std::time::Duration;

use crate::mutants::{Mutant, is_on};

/// The interval between calls to [`crate::Member::tick`].
pub const TICK: Duration = Duration::from_millis(25);

pub(crate) const HEARTBEAT: usize = 2;

/// A leader steps down after this long without a quorum. A follower does not vote for another
/// member within this time of its last contact with the leader.
pub(crate) const LEASE: usize = 12;

/// The possible election timeouts. A follower campaigns after this long without contact with a
/// leader.
const ELECTION: [usize; 7] = [13, 14, 15, 16, 17, 18, 19];

pub(crate) const ELECTION_MIN: usize = ELECTION[0];

/// raft-rs expects an exclusive upper bound.
pub(crate) const ELECTION_MAX: usize = ELECTION[ELECTION.len() - 1] + 1;

/// Selects an election timeout with a pseudo-random number.
pub(crate) fn election_timeout(number: u64) -> usize {
    let position = usize::from(number.to_le_bytes()[0]);
    ELECTION[position % ELECTION.len()]
}

/// Early elections are retried for this long. The retries come faster than votes arrive over a slow
/// link, so the regular timeouts must take over eventually.
pub(crate) const EARLY_ELECTIONS: u64 = 12;

/// A member that starts without a leader waits this long for all other voters before it votes.
/// A sole voter waits as long for the learners before it accepts proposals.
pub(crate) const STARTUP_WAIT: u64 = 60;

/// A member stops once the same leader has contradicted its history for this long. A leader that
/// has to give way does so well before.
pub(crate) const FORK_WAIT: u64 = 80;

/// A contradiction is forgotten if it is not repeated within this time.
pub(crate) const FORK_MEMORY: u64 = 40;

/// After this long, an in-flight snapshot is considered lost and an unused one is dropped.
pub(crate) const SNAPSHOT_TIMEOUT: u64 = 48;

/// A read fails if it is not confirmed within this time, which must exceed the longest round trip
/// and sync. A leader that steps down fails its reads earlier.
pub(crate) const READ_TIMEOUT: u64 = 160;

/// A leader that has not heard from a majority for this long may have been replaced. This does not
/// depend on its own timeouts, because those of the other voters may be shorter.
pub(crate) const DOUBT: u64 = 24;

/// A follower stops responding to heartbeats once its disk has synced nothing for this long.
pub(crate) const SYNC_WAIT: u64 = 72;

/// An election has succeeded once its leader has lasted for this long.
const STABLE: u64 = 80;

/// A period of one tick, in percent.
const PERIOD_MIN: u64 = 100;

/// Failed elections stretch the timeouts up to this period, or to twice the configured one.
const GROWN_PERIOD_MAX: u64 = 16 * PERIOD_MIN;

/// Decides which ticks count towards the lease and the election timeout.
///
/// Only a new term shows a failed election. A member without a majority starts none, so it is as
/// quick as ever when the others return.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The configured time for one step, in percent of a tick.
    period: u64,
    credit: u64,
    term: u64,
    /// The number of ticks for which the term has had a leader.
    led: u64,
    /// The number of terms since a leader last lasted.
    elections: u32,
}

impl Pace {
    /// `timeout` is the shortest election timeout.
    pub(crate) fn new(timeout: Duration, term: u64) -> Self {
        let usual = TICK.as_millis() * u128::try_from(ELECTION_MIN).unwrap_or(1);
        let period = timeout.as_millis() * u128::from(PERIOD_MIN) / usual;
        Self {
            period: u32::try_from(period).unwrap_or(u32::MAX).into(),
            credit: 0,
            term,
            led: 0,
            elections: 0,
        }
    }

    /// Records the state at a tick. The quick retries of an early election are not failures.
    pub(crate) fn observe(&mut self, term: u64, has_leader: bool, is_early: bool) {
        if std::mem::replace(&mut self.term, term) != term {
            self.led = 0;
            self.elections += u32::from(self.elections == 0 || !is_early);
        }
        self.led = if has_leader { self.led + 1 } else { 0 };
        if self.led >= STABLE || is_on(Mutant::TimeoutsFixed) {
            self.elections = 0;
        }
    }

    /// Returns whether this tick counts. `rank` is the member's turn among the voters in this term.
    pub(crate) fn advances(&mut self, rank: u64) -> bool {
        let mut period = self.period.max(PERIOD_MIN);
        // One split vote is common on any network.
        if let Some(doublings @ 1..) = self.elections.checked_sub(2) {
            let grown = (period << doublings.min(4)).min(GROWN_PERIOD_MAX.max(2 * period));
            // The random part of a timeout is too small to separate slow candidates.
            period = grown * (2 + rank.min(2)) / 2;
        }
        self.credit += PERIOD_MIN;
        let advances = self.credit >= period;
        if advances {
            self.credit %= period;
        }
        advances
    }
}
