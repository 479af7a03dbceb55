//! The reasons for which a leader removes a follower from the ISR, and those for which it waits.

use std::time::Duration;

use types::Monotonic;

use crate::mutants::{self, Mutant};
use crate::peers::TICK_DELAY_MAX;

/// A leader's reason to remove a follower, with the latency that it has measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It has not confirmed an append within `replica.lag.time.max.ms`.
    Lagging(Duration),
    /// It is much slower than the other replicas of this partition.
    Slow(Duration),
    /// Its node is much slower than theirs, in its probes or across partitions.
    SlowNode(Duration),
    /// It does not confirm an append, and its node reports a hung or full disk.
    FailedDisk(Duration),
    /// Its node does not respond to probes.
    Unreachable,
}

/// The node-wide facts that may explain why a follower is overdue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Circumstances {
    /// Whether the follower's node [works off a backlog](crate::Load::is_busy).
    pub is_busy: bool,
    /// Whether that node reports a full data directory.
    pub has_full_disk: bool,
    /// The latest stall of the leader's shard.
    pub stall: Option<Stall>,
}

/// A time in which a shard did not run, and so could not see any confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub start: Monotonic,
    pub end: Monotonic,
}

/// Finds a shard's stalls by a periodic timer that fires late.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallWatch {
    /// The start of the timer, and the time at which it is due.
    timer: Option<(Monotonic, Monotonic)>,
    last: Option<Stall>,
}

impl StallWatch {
    pub fn timer_set(&mut self, interval: Duration, now: Monotonic) {
        self.timer = Some((now, now.after(interval)));
    }

    pub fn timer_fired(&mut self, now: Monotonic) {
        self.last = self.latest(now);
        self.timer = None;
    }

    /// Returns the latest stall, also if other tasks run before the timer's after it.
    pub fn latest(&self, now: Monotonic) -> Option<Stall> {
        let late = self.timer.filter(|it| now.since(it.1) > TICK_DELAY_MAX);
        let stall = late.map(|(start, _)| Stall { start, end: now });
        (stall.or(self.last)).filter(|_| !mutants::is_on(Mutant::LeaderStallBlamed))
    }
}
