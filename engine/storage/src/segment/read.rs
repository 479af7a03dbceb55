//! Reading a log's segments: finding a place by the index, and answering with ranges.
//!
//! What this run wrote, or has read and checked, is sent by file. Anything else is read past the
//! page cache first, checked batch by batch, and sent from memory: damage is never served, and a
//! cold reader does not push others out of the page cache. So is what would keep more files open for
//! clients than a store may have.
//!
//! A batch that is too large to be held, or for which the reader has no memory, is checked and then sent by file.

use record::{BATCH_HEADER_SIZE, Batches};
use runtime::{Chunk, FileReader};
use types::{ByteCount, Offset};

use super::open::{IndexedSegment, OpenSegment, is_on_disk, length_at, open_at, version};
use super::scan::ScanError;
use super::succession::Leap;
use crate::error::ReadError;
use crate::log_core::{LogCore, LogState, Place};
use crate::read_buffers::ReadKind;
use crate::shared::Shared;

/// How much that is not yet checked is read at a time.
const CHECKED_READ_SIZE_MAX: u64 = 1024 * 1024;

/// How much a short walk reads at a time.
pub(crate) const WALK_PIECE_SIZE: u64 = 16 * 1024;

/// Whether the first batch of a read may be larger than the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstBatch {
    /// It is returned whole, however large: a consumer must get on.
    Whole,
    /// It is returned only if it is within the limit.
    WithinLimit,
}

/// How far a read goes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeLimits {
    pub(crate) size_max: u64,
    pub(crate) until: Offset,
    /// What is done with a first batch that is larger; `None` if the read holds batches already.
    pub(crate) first_batch: Option<FirstBatch>,
    /// How much of the range may be returned in memory; `None` for the broker's own reads, which have no limit.
    pub(crate) memory_max: Option<u64>,
}

impl RangeLimits {
    /// Returns the limits for a range that passes through memory.
    fn for_check(self, can_send_file: bool) -> Self {
        // A read that has nothing yet gets a whole piece by file, because many small reads would cost more.
        let may_go_by_file = can_send_file && self.first_batch.is_some();
        let memory_max = self.memory_max.filter(|_| !may_go_by_file);
        let piece_max = CHECKED_READ_SIZE_MAX.min(memory_max.unwrap_or(u64::MAX));
        Self {
            size_max: self.size_max.min(piece_max),
            ..self
        }
    }
}

/// What a segment has for a read.
#[derive(Debug)]
pub(crate) enum RangeRead {
    /// Batches, and the offset behind the last one.
    Batches(Chunk, Offset),
    /// The same for batches that had to be read and checked for it.
    Checked(Chunk, Offset),
    /// Nothing from the offset on: the read goes on at this one, in the next segment.
    GoOn(Offset),
    /// Nothing within the limits.
    Nothing,
    /// The next batches cannot be sent by file, and need this much memory.
    NeedsMemory(u64),
}

/// Reads batches from the one that holds `from` on, or the first behind it, all from one segment file.
///
/// *Errors*: [`ReadError::Corrupt`] if the first batch is damaged: a range ends before damage.
pub(crate) async fn read_range(
    shared: &Shared,
    core: &LogCore,
    from: Offset,
    limits: RangeLimits,
) -> Result<RangeRead, ReadError> {
    let (kind, length) = {
        let state = core.state.borrow();
        let is_urgent = limits.memory_max.is_none() || continues_verified(&state, from);
        let kind = if is_urgent {
            ReadKind::Urgent
        } else {
            ReadKind::Cold
        };
        (kind, length_at(&state, from))
    };
    let before = version(core);
    let _buffers = shared.reads.reserve(kind, length).await;
    let mut edition = before.0;
    loop {
        let written = {
            let state = core.state.borrow();
            if state.truncations != before.1 || from < state.first_segment {
                return Ok(RangeRead::Nothing);
            }
            (!is_on_disk(&state, from)).then_some(state.written)
        };
        if let Some(written) = written {
            return Ok(RangeRead::GoOn(written));
        }
        let read = read_segment(shared, core, from, limits).await;
        let edition_before = std::mem::replace(&mut edition, version(core).0);
        if read.is_ok() || edition == edition_before {
            return read;
        }
    }
}

/// Returns whether a reader in order has stopped at `from`, before batches that need no check.
fn continues_verified(state: &LogState, from: Offset) -> bool {
    state
        .cursor(from)
        .is_some_and(|Place { segment, position }| {
            let ranges = state.verified.get(&segment);
            ranges.is_some_and(|ranges| ranges.end_from(position) > position)
        })
}

