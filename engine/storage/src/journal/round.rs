//! Group commit. A round collects the pending data of all logs into one chunk, writes and syncs it,
//! and then wakes the waiters.
//!
//! Only one round is in flight at a time. Appends that arrive meanwhile form the next round.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::{AlignedBuffer, Either, Gather, Queue, Synced, Task, WriteBuffer};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount, Monotonic};

use super::align::{Room, align};
use super::chunk::{CHUNK_ALIGNMENT, CHUNK_HEADER_SIZE};
use super::draft::{self, Budget, Draft, Left, Staged};
use super::ring::{ChunkPosition, Journal, Slot};
use crate::config::{aligned_size_min, journalled_size_max};
use crate::error::Offline;
use crate::format::{frame_padding, frame_size};
use crate::mutants::{self, Mutant};
use crate::scheduling::{Linger, Pass, Round, RoundPacer};
use crate::shared::Shared;

/// The maximum size of a chunk, unless a single batch is larger.
const CHUNK_SIZE_MAX: usize = 1024 * 1024;

/// The ring should have twice this much space for each log with frames in the current file.
const RING_SIZE_PER_LOG: u64 = 64 * 1024;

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
struct Chunk {
    drafts: Vec<Draft>,
    staged: Vec<Staged>,
}

/// An encoded chunk, padded to whole blocks.
struct Built {
    slot: Slot,
    buffer: WriteBuffer,
    /// The end of the chunk in the buffer, rounded up to the chunk alignment.
    end: usize,
}

/// An in-flight sync of deferred chunks.
struct DeferredSync {
    task: Task<io::Result<()>>,
    began: Monotonic,
    /// The counter of the last chunk that the sync covers.
    counter: u64,
    staged: Vec<Staged>,
}

/// Runs the rounds of a shard until its store is closed. Fails if the store goes offline.
pub(crate) async fn run_rounds(shared: Rc<Shared>, journal: Rc<Journal>) -> Result<(), Offline> {
    let pacer = RoundPacer::new(shared.options.syncs_per_second_max);
    let mut rounds = Rounds {
        shared,
        journal,
        deferred: Deferred::default(),
        deferred_sync: None,
        pacer,
        has_remainder: false,
    };
    loop {
        rounds.wait().await?;
        rounds.shared.check_online()?;
        if rounds.shared.queues.pending.is_empty() {
            rounds.sync_deferred().await?;
            if rounds.shared.is_drained() {
                return Ok(());
            }
            continue;
        }
        let due = rounds.linger().await;
        rounds.round(due).await?;
        rounds.sync_deferred().await?;
        runtime::yield_briefly_if_due().await;
    }
}

struct Rounds {
    shared: Rc<Shared>,
    journal: Rc<Journal>,
    deferred: Deferred,
    deferred_sync: Option<DeferredSync>,
    pacer: RoundPacer,
    /// Whether the last chunk had no room for some appends, which the backlog no longer counts.
    has_remainder: bool,
}

impl Rounds {
    /// Waits until there is work, a deferred sync completes, or the next deferred sync is due.
    async fn wait(&mut self) -> Result<(), Offline> {
        let work = self.shared.queues.pending.wait();
        if let Some(sync) = &mut self.deferred_sync {
            if let Either::Left(synced) = runtime::race(&mut sync.task, work).await {
                self.end_deferred_sync(synced)?;
            }
            return Ok(());
        }
        match self.deferred.due() {
            None if self.shared.is_drained() || self.shared.check_online().is_err() => {}
            None => work.await,
            Some(due) => {
                runtime::race(work, runtime::sleep_until(due)).await;
            }
        }
        Ok(())
    }

    /// On a busy shard or a limited disk, gives more appends time to join the round. Returns the
    /// deadline of that wait.
    async fn linger(&self) -> Option<Monotonic> {
        let backlog = &self.shared.queues.backlog;
        if self.shared.is_closing() || self.has_remainder {
            return None;
        }
        let now = runtime::now();
        let linger = if self.shared.writes.expects_direct_frames() && !backlog.has_payload() {
            Linger::for_direct_writes(now)
        } else {
            self.pacer.linger(now, backlog.count())?
        };
        backlog.linger(linger).await;
        let waited = runtime::now().since(now);
        self.shared.count(|counters| counters.linger_time += waited);
        Some(linger.until)
    }

