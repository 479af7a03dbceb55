//! Decides when a round starts: at once while the journal has idle time, and after a short linger
//! once it has none or has reached a limit on syncs (decision 0031).
//!
//! A round costs the same whether it carries one batch or a hundred: a write, a sync, two wake-ups,
//! and on a virtual machine the host's work for them, which runs on the same cores. The *load* is
//! the number of appends that arrive in the time of one round. That time includes the wait for the
//! shard, so the load rises when either the disk or the shard runs out of idle time.
//!
//! As the load rises, the rounds are spaced out. A journal lingers until its interval
//! has passed, or until as many appends are waiting as at the end of the last round. Clients
//! that wait for a response before they send again are thus never delayed for each other.

use std::time::Duration;

use types::Monotonic;

use super::limits::{WINDOW, earlier};

/// The interval between rounds is one round time for each unit of load above this. Small rounds do
/// not overlap, so lingering begins at a load of one more, where the journal is idle 2% of the time.
const FREE_LOAD: u32 = 2;

/// The longest interval between rounds, in round times, unless the shard is busy.
const INTERVAL_FACTOR_MAX: u32 = 4;

/// The same as a time, which never delays a journal that syncs 1,000 times a second unless its shard
/// is busy. On a slow disk, appends accumulate during the sync anyway.
pub(super) const INTERVAL_MAX: Duration = Duration::from_micros(950);

/// A stated limit is an average. After a pause, it allows this many rounds more, as a transaction needs.
const STATED_CREDIT: u32 = 7;

/// A new measurement has a weight of one in this many in the moving averages.
const SMOOTHING: u32 = 16;

/// A round starts without lingering once this many bytes are waiting.
pub(crate) const LINGER_BYTES_MAX: u64 = 128 * 1024;

/// The longest that a round waits for work in progress: direct writes, the rest of a request, or the
/// other requests of a busy shard.
pub(crate) const GATHERING_MAX: Duration = Duration::from_millis(2);

/// The number of rounds in a period of [`Clients`].
const CLIENTS_ROUNDS: u32 = 128;

/// A write to the journal that has been synced. For the budget, its counts cover all shards.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    /// The deadline of its linger. A pause of the whole machine may delay the start beyond it.
    pub(crate) due: Option<Monotonic>,
    pub(crate) began: Monotonic,
    pub(crate) ended: Monotonic,
    /// The bytes of its batches.
    pub(crate) size: u64,
    /// The number of its appends, and of those that came in meanwhile.
    pub(crate) carried: u64,
    pub(crate) arrived: u64,
    /// The times for which its writer has been awake and asleep since its own previous round.
    pub(crate) awake: Duration,
    pub(crate) asleep: Duration,
    /// Whether any client waits for it.
    pub(crate) is_awaited: bool,
    /// How much of its time its writer may have spent waiting for a CPU.
    pub(crate) cpu_wait: Duration,
}

/// The conditions for starting a delayed round. The first one to be met ends the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Linger {
    /// The deadline.
    pub(crate) until: Monotonic,
    /// The number of waiting appends.
    pub(crate) count: u64,
}

impl Linger {
    /// Waits for the direct writes in progress. The last one ends the wait.
    pub(crate) fn for_direct_writes(now: Monotonic) -> Self {
        Self {
            until: now.after(GATHERING_MAX),
            count: u64::MAX,
        }
    }
}

/// Paces the rounds of one journal, or under a limit those of all journals in a directory.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// The times from which the load and the limit on syncs allow the next round.
    paced_to: Monotonic,
    allowed_at: Monotonic,
    last_began: Monotonic,
    /// The moving average of the round time.
    round_time: Duration,
    /// The moving average of the time from the start of one round to the start of the next.
    period: Duration,
    /// The moving average of the appends in a round, in thousandths.
    appends: u64,
    /// The moving averages of [`Round::awake`] and [`Round::asleep`].
    awake: Duration,
    asleep: Duration,
    clients: Clients,
    /// The number of appends that are expected to wait concurrently.
    expected: u64,
}

