//! A file on a simulated disk: its content, allocated blocks and reference counts.
//!
//! Inodes are `Send + Sync` because a reader can move between shards, although all simulated shards
//! share one thread.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use types::ByteCount;

use super::content::{Content, PAGE_SIZE};
use crate::checked::Trusted;
use crate::contract::DiskSpace;

/// Accounts for a host's disk space, in blocks of [`PAGE_SIZE`], and for its open files.
#[derive(Debug)]
pub(crate) struct Space {
    capacity: u64,
    used: u64,
    open_files: u64,
    open_files_max: u64,
    created_files: u64,
}

impl Space {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        Self {
            capacity: capacity_bytes / PAGE_SIZE,
            used: 0,
            open_files: 0,
            open_files_max: u64::MAX,
            created_files: 0,
        }
    }

    /// Returns whether the open file limit allows another file.
    pub(crate) fn may_open(&self) -> bool {
        self.open_files < self.open_files_max
    }

    /// Allows `count` more files than are open now, or any number if `None`.
    pub(crate) fn limit_descriptors(&mut self, count: Option<u64>) {
        self.open_files_max = count.map_or(u64::MAX, |count| self.open_files + count);
    }

    pub(crate) fn set_capacity(&mut self, capacity_bytes: u64) {
        self.capacity = capacity_bytes / PAGE_SIZE;
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        let free = self.capacity.saturating_sub(self.used);
        DiskSpace {
            total: ByteCount(self.capacity * PAGE_SIZE),
            free: ByteCount(free * PAGE_SIZE),
        }
    }
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) content: Content,
    extents: Extents,
    /// Whether a directory entry refers to the file.
    pub(crate) linked: bool,
    /// Stands in for the birth time: the number of files that the host had created with this one.
    pub(crate) born: u64,
    handles: u64,
}

impl State {
    fn is_referenced(&self) -> bool {
        self.linked || self.handles > 0
    }
}

/// A reference to a file. Clones refer to the same file.
#[derive(Clone, Debug)]
pub(crate) struct Inode {
    state: Arc<Mutex<State>>,
    space: Arc<Mutex<Space>>,
}

