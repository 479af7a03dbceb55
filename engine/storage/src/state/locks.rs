//! The locks of one log.
//!
//! A task that needs several of them takes them in this order:
//!
//! 1. [`Locks::keep_segments`] or [`Locks::replace_segments`]
//! 2. [`Locks::loading`]
//! 3. [`Locks::io`]
//! 4. [`Locks::syncing`] or [`Locks::indexing`], never both
//!
//! A journal round may wait for a checkpoint, which takes the last three. A task must therefore not
//! wait for a round while it holds any of those.

use runtime::{Permit, Semaphore};

/// The number of permits that locks a log's segments exclusively. It exceeds any possible number of
/// concurrent deletions and truncations.
const EXCLUSIVE_PERMITS: u64 = 1 << 32;

#[derive(Debug)]
pub(crate) struct Locks {
    segments: Semaphore,
    loading: Semaphore,
    io: Semaphore,
    syncing: Semaphore,
    indexing: Semaphore,
}

impl Locks {
    pub(super) fn new() -> Self {
        Self {
            segments: Semaphore::new(EXCLUSIVE_PERMITS),
            loading: Semaphore::new(1),
            io: Semaphore::new(1),
            syncing: Semaphore::new(1),
            indexing: Semaphore::new(1),
        }
    }

    /// Takes the segments lock in shared mode, which keeps files from being replaced. Deletion and
    /// truncation hold it, so that they find the files consistent with the journal.
    pub(crate) fn keep_segments(&self) -> impl Future<Output = Permit> {
        self.segments.acquire(1)
    }

    /// Takes the segments lock exclusively, as compaction, repair, a reset and a removal do.
    pub(crate) fn replace_segments(&self) -> impl Future<Output = Permit> {
        self.segments.acquire(EXCLUSIVE_PERMITS)
    }

    /// Returns whether a task holds the segments lock in either mode.
    pub(crate) fn are_segments_locked(&self) -> bool {
        self.segments.available() < EXCLUSIVE_PERMITS
    }

    /// Excludes other scans that derive the log's state from its files.
    pub(crate) fn loading(&self) -> impl Future<Output = Permit> {
        self.loading.acquire(1)
    }

    /// Excludes other writes to the log's files.
    ///
    /// Lazy writes, checkpoints and truncation share the last block of a segment, so two of them in
    /// flight could lose an acknowledged batch.
    pub(crate) fn io(&self) -> impl Future<Output = Permit> {
        self.io.acquire(1)
    }

    /// Takes [`Self::replace_segments`] and [`Self::io`] if both are free. It does not wait, so a
    /// task may hold them for several logs.
    pub(crate) fn try_all_files(&self) -> Option<[Permit; 2]> {
        let segments = self.segments.try_acquire(EXCLUSIVE_PERMITS)?;
        Some([segments, self.io.try_acquire(1)?])
    }

    /// Excludes other syncs of the log's segments.
    pub(crate) fn syncing(&self) -> impl Future<Output = Permit> {
        self.syncing.acquire(1)
    }

    /// Excludes other writes of the `.index` and `.aborted` files of closed segments.
    pub(crate) fn indexing(&self) -> impl Future<Output = Permit> {
        self.indexing.acquire(1)
    }

    /// Waits for the writes that hold or await [`Self::indexing`].
    pub(crate) async fn finish_index_writes(&self) {
        drop(self.indexing().await);
    }
}
