//! The commit rounds: what all logs have waiting, one write, one sync, then all are told.
//!
//! Rounds form by themselves: what is appended while one is being synced makes up the next. One
//! round is in flight at a time, and is one chunk.

use std::io;
use std::rc::Rc;

use runtime::{AlignedBuffer, Either, Queue, Synced, Task};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount, Monotonic};

use super::chunk::{CHUNK_ALIGNMENT, CHUNK_HEADER_SIZE, ChunkHeader};
use super::deferred::Deferred;
use super::draft::{self, Budget, Draft, Left, Placed};
use super::ring::{Journal, Place, Slot};
use crate::config::Durability;
use crate::config::journalled_size_max;
use crate::error::Offline;
use crate::frame::frame_size;
use crate::mutants::{self, Mutant};
use crate::pace::Pace;
use crate::shared::Shared;

/// A chunk is not made larger than this, unless one batch is.
const CHUNK_SIZE_MAX: usize = 1024 * 1024;

/// For each log with frames in the newest file, the ring should have so much, and twice that.
const RING_SIZE_PER_LOG: u64 = 64 * 1024;

/// Returns from which size on a second sync costs less than to write batches twice (decision 0031).
fn direct_size_min(file_size: ByteCount) -> u64 {
    file_size.0 / 8
}

/// Returns the bytes that the chunk of the largest batch takes in its file.
pub(crate) fn chunk_size_max(file_size: ByteCount) -> u64 {
    let overhead = ByteCount::from(CHUNK_HEADER_SIZE + frame_size(0)).0;
    block_ceil(journalled_size_max(file_size) + overhead)
}

/// One chunk before it is written.
struct Chunk {
    drafts: Vec<Draft>,
    placed: Vec<Placed>,
}

/// A chunk ready to be written, with whole blocks around it.
struct Built {
    slot: Slot,
    buffer: AlignedBuffer,
    /// Where in the buffer the chunk ends, rounded up to where another could begin.
    end: usize,
}

/// A sync of deferred chunks that is under way.
struct DeferredSync {
    task: Task<io::Result<()>>,
    began: Monotonic,
    /// The last chunk that it covers.
    counter: u64,
    placed: Vec<Placed>,
}

/// Runs the rounds of a shard until its store is closed.
///
/// *Errors*: why the store went offline.
pub(crate) async fn run_rounds(shared: Rc<Shared>, journal: Rc<Journal>) -> Result<(), Offline> {
    let mut rounds = Rounds {
        shared,
        journal,
        deferred: Deferred::default(),
        deferred_sync: None,
        pace: Pace::new(),
    };
    loop {
        rounds.wait().await?;
        rounds.shared.check_online()?;
        if rounds.shared.pending.is_empty() {
            rounds.sync_deferred().await?;
            if rounds.shared.has_run_dry() {
                return Ok(());
            }
            continue;
        }
        rounds.gather().await;
        rounds.round().await?;
        rounds.sync_deferred().await?;
        runtime::yield_if_due().await;
    }
}

struct Rounds {
    shared: Rc<Shared>,
    journal: Rc<Journal>,
    deferred: Deferred,
    deferred_sync: Option<DeferredSync>,
    pace: Pace,
}

impl Rounds {
    /// Waits for work, for the end of a deferred sync, or for the time of the next.
    async fn wait(&mut self) -> Result<(), Offline> {
        let work = self.shared.pending.wait();
        if let Some(sync) = &mut self.deferred_sync {
            if let Either::Left(synced) = runtime::race(&mut sync.task, work).await {
                self.end_deferred_sync(synced)?;
            }
            return Ok(());
        }
        match self.deferred.due() {
            None if self.shared.has_run_dry() => {}
            None => work.await,
            Some(due) => {
                runtime::race(work, runtime::sleep_until(due)).await;
            }
        }
        Ok(())
    }

    /// Gives others time to join the round, if the shard is busy.
    async fn gather(&self) {
        let arrivals = &self.shared.arrivals;
        if self.shared.is_closing() {
            return;
        }
        if let Some(gather) = self.pace.gather(runtime::now(), arrivals.count()) {
            arrivals.gather(gather).await;
        }
    }

