//! Reads ranges of batches from a log's segments, using the index to find them.
//!
//! Whatever comes from the disk is validated batch by batch. The broker's own reads use direct I/O,
//! and are returned from memory. A consumer's range is validated in the page cache, and returned as a
//! file range for as long as it stays there. See docs/decisions/0052-checked-reads.md.
//!
//! A batch that is too large to hold in memory, or that exceeds the reader's memory limit, is
//! validated and then returned as a file range.

use record::{BATCH_HEADER_SIZE, Batches};
use runtime::{Caching, Chunk, Digest, FileReader, Unchecked};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::continuity::{Continuity, Jump};
use super::open::{OpenSegment, is_on_disk, length_at, open_at, version};
use super::scan::{ScanError, Scanner, is_epoch_refuted, read_to_send};
use super::write::load_partial;
use crate::disk::ReadKind;
use crate::error::ReadError;
use crate::index::Boundary;
use crate::mutants::{self, Mutant};
use crate::shared::{Shared, health};
use crate::state::{LogCore, LogState, RollBase, SegmentPosition};

/// The maximum amount of unvalidated data that is read at a time.
const CHECKED_READ_SIZE_MAX: u64 = 1024 * 1024;

/// The broker's own reads return a batch of up to this size in memory. A file range is read again
/// when it is sent, and an error then closes the connection that a follower's partitions share.
const OWN_BATCH_SIZE_MAX: u64 = 16 * 1024 * 1024;

/// A smaller range that has just been validated is sent from memory, which saves system calls.
const FILE_RANGE_SIZE_MIN: u64 = 64 * 1024;

/// The most that is read ahead of a consumer.
const READ_AHEAD_MAX: u64 = 8 * 1024 * 1024;

/// The read size for short scans.
pub(crate) const WALK_PIECE_SIZE: u64 = 16 * 1024;

/// Whether the first batch of a read may exceed the size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstBatch {
    /// The batch is returned regardless of its size, so that a consumer can make progress.
    Whole,
    /// The batch is returned only if it is within the limit.
    WithinLimit,
}

/// The limits of a read from one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeLimits {
    pub(crate) size_max: u64,
    pub(crate) until: Offset,
    /// The handling of a first batch that exceeds `size_max`, or `None` if the read already has
    /// batches.
    pub(crate) first_batch: Option<FirstBatch>,
    /// The maximum number of bytes to return in memory. It is `None` for the broker's own reads,
    /// which have no limit.
    pub(crate) memory_max: Option<u64>,
    /// If not, even a large batch is returned in memory.
    pub(crate) may_use_files: bool,
    /// See [`crate::Log::read_for_repair`].
    pub(crate) is_for_repair: bool,
    /// See [`crate::Log::read_whole_blocks`].
    pub(crate) whole_blocks: bool,
    pub(crate) caching: Caching,
}

impl RangeLimits {
    /// Returns the limits for a range that passes through memory.
    fn for_check(self, can_send_file: bool) -> Self {
        // The first range of a read is validated as a full piece and returned as a file range,
        // because many small reads would cost more.
        let may_go_by_file = can_send_file && self.first_batch.is_some();
        let memory_max = self.memory_max.filter(|_| !may_go_by_file);
        let piece_max = CHECKED_READ_SIZE_MAX.min(memory_max.unwrap_or(u64::MAX));
        Self {
            size_max: self.size_max.min(piece_max),
            ..self
        }
    }
}

/// The result of a read from one segment.
#[derive(Debug)]
pub(crate) enum RangeRead {
    /// Batches, and the offset after the last one.
    Batches(Chunk, Offset),
    /// Like `Batches`, but they had to be read from disk and validated.
    Checked(Chunk, Offset),
    /// The segment has nothing from the requested offset on. The read continues at this offset, in
    /// the next segment.
    Continue(Offset),
    /// No batch is within the limits.
    Nothing,
    /// The next batches cannot be returned as a file range, and need this much memory.
    NeedsMemory(u64),
}

