//! The ring of journal files, and the order in which they are used.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use runtime::{AlignedBuffer, File, Synced, Watch};
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, Monotonic};

use super::chunk::{CHUNK_ALIGNMENT, ChunkHeader};
use super::head::{Head, head_size};
use super::remains::Remains;
use crate::format::{LogEnd, Run, Sequence};
use crate::mutants::{self, Mutant};
use crate::scheduling::Patience;
use crate::shared::Shared;
use crate::state::LogCore;

/// The number of logs that are listed for a head between two chances to yield.
const ROWS_PER_STEP: usize = 512;

/// A file is checkpointed once its first frame is this old, because the scrubber does not read the journal,
/// and deleted records must leave it.
const AGE_MAX: Duration = Duration::from_mins(1);

/// A write that a quiet journal needs, and would not make by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upkeep {
    /// A head in another file, because the current one cannot be checkpointed.
    NextFile,
    /// A chunk that proves the sync of the last one, and tells a replay to skip the checkpointed files.
    Chunk,
}

#[derive(Debug)]
pub(crate) struct JournalFile {
    /// The number in the file's name.
    pub(crate) index: u64,
    pub(crate) file: File,
    pub(crate) path: PathBuf,
    /// The size in bytes. Every block has been written at least once.
    pub(crate) size: u64,
    pub(crate) remains: RefCell<Remains>,
    /// Whether a seal or an erasure is writing to the file.
    pub(super) is_busy: Watch<bool>,
}

impl JournalFile {
    pub(crate) fn new(index: u64, file: File, path: PathBuf, size: u64) -> Self {
        Self {
            index,
            file,
            path,
            size,
            remains: RefCell::default(),
            is_busy: Watch::new(false),
        }
    }

    pub(super) async fn until_idle(&self) {
        self.is_busy.wait_until(|is_busy| !is_busy).await;
    }
}

/// A file whose frames may be needed for a replay.
#[derive(Debug)]
pub(crate) struct LiveFile {
    pub(crate) file: Rc<JournalFile>,
    /// Incremented each time a file comes into use. Logs refer to the file by this number.
    pub(crate) ordinal: u64,
    /// The counter of the file's head.
    pub(crate) first_counter: u64,
    /// The logs that have frames in the file, without duplicates.
    pub(crate) logs: Vec<Rc<LogCore>>,
    /// The time from which the file is due for a checkpoint, if it has records of any use.
    old_at: Option<Monotonic>,
}

/// The position in the current file and the sequence number that are allocated to a chunk.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) position: u64,
    pub(crate) sequence: Sequence,
    pub(crate) live_from: u64,
    pub(crate) durable_through: u64,
}

impl Slot {
    pub(super) fn header(&self, length: usize, frame_count: usize) -> ChunkHeader {
        ChunkHeader {
            sequence: self.sequence,
            length: u32::try_from(length).expect("a chunk fits its file"),
            frame_count: u32::try_from(frame_count).expect("the frame count fits in 32 bits"),
            live_from: self.live_from,
            durable_through: self.durable_through,
        }
    }
}

/// The start of a chunk relative to the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkPosition {
    /// At the next block, because direct I/O writes whole blocks.
    NextBlock,
    /// Directly after the previous chunk, whose last block is rewritten.
    Adjacent,
}

#[derive(Debug)]
struct State {
    /// Files that may be overwritten.
    free: Vec<Rc<JournalFile>>,
    /// Free files that are too small to reuse and have not been deleted yet.
    undersized: Vec<Rc<JournalFile>>,
    /// Checkpointed files, each with the last counter allocated at the time. A file becomes free
    /// once a later counter is synced.
    retired: Vec<(Rc<JournalFile>, u64)>,
    /// Files that a replay may need, oldest first. The last one is being written.
    live: VecDeque<LiveFile>,
    /// The first block of the current file, for its seal.
    header: Vec<u8>,
    /// The index for the name of the next new file.
    next_index: u64,
    next_ordinal: u64,
    /// The last allocated sequence number.
    sequence: Sequence,
    /// The end of the last chunk in the current file.
    position: u64,
    /// The last counter that is synced.
    durable_through: u64,
    /// The total size of the files.
    size: u64,
    /// The size that the ring should grow to.
    wanted_size: u64,
    /// The minimum size of a file that can hold a head and the largest chunk.
    needed_file_size: u64,
    upkeep: Option<Upkeep>,
}

