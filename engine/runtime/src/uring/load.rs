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
const ADMISSIONS_MAX: u32 = 8;

/// A shard's published load.
#[derive(Debug, Default)]
pub(in crate::uring) struct Load {
    /// The CPU usage in the last window, as a percentage.
    busy: AtomicU8,
    /// The number of admission attempts in the current window.
    admissions: AtomicU32,
}

impl Load {
    /// Returns whether the load is low enough to take more work.
    pub(super) fn has_capacity(&self) -> bool {
        self.busy.load(Ordering::Relaxed) < BUSY_MAX
    }

    /// Returns whether the shard can take one more connection, and counts that connection.
    pub(super) fn try_admit(&self) -> bool {
        self.has_capacity() && self.admissions.fetch_add(1, Ordering::Relaxed) < ADMISSIONS_MAX
    }

    fn publish(&self, busy: u8) {
        self.busy.store(busy, Ordering::Relaxed);
        self.admissions.store(0, Ordering::Relaxed);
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

    /// Leaves out time spent polling, or an idle shard would accept no connections from others.
    pub(super) fn exclude(&self, time: Duration) {
        self.ran.update(|ran| ran + time);
    }

    /// Publishes the load if the current window has ended.
    ///
    /// This costs one comparison, plus one system call per [`WINDOW`].
    #[inline]
    pub(super) fn sample(&self, now: Monotonic) {
        if now < self.began.get().after(WINDOW) {
            return;
        }
        let elapsed = now.since(self.began.get());
        let ran = sys::thread_time();
        let percentage = percentage(ran.saturating_sub(self.ran.replace(ran)), elapsed);
        self.began.set(now);
        self.load.publish(percentage);
    }
}

/// Returns `ran` as a percentage of `elapsed`.
fn percentage(ran: Duration, elapsed: Duration) -> u8 {
    let percentage = ran.as_nanos() * 100 / elapsed.as_nanos().max(1);
    u8::try_from(percentage).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_is_limited_by_load_and_per_window() {
        let load = Load::default();
        let admitted = (0..100).filter(|_| load.try_admit()).count();
        assert_eq!(admitted, 8);
        assert!(load.has_capacity());
        load.publish(BUSY_MAX - 1);
        assert!(load.try_admit());
        load.publish(BUSY_MAX);
        assert!(!load.has_capacity() && !load.try_admit());
    }

    #[test]
    fn load_is_measured_from_thread_cpu_time() {
        let load = Arc::new(Load::default());
        let gauge = Gauge::new(Arc::clone(&load));
        let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
        gauge.sample(at(1_000));
        // The thread used almost no CPU time during this fake hour.
        gauge.sample(at(3_600_000));
        assert_eq!(load.busy.load(Ordering::Relaxed), 0);
        let begin = sys::thread_time();
        while sys::thread_time().saturating_sub(begin) < Duration::from_millis(20) {}
        gauge.sample(at(3_600_020 + 80));
        assert!(load.busy.load(Ordering::Relaxed) >= 20);
        assert_eq!(percentage(Duration::from_millis(50), WINDOW), 50);
    }
}
