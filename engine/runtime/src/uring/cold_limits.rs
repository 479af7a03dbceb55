//! Per-shard limits on reads of data that is not in the page cache.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::time::Duration;

use types::{ByteCount, Monotonic};

use super::read_ahead::Runs;
use super::{clock, sys};
use crate::semaphore::Semaphore;

/// The maximum number of reads in flight, per data directory. A large read counts as several.
pub(super) const IN_FLIGHT_MAX: u64 = 4;

/// The size of one direct read.
pub(super) const COLD_READ_SIZE: u64 = 128 * 1024;

/// The size of a direct read while nothing is written. It is the only one in flight, so a commit
/// round that starts waits for no more bytes than otherwise.
pub(super) const LARGE_READ_SIZE: u64 = IN_FLIGHT_MAX * COLD_READ_SIZE;

/// The maximum number of files open for direct reads. Beyond it, connections read through the page
/// cache.
pub(super) const FILES_MAX: u64 = 32;

/// The memory for read-ahead. A connection that gets none falls back to smaller reads, so slow
/// consumers cannot block the others.
const MEMORY_MAX: ByteCount = ByteCount::mib(16);

/// The maximum number of fallback reads through the page cache that are held in memory, per
/// data directory.
const BUFFERED_READS_MAX: u64 = 16;

/// The maximum number of files that are read ahead at a time, per data directory. A read for which a
/// client waits queues behind one step of each.
const READ_AHEADS_MAX: u64 = 4;

/// Reads may be large once the process has not written for this long.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// The limits that all directories share. No read ever waits for them.
pub(super) struct ColdLimits {
    pub(super) memory: Semaphore,
    pub(super) files: Semaphore,
    pub(super) runs: RefCell<Runs>,
    /// Nothing is read ahead before this time.
    pub(super) read_ahead_from: Cell<Monotonic>,
    writes: Cell<Writes>,
    /// Overrides [`ColdLimits::is_quiet`], because other tests write from the same process.
    #[cfg(test)]
    pub(super) assume_quiet: Cell<Option<bool>>,
    directories: RefCell<Vec<(Option<PathBuf>, DirectoryLimits)>>,
}

/// The limits that reads wait for. A hung disk never returns its permits, so each data directory
/// has its own.
#[derive(Clone)]
pub(super) struct DirectoryLimits {
    pub(super) in_flight: Semaphore,
    pub(super) buffered_reads: Semaphore,
    pub(super) read_aheads: Semaphore,
}

/// The process's write counter, and the time at which this shard first saw that value.
#[derive(Clone, Copy)]
struct Writes {
    count: i64,
    since: Monotonic,
}

impl Writes {
    /// Takes the current value of the counter, and returns whether it is old enough.
    fn is_quiet(&mut self, count: i64, now: Monotonic) -> bool {
        if count != self.count {
            *self = Self { count, since: now };
        }
        now.since(self.since) >= QUIET_TIME
    }
}

impl ColdLimits {
    pub(super) fn new() -> Self {
        Self {
            memory: Semaphore::new(MEMORY_MAX.0),
            files: Semaphore::new(FILES_MAX),
            runs: RefCell::default(),
            read_ahead_from: Cell::new(Monotonic::ZERO),
            writes: Cell::new(Writes {
                count: 0,
                since: Monotonic::ZERO,
            }),
            #[cfg(test)]
            assume_quiet: Cell::new(None),
            directories: RefCell::default(),
        }
    }

    /// Returns whether no shard has written lately, so that a large read is unlikely to delay a
    /// commit round. This costs a system call.
    pub(super) fn is_quiet(&self) -> bool {
        #[cfg(test)]
        if let Some(is_quiet) = self.assume_quiet.get() {
            return is_quiet;
        }
        let mut writes = self.writes.get();
        let is_quiet = sys::blocks_written().is_ok_and(|it| writes.is_quiet(it, clock::now()));
        self.writes.set(writes);
        is_quiet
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
            read_aheads: Semaphore::new(READ_AHEADS_MAX),
        };
        directories.push((directory.map(Path::to_owned), limits.clone()));
        limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_ends_the_quiet_until_enough_time_has_passed() {
        let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
        let mut writes = Writes {
            count: 0,
            since: at(0),
        };
        let samples = [
            (8, 500),
            (8, 599),
            (8, 600),
            (16, 601),
            (16, 700),
            (16, 701),
        ];
        let verdicts = samples.map(|(count, ms)| writes.is_quiet(count, at(ms)));
        assert_eq!(verdicts, [false, false, true, false, false, true]);
    }
}