impl State {
    fn next_slot(&mut self, size: u64, start: ChunkPosition) -> Slot {
        self.sequence = self.sequence.next();
        let position = match start {
            ChunkPosition::NextBlock => block_ceil(self.position),
            ChunkPosition::Adjacent => self.position.next_multiple_of(CHUNK_ALIGNMENT),
        };
        self.position = position + size;
        let live = self.live.back().expect("a ring has a current file");
        assert!(self.position <= live.file.size);
        Slot {
            position,
            sequence: self.sequence,
            live_from: self.live_from(),
            durable_through: self.durable_through,
        }
    }

    fn end_use(&self) {
        if let Some(current) = self.live.back() {
            current.file.remains.borrow_mut().end_use(self.position);
        }
    }

    /// Returns the oldest counter that a replay needs.
    fn live_from(&self) -> u64 {
        let oldest = self.live.front();
        oldest.map_or(self.sequence.counter, |oldest| oldest.first_counter)
    }

    /// Returns the size of the live files, counting only the used part of the current one.
    fn live_size(&self) -> u64 {
        let before = self.live.len().saturating_sub(1);
        let full: u64 = self.live.iter().take(before).map(|l| l.file.size).sum();
        full + self.position
    }

    /// Returns whether much of the ring is live and there is a full file to checkpoint. A ring that
    /// keeps up with its growth counts with the size that it may reach.
    fn is_checkpoint_due(&self) -> bool {
        let size = if self.free.is_empty() {
            self.size / 2
        } else {
            crate::sizing::live_size_max(self.size.max(self.wanted_size), self.live.len())
        };
        self.live.len() >= 2 && self.live_size() >= size
    }

    /// Removes free files that can no longer hold a head and the largest chunk, because logs were
    /// added or an earlier run had other options. If they still counted towards the ring's size,
    /// they would prevent growth and checkpoints, and no other file could become free. The growth
    /// task deletes them.
    fn drop_undersized(&mut self) -> bool {
        let before = self.size;
        let needed = self.needed_file_size;
        for undersized in self.free.extract_if(.., |file| file.size < needed) {
            self.size -= undersized.size;
            self.undersized.push(undersized);
        }
        self.size < before
    }

    /// Frees the files that were checkpointed before the synced head or chunk `counter` was
    /// allocated (rule 3).
    fn free_retired(&mut self, counter: u64) -> bool {
        let before = self.retired.len();
        let (free, retired) = std::mem::take(&mut self.retired)
            .into_iter()
            .partition(|&(_, retired_at)| retired_at < counter);
        self.retired = retired;
        self.free.extend(Vec::into_iter(free).map(|(file, _)| file));
        self.retired.len() < before
    }
}

/// The ring of one shard's journal files.
#[derive(Debug)]
pub(crate) struct Journal {
    state: RefCell<State>,
    /// Changes when a file becomes free or live, or when the ring should grow.
    pub(crate) changed: Watch<u64>,
    /// Whether the last chunk has records, or a file has been retired since.
    pub(super) needs_chunk: Watch<bool>,
    /// The end of the last write with records.
    pub(super) written_at: Cell<Monotonic>,
}

impl Journal {
    /// Creates the ring for a new run. The caller must call [`Journal::begin_file`] next.
    ///
    /// `first` receives the first head, after which `others` may be overwritten. Without it, the first
    /// round waits until the ring has grown.
    pub(crate) fn new(
        run: Run,
        first: Option<JournalFile>,
        others: Vec<JournalFile>,
        next_index: u64,
    ) -> Self {
        let size = first
            .iter()
            .chain(&others)
            .map(|file| file.size)
            .sum::<u64>();
        let state = State {
            free: first.into_iter().map(Rc::new).collect(),
            undersized: Vec::new(),
            retired: others.into_iter().map(|file| (Rc::new(file), 0)).collect(),
            live: VecDeque::new(),
            header: Vec::new(),
            next_index,
            next_ordinal: 0,
            sequence: Sequence { run, counter: 0 },
            position: 0,
            durable_through: 0,
            size,
            wanted_size: size,
            needed_file_size: 0,
            upkeep: None,
        };
        Self {
            state: RefCell::new(state),
            changed: Watch::new(0),
            needs_chunk: Watch::new(false),
            written_at: Cell::new(Monotonic::ZERO),
        }
    }