/// Reads batches from one segment, starting with the one that contains `from` or the next one after
/// it.
///
/// The range ends before any damage. Fails with [`ReadError::Corrupt`] if the first batch is
/// damaged.
pub(crate) async fn read_range(
    shared: &Shared,
    core: &LogCore,
    from: Offset,
    mut limits: RangeLimits,
) -> Result<RangeRead, ReadError> {
    let (kind, length) = {
        let state = core.state.borrow();
        let is_urgent = limits.memory_max.is_none() || continues_trusted(shared, core, from);
        let kind = if is_urgent {
            ReadKind::Urgent
        } else {
            ReadKind::Cold
        };
        (kind, length_at(&state, from))
    };
    let before = version(core);
    let _buffers = shared.reads.reserve(kind, length).await;
    let mut revision = before.0;
    loop {
        let written = {
            let state = core.state.borrow();
            if state.truncations != before.1 || from < state.offsets.first_segment() {
                return Ok(RangeRead::Nothing);
            }
            (!is_on_disk(&state, from)).then_some(state.offsets.written())
        };
        match written {
            Some(written) if written > from => return Ok(RangeRead::Continue(written)),
            // The log was truncated or reset while the caller waited for it to be loaded.
            Some(_) => return Ok(RangeRead::Nothing),
            None => {}
        }
        let read = read_segment(shared, core, from, limits).await;
        if limits.caching == Caching::Always && matches!(read, Err(ReadError::Corrupt { .. })) {
            // Only the disk can show that the segment is damaged.
            limits.caching = Caching::Never;
            continue;
        }
        let revision_before = std::mem::replace(&mut revision, version(core).0);
        if read.is_ok() || revision == revision_before {
            return read;
        }
    }
}

/// Returns whether a recent read ended at `from` and the following batches are probably cached.
fn continues_trusted(shared: &Shared, core: &LogCore, from: Offset) -> bool {
    let cursor = core.state.borrow().segments.cursor(from);
    cursor.is_some_and(|SegmentPosition { segment, position }| {
        let open = shared.files.peek(core.id.incarnation, segment);
        open.is_some_and(|it| it.file.trusted_end(position) > position)
    })
}

async fn read_segment(
    shared: &Shared,
    core: &LogCore,
    from: Offset,
    mut limits: RangeLimits,
) -> Result<RangeRead, ReadError> {
    let open = open_at(shared, core, from).await?;
    let (segment, file_end) = (open.index.segment, open.index.end);
    let cursor = cursor(core, &open, from);
    let start = match cursor {
        Some(position) => Boundary::new(from, position),
        None => find(&open, from).await?.valid(segment)?,
    };
    let mut stop = find_stop(&open, start.position, limits.until).await?;
    if limits.is_for_repair && stop.position == start.position && stop.offset < limits.until {
        // The first batch, if the segment has one, contains `until`. It is returned alone.
        stop = file_end;
        limits.size_max = 1;
    }
    if stop.position <= start.position {
        let is_past_last = start.position == file_end.position && file_end.offset > from;
        return Ok(if is_past_last {
            RangeRead::Continue(file_end.offset)
        } else {
            RangeRead::Nothing
        });
    }
    let is_damaged = core.damage.borrow().iter().any(|it| it.segment == segment);
    let limits = RangeLimits {
        // Only the disk can show where the damage is.
        caching: if is_damaged {
            Caching::Never
        } else {
            limits.caching
        },
        may_use_files: limits.may_use_files && shared.files.lend(&open.file),
        ..limits
    };
    shared.files.expire_trust();
    let (range, is_sequential) = ((start, stop), cursor.is_some());
    let read = match read_cached(&open, start, stop, limits).await? {
        Some(read) => read,
        None => Box::pin(read_untrusted(core, &open, range, limits, is_sequential)).await?,
    };
    if let RangeRead::Batches(chunk, end) | RangeRead::Checked(chunk, end) = &read {
        if *end <= from {
            // The index and the batches disagree, which requires damage in several headers.
            let position = start.position;
            return Err(ReadError::Corrupt { segment, position });
        }
        let position = start.position + chunk.size().0;
        if is_damaged && limits.memory_max.is_some() {
            health::clear_intact(core, segment, &(start.position..position));
        }
        update_if_current(core, &open, |state| {
            state
                .segments
                .save_cursor(*end, SegmentPosition { segment, position });
        });
    }
    Ok(read)
}

