//! Builds a log's frames for a round from its pending control entries and its tail.

use std::rc::Rc;

use runtime::{Piece, Sender};
use smallvec::SmallVec;
use types::{ByteCount, Offset};

use crate::format::{Entry, FRAME_HEADER_SIZE, Frame, frame_size};
use crate::mutants::{self, Mutant};
use crate::state::{LogCore, LogState};

/// The batches of a frame. Among many logs, most have one.
pub(crate) type Payload = SmallVec<Piece, 1>;

/// A frame to be written, with its payload.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) frame: Frame,
    pub(crate) payload: Payload,
    /// The checksum of the payload.
    pub(crate) crc: u32,
}

impl Draft {
    pub(super) fn payload_size(&self) -> usize {
        match self.frame.entry {
            Entry::Data(extent) => ByteCount(extent.size.into()).as_usize(),
            _ => 0,
        }
    }

    pub(super) fn header(&self, seed: u32) -> [u8; FRAME_HEADER_SIZE] {
        let size = self.payload.iter().map(|it| it.len()).sum();
        self.frame.header(seed, size, self.crc)
    }

    /// Returns the size of the frame in its chunk.
    pub(super) fn size(&self) -> usize {
        frame_size(self.payload_size())
    }
}

/// One log's share of a round, which is completed when the round is synced.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) core: Rc<LogCore>,
    /// The journal has all of the log below this offset.
    pub(crate) end: Offset,
    /// The bytes of the batches, including those that were written directly.
    pub(crate) size: u64,
    /// The log's truncation count when the frames were staged.
    pub(crate) truncations: u32,
    /// The waiters for control entries in this round.
    pub(crate) done: Vec<Sender<()>>,
    /// The number of those entries that later batches must not overtake.
    pub(crate) barriers: usize,
}

/// The space that remains in a chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The bytes available for frames.
    pub(crate) size: usize,
    /// The bytes available for the chunk's first frame. This lets a large batch have a chunk to
    /// itself.
    pub(crate) first_size: usize,
}

/// The work that a log has left after a round has taken its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Left {
    Nothing,
    /// Batches that must be written directly to their segment first.
    Direct,
    /// Frames that did not fit.
    More,
}

/// Takes the frames of a log that fit the budget, and marks them as staged in the journal file
/// `ordinal`. A run of at least `direct_size_min` bytes is left for a direct write. With `None`,
/// only a batch that is too large for the journal is.
///
/// Control entries precede batches, except for those that must wait until the log reaches a certain
/// offset. Consecutive batches of the same segment and epoch share one frame. A batch is never
/// split between chunks, so every chunk ends at a valid log end.
pub(crate) fn take(
    core: &Rc<LogCore>,
    ordinal: u64,
    direct_size_min: Option<u64>,
    budget: &mut Budget,
    drafts: &mut Vec<Draft>,
) -> (Option<Staged>, Left) {
    if core.check_online().is_err() {
        return (None, Left::Nothing);
    }
    let state = &mut *core.state.borrow_mut();
    let incarnation = core.id.incarnation;
    let (mut done, mut barriers, mut size) = (Vec::new(), 0, 0);
    let before = drafts.len();
    let left = loop {
        let (entry, payload) = if let Some(index) = next_control(state) {
            if !budget.take(0) {
                break Left::More;
            }
            let control = state.controls.remove(index).expect("it was just found");
            done.push(control.done);
            barriers += usize::from(control.entry.is_barrier());
            (control.entry, Payload::new())
        } else if state.offsets.staged() == state.offsets.end() {
            assert!(
                state.controls.is_empty(),
                "every entry can be staged at the log end"
            );
            break Left::Nothing;
        } else if let Some(entry) = direct_entry(state) {
            if !budget.take(0) {
                break Left::More;
            }
            (entry, Payload::new())
        } else if state.offsets.staged() >= state.due_to {
            break Left::Nothing;
        } else if goes_direct(state, direct_size_min) {
            break Left::Direct;
        } else {
            match take_run(state, budget) {
                Some(run) => run,
                None => break Left::More,
            }
        };
        stage(state, &entry);
        if let Entry::Data(extent) | Entry::Direct { extent, .. } = entry {
            size += u64::from(extent.size);
        }
        let frame = Frame { incarnation, entry };
        let batches = payload.iter().map(|batch| &batch[..]);
        let crc = batches.fold(0, record::crc_append_batch);
        drafts.push(Draft {
            frame,
            payload,
            crc,
        });
    };
    if drafts.len() == before {
        return (None, left);
    }
    record_journal_file(state, ordinal);
    let staged = Staged {
        core: Rc::clone(core),
        end: state.offsets.staged(),
        size,
        truncations: state.truncations,
        done,
        barriers,
    };
    (Some(staged), left)
}