    pub(crate) fn notify_changed(&self) {
        self.changed.update(|changes| *changes += 1);
    }

    /// Returns the ordinal of the file being written.
    pub(crate) fn ordinal(&self) -> u64 {
        let state = self.state.borrow();
        state.live.back().map_or(0, |live| live.ordinal)
    }

    /// Returns the bytes remaining in the current file, excluding the last block, which is reserved
    /// for [`Journal::allocate_last_block`].
    pub(crate) fn remaining(&self) -> u64 {
        let state = self.state.borrow();
        let size = state.live.back().map_or(0, |live| live.file.size);
        size.saturating_sub(block_ceil(state.position) + BLOCK_SIZE)
    }

    /// Allocates the last block of a full file, if a chunk there would free another file.
    ///
    /// Without this, a file that was checkpointed while no file was free could never be marked as
    /// obsolete, because the next head would itself need a free file.
    pub(crate) fn allocate_last_block(&self) -> Option<Slot> {
        let is_useful = {
            let state = self.state.borrow();
            let size = state.live.back().map_or(0, |live| live.file.size);
            block_ceil(state.position) + BLOCK_SIZE <= size && self.has_usable_retired()
        };
        is_useful.then(|| self.next_slot(BLOCK_SIZE, ChunkPosition::NextBlock))
    }

    /// Returns the place for an empty chunk that ends the journal. It is not allocated, because a
    /// closing head may take its counter instead.
    ///
    /// Returns `None` if the current file has no chunk, or already has an empty one in its last block.
    pub(super) fn closing_slot(&self) -> Option<(Rc<JournalFile>, Slot)> {
        let state = self.state.borrow();
        let live = state.live.back()?;
        let slot = Slot {
            position: block_ceil(state.position),
            sequence: state.sequence.next(),
            live_from: state.live_from(),
            durable_through: state.durable_through,
        };
        let has_chunk = state.sequence.counter > live.first_counter;
        let fits = slot.position + BLOCK_SIZE <= live.file.size;
        (has_chunk && fits).then(|| (Rc::clone(&live.file), slot))
    }

    /// Allocates the next `size` bytes of the current file, and the next sequence number.
    ///
    /// Panics if they do not fit.
    pub(crate) fn allocate(&self, size: u64, start: ChunkPosition) -> Slot {
        assert!(size <= self.remaining());
        self.next_slot(size, start)
    }

    fn next_slot(&self, size: u64, start: ChunkPosition) -> Slot {
        let was_due = self.state.borrow().is_checkpoint_due();
        let slot = self.state.borrow_mut().next_slot(size, start);
        if !was_due && self.state.borrow().is_checkpoint_due() {
            self.notify_changed();
        }
        slot
    }

    /// Records that a log has frames in the current file.
    pub(crate) fn record_log(&self, core: &Rc<LogCore>) {
        let mut state = self.state.borrow_mut();
        let live = state.live.back_mut().expect("a ring has a current file");
        live.logs.push(Rc::clone(core));
    }

    /// Records that frames or copies have been written to the current file.
    pub(super) fn record_write(&self, now: Monotonic) {
        self.written_at.set(now);
        if !self.needs_chunk.get() {
            self.needs_chunk.set(true);
        }
        let mut state = self.state.borrow_mut();
        let live = state.live.back_mut().expect("a ring has a current file");
        if live.file.remains.borrow_mut().add_records(now) {
            live.old_at = live.old_at.or_else(|| old_after(now));
            drop(state);
            self.notify_changed();
        }
    }

    /// Returns the files that may be overwritten.
    pub(super) fn free_files(&self) -> Vec<Rc<JournalFile>> {
        let state = self.state.borrow();
        [&state.free[..], &state.undersized].concat()
    }

    /// Returns the files that a replay may need, except for the current one.
    pub(super) fn full_files(&self) -> Vec<Rc<JournalFile>> {
        let state = self.state.borrow();
        let before = state.live.iter().rev().skip(1).map(|live| &live.file);
        let retired = state.retired.iter().map(|(file, _)| file);
        before.chain(retired).map(Rc::clone).collect()
    }

    /// Ends the use of the current file, after which nothing may be allocated. Returns it and its end.
    pub(super) fn end_use(&self) -> (Rc<JournalFile>, u64) {
        let state = self.state.borrow();
        state.end_use();
        (self.current().0, state.position)
    }

