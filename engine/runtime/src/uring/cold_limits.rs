//! Per-shard limits on reads of data that is not in the page cache.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use types::ByteCount;

use crate::semaphore::Semaphore;

/// The maximum number of reads in flight, per data directory.
const IN_FLIGHT_MAX: u64 = 4;

/// The maximum number of files open for direct reads. Beyond it, connections read through the page
/// cache.
pub(super) const FILES_MAX: u64 = 32;

/// The memory for read-ahead. A connection that gets none falls back to smaller reads, so slow
/// consumers cannot block the others.
const MEMORY_MAX: ByteCount = ByteCount::mib(16);

/// The maximum number of fallback reads through the page cache that are held in memory, per
/// data directory.
const BUFFERED_READS_MAX: u64 = 16;

/// The limits that all directories share. No read ever waits for them.
pub(super) struct ColdLimits {
    pub(super) memory: Semaphore,
    pub(super) files: Semaphore,
    directories: RefCell<Vec<(Option<PathBuf>, DirectoryLimits)>>,
}

/// The limits that reads wait for. A hung disk never returns its permits, so each data directory
/// has its own.
#[derive(Clone)]
pub(super) struct DirectoryLimits {
    pub(super) in_flight: Semaphore,
    pub(super) buffered_reads: Semaphore,
}

impl ColdLimits {
    pub(super) fn new() -> Self {
        Self {
            memory: Semaphore::new(MEMORY_MAX.0),
            files: Semaphore::new(FILES_MAX),
            directories: RefCell::default(),
        }
    }

    /// Returns the limits of a data directory, or with `None` those of all other paths.
    pub(super) fn of(&self, directory: Option<&Path>) -> DirectoryLimits {
        let mut directories = self.directories.borrow_mut();
        if let Some((_, limits)) = directories.iter().find(|it| it.0.as_deref() == directory) {
            return limits.clone();
        }
        let limits = DirectoryLimits {
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            buffered_reads: Semaphore::new(BUFFERED_READS_MAX),
        };
        directories.push((directory.map(Path::to_owned), limits.clone()));
        limits
    }
}