/// Returns a file range if the batches were validated in the page cache and are still there.
async fn read_cached(
    open: &OpenSegment<'_>,
    start: Boundary,
    stop: Boundary,
    mut limits: RangeLimits,
) -> Result<Option<RangeRead>, ReadError> {
    let file = &open.file.file;
    let trusted = file.trusted_end(start.position);
    if trusted == start.position || !limits.may_use_files || limits.caching == Caching::Never {
        return Ok(None);
    }
    let is_partial = trusted < (stop.position).min(start.position.saturating_add(limits.size_max));
    if is_partial {
        limits.size_max = trusted - start.position;
        // A batch that is trusted only in part is not worth a scan.
        limits.first_batch = None;
    }
    let Some((end, _)) = choose_end(open, start, stop, limits).await? else {
        return Ok((!is_partial).then_some(RangeRead::Nothing));
    };
    let reader = file.cached_reader(start.position, end.position - start.position);
    Ok(
        reader
            .map(|reader| RangeRead::Batches(file_chunk(reader, start.position, end), end.offset)),
    )
}

/// Reads batches that were not trusted when the read began, and starts to read those that come next.
async fn read_untrusted(
    core: &LogCore,
    open: &OpenSegment<'_>,
    (start, stop): (Boundary, Boundary),
    limits: RangeLimits,
    is_sequential: bool,
) -> Result<RangeRead, ReadError> {
    if limits.caching == Caching::Never {
        return read_uncached(core, open, start, stop, limits).await;
    }
    // Consumers that replay together would otherwise all validate the same range, and be charged for it.
    let _turn = open.file.checking.acquire(1).await;
    if let Some(read) = read_cached(open, start, stop, limits).await? {
        return Ok(read);
    }
    allow_read_ahead(core, open);
    let read = read_uncached(core, open, start, stop, limits).await?;
    if let RangeRead::Checked(chunk, _) = &read {
        let (size, asked) = (chunk.size().0, limits.size_max);
        let next_fetch = u64::from(is_sequential) * asked.max(CHECKED_READ_SIZE_MAX);
        let ahead = asked.saturating_sub(size).saturating_add(next_fetch);
        read_ahead(open, start.position + size, ahead);
    }
    Ok(read)
}

/// Starts to read up to `size` bytes into the page cache. Under a limit, the disk's latency is not what
/// slows a reader down, and every read must wait for its turn.
pub(crate) fn read_ahead(open: &OpenSegment<'_>, position: u64, size: u64) {
    if size > 0 && !open.index.shared.layout.budget().limits_work() {
        (open.file.file).read_ahead(position..position + size.min(READ_AHEAD_MAX));
    }
}

/// Reads and validates batches.
async fn read_uncached(
    core: &LogCore,
    open: &OpenSegment<'_>,
    start: Boundary,
    stop: Boundary,
    limits: RangeLimits,
) -> Result<RangeRead, ReadError> {
    let shared = open.index.shared;
    let bounded = limits.for_check(limits.may_use_files);
    let Some((end, digests)) = choose_end(open, start, stop, bounded).await? else {
        return Ok(RangeRead::Nothing);
    };
    let length = end.position - start.position;
    let prefers_memory = limits.memory_max.is_none() && length <= OWN_BATCH_SIZE_MAX;
    if limits.may_use_files && !digests.is_empty() && !prefers_memory {
        // This is a single batch that is too large to hold in memory. It was validated in pieces
        // during the search for its end.
        let reader = shared.files.trust(&open.file, &digests);
        return Ok(RangeRead::Checked(
            file_chunk(reader, start.position, end),
            end.offset,
        ));
    }
    let fits = limits.memory_max.is_none_or(|max| length <= max);
    if !fits && !limits.may_use_files {
        return Ok(RangeRead::NeedsMemory(length));
    }
    // Also read the next header, which may contradict a [`Jump`] in the last batch.
    let with_header = length + ByteCount::from(BATCH_HEADER_SIZE).0;
    let wanted = ByteCount(with_header.min(open.index.end.position - start.position)).as_usize();
    let epoch = open.index.floor(start.offset).await?.epoch;
    shared.admit_read(length).await;
    let mut read = if limits.whole_blocks {
        Box::pin(read_whole_blocks(open, start.position, wanted)).await?
    } else {
        read_to_send(&open.file.file, start.position, wanted, limits.caching).await?
    };
    let end = if skips_check(core, start.offset) && read.bytes.len() == wanted {
        end
    } else {
        end_of_valid(open, &read, start, length, epoch).await?
    };
    read.bytes
        .truncate(ByteCount(end.position - start.position).as_usize());
    if read.is_cached() || !fits {
        let digests = [read.digest(crc32c::crc32c)];
        let reader = shared.files.trust(&open.file, &digests);
        let size = end.position - start.position;
        let is_trusted = open.file.file.trusted_end(start.position) >= end.position;
        if !fits || (is_trusted && limits.may_use_files && size >= FILE_RANGE_SIZE_MIN) {
            return Ok(RangeRead::Checked(
                file_chunk(reader, start.position, end),
                end.offset,
            ));
        }
    }
    Ok(RangeRead::Checked(Chunk::Memory(read.bytes), end.offset))
}

