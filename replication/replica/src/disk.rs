//! Decides whether a disk is slow or hung, and whether its leaders should hand over.
//!
//! A disk that is merely saturated must not count: its followers have the same load, so moving
//! leaders would only move the queue. Every rule therefore needs more evidence from a busy disk.

use std::time::Duration;

use types::{ByteCount, Monotonic};

use crate::lag::SLOW_FACTOR;

/// A disk below this latency never counts as slow, however fast those of other nodes are.
const SLOW_LATENCY_MIN: Duration = Duration::from_millis(250);

/// The interval between samples. A write that starts and ends between two of them is fast.
pub const DISK_CHECK_INTERVAL: Duration = SLOW_LATENCY_MIN;

/// The bounds on the time without progress after which a disk is hung. Between them, the limit is
/// a multiple of the longest write within [`HISTORY`].
const HANG_LIMIT_MIN: Duration = Duration::from_secs(2);
const HANG_LIMIT_MAX: Duration = Duration::from_secs(30);
const HISTORY: Duration = Duration::from_mins(1);

/// The least time that a read must wait before the disk counts as hung. It is above the limit for
/// writes, because reads cannot be compared with those of the followers.
const READ_HANG_LIMIT_MIN: Duration = Duration::from_secs(5);

/// A disk is slow after this many slow writes in a row, over at least this time. Two writes suffice
/// if they alone take that long.
const SLOW_WRITES_MIN: u32 = 3;
const SLOW_FOR: Duration = Duration::from_secs(5);

/// A disk that writes this much per second is busy, and must be slower for longer.
pub(crate) const BUSY_RATE: ByteCount = ByteCount::mib(1);
const BUSY_SLOW_FACTOR: u32 = 16;
const BUSY_SLOW_FOR: Duration = Duration::from_secs(30);

/// The times after the last slow write at which an idle disk no longer counts as hung or slow.
const HUNG_EXPIRY: Duration = Duration::from_secs(3);
const SLOW_EXPIRY: Duration = Duration::from_secs(15);

/// The state of a disk, in order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskCondition {
    #[default]
    Healthy,
    Slow,
    /// A read does not complete, or all reads fail, although writes may succeed.
    CannotRead,
    Hung,
}

/// One observation of a journal and its disk. The counters never decrease.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSample {
    /// The age of the write that the journal is waiting for, or zero.
    pub pending: Duration,
    /// The number of syncs that this journal has completed.
    pub syncs: u64,
    /// A counter that advances with each completed write of any shard to this disk.
    pub progress: u64,
    /// The bytes that all shards have written to this disk.
    pub written: ByteCount,
}

/// What the other replicas of a journal's partitions reveal about its disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peers {
    /// The highest [`crate::Leader::follower_latency`] of the partitions that this node leads.
    pub follower_latency: Option<Duration>,
    /// Whether a replica on this disk is outside the ISR.
    pub is_lagging: bool,
}

/// Consecutive slow writes, during which no follower was comparably slow.
#[derive(Clone, Copy, Debug)]
struct Streak {
    since: Monotonic,
    written_before: ByteCount,
    writes: u32,
    /// The total duration of those writes.
    waited: Duration,
    /// The lowest ratio of this disk's latency to that of the followers.
    factor: Option<u32>,
}

/// Watches the writes of one journal, and the reads beside it.
#[derive(Debug)]
pub struct DiskMonitor {
    condition: DiskCondition,
    previous: DiskSample,
    previous_at: Monotonic,
    /// The age of the pending write, and the time since the disk last made progress. Neither
    /// includes pauses of this process.
    waited: Duration,
    stuck: Duration,
    /// The duration of the last slow write, and the last time that one was pending.
    last_slow: (Duration, Monotonic),
    /// The longest recent write, and the time at which it ended.
    longest: (Duration, Monotonic),
    /// Whether the leaders handed over because of the pending write.
    has_handed_over: bool,
    /// Whether the leaders have handed over since the disk was last healthy.
    is_outlier: bool,
    streak: Option<Streak>,
    /// The last time that the disk was found to be slower than the others.
    behind_at: Monotonic,
    /// The age of the oldest pending read, without pauses of this process.
    read_waited: Duration,
    /// The last time that a read was overdue or all reads failed, unless that has expired.
    read_failed_at: Option<Monotonic>,
}

