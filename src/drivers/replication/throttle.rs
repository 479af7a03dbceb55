//! How fast followers get what is read from disk for them.

use std::cell::Cell;
use std::time::Duration;

use runtime::{Permit, Semaphore};
use types::{ByteCount, Monotonic};

/// The reads of one shard that are limited: each has its time, and the next begins when that is over.
#[derive(Debug)]
pub(super) struct Throttle {
    free_at: Cell<Monotonic>,
    /// One permit: without it, all that have waited would begin together.
    turn: Semaphore,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self {
            free_at: Cell::new(Monotonic::ZERO),
            turn: Semaphore::new(1),
        }
    }

    /// Waits until a read may begin; it keeps the permit until it has spent its time.
    pub(super) async fn wait(&self) -> Permit {
        let turn = self.turn.acquire(1).await;
        while runtime::now() < self.free_at.get() {
            runtime::sleep_until(self.free_at.get()).await;
        }
        turn
    }

    /// Takes the time of a read at so many bytes per second.
    pub(super) fn spend(&self, size: ByteCount, bytes_per_second: u64) {
        let began = self.free_at.get().max(runtime::now());
        let nanoseconds = u128::from(size.0) * 1_000_000_000 / u128::from(bytes_per_second.max(1));
        let took = u64::try_from(nanoseconds).unwrap_or(u64::MAX);
        self.free_at
            .set(began.after(Duration::from_nanos(took).min(TIME_MAX)));
    }
}

/// A rate of next to nothing must not hold for ever, once it is raised.
const TIME_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    runtime::both_arms!(
        reads_together_are_no_faster_than_the_rate,
        |_dir| async move {
            let throttle = Throttle::new();
            let first = throttle.wait().await;
            let second = runtime::timeout(Duration::from_millis(1), throttle.wait());
            assert!(second.await.is_err());
            drop(first);
            let began = runtime::now();
            for _ in 0..2 {
                throttle.spend(ByteCount::kib(1), 10 * 1024);
            }
            drop(throttle.wait().await);
            assert!(runtime::now().since(began) >= Duration::from_millis(200));
            throttle.spend(ByteCount::mib(1), 0);
            assert!(throttle.free_at.get().since(runtime::now()) <= TIME_MAX);
        }
    );
}