async fn read_segment(
    shared: &Shared,
    core: &LogCore,
    from: Offset,
    limits: RangeLimits,
) -> Result<RangeRead, ReadError> {
    let open = open_at(shared, core, from).await?;
    let (segment, file_end) = (open.index.segment, open.index.end);
    let start = match cursor(core, &open, from) {
        Some(position) => (from, position),
        None => find(&open, from).await?.sound(segment)?,
    };
    let stop = find_stop(&open, start.1, limits.until).await?;
    if stop.1 <= start.1 {
        let is_behind_all = start.1 == file_end.1 && file_end.0 > from;
        return Ok(if is_behind_all {
            RangeRead::GoOn(file_end.0)
        } else {
            RangeRead::Nothing
        });
    }
    let verified = {
        let state = core.state.borrow();
        let ranges = state.verified.get(&segment);
        ranges.map_or(start.1, |ranges| ranges.end_from(start.1))
    };
    let reader = shared.files.lend(&open.file);
    let is_verified = verified >= stop.1.min(start.1.saturating_add(limits.size_max));
    let memory_max = limits.memory_max.unwrap_or(u64::MAX);
    let bounded = if is_verified && reader.is_some() {
        limits
    } else {
        limits.for_check(reader.is_some())
    };
    let Some(end) = choose_end(&open, start, stop, bounded).await? else {
        return Ok(RangeRead::Nothing);
    };
    let length = end.1 - start.1;
    // One batch, larger than is held: it was checked in pieces when its end was looked for.
    let is_large = length > CHECKED_READ_SIZE_MAX && end.1 > verified;
    if is_large {
        note_verified(core, &open, start.1, length);
    }
    let by_file = |reader, end| (file_chunk(reader, start.1, end), end);
    let is_checked = end.1 > verified || reader.is_none();
    let (chunk, end) = match reader {
        Some(reader) if is_large || end.1 <= verified => by_file(reader, end),
        Some(reader) if length > memory_max => {
            by_file(reader, read_checked(core, &open, start, length).await?.1)
        }
        None if length > memory_max => return Ok(RangeRead::NeedsMemory(length)),
        _ => read_checked(core, &open, start, length).await?,
    };
    if end.0 <= from {
        // Index and batches disagree, which takes damage in several headers.
        let position = start.1;
        return Err(ReadError::Corrupt { segment, position });
    }
    note(core, &open, |state| {
        let position = end.1;
        state.note_cursor(end.0, Place { segment, position });
    });
    Ok(if is_checked {
        RangeRead::Checked(chunk, end.0)
    } else {
        RangeRead::Batches(chunk, end.0)
    })
}

fn file_chunk(reader: FileReader, position: u64, (_, end): (Offset, u64)) -> Chunk {
    let length = end - position;
    Chunk::File {
        reader,
        position,
        length,
    }
}

/// Returns the place that a read from `position` must not pass: that of `until`, of damage, or the file's end.
async fn find_stop(
    open: &OpenSegment<'_>,
    position: u64,
    until: Offset,
) -> Result<(Offset, u64), ReadError> {
    if until >= open.index.end.0 {
        return Ok(open.index.end);
    }
    match find(open, until).await? {
        // What is before the damage is answered.
        Reached::Damage(place) if place.1 > position => Ok(place),
        reached => reached.sound(open.index.segment),
    }
}

/// Returns where a reader in order stopped in this segment.
fn cursor(core: &LogCore, open: &OpenSegment<'_>, from: Offset) -> Option<u64> {
    let state = core.state.borrow();
    let is_current = state.edition == open.edition;
    let place = state.cursor(from).filter(|_| is_current)?;
    (place.segment == open.index.segment).then_some(place.position)
}

/// Notes something of a segment's file, unless another one has its place by now.
fn note(core: &LogCore, open: &OpenSegment<'_>, note: impl FnOnce(&mut LogState)) {
    let state = &mut *core.state.borrow_mut();
    if state.edition == open.edition {
        note(state);
    }
}

fn note_verified(core: &LogCore, open: &OpenSegment<'_>, position: u64, length: u64) {
    let segment = open.index.segment;
    note(core, open, |state| {
        state.note_verified(Place { segment, position }, length);
    });
}

/// Returns where a log is cut that is to end at an offset below `written`, and the end that it gets: the
/// first offset of the batch that holds it, or the offset itself if none does.
pub(crate) async fn place_of(
    shared: &Shared,
    core: &LogCore,
    offset: Offset,
) -> Result<(Place, Offset), ReadError> {
    {
        let state = core.state.borrow();
        if !is_on_disk(&state, offset) {
            return Ok((state.written_at, offset));
        }
    }
    let open = open_at(shared, core, offset).await?;
    let segment = open.index.segment;
    let (end, position) = match find(&open, offset).await? {
        Reached::Damage(place) if place.0 == offset => place,
        reached => reached.sound(segment)?,
    };
    Ok((Place { segment, position }, end))
}

/// Where a walk to an offset ends: an offset and its position.
enum Reached {
    Goal((Offset, u64)),
    /// The start of damage that the offset lies in, or cannot be found behind.
    Damage((Offset, u64)),
}

impl Reached {
    fn sound(self, segment: Offset) -> Result<(Offset, u64), ReadError> {
        match self {
            Self::Goal(place) => Ok(place),
            Self::Damage((_, position)) => Err(ReadError::Corrupt { segment, position }),
        }
    }
}

