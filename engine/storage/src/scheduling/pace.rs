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
//! A disk with a cap on its operations looks idle until it stalls. See [`RateCap`].

use std::cell::Cell;
use std::time::Duration;

use runtime::Watch;
use types::Monotonic;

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
    cap: RateCap,
    /// The number of appends that are expected to wait concurrently.
    expected: u64,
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
            until: now.after(DIRECT_LINGER),
            count: u32::MAX.into(),
        }
    }
}

impl RoundPacer {
    pub(crate) fn new() -> Self {
        Self {
            next_token_at: Monotonic::ZERO,
            last_began: Monotonic::ZERO,
            round_time: Duration::ZERO,
            period: INTERVAL_MAX,
            appends: 0,
            last_busy_time: Duration::ZERO,
            busy: Duration::ZERO,
            cap: RateCap::new(),
            expected: 1,
        }
    }

    /// Returns the conditions to wait for, or `None` if the round should start immediately.
    pub(crate) fn linger(&self, now: Monotonic, waiting: u64) -> Option<Linger> {
        (now < self.next_token_at && waiting < self.expected).then_some(Linger {
            until: self.next_token_at,
            count: self.expected,
        })
    }

    /// Records a round that carried `carried` appends, and during which `arrived` more came in.
    /// `busy_time` is the total time for which the shard has been awake.
    pub(crate) fn record(
        &mut self,
        began: Monotonic,
        ended: Monotonic,
        carried: u64,
        arrived: u64,
        busy_time: Duration,
    ) {
        let busy = busy_time.saturating_sub(std::mem::replace(&mut self.last_busy_time, busy_time));
        self.busy = smooth(self.busy, busy.min(PERIOD_MAX));
        let period = began.since(std::mem::replace(&mut self.last_began, began));
        self.period = smooth(self.period, period.min(PERIOD_MAX));
        self.round_time = smooth(self.round_time, ended.since(began).min(INTERVAL_MAX));
        let weight = u64::from(SMOOTHING);
        self.appends = (self.appends * (weight - 1) + carried * APPEND) / weight;
        self.cap.record(began, ended, self.period);
        // A drop may be random, so the estimate decreases by at most one per round.
        self.expected = (carried + arrived).max(self.expected - 1).max(1);
        let interval = self.interval(ended);
        let burst = interval * (BURST_ROUNDS - 1);
        let earliest = Monotonic::from_start(began.since_start().saturating_sub(burst));
        // The bucket never goes below empty, because a round only starts early for a good reason.
        self.next_token_at = self.next_token_at.clamp(earliest, began).after(interval);
    }

    fn interval(&self, now: Monotonic) -> Duration {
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
        Duration::from_nanos(nanos).max(self.cap.interval(now))
    }
}

fn smooth(average: Duration, sample: Duration) -> Duration {
    (average * (SMOOTHING - 1) + sample) / SMOOTHING
}

/// A round that takes this long is a stall.
const STALL_MIN: Duration = Duration::from_millis(5);

/// A stall counts only if rounds were closer together than this. Otherwise lingering would hardly
/// have made them fewer.
const STALL_PERIOD_MAX: Duration = Duration::from_micros(750);

/// A disk is taken to be capped once its recent stalls add up to this. One stall counts for at most
/// half, so at least three are needed.
const STALLED_MAX: Duration = Duration::from_millis(40);

/// Stalls are forgiven at one part in this many of the time that passes. The host of a virtual
/// machine often takes a few percent.
const STALL_SHARE: u32 = 10;

/// The time for which a cap is assumed. It grows while each return to the full rate stalls again.
const HOLD_MIN: Duration = Duration::from_secs(4);
const HOLD_MAX: Duration = Duration::from_secs(64);
const HOLD_GROWTH: u32 = 4;

/// For this long after a hold, a single stall confirms the cap, unless it would be forgiven.
const TRIAL_TIME: Duration = Duration::from_secs(1);

/// Recognizes a disk with a cap on its operations. Such a disk is fast until its allowance for a
/// slice of time is used up, and then stalls for the rest of the slice. The rounds are then held a
/// third below their average rate since the first stall.
#[derive(Clone, Debug)]
struct RateCap {
    /// The time in stalls that has not been forgiven.
    stalled: Duration,
    last_ended: Monotonic,
    /// The end of the first of these stalls, and the number of rounds since.
    first_stall: (Monotonic, u32),
    /// The interval that the disk sustains, or zero if no cap is suspected.
    interval: Duration,
    held_until: Monotonic,
    next_hold: Duration,
}