/// Returns the bytes of a range up to the first block with a bad sector, even one outside the range.
async fn read_whole_blocks(
    open: &OpenSegment<'_>,
    position: u64,
    len: usize,
) -> Result<Unchecked, ReadError> {
    let first = block_floor(position);
    let end = block_ceil(position + ByteCount::from(len).0);
    let size = ByteCount(end - first).as_usize();
    let read = read_to_send(&open.file.file, first, size, Caching::Never).await?;
    let skipped = ByteCount(position - first).as_usize().min(read.bytes.len());
    let mut bytes = read.bytes.slice(skipped..);
    bytes.truncate(len);
    Ok(Unchecked::direct(bytes, position))
}

fn skips_check(core: &LogCore, from: Offset) -> bool {
    mutants::is_on(Mutant::UploadUnchecked)
        || (mutants::is_on(Mutant::WrittenDataTrusted) && from >= core.state.borrow().opened.next)
}

pub(crate) fn allow_read_ahead(core: &LogCore, open: &OpenSegment<'_>) {
    // Only a truncation lets whole blocks be written again, and it sets the file's length first.
    if !open.index.is_current() || core.state.borrow().has_unapplied_change {
        return;
    }
    let end = open.index.end.position;
    let is_whole = core
        .state
        .borrow()
        .segments
        .closed()
        .get(&open.index.segment)
        == Some(&end);
    let reader = open.file.file.reader();
    reader.allow_read_ahead(if is_whole { end } else { block_floor(end) });
}

fn file_chunk(reader: FileReader, position: u64, end: Boundary) -> Chunk {
    let length = end.position - position;
    Chunk::File {
        reader,
        position,
        length,
    }
}

/// Returns the boundary that a read from `position` must not pass: that of `until`, the start of
/// damage, or the end of the file.
async fn find_stop(
    open: &OpenSegment<'_>,
    position: u64,
    until: Offset,
) -> Result<Boundary, ReadError> {
    if until >= open.index.end.offset {
        return Ok(open.index.end);
    }
    match find(open, until).await? {
        // Return the batches before the damage.
        Reached::Damage(at) if at.position > position => Ok(at),
        reached => reached.valid(open.index.segment),
    }
}

/// Returns the position of `from` in this segment, if a recent read ended there.
fn cursor(core: &LogCore, open: &OpenSegment<'_>, from: Offset) -> Option<u64> {
    let state = core.state.borrow();
    let at = state
        .segments
        .cursor(from)
        .filter(|_| open.index.is_current())?;
    (at.segment == open.index.segment).then_some(at.position)
}

/// Updates the log's state for a segment's file, unless it was replaced or truncated meanwhile.
fn update_if_current(core: &LogCore, open: &OpenSegment<'_>, update: impl FnOnce(&mut LogState)) {
    if open.index.is_current() {
        update(&mut core.state.borrow_mut());
    }
}

