//! Per-shard limits on reads of data that is not in the page cache.

use types::ByteCount;

use crate::semaphore::Semaphore;

/// The maximum number of reads in flight.
const IN_FLIGHT_MAX: u64 = 4;

/// The maximum number of files open for direct reads. Beyond it, connections read through the page
/// cache.
pub(super) const FILES_MAX: u64 = 32;

/// The memory for read-ahead. A connection that gets none falls back to smaller reads, so slow
/// consumers cannot block the others.
const MEMORY_MAX: ByteCount = ByteCount::mib(16);

/// The maximum number of fallback reads through the page cache that are held in memory.
const BUFFERED_READS_MAX: u64 = 16;

pub(super) struct ColdLimits {
    pub(super) memory: Semaphore,
    pub(super) in_flight: Semaphore,
    pub(super) files: Semaphore,
    pub(super) buffered_reads: Semaphore,
}

impl ColdLimits {
    pub(super) fn new() -> Self {
        Self {
            memory: Semaphore::new(MEMORY_MAX.0),
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            files: Semaphore::new(FILES_MAX),
            buffered_reads: Semaphore::new(BUFFERED_READS_MAX),
        }
    }
}
