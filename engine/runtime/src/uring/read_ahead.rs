//! Fills the page cache with the kernel's read-ahead, within fixed bounds.
//!
//! Only read-ahead makes the kernel cache large folios, which are cheaper to check and to send than
//! single pages. But it normally leaves two things behind that would block a shard: pages that are
//! still being read, and a marked page whose first reader starts the next read.
//!
//! ```text
//!   start                                                   barrier        end
//!     |------------ 2. read in order, with read-ahead ---------|-- 1. read --|
//! ```
//!
//! The kernel marks only pages that it adds, and reads at most two windows beyond its reader. So
//! read-ahead ends in a barrier of that size that is already cached, and leaves neither behind.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use bytes::BytesMut;
use types::ByteCount;

use super::descriptor::Descriptor;
use super::{residency, sys};

/// The number of bytes that one call caches. Read-ahead takes a few windows to reach large folios.
pub(super) const EXTENT_SIZE: u64 = 16 * 1024 * 1024;

/// The largest read-ahead window of a device that is used. Beyond it, too much of an extent would
/// be barrier, and too much would be in flight when a commit round starts.
const WINDOW_SIZE_MAX: u64 = 1024 * 1024;

/// The size of one read. The kernel may enlarge a smaller window to this size.
const READ_SIZE: u64 = 128 * 1024;

/// The number of bytes that must be read in order before each extent.
pub(super) const RUN_SIZE_MIN: u64 = EXTENT_SIZE / 2;

/// The largest step within a run, which is the largest piece of a response.
const STEP_SIZE_MAX: u64 = 1024 * 1024;

/// The bytes of one file that have been read in order.
///
/// A response waits for a whole extent, which may be evicted before it is used. Requiring a run
/// keeps both costs proportional to what the client reads, however many partitions it has.
#[derive(Default)]
pub(super) struct Run {
    file: usize,
    start: u64,
    position: u64,
}

impl Run {
    /// Records a read at a position.
    pub(super) fn reach(&mut self, file: usize, position: u64) {
        let step = position.checked_sub(self.position);
        if file != self.file || step.is_none_or(|step| step > STEP_SIZE_MAX) {
            self.start = position;
        }
        (self.file, self.position) = (file, position);
    }

    /// Returns whether the run is long enough for an extent, and then starts a new one.
    pub(super) fn take(&mut self) -> bool {
        let is_long = self.position - self.start >= RUN_SIZE_MIN;
        if is_long {
            self.start = self.position;
        }
        is_long
    }
}

/// The most files that a shard reads in turn while they still get extents.
const RUNS_MAX: usize = 8;

/// The runs of the files that a shard has read last, oldest first.
#[derive(Default)]
pub(super) struct Runs(Vec<Run>);

impl Runs {
    /// Records a read, and returns the run that it belongs to.
    pub(super) fn reach(&mut self, file: usize, position: u64) -> &mut Run {
        let known = self.0.iter().position(|run| run.file == file);
        let reused = known.or_else(|| (self.0.len() == RUNS_MAX).then_some(0));
        let mut run = reused.map_or_else(Run::default, |index| self.0.remove(index));
        run.reach(file, position);
        self.0.push(run);
        self.0.last_mut().expect("a run was just added")
    }
}

/// Caches [`EXTENT_SIZE`] bytes from `start`, and blocks meanwhile. `reached` gets the positions
/// below which the pages may be sent.
///
/// Fails with `Unsupported` if the device's window is unknown or too large, and with `OutOfMemory`
/// if the barrier is evicted.
pub(super) fn cache_extent(file: &Descriptor, start: u64, reached: impl Fn(u64)) -> io::Result<()> {
    let window = window_size(file).ok_or(io::ErrorKind::Unsupported)?;
    let end = start + EXTENT_SIZE;
    let barrier = end - 2 * window.max(READ_SIZE).next_multiple_of(READ_SIZE);
    // Read-ahead is a property of the descriptor, and a new one has the device's current window.
    let ahead = fs::File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    let ahead = Descriptor::new(ahead, Arc::clone(file.pool()), false);
    let (step, mut buffer) = (ByteCount(READ_SIZE).as_usize(), BytesMut::new());
    sys::disable_readahead(file.as_fd())?;
    for position in (barrier..end).step_by(step) {
        let _pending = file.pool().begin_read();
        residency::read(file, position, step, &mut buffer)?;
    }
    let barrier_size = end.min(file.metadata()?.len()).saturating_sub(barrier);
    for position in (start..barrier).step_by(step) {
        // The barrier has the oldest pages of the extent.
        if barrier_size > 0 && !residency::is_resident(file, barrier, barrier_size) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        reached(position);
        let _pending = file.pool().begin_read();
        residency::read(&ahead, position, step, &mut buffer)?;
    }
    Ok(())
}

/// Returns the read-ahead window of the file's device, if it is known and small enough.
pub(super) fn window_size(file: &fs::File) -> Option<u64> {
    let device = file.metadata().ok()?.dev();
    let (major, minor) = (libc::major(device), libc::minor(device));
    // A partition has the queue of its parent.
    let setting = ["queue", "../queue"].into_iter().find_map(|queue| {
        fs::read_to_string(format!(
            "/sys/dev/block/{major}:{minor}/{queue}/read_ahead_kb"
        ))
        .ok()
    })?;
    let size = setting.trim().parse::<u64>().ok()?.checked_mul(1024)?;
    (size <= WINDOW_SIZE_MAX).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the extents that are read if each read, given as a file and a MiB, misses the cache.
    fn extents(reads: impl Iterator<Item = (usize, u64)>) -> usize {
        let mut run = Run::default();
        let earns_extent = |&(file, mib): &(usize, u64)| {
            run.reach(file, mib << 20);
            run.take()
        };
        reads.filter(earns_extent).count()
    }

    #[test]
    fn each_extent_needs_its_own_run_of_one_file() {
        assert_eq!(extents((0..8).map(|mib| (1, mib))), 0);
        assert_eq!(extents((0..=32).map(|mib| (1, mib))), 4);
        assert_eq!(extents((0..99).flat_map(|mib| [(1, mib), (2, mib)])), 0);
        assert_eq!(extents((0..99).map(|step| (1, 9 * step))), 0);
        assert_eq!(extents((0..99).rev().map(|mib| (1, mib))), 0);
    }
}
