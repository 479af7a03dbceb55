//! Opens a segment with its index, which is rebuilt if necessary.
//!
//! Compaction may replace a segment at any time. An open segment always has a matching file and
//! index. In a log with gaps, every scan searches the index.
//!
//! The index is read in pages during a search. After a truncation or compaction the search fails,
//! and the caller opens the segment again.

use std::cell::OnceCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;

use record::Batches;
use types::{BLOCK_SIZE, ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::continuity::Continuity;
use super::offsets::{KnownOffsets, Located, Lookup, OffsetCheck};
use super::scan::{KnownEpochs, ScanError, Scanner};
use crate::disk::{SegmentFile, fs, index_name, read_dispensable, segment_name, unless_unreadable};
use crate::error::ReadError;
use crate::index::{
    Around, Boundary, ENTRY_SIZE, Entries, Entry, IndexFile, IndexKey, IndexTail, Miss, Span,
};
use crate::shared::{Shared, health};
use crate::state::{LogCore, LogState};

/// The largest index file that is read: one entry per 4 KiB of a 4 GiB segment.
const INDEX_SIZE_MAX: u64 = 64 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct OpenSegment<'a> {
    pub(crate) file: Rc<SegmentFile>,
    pub(crate) index: IndexedSegment<'a>,
}

impl OpenSegment<'_> {
    /// Starts a scan at a batch boundary.
    pub(crate) fn walk(&self, from: Boundary, epoch: LeaderEpoch) -> Scanner<'_> {
        let end = self.index.end.position;
        let scanner = Scanner::new(&self.file.file, from.position, end, from.offset, epoch);
        scanner
            .with_continuity(self.index.continuity)
            .with_epoch_max(self.index.epoch_max)
            .with_known_epochs(&self.index)
            .with_known_offsets(&self.index)
    }

    /// Returns the length of `bytes` up to the first batch whose base offset the index contradicts.
    /// They were read at `position`, where a batch starts.
    pub(crate) async fn unrefuted_len(&self, position: u64, bytes: &[u8]) -> io::Result<usize> {
        let Some(check) = OffsetCheck::new(&self.file.file, &self.index, self.index.continuity)
        else {
            return Ok(bytes.len());
        };
        let mut batches = Batches::new(bytes);
        let mut len = 0;
        while let Some(Ok(_)) = batches.next() {
            let at = position + ByteCount::from(len).0;
            if check.refutes(at, bytes.split_at(len).1).await? {
                return Ok(len);
            }
            len = batches.position();
        }
        Ok(bytes.len())
    }

    /// Returns the position of the first damage around the ends of the segment and of its epochs.
    /// Only there can a batch have a wrong epoch that the other batches do not contradict.
    pub(crate) async fn damage_at_boundaries(&self) -> Result<Option<u64>, ReadError> {
        let offsets = self.index.segment..self.index.end.offset;
        let mut boundaries = vec![offsets.start];
        {
            let state = self.index.core.state.borrow();
            let starts = state.epochs.iter().map(|(_, start)| start);
            boundaries.extend(starts.filter(|it| offsets.contains(it)));
        }
        boundaries.push(offsets.end);
        boundaries.dedup();
        for boundary in boundaries {
            let entry = self.index.last_until(|it| it.offset < boundary).await?;
            let scanner = self.walk(entry.boundary(), entry.epoch);
            let mut scanner = scanner.with_piece_size(2 * BLOCK_SIZE);
            while scanner.next_offset() <= boundary {
                match scanner.next().await {
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    Err(ScanError::Damaged { position }) => return Ok(Some(position)),
                    Err(ScanError::Io(error)) => return Err(error.into()),
                }
            }
        }
        Ok(None)
    }
}

/// Returns whether a segment on disk may have a record at or after `offset`.
///
/// A truncation into a gap can leave a last segment that has no file, and offsets in it that belong
/// to no batch.
pub(crate) fn is_on_disk(state: &LogState, offset: Offset) -> bool {
    let is_in_last = offset >= state.written_at.segment;
    offset < state.offsets.written() && !(is_in_last && state.written_at.position == 0)
}

/// Opens the segment that contains `offset`, for which [`is_on_disk`] must be true.
pub(crate) async fn open_at<'a>(
    shared: &'a Shared,
    core: &'a LogCore,
    offset: Offset,
) -> Result<OpenSegment<'a>, ReadError> {
    loop {
        let (segment, before) = (segment_of(&core.state.borrow(), offset), version(core));
        let opened = async {
            let index = index_of(shared, core, segment).await?;
            let file = try_open(shared, core, segment).await?;
            let position = 0;
            let file = file.ok_or(ReadError::Corrupt { segment, position })?;
            Ok(OpenSegment { file, index })
        };
        let opened = opened.await;
        // If the segment was replaced meanwhile, the file and the index may not match.
        if version(core) == before {
            return opened;
        }
    }
}