/// Returns the index of the first control entry that can be staged now.
fn next_control(state: &LogState) -> Option<usize> {
    let mut controls = state.controls.iter();
    controls.position(|control| control.entry.needs() <= state.offsets.staged())
}

impl Budget {
    /// Reserves space for a frame. Returns `false` if it does not fit.
    fn take(&mut self, payload: usize) -> bool {
        let size = frame_size(payload);
        if size > self.size.max(self.first_size) {
            return false;
        }
        self.size = self.size.saturating_sub(size);
        self.first_size = 0;
        true
    }

    /// Grows the last reserved frame by `more` bytes. Returns `false` if they do not fit.
    fn extend(&mut self, payload: usize, more: usize) -> bool {
        let size = frame_size(payload + more) - frame_size(payload);
        if size > self.size {
            return false;
        }
        self.size -= size;
        true
    }
}

/// Returns whether the next batches are written directly to their segment instead of the journal.
fn goes_direct(state: &LogState, size_min: Option<u64>) -> bool {
    if state.direct.is_writing {
        return true;
    }
    let is_too_large = || state.unstaged_run().next().is_some_and(|it| it.is_direct);
    let Some(size_min) = size_min else {
        return is_too_large();
    };
    if state.tail.size() < size_min {
        return false;
    }
    let mut size = 0;
    state.unstaged_run().any(|batch| {
        size += batch.size();
        size >= size_min
    })
}

/// Returns a direct entry for the next batches, if they are already in their segment.
fn direct_entry(state: &LogState) -> Option<Entry> {
    let run = state.direct.written.as_ref();
    let run = run.filter(|run| run.first >= state.offsets.staged())?;
    let extent = state.extent_of(state.offsets.staged(), run.batches.iter())?;
    Some(Entry::Direct {
        extent,
        crc: run.crc,
    })
}

/// Takes as many consecutive batches from `staged` on as fit.
fn take_run(state: &LogState, budget: &mut Budget) -> Option<(Entry, Payload)> {
    let (mut payload, mut size) = (Payload::new(), 0);
    let fitting = state.unstaged_run().take_while(|batch| {
        let more = batch.bytes.len();
        let fits = match size {
            0 => budget.take(more),
            _ => !batch.is_direct && budget.extend(size, more),
        };
        if fits {
            size += more;
            payload.push(batch.bytes.clone());
        }
        fits
    });
    let extent = state.extent_of(state.offsets.staged(), fitting)?;
    Some((Entry::Data(extent), payload))
}

/// Applies an entry to the log's `staged` offset and to its row in the end table.
fn stage(state: &mut LogState, entry: &Entry) {
    match entry {
        Entry::Data(extent) | Entry::Direct { extent, .. } => {
            state.offsets.stage(extent.first..extent.next);
            let sets_flag = extent.was_unsynced
                && !state.staged_end.was_unsynced
                && !mutants::is_on(Mutant::SpoolOvertakesFlag);
            if sets_flag || state.staged_end.is_untouched() {
                // A power failure must not take the flag together with the records, and a replay of the spool
                // skips a log that is in no journal.
                state.must_sync_to = state.must_sync_to.max(extent.next);
            }
        }
        Entry::Truncate { .. } | Entry::Begin { .. } | Entry::Compact { .. } => {
            state.has_unapplied_change = true;
        }
        Entry::Start { .. }
        | Entry::Segment { .. }
        | Entry::Epoch { .. }
        | Entry::Tombstones { .. } => {}
    }
    state.staged_end.apply(entry);
}

/// Records that the journal file has this log's frames up to `staged`.
fn record_journal_file(state: &mut LogState, ordinal: u64) {
    match state.journal_files.back_mut() {
        Some((last, end)) if *last == ordinal => *end = state.offsets.staged(),
        _ => state
            .journal_files
            .push_back((ordinal, state.offsets.staged())),
    }
}
