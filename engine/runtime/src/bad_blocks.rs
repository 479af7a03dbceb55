//! The blocks of an open file that are known to be unreadable. A disk can take seconds to fail a
//! read, and a client retries at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use types::Monotonic;
use types::size::block_floor;

/// The time after which a block is tried again.
const RETRY_AFTER: Duration = Duration::from_mins(10);

const BLOCKS_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct BadBlocks {
    found_at: RefCell<BTreeMap<u64, Monotonic>>,
    writes: Cell<u64>,
}

impl BadBlocks {
    /// Returns a count that changes whenever a write may have made a block readable.
    pub fn writes(&self) -> u64 {
        self.writes.get()
    }

    /// Remembers the block with this position.
    pub fn add(&self, position: u64, now: Monotonic) {
        let mut blocks = self.found_at.borrow_mut();
        if blocks.len() == BLOCKS_MAX {
            blocks.pop_last();
        }
        blocks.insert(block_floor(position), now);
    }

    /// Returns the end of the part of a range that precedes its first bad block.
    pub fn readable_end(&self, range: Range<u64>, now: Monotonic) -> u64 {
        let blocks = self.found_at.borrow();
        let mut within = blocks.range(block_floor(range.start)..range.end);
        let first = within.find(|(_, at)| now.since(**at) < RETRY_AFTER);
        first.map_or(range.end, |(&block, _)| block.max(range.start))
    }

    pub(crate) fn written(&self, range: &Range<u64>) {
        self.writes.update(|count| count + 1);
        let mut blocks = self.found_at.borrow_mut();
        if !blocks.is_empty() {
            blocks.retain(|block, _| !range.contains(block));
        }
    }
}
