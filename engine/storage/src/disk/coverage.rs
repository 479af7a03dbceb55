//! Computes how large a store's reserve must be. This module does no I/O.
//!
//! ```text
//!   | start | debt | allowance | working space | room for the next appends |
//!   |<-- replay -->|
//!   |<-- kept on a full disk ->|
//!   |<----- left by every ordinary append ---->|
//! ```
//!
//! The allowance and the working space are each a quarter of the configured size. On a full disk,
//! transactions end from the allowance, and the working space is released for write-outs, deletions
//! and compaction. All sizes are in bytes.

use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount};

/// The space for a new segment besides its data: inodes, directory entries and its log's directory.
const SEGMENT_OVERHEAD: u64 = 2 * BLOCK_SIZE;

/// The space for the small files that a start replaces.
const SMALL_FILES_SIZE: u64 = 8 * BLOCK_SIZE;

/// The most that the metadata log preallocates, which it may do before the journals are replayed.
const METADATA_STEP: u64 = 256 * 1024;

/// Decides how much of the reserve a batch may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// It is refused on a full disk.
    Ordinary,
    /// A follower needs it to reach the marker of an open transaction. It may use half of the allowance.
    BeforeMarker,
    /// It ends a transaction, which retention cannot pass. It may use the whole allowance.
    EndsTransaction,
}

/// The space that a store's reserve has to cover.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coverage {
    configured: u64,
    /// The space that the accepted batches still need in their segments.
    pub(super) debt: u64,
    /// The size of the table with the ends of the store's logs.
    pub(super) table: u64,
}

impl Coverage {
    pub(super) fn new(configured: ByteCount) -> Self {
        Self {
            configured: configured.0,
            debt: 0,
            table: 0,
        }
    }

    /// Returns the space that the next start needs. The table counts twice, because the file with the
    /// ends may grow by its size, and the start after that writes a second copy.
    pub(super) fn replay(self) -> u64 {
        self.debt + 2 * self.table + SMALL_FILES_SIZE + METADATA_STEP.min(self.configured / 64)
    }

    fn allowance(self) -> u64 {
        self.configured / 4
    }

    pub(super) fn kept_when_full(self) -> u64 {
        self.replay() + self.allowance()
    }

    /// Returns the reserve with which `size` more bytes of debt can be accepted.
    pub(super) fn to_admit(self, size: u64, priority: Priority) -> u64 {
        let left = match priority {
            Priority::Ordinary => 2 * self.allowance(),
            Priority::BeforeMarker => self.allowance() / 2,
            Priority::EndsTransaction => 0,
        };
        self.replay() + size + left
    }

    /// Returns the size below which the reserve grows, early enough that appends seldom wait for it.
    pub(super) fn growth_threshold(self) -> u64 {
        self.to_admit(self.room() / 2, Priority::Ordinary)
            .max(self.configured)
    }

    /// Returns the size to which the reserve grows.
    pub(super) fn target(self) -> u64 {
        self.to_admit(self.room(), Priority::Ordinary)
            .max(self.configured)
    }

    fn room(self) -> u64 {
        (self.debt / 4).max(self.configured / 8)
    }

    /// Returns the next size of a reserve that has `held` bytes on a full disk.
    pub(super) fn refilled(self, held: u64) -> u64 {
        (held.max(self.replay()) + self.allowance() / 16).min(self.kept_when_full())
    }

    /// Returns the space that the reserve leaves free on a full disk, for metadata and small files.
    pub(super) fn headroom(self) -> u64 {
        (self.configured / 16).max(SMALL_FILES_SIZE)
    }
}

/// Returns the debt of `size` bytes at a position in a segment. `log_debt` is that of the log so far.
/// Its first new block counts twice, because the file's extent tree may need a block too.
pub(crate) fn debt_of(position: u64, size: u64, log_debt: u64) -> u64 {
    let blocks = block_ceil(position + size) - block_ceil(position);
    if position == 0 {
        blocks + SEGMENT_OVERHEAD
    } else if blocks > 0 && log_debt == 0 {
        blocks + BLOCK_SIZE
    } else {
        blocks
    }
}

/// Returns an upper bound on the debt of consecutive batches with `size` bytes in all.
pub(crate) fn debt_max(size: u64, segments: u64) -> u64 {
    size + segments * (BLOCK_SIZE + SEGMENT_OVERHEAD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_that_share_a_block_pay_for_it_once() {
        assert_eq!(debt_of(0, 100, 0), 12_288);
        assert_eq!(debt_of(100, 3_996, 12_288), 0);
        assert_eq!(debt_of(4_096, 1, 12_288), 4_096);
        assert_eq!(debt_of(4_096, 1, 0), 8_192);
        assert!(debt_of(0, 1, 0) <= debt_max(1, 1));
    }

    #[test]
    fn every_size_of_the_reserve_covers_the_replay() {
        for configured in [0, 1, 16, 1024].map(ByteCount::mib) {
            for debt in [0, 4_096, 32 << 20, 1 << 40] {
                let it = Coverage {
                    debt,
                    ..Coverage::new(configured)
                };
                let sizes = [
                    debt,
                    it.replay(),
                    it.refilled(0),
                    it.kept_when_full(),
                    it.to_admit(0, Priority::Ordinary),
                    it.growth_threshold(),
                    it.target(),
                ];
                assert!(sizes.is_sorted(), "{it:?}: {sizes:?}");
            }
        }
    }
}
