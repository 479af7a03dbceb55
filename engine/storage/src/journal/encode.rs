//! Collects the pending frames of a shard's logs into a chunk, and encodes it for a write.

use std::rc::Rc;

use runtime::{AlignedBuffer, Gather, WriteBuffer};
use smallvec::SmallVec;
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount};

use super::align::{Room, align};
use super::chunk::CHUNK_HEADER_SIZE;
use super::draft::{self, Budget, Draft, Left, Staged};
use super::ring::{ChunkPosition, Journal, Slot};
use crate::config::{aligned_size_min, journalled_size_max};
use crate::format::{frame_padding, frame_size};
use crate::shared::Shared;
use crate::state::LogCore;

/// The maximum size of a chunk, unless a single batch is larger.
const CHUNK_SIZE_MAX: usize = 1024 * 1024;

/// The room that the first log of a chunk leaves for small appends, even if that exceeds the maximum.
const SMALL_ROOM: usize = 32 * 1024;

/// A chunk starts with room for up to this many logs.
const EXPECTED_LOGS_MAX: usize = 256;

/// The most that a log of [`Logs::Tiny`] has waiting.
const TINY_SIZE_MAX: usize = 2 * 1024;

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

/// The logs that a chunk is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logs {
    All,
    /// Those that may use the end of a full ring: coordinators, and logs with little or very little waiting.
    Small,
    Tiny,
}

fn is_among(core: &LogCore, logs: Logs) -> bool {
    let state = core.state.borrow();
    let is_small = logs == Logs::Small || state.config.is_internal;
    let size_max = if is_small { SMALL_ROOM } else { TINY_SIZE_MAX };
    let mut size = 0;
    state.tail.from(state.offsets.staged()).all(|batch| {
        size += batch.bytes.len();
        size <= size_max
    })
}

/// Takes as many frames from the pending logs as fit into a chunk of at most `room` bytes.
pub(super) fn collect(shared: &Shared, journal: &Journal, room: u64, logs: Logs) -> Chunk {
    let room = ByteCount(room).as_usize().saturating_sub(CHUNK_HEADER_SIZE);
    let mut budget = Budget {
        size: room.min(CHUNK_SIZE_MAX - CHUNK_HEADER_SIZE),
        first_size: room,
    };
    let pending = &shared.queues.pending;
    let (waiting, mut unfinished) = (pending.len(), Vec::new());
    let mut chunk = Chunk {
        drafts: Vec::with_capacity(waiting.min(EXPECTED_LOGS_MAX)),
        staged: Vec::with_capacity(waiting.min(EXPECTED_LOGS_MAX)),
    };
    let next = || match logs {
        Logs::All => pending.take(),
        Logs::Small | Logs::Tiny => pending.take_if(|it| is_among(it, logs)),
    };
    while let Some(core) = next() {
        let turns = chunk.staged.len();
        let left = take_turn(shared, journal, &core, &mut budget, &mut chunk);
        let has_had_turn = chunk.staged.len() > turns;
        if has_had_turn && turns == 0 && budget.size < SMALL_ROOM {
            let used: usize = chunk.drafts.iter().map(Draft::size).sum();
            budget.size = budget.size.max(SMALL_ROOM.min(room - used));
        }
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
        let debt = pending.debt_of(core.state.borrow().queued.served_to);
        pending.push_sized(core, debt);
    }
    pending.record_served(chunk.payload_size(), waiting);
    chunk
}

/// Adds a log's frames to a chunk.
fn take_turn(
    shared: &Shared,
    journal: &Journal,
    core: &Rc<LogCore>,
    budget: &mut Budget,
    chunk: &mut Chunk,
) -> Left {
    let ordinal = journal.ordinal();
    let is_new = core.state.borrow().journal_files.back().map(|file| file.0) != Some(ordinal);
    // On a full disk, a direct write could wait for space, and markers would wait for it.
    let direct_size_min =
        (!shared.space.is_full()).then(|| crate::segment::direct_size_min(shared, core));
    let before = chunk.drafts.len();
    let (staged, left) = draft::take(core, ordinal, direct_size_min, budget, &mut chunk.drafts);
    if let Some(staged) = staged {
        if is_new {
            journal.record_log(core);
        }
        let size: usize = chunk
            .drafts
            .iter()
            .skip(before)
            .map(Draft::payload_size)
            .sum();
        let queued = &mut core.state.borrow_mut().queued;
        queued.served_to =
            (shared.queues.pending).charge(queued.served_to, ByteCount::from(size).0);
        chunk.staged.push(staged);
    }
    left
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
    let seed = slot.sequence.crc_seed();
    let header_of = |it: &Draft| it.header(seed);
    let headers: SmallVec<_, 2> = drafts.iter().map(header_of).collect();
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
