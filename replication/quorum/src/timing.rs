//! How fast a quorum notices things, in ticks.
//!
//! A dead leader is replaced after 0.4 s in half of the cases and after 0.7 s in nearly all; a node that
//! stalls for 200 ms stays what it is.

use std::time::Duration;

/// Between two calls of [`crate::Member::tick`].
pub const TICK: Duration = Duration::from_millis(25);

pub(crate) const HEARTBEAT: usize = 2;

/// A leader without a quorum for this long steps down; a follower that heard its leader within it votes
/// for no one else.
pub(crate) const LEASE: usize = 12;

/// A follower that heard no leader for one of these times stands for election.
const ELECTION: [usize; 7] = [13, 14, 15, 16, 17, 18, 19];

pub(crate) const ELECTION_MIN: usize = ELECTION[0];

/// The library wants it one higher.
pub(crate) const ELECTION_MAX: usize = ELECTION[ELECTION.len() - 1] + 1;

/// Returns the timeout that a number stands for.
pub(crate) fn election_timeout(number: u64) -> usize {
    let place = usize::from(number.to_le_bytes()[0]);
    ELECTION[place % ELECTION.len()]
}

/// Early elections are repeated for this long. They follow each other faster than votes arrive over a slow link, so
/// the ordinary timeouts have to take over.
pub(crate) const EARLY_ELECTIONS: u64 = 12;

/// A member that starts without a leader waits this long for all other voters before it votes.
pub(crate) const STARTUP_WAIT: u64 = 60;

/// After this a snapshot on its way counts as lost, and one that nobody asked for is forgotten.
pub(crate) const SNAPSHOT_PATIENCE: u64 = 48;

/// After this a read was not confirmed.
pub(crate) const READ_PATIENCE: u64 = 12;