impl DiskMonitor {
    pub fn new(now: Monotonic) -> Self {
        Self {
            condition: DiskCondition::Healthy,
            previous: DiskSample::default(),
            previous_at: now,
            waited: Duration::ZERO,
            stuck: Duration::ZERO,
            last_slow: (Duration::ZERO, now),
            longest: (Duration::ZERO, now),
            has_handed_over: false,
            is_outlier: false,
            streak: None,
            behind_at: now,
            read_waited: Duration::ZERO,
            read_failed_at: None,
        }
    }

    pub fn condition(&self) -> DiskCondition {
        match self.read_failed_at {
            Some(_) => self.condition.max(DiskCondition::CannotRead),
            None => self.condition,
        }
    }

    /// Takes the age of the oldest pending read, or zero. Call this every [`DISK_CHECK_INTERVAL`].
    pub fn observe_reads(&mut self, pending: Duration, now: Monotonic) {
        self.read_waited = pending.min(self.read_waited + DISK_CHECK_INTERVAL * 2);
        let limit = (self.longest(now) * SLOW_FACTOR).clamp(READ_HANG_LIMIT_MIN, HANG_LIMIT_MAX);
        // If writes hang as well, their rules decide.
        if self.read_waited >= limit && self.condition != DiskCondition::Hung {
            self.read_failed_at = Some(now);
        }
        self.read_failed_at
            .take_if(|at| now.since(*at) >= HUNG_EXPIRY);
    }

    /// Records that the disk fails every read. Call this for as long as it does.
    pub fn observe_failing_reads(&mut self, now: Monotonic) {
        self.read_failed_at = Some(now);
    }

    /// Returns whether the disk is known to be worse than those of other nodes.
    pub fn is_outlier(&self) -> bool {
        self.is_outlier && self.condition != DiskCondition::Healthy
    }

    /// Takes a sample, and returns whether the leaders on this disk should hand over now. Call this
    /// every [`DISK_CHECK_INTERVAL`]. `peers` is called only while a write is slow.
    pub fn observe(
        &mut self,
        sample: DiskSample,
        now: Monotonic,
        peers: impl FnOnce() -> Peers,
    ) -> bool {
        self.advance(sample, now);
        self.is_outlier = self.is_outlier();
        if self.waited < SLOW_LATENCY_MIN {
            return false;
        }
        self.last_slow.1 = now;
        let peers = peers();
        let latency = self.waited.max(self.last_slow.0);
        let factor = peers.follower_latency.map(|it| ratio(latency, it));
        let is_slow = self.check_slow(factor, peers.is_lagging, now);
        let is_hung = self.check_hung(factor, now);
        self.has_handed_over |= is_hung;
        self.is_outlier |= is_hung || is_slow;
        is_hung || is_slow
    }

    /// Accounts for the writes since the previous sample.
    fn advance(&mut self, sample: DiskSample, now: Monotonic) {
        let previous = std::mem::replace(&mut self.previous, sample);
        let elapsed = now.since(std::mem::replace(&mut self.previous_at, now));
        let step = elapsed.min(DISK_CHECK_INTERVAL * 2);
        if !previous.pending.is_zero() && sample.pending >= elapsed {
            self.waited += step;
        } else {
            self.end_write(now);
            self.waited = sample.pending.min(step);
        }
        self.stuck = if sample.progress == previous.progress {
            self.stuck + step
        } else {
            Duration::ZERO
        };
        let slow_syncs_max = u64::from(!previous.pending.is_zero());
        let is_fast = sample.syncs.saturating_sub(previous.syncs) > slow_syncs_max;
        let idle = now.since(self.last_slow.1);
        if is_fast || idle >= SLOW_EXPIRY {
            (self.condition, self.streak) = (DiskCondition::Healthy, None);
            self.last_slow.0 = Duration::ZERO;
        } else if self.condition == DiskCondition::Hung && idle >= HUNG_EXPIRY {
            self.condition = DiskCondition::Healthy;
        }
    }

