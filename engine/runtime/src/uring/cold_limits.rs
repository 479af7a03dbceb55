//! What the reads of one shard that go past the page cache may take, all together.

use types::ByteCount;

use crate::semaphore::Semaphore;

/// Reads that the disk has at a time.
const UNDER_WAY_MAX: u64 = 4;

/// Files that are open for such reads at a time; who finds no place reads through the page cache.
pub(super) const FILES_MAX: u64 = 32;

/// Memory for reads ahead; a connection that gets none of it reads less at a time, so that slow readers
/// cannot stop the others.
const MEMORY_MAX: ByteCount = ByteCount::mib(16);

/// Reads through the page cache that are in memory at a time.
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
