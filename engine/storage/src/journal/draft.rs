//! What a log gives to a round: frames, built from its waiting entries and its tail.

use std::rc::Rc;

use bytes::Bytes;
use runtime::Sender;
use types::Offset;

use crate::config::Durability;
use crate::frame::{Entry, Extent, Frame, frame_size};
use crate::log_core::{LogCore, LogState};
use crate::tail::TailBatch;

/// A frame to be written, with its payload.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) frame: Frame,
    pub(crate) payload: Vec<Bytes>,
}

/// What one log has in a round, to be told of when it is synced.
#[derive(Debug)]
pub(crate) struct Placed {
    pub(crate) core: Rc<LogCore>,
    /// Everything below is in the journal.
    pub(crate) end: Offset,
    /// The log's count of truncations then.
    pub(crate) truncations: u32,
    /// Those who wait for an entry of this round.
    pub(crate) done: Vec<Sender<()>>,
}

/// What is left in a chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// Frames may take so many bytes.
    pub(crate) size: usize,
    /// The first frame of a chunk may take so many: a large batch has a chunk of its own.
    pub(crate) first_size: usize,
    /// A run of so many bytes goes straight to its segment.
    pub(crate) direct_size_min: u64,
}

/// What a log has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Left {
    Nothing,
    /// Batches that their segment has to have first.
    Direct,
    /// More than fitted.
    More,
}

/// Takes from a log what fits the budget, and notes it as placed in the journal file `ordinal`.
///
/// Entries come before batches, but for those that say where the log has come to. Batches of one segment
/// and epoch that follow each other become one frame; a batch is never split, so that the end of every
/// frame is an end of the log.
pub(crate) fn take(
    core: &Rc<LogCore>,
    ordinal: u64,
    budget: &mut Budget,
    drafts: &mut Vec<Draft>,
) -> (Option<Placed>, Left) {
    if core.check_online().is_err() {
        return (None, Left::Nothing);
    }
    let state = &mut *core.state.borrow_mut();
    let incarnation = core.id.incarnation;
    let mut done = Vec::new();
    let before = drafts.len();
    let left = loop {
        let (entry, payload) = if let Some(index) = next_control(state) {
            if !budget.take(0) {
                break Left::More;
            }
            let control = state.controls.remove(index).expect("it was just found");
            done.push(control.done);
            (control.entry, Vec::new())
        } else if state.placed == state.end {
            assert!(state.controls.is_empty(), "the log has come to its end");
            break Left::Nothing;
        } else if let Some(entry) = direct_entry(state) {
            if !budget.take(0) {
                break Left::More;
            }
            (entry, Vec::new())
        } else if goes_direct(state, budget.direct_size_min) {
            break Left::Direct;
        } else {
            match take_run(state, budget) {
                Some(run) => run,
                None => break Left::More,
            }
        };
        place(state, &entry);
        let frame = Frame { incarnation, entry };
        drafts.push(Draft { frame, payload });
    };
    if drafts.len() == before {
        return (None, left);
    }
    note_file(state, ordinal);
    let placed = Placed {
        core: Rc::clone(core),
        end: state.placed,
        truncations: state.truncations,
        done,
    };
    (Some(placed), left)
}

/// Returns the first entry that may be placed now.
fn next_control(state: &LogState) -> Option<usize> {
    let mut controls = state.controls.iter();
    controls.position(|control| control.entry.needs() <= state.placed)
}

impl Budget {
    /// Takes room for a frame; `false` if there is none.
    fn take(&mut self, payload: usize) -> bool {
        let size = frame_size(payload);
        if size > self.size.max(self.first_size) {
            return false;
        }
        self.size = self.size.saturating_sub(size);
        self.first_size = 0;
        true
    }

    /// Makes the frame that room was taken for larger; `false` if there is no room.
    fn extend(&mut self, payload: usize, more: usize) -> bool {
        let size = frame_size(payload + more) - frame_size(payload);
        if size > self.size {
            return false;
        }
        self.size -= size;
        true
    }
}

/// Returns whether the next batches are written to their segment, and not to the journal.
fn goes_direct(state: &LogState, size_min: u64) -> bool {
    if state.direct.is_writing {
        return true;
    }
    if state.tail.size() < size_min {
        return false;
    }
    if state.config.durability == Durability::Os {
        // Nobody is to wait for a sync that can be avoided.
        return state.unplaced_run().next().is_some_and(|it| it.is_direct);
    }
    let mut size = 0;
    state.unplaced_run().any(|batch| {
        size += batch.size();
        size >= size_min
    })
}

/// Names the next batches, if their segment has them already.
fn direct_entry(state: &LogState) -> Option<Entry> {
    let run = state.direct.written.as_ref();
    let run = run.filter(|run| run.first >= state.placed)?;
    let extent = extent_of(state, run.batches.iter())?;
    Some(Entry::Direct {
        extent,
        crc: run.crc,
    })
}

/// Takes the batches from `placed` on that stand one behind the other and fit.
fn take_run(state: &LogState, budget: &mut Budget) -> Option<(Entry, Vec<Bytes>)> {
    let (mut payload, mut size) = (Vec::new(), 0);
    let fitting = state.unplaced_run().take_while(|batch| {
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
    let extent = extent_of(state, fitting)?;
    Some((Entry::Data(extent), payload))
}

/// Describes batches from `placed` on; `None` if there is none.
fn extent_of<'a>(
    state: &LogState,
    mut batches: impl Iterator<Item = &'a TailBatch>,
) -> Option<Extent> {
    let first = batches.next()?;
    let mut extent = Extent {
        segment: first.segment,
        position: first.position,
        size: size_of_extent(first.bytes.len()),
        first: first.first,
        next: first.next,
        epoch: first.epoch,
        has_producers: first.has_producer,
        has_gaps: first.first > state.placed,
        told_watermark: None,
    };
    for batch in batches {
        extent.size += size_of_extent(batch.bytes.len());
        extent.has_gaps |= batch.first > extent.next;
        extent.has_producers |= batch.has_producer;
        extent.next = batch.next;
    }
    extent.told_watermark = state.watermark_below(extent.next);
    Some(extent)
}

fn size_of_extent(size: usize) -> u32 {
    u32::try_from(size).expect("neither a chunk nor a batch is that large")
}

/// Moves the log's placed mark, and its row of the end table, over an entry.
fn place(state: &mut LogState, entry: &Entry) {
    match entry {
        Entry::Data(extent) | Entry::Direct { extent, .. } => state.placed = extent.next,
        Entry::Truncate { .. } | Entry::Begin { .. } | Entry::Compact { .. } => {
            state.change_due = true;
        }
        Entry::Start { .. }
        | Entry::Segment { .. }
        | Entry::Epoch { .. }
        | Entry::Tombstones { .. } => {}
    }
    state.placed_end.apply(entry);
}

/// Notes that the journal file has frames of this log, up to its placed mark.
fn note_file(state: &mut LogState, ordinal: u64) {
    match state.journal_files.back_mut() {
        Some((last, end)) if *last == ordinal => *end = state.placed,
        _ => state.journal_files.push_back((ordinal, state.placed)),
    }
}