    /// Returns the time from which a file is due for a checkpoint because of its age.
    pub(super) fn old_at(&self) -> Option<Monotonic> {
        self.state.borrow().live.iter().find_map(|it| it.old_at)
    }

    /// Asks the rounds for a write. The caller must wake them.
    pub(super) fn request(&self, upkeep: Upkeep) {
        let mut state = self.state.borrow_mut();
        // A head does all that a chunk would.
        if state.upkeep != Some(Upkeep::NextFile) {
            state.upkeep = Some(upkeep);
        }
    }

    /// Returns whether the next synced chunk frees a file of the needed size.
    pub(super) fn has_usable_retired(&self) -> bool {
        let state = self.state.borrow();
        (state.retired.iter()).any(|(file, _)| file.size >= state.needed_file_size)
    }

    pub(super) fn has_upkeep(&self) -> bool {
        self.state.borrow().upkeep.is_some()
    }

    pub(super) fn take_upkeep(&self) -> Option<Upkeep> {
        self.state.borrow_mut().upkeep.take()
    }

    /// Returns how long checkpoints and growth may pause. A third of the ring is free when a checkpoint begins.
    pub(super) fn patience(&self) -> Patience {
        let state = self.state.borrow();
        Patience::with_room(state.size.saturating_sub(state.live_size()), state.size / 3)
    }

    /// Records that everything up to `counter` is synced.
    pub(crate) fn mark_synced(&self, counter: u64) {
        let frees = {
            let state = &mut *self.state.borrow_mut();
            assert!(counter >= state.durable_through);
            assert!(counter <= state.sequence.counter);
            state.durable_through = counter;
            state.free_retired(counter)
        };
        if frees {
            self.notify_changed();
        }
    }

    /// Returns the current file and the last counter allocated in it.
    pub(crate) fn current(&self) -> (Rc<JournalFile>, u64) {
        let state = self.state.borrow();
        let live = state.live.back().expect("a ring has a current file");
        (Rc::clone(&live.file), state.sequence.counter)
    }

    /// Returns the current file and its first block, or `None` before the first head.
    pub(super) fn current_header(&self) -> Option<(Rc<JournalFile>, Vec<u8>)> {
        let state = self.state.borrow();
        let live = state.live.back()?;
        Some((Rc::clone(&live.file), state.header.clone()))
    }

    /// Starts using a free file, by writing and syncing a head with the ends of all logs.
    ///
    /// The caller must have synced every chunk, and must not allocate any meanwhile. Returns
    /// `false` if no file is free, in which case the ring has to grow.
    pub(crate) async fn begin_file(&self, shared: &Shared, chunk_size: u64) -> io::Result<bool> {
        let mut ends = Vec::with_capacity(shared.logs.count());
        for core in shared.logs.all() {
            ends.push(core.state.borrow().row());
            // Only a chunk moves the end of a log, so other tasks may run in between.
            if ends.len() % ROWS_PER_STEP == 0 {
                runtime::yield_briefly_if_due().await;
            }
        }
        let head_size = head_size(ends.len());
        let needed = head_size + chunk_size + BLOCK_SIZE;
        let before = std::mem::replace(&mut self.state.borrow_mut().needed_file_size, needed);
        if self.state.borrow_mut().drop_undersized() || needed < before {
            self.notify_changed();
        }
        // This covers every copy that the caller will not repeat (rule 7).
        let synced = shared.layout.exchange(|it| it.written());
        let Some((file, head, ordinal)) = self.take_free(ends, synced) else {
            return Ok(false);
        };
        let mut buffer = AlignedBuffer::zeroed(ByteCount(head_size).as_usize());
        head.write(&mut buffer);
        let header = buffer.split_at(ByteCount(BLOCK_SIZE).as_usize()).0.to_vec();
        let should_abort = || shared.is_closing();
        file.until_idle().await;
        let space = &shared.space;
        space
            .write(should_abort, &file.file, buffer, 0, Synced::Yes)
            .await?;
        {
            let state = &mut *self.state.borrow_mut();
            state.end_use();
            let has_older = file.remains.borrow().has_older();
            state.header = header;
            state.upkeep = None;
            state.position = head_size;
            state.durable_through = head.sequence.counter;
            state.free_retired(head.sequence.counter);
            state.live.push_back(LiveFile {
                file,
                ordinal,
                first_counter: head.sequence.counter,
                logs: Vec::new(),
                old_at: old_after(runtime::coarse_now()).filter(|_| has_older),
            });
        }
        self.notify_changed();
        Ok(true)
    }