    async fn round(&mut self, due: Option<Monotonic>) -> Result<(), Offline> {
        let carried = self.shared.queues.backlog.take();
        let chunk = self.collect();
        self.has_remainder = !self.shared.queues.pending.is_empty();
        if chunk.drafts.is_empty() {
            if !self.shared.queues.pending.is_empty() {
                self.next_file().await?;
            }
            return Ok(());
        }
        let began = runtime::now();
        let payload: usize = chunk.drafts.iter().map(Draft::payload_size).sum();
        let payload = ByteCount::from(payload);
        let defers = may_defer(&chunk.staged);
        let built = self.build(chunk.drafts, defers);
        self.shared.count(|counters| {
            counters.rounds += 1;
            counters.journal_written_bytes += built.buffer.size().0;
            counters.copied_bytes += built.buffer.copied_size().0;
            counters.journal_payload_bytes += payload.0;
        });
        // Deferred chunks share their blocks.
        let size = if defers { payload } else { built.buffer.size() };
        self.shared.add_journal_write(began, size.0);
        if defers {
            return self.defer(built, chunk.staged).await;
        }
        if mutants::is_on(Mutant::AcknowledgeBeforeSync) {
            for staged in &chunk.staged {
                staged
                    .core
                    .journaled(staged.end, staged.truncations, Synced::Yes);
            }
        }
        let counter = built.slot.sequence.counter;
        // Recovery stops at the first missing chunk, so all earlier chunks must be synced along
        // with this one.
        self.finish_deferred_sync().await?;
        let measured = self.shared.writes.measure(Pass::OneOfTwo, payload.0);
        if self.deferred.is_empty() {
            self.write(&built.slot, built.buffer, Synced::Yes).await?;
        } else {
            self.write(&built.slot, built.buffer, Synced::No).await?;
            let synced = built.slot.file.file.sync_data();
            self.check(self.shared.writes.awaited(synced).await)?;
            let deferred = self.deferred.take();
            self.complete(deferred);
        }
        measured.finish();
        let ended = runtime::now();
        let round = Round {
            due,
            began,
            ended,
            size: payload.0,
            carried,
            arrived: self.shared.queues.backlog.count(),
            busy_time: runtime::busy_time(),
        };
        self.pacer
            .record(round, &mut self.shared.layout.sync_limit());
        self.end_sync(counter, ended.since(began), chunk.staged);
        let layout = &self.shared.layout;
        layout.scheduler().observe_round(began, ended, payload.0);
        Ok(())
    }

    /// Takes as many frames from the pending logs as fit into one chunk and the current file.
    fn collect(&self) -> Chunk {
        let block = ByteCount(BLOCK_SIZE).as_usize();
        let remaining = ByteCount(self.journal.remaining()).as_usize() / block * block;
        let remaining = remaining.saturating_sub(CHUNK_HEADER_SIZE);
        let mut budget = Budget {
            size: remaining.min(CHUNK_SIZE_MAX - CHUNK_HEADER_SIZE),
            first_size: remaining,
        };
        let ordinal = self.journal.ordinal();
        let mut chunk = Chunk {
            drafts: Vec::new(),
            staged: Vec::new(),
        };
        while let Some(core) = self.shared.queues.pending.take() {
            let is_new =
                core.state.borrow().journal_files.back().map(|file| file.0) != Some(ordinal);
            // On a full disk, a direct write could wait for space, and markers would wait for it.
            let direct_size_min = (!self.shared.space.is_full())
                .then(|| crate::segment::direct_size_min(&self.shared, &core));
            let (staged, left) = draft::take(
                &core,
                ordinal,
                direct_size_min,
                &mut budget,
                &mut chunk.drafts,
            );
            if staged.is_some() && is_new {
                self.journal.record_log(&core);
            }
            chunk.staged.extend(staged);
            match left {
                Left::Nothing => core.state.borrow_mut().queued.pending = false,
                Left::Direct => {
                    core.state.borrow_mut().queued.pending = false;
                    self.shared.enqueue_direct(&core);
                }
                Left::More => {
                    self.shared.queues.pending.push_front(core);
                    break;
                }
            }
        }
        chunk
    }

    /// Encodes the frames for one write. A deferred chunk is preceded by the existing content of its
    /// first block.
    fn build(&self, drafts: Vec<Draft>, defers: bool) -> Built {
        let (start, before) = if defers {
            (self.deferred.next_position(), &self.deferred.block[..])
        } else {
            (ChunkPosition::NextBlock, &[][..])
        };
        let room = Room {
            start: before.len() + CHUNK_HEADER_SIZE,
            size: ByteCount(self.journal.remaining()).as_usize() - CHUNK_HEADER_SIZE,
        };
        let pooled_min = aligned_size_min(self.shared.options.journal_file_size);
        let drafts = align(drafts, room, ByteCount(pooled_min).as_usize());
        let length = CHUNK_HEADER_SIZE + drafts.iter().map(Draft::size).sum::<usize>();
        let slot = self.journal.allocate(ByteCount::from(length).0, start);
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
        let (buffer, used) = (gather.finish(), before.len() + length);
        let alignment = ByteCount(CHUNK_ALIGNMENT).as_usize();
        let end = used.next_multiple_of(alignment);
        Built { slot, buffer, end }
    }

