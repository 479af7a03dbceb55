//! How fast followers get what is read from disk for them. The rate is the node's: the first shard keeps the one
//! schedule, so a single partition can use all of it and all shards together use no more.

use std::cell::Cell;
use std::time::Duration;

use runtime::{Permit, Queue, Semaphore};
use types::{ByteCount, Monotonic, ShardId};

use crate::shard::{ShardMesh, run_on};

/// A rate of next to nothing must not hold for ever, once it is raised.
const TIME_MAX: Duration = Duration::from_secs(10);

/// A throttled response has at most the bytes of this fraction of a second, or one batch. The next fetch of a
/// distant follower arrives within that time.
const RESPONSES_PER_SECOND: u64 = 2;

/// The throttled responses of one shard.
pub(super) struct Throttle {
    mesh: ShardMesh,
    /// One permit, so that a shard keeps one throttled response in memory at a time.
    turn: Semaphore,
}

impl Throttle {
    pub(super) fn new(mesh: ShardMesh) -> Self {
        let turn = Semaphore::new(1);
        Self { mesh, turn }
    }

    /// Returns how large one response may be.
    pub(super) fn size_max(bytes_per_second: u64) -> ByteCount {
        ByteCount((bytes_per_second / RESPONSES_PER_SECOND).max(1))
    }

    /// Waits until a read may begin. The caller keeps the permit until it has sent the response.
    pub(super) async fn turn(&self) -> Permit {
        self.turn.acquire(1).await
    }

    /// Waits until a response of this size may be sent.
    pub(super) async fn wait(&self, size: ByteCount, bytes_per_second: u64) {
        let pending = run_on(
            &self.mesh,
            ShardId(0),
            Queue::Latency,
            move |shard| async move {
                let schedule = shard.service::<ThrottleSchedule>();
                schedule.reserve(size, bytes_per_second, runtime::now())
            },
        );
        if let Ok(delay) = pending.await.await {
            runtime::sleep(delay).await;
        }
    }
}

/// When the node may send its next throttled response.
#[derive(Debug)]
pub(crate) struct ThrottleSchedule {
    free_at: Cell<Monotonic>,
}

impl ThrottleSchedule {
    pub(crate) fn new() -> Self {
        let free_at = Cell::new(Monotonic::ZERO);
        Self { free_at }
    }

    /// Reserves the time of a response; returns how long it is until that begins.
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
        // A pause earns no burst.
        assert_eq!([0, 0].map(|_| delay(100, 1_000, 5_000)), [0, 100]);
        assert_eq!(delay(1 << 20, 0, 6_000), 0);
        assert_eq!(delay(1, 1_000, 6_000), TIME_MAX.as_millis());
    }
}
