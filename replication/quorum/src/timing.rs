//! The quorum's timeouts, in ticks.
//!
//! A dead leader is replaced within 0.4 s in half of all cases, and within 0.7 s in nearly all. A
//! stall of 200 ms does not change a node's role.

use std::time::Duration;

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

/// A read fails if it is not confirmed within this time.
pub(crate) const READ_TIMEOUT: u64 = 12;