/// Opens a segment's file. Returns `None` if its inode is unreadable, so that all of it is damaged.
pub(crate) async fn try_open(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
) -> io::Result<Option<Rc<SegmentFile>>> {
    match shared.open_segment(core, segment).await {
        Err(error) if runtime::is_unreadable(&error) => {
            let directory = shared.layout.log(&core.id);
            let open = async || shared.open_segment(core, segment).await;
            Box::pin(unless_unreadable(&directory, open)).await
        }
        opened => opened.map(Some),
    }
}

/// Like [`try_open`], but records the damage and fails with an error that clients retry.
pub(crate) async fn open_or_report(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
) -> io::Result<Rc<SegmentFile>> {
    try_open(shared, core, segment).await?.ok_or_else(|| {
        let position = 0;
        health::record_read_error(shared, core, &ReadError::Corrupt { segment, position });
        let path = shared.layout.log(&core.id).join(segment_name(segment));
        io::Error::other(format!("{}: its inode is unreadable", path.display()))
    })
}

/// Returns the index of the segment that contains `offset`, for which [`is_on_disk`] must be true.
pub(crate) async fn index_at<'a>(
    shared: &'a Shared,
    core: &'a LogCore,
    offset: Offset,
) -> Result<IndexedSegment<'a>, ReadError> {
    loop {
        let (segment, before) = (segment_of(&core.state.borrow(), offset), version(core));
        let index = index_of(shared, core, segment).await;
        if version(core) == before {
            return index;
        }
    }
}

/// Returns a value that changes with every compaction and truncation of the log.
pub(crate) fn version(core: &LogCore) -> (u64, u32) {
    let state = core.state.borrow();
    (state.segments.revision(), state.truncations)
}

/// Returns the segment on disk that contains `offset`, which must be below `written`.
pub(crate) fn segment_of(state: &LogState, offset: Offset) -> Offset {
    if offset >= state.written_at.segment {
        return state.written_at.segment;
    }
    let containing = state.segments.closed().range(..=offset).next_back();
    containing.map_or_else(|| state.offsets.first_segment(), |(&segment, _)| segment)
}

/// A segment's index and its end on disk.
#[derive(Debug)]
pub(crate) struct IndexedSegment<'a> {
    pub(crate) segment: Offset,
    /// The offset and position after the last batch on disk. For a closed segment, the offset is
    /// the next segment's base.
    pub(crate) end: Boundary,
    pub(crate) continuity: Continuity,
    /// No valid batch in the segment has a later epoch.
    pub(crate) epoch_max: LeaderEpoch,
    pub(crate) shared: &'a Shared,
    core: &'a LogCore,
    wanted: Segment,
    /// The key of the index file, and its number of entries.
    in_file: (IndexKey, u64),
    /// The file's last entry, if the segment is closed.
    last: Option<Entry>,
    /// All entries of the file, if they are in memory.
    whole: OnceCell<Entries>,
    pending: Vec<Entry>,
}

