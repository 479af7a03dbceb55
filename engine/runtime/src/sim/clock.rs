//! Virtual time. It advances slightly with every poll, and jumps ahead when no task is ready.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use types::{Monotonic, TimestampMs};

use super::context::Context;
use super::executor::{Event, EventKey};
use super::world::{Host, WALL_CLOCK_START_MS, World};
use crate::clock_jumps::WallClock;

pub(crate) fn now() -> Monotonic {
    Context::with(|context| Monotonic::from_start(context.world.executor.now()))
}

/// Virtual time is free to read, so the coarse clock is exact.
pub(crate) fn coarse_now() -> Monotonic {
    now()
}

/// Every simulated shard has a core of its own.
pub(crate) fn cpu_wait_time() -> Duration {
    Duration::ZERO
}

/// Computations take almost no virtual time. So that both cases occur, a shard counts as busy in
/// the first half of each second and as idle in the second. On modelled hardware, it is idle.
pub(crate) fn busy_time() -> Duration {
    let elapsed = Context::with(|context| {
        let executor = &context.world.executor;
        executor.free_since.get().unwrap_or_else(|| executor.now())
    });
    let seconds = Duration::from_secs(elapsed.as_secs());
    let fraction = Duration::from_nanos(elapsed.subsec_nanos().into());
    seconds / 2 + fraction.min(Duration::from_millis(500))
}

pub(crate) fn wall_clock() -> TimestampMs {
    Context::with(|context| wall_clock_of(&context.host, context.world.executor.now()))
}

/// Simulated files have no times.
pub(crate) fn modified_at(_: &std::path::Path) -> Option<TimestampMs> {
    None
}

pub(super) fn wall_clock_of(host: &Host, elapsed: Duration) -> TimestampMs {
    let elapsed = i64::try_from(elapsed.as_millis()).expect("a simulation ends within 500 years");
    TimestampMs(WALL_CLOCK_START_MS + elapsed + host.clock_offset_ms.get())
}

/// The shards of a simulated node share one view.
pub(crate) fn with_wall_clock<T>(f: impl FnOnce(&WallClock) -> T) -> T {
    Context::with(|context| f(&context.host.wall_clock))
}

pub(crate) async fn sleep_until(deadline: Monotonic) {
    let world = Context::with(|context| Rc::clone(&context.world));
    Sleep {
        world,
        deadline: deadline.since_start(),
        scheduled: None,
    }
    .await;
}

struct Sleep {
    world: Rc<World>,
    deadline: Duration,
    scheduled: Option<EventKey>,
}

impl Sleep {
    fn unschedule(&mut self) {
        if let Some(key) = self.scheduled.take() {
            drop(self.world.executor.unschedule(key));
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<()> {
        self.unschedule();
        if self.world.executor.now() >= self.deadline {
            return Poll::Ready(());
        }
        let event = Event::Wake(context.waker().clone());
        let key = self.world.executor.schedule_at(self.deadline, event);
        self.scheduled = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.unschedule();
    }
}
