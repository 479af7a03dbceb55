//! The memory budget for reading and validating segments.
//!
//! A read reserves its buffers before it opens a file, and holds them only while it waits for the
//! disk, never for a client. It holds one reservation at a time, so reads cannot deadlock.

use runtime::{Permit, Semaphore};
use types::ByteCount;

/// The largest reservation: a piece of a segment, and a copy of it.
const READ_MEMORY_MAX: u64 = 2 * 1024 * 1024;

/// The smallest reservation: an index block, and a short scan from an entry.
const READ_MEMORY_MIN: u64 = 64 * 1024;

/// Each kind of read has its own queue and a third of the memory, so that many reads of one kind do
/// not delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// Reads by followers and by the broker itself, and consumer reads of batches that were
    /// validated in the page cache.
    Urgent,
    /// Consumer reads of batches that have to be read and validated.
    Cold,
    /// Lookups by timestamp, and loading a log.
    Scan,
}

#[derive(Debug)]
pub(crate) struct ReadBuffers {
    urgent: Semaphore,
    cold: Semaphore,
    scan: Semaphore,
    /// A mutex for holding something that may exceed a reservation, such as a whole index or batch.
    /// It must be acquired after the reservation.
    pub(crate) oversize: Semaphore,
}

impl ReadBuffers {
    pub(crate) fn new(size_max: ByteCount) -> Self {
        let third = || Semaphore::new((size_max.0 / 3).max(READ_MEMORY_MIN));
        Self {
            urgent: third(),
            cold: third(),
            scan: third(),
            oversize: Semaphore::new(1),
        }
    }

    /// Reserves the buffers for a read in a segment of `length` bytes.
    pub(crate) async fn reserve(&self, kind: ReadKind, length: u64) -> Permit {
        let size = (2 * length).clamp(READ_MEMORY_MIN, READ_MEMORY_MAX);
        self.reserve_exactly(kind, size).await
    }

    /// Reserves the buffers for loading a log whose last segment has `length` bytes. The whole
    /// index is read and decoded, and at the default interval each form takes 1/128 of that length.
    pub(crate) async fn reserve_for_load(&self, length: u64) -> Permit {
        let scan = length.clamp(READ_MEMORY_MIN, READ_MEMORY_MAX / 2);
        self.reserve_exactly(ReadKind::Scan, scan + length / 64)
            .await
    }

    /// A read that needs more than the whole budget runs alone.
    async fn reserve_exactly(&self, kind: ReadKind, size: u64) -> Permit {
        let queue = match kind {
            ReadKind::Urgent => &self.urgent,
            ReadKind::Cold => &self.cold,
            ReadKind::Scan => &self.scan,
        };
        queue.acquire(size.min(queue.capacity())).await
    }

    /// Returns the number of reserved bytes.
    pub(crate) fn reserved(&self) -> u64 {
        let queues = [&self.urgent, &self.cold, &self.scan];
        queues.iter().map(|it| it.capacity() - it.available()).sum()
    }
}
