//! The chunks of `durability=os`, which are acknowledged before their sync.

use std::time::Duration;

use types::Monotonic;

use super::draft::Staged;
use super::ring::ChunkPosition;

/// The longest time for which a deferred chunk waits for its sync to start.
pub(super) const AGE_MAX: Duration = Duration::from_millis(50);

/// The number of deferred bytes that triggers a sync.
const SIZE_MAX: u64 = 1024 * 1024;

/// The chunks that were written to the page cache since the last sync began. No append waits for
/// their sync.
///
/// Each such chunk directly follows the previous one, in the same block, so that a small round
/// costs only a copy and the disk receives many rounds at once. A block is never rewritten once its
/// sync has begun.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    /// The time at which the first chunk was written, or `None` if there are no chunks.
    since: Option<Monotonic>,
    size: u64,
    staged: Vec<Staged>,
    /// The used part of the last block, which precedes the next chunk.
    pub(super) block: Vec<u8>,
}

impl Deferred {
    pub(super) fn is_empty(&self) -> bool {
        self.since.is_none()
    }

    pub(super) fn next_position(&self) -> ChunkPosition {
        if self.is_empty() {
            ChunkPosition::NextBlock
        } else {
            ChunkPosition::Adjacent
        }
    }

    /// Adds a chunk of `size` bytes. `block` is the new content of the last block.
    pub(super) fn add(&mut self, now: Monotonic, size: u64, staged: Vec<Staged>, block: &[u8]) {
        self.since.get_or_insert(now);
        self.size += size;
        self.staged.extend(staged);
        self.block.clear();
        self.block.extend_from_slice(block);
    }

    /// Returns the deadline for starting a sync.
    pub(super) fn due(&self) -> Option<Monotonic> {
        self.since.map(|since| since.after(AGE_MAX))
    }

    /// Returns whether the unsynced data has reached the amount that a power failure may lose.
    pub(super) fn is_full(&self) -> bool {
        self.size >= SIZE_MAX
    }

    /// Takes all chunks for a sync that is about to start.
    pub(super) fn take(&mut self) -> Vec<Staged> {
        std::mem::take(self).staged
    }
}
