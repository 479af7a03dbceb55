//! The chunks that a shard has offered to the others, and not yet written to its own journal.
//!
//! They already have their counters and positions there, one directly after another, and the shard's
//! next write begins with them.

use std::collections::VecDeque;
use std::time::Duration;

use types::{ByteCount, Monotonic, ShardId};

use super::chunk::{CHUNK_ALIGNMENT, CHUNK_HEADER_SIZE};
use super::copies::CopyHeader;
use super::draft::{Draft, Staged};
use super::encode::Chunk;
use super::ring::{ChunkPosition, Journal};
use crate::disk::{Load, Offer};
use crate::format::frame_padding;

/// A shard writes its chunks within this time, so that the others need not hold them any longer.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);

/// It offers no more once they have this size, which is still one operation of a cloud volume.
const SIZE_MAX: usize = 128 * 1024;

#[derive(Debug, Default)]
pub(super) struct Offered {
    /// The deadline for writing the chunks, or `None` if there are none.
    due: Option<Monotonic>,
    /// The position of the first chunk in the current file, which is the start of a block.
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
    /// The chunks that no journal has synced yet, with their counters.
    unsynced: VecDeque<(u64, Vec<Staged>)>,
}

impl Offered {
    pub(super) fn is_empty(&self) -> bool {
        self.due.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= SIZE_MAX
    }

    /// Returns whether the chunks are approaching either limit.
    pub(super) fn is_due_soon(&self, now: Monotonic) -> bool {
        self.bytes.len() >= SIZE_MAX / 2 || self.due.is_some_and(|it| it.since(now) < AGE_MAX / 4)
    }

    pub(super) fn due(&self) -> Option<Monotonic> {
        self.due
    }

    pub(super) fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Allocates and encodes a chunk with so many appends, and returns its copy.
    pub(super) fn add(
        &mut self,
        journal: &Journal,
        owner: ShardId,
        chunk: Chunk,
        appends: u64,
    ) -> Offer {
        let length = CHUNK_HEADER_SIZE + chunk.drafts.iter().map(Draft::size).sum::<usize>();
        let start = if self.is_empty() {
            ChunkPosition::NextBlock
        } else {
            ChunkPosition::Adjacent
        };
        let slot = journal.allocate(ByteCount::from(length).0, start);
        if self.is_empty() {
            // One request often makes all shards offer, and their writes must not come all at once.
            let age = AGE_MAX / 128 * (128 - u32::from(owner.0 % 64));
            self.due = Some(runtime::now().after(age));
            self.position = slot.position;
        }
        assert_eq!(slot.position, self.position + ByteCount::of(&self.bytes).0);
        let mut header = [0; CHUNK_HEADER_SIZE];
        slot.header(length, chunk.drafts.len()).write(&mut header);
        self.bytes.extend(header);
        let (frames_start, seed) = (self.bytes.len(), slot.sequence.crc_seed());
        for draft in &chunk.drafts {
            let size = draft.payload_size();
            (self.bytes).extend(draft.header(seed));
            for piece in &draft.payload {
                self.bytes.extend_from_slice(piece);
            }
            self.bytes.extend_from_slice(frame_padding(size));
        }
        let counter = slot.sequence.counter;
        let header = CopyHeader {
            owner,
            counter,
            acknowledged: self.unsynced.front().map_or(counter, |it| it.0) - 1,
        };
        let bytes = header.encode(self.bytes.split_at(frames_start).1);
        let end = (self.bytes.len()).next_multiple_of(ByteCount(CHUNK_ALIGNMENT).as_usize());
        self.bytes.resize(end, 0);
        let size = chunk.payload_size();
        self.unsynced.push_back((counter, chunk.staged));
        Offer {
            owner,
            counter,
            acknowledged: header.acknowledged,
            bytes,
            load: Load { appends, size },
        }
    }

    /// Takes the work of the oldest unsynced chunk, if its counter is at most `synced`.
    pub(super) fn pop_synced(&mut self, synced: u64) -> Option<Vec<Staged>> {
        self.unsynced.front().filter(|it| it.0 <= synced)?;
        self.unsynced.pop_front().map(|it| it.1)
    }

    /// Forgets the chunks, which a write now has. Returns the work that waits for that write.
    pub(super) fn take(&mut self) -> Vec<Staged> {
        self.due = None;
        self.bytes.clear();
        self.unsynced.drain(..).flat_map(|it| it.1).collect()
    }
}