/// Returns the position and the new end offset for a truncation to an offset below `written`. The
/// new end is the base offset of the batch that contains `offset`, or `offset` itself if it is in a
/// gap.
pub(crate) async fn truncation_point(
    shared: &Shared,
    core: &LogCore,
    offset: Offset,
) -> Result<(SegmentPosition, Offset), ReadError> {
    {
        let state = core.state.borrow();
        if !is_on_disk(&state, offset) {
            return Ok((state.written_at, offset));
        }
    }
    let open = open_at(shared, core, offset).await?;
    let segment = open.index.segment;
    let end = match find(&open, offset).await? {
        Reached::Damage(at) if at.offset == offset => at,
        reached => reached.valid(segment)?,
    };
    Ok((SegmentPosition::new(segment, end.position), end.offset))
}

/// The offset and position at which a scan for an offset ended.
enum Reached {
    Target(Boundary),
    /// The start of damage that contains the offset or cannot be skipped.
    Damage(Boundary),
}

impl Reached {
    fn valid(self, segment: Offset) -> Result<Boundary, ReadError> {
        match self {
            Self::Target(at) => Ok(at),
            Self::Damage(Boundary { position, .. }) => {
                Err(ReadError::Corrupt { segment, position })
            }
        }
    }
}

/// Scans from the nearest index entry to the batch that contains `offset`, or the next one after
/// it. Returns that batch's position and base offset, or `offset` itself if it is in a gap. Nothing
/// is read if the index has an exact match.
///
/// Damaged batches on the way are skipped if their end can be determined.
async fn find(open: &OpenSegment<'_>, offset: Offset) -> Result<Reached, ReadError> {
    let index = &open.index;
    let entry = index.floor(offset).await?;
    if entry.offset == offset {
        return Ok(Reached::Target(Boundary::new(offset, entry.position)));
    }
    let scanner = open.walk(entry.boundary(), entry.epoch);
    let mut scanner = scanner.with_piece_size(WALK_PIECE_SIZE);
    loop {
        let position = scanner.position();
        match scanner.next().await {
            Ok(Some(found)) if found.next <= offset => {}
            Ok(Some(found)) => {
                return Ok(Reached::Target(Boundary::new(
                    found.first.min(offset),
                    position,
                )));
            }
            Ok(None) => return Ok(Reached::Target(Boundary::new(offset, position))),
            Err(ScanError::Damaged { .. }) => {
                let first = scanner.next_offset();
                let known = index.first_after(scanner.position()).await?;
                let passed = scanner.skip_damage(known).await;
                let passed = passed.map_err(|error| error.in_segment(index.segment))?;
                if passed.is_none() || scanner.next_offset() > offset {
                    return Ok(Reached::Damage(Boundary::new(first, position)));
                }
            }
            Err(error) => return Err(error.in_segment(index.segment)),
        }
    }
}

/// Chooses the end of a range: a batch boundary, within the limits if possible. Also returns the
/// digests of the last batch, if it had to be validated in pieces.
async fn choose_end(
    open: &OpenSegment<'_>,
    start: Boundary,
    stop: Boundary,
    limits: RangeLimits,
) -> Result<Option<(Boundary, Vec<Digest>)>, ReadError> {
    let position_max = start.position.saturating_add(limits.size_max);
    if stop.position <= position_max {
        return Ok(Some((stop, Vec::new())));
    }
    let entry = open.index.floor_by_position(position_max).await?;
    if entry.position > start.position {
        return Ok(Some((entry.boundary(), Vec::new())));
    }
    // There is no index entry in the range, because the batches are larger than the interval or the
    // limit is small. A read that already has data stops here, since going on would read the disk
    // only for headers.
    let Some(first_batch) = limits.first_batch else {
        return Ok(None);
    };
    let scanner = open.walk(start, open.index.floor(start.offset).await?.epoch);
    let mut scanner = scanner
        .with_piece_size(WALK_PIECE_SIZE)
        .with_digests(limits.caching)
        .with_scheduler(open.index.shared);
    let mut end = None;
    while scanner.position() < stop.position {
        let found = match scanner.next().await {
            Ok(Some(found)) => found,
            Ok(None) => break,
            // Return the batches before the damage.
            Err(ScanError::Damaged { .. }) if end.is_some() => break,
            Err(error) => return Err(error.in_segment(open.index.segment)),
        };
        let fits = scanner.position() <= position_max;
        if fits || (first_batch == FirstBatch::Whole && end.is_none()) {
            end = Some((
                Boundary::new(found.next, scanner.position()),
                scanner.take_digests(),
            ));
        }
        if !fits {
            break;
        }
    }
    Ok(end)
}