    fn end_write(&mut self, now: Monotonic) {
        let has_handed_over = std::mem::take(&mut self.has_handed_over);
        if self.waited < SLOW_LATENCY_MIN {
            return;
        }
        // An outlier stays hung until it recovers, so that its node does not come and go.
        if self.condition == DiskCondition::Hung && !self.is_outlier {
            self.condition = DiskCondition::Healthy;
        }
        self.last_slow.0 = self.waited;
        if let Some(streak) = &mut self.streak {
            streak.writes = streak.writes.saturating_add(1);
            streak.waited += self.waited;
        }
        // A single hang must not make the next one harder to detect.
        let was_hang = has_handed_over && self.streak.is_none_or(|it| it.writes < 2);
        if !was_hang && self.waited >= self.longest(now) {
            self.longest = (self.waited, now);
        }
    }

    fn longest(&self, now: Monotonic) -> Duration {
        let (longest, at) = self.longest;
        if now.since(at) < HISTORY {
            longest
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether the leaders should hand over because the disk hangs.
    fn check_hung(&mut self, factor: Option<u32>, now: Monotonic) -> bool {
        let limit = (self.longest(now) * SLOW_FACTOR).clamp(HANG_LIMIT_MIN, HANG_LIMIT_MAX);
        // While other writes complete, this one is probably queued behind them.
        let is_hung = self.waited.min(self.stuck) >= limit || self.waited >= limit * SLOW_FACTOR;
        if !is_hung {
            return false;
        }
        self.condition = DiskCondition::Hung;
        // Without a comparison, no client is waiting for an acknowledgement yet.
        factor.map_or(self.waited >= limit * 2, |it| it >= SLOW_FACTOR)
    }

    /// Returns whether the leaders should hand over because the disk is slow.
    fn check_slow(&mut self, factor: Option<u32>, is_lagging: bool, now: Monotonic) -> bool {
        if factor.is_some_and(|it| it < SLOW_FACTOR) {
            self.streak = None;
            // Followers look slow for a moment when they leave for the next leader.
            if self.condition == DiskCondition::Slow && now.since(self.behind_at) >= SLOW_FOR {
                self.condition = DiskCondition::Healthy;
            }
            return false;
        }
        let streak = self.streak.get_or_insert(Streak {
            since: now,
            written_before: self.previous.written,
            writes: 0,
            waited: Duration::ZERO,
            factor: None,
        });
        streak.factor = streak.factor.into_iter().chain(factor).min();
        let lasted = now.since(streak.since);
        let written = (self.previous.written.0).saturating_sub(streak.written_before.0);
        let (factor_min, time_min) = if written / lasted.as_secs().max(1) >= BUSY_RATE.0 {
            (BUSY_SLOW_FACTOR, BUSY_SLOW_FOR)
        } else {
            (SLOW_FACTOR, SLOW_FOR)
        };
        let is_behind = streak.factor.map_or(is_lagging, |it| it >= factor_min);
        let has_enough_writes = streak.writes >= SLOW_WRITES_MIN
            || (streak.writes > 0 && streak.waited + self.waited >= time_min);
        if !is_behind || lasted < time_min || !has_enough_writes {
            return false;
        }
        self.condition = self.condition.max(DiskCondition::Slow);
        self.behind_at = now;
        // Each handover needs a current comparison, or two slow nodes would trade partitions.
        factor.is_some()
    }
}

fn ratio(own: Duration, other: Duration) -> u32 {
    u32::try_from(own.as_micros() / other.as_micros().max(1)).unwrap_or(u32::MAX)
}