impl RateCap {
    fn new() -> Self {
        Self {
            stalled: Duration::ZERO,
            last_ended: Monotonic::ZERO,
            first_stall: (Monotonic::ZERO, 0),
            interval: Duration::ZERO,
            held_until: Monotonic::ZERO,
            next_hold: HOLD_MIN,
        }
    }

    /// Returns the shortest interval between tokens.
    fn interval(&self, now: Monotonic) -> Duration {
        if now < self.held_until {
            self.interval
        } else {
            Duration::ZERO
        }
    }

    /// Records a round. `period` is the average time between the recent ones.
    fn record(&mut self, began: Monotonic, ended: Monotonic, period: Duration) {
        let passed = ended.since(std::mem::replace(&mut self.last_ended, ended));
        self.stalled = self.stalled.saturating_sub(passed / STALL_SHARE);
        self.first_stall.1 = self.first_stall.1.saturating_add(1);
        if ended.since(self.held_until) > TRIAL_TIME {
            (self.interval, self.next_hold) = (Duration::ZERO, HOLD_MIN);
        }
        let (took, is_held) = (ended.since(began), ended < self.held_until);
        if took < STALL_MIN || (period >= STALL_PERIOD_MAX && !is_held) {
            return;
        }
        let is_trial = !is_held && !self.interval.is_zero();
        if is_trial && took * STALL_SHARE >= ended.since(self.held_until) {
            return self.hold(ended);
        }
        if self.stalled.is_zero() {
            self.first_stall = (ended, 0);
        }
        self.stalled += took.min(STALLED_MAX / 2);
        if self.stalled >= STALLED_MAX {
            let (since, rounds) = self.first_stall;
            let reached = ended.since(since) / rounds.max(1);
            self.interval = (reached.max(self.interval) * 3 / 2).min(INTERVAL_MAX);
            self.stalled = Duration::ZERO;
            if !is_held {
                self.hold(ended);
            }
        }
    }

    fn hold(&mut self, now: Monotonic) {
        self.held_until = now.after(self.next_hold);
        self.next_hold = (self.next_hold * HOLD_GROWTH).min(HOLD_MAX);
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
        let enough = self.enough.changed();
        runtime::race(enough, runtime::sleep_until(linger.until)).await;
        self.wanted.set(u64::MAX);
    }

    fn is_enough(&self, count: u64) -> bool {
        self.count.get() >= count || self.bytes.get() >= LINGER_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(150);

    /// A modelled disk, which returns the end of a round that begins at a given time.
    trait Disk: FnMut(Monotonic) -> Monotonic {}
    impl<F: FnMut(Monotonic) -> Monotonic> Disk for F {}

    fn steady(round_time: Duration) -> impl Disk {
        move |began: Monotonic| began.after(round_time)
    }

    /// Models the kernel's I/O controller, which grants a tenth of the rate every 100 ms.
    fn capped(rounds_per_second: u64) -> impl Disk {
        let (mut slice, mut used) = (0, 0);
        move |began: Monotonic| {
            let current = u64::try_from(began.since_start().as_millis()).unwrap() / 100;
            if current > slice {
                (slice, used) = (current, 0);
            } else if used == rounds_per_second / 10 {
                (slice, used) = (slice + 1, 0);
            }
            used += 1;
            began.max(at(slice * 100_000)).after(SYNC)
        }
    }

    /// The result of a load.
    #[derive(Default)]
    struct Outcome {
        rounds: u64,
        /// The start times of the rounds that lingered.
        delayed: Vec<Monotonic>,
        /// The latencies of the appends, in ascending order.
        latencies: Vec<Duration>,
    }

    impl Outcome {
        fn quantile(&self, share: usize) -> Duration {
            self.latencies[(self.latencies.len() - 1) * share / 100]
        }
    }

    fn at(us: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_micros(us))
    }

    /// Simulates appends that arrive at fixed times, independently of responses.
    fn open_loop(arrivals: &[Monotonic], disk: impl Disk) -> Outcome {
        open_loop_at(0, arrivals, disk)
    }