/// Walks from the index to the batch that holds an offset, or the first one behind it; returns where it
/// starts: its first offset, or the offset itself if that lies in a gap before it. What the index knows is
/// not read.
///
/// Damaged batches on the way are passed if it can be told where they end.
async fn find(open: &OpenSegment<'_>, offset: Offset) -> Result<Reached, ReadError> {
    let index = &open.index;
    let entry = index.floor(offset).await?;
    if entry.offset == offset {
        return Ok(Reached::Goal((offset, entry.position)));
    }
    let scanner = open.walk((entry.offset, entry.position), entry.epoch);
    let mut scanner = scanner.with_piece_size(WALK_PIECE_SIZE);
    loop {
        let position = scanner.position();
        match scanner.next().await {
            Ok(Some(found)) if found.next <= offset => {}
            Ok(Some(found)) => return Ok(Reached::Goal((found.first.min(offset), position))),
            Ok(None) => return Ok(Reached::Goal((offset, position))),
            Err(ScanError::Damaged { .. }) => {
                let first = scanner.next_offset();
                let known = index.first_behind(scanner.position()).await?;
                let passed = scanner.pass_damage(known).await;
                let passed = passed.map_err(|error| corrupt(index, error))?;
                if passed.is_none() || scanner.next_offset() > offset {
                    return Ok(Reached::Damage((first, position)));
                }
            }
            Err(error) => return Err(corrupt(index, error)),
        }
    }
}

fn corrupt(index: &IndexedSegment<'_>, error: ScanError) -> ReadError {
    error.in_segment(index.segment)
}

/// Chooses where a range ends: between batches, within the limits if it can be.
async fn choose_end(
    open: &OpenSegment<'_>,
    start: (Offset, u64),
    stop: (Offset, u64),
    limits: RangeLimits,
) -> Result<Option<(Offset, u64)>, ReadError> {
    let position_max = start.1.saturating_add(limits.size_max);
    if stop.1 <= position_max {
        return Ok(Some(stop));
    }
    let entry = open.index.floor_by_position(position_max).await?;
    if entry.position > start.1 {
        return Ok(Some((entry.offset, entry.position)));
    }
    // No entry in between: the batches are larger than the interval, or the limit is small. A read
    // that holds something does without them: the disk would be asked for headers alone.
    let Some(first_batch) = limits.first_batch else {
        return Ok(None);
    };
    let scanner = open.walk(start, open.index.floor(start.0).await?.epoch);
    let mut scanner = scanner.with_piece_size(WALK_PIECE_SIZE);
    let mut end = None;
    while scanner.position() < stop.1 {
        let found = match scanner.next().await {
            Ok(Some(found)) => found,
            Ok(None) => break,
            // What is before the damage is answered.
            Err(ScanError::Damaged { .. }) if end.is_some() => break,
            Err(error) => return Err(corrupt(&open.index, error)),
        };
        let fits = scanner.position() <= position_max;
        if fits || (first_batch == FirstBatch::Whole && end.is_none()) {
            end = Some((found.next, scanner.position()));
        }
        if !fits {
            break;
        }
    }
    Ok(end)
}

/// Reads a range past the page cache and checks every batch; ends before the first damage.
async fn read_checked(
    core: &LogCore,
    open: &OpenSegment<'_>,
    start: (Offset, u64),
    length: u64,
) -> Result<(Chunk, (Offset, u64)), ReadError> {
    let file = &open.file.file;
    // The header behind the range may refute a leap of its last batch.
    let with_header = length + ByteCount::from(BATCH_HEADER_SIZE).0;
    let wanted = ByteCount(with_header.min(open.index.end.1 - start.1));
    let mut bytes = file.read_at(start.1, wanted.as_usize()).await?.into_bytes();
    let mut epoch = open.index.floor(start.0).await?.epoch;
    let mut next = start.0;
    let mut size = 0;
    let range = bytes.get(..ByteCount(length).as_usize());
    let mut batches = Batches::new(range.unwrap_or(&bytes));
    while let Some(Ok(batch)) = batches.next() {
        let Ok(checked) = record::check_stored(batch) else {
            break;
        };
        let (first, end) = (checked.base_offset(), checked.end_offset());
        let of_batch = checked.header().leader_epoch().filter(|of_batch| {
            (epoch..=open.index.epoch_max).contains(of_batch)
                && open.index.succession.allows(next, first, end)
        });
        let Some(of_batch) = of_batch else {
            break;
        };
        let leap = Leap::of((next, epoch), (first, end), of_batch);
        let behind = bytes.get(batches.position()..).unwrap_or_default();
        if leap.is_some_and(|leap| leap.is_refuted_by(behind)) {
            break;
        }
        (next, epoch) = (end, of_batch);
        size = batches.position();
    }
    if size == 0 {
        return Err(ReadError::Corrupt {
            segment: open.index.segment,
            position: start.1,
        });
    }
    bytes.truncate(size);
    let size = ByteCount::from(size).0;
    note_verified(core, open, start.1, size);
    Ok((Chunk::Memory(bytes), (next, start.1 + size)))
}
