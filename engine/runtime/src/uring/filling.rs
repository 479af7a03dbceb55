//! The range of a file that a helper thread is reading into the page cache.
//!
//! The kernel counts a page as cached before its read has completed, and sending such a page would
//! block the shard. So a shard checks this range after it has found the pages.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The value of `start` when no fill is running. No file is this large.
const NOT_FILLING: u64 = u64::MAX;

/// Only the one who has begun a fill writes, and any shard reads. A reader may combine bounds of
/// different times, but each bound comes with the reads that had completed when it was stored.
pub(super) struct Filling {
    start: AtomicU64,
    end: AtomicU64,
}

impl Filling {
    pub(super) fn new() -> Self {
        Self {
            start: AtomicU64::new(NOT_FILLING),
            end: AtomicU64::new(0),
        }
    }

    /// Begins a fill that covers a range. Returns `false` if another fill is running.
    pub(super) fn try_begin(&self, position: u64, length: u64) -> bool {
        let begun = (self.start).compare_exchange(NOT_FILLING, position, Acquire, Relaxed);
        begun.inspect(|_| self.cover(position, length)).is_ok()
    }

    /// Announces the next range to be read. All earlier reads must have completed.
    pub(super) fn cover(&self, position: u64, length: u64) {
        self.end.store(position + length, Release);
        self.advance(position);
    }

    /// Announces that the reads below a position have completed.
    pub(super) fn advance(&self, position: u64) {
        self.start.store(position, Release);
    }

    pub(super) fn end(&self) {
        self.start.store(NOT_FILLING, Release);
    }

    /// Returns whether a range shares a page with the fill.
    pub(super) fn overlaps(&self, position: u64, length: u64, page_size: u64) -> bool {
        let start = self.start.load(Acquire);
        start != NOT_FILLING
            && start - start % page_size < position + length
            && position < self.end.load(Acquire).next_multiple_of(page_size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fill_covers_whole_pages_of_any_size() {
        for page in [4096, 16_384, 65_536] {
            let filling = Filling::new();
            assert!(filling.try_begin(2 * page - 1, 2));
            assert!(!filling.try_begin(0, 1));
            let is_covered = |position| filling.overlaps(position, 1, page);
            let bytes = [page - 1, page, 3 * page - 1, 3 * page];
            assert_eq!(bytes.map(is_covered), [false, true, true, false]);
            filling.end();
            assert_eq!(bytes.map(is_covered), [false; 4]);
        }
    }
}