/// Validates the batches in the first `length` bytes of a read, none of which may be older than
/// `epoch`. Returns the boundary before the first damage.
async fn end_of_valid(
    open: &OpenSegment<'_>,
    read: &Unchecked,
    start: Boundary,
    length: u64,
    mut epoch: LeaderEpoch,
) -> Result<Boundary, ReadError> {
    let bytes = &read.bytes[..];
    let mut next = start.offset;
    let mut position = start.position;
    let range = bytes.get(..ByteCount(length).as_usize()).unwrap_or(bytes);
    let unrefuted = open.unrefuted_len(start.position, range).await?;
    let mut batches = Batches::new(range.split_at(unrefuted).0);
    while let Some(Ok(batch)) = batches.next() {
        let Ok(checked) = record::check_stored(batch) else {
            break;
        };
        let (first, end) = (checked.base_offset(), checked.end_offset());
        let rule = open.index.continuity.after(next, epoch);
        let rule = rule.with_epoch_max(Some(open.index.epoch_max));
        let of_batch = checked
            .header()
            .leader_epoch()
            .filter(|&it| rule.allows(first..end, it));
        let Some(of_batch) = of_batch else {
            break;
        };
        let jump = Jump::of((next, epoch), (first, end), of_batch);
        let after = bytes.get(batches.position()..).unwrap_or_default();
        if jump.is_some_and(|jump| jump.is_refuted_by(after))
            || is_epoch_refuted(&open.index, position, end, of_batch).await
        {
            break;
        }
        (next, epoch) = (end, of_batch);
        position = start.position + ByteCount::from(batches.position()).0;
    }
    if position == start.position {
        return Err(ReadError::Corrupt {
            segment: open.index.segment,
            position: start.position,
        });
    }
    Ok(Boundary::new(next, position))
}

/// Reads the roll base of an active segment from its first batch, and also its last block. Appends
/// wait for this after a start or a truncation.
///
/// If the batch is unreadable, the segment's age is measured from now.
pub(crate) async fn load_roll_base(shared: &Shared, core: &LogCore) {
    let (segment, in_tail) = {
        let state = core.state.borrow();
        let segment = state.active.at.segment;
        let first = state.tail.from(segment).next();
        let first = first.filter(|batch| (batch.segment, batch.position) == (segment, 0));
        (segment, first.map(|batch| batch.max_timestamp))
    };
    let newest = match in_tail {
        Some(newest) => newest,
        None => match first_timestamp(shared, core, segment).await {
            Ok(newest) => newest,
            Err(error) => {
                tracing::warn!(log = %core.id, %segment, %error, "cannot determine the age of a segment");
                TimestampMs::NONE
            }
        },
    };
    // Setting the roll base admits appends, so no truncation may come between these two steps.
    Box::pin(load_partial(shared, core)).await;
    let active = &mut core.state.borrow_mut().active;
    if active.at.segment == segment && active.at.position > 0 {
        active.roll_base = Some(RollBase::with(newest, runtime::wall_clock()));
    }
}

/// Returns the largest timestamp of a segment's first batch, or [`TimestampMs::NONE`] if it has
/// none.
pub(crate) async fn first_timestamp(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
) -> Result<TimestampMs, ScanError> {
    let file = shared.open_segment(core, segment).await?;
    let end = file.file.size().await?;
    let scanner = Scanner::new(&file.file, 0, end, segment, LeaderEpoch::ZERO);
    let continuity = {
        let state = core.state.borrow();
        Continuity::below(state.offsets.end(), state.staged_end.has_gaps)
    };
    let first = scanner
        .with_continuity(continuity)
        .with_piece_size(WALK_PIECE_SIZE)
        .next()
        .await?;
    Ok(first.map_or(TimestampMs::NONE, |found| found.max_timestamp))
}
