//! Decides when a round starts: immediately on a quiet shard, and after a short linger on a busy
//! one.
//!
//! A round costs the same whether it carries one batch or a hundred: a write, a sync, two wake-ups,
//! and on a virtual machine the host's work for them, which runs on the same cores. Rounds are
//! therefore rate limited by a token bucket. A quiet shard always has a token. A shard without one
//! lingers until the next is added, or until as many appends are waiting as at the end of the last
//! round. Clients that wait for a response before they send again are thus never delayed for each
//! other.
//!
//! The interval between tokens is a multiple of the measured round time, including wake-ups. If the
//! CPU is saturated or the disk is slow, rounds take longer and so become less frequent.

use std::cell::Cell;
use std::time::Duration;

use runtime::Watch;
use types::Monotonic;

/// A busy shard spends at most one part in this many of its time on rounds.
const INTERVAL_FACTOR: u32 = 4;

/// The longest interval between tokens. On a slow disk, appends accumulate during the sync anyway.
const INTERVAL_MAX: Duration = Duration::from_millis(1);

/// The size of the bucket: the number of back-to-back rounds that a quiet shard may run.
const BURST_ROUNDS: u32 = 8;

/// A new measurement has a weight of one in this many in the moving average.
const SMOOTHING: u32 = 16;

/// A round starts without lingering once this many bytes are waiting.
pub(crate) const LINGER_BYTES_MAX: u64 = 128 * 1024;

/// The longest that the frame of a direct write waits for those of others.
const DIRECT_LINGER: Duration = Duration::from_millis(2);

/// Paces the rounds of one journal.
#[derive(Clone, Debug)]
pub(crate) struct RoundPacer {
    /// The time from which a token is available.
    next_token_at: Monotonic,
    /// The moving average of the round time.
    average: Duration,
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
            average: Duration::ZERO,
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
    pub(crate) fn record(
        &mut self,
        began: Monotonic,
        ended: Monotonic,
        carried: u64,
        arrived: u64,
    ) {
        let took = ended.since(began).min(INTERVAL_MAX);
        self.average = if self.average.is_zero() {
            took
        } else {
            (self.average * (SMOOTHING - 1) + took) / SMOOTHING
        };
        // A drop may be random, so the estimate decreases by at most one per round.
        self.expected = (carried + arrived).max(self.expected - 1).max(1);
        let interval = self.interval();
        let burst = interval * (BURST_ROUNDS - 1);
        let earliest = Monotonic::from_start(began.since_start().saturating_sub(burst));
        // The bucket never goes below empty, because a round only starts early for a good reason.
        self.next_token_at = self.next_token_at.clamp(earliest, began).after(interval);
    }

    fn interval(&self) -> Duration {
        (self.average * INTERVAL_FACTOR).min(INTERVAL_MAX)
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

    /// The result of one second of load.
    #[derive(Debug)]
    struct Outcome {
        rounds: u64,
        /// The number of rounds that lingered.
        delayed: u64,
        latencies: Vec<Duration>,
    }

    impl Outcome {
        fn quantile(&self, share: usize) -> Duration {
            let mut sorted = self.latencies.clone();
            sorted.sort_unstable();
            sorted[(sorted.len() - 1) * share / 100]
        }
    }

    fn at(us: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_micros(us))
    }

    /// Simulates appends that arrive at fixed times, independently of responses.
    fn open_loop(arrivals: &[Monotonic], sync: Duration) -> Outcome {
        let mut pacer = RoundPacer::new();
        let mut outcome = Outcome {
            rounds: 0,
            delayed: 0,
            latencies: Vec::new(),
        };
        let mut next = 0;
        let mut free = Monotonic::ZERO;
        while next < arrivals.len() {
            let arrived_by = |now: Monotonic| arrivals.partition_point(|&at| at <= now);
            let mut began = free.max(arrivals[next]);
            if let Some(linger) = pacer.linger(began, (arrived_by(began) - next) as u64) {
                let complete = next + usize::try_from(linger.count).unwrap() - 1;
                let complete = arrivals.get(complete).copied().unwrap_or(linger.until);
                outcome.delayed += 1;
                began = linger.until.min(complete).max(began);
            }
            let carried = arrived_by(began) - next;
            let ended = began.after(sync);
            for &arrival in &arrivals[next..next + carried] {
                outcome.latencies.push(ended.since(arrival));
            }
            next += carried;
            pacer.record(
                began,
                ended,
                carried as u64,
                (arrived_by(ended) - next) as u64,
            );
            outcome.rounds += 1;
            free = ended;
        }
        outcome
    }

    /// Returns arrival times that are uniformly distributed over one second, from a fixed seed.
    fn random_arrivals(count: u64) -> Vec<Monotonic> {
        let mut state = 0x9E37_79B9_7F4A_7C15_u64;
        let mut times: Vec<_> = (0..count)
            .map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                at(1_000 + state % 1_000_000)
            })
            .collect();
        times.sort_unstable();
        times
    }

    #[test]
    fn a_quiet_shard_syncs_at_once() {
        let outcome = open_loop(&random_arrivals(1_000), SYNC);
        assert!(outcome.delayed < 20, "{outcome:?}");
        assert_eq!(outcome.quantile(50), SYNC);
    }

    #[test]
    fn a_busy_shard_lingers() {
        let outcome = open_loop(&random_arrivals(5_000), SYNC);
        assert!(outcome.rounds < 2_200, "{}", outcome.rounds);
        assert!(
            outcome.quantile(99) < SYNC * 6,
            "{:?}",
            outcome.quantile(99)
        );
        let busier = open_loop(&random_arrivals(50_000), SYNC);
        assert!(busier.rounds < 2_200, "{}", busier.rounds);
        assert!(busier.quantile(99) < SYNC * 6);
    }

    #[test]
    fn rounds_do_not_linger_on_a_slow_disk() {
        let sync = Duration::from_millis(5);
        let outcome = open_loop(&random_arrivals(5_000), sync);
        assert_eq!(outcome.delayed, 0);
    }

    #[test]
    fn closed_loop_clients_do_not_wait_for_each_other() {
        for clients in [1, 2, 7, 64] {
            let mut pacer = RoundPacer::new();
            let mut now = at(1_000);
            let mut paused = 0;
            for _ in 0..1_000 {
                // All clients send again shortly after their responses, one after another.
                let first = now.after(Duration::from_micros(20));
                let last = first.after(Duration::from_micros(clients));
                let delay = pacer.linger(first, 1);
                let (began, carried) = match delay {
                    None => (first, 1),
                    Some(linger) if linger.count <= clients => (last, linger.count),
                    Some(linger) => {
                        paused += 1;
                        (linger.until.max(last), clients)
                    }
                };
                let ended = began.after(SYNC);
                pacer.record(began, ended, carried, clients - carried);
                now = ended;
            }
            assert_eq!(paused, 0, "{clients} clients");
        }
    }
}