    /// Writes the blocks that hold a chunk.
    async fn write(&self, slot: &Slot, buffer: WriteBuffer, synced: Synced) -> Result<(), Offline> {
        let should_abort = || self.shared.is_closing();
        let position = block_floor(slot.position);
        let (space, file) = (&self.shared.space, &slot.file.file);
        let written = space.write(should_abort, file, buffer, position, synced);
        self.check(self.shared.writes.awaited(written).await)
    }

    fn check(&self, result: io::Result<()>) -> Result<(), Offline> {
        result.map_err(|error| self.shared.fail("journal write or sync", &error))
    }

    /// Writes a chunk to the page cache and acknowledges it.
    async fn defer(&mut self, built: Built, staged: Vec<Staged>) -> Result<(), Offline> {
        let Built { slot, buffer, end } = built;
        let block = buffer.copy_last_block(end % ByteCount(BLOCK_SIZE).as_usize());
        let size = buffer.size().0;
        self.write(&slot, buffer, Synced::Cached).await?;
        for staged in &staged {
            staged
                .core
                .journaled(staged.end, staged.truncations, Synced::Cached);
        }
        self.deferred.add(runtime::now(), size, staged, &block);
        Ok(())
    }

    /// Starts the sync of the deferred chunks, if it is due.
    async fn sync_deferred(&mut self) -> Result<(), Offline> {
        if self.shared.is_closing() {
            return self.sync_all().await;
        }
        let is_full = self.deferred.is_full();
        let is_old = self.deferred.due().is_some_and(|due| runtime::now() >= due);
        if is_full {
            self.finish_deferred_sync().await?;
        }
        if (is_full || is_old) && self.deferred_sync.is_none() {
            self.begin_deferred_sync();
        }
        Ok(())
    }

    fn begin_deferred_sync(&mut self) {
        let (written, counter) = self.journal.current();
        let sync = async move { written.file.sync_data().await };
        self.deferred_sync = Some(DeferredSync {
            task: runtime::spawn(Queue::Latency, sync),
            began: runtime::now(),
            counter,
            staged: self.deferred.take(),
        });
    }

    /// Waits for the in-flight deferred sync, if there is one.
    async fn finish_deferred_sync(&mut self) -> Result<(), Offline> {
        let Some(sync) = &mut self.deferred_sync else {
            return Ok(());
        };
        let synced = self.shared.writes.awaited(&mut sync.task).await;
        self.end_deferred_sync(synced)
    }

    fn end_deferred_sync(&mut self, synced: io::Result<()>) -> Result<(), Offline> {
        let sync = self.deferred_sync.take().expect("a sync is in flight");
        self.check(synced)?;
        self.end_sync(sync.counter, runtime::now().since(sync.began), sync.staged);
        Ok(())
    }

    /// Completes the chunks up to `counter` after a sync.
    fn end_sync(&self, counter: u64, took: Duration, staged: Vec<Staged>) {
        self.journal.mark_synced(counter);
        self.shared.count(|counters| {
            counters.syncs += 1;
            counters.sync_latencies.record(took);
        });
        self.complete(staged);
        self.shared.tails.relieve_pressure(&self.shared.queues);
    }

    /// Syncs every chunk written so far.
    async fn sync_all(&mut self) -> Result<(), Offline> {
        self.finish_deferred_sync().await?;
        if !self.deferred.is_empty() {
            self.begin_deferred_sync();
            self.finish_deferred_sync().await?;
        }
        Ok(())
    }

    /// Completes a synced round: advances each log's durable end and wakes the waiters for control
    /// entries.
    fn complete(&self, staged: Vec<Staged>) {
        for staged in staged {
            staged
                .core
                .journaled(staged.end, staged.truncations, Synced::Yes);
            self.shared.queues.enqueue_by_size(&staged.core);
            for done in staged.done {
                if done.send(()).is_err() {
                    tracing::trace!("a control entry has no waiter");
                }
            }
        }
    }

