//! Decides when a round starts: at once while the journal has idle time, and after a short linger
//! once it has none.
//!
//! A round costs the same whether it carries one batch or a hundred: a write, a sync, two wake-ups,
//! and on a virtual machine the host's work for them, which runs on the same cores. The *load* is
//! the number of appends that arrive in the time of one round. That time includes the wait for the
//! shard, so the load rises when either the disk or the shard runs out of idle time.
//!
//! As the load rises, a token bucket spaces the rounds out. A journal without a token lingers until
//! the next is added, or until as many appends are waiting as at the end of the last round. Clients
//! that wait for a response before they send again are thus never delayed for each other.
//!
//! A disk with a cap on its operations looks idle until it stalls. See [`SyncLimit`]. A machine that
//! is paused for using too much CPU time also needs fewer wake-ups, so its shards nap as they linger.

use std::cell::Cell;
use std::time::Duration;

use runtime::Watch;
use types::Monotonic;

use super::sync_limit::{SyncLimit, SyncSample};

/// The interval between tokens is one round time for each unit of load above this. Rounds never
/// overlap, so lingering begins at a load of one more, where the journal is idle 2% of the time.
const FREE_LOAD: u32 = 2;

/// The longest interval between tokens, in round times, unless the shard is busy.
const INTERVAL_FACTOR_MAX: u32 = 4;

/// The same as a time. On a slow disk, appends accumulate during the sync anyway.
const INTERVAL_MAX: Duration = Duration::from_millis(1);

/// Between these percentages of the shard's time, the longest interval rises to twice its length.
const BUSY_FROM: u128 = 50;
const BUSY_TO: u128 = 75;

/// The size of the bucket: the number of back-to-back rounds after a pause.
const BURST_ROUNDS: u32 = 8;

/// A new measurement has a weight of one in this many in the moving averages.
const SMOOTHING: u32 = 16;

/// A longer pause between rounds counts as this long, so that the averages soon forget it.
const PERIOD_MAX: Duration = Duration::from_millis(100);

/// One append in the fixed-point average of appends.
const APPEND: u64 = 256;

/// A round starts without lingering once this many bytes are waiting.
pub(crate) const LINGER_BYTES_MAX: u64 = 128 * 1024;

/// The longest that the frame of a direct write waits for those of others.
const DIRECT_LINGER: Duration = Duration::from_millis(2);

/// A round is a stall if it takes this long, and this many times as long as usual.
const STALL_MIN: Duration = Duration::from_millis(3);
const STALL_FACTOR: u32 = 4;

/// A linger that ends this late shows that the machine was paused.
const PAUSE_MIN: Duration = Duration::from_micros(1_500);

/// After two pauses within the first time, the shard naps during its lingers for the second.
const PAUSE_GAP_MAX: Duration = Duration::from_millis(550);
const NAPPING_TIME: Duration = Duration::from_secs(64);

/// A nap ends this long before its linger, so that the requests that came meanwhile join the round.
const NAP_MARGIN: Duration = Duration::from_micros(120);

/// The number of rounds in a period of [`Clients`].
const CLIENTS_ROUNDS: u32 = 128;

/// A number of appends that never ends a linger.
const UNREACHED_COUNT: u64 = 1 << 32;

/// A round that has been synced.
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
    /// The total time for which the shard has been awake.
    pub(crate) busy_time: Duration,
}

/// Paces the rounds of one journal.
#[derive(Clone, Debug)]
pub(crate) struct RoundPacer {
    /// The time from which a token is available.
    next_token_at: Monotonic,
    last_began: Monotonic,
    /// The moving average of the round time.
    round_time: Duration,
    /// The moving average of the time from the start of one round to the start of the next.
    period: Duration,
    /// The moving average of the appends in a round, in parts of [`APPEND`].
    appends: u64,
    last_busy_time: Duration,
    /// The moving average of the time for which the shard was awake in a period.
    busy: Duration,
    /// The moving average of the round time, which a single stall hardly changes.
    usual_time: Duration,
    syncs_per_second_max: Option<u32>,
    /// The time from which the directory's limit allows the next round.
    allowed_at: Monotonic,
    clients: Clients,
    /// The number of appends that are expected to wait concurrently.
    expected: u64,
    /// The number of appends in the last round.
    carried: u64,
    paused_at: Option<Monotonic>,
    naps_until: Monotonic,
}

