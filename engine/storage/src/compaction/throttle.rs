//! Throttles compaction, so that it leaves most of the time to clients and stays within its byte rate.

use std::cell::Cell;
use std::time::Duration;

use runtime::Either;
use types::Monotonic;

use crate::shared::Shared;

/// While clients need the shard or the disk, a pass sleeps this many times as long as each piece of work
/// took, so that their reads and syncs find both idle.
const REST_FACTOR: u32 = 4;

/// The longest time that one piece of work is charged for. A longer piece has mostly waited for the
/// disk's budget, the disk or the core, and has thus given way already.
const WORK_MAX: Duration = Duration::from_millis(2);

/// The compaction throttle of one shard.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// The rate limit in bytes per second. With `None`, only the sleeps limit the rate.
    per_second: Cell<Option<u64>>,
    /// The time until which past I/O has used up the rate.
    busy_until: Cell<Monotonic>,
    /// The end of the last sleep.
    rested_at: Cell<Monotonic>,
}

impl Throttle {
    pub(crate) fn new(per_second: Option<u64>) -> Self {
        Self {
            per_second: Cell::new(per_second),
            busy_until: Cell::new(Monotonic::ZERO),
            rested_at: Cell::new(Monotonic::ZERO),
        }
    }

    /// Starts a pass. The time since the previous pass does not count as work.
    pub(crate) fn start(&self) {
        self.rested_at.set(runtime::now());
    }

    /// Sleeps after reading or writing `bytes` bytes. A new rate ends the sleep, which a very low one
    /// may have made hours long.
    pub(crate) async fn spend(&self, bytes: u64, shared: &Shared) {
        let now = runtime::now();
        if let Some(rates) = shared.rates.get() {
            self.per_second.set(rates.compaction);
        }
        if !shared.is_needed() {
            self.rested_at.set(now);
        }
        let until = self.charge(now, bytes);
        if until > now
            && let Either::Right(_) =
                runtime::race(runtime::sleep_until(until), shared.rates.changed()).await
        {
            self.busy_until.set(Monotonic::ZERO);
        }
        self.rested_at.set(runtime::now());
    }

    fn charge(&self, now: Monotonic, bytes: u64) -> Monotonic {
        let worked = now.since(self.rested_at.get()).min(WORK_MAX);
        let rested = now.after(worked * REST_FACTOR);
        let Some(rate) = self.per_second.get() else {
            return rested;
        };
        let us = u128::from(bytes) * 1_000_000 / u128::from(rate.max(1));
        let took = Duration::from_micros(u64::try_from(us).unwrap_or(u64::MAX));
        let busy_until = self.busy_until.get().max(now).after(took);
        self.busy_until.set(busy_until);
        rested.max(busy_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn a_pass_sleeps_longer_than_it_works() {
        let throttle = Throttle::new(None);
        throttle.rested_at.set(at(100));
        assert_eq!(throttle.charge(at(101), 1 << 40), at(105));
        assert_eq!(
            throttle.charge(at(9_000), 1),
            at(9_008),
            "a stall is capped"
        );
    }

    #[test]
    fn the_byte_rate_is_limited() {
        let throttle = Throttle::new(Some(1_000));
        assert_eq!(throttle.charge(at(0), 500), at(500));
        throttle.rested_at.set(at(500));
        assert_eq!(throttle.charge(at(500), 500), at(1_000));
        throttle.rested_at.set(at(5_000));
        assert_eq!(throttle.charge(at(5_000), 100), at(5_100));
    }
}