impl IndexedSegment<'_> {
    /// Returns the last entry at or below `offset`, or else the start of the segment.
    pub(crate) async fn floor(&self, offset: Offset) -> Result<Entry, ReadError> {
        self.last_until(|entry| entry.offset <= offset).await
    }

    /// Returns the last entry before which every timestamp is below `timestamp`.
    pub(crate) async fn floor_by_time(&self, timestamp: TimestampMs) -> Result<Entry, ReadError> {
        self.last_until(|entry| entry.max_timestamp < timestamp)
            .await
    }

    /// Returns the last entry at or below a position.
    pub(crate) async fn floor_by_position(&self, position: u64) -> Result<Entry, ReadError> {
        self.last_until(|entry| entry.position <= position).await
    }

    /// Returns the first known batch boundary after `position`: the next entry, or the end of the
    /// segment.
    pub(crate) async fn first_after(&self, position: u64) -> Result<Boundary, ReadError> {
        let next = self.around(|entry| entry.position <= position).await?.next;
        // Batches have their entries before they are written.
        let next = next.filter(|entry| entry.position < self.end.position);
        Ok(next.map_or(self.end, Entry::boundary))
    }

    /// Returns the last entry of the prefix that satisfies `condition`, or else the start of the
    /// segment.
    async fn last_until(&self, condition: impl Fn(&Entry) -> bool) -> Result<Entry, ReadError> {
        Ok(self.around(condition).await?.last.unwrap_or(Entry {
            offset: self.segment,
            position: 0,
            max_timestamp: TimestampMs::NONE,
            epoch: LeaderEpoch::ZERO,
            span: Span::EMPTY,
        }))
    }

    async fn around(&self, condition: impl Fn(&Entry) -> bool) -> Result<Around, ReadError> {
        let pending = Around::of(&self.pending, &condition);
        if pending.last.is_some() {
            return Ok(pending);
        }
        let (key, count) = self.in_file;
        let found = match self.whole.get() {
            Some(whole) => Around::of(whole, &condition),
            None if count == 0 => Around::default(),
            None => match self
                .with_file(async |file| file.search(key, count, &condition).await)
                .await?
            {
                Some(found) => found,
                None => Around::of(self.whole().await?, &condition),
            },
        };
        Ok(Around {
            next: found.next.or(pending.next),
            ..found
        })
    }

    /// Reads from the index file. Returns `None` if the file is unusable.
    async fn with_file<T>(
        &self,
        read: impl AsyncFnOnce(&IndexFile<'_>) -> Result<T, Miss>,
    ) -> Result<Option<T>, ReadError> {
        let file = IndexFile {
            cache: &self.shared.indexes,
            incarnation: self.core.id.incarnation,
            segment: self.segment,
            path: &|| {
                self.shared
                    .layout
                    .log(&self.core.id)
                    .join(index_name(self.segment))
            },
            is_current: &|| self.is_current(),
        };
        match read(&file).await {
            Ok(found) => Ok(Some(found)),
            Err(Miss::Unusable) => Ok(None),
            Err(Miss::Replaced) => Err(replaced()),
            Err(Miss::Io(error)) => Err(error.into()),
        }
    }

    /// Returns whether the log has been neither truncated nor compacted since this was opened.
    pub(crate) fn is_current(&self) -> bool {
        version(self.core) == self.wanted.version
    }

    /// Returns all entries of the file. An incomplete index of a closed segment is rebuilt first.
    async fn whole(&self) -> Result<&Entries, ReadError> {
        if let Some(whole) = self.whole.get() {
            return Ok(whole);
        }
        let (shared, incarnation) = (self.shared, self.core.id.incarnation);
        let _permit = shared.reads.oversize.acquire(1).await;
        if !self.is_current() {
            return Err(replaced());
        }
        if let Some(whole) = shared.indexes.find(incarnation, self.segment) {
            return Ok(self.whole.get_or_init(|| whole));
        }
        let whole = Rc::new(Box::pin(read_or_rebuild(shared, self.core, self.wanted)).await?);
        // Do not cache the entries if the segment was closed or replaced meanwhile, since they may
        // be incomplete or stale.
        let is_closed = self.core.state.borrow().segments.is_closed(self.segment);
        if self.is_current() && is_closed == self.wanted.is_closed {
            shared
                .indexes
                .insert(incarnation, self.segment, Rc::clone(&whole));
        }
        Ok(self.whole.get_or_init(|| whole))
    }

    pub(crate) async fn entries_below(&self, position: u64) -> Result<Vec<Entry>, ReadError> {
        let is_empty = self.whole.get().is_none() && self.in_file.1 == 0;
        let in_file = if is_empty {
            &[][..]
        } else {
            self.whole().await?
        };
        // The pending entries do not continue a file that is damaged.
        let is_complete = ByteCount::from(in_file.len()).0 >= self.in_file.1;
        let pending = self.pending.iter().filter(|_| is_complete);
        let entries = in_file.iter().chain(pending);
        Ok(entries
            .filter(|entry| entry.position < position)
            .copied()
            .collect())
    }

    /// Returns the largest timestamp, if the segment is closed and its index is complete.
    pub(crate) fn max_timestamp(&self) -> Option<TimestampMs> {
        let last = self.last.or_else(|| self.whole.get()?.last().copied())?;
        (last.position == self.end.position).then_some(last.max_timestamp)
    }
}