    async fn round(&mut self) -> Result<(), Offline> {
        let carried = self.shared.arrivals.take();
        let chunk = self.collect();
        if chunk.drafts.is_empty() {
            if !self.shared.pending.is_empty() {
                self.next_file().await?;
            }
            return Ok(());
        }
        let began = runtime::now();
        let payload: usize = payload_size(&chunk.drafts);
        let defers = may_defer(&chunk.placed);
        let built = self.build(&chunk.drafts, defers);
        drop(chunk.drafts);
        self.shared.counters.count(|counters| {
            counters.rounds += 1;
            counters.journal_written_bytes += ByteCount::from(built.buffer.len()).0;
            counters.journal_payload_bytes += ByteCount::from(payload).0;
        });
        if defers {
            return self.defer(built, chunk.placed).await;
        }
        if mutants::is_on(Mutant::AcknowledgeBeforeSync) {
            for placed in &chunk.placed {
                placed.core.journal_synced(placed.end, placed.truncations);
            }
        }
        let counter = built.slot.sequence.counter;
        // Behind a hole this round would be lost: what stands before it is synced with it.
        self.finish_deferred_sync().await?;
        if self.deferred.is_empty() {
            self.write(&built.slot, built.buffer, Synced::Yes).await?;
        } else {
            self.write(&built.slot, built.buffer, Synced::No).await?;
            self.check(built.slot.file.file.sync_data().await)?;
            let deferred = self.deferred.take();
            self.tell(deferred);
        }
        let ended = runtime::now();
        let arrived = self.shared.arrivals.count();
        self.pace.note(began, ended, carried, arrived);
        self.journal.note_synced(counter);
        self.shared.counters.count_sync(ended.since(began));
        self.tell(chunk.placed);
        self.shared.relieve_pressure();
        Ok(())
    }

    /// Takes what the waiting logs have, as far as it fits a chunk and the current file.
    fn collect(&self) -> Chunk {
        let block = ByteCount(BLOCK_SIZE).as_usize();
        let room = ByteCount(self.journal.room()).as_usize() / block * block;
        let room = room.saturating_sub(CHUNK_HEADER_SIZE);
        let mut budget = Budget {
            size: room.min(CHUNK_SIZE_MAX - CHUNK_HEADER_SIZE),
            first_size: room,
            direct_size_min: direct_size_min(self.shared.options.journal_file_size),
        };
        let ordinal = self.journal.ordinal();
        let mut chunk = Chunk {
            drafts: Vec::new(),
            placed: Vec::new(),
        };
        while let Some(core) = self.shared.pending.take() {
            let is_new =
                core.state.borrow().journal_files.back().map(|file| file.0) != Some(ordinal);
            let (placed, left) = draft::take(&core, ordinal, &mut budget, &mut chunk.drafts);
            if placed.is_some() && is_new {
                self.journal.note_log(&core);
            }
            chunk.placed.extend(placed);
            match left {
                Left::Nothing => core.state.borrow_mut().listed.pending = false,
                Left::Direct => {
                    core.state.borrow_mut().listed.pending = false;
                    self.shared.enlist_direct(&core);
                }
                Left::More => {
                    self.shared.pending.push_front(core);
                    break;
                }
            }
        }
        chunk
    }

    /// Copies the frames into one aligned buffer; before a deferred chunk comes the rest of its block.
    fn build(&self, drafts: &[Draft], defers: bool) -> Built {
        let frames: usize = drafts
            .iter()
            .map(|draft| frame_size(draft_size(draft)))
            .sum();
        let length = CHUNK_HEADER_SIZE + frames;
        let (place, before) = if defers {
            (self.deferred.next_place(), self.deferred.block())
        } else {
            (Place::NextBlock, &[][..])
        };
        let slot = self.journal.place(ByteCount::from(length).0, place);
        let header = ChunkHeader {
            sequence: slot.sequence,
            length: u32::try_from(length).expect("a chunk fits its file"),
            frame_count: u32::try_from(drafts.len()).expect("a chunk has room for fewer frames"),
            live_from: slot.live_from,
            durable_through: slot.durable_through,
        };
        let used = before.len() + length;
        let size = ByteCount(block_ceil(ByteCount::from(used).0)).as_usize();
        let buffer = AlignedBuffer::filled(size, |buffer| {
            let (block, chunk) = buffer
                .split_at_mut_checked(before.len())
                .expect("the buffer was made for both");
            block.copy_from_slice(before);
            header.write(chunk);
            let (_, mut rest) = chunk
                .split_at_mut_checked(CHUNK_HEADER_SIZE)
                .expect("a chunk has its header at least");
            for draft in drafts {
                let payload = draft.payload.iter().map(|bytes| &bytes[..]);
                rest = draft.frame.write(slot.sequence, payload, rest);
            }
            used
        });
        let alignment = ByteCount(CHUNK_ALIGNMENT).as_usize();
        let end = used.next_multiple_of(alignment);
        Built { slot, buffer, end }
    }

    /// Writes the blocks that hold a chunk.
    async fn write(
        &self,
        slot: &Slot,
        buffer: AlignedBuffer,
        synced: Synced,
    ) -> Result<(), Offline> {
        let gives_up = || self.shared.is_closing();
        let position = block_floor(slot.position);
        let (space, file) = (&self.shared.space, &slot.file.file);
        let written = space.write(gives_up, file, buffer, position, synced);
        self.shared.writing_since.set(Some(runtime::now()));
        let written = written.await;
        self.shared.writing_since.set(None);
        self.check(written)
    }

