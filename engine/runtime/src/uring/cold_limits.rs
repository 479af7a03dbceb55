//! Per-shard limits on reads of data that is not in the page cache.

use types::ByteCount;

use crate::semaphore::Semaphore;

/// The maximum number of reads in flight.
const UNDER_WAY_MAX: u64 = 4;

/// The maximum number of files open for direct reads. Beyond it, connections read through the page
/// cache.
pub(super) const FILES_MAX: u64 = 32;

/// The memory for read-ahead. A connection that gets none falls back to smaller reads, so slow
/// consumers cannot block the others.
const MEMORY_MAX: ByteCount = ByteCount::mib(16);

/// The maximum number of fallback reads through the page cache that are held in memory.
const BY_HELPER_MAX: u64 = 16;

pub(super) struct ColdLimits {
    pub(super) memory: Semaphore,
    pub(super) under_way: Semaphore,
    pub(super) files: Semaphore,
    pub(super) by_helper: Semaphore,
}

impl ColdLimits {
    pub(super) fn new() -> Self {
        Self {
            memory: Semaphore::new(MEMORY_MAX.0),
            under_way: Semaphore::new(UNDER_WAY_MAX),
            files: Semaphore::new(FILES_MAX),
            by_helper: Semaphore::new(BY_HELPER_MAX),
        }
    }
}
