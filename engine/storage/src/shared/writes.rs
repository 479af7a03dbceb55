//! The writes that a store has in flight, which reveal a hung disk, and their lingers.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

use runtime::{Semaphore, Watch};
use types::Monotonic;

use super::cache::BatchCache;
use super::tails::{Counted, Tails};
use crate::config::{StoreOptions, direct_sizes};
use crate::disk::Layout;
use crate::metrics::StoreMetrics;
use crate::scheduling::{Patience, Resource};

/// The progress of a store's writes, as reported by its rounds, write-outs and direct writes.
pub(crate) struct Writes {
    layout: Layout,
    /// The start time of the journal write in flight.
    journal_since: Cell<Option<Monotonic>>,
    /// The same for the spool.
    spool_since: Cell<Option<Monotonic>>,
    /// The number of direct writes that are queued or in progress.
    direct_count: Cell<usize>,
    /// The number of those that are waiting for more batches.
    lingering: Cell<usize>,
    /// The number of direct writes that are waiting for a round.
    behind_round: Cell<usize>,
    /// Changes when a log that has a direct write gets another batch.
    appended: Watch<()>,
    /// The last time that any direct write made progress.
    direct_moved_at: Cell<Monotonic>,
    /// The number of background operations in flight, and the last time that they made progress.
    background_count: Cell<usize>,
    background_moved_at: Cell<Monotonic>,
    /// The end of the last of those operations that was not on a journal file.
    logs_moved_at: Cell<Monotonic>,
    /// The number of rounds that are waiting for a free journal file.
    stalled: Cell<usize>,
    /// How long the ring lets lazy work pause.
    pub(super) ring_patience: Cell<Patience>,
    /// Whether lazy work must not pause at all.
    pub(super) is_pressed: Watch<bool>,
    /// Only one piece of a store waits for its start time, so that the stores take turns.
    pub(super) lazy_turn: Semaphore,
}