/// The conditions for starting a delayed round. The first one to be met ends the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Linger {
    /// The deadline.
    pub(crate) until: Monotonic,
    /// The number of waiting appends.
    pub(crate) count: u64,
    /// Whether the shard may sleep through the arrival of requests.
    pub(crate) naps: bool,
}

impl Linger {
    /// Waits for the direct writes in progress. The last one ends the wait.
    pub(crate) fn for_direct_writes(now: Monotonic) -> Self {
        Self {
            until: now.after(DIRECT_LINGER),
            count: UNREACHED_COUNT,
            naps: false,
        }
    }
}

impl RoundPacer {
    pub(crate) fn new(syncs_per_second_max: Option<u32>) -> Self {
        Self {
            next_token_at: Monotonic::ZERO,
            last_began: Monotonic::ZERO,
            round_time: Duration::ZERO,
            period: INTERVAL_MAX,
            appends: 0,
            last_busy_time: Duration::ZERO,
            busy: Duration::ZERO,
            usual_time: STALL_MIN,
            syncs_per_second_max,
            allowed_at: Monotonic::ZERO,
            clients: Clients::default(),
            expected: 1,
            carried: 0,
            paused_at: None,
            naps_until: Monotonic::ZERO,
        }
    }

    /// Returns the conditions to wait for, or `None` if the round should start immediately.
    pub(crate) fn linger(&self, now: Monotonic, waiting: u64) -> Option<Linger> {
        let count = match self.syncs_per_second_max {
            Some(_) => UNREACHED_COUNT,
            None => self.clients.count(),
        };
        let (until, count) = if now < self.allowed_at && waiting < count {
            (self.allowed_at.max(self.next_token_at), count)
        } else if now < self.next_token_at && waiting < self.expected {
            (self.next_token_at, self.expected)
        } else {
            return None;
        };
        // A napping shard would not notice that all its clients are waiting.
        let naps = now < self.naps_until && self.carried < count;
        Some(Linger { until, count, naps })
    }

    /// Records a round, also in the limit of its data directory.
    pub(crate) fn record(&mut self, round: Round, limit: &mut SyncLimit) {
        let Round {
            began,
            ended,
            carried,
            arrived,
            busy_time,
            ..
        } = round;
        self.allowed_at = limit.record(self.sample(round), self.syncs_per_second_max);
        self.clients.record(carried + arrived);
        self.carried = carried;
        if round.due.is_some_and(|due| began.since(due) >= PAUSE_MIN) {
            self.record_pause(began);
        }
        let busy = busy_time.saturating_sub(std::mem::replace(&mut self.last_busy_time, busy_time));
        self.busy = smooth(self.busy, busy.min(PERIOD_MAX));
        let period = began.since(std::mem::replace(&mut self.last_began, began));
        self.period = smooth(self.period, period.min(PERIOD_MAX));
        self.round_time = smooth(self.round_time, ended.since(began).min(INTERVAL_MAX));
        let weight = u64::from(SMOOTHING);
        self.appends = (self.appends * (weight - 1) + carried * APPEND) / weight;
        // A drop may be random, so the estimate decreases by at most one per round.
        self.expected = (carried + arrived).max(self.expected - 1).max(1);
        let interval = self.interval();
        let burst = interval * (BURST_ROUNDS - 1);
        let earliest = Monotonic::from_start(began.since_start().saturating_sub(burst));
        // The bucket never goes below empty, because a round only starts early for a good reason.
        self.next_token_at = self.next_token_at.clamp(earliest, began).after(interval);
    }

    /// A capped disk never makes a timer late, so only a lack of CPU time leads to naps.
    fn record_pause(&mut self, now: Monotonic) {
        let last = self.paused_at.replace(now);
        if last.is_some_and(|last| now.since(last) <= PAUSE_GAP_MAX) {
            self.naps_until = now.after(NAPPING_TIME);
        }
    }