    fn check(&self, result: io::Result<()>) -> Result<(), Offline> {
        result.map_err(|error| self.shared.fail("journal write or sync", &error))
    }

    /// Writes a chunk into the page cache: that acknowledges it.
    async fn defer(&mut self, built: Built, placed: Vec<Placed>) -> Result<(), Offline> {
        let Built { slot, buffer, end } = built;
        let last_block = ByteCount(block_floor(ByteCount::from(end).0)).as_usize();
        let block = buffer.get(last_block..end).unwrap_or_default().to_vec();
        let size = ByteCount::from(buffer.len()).0;
        self.write(&slot, buffer, Synced::Cached).await?;
        for placed in &placed {
            placed.core.journal_written(placed.end, placed.truncations);
        }
        self.deferred.add(runtime::now(), size, placed, &block);
        Ok(())
    }

    /// Begins the sync of what was deferred, if it is due.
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
            placed: self.deferred.take(),
        });
    }

    /// Waits for the sync that is under way, if one is.
    async fn finish_deferred_sync(&mut self) -> Result<(), Offline> {
        let Some(sync) = &mut self.deferred_sync else {
            return Ok(());
        };
        let synced = (&mut sync.task).await;
        self.end_deferred_sync(synced)
    }

    fn end_deferred_sync(&mut self, synced: io::Result<()>) -> Result<(), Offline> {
        let sync = self.deferred_sync.take().expect("it was under way");
        self.check(synced)?;
        self.journal.note_synced(sync.counter);
        self.shared
            .counters
            .count_sync(runtime::now().since(sync.began));
        self.tell(sync.placed);
        self.shared.relieve_pressure();
        Ok(())
    }

    /// Syncs every chunk that was written.
    async fn sync_all(&mut self) -> Result<(), Offline> {
        self.finish_deferred_sync().await?;
        if !self.deferred.is_empty() {
            self.begin_deferred_sync();
            self.finish_deferred_sync().await?;
        }
        Ok(())
    }

    /// Tells the logs, and those who wait for their entries, that a round is synced.
    fn tell(&self, placed: Vec<Placed>) {
        for placed in placed {
            placed.core.journal_synced(placed.end, placed.truncations);
            self.shared.enlist_by_size(&placed.core);
            for done in placed.done {
                if done.send(()).is_err() {
                    tracing::trace!("nobody waits for an entry any more");
                }
            }
        }
    }

    /// Goes on to the next file; waits for one if none is free.
    async fn next_file(&mut self) -> Result<(), Offline> {
        self.sync_all().await?;
        self.want_size();
        let chunk_size = chunk_size_max(self.shared.options.journal_file_size);
        let mut has_stalled = false;
        loop {
            self.shared.check_online()?;
            let changed = self.journal.changed.changed();
            match self.journal.begin_file(&self.shared, chunk_size).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => return Err(self.shared.fail("journal head", &error)),
            }
            if let Some(slot) = self.journal.place_last() {
                let counter = slot.sequence.counter;
                let buffer = empty_chunk(&slot);
                self.write(&slot, buffer, Synced::Yes).await?;
                self.journal.note_synced(counter);
                continue;
            }
            if !has_stalled {
                has_stalled = true;
                self.shared
                    .counters
                    .count(|counters| counters.journal_stalls += 1);
                let (size, _, _) = self.journal.sizes();
                self.want_up_to(size * 2);
            }
            runtime::race(changed, self.shared.ended()).await;
        }
    }

    /// Asks for a ring that gives each active log time to gather a piece worth writing.
    fn want_size(&self) {
        let logs = u64::try_from(self.journal.active_logs()).expect("logs are counted in memory");
        self.want_up_to(logs * RING_SIZE_PER_LOG * 2);
    }

    fn want_up_to(&self, size: u64) {
        let size_max = self.shared.options.journal_size_max.0;
        self.journal.want(size.min(size_max));
    }
}

/// Returns whether nobody in a round waits for its sync.
fn may_defer(placed: &[Placed]) -> bool {
    let waits = |placed: &Placed| {
        let durability = placed.core.state.borrow().config.durability;
        durability == Durability::Group || !placed.done.is_empty()
    };
    !placed.iter().any(waits)
}

/// Builds a chunk that says from where on the journal is needed, and nothing else.
fn empty_chunk(slot: &Slot) -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(ByteCount(BLOCK_SIZE).as_usize());
    let header = ChunkHeader {
        sequence: slot.sequence,
        length: u32::try_from(CHUNK_HEADER_SIZE).expect("a header is small"),
        frame_count: 0,
        live_from: slot.live_from,
        durable_through: slot.durable_through,
    };
    header.write(&mut buffer);
    buffer
}

fn draft_size(draft: &Draft) -> usize {
    draft.payload.iter().map(bytes::Bytes::len).sum()
}

fn payload_size(drafts: &[Draft]) -> usize {
    drafts.iter().map(draft_size).sum()
}