    fn take_free(
        &self,
        ends: Vec<LogEnd>,
        synced: Vec<u64>,
    ) -> Option<(Rc<JournalFile>, Head, u64)> {
        let state = &mut *self.state.borrow_mut();
        // Rule 2: everything before the head is synced.
        assert_eq!(state.durable_through, state.sequence.counter);
        if state.free.is_empty() {
            return None;
        }
        let file = state.free.remove(0);
        assert!(file.size >= state.needed_file_size);
        file.remains.borrow_mut().begin_use();
        self.needs_chunk.set(false);
        state.sequence = state.sequence.next();
        let ordinal = state.next_ordinal;
        state.next_ordinal += 1;
        let head = Head {
            sequence: state.sequence,
            live_from: state.live_from(),
            ends,
            synced,
        };
        Some((file, head, ordinal))
    }

    /// Requests that the ring grow to at least `size` bytes.
    pub(crate) fn want(&self, size: u64) {
        let grows = {
            let mut state = self.state.borrow_mut();
            let grows = size > state.wanted_size;
            state.wanted_size = state.wanted_size.max(size);
            grows
        };
        if grows {
            self.notify_changed();
        }
    }

    /// Returns the ring's current size, its wanted size, and the minimum usable file size.
    pub(crate) fn sizes(&self) -> (u64, u64, u64) {
        let state = self.state.borrow();
        (state.size, state.wanted_size, state.needed_file_size)
    }

    /// Cancels pending growth when the disk is full.
    pub(crate) fn stop_wanting(&self) {
        let mut state = self.state.borrow_mut();
        let was_due = state.is_checkpoint_due();
        state.wanted_size = state.size;
        let is_new = !was_due && state.is_checkpoint_due();
        drop(state);
        if is_new {
            self.notify_changed();
        }
    }

    pub(super) fn free_count(&self) -> usize {
        self.state.borrow().free.len()
    }

    /// Returns the size of the ring's smallest file.
    pub(super) fn file_size_min(&self) -> u64 {
        let state = self.state.borrow();
        let live = state.live.iter().map(|live| &live.file);
        let retired = state.retired.iter().map(|(file, _)| file);
        let files = state.free.iter().chain(retired).chain(live);
        files.map(|file| file.size).min().unwrap_or(0)
    }

    /// Returns whether a file of the needed size is free.
    pub(crate) fn has_free(&self) -> bool {
        let state = self.state.borrow();
        state
            .free
            .iter()
            .any(|file| file.size >= state.needed_file_size)
    }

    /// Returns whether a file of the needed size is free or can become free. The current file does
    /// not count.
    pub(crate) fn has_other(&self) -> bool {
        let state = self.state.borrow();
        let before = state.live.iter().rev().skip(1).map(|live| &live.file);
        let retired = state.retired.iter().map(|(file, _)| file);
        let mut others = state.free.iter().chain(retired).chain(before);
        others.any(|file| file.size >= state.needed_file_size)
    }

    /// Closes an undersized file and returns its path for deletion.
    pub(crate) fn take_undersized(&self) -> Option<PathBuf> {
        let undersized = self.state.borrow_mut().undersized.pop();
        undersized.map(|file| file.path.clone())
    }

    /// Allocates the index for a new file.
    pub(crate) fn take_index(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        let index = state.next_index;
        state.next_index += 1;
        index
    }

    pub(crate) fn add_file(&self, file: JournalFile) {
        {
            let mut state = self.state.borrow_mut();
            state.size += file.size;
            state.free.push(Rc::new(file));
        }
        self.notify_changed();
    }

    /// Returns the size of the live files, counting only the used part of the current one.
    pub(crate) fn live_size(&self) -> u64 {
        self.state.borrow().live_size()
    }

    /// Returns the ordinal and the logs of the oldest live file, if a checkpoint is due and possible.
    pub(crate) fn due_for_checkpoint(&self, is_old: bool) -> Option<(u64, Vec<Rc<LogCore>>)> {
        let state = self.state.borrow();
        let is_due = state.is_checkpoint_due() || (is_old && state.live.len() >= 2);
        let oldest = state.live.front().filter(|_| is_due)?;
        Some((oldest.ordinal, oldest.logs.clone()))
    }