impl KnownEpochs for IndexedSegment<'_> {
    fn in_history(&self, end: Offset) -> Option<LeaderEpoch> {
        let state = self.core.state.borrow();
        // The load has missed the epochs in a hole, whose batches may be readable again.
        let is_in_hole = state
            .holes
            .iter()
            .any(|it| it.first < end && end <= it.next);
        state.epochs.of_last_record(end).filter(|_| !is_in_hole)
    }

    fn in_index(&self, position: u64) -> Pin<Box<dyn Future<Output = Option<Entry>> + '_>> {
        Box::pin(async move {
            let around = self.around(|entry| entry.position <= position).await;
            let entry = around.ok()?.last?;
            // If a later entry was due, this run or an earlier one built the index around a hole.
            let interval = self.core.state.borrow().config.index_interval.0.max(1);
            (position < IndexTail::next_due(entry.position, interval)).then_some(entry)
        })
    }
}

impl KnownOffsets for IndexedSegment<'_> {
    fn entries_around(&self, position: u64) -> Lookup<'_> {
        Box::pin(async move {
            let around = self.around(|entry| entry.position <= position).await;
            around.map_err(|error| match error {
                ReadError::Io(error) => error,
                error => io::Error::other(error),
            })
        })
    }

    fn unwritten_below(&self, position: u64) -> Vec<Located> {
        let state = self.core.state.borrow();
        let unwritten = state.tail.from(state.offsets.written());
        unwritten
            .take_while(|it| it.segment == self.segment && it.position < position)
            .map(|it| Located {
                position: it.position,
                size: it.size(),
                first: it.first,
            })
            .collect()
    }
}

fn replaced() -> ReadError {
    io::Error::other("the log was truncated or compacted during the read").into()
}

/// Returns the length on disk of the segment that contains `offset`.
pub(crate) fn length_at(state: &LogState, offset: Offset) -> u64 {
    end_on_disk(state, segment_of(state, offset)).position
}

/// Returns a segment's index. An incomplete index of a closed segment is rebuilt first.
async fn index_of<'a>(
    shared: &'a Shared,
    core: &'a LogCore,
    segment: Offset,
) -> Result<IndexedSegment<'a>, ReadError> {
    let (wanted, pending, flushed) = {
        let state = core.state.borrow();
        let tail = state.segments.index(segment);
        let flushed = tail.map_or(0, |tail| tail.flushed);
        // A truncation that did not touch the segment has not touched its index either.
        let begun = tail.filter(|_| flushed > 0).map(|tail| tail.truncations);
        let end = end_on_disk(&state, segment);
        let wanted = Segment {
            key: IndexKey {
                segment,
                truncations: begun.unwrap_or(state.truncations),
            },
            end,
            is_closed: state.segments.is_closed(segment),
            continuity: Continuity::below(end.offset, state.staged_end.has_gaps),
            epoch_max: state.epochs.latest().0,
            version: version(core),
        };
        let mut pending = tail.map_or_else(Vec::new, |tail| tail.pending.clone());
        if state.staged_end.has_gaps {
            pending.extend(tail.and_then(IndexTail::provisional));
        }
        (wanted, pending, flushed)
    };
    let cached = shared.indexes.find(core.id.incarnation, segment);
    let mut index = IndexedSegment {
        segment,
        end: wanted.end,
        continuity: wanted.continuity,
        epoch_max: wanted.epoch_max,
        shared,
        core,
        wanted,
        in_file: (wanted.key, flushed),
        last: None,
        whole: cached.map_or_else(OnceCell::new, OnceCell::from),
        pending,
    };
    if wanted.is_closed && index.whole.get().is_none() {
        let summary = if core.state.borrow().segments.has_stale_index(segment) {
            None
        } else {
            index
                .with_file(async |file| file.summary(wanted.end).await)
                .await?
        };
        if let Some((key, count, last)) = summary {
            (index.in_file, index.last) = ((key, count), Some(last));
        } else {
            index.whole().await?;
        }
    }
    Ok(index)
}

/// Returns the offset and position at which a segment ends on disk.
pub(crate) fn end_on_disk(state: &LogState, segment: Offset) -> Boundary {
    match state.segments.closed().get(&segment) {
        Some(&length) => {
            let next = state
                .segments
                .closed()
                .range(segment..)
                .nth(1)
                .map(|(&next, _)| next);
            Boundary::new(next.unwrap_or(state.written_at.segment), length)
        }
        None => Boundary::new(state.offsets.written(), state.written_at.position),
    }
}

/// The state of the segment whose index is being read or rebuilt.
#[derive(Clone, Copy, Debug)]
struct Segment {
    key: IndexKey,
    end: Boundary,
    is_closed: bool,
    continuity: Continuity,
    epoch_max: LeaderEpoch,
    /// The log's [`version`] at that time.
    version: (u64, u32),
}

