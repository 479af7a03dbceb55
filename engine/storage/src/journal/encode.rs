//! Collects the pending frames of a shard's logs into a chunk, and encodes it for a write.

use runtime::{AlignedBuffer, Gather, WriteBuffer};
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount};

use super::align::{Room, align};
use super::chunk::CHUNK_HEADER_SIZE;
use super::draft::{self, Budget, Draft, Left, Staged};
use super::ring::{ChunkPosition, Journal, Slot};
use crate::config::{aligned_size_min, journalled_size_max};
use crate::format::{frame_padding, frame_size};
use crate::shared::Shared;

/// The maximum size of a chunk, unless a single batch is larger.
const CHUNK_SIZE_MAX: usize = 1024 * 1024;

/// The room that the first log of a chunk leaves for small appends, even if that exceeds the maximum.
const SMALL_ROOM: usize = 32 * 1024;

/// Returns the space that a chunk with the largest batch takes in its file.
pub(crate) fn chunk_size_max(file_size: ByteCount) -> u64 {
    let overhead = ByteCount::from(CHUNK_HEADER_SIZE + frame_size(0)).0;
    block_ceil(journalled_size_max(file_size) + overhead)
}

/// Returns the space for chunks in the small files with which a new shard starts on a full disk.
pub(crate) fn small_file_room(file_size: ByteCount) -> u64 {
    block_ceil(file_size.0 / 32).max(4 * BLOCK_SIZE)
}

/// The content of a chunk before it is encoded.
pub(super) struct Chunk {
    pub(super) drafts: Vec<Draft>,
    pub(super) staged: Vec<Staged>,
}

impl Chunk {
    /// Returns a chunk with one frame that belongs to no log.
    pub(super) fn of(frame: Draft) -> Self {
        Self {
            drafts: vec![frame],
            staged: Vec::new(),
        }
    }

    pub(super) fn payload_size(&self) -> u64 {
        ByteCount::from(self.drafts.iter().map(Draft::payload_size).sum::<usize>()).0
    }

    /// Returns whether an append or control entry waits for the chunk's sync.
    pub(super) fn is_awaited(&self) -> bool {
        let waits = |it: &Staged| {
            it.end > it.core.state.borrow().offsets.acknowledged() || !it.done.is_empty()
        };
        self.staged.iter().any(waits)
    }
}

/// Whole blocks for the current file, which end with its last allocated chunk.
pub(super) struct Built {
    pub(super) position: u64,
    pub(super) buffer: WriteBuffer,
}

/// Takes as many frames from the pending logs as fit into a chunk of at most `room` bytes.
pub(super) fn collect(shared: &Shared, journal: &Journal, room: u64) -> Chunk {
    let room = ByteCount(room).as_usize().saturating_sub(CHUNK_HEADER_SIZE);
    let mut budget = Budget {
        size: room.min(CHUNK_SIZE_MAX - CHUNK_HEADER_SIZE),
        first_size: room,
    };
    let ordinal = journal.ordinal();
    let mut chunk = Chunk {
        drafts: Vec::new(),
        staged: Vec::new(),
    };
    let pending = &shared.queues.pending;
    let (waiting, mut unfinished) = (pending.len(), Vec::new());
    while let Some(core) = pending.take() {
        let is_new = core.state.borrow().journal_files.back().map(|file| file.0) != Some(ordinal);
        // On a full disk, a direct write could wait for space, and markers would wait for it.
        let direct_size_min =
            (!shared.space.is_full()).then(|| crate::segment::direct_size_min(shared, &core));
        let (staged, left) = draft::take(
            &core,
            ordinal,
            direct_size_min,
            &mut budget,
            &mut chunk.drafts,
        );
        if staged.is_some() && is_new {
            journal.record_log(&core);
        }
        let has_had_turn = staged.is_some();
        let is_first = has_had_turn && chunk.staged.is_empty();
        if is_first && budget.size < SMALL_ROOM {
            let used: usize = chunk.drafts.iter().map(Draft::size).sum();
            budget.size = budget.size.max(SMALL_ROOM.min(room - used));
        }
        chunk.staged.extend(staged);
        match left {
            Left::Nothing => core.state.borrow_mut().queued.pending = false,
            Left::Direct => {
                core.state.borrow_mut().queued.pending = false;
                shared.enqueue_direct(&core);
            }
            Left::More if has_had_turn => unfinished.push(core),
            Left::More => {
                // Only the first log of a chunk has room for any batch.
                pending.push_front(core);
                break;
            }
        }
    }
    for core in unfinished {
        let size = core.state.borrow().unstaged_size();
        pending.push_sized(core, size.min(ByteCount::from(CHUNK_SIZE_MAX).0));
    }
    pending.record_served(chunk.payload_size(), waiting);
    chunk
}

/// Allocates and encodes a chunk. The write begins with `before`, which are the bytes from the start of
/// a block up to the chunk.
pub(super) fn build(
    shared: &Shared,
    journal: &Journal,
    drafts: Vec<Draft>,
    start: ChunkPosition,
    before: &[u8],
) -> Built {
    let room = Room {
        start: before.len() + CHUNK_HEADER_SIZE,
        size: ByteCount(journal.remaining()).as_usize() - CHUNK_HEADER_SIZE,
    };
    let pooled_min = aligned_size_min(shared.options.journal_file_size);
    let drafts = align(drafts, room, ByteCount(pooled_min).as_usize());
    let length = CHUNK_HEADER_SIZE + drafts.iter().map(Draft::size).sum::<usize>();
    let slot = journal.allocate(ByteCount::from(length).0, start);
    let mut header = [0; CHUNK_HEADER_SIZE];
    slot.header(length, drafts.len()).write(&mut header);
    let header_of = |it: &Draft| it.frame.header(slot.sequence, it.payload_size(), it.crc);
    let headers: Vec<_> = drafts.iter().map(header_of).collect();
    let mut gather = Gather::with_capacity(2 + 3 * drafts.len());
    gather.copy(before);
    gather.copy(&header);
    for (draft, header) in drafts.iter().zip(&headers) {
        gather.copy(header);
        for piece in &draft.payload {
            gather.push(piece);
        }
        gather.copy(frame_padding(draft.payload_size()));
    }
    Built {
        position: slot.position - ByteCount::of(before).0,
        buffer: gather.finish(),
    }
}

/// Builds a chunk without frames, whose only purpose is to advance `live_from`.
pub(super) fn empty_chunk(slot: &Slot) -> Built {
    let mut buffer = AlignedBuffer::zeroed(ByteCount(BLOCK_SIZE).as_usize());
    slot.header(CHUNK_HEADER_SIZE, 0).write(&mut buffer);
    Built {
        position: slot.position,
        buffer: buffer.into(),
    }
}
