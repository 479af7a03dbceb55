//! The state that the threads of a run share, and the phases of a run with a backlog.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use serde::Serialize;
use types::Monotonic;

use crate::interrupt;
use crate::units::{as_f64, mib};
use crate::workload::Workload;

/// A backlog of this many records counts as drained, as in the OpenMessaging Benchmark.
const DRAINED_RECORDS: f64 = 1000.0;

#[derive(Debug, Default)]
pub(crate) struct Control {
    /// The number of sender threads that are still running.
    pub(crate) producing: AtomicUsize,
    /// Records that were acknowledged and that were consumed, including the warm-up.
    pub(crate) acked: AtomicU64,
    pub(crate) consumed: AtomicU64,
    /// Set while consumers must not fetch.
    pub(crate) is_paused: AtomicBool,
    /// Set if a broker has declined a fetch session.
    pub(crate) lacks_session: AtomicBool,
    is_stopped: AtomicBool,
}

impl Control {
    /// Ends the run before the end of its schedule.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the number of acknowledged records that the subscriptions have not read.
    pub(crate) fn behind(&self, subscriptions: u16) -> u64 {
        let consumed = self.consumed.load(Ordering::Relaxed);
        let owed = self.acked.load(Ordering::Relaxed) * u64::from(subscriptions);
        owed.saturating_sub(consumed)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed) || interrupt::is_set()
    }
}

/// The figures of a backlog that was built and drained.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Drained {
    /// The size of the values that the subscriptions had not read when they resumed.
    pub(crate) bytes: u64,
    pub(crate) build_s: f64,
    pub(crate) drain_s: f64,
    /// The rate at which consumers read during the drain, including new records.
    pub(crate) drain_mib_per_second: f64,
}

/// Pauses the consumers after the warm-up, resumes them when the backlog is large enough, and ends
/// the run once they have caught up and its duration has passed.
#[derive(Debug)]
pub(crate) struct Backlog<'a> {
    workload: &'a Workload,
    start: Monotonic,
    /// The time, the backlog in records, and the records consumed when the consumers resumed.
    resumed: Option<(Monotonic, u64, u64)>,
    pub(crate) drained: Option<Drained>,
}

impl<'a> Backlog<'a> {
    /// Returns `None` if the workload has no backlog. `start` is the end of the warm-up.
    pub(crate) fn of(workload: &'a Workload, start: Monotonic) -> Option<Self> {
        workload.has_backlog().then_some(Self {
            workload,
            start,
            resumed: None,
            drained: None,
        })
    }

    pub(crate) fn step(&mut self, control: &Control, now: Monotonic) {
        let (workload, size) = (self.workload, self.workload.record_size.0.0);
        let consumed = control.consumed.load(Ordering::Relaxed);
        let behind = control.behind(workload.subscriptions);
        let Some((resumed_at, peak, consumed_before)) = self.resumed else {
            let is_built = now >= self.start && behind.saturating_mul(size) >= workload.backlog.0.0;
            control
                .is_paused
                .store(now >= self.start && !is_built, Ordering::Relaxed);
            self.resumed = is_built.then_some((now, behind, consumed));
            return;
        };
        let rest = as_f64(peak) * (1.0 - workload.backlog_drain_ratio);
        if self.drained.is_none() && as_f64(behind) <= rest.max(DRAINED_RECORDS) {
            let drain_s = now.since(resumed_at).as_secs_f64().max(f64::EPSILON);
            self.drained = Some(Drained {
                bytes: peak * size,
                build_s: resumed_at.since(self.start).as_secs_f64(),
                drain_s,
                drain_mib_per_second: mib((consumed - consumed_before) * size) / drain_s,
            });
        }
        if self.drained.is_some() && now.since(self.start) >= workload.duration() {
            control.stop();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_run_lasts_until_its_backlog_is_built_and_drained() {
        let workload = Workload {
            subscriptions: 2,
            backlog: "1000000".parse().unwrap(),
            ..Workload::default()
        };
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let (control, mut backlog) = (Control::default(), Backlog::of(&workload, at(5)).unwrap());
        let mut step = |seconds, acked, consumed| {
            control.acked.store(acked, Ordering::Relaxed);
            control.consumed.store(consumed, Ordering::Relaxed);
            backlog.step(&control, at(seconds));
            (
                control.is_paused.load(Ordering::Relaxed),
                control.is_stopped(),
            )
        };
        assert_eq!(step(1, 100, 200), (false, false));
        assert_eq!(step(5, 5099, 200), (true, false));
        assert_eq!(step(45, 5100, 200), (false, false));
        assert_eq!(step(50, 6000, 10_000), (false, false));
        assert_eq!(step(55, 6000, 11_000), (false, true));
        let drained = backlog.drained.unwrap();
        assert_eq!(
            (drained.bytes, drained.build_s, drained.drain_s),
            (1_000_000, 40.0, 10.0)
        );
    }
}
