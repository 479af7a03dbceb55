//! Measures the CPU time of helper threads. The simulator does not, since it must be repeatable.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::sys::thread_time;
use crate::payer::Payer;

/// Adds the CPU time of a thread that is not a shard to a payer, until it is dropped. It must stay
/// on the thread that has started it.
#[derive(Debug)]
pub struct CpuMeter {
    payer: Payer,
    /// The thread's CPU time in nanoseconds, as far as it has been added.
    added: AtomicU64,
}

impl CpuMeter {
    pub fn start(payer: Payer) -> Self {
        let added = AtomicU64::new(if payer.is_timed() { thread_nanos() } else { 0 });
        Self { payer, added }
    }

    /// Adds the time so far.
    pub fn lap(&self) {
        if self.payer.is_timed() {
            let nanos = thread_nanos();
            let before = self.added.swap(nanos, Ordering::Relaxed);
            (self.payer).add(Duration::from_nanos(nanos.saturating_sub(before)));
        }
    }
}

impl Drop for CpuMeter {
    fn drop(&mut self) {
        self.lap();
    }
}

fn thread_nanos() -> u64 {
    u64::try_from(thread_time().as_nanos()).unwrap_or(u64::MAX)
}
