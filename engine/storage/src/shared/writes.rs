//! The writes that a store has in flight, which reveal a hung disk and choose the write path.

use std::cell::{Cell, RefCell};

use runtime::Watch;
use types::Monotonic;

use crate::config::StoreOptions;
use crate::scheduling::{Pass, WritePath};

/// The progress of a store's writes, as reported by its rounds, write-outs and direct writes.
pub(crate) struct Writes {
    path: RefCell<WritePath>,
    /// The start time of the journal write in flight.
    journal_since: Cell<Option<Monotonic>>,
    /// The number of direct writes that are queued or in progress.
    direct_count: Cell<usize>,
    /// The number of those that are waiting for more batches.
    lingering: Cell<usize>,
    /// Changes when a log that has a direct write gets another batch.
    appended: Watch<()>,
    /// The last time that any direct write made progress.
    direct_moved_at: Cell<Monotonic>,
}

impl Writes {
    pub(super) fn new(options: &StoreOptions) -> Self {
        Self {
            path: RefCell::new(WritePath::new(options.write_path_window)),
            journal_since: Cell::new(None),
            direct_count: Cell::new(0),
            lingering: Cell::new(0),
            appended: Watch::new(()),
            direct_moved_at: Cell::new(Monotonic::ZERO),
        }
    }

    /// Waits for a disk operation that holds up the next acknowledgements, so that a hang is noticed.
    pub(crate) async fn awaited<T>(&self, operation: impl Future<Output = T>) -> T {
        self.journal_since.set(Some(runtime::now()));
        let result = operation.await;
        self.journal_since.set(None);
        result
    }

    /// Measures a write of `size` bytes of batches.
    pub(crate) fn measure(&self, pass: Pass, size: u64) -> MeasuredWrite<'_> {
        self.path.borrow_mut().begin(runtime::now());
        MeasuredWrite {
            path: &self.path,
            pass,
            size,
        }
    }

    /// Returns the size from which a log's pending batches are written directly to its segment.
    pub(crate) fn direct_size_min(&self, options: &StoreOptions) -> u64 {
        self.path
            .borrow()
            .direct_size_min(options.journal_file_size)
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
        self.path.borrow().is_lowered()
    }

    pub(crate) fn direct_count(&self) -> usize {
        self.direct_count.get()
    }

    /// Counts a direct write as waiting for more batches until the result is dropped.
    pub(crate) fn linger(&self) -> Lingering<'_> {
        self.lingering.update(|count| count + 1);
        Lingering(&self.lingering)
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
    /// progress.
    pub(crate) fn waiting_since(&self) -> Option<Monotonic> {
        let direct = self.has_direct().then(|| self.direct_moved_at.get());
        self.journal_since.get().into_iter().chain(direct).min()
    }
}

/// A direct write that is waiting for more batches.
pub(crate) struct Lingering<'a>(&'a Cell<usize>);

impl Drop for Lingering<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

/// A write that is in flight.
pub(crate) struct MeasuredWrite<'a> {
    path: &'a RefCell<WritePath>,
    pass: Pass,
    size: u64,
}

impl MeasuredWrite<'_> {
    /// Records that the write has succeeded.
    pub(crate) fn finish(self) {
        let mut path = self.path.borrow_mut();
        path.add(runtime::now(), self.pass, self.size);
    }
}

impl Drop for MeasuredWrite<'_> {
    // A cancelled task may be dropped without a clock.
    fn drop(&mut self) {
        self.path.borrow_mut().end();
    }
}
