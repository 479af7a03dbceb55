//! The memory for reading and checking segments.
//!
//! A read reserves its buffers before it opens a file and holds them only while it waits for the disk, never while
//! it waits for a client. It holds one reservation at a time, so reads cannot deadlock.

use runtime::{Permit, Semaphore};
use types::ByteCount;

/// The most that one read holds: a piece of a segment, and a copy of it.
const READ_MEMORY_MAX: u64 = 2 * 1024 * 1024;

/// The least: a block of the index, and a short walk from an entry.
const READ_MEMORY_MIN: u64 = 64 * 1024;

/// Each kind of read has its own queue and a third of the memory, so that many of one kind do not delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// Followers, the broker itself, and consumers of batches that need no check.
    Urgent,
    /// Consumers of batches that have to be read and checked.
    Cold,
    /// Lookups by time, and loading a log.
    Scan,
}

#[derive(Debug)]
pub(crate) struct ReadBuffers {
    urgent: Semaphore,
    cold: Semaphore,
    scan: Semaphore,
    /// Held while something is in memory that can be larger than a reservation: a whole index or batch. It is taken
    /// after the reservation.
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

    /// Waits for the buffers of a read in a segment of `length` bytes.
    pub(crate) async fn reserve(&self, kind: ReadKind, length: u64) -> Permit {
        let size = (2 * length).clamp(READ_MEMORY_MIN, READ_MEMORY_MAX);
        self.reserve_exactly(kind, size).await
    }

    /// Waits for the buffers to load a log whose last segment has `length` bytes. Its index is read as a whole and
    /// decoded, and each form has 1/128 of that length at the default interval.
    pub(crate) async fn reserve_for_load(&self, length: u64) -> Permit {
        let scan = length.clamp(READ_MEMORY_MIN, READ_MEMORY_MAX / 2);
        self.reserve_exactly(ReadKind::Scan, scan + length / 64)
            .await
    }

    /// A read that needs more than there is runs alone.
    async fn reserve_exactly(&self, kind: ReadKind, size: u64) -> Permit {
        let queue = match kind {
            ReadKind::Urgent => &self.urgent,
            ReadKind::Cold => &self.cold,
            ReadKind::Scan => &self.scan,
        };
        queue.acquire(size.min(queue.capacity())).await
    }

    /// Returns the bytes that are reserved.
    pub(crate) fn reserved(&self) -> u64 {
        let queues = [&self.urgent, &self.cold, &self.scan];
        queues.iter().map(|it| it.capacity() - it.available()).sum()
    }
}
