//! The blocks of an open file that are known to be unreadable. A disk can take seconds to fail a
//! read, and a client retries at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use types::Monotonic;
use types::size::block_floor;

/// A block is tried again after this multiple of the time that its reads took to fail, within the
/// bounds below. An error that costs little is thus soon found to have passed.
const RETRY_FACTOR: u32 = 100;
const RETRY_AFTER_MIN: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_mins(10);

const BLOCKS_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct BadBlocks {
    retry_at: RefCell<BTreeMap<u64, Monotonic>>,
    writes: Cell<u64>,
}

impl BadBlocks {
    /// Returns a count that changes whenever a write may have made a block readable.
    pub fn writes(&self) -> u64 {
        self.writes.get()
    }

    /// Remembers the block with this position, whose reads have taken `cost` to fail.
    pub fn add(&self, position: u64, now: Monotonic, cost: Duration) {
        let mut blocks = self.retry_at.borrow_mut();
        if blocks.len() == BLOCKS_MAX {
            blocks.pop_last();
        }
        let wait = (cost * RETRY_FACTOR).clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX);
        blocks.insert(block_floor(position), now.after(wait));
    }

    /// Returns whether no block has been unreadable since it was last written.
    pub fn is_empty(&self) -> bool {
        self.retry_at.borrow().is_empty()
    }

    /// Makes the next read of each block go to the disk.
    pub fn expire(&self) {
        for at in self.retry_at.borrow_mut().values_mut() {
            *at = Monotonic::ZERO;
        }
    }

    /// Returns the end of the part of a range that precedes its first bad block.
    pub fn readable_end(&self, range: Range<u64>, now: Monotonic) -> u64 {
        let blocks = self.retry_at.borrow();
        let mut within = blocks.range(block_floor(range.start)..range.end);
        let first = within.find(|(_, at)| now < **at);
        first.map_or(range.end, |(&block, _)| block.max(range.start))
    }

    pub(crate) fn written(&self, range: &Range<u64>) {
        self.writes.update(|count| count + 1);
        let mut blocks = self.retry_at.borrow_mut();
        if !blocks.is_empty() {
            blocks.retain(|block, _| !range.contains(block));
        }
    }
}