impl Pacer {
    /// Returns the conditions to wait for, or `None` if the round should start immediately. A stated
    /// limit holds even if all clients are waiting.
    pub(crate) fn linger(&self, now: Monotonic, waiting: u64, is_stated: bool) -> Option<Linger> {
        let count = if is_stated {
            u64::MAX
        } else {
            self.clients.count()
        };
        let (until, count) = if self.is_limited(now) && waiting < count {
            (self.allowed_at.max(self.paced_to), count)
        } else if now < self.paced_to && waiting < self.expected {
            (self.paced_to, self.expected)
        } else {
            return None;
        };
        Some(Linger { until, count })
    }

    /// Returns whether the limit on syncs would delay a round.
    pub(super) fn is_limited(&self, now: Monotonic) -> bool {
        now < self.allowed_at
    }

    /// Charges the limit on syncs, which allows a round every `interval`.
    pub(super) fn begin(&mut self, now: Monotonic, size: u64, interval: Duration, is_stated: bool) {
        let credit = interval * STATED_CREDIT * u32::from(is_stated);
        // Large rounds do not wait for their turn, so their debt would have no bound.
        if size < LINGER_BYTES_MAX || !self.is_limited(now) {
            self.allowed_at = self.allowed_at.max(earlier(now, credit)).after(interval);
        }
    }

    pub(crate) fn end(&mut self, round: Round, interval: Duration) {
        let Round { began, carried, .. } = round;
        if round.size < LINGER_BYTES_MAX && round.due.is_none_or(|due| began < due) {
            // Later rounds must not pay for a long series of early ones, so those are not charged.
            let kept = self.allowed_at.min(round.ended.after(interval * 2));
            self.allowed_at = earlier(self.allowed_at, interval).max(kept);
        }
        let waiting = carried + round.arrived;
        self.clients.record(waiting);
        // A drop may be random, so the estimate decreases by at most one per round.
        self.expected = waiting.max(self.expected.saturating_sub(1));
        self.period = smooth(self.period, began.since(self.last_began).min(WINDOW));
        self.last_began = self.last_began.max(began);
        self.round_time = smooth(self.round_time, round.ended.since(began).min(INTERVAL_MAX));
        self.awake = smooth(self.awake, round.awake.min(WINDOW));
        self.asleep = smooth(self.asleep, round.asleep.min(WINDOW));
        let weight = u64::from(SMOOTHING);
        self.appends = (self.appends * (weight - 1) + carried * 1000) / weight;
        self.paced_to = began.after(self.interval());
    }

    fn interval(&self) -> Duration {
        let load = u128::from(self.appends) * self.round_time.as_nanos();
        let load = u32::try_from(load / self.period.as_nanos().max(1)).unwrap_or(u32::MAX);
        let factor = load.saturating_sub(FREE_LOAD * 1000);
        (self.round_time * factor / 1000).min(self.interval_max())
    }

    /// A shard that is mostly awake needs the CPU time that fewer rounds save.
    fn interval_max(&self) -> Duration {
        let usual = (self.round_time * INTERVAL_FACTOR_MAX).min(INTERVAL_MAX);
        let nanos = usual.as_nanos() * self.awake.as_nanos() / self.asleep.as_nanos().max(1);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).clamp(usual, GATHERING_MAX)
    }
}

pub(super) fn smooth(average: Duration, sample: Duration) -> Duration {
    let sum = average.as_nanos() * u128::from(SMOOTHING - 1) + sample.as_nanos();
    Duration::from_nanos(u64::try_from(sum / u128::from(SMOOTHING)).unwrap_or(u64::MAX))
}

/// Estimates how many appends can be waiting at once. If that many are, their clients may all be
/// waiting for responses, and a limit on syncs would only slow them down.
#[derive(Clone, Copy, Debug, Default)]
struct Clients {
    /// The highest numbers in the current period and in the previous one.
    current: u64,
    previous: u64,
    rounds: u32,
}

impl Clients {
    fn record(&mut self, waiting: u64) {
        self.current = self.current.max(waiting);
        self.rounds = (self.rounds + 1) % CLIENTS_ROUNDS;
        if self.rounds == 0 {
            self.previous = std::mem::take(&mut self.current);
        }
    }

    /// One round in each period waits in full, which shows whether more appends would come.
    fn count(self) -> u64 {
        if self.rounds == 0 {
            u64::MAX
        } else {
            self.current.max(self.previous)
        }
    }
}