async fn read_or_rebuild(
    shared: &Shared,
    core: &LogCore,
    segment: Segment,
) -> Result<Vec<Entry>, ReadError> {
    let (key, end, is_closed) = (segment.key, segment.end, segment.is_closed);
    let is_stale = core.state.borrow().segments.has_stale_index(key.segment);
    let mut entries = Vec::new();
    if !is_stale {
        let bytes = read_index(shared, core, key.segment).await?;
        // A closed segment's index exists only if the segment has not been truncated since, so any
        // truncation count is accepted.
        let of_file = IndexKey::of_file(key.segment, &bytes);
        let found = of_file.filter(|found| is_closed || *found == key);
        entries = found.and_then(|it| it.read(&bytes)).unwrap_or_default();
    }
    if !is_closed {
        // The later entries are in memory.
        let flushed = core
            .state
            .borrow()
            .segments
            .index(key.segment)
            .map_or(0, |tail| tail.flushed);
        entries.truncate(ByteCount(flushed).as_usize());
        return Ok(entries);
    }
    if entries.last().is_some_and(|last| last.boundary() == end) {
        return Ok(entries);
    }
    tracing::info!(log = %core.id, segment = %key.segment, "rebuilding an index");
    let file = open_or_report(shared, core, key.segment).await?;
    let entries = rebuild(shared, &file, core, &segment).await?;
    // An index that stops at damage is of no use to the next reader, whereas the old one may be.
    if !is_stale && entries.last().is_some_and(|last| last.boundary() == end) {
        write_rebuilt_index(shared, core, segment, &entries).await?;
    }
    Ok(entries)
}

/// Writes the index of a closed segment, unless the segment was replaced or the log truncated
/// meanwhile.
async fn write_rebuilt_index(
    shared: &Shared,
    core: &LogCore,
    segment: Segment,
    entries: &[Entry],
) -> Result<(), ReadError> {
    let permit = core.locks.indexing().await;
    if version(core) != segment.version {
        return Ok(());
    }
    let key = segment.key;
    let path = shared.layout.log(&core.id).join(index_name(key.segment));
    let write = async || super::flush::write_index(&path, key, 0, entries).await;
    if let Err(error) = shared.write_optional(write).await {
        // The log may have been removed meanwhile, along with its directory.
        core.check_online()?;
        return Err(shared.fail("index write", &error).into());
    }
    drop(permit);
    Ok(())
}

/// Reads a segment's index file. The result is empty if the file is missing, unreadable, or too
/// large as those of earlier releases could be when the index interval was small.
pub(crate) async fn read_index(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
) -> io::Result<Vec<u8>> {
    let path = shared.layout.log(&core.id).join(index_name(segment));
    match read_dispensable(&path, ByteCount(INDEX_SIZE_MAX)).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(Vec::new()),
        read => fs::unless_missing(read),
    }
}

/// Rebuilds the index of a closed segment from its batches, stopping at damage that cannot be
/// skipped.
async fn rebuild(
    shared: &Shared,
    file: &SegmentFile,
    core: &LogCore,
    segment: &Segment,
) -> Result<Vec<Entry>, ReadError> {
    let (key, end, continuity) = (segment.key, segment.end, segment.continuity);
    let interval = core.state.borrow().config.index_interval.0;
    let mut tail = IndexTail::default();
    let scanner = Scanner::new(&file.file, 0, end.position, key.segment, LeaderEpoch::ZERO);
    let mut scanner = scanner
        .with_continuity(continuity)
        .with_epoch_max(segment.epoch_max)
        .with_scheduler(shared);
    loop {
        match scanner.next().await {
            Ok(Some(found)) => tail.record(&found.indexed(), interval),
            Ok(None) => break,
            Err(ScanError::Io(error)) => return Err(error.into()),
            Err(ScanError::Damaged { position }) => {
                let segment = key.segment;
                tracing::error!(log = %core.id, %segment, position, "segment is damaged");
                match scanner.skip_damage(end).await {
                    Ok(Some(_)) => {}
                    Ok(None) => return Ok(tail.pending),
                    Err(error) => return Err(error.in_segment(segment)),
                }
            }
        }
    }
    if continuity.reaches(scanner.next_offset(), end.offset) {
        tail.close(end.offset, end.position);
    }
    Ok(tail.pending)
}

const _: () = assert!(INDEX_SIZE_MAX >= (4 << 30) / 4096 * (ENTRY_SIZE as u64));