    /// Retires the oldest live file, once all its data is in synced segments.
    ///
    /// Panics if that file is not `ordinal`, or if it is the current file.
    pub(crate) fn retire_oldest(&self, ordinal: u64) {
        {
            let state = &mut *self.state.borrow_mut();
            assert!(state.live.len() >= 2);
            let oldest = state.live.pop_front().expect("at least two files are live");
            assert_eq!(oldest.ordinal, ordinal);
            state.retired.push((oldest.file, state.sequence.counter));
        }
        self.needs_chunk.set(true);
        self.notify_changed();
    }

    /// Returns the index of the oldest live file, and the counters of its head and its last chunk.
    ///
    /// Panics if it is the current file.
    pub(super) fn oldest(&self) -> (u64, RangeInclusive<u64>) {
        let state = self.state.borrow();
        let files = state.live.front().zip(state.live.get(1));
        let (oldest, next) = files.expect("at least two files are live");
        (
            oldest.file.index,
            RangeInclusive::new(oldest.first_counter, next.first_counter - 1),
        )
    }

    /// Takes the oldest live file out of the ring, which then grows by another one.
    pub(super) fn remove_oldest(&self) -> Rc<JournalFile> {
        let file = {
            let state = &mut *self.state.borrow_mut();
            assert!(state.live.len() >= 2);
            let oldest = state.live.pop_front().expect("at least two files are live");
            state.size -= oldest.file.size;
            oldest.file
        };
        self.notify_changed();
        file
    }

    /// Adds a file from [`Self::remove_oldest`] again, as if it had just been checkpointed.
    pub(super) fn take_back(&self, file: Rc<JournalFile>) {
        {
            let state = &mut *self.state.borrow_mut();
            state.size += file.size;
            state.retired.push((file, state.sequence.counter));
        }
        self.needs_chunk.set(true);
        self.notify_changed();
    }

    /// Retires every file but the current one. All data must be in synced segments.
    pub(super) fn retire_full(&self) {
        let state = &mut *self.state.borrow_mut();
        let counter = state.sequence.counter;
        let full = state.live.drain(..state.live.len().saturating_sub(1));
        state.retired.extend(full.map(|live| (live.file, counter)));
    }

    /// Retires every file, so that the next head starts an empty journal.
    ///
    /// All data must be in synced segments, and the caller must allocate nothing but that head.
    pub(crate) fn retire_all(&self) {
        let state = &mut *self.state.borrow_mut();
        let counter = state.sequence.counter;
        state.end_use();
        let live = std::mem::take(&mut state.live);
        let retired = live.into_iter().map(|live| (live.file, counter));
        state.retired.extend(retired);
    }

    /// Returns the number of logs with frames in the current file.
    pub(crate) fn active_logs(&self) -> usize {
        let state = self.state.borrow();
        state.live.back().map_or(0, |live| live.logs.len())
    }
}

fn old_after(now: Monotonic) -> Option<Monotonic> {
    (!mutants::is_on(Mutant::QuietJournalKept)).then(|| now.after(AGE_MAX))
}

#[cfg(test)]
mod tests {
    use runtime::OpenMode;

    use super::*;

    #[test]
    fn a_checkpoint_is_announced_when_half_of_the_ring_fills_within_one_file() {
        runtime::testing::on_sim("ring", |dir| async move {
            let open = async |index: u64, blocks: u64| {
                let path = dir.join(index.to_string());
                let file = File::open(&path, OpenMode::Create).await.unwrap();
                JournalFile::new(index, file, path, blocks * BLOCK_SIZE)
            };
            let run = crate::disk::Layout::new(dir.clone(), 1).run();
            let journal = Journal::new(run, Some(open(0, 2).await), Vec::new(), 2);
            journal.add_file(open(1, 18).await);
            let files = std::mem::take(&mut journal.state.borrow_mut().free);
            let live = files.into_iter().map(|file| LiveFile {
                ordinal: file.index,
                file,
                first_counter: 0,
                logs: Vec::new(),
                old_at: None,
            });
            journal.state.borrow_mut().live.extend(live);

            journal.allocate(7 * BLOCK_SIZE, ChunkPosition::NextBlock);
            assert!(journal.due_for_checkpoint(false).is_none());
            let changes = journal.changed.get();
            journal.allocate(BLOCK_SIZE, ChunkPosition::NextBlock);
            assert!(journal.due_for_checkpoint(false).is_some());
            assert!(journal.changed.get() > changes);
        });
    }
}