    /// The same on a shard that is awake for a percentage of the time.
    fn open_loop_at(busy: u32, arrivals: &[Monotonic], mut disk: impl Disk) -> Outcome {
        let mut pacer = RoundPacer::new();
        let mut outcome = Outcome::default();
        let mut next = 0;
        let mut free = Monotonic::ZERO;
        while next < arrivals.len() {
            let arrived_by = |now: Monotonic| arrivals.partition_point(|&at| at <= now);
            let mut began = free.max(arrivals[next]);
            if let Some(linger) = pacer.linger(began, (arrived_by(began) - next) as u64) {
                let complete = next + usize::try_from(linger.count).unwrap() - 1;
                let complete = arrivals.get(complete).copied().unwrap_or(linger.until);
                began = linger.until.min(complete).max(began);
                outcome.delayed.push(began);
            }
            let carried = arrived_by(began) - next;
            let ended = disk(began);
            for &arrival in &arrivals[next..next + carried] {
                outcome.latencies.push(ended.since(arrival));
            }
            next += carried;
            let arrived = arrived_by(ended) - next;
            let busy_time = ended.since_start() * busy / 100;
            pacer.record(began, ended, carried as u64, arrived as u64, busy_time);
            outcome.rounds += 1;
            free = ended;
        }
        outcome.latencies.sort_unstable();
        outcome
    }

