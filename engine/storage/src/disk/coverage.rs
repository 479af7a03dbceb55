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
//! and compaction. A reserve that has started below its usual size has a larger allowance, so that a
//! follower can still copy a large batch. All sizes are in bytes.

use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount};

/// The space for a new segment besides its data: inodes, directory entries and its log's directory.
const SEGMENT_OVERHEAD: u64 = 2 * BLOCK_SIZE;

/// The space for the small files that a start replaces.
const SMALL_FILES_SIZE: u64 = 8 * BLOCK_SIZE;

/// The most that the metadata log preallocates, which it may do before the journals are replayed.
const METADATA_STEP: u64 = 256 * 1024;

/// The space for a batch of the default `message.max.bytes`, and for small ones around it.
const LARGE_BATCH_SIZE: u64 = 1280 * 1024;

/// Decides how much of the reserve a batch may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// It is refused on a full disk.
    Ordinary,
    /// A follower needs it to reach the marker of an open transaction. It may use a part of the allowance.
    BeforeMarker,
    /// It ends a transaction, which retention cannot pass. It may use the whole allowance.
    EndsTransaction,
}

/// The space that a store's reserve has to cover.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coverage {
    configured: u64,
    /// The size to which large appends raise a reserve that has started with less.
    usual: u64,
    /// The space that the accepted batches still need in their segments.
    pub(super) debt: u64,
    /// The size of the table with the ends of the store's logs.
    pub(super) table: u64,
}

impl Coverage {
    pub(super) fn new(configured: ByteCount, usual: ByteCount) -> Self {
        Self {
            configured: configured.0,
            usual: usual.0,
            debt: 0,
            table: 0,
        }
    }

    /// Raises the configured size, up to the usual one, until an eighth of it holds two appends of
    /// `size` bytes.
    pub(super) fn for_append(mut self, size: u64) -> Self {
        if size * 16 > self.configured {
            self.configured = (size * 16).next_power_of_two().min(self.usual);
        }
        self
    }

    /// Returns the space that the next start needs. The table counts twice, because the file with the
    /// ends may grow by its size, and the start after that writes a second copy.
    pub(super) fn replay(self) -> u64 {
        self.debt + 2 * self.table + SMALL_FILES_SIZE + METADATA_STEP.min(self.configured / 64)
    }

    fn allowance(self) -> u64 {
        let for_followers = LARGE_BATCH_SIZE.min(self.usual / 8);
        (self.configured / 4).max(for_followers + self.for_markers())
    }

    fn for_markers(self) -> u64 {
        self.configured / 8
    }

    pub(super) fn kept_when_full(self) -> u64 {
        self.replay() + self.allowance()
    }

    /// Returns the reserve with which `size` more bytes of debt can be accepted.
    pub(super) fn to_admit(self, size: u64, priority: Priority) -> u64 {
        let left = match priority {
            Priority::Ordinary => self.allowance() + self.configured / 4,
            Priority::BeforeMarker => self.for_markers(),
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
        for configured in [0, 1, 3, 16, 1024].map(ByteCount::mib) {
            let usual = configured.max(ByteCount::mib(16));
            let cases = [0, 4_096, 32 << 20, 1 << 40].map(|it| [(it, configured), (it, usual)]);
            for (debt, usual) in cases.into_iter().flatten() {
                let it = Coverage {
                    debt,
                    ..Coverage::new(configured, usual)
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
