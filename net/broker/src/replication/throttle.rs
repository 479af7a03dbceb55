//! Throttles disk reads for followers. The rate applies to the whole node. Shard 0 keeps the only
//! schedule, so a single partition can use the full rate and all shards together cannot exceed it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Permit, Queue, Semaphore};
use types::{ByteCount, Monotonic, ShardId};

use crate::shard::Sharded;

/// The cap on the time reserved for one response, so that raising a very low rate takes effect
/// soon.
const TIME_MAX: Duration = Duration::from_secs(10);

/// A throttled response holds at most this fraction of a second's bytes, or one batch. That leaves
/// time for the next fetch of a distant follower to arrive.
const RESPONSES_PER_SECOND: u64 = 2;

/// Paces the throttled responses of one shard.
pub(super) struct Throttle {
    schedule: Sharded<ThrottleSchedule>,
    /// One permit, so that a shard keeps one throttled response in memory at a time.
    permits: Semaphore,
}

impl Throttle {
    pub(super) fn new(schedule: Sharded<ThrottleSchedule>) -> Self {
        let permits = Semaphore::new(1);
        Self { schedule, permits }
    }

    /// Returns the size limit of one throttled response.
    pub(super) fn size_max(bytes_per_second: u64) -> ByteCount {
        ByteCount((bytes_per_second / RESPONSES_PER_SECOND).max(1))
    }

    /// Waits until a read may begin. The caller keeps the permit until it has sent the response.
    pub(super) async fn acquire(&self) -> Permit {
        self.permits.acquire(1).await
    }

    /// Waits until a response of this size may be sent.
    pub(super) async fn wait(&self, size: ByteCount, bytes_per_second: u64) {
        let reserve = move |_, schedule: Rc<ThrottleSchedule>| async move {
            schedule.reserve(size, bytes_per_second, runtime::now())
        };
        let pending = self.schedule.run_on(ShardId(0), Queue::Latency, reserve);
        if let Ok(delay) = pending.await.await {
            runtime::sleep(delay).await;
        }
    }
}

/// The earliest time at which the node may send its next throttled response.
#[derive(Debug)]
pub(crate) struct ThrottleSchedule {
    free_at: Cell<Monotonic>,
}

impl ThrottleSchedule {
    pub(crate) fn new() -> Self {
        let free_at = Cell::new(Monotonic::ZERO);
        Self { free_at }
    }

    /// Reserves a time slot for a response, and returns the delay until the slot starts.
    pub(crate) fn reserve(
        &self,
        size: ByteCount,
        bytes_per_second: u64,
        now: Monotonic,
    ) -> Duration {
        let begins = self.free_at.get().max(now);
        let nanoseconds = u128::from(size.0) * 1_000_000_000 / u128::from(bytes_per_second.max(1));
        let takes = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX));
        self.free_at.set(begins.after(takes.min(TIME_MAX)));
        begins.since(now)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn responses_follow_each_other_at_the_rate() {
        let schedule = ThrottleSchedule::new();
        let delay = |size, rate, ms| {
            let now = Monotonic::from_start(Duration::from_millis(ms));
            schedule.reserve(ByteCount(size), rate, now).as_millis()
        };
        assert_eq!([0, 0, 50].map(|ms| delay(100, 1_000, ms)), [0, 100, 150]);
        // Idle time does not allow a burst later.
        assert_eq!([0, 0].map(|_| delay(100, 1_000, 5_000)), [0, 100]);
        assert_eq!(delay(1 << 20, 0, 6_000), 0);
        assert_eq!(delay(1, 1_000, 6_000), TIME_MAX.as_millis());
    }
}
