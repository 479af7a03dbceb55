//! Measures a shard's CPU load and publishes it to the other shards.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::time::Duration;

use types::Monotonic;

use super::sys;

/// The measurement window.
const WINDOW: Duration = Duration::from_millis(100);

/// A shard whose CPU usage in the last window reached this percentage accepts no more connections.
const BUSY_MAX: u8 = 75;

/// The maximum number of connections admitted per window, since their load has not been measured
/// yet.
const TAKEN_MAX: u32 = 8;

/// A shard's published load.
#[derive(Debug, Default)]
pub(in crate::uring) struct Load {
    /// The CPU usage in the last window, as a percentage.
    busy: AtomicU8,
    /// The number of admission attempts in the current window.
    taken: AtomicU32,
}

impl Load {
    /// Returns whether the load is low enough to take more work.
    pub(super) fn has_time(&self) -> bool {
        self.busy.load(Ordering::Relaxed) < BUSY_MAX
    }

    /// Returns whether the shard can take one more connection, and counts that connection.
    pub(super) fn admits(&self) -> bool {
        self.has_time() && self.taken.fetch_add(1, Ordering::Relaxed) < TAKEN_MAX
    }

    fn tell(&self, busy: u8) {
        self.busy.store(busy, Ordering::Relaxed);
        self.taken.store(0, Ordering::Relaxed);
    }
}

/// Measures a shard's load from the CPU time of its thread.
#[derive(Debug)]
pub(super) struct Gauge {
    load: Arc<Load>,
    began: Cell<Monotonic>,
    ran: Cell<Duration>,
}

impl Gauge {
    pub(super) fn new(load: Arc<Load>) -> Self {
        Self {
            load,
            began: Cell::new(Monotonic::ZERO),
            ran: Cell::new(Duration::ZERO),
        }
    }

    /// Publishes the load if the current window has ended.
    ///
    /// This costs one comparison, plus one system call per [`WINDOW`].
    pub(super) fn look(&self, now: Monotonic) {
        let passed = now.since(self.began.get());
        if passed < WINDOW {
            return;
        }
        let ran = sys::thread_time();
        let share = share(ran.saturating_sub(self.ran.replace(ran)), passed);
        self.began.set(now);
        self.load.tell(share);
    }
}

/// Returns `ran` as a percentage of `passed`.
fn share(ran: Duration, passed: Duration) -> u8 {
    let share = ran.as_nanos() * 100 / passed.as_nanos().max(1);
    u8::try_from(share).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_shard_and_one_that_has_just_taken_many_take_no_more() {
        let load = Load::default();
        let admitted = (0..100).filter(|_| load.admits()).count();
        assert_eq!(admitted, 8);
        assert!(load.has_time());
        load.tell(BUSY_MAX - 1);
        assert!(load.admits());
        load.tell(BUSY_MAX);
        assert!(!load.has_time() && !load.admits());
    }

    #[test]
    fn the_thread_s_own_time_is_measured() {
        let load = Arc::new(Load::default());
        let gauge = Gauge::new(Arc::clone(&load));
        let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
        gauge.look(at(1_000));
        // The thread used almost no CPU time during this fake hour.
        gauge.look(at(3_600_000));
        assert_eq!(load.busy.load(Ordering::Relaxed), 0);
        let begin = sys::thread_time();
        while sys::thread_time().saturating_sub(begin) < Duration::from_millis(20) {}
        gauge.look(at(3_600_020 + 80));
        assert!(load.busy.load(Ordering::Relaxed) >= 20);
        assert_eq!(share(Duration::from_millis(50), WINDOW), 50);
    }
}