    fn sample(&mut self, round: Round) -> SyncSample {
        let Round { began, ended, .. } = round;
        let took = ended.since(round.due.map_or(began, |due| due.min(began)));
        let stall_min = STALL_MIN.max(self.usual_time * STALL_FACTOR);
        self.usual_time = smooth(self.usual_time, took.min(stall_min));
        // A large round does not linger, so no limit would prevent its stall.
        let is_stall = took >= stall_min && round.size < LINGER_BYTES_MAX;
        SyncSample {
            began,
            ended,
            stall: if is_stall { took } else { Duration::ZERO },
            is_early: began < self.allowed_at,
        }
    }

    fn interval(&self) -> Duration {
        let (round_time, one) = (self.round_time.as_nanos(), u128::from(APPEND));
        let period = self.period.as_nanos().max(1);
        let load = u128::from(self.appends) * round_time / period;
        let wanted = round_time * load.saturating_sub(u128::from(FREE_LOAD) * one) / one;
        let busy = (self.busy.as_nanos() * 100 / period).clamp(BUSY_FROM, BUSY_TO);
        let longest = (self.round_time * INTERVAL_FACTOR_MAX)
            .min(INTERVAL_MAX)
            .as_nanos();
        let longest = longest + longest * (busy - BUSY_FROM) / (BUSY_TO - BUSY_FROM);
        let nanos = u64::try_from(wanted.min(longest)).expect("the limit is milliseconds");
        Duration::from_nanos(nanos)
    }
}

fn smooth(average: Duration, sample: Duration) -> Duration {
    (average * (SMOOTHING - 1) + sample) / SMOOTHING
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
            UNREACHED_COUNT
        } else {
            self.current.max(self.previous)
        }
    }
}

/// Counts the appends and control entries that are waiting for the next round, and wakes a
/// lingering round.
#[derive(Debug)]
pub(crate) struct Backlog {
    count: Cell<u64>,
    bytes: Cell<u64>,
    /// The count that a lingering round is waiting for.
    wanted: Cell<u64>,
    enough: Watch<()>,
}

impl Backlog {
    pub(crate) fn new() -> Self {
        Self {
            count: Cell::new(0),
            bytes: Cell::new(0),
            wanted: Cell::new(u64::MAX),
            enough: Watch::new(()),
        }
    }

    /// Adds one append with a payload of `bytes`.
    pub(crate) fn record(&self, bytes: u64) {
        self.count.update(|count| count + 1);
        self.bytes.update(|sum| sum + bytes);
        if self.wanted.get() < u64::MAX && self.is_enough(self.wanted.get()) {
            self.wake();
        }
    }

    /// Wakes a lingering round.
    pub(crate) fn wake(&self) {
        self.wanted.set(u64::MAX);
        self.enough.set(());
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns whether any batch is waiting, as opposed to only frames without a payload.
    pub(crate) fn has_payload(&self) -> bool {
        self.bytes.get() > 0
    }

    /// Returns the count and resets it, at the start of a round.
    pub(crate) fn take(&self) -> u64 {
        self.bytes.set(0);
        self.count.replace(0)
    }

    /// Waits until enough appends have arrived or the deadline has passed.
    pub(crate) async fn linger(&self, linger: Linger) {
        if self.is_enough(linger.count) {
            return;
        }
        self.wanted.set(linger.count);
        if linger.naps {
            let until = linger.until.since_start().saturating_sub(NAP_MARGIN);
            runtime::allow_naps_until(Monotonic::from_start(until));
        }
        let enough = self.enough.changed();
        runtime::race(enough, runtime::sleep_until(linger.until)).await;
        if linger.naps {
            runtime::allow_naps_until(Monotonic::ZERO);
        }
        self.wanted.set(u64::MAX);
    }

    fn is_enough(&self, count: u64) -> bool {
        self.count.get() >= count || self.bytes.get() >= LINGER_BYTES_MAX
    }
}
