//! What a disk can run out of, what an operator has stated about it, and the timing of probes.

use std::ops::{Index, IndexMut};
use std::time::Duration;

use types::Monotonic;

/// The time over which a rate is measured. It covers several of the slices in which Linux and
/// hypervisors enforce their caps.
pub(crate) const WINDOW: Duration = Duration::from_millis(500);

/// An observation must last this many windows, because a capped disk allows a burst after a pause.
pub(super) const TRIAL_WINDOWS: u32 = 2;

/// Each failed probe multiplies the wait for the next one by this, up to a number of failures.
const BACKOFF_GROWTH: u32 = 4;
const FAILURES_MAX: u32 = 4;

/// A stated rate of operations allows one journal sync for this many. A sync may count as a write
/// and a cache flush, and the third is left for segments and reads.
const OPERATIONS_PER_SYNC: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    /// The synced writes of the journal.
    Syncs,
    /// All reads, writes and syncs.
    Operations,
    Bytes,
}

impl Resource {
    pub(super) fn all() -> [Self; 3] {
        [Self::Syncs, Self::Operations, Self::Bytes]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PerResource<T> {
    pub(super) syncs: T,
    pub(super) operations: T,
    pub(super) bytes: T,
}

impl<T> Index<Resource> for PerResource<T> {
    type Output = T;

    fn index(&self, resource: Resource) -> &T {
        match resource {
            Resource::Syncs => &self.syncs,
            Resource::Operations => &self.operations,
            Resource::Bytes => &self.bytes,
        }
    }
}

impl<T> IndexMut<Resource> for PerResource<T> {
    fn index_mut(&mut self, resource: Resource) -> &mut T {
        match resource {
            Resource::Syncs => &mut self.syncs,
            Resource::Operations => &mut self.operations,
            Resource::Bytes => &mut self.bytes,
        }
    }
}

/// The settings of a budget. Limits are per second: zero means none, and `None` that it is found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) syncs: Option<u64>,
    pub(crate) operations: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) are_limits_from_cgroup: bool,
    /// The window for choosing the write path, or `None` if the choice is fixed.
    pub(crate) write_path_window: Option<Duration>,
}

impl Settings {
    /// Returns the limits that are stated, or that follow from those.
    pub(super) fn stated(&self) -> PerResource<Option<u64>> {
        let bytes = self.bytes.or_else(|| self.syncs.filter(|&it| it == 0));
        let syncs = self.operations.map(|it| it.div_ceil(OPERATIONS_PER_SYNC));
        // A rate of syncs may be a host's limit, which says nothing about other operations.
        let operations = self.syncs.and(bytes).map(|_| 0);
        PerResource {
            syncs: self.syncs.or(syncs),
            operations: self.operations.or(operations),
            bytes,
        }
    }

    /// If both limits are stated, returns the bandwidth and its share for each operation.
    pub(super) fn known_disk(&self) -> Option<KnownDisk> {
        let bytes_per_second = self.bytes.filter(|&it| it > 0)?;
        let implied = self.syncs.map(|it| it * OPERATIONS_PER_SYNC);
        let operations = self.operations.or(implied)?;
        Some(KnownDisk {
            bytes_per_second,
            bytes_per_operation: bytes_per_second.checked_div(operations).unwrap_or(0),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct KnownDisk {
    pub(super) bytes_per_second: u64,
    pub(super) bytes_per_operation: u64,
}

/// The wait before a probe of a limit or a trial of direct writes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    failures: u32,
    until: Monotonic,
}

impl Backoff {
    pub(super) fn is_over(self, now: Monotonic) -> bool {
        now >= self.until
    }

    /// Starts a wait, as if at least `failures_min` probes had failed.
    pub(super) fn start(&mut self, now: Monotonic, window: Duration, failures_min: u32) {
        self.failures = self.failures.max(failures_min).min(FAILURES_MAX);
        self.until = now.after(window * TRIAL_WINDOWS * BACKOFF_GROWTH.pow(self.failures));
    }

    /// Shortens the current wait to at most `wait_max`.
    pub(super) fn cap(&mut self, now: Monotonic, wait_max: Duration) {
        self.until = self.until.min(now.after(wait_max));
    }

    /// Starts a longer wait than the last one.
    pub(super) fn fail(&mut self, now: Monotonic, window: Duration) {
        self.start(now, window, self.failures + 1);
    }
}

/// Returns an amount per second.
pub(super) fn rate(amount: u64, time: Duration) -> u64 {
    let rate = u128::from(amount) * 1_000_000_000 / time.as_nanos().max(1);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

/// Returns the time that an amount takes at a rate per second, which must not be zero.
pub(super) fn time_for(amount: u64, rate: u64) -> Duration {
    Duration::from_nanos(amount.saturating_mul(1_000_000_000) / rate)
}

pub(super) fn earlier(time: Monotonic, by: Duration) -> Monotonic {
    Monotonic::from_start(time.since_start().saturating_sub(by))
}