impl Writes {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            layout,
            journal_since: Cell::new(None),
            direct_count: Cell::new(0),
            lingering: Cell::new(0),
            behind_round: Cell::new(0),
            appended: Watch::new(()),
            direct_moved_at: Cell::new(Monotonic::ZERO),
            background_count: Cell::new(0),
            background_moved_at: Cell::new(Monotonic::ZERO),
            logs_moved_at: Cell::new(Monotonic::ZERO),
            stalled: Cell::new(0),
            spool_since: Cell::new(None),
            ring_patience: Cell::new(Patience::FULL),
            is_pressed: Watch::new(false),
            lazy_turn: Semaphore::new(1),
        }
    }

    /// Waits for a disk operation that holds up the next acknowledgements, so that a hang is noticed.
    pub(crate) async fn awaited<T>(&self, operation: impl Future<Output = T>) -> T {
        self.journal_since.set(Some(runtime::now()));
        let result = operation.await;
        self.journal_since.set(None);
        result
    }

    /// Like [`Self::awaited`], for an operation on the spool.
    pub(crate) async fn spooling<T>(&self, operation: impl Future<Output = T>) -> T {
        self.spool_since.set(Some(runtime::coarse_now()));
        let result = operation.await;
        self.spool_since.set(None);
        result
    }

    /// Waits for an operation on a log's files, which holds up appends once the journal or the tails
    /// are full. It must not wait for the budget or for free space.
    pub(crate) fn in_background<F: Future>(&self, operation: F) -> impl Future<Output = F::Output> {
        self.track(operation, true)
    }

    /// Like [`Self::in_background`], for an operation that frees no memory of the tails.
    pub(crate) fn on_journal_file<F: Future>(
        &self,
        operation: F,
    ) -> impl Future<Output = F::Output> {
        self.track(operation, false)
    }

    async fn track<F: Future>(&self, operation: F, is_on_log: bool) -> F::Output {
        if self.background_count.get() == 0 {
            self.background_moved_at.set(runtime::now());
            self.logs_moved_at.set(runtime::now());
        }
        let _in_flight = Counted::new(&self.background_count);
        let (mut operation, mut polls) = (pin!(operation), 0_u64);
        let result = poll_fn(|context| {
            polls += 1;
            operation.as_mut().poll(context)
        })
        .await;
        // An operation that never waited, such as opening a cached file, did not involve the disk.
        if polls == 1 {
            return result;
        }
        self.background_moved_at.set(runtime::now());
        if is_on_log {
            self.logs_moved_at.set(self.background_moved_at.get());
        }
        // Only then does a direct write wait for the work of other logs. At any other time, their
        // progress would hide its hang.
        if self.stalled.get() > 0 && self.behind_round.get() > 0 {
            self.record_direct_progress();
        }
        result
    }

    /// Counts a direct write as waiting for a round until the result is dropped.
    pub(crate) fn wait_for_round(&self) -> Counted<'_> {
        Counted::new(&self.behind_round)
    }

    /// Counts a round as waiting for a free journal file until the result is dropped.
    pub(crate) fn stall(&self) -> Counted<'_> {
        Counted::new(&self.stalled)
    }

    /// Returns the size from which a log's pending batches are written directly to its segment.
    pub(crate) fn direct_size_min(&self, options: &StoreOptions) -> u64 {
        let sizes = direct_sizes(options.journal_file_size);
        let lowered = self.layout.budget().lowered_size_min();
        // A lone record of 40 KB is still worth the journal's lower latency.
        lowered.map_or(sizes.end, |it| it.clamp(sizes.start * 3 / 2, sizes.end))
    }

    pub(crate) fn report_budget(&self, metrics: &mut StoreMetrics) {
        let budget = self.layout.budget();
        metrics.syncs_per_second_max = budget.limit(Resource::Syncs);
        metrics.operations_per_second_max = budget.limit(Resource::Operations);
        metrics.bytes_per_second_max = budget.limit(Resource::Bytes);
    }

    pub(super) fn begin_direct(&self) {
        if self.direct_count.replace(self.direct_count.get() + 1) == 0 {
            self.record_direct_progress();
        }
    }

    pub(super) fn end_direct(&self) {
        self.direct_count.set(self.direct_count.get() - 1);
        self.record_direct_progress();
    }

    pub(super) fn has_direct(&self) -> bool {
        self.direct_count.get() > 0
    }

    /// Returns whether a saturated disk is about to complete further direct writes. Their frames
    /// should share a round, because such a disk has few operations to spare.
    pub(crate) fn expects_direct_frames(&self) -> bool {
        self.direct_count.get() > self.lingering.get() && self.is_lowered()
    }

    /// Returns whether the threshold for direct writes is lowered because the disk is saturated.
    pub(crate) fn is_lowered(&self) -> bool {
        self.layout.budget().lowered_size_min().is_some()
    }

    pub(crate) fn direct_count(&self) -> usize {
        self.direct_count.get()
    }

    /// Counts a direct write as waiting for more batches until the result is dropped.
    pub(crate) fn linger(&self) -> Counted<'_> {
        Counted::new(&self.lingering)
    }

    pub(crate) fn notify_appended(&self) {
        self.appended.set(());
    }

    /// Completes once a log that has a direct write gets another batch.
    pub(crate) fn appended(&self) -> impl Future<Output = ()> {
        self.appended.changed()
    }

    pub(crate) fn record_direct_progress(&self) {
        self.direct_moved_at.set(runtime::now());
    }

    /// Returns the time since which acknowledgements have been waiting for the disk without
    /// progress. With full tails or a full journal, they wait for the background operations.
    pub(super) fn waiting_since(&self, tails: &Tails, cache: &BatchCache) -> Option<Monotonic> {
        let direct = self.has_direct().then(|| self.direct_moved_at.get());
        // A finished direct write holds its memory until a write-out releases it.
        let awaits_release = !self.has_direct() && !tails.has_direct_memory(cache);
        let lacks_memory = !tails.has_memory() || awaits_release;
        let is_full = self.stalled.get() > 0 || lacks_memory;
        let is_held_up = is_full && self.background_count.get() > 0;
        let background = is_held_up.then(|| {
            if lacks_memory {
                self.logs_moved_at.get()
            } else {
                self.background_moved_at.get()
            }
        });
        let (journal, spool) = (self.journal_since.get(), self.spool_since.get());
        [journal, spool, direct, background]
            .into_iter()
            .flatten()
            .min()
    }
}