    /// Returns arrival times that are uniformly distributed over some seconds, from a fixed seed.
    fn arrivals(rate: u64, seconds: std::ops::Range<u64>) -> Vec<Monotonic> {
        let mut state = 0x9E37_79B9_7F4A_7C15_u64;
        let length = seconds.end - seconds.start;
        let mut times: Vec<_> = (0..rate * length)
            .map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                at(seconds.start * 1_000_000 + state % (length * 1_000_000))
            })
            .collect();
        times.sort_unstable();
        times
    }

    #[test]
    fn a_journal_with_idle_time_never_lingers() {
        let quiet = open_loop(&arrivals(1_000, 0..1), steady(SYNC));
        assert_eq!((quiet.delayed.len(), quiet.quantile(50)), (0, SYNC));
        for round_time in [SYNC / 5, SYNC, SYNC * 2] {
            let outcome = open_loop(&arrivals(5_000, 0..1), steady(round_time));
            assert_eq!(outcome.delayed.len(), 0, "{round_time:?}");
            // An append waits for at most the round in flight and its own.
            assert!(outcome.quantile(100) <= round_time * 2);
        }
    }

    #[test]
    fn rounds_become_fewer_as_idle_time_runs_out() {
        let rounds = [15_000, 30_000, 50_000].map(|rate| {
            let outcome = open_loop(&arrivals(rate, 0..1), steady(SYNC));
            assert!(outcome.quantile(99) < SYNC * 6, "{rate}");
            outcome.rounds
        });
        assert!(rounds[0] > 5_000 && rounds[2] < 2_200, "{rounds:?}");
        assert!(rounds[0] > rounds[1] && rounds[1] > rounds[2], "{rounds:?}");
    }

    #[test]
    fn a_shard_that_delays_its_rounds_lingers_at_a_lower_rate() {
        let arrivals = arrivals(15_000, 0..1);
        let waits_for_shard = Duration::from_micros(250);
        let outcome = open_loop(&arrivals, steady(SYNC + waits_for_shard));
        assert!(outcome.rounds < 1_300, "{}", outcome.rounds);
    }

    #[test]
    fn a_busy_shard_lingers_up_to_twice_as_long() {
        let (many, few) = (arrivals(40_000, 0..1), arrivals(5_000, 0..1));
        let rounds = [50, 100].map(|busy| open_loop_at(busy, &many, steady(SYNC * 2)).rounds);
        assert!((1_000..1_200).contains(&rounds[0]), "{rounds:?}");
        assert!((500..700).contains(&rounds[1]), "{rounds:?}");
        assert_eq!(open_loop_at(100, &few, steady(SYNC * 2)).delayed.len(), 0);
    }

    #[test]
    fn lingering_ends_with_the_load() {
        let arrivals = [arrivals(50_000, 0..1), arrivals(5_000, 1..2)].concat();
        let outcome = open_loop(&arrivals, steady(SYNC));
        assert!(*outcome.delayed.last().unwrap() < at(1_050_000));
    }

    #[test]
    fn rounds_do_not_linger_on_a_slow_disk() {
        let outcome = open_loop(&arrivals(5_000, 0..1), steady(Duration::from_millis(5)));
        assert_eq!(outcome.delayed.len(), 0);
    }

    #[test]
    fn a_capped_disk_is_kept_below_its_cap() {
        // A round may count as two operations, a write and a cache flush.
        for cap in [1_500, 3_000] {
            let (mut disk, mut stalls) = (capped(cap), 0);
            let counting = |began: Monotonic| {
                let ended = disk(began);
                stalls += u32::from(ended.since(began) > SYNC);
                ended
            };
            let outcome = open_loop(&arrivals(5_000, 0..30), counting);
            // Three stalls reveal the cap, and one confirms it after 4 s and after 16 s more.
            assert!((5..=8).contains(&stalls), "{stalls} stalls at {cap}");
            assert!(outcome.quantile(98) < INTERVAL_MAX * 2, "{cap}");
            let share = outcome.rounds * 100 / (30 * cap);
            assert!((70..90).contains(&share), "{share}% of {cap}");
        }
    }

    #[test]
    fn a_cap_that_is_not_reached_causes_no_lingering() {
        let outcome = open_loop(&arrivals(2_000, 0..5), capped(3_000));
        assert_eq!(outcome.delayed.len(), 0);
    }

    #[test]
    fn lingering_ends_when_a_cap_is_lifted() {
        let mut disk = capped(3_000);
        let lifted = |began: Monotonic| {
            if began < at(1_000_000) {
                disk(began)
            } else {
                began.after(SYNC)
            }
        };
        let outcome = open_loop(&arrivals(5_000, 0..6), lifted);
        assert!(*outcome.delayed.last().unwrap() < at(500_000).after(HOLD_MIN));
    }

    #[test]
    fn occasional_stalls_are_not_taken_for_a_cap() {
        for (every_us, stall_ms) in [(150_000, 10), (500_000, 10), (1_000_000, 200)] {
            let mut next = at(every_us);
            let disk = |began: Monotonic| {
                if began < next {
                    return began.after(SYNC);
                }
                next = next.after(Duration::from_micros(every_us));
                began.after(Duration::from_millis(stall_ms))
            };
            let outcome = open_loop(&arrivals(5_000, 0..10), disk);
            let delayed = outcome.delayed.len() as u64;
            assert!(delayed < outcome.rounds / 100, "{delayed}");
        }
    }

    #[test]
    fn occasional_stalls_do_not_prolong_a_hold() {
        let (mut limited, mut next) = (capped(1_500), at(1_000_000));
        let disk = |began: Monotonic| {
            if began < at(1_000_000) {
                limited(began)
            } else if began < next {
                began.after(SYNC)
            } else {
                next = next.after(Duration::from_millis(500));
                began.after(Duration::from_millis(10))
            }
        };
        let outcome = open_loop(&arrivals(5_000, 0..10), disk);
        let late = outcome.delayed.iter().filter(|&&it| it > at(6_000_000));
        assert!(outcome.delayed.len() > 2_000 && late.count() < 200);
    }

    #[test]
    fn closed_loop_clients_share_rounds_without_waiting_for_a_deadline() {
        for clients in [1, 2, 7, 64] {
            let (mut pacer, mut free) = (RoundPacer::new(), Monotonic::ZERO);
            let mut sends: Vec<_> = (0..clients).map(at).collect();
            let mut appends = 0;
            for _ in 0..1_000 {
                sends.sort_unstable();
                let sent_by = |now| sends.partition_point(|&at| at <= now) as u64;
                let mut began = free.max(sends[0]);
                if let Some(linger) = pacer.linger(began, sent_by(began)) {
                    assert!(linger.count <= clients, "{clients} clients");
                    let complete = sends[usize::try_from(linger.count).unwrap() - 1];
                    began = linger.until.min(complete);
                }
                free = began.after(SYNC);
                let carried = sent_by(began);
                pacer.record(
                    began,
                    free,
                    carried,
                    sent_by(free) - carried,
                    Duration::ZERO,
                );
                appends += carried;
                // The clients send again shortly after their responses, one after another.
                for (order, send) in (0..carried).zip(&mut sends) {
                    *send = free.after(Duration::from_micros(20 + order));
                }
            }
            assert!(clients < 64 || appends > 60_000, "{appends} appends");
        }
    }
}
