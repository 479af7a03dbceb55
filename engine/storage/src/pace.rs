//! When a round begins: at once on a quiet shard; on a busy one, after others had time to join.
//!
//! A round costs the machine the same whether it carries one batch or a hundred: a write, a sync, two
//! wake-ups, and on a virtual machine the host's work for them, which it takes from the same cores. So
//! rounds are paid for with time. A quiet shard always has credit. One that spent it gathers until it
//! has earned the next round, or until nobody is left to wait for: as many appends wait as did at the
//! end of the last round. Clients that send only after they were answered are never kept waiting for
//! each other.
//!
//! What a round costs is measured: a multiple of how long rounds take, wake-ups included. A machine
//! short of processor time or a slow disk makes rounds longer, and so fewer.

use std::time::Duration;

use types::Monotonic;

/// A busy shard spends one part in so many of its time on rounds.
const PRICE_FACTOR: u32 = 4;

/// The most that a round costs: slow disks gather by themselves, while they sync.
const PRICE_MAX: Duration = Duration::from_millis(1);

/// How many rounds a quiet shard can pay for at once.
const CREDIT_ROUNDS: u32 = 8;

/// A new measurement counts for one part in so many.
const SMOOTHING: u32 = 16;

/// So many waiting bytes are worth a round of their own.
pub(crate) const WORTH_A_ROUND: u64 = 128 * 1024;

/// The pace of one journal's rounds.
#[derive(Clone, Debug)]
pub(crate) struct Pace {
    /// From then on a round is paid for. Earlier than now: there is credit.
    paid_at: Monotonic,
    /// How long a round usually takes.
    usual: Duration,
    /// How many appends are expected to wait at the same time.
    company: u64,
}

/// What to wait for before a round begins: whichever comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gather {
    /// The time.
    pub(crate) until: Monotonic,
    /// So many appends wait.
    pub(crate) count: u64,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self {
            paid_at: Monotonic::ZERO,
            usual: Duration::ZERO,
            company: 1,
        }
    }

    /// Says what a round should wait for; `None`: it begins at once.
    pub(crate) fn gather(&self, now: Monotonic, waiting: u64) -> Option<Gather> {
        (now < self.paid_at && waiting < self.company).then_some(Gather {
            until: self.paid_at,
            count: self.company,
        })
    }

    /// Notes a round that carried `carried` appends; `arrived` more came until it ended.
    pub(crate) fn note(&mut self, began: Monotonic, ended: Monotonic, carried: u64, arrived: u64) {
        let took = ended.since(began).min(PRICE_MAX);
        self.usual = if self.usual.is_zero() {
            took
        } else {
            (self.usual * (SMOOTHING - 1) + took) / SMOOTHING
        };
        // Fewer than before may be chance: who left is forgotten one by one.
        self.company = (carried + arrived).max(self.company - 1).max(1);
        let price = self.price();
        let credit_max = price * (CREDIT_ROUNDS - 1);
        let earliest = Monotonic::from_start(began.since_start().saturating_sub(credit_max));
        // Debt is not carried on: a round that did not wait its turn had a reason not to.
        self.paid_at = self.paid_at.clamp(earliest, began).after(price);
    }

    fn price(&self) -> Duration {
        (self.usual * PRICE_FACTOR).min(PRICE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(150);

    /// What a second of load came to.
    #[derive(Debug)]
    struct Outcome {
        rounds: u64,
        /// Appends that a round waited with.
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

    /// Appends that come at these times, whatever happens to others.
    fn open_loop(arrivals: &[Monotonic], sync: Duration) -> Outcome {
        let mut pace = Pace::new();
        let mut outcome = Outcome {
            rounds: 0,
            delayed: 0,
            latencies: Vec::new(),
        };
        let mut next = 0;
        let mut free = Monotonic::ZERO;
        while next < arrivals.len() {
            let come = |now: Monotonic| arrivals.partition_point(|&at| at <= now);
            let mut began = free.max(arrivals[next]);
            if let Some(gather) = pace.gather(began, (come(began) - next) as u64) {
                let complete = next + usize::try_from(gather.count).unwrap() - 1;
                let complete = arrivals.get(complete).copied().unwrap_or(gather.until);
                outcome.delayed += 1;
                began = gather.until.min(complete).max(began);
            }
            let carried = come(began) - next;
            let ended = began.after(sync);
            for &arrival in &arrivals[next..next + carried] {
                outcome.latencies.push(ended.since(arrival));
            }
            next += carried;
            pace.note(began, ended, carried as u64, (come(ended) - next) as u64);
            outcome.rounds += 1;
            free = ended;
        }
        outcome
    }

    /// Arrivals of a second, evenly random, from a fixed seed.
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
    fn a_busy_shard_gathers() {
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
    fn a_slow_disk_is_not_waited_for_twice() {
        let sync = Duration::from_millis(5);
        let outcome = open_loop(&random_arrivals(5_000), sync);
        assert_eq!(outcome.delayed, 0);
    }

    #[test]
    fn clients_that_wait_for_their_answers_do_not_wait_for_each_other() {
        for clients in [1, 2, 7, 64] {
            let mut pace = Pace::new();
            let mut now = at(1_000);
            let mut paused = 0;
            for _ in 0..1_000 {
                // All come back soon after they were answered, one after the other.
                let first = now.after(Duration::from_micros(20));
                let last = first.after(Duration::from_micros(clients));
                let gathered = pace.gather(first, 1);
                let (began, carried) = match gathered {
                    None => (first, 1),
                    Some(gather) if gather.count <= clients => (last, gather.count),
                    Some(gather) => {
                        paused += 1;
                        (gather.until.max(last), clients)
                    }
                };
                let ended = began.after(SYNC);
                pace.note(began, ended, carried, clients - carried);
                now = ended;
            }
            assert_eq!(paused, 0, "{clients} clients");
        }
    }
}