    /// Switches to the next file, waiting for one if none is free.
    async fn next_file(&mut self) -> Result<(), Offline> {
        self.sync_all().await?;
        self.want_size();
        let mut chunk_size = u64::MAX;
        let mut has_stalled = false;
        loop {
            self.shared.check_online()?;
            let changed = self.journal.changed.changed();
            // The ring shrinks during the wait if it keeps files for an offline log.
            chunk_size = chunk_size.min(self.room_needed());
            match self.journal.begin_file(&self.shared, chunk_size).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => return Err(self.shared.fail("journal head", &error)),
            }
            if let Some(slot) = self.journal.allocate_last_block() {
                let counter = slot.sequence.counter;
                let buffer = empty_chunk(&slot);
                self.write(&slot, buffer, Synced::Yes).await?;
                self.journal.mark_synced(counter);
                continue;
            }
            if !has_stalled {
                has_stalled = true;
                self.shared.count(|counters| counters.journal_stalls += 1);
                let (size, _, _) = self.journal.sizes();
                self.want_up_to(size * 2);
            }
            let stopped = runtime::race(self.shared.until_offline(), self.until_stuck_in_close());
            runtime::race(changed, stopped).await;
        }
    }

    /// Returns the space for chunks that the next file must have. A ring keeps using small files until it
    /// has two usual ones, or until a batch does not even fit an empty file.
    fn room_needed(&self) -> u64 {
        let file_size = self.shared.options.journal_file_size;
        if self.journal.sizes().0 < 2 * file_size.0 && self.journal.active_logs() > 0 {
            // The other half lets the head grow.
            small_file_room(file_size) / 2
        } else {
            chunk_size_max(file_size)
        }
    }

    /// Takes a closing store offline if its last rounds wait for a file that the disk has no space for.
    async fn until_stuck_in_close(&self) {
        let shared = &self.shared;
        while !(shared.is_closing() && shared.space.is_full()) || self.journal.has_other() {
            shared.unblocked().await;
        }
        shared.fail("journal growth", &io::ErrorKind::StorageFull.into());
    }

    /// Requests a ring that is large enough for each active log to accumulate a worthwhile write
    /// between checkpoints.
    fn want_size(&self) {
        let logs =
            u64::try_from(self.journal.active_logs()).expect("the log count fits in 64 bits");
        self.want_up_to(logs * RING_SIZE_PER_LOG * 2);
    }

    fn want_up_to(&self, size: u64) {
        let size_max = self.shared.options.journal_size_max.0;
        self.journal.want(size.min(size_max));
    }
}

/// Returns whether no append or control entry in a round waits for its sync.
fn may_defer(staged: &[Staged]) -> bool {
    let waits =
        |staged: &Staged| staged.core.state.borrow().needs_sync() || !staged.done.is_empty();
    !staged.iter().any(waits)
}

/// Builds a chunk without frames, whose only purpose is to advance `live_from`.
fn empty_chunk(slot: &Slot) -> WriteBuffer {
    let mut buffer = AlignedBuffer::zeroed(ByteCount(BLOCK_SIZE).as_usize());
    slot.header(CHUNK_HEADER_SIZE, 0).write(&mut buffer);
    buffer.into()
}

/// The longest time for which a deferred chunk waits for its sync to start.
const AGE_MAX: Duration = Duration::from_millis(50);

/// The number of deferred bytes that triggers a sync.
const SIZE_MAX: u64 = 1024 * 1024;

/// The chunks that were written to the page cache since the last sync began. No append waits for
/// their sync.
///
/// Each such chunk directly follows the previous one, in the same block, so that a small round
/// costs only a copy and the disk receives many rounds at once. A block is never rewritten once its
/// sync has begun.
#[derive(Debug, Default)]
struct Deferred {
    /// The time at which the first chunk was written, or `None` if there are no chunks.
    since: Option<Monotonic>,
    size: u64,
    staged: Vec<Staged>,
    /// The used part of the last block, which precedes the next chunk.
    block: Vec<u8>,
}

impl Deferred {
    fn is_empty(&self) -> bool {
        self.since.is_none()
    }

    fn next_position(&self) -> ChunkPosition {
        if self.is_empty() {
            ChunkPosition::NextBlock
        } else {
            ChunkPosition::Adjacent
        }
    }

    /// Adds a chunk of `size` bytes. `block` is the new content of the last block.
    fn add(&mut self, now: Monotonic, size: u64, staged: Vec<Staged>, block: &[u8]) {
        self.since.get_or_insert(now);
        self.size += size;
        self.staged.extend(staged);
        self.block.clear();
        self.block.extend_from_slice(block);
    }

    /// Returns the deadline for starting a sync.
    fn due(&self) -> Option<Monotonic> {
        self.since.map(|since| since.after(AGE_MAX))
    }

    /// Returns whether the unsynced data has reached the amount that a power failure may lose.
    fn is_full(&self) -> bool {
        self.size >= SIZE_MAX
    }

    /// Takes all chunks for a sync that is about to start.
    fn take(&mut self) -> Vec<Staged> {
        std::mem::take(self).staged
    }
}