impl Inode {
    pub(crate) fn new(space: &Arc<Mutex<Space>>) -> Self {
        let mut host = space.lock().unwrap_or_else(PoisonError::into_inner);
        host.created_files += 1;
        Self {
            state: Arc::new(Mutex::new(State {
                content: Content::default(),
                extents: Extents::default(),
                linked: true,
                born: host.created_files,
                handles: 0,
            })),
            space: Arc::clone(space),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allocates space for as long a prefix of `[position, position + len)` as possible, and
    /// returns its length in bytes.
    pub(crate) fn reserve(&self, position: u64, len: u64) -> u64 {
        let (start, end) = (position / PAGE_SIZE, (position + len).div_ceil(PAGE_SIZE));
        let mut state = self.lock();
        let mut space = self.lock_space();
        let free = space.capacity.saturating_sub(space.used);
        let fits = |until: u64| state.extents.missing(start, until) <= free;
        let until = if fits(end) {
            end
        } else {
            // Binary search for the last block that fits.
            let (mut fitting, mut above) = (start, end);
            while above - fitting > 1 {
                let middle = u64::midpoint(fitting, above);
                if fits(middle) {
                    fitting = middle;
                } else {
                    above = middle;
                }
            }
            fitting
        };
        space.used += state.extents.insert(start, until);
        (until * PAGE_SIZE).saturating_sub(position).min(len)
    }

    /// Returns whether the file lacks a block below its size.
    pub(crate) fn is_sparse(&self) -> bool {
        let state = self.lock();
        let blocks = state.content.size().div_ceil(PAGE_SIZE);
        state.extents.missing(0, blocks) > 0
    }

    /// Frees the blocks beyond the first `len` bytes.
    pub(crate) fn release_beyond(&self, len: u64) {
        let removed = self.lock().extents.truncate(len.div_ceil(PAGE_SIZE));
        self.lock_space().used -= removed;
    }

    /// Frees the blocks beyond the end of the file.
    pub(crate) fn trim(&self) {
        let size = self.lock().content.size();
        self.release_beyond(size);
    }

    /// Records that no directory entry refers to the file any more.
    pub(crate) fn unlink(&self) {
        self.update_references(|state| state.linked = false);
    }

    /// Records that a directory entry refers to the file, which a power failure can make true
    /// again.
    pub(crate) fn link(&self) {
        self.update_references(|state| state.linked = true);
    }

    pub(crate) fn open(&self, path: PathBuf) -> Arc<Handle> {
        self.update_references(|state| state.handles += 1);
        self.lock_space().open_files += 1;
        Arc::new(Handle {
            inode: self.clone(),
            path,
            read_ahead_end: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            cached_at: AtomicU64::new(u64::MAX),
            trusted: Trusted::default(),
        })
    }

    /// Updates the link and handle state. The file's blocks count as used while it is linked or
    /// open.
    fn update_references(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        let before = state.is_referenced();
        change(&mut state);
        let after = state.is_referenced();
        let blocks = state.extents.count();
        drop(state);
        let mut space = self.lock_space();
        match (before, after) {
            (true, false) => space.used -= blocks,
            (false, true) => space.used += blocks,
            (true, true) | (false, false) => {}
        }
    }

    fn lock_space(&self) -> MutexGuard<'_, Space> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open file, which keeps the content alive after an unlink.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) inode: Inode,
    /// The path used to open the file, for matching faults.
    pub(crate) path: PathBuf,
    /// A write below this position panics.
    pub(crate) read_ahead_end: AtomicU64,
    /// The number of reads that did not find the file in the page cache.
    pub(crate) misses: AtomicU64,
    /// The stamp of the content that was last read into the page cache.
    pub(crate) cached_at: AtomicU64,
    pub(crate) trusted: Trusted,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.inode.update_references(|state| state.handles -= 1);
        self.inode.lock_space().open_files -= 1;
    }
}

/// The allocated blocks of a file, stored as half-open runs of block numbers.
#[derive(Debug, Default)]
struct Extents {
    /// Maps the start of each run to its end. Runs never touch or overlap.
    runs: BTreeMap<u64, u64>,
}

impl Extents {
    /// Counts the blocks of `[start, end)` that are not in the set.
    fn missing(&self, start: u64, end: u64) -> u64 {
        let mut covered = 0;
        for (&run_start, &run_end) in self.runs.range(..end).rev() {
            if run_end <= start {
                break;
            }
            covered += run_end.min(end) - run_start.max(start);
        }
        (end - start) - covered
    }

    /// Adds the blocks of `[start, end)` and returns how many were not in the set.
    fn insert(&mut self, start: u64, end: u64) -> u64 {
        if start >= end {
            return 0;
        }
        let added = self.missing(start, end);
        let (mut start, mut end) = (start, end);
        while let Some((&run_start, &run_end)) = self.runs.range(..=end).next_back() {
            if run_end < start {
                break;
            }
            self.runs.remove(&run_start);
            start = start.min(run_start);
            end = end.max(run_end);
        }
        self.runs.insert(start, end);
        added
    }

    /// Removes all blocks at or after `end` and returns how many were removed.
    fn truncate(&mut self, end: u64) -> u64 {
        let mut removed = 0;
        while let Some((&run_start, &run_end)) = self.runs.last_key_value() {
            if run_end <= end {
                break;
            }
            self.runs.remove(&run_start);
            if run_start < end {
                self.runs.insert(run_start, end);
            }
            removed += run_end - run_start.max(end);
        }
        removed
    }

    fn count(&self) -> u64 {
        self.runs.iter().map(|(start, end)| end - start).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::sim::rng::Rng;

    #[test]
    fn runs_agree_with_a_plain_set_of_blocks() {
        let mut rng = Rng::new(3);
        let mut extents = Extents::default();
        let mut plain = BTreeSet::new();
        for _ in 0..2000 {
            let start = rng.below(60);
            let end = start + rng.below(12);
            if rng.chance(150) {
                let before = plain.len();
                plain.retain(|&block| block < start);
                let removed = before - plain.len();
                assert_eq!(extents.truncate(start), u64::try_from(removed).unwrap());
            } else {
                let missing = (start..end).filter(|block| !plain.contains(block)).count();
                let missing = u64::try_from(missing).unwrap();
                assert_eq!(extents.missing(start, end), missing);
                assert_eq!(extents.insert(start, end), missing);
                plain.extend(start..end);
            }
            assert_eq!(extents.count(), u64::try_from(plain.len()).unwrap());
        }
    }
}
