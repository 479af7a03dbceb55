//! Looks up records by timestamp.

use std::ops::ControlFlow;

use bytes::Bytes;
use record::{
    Batch, Batches, CheckedBatch, DECOMPRESSED_SIZE_MAX, DecompressError, TimesError, visit_times,
};
use types::limits::DECOMPRESSED_IN_PLACE_MAX;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::handle::Log;
use super::load::load;
use super::read::ReadLimits;
use crate::disk::ReadKind;
use crate::error::ReadError;
use crate::segment::{
    FirstBatch, OpenSegment, WALK_PIECE_SIZE, index_at, is_on_disk, length_at, open_at, version,
};
use crate::state::end_offset;

/// The size of each read in a scan for the largest timestamp.
const SCAN_SIZE: ByteCount = ByteCount::mib(1);

/// The number of cached spans that a lookup looks at before it asks the index.
const SCANNED_SPANS_MAX: usize = 1024;

const UNBOUNDED: Offset = Offset::new(i64::MAX).expect("it is not negative");

/// The result of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    pub timestamp: TimestampMs,
    pub offset: Offset,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

/// The record that [`search_block`] looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeSearch {
    /// The first one with at least this timestamp.
    AtLeast(TimestampMs),
    /// The first one with the largest timestamp.
    Largest,
}

/// The records to look for: for each offset, the first record at or after it whose timestamp is at
/// least `timestamp`. The search ends with the first batch that has any match.
#[derive(Clone, Debug)]
struct Query {
    /// Ascending, and never empty.
    offsets: Vec<Offset>,
    timestamp: TimestampMs,
}

/// A batch in memory that may have a match.
struct Candidate {
    bytes: Bytes,
    epoch: LeaderEpoch,
    next: Offset,
}

impl Log {
    /// Finds the first record below `until` whose timestamp is at least `timestamp`.
    ///
    /// This reads and validates one index interval, and decompresses one batch up to the record. A
    /// large batch is decompressed on a helper thread.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        until: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        self.offset_for_timestamp_from(Offset::ZERO, timestamp, until)
            .await
    }

    /// Like [`Self::offset_for_timestamp`], but ignores the records below `from`.
    pub async fn offset_for_timestamp_from(
        &self,
        from: Offset,
        timestamp: TimestampMs,
        until: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let query = Query {
            offsets: vec![from.max(self.positions().start)],
            timestamp,
        };
        let found = self.find(&query, until).await;
        Ok(found.map_err(|error| self.record_error(error))?.pop())
    }

    /// Finds the first record at or after each of the ascending `offsets`, and below `until`.
    ///
    /// Only the first batch with any match is searched, so the result may cover just a prefix of
    /// `offsets`. The cost is that of [`Self::offset_for_timestamp`].
    pub async fn timestamps_of(
        &self,
        offsets: &[Offset],
        until: Offset,
    ) -> Result<Vec<TimestampOffset>, ReadError> {
        if offsets.first().is_none_or(|&first| first >= until) {
            return Ok(Vec::new());
        }
        let start = self.positions().start;
        let query = Query {
            offsets: offsets.iter().map(|&offset| offset.max(start)).collect(),
            timestamp: TimestampMs(i64::MIN),
        };
        let found = self.find(&query, until).await;
        found.map_err(|error| self.record_error(error))
    }

    /// Finds the first record below `until` with the largest timestamp.
    ///
    /// As in Kafka's `UnifiedLog.fetchOffsetByTimestamp`, a record below the log start offset
    /// counts until its segment is deleted.
    pub async fn max_timestamp(&self, until: Offset) -> Result<Option<TimestampOffset>, ReadError> {
        self.max_timestamp_of_segments(Offset::ZERO, until).await
    }

    /// Like [`Self::max_timestamp`], but ignores the records below `from` or the log start offset,
    /// and includes those that are not committed.
    ///
    /// If an ignored one has the largest timestamp, this reads the rest of the segment after `from`.
    pub async fn max_timestamp_from(
        &self,
        from: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let mut from = from.max(self.positions().start);
        let first = self.segment_start(from).await?;
        let found = self.max_timestamp_of_segments(first, UNBOUNDED).await?;
        if found.is_none_or(|it| it.offset >= from) {
            return Ok(found);
        }
        let next_segment = self.core.state.borrow().segments.after(from);
        let limits = ReadLimits {
            size_max: SCAN_SIZE,
            until: next_segment.unwrap_or_else(|| self.positions().end),
            first_batch: FirstBatch::Whole,
        };
        let mut best = None;
        while from < limits.until {
            let read = self.read(from, limits).await?;
            let end = read.end.unwrap_or(limits.until);
            let pieces = self.pieces_of(read).await?;
            let search = move || search_block(&pieces.concat(), from, TimeSearch::Largest);
            let found = self.shared.blocking_work.run(search).await;
            let (segment, position) = (first, 0);
            best = later(
                best,
                found.map_err(|_| ReadError::Corrupt { segment, position })?,
            );
            from = end;
        }
        if let Some(base) = next_segment {
            best = later(best, self.max_timestamp_of_segments(base, UNBOUNDED).await?);
        }
        Ok(best)
    }

    /// Implements [`Self::max_timestamp`] for the segments from `first` on, or for all of them if
    /// that is not above the log start offset.
    async fn max_timestamp_of_segments(
        &self,
        first: Offset,
        until: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        load(&self.shared, &self.core).await?;
        let first = || {
            let offsets = &self.core.state.borrow().offsets;
            if first > offsets.start() {
                first
            } else {
                offsets.first_segment()
            }
        };
        let mut largest = TimestampMs::NONE;
        let mut from = first();
        while is_on_disk(&self.core.state.borrow(), from) {
            let index = index_at(&self.shared, &self.core, from).await;
            let index = index.map_err(|error| self.blame_removal(error))?;
            let of_segment = match index.max_timestamp() {
                Some(timestamp) => timestamp,
                None => self.open_max_timestamp(index.segment),
            };
            largest = largest.max(of_segment);
            from = index.end.offset;
        }
        {
            let state = self.core.state.borrow();
            let timestamps = state.tail.from(first()).map(|batch| batch.max_timestamp);
            largest = timestamps.fold(largest, Ord::max);
        }
        if largest == TimestampMs::NONE {
            return Ok(None);
        }
        let query = Query {
            offsets: vec![first()],
            timestamp: largest,
        };
        let found = self.find(&query, until).await;
        Ok(found.map_err(|error| self.record_error(error))?.pop())
    }

    async fn find(&self, query: &Query, until: Offset) -> Result<Vec<TimestampOffset>, ReadError> {
        load(&self.shared, &self.core).await?;
        let mut from = query.first();
        let mut found = Vec::new();
        while found.is_empty() && from < until {
            let missing = {
                let state = self.core.state.borrow();
                let from = from.max(state.offsets.start());
                let first = state
                    .segments
                    .missing_from(from)
                    .next()
                    .map(|(segment, _)| segment);
                first.filter(|&segment| segment <= from)
            };
            if let Some(segment) = missing {
                // Any of the missing records could be the match.
                let position = 0;
                return Err(ReadError::Corrupt { segment, position });
            }
            let before = from;
            let cached = self.next_in_cache(&mut from, query.timestamp);
            if cached.is_none() && from > before && !self.is_cached(from) {
                continue;
            }
            if cached.is_none() && is_on_disk(&self.core.state.borrow(), from) {
                let before = version(&self.core);
                let searched = Box::pin(self.find_on_disk(from, query)).await;
                let first_segment = self.core.state.borrow().offsets.first_segment();
                match searched {
                    Ok(searched) => (found, from) = searched,
                    // The segment was deleted or replaced meanwhile.
                    Err(_) if from < first_segment => from = first_segment,
                    Err(_) if version(&self.core) != before => {}
                    Err(error) => return Err(error),
                }
            } else if let Some(batch) = cached.or_else(|| self.next_in_tail(from, query.timestamp))
            {
                from = batch.next;
                let searched = match query.search_inline(&batch.bytes, batch.epoch) {
                    Err(SearchError::TooLarge) => {
                        self.search_offloaded(batch.bytes, batch.epoch, query).await
                    }
                    searched => searched,
                };
                found = searched.unwrap_or_default();
            } else {
                break;
            }
            runtime::yield_if_due().await;
        }
        found.retain(|found| found.offset < until);
        Ok(found)
    }

    /// Searches the segment that contains `from`. Also returns the offset at which the search
    /// continues.
    async fn find_on_disk(
        &self,
        from: Offset,
        query: &Query,
    ) -> Result<(Vec<TimestampOffset>, Offset), ReadError> {
        let length = length_at(&self.core.state.borrow(), from);
        let _buffers = self.shared.reads.reserve(ReadKind::Scan, length).await;
        if !is_on_disk(&self.core.state.borrow(), from) {
            return Ok((Vec::new(), from));
        }
        // Most segments are too old, and the index shows that without opening their files.
        let index = index_at(&self.shared, &self.core, from).await?;
        if index
            .max_timestamp()
            .is_some_and(|largest| largest < query.timestamp)
        {
            return Ok((Vec::new(), index.end.offset));
        }
        let near = index.floor_by_time(query.timestamp).await?.offset.max(from);
        if self.is_cached(near) {
            return Ok((Vec::new(), near));
        }
        let open = open_at(&self.shared, &self.core, from).await?;
        let found = self.find_in_segment(&open, from, query).await?;
        Ok((found, open.index.end.offset))
    }

    /// Returns the first batch in the tail at or after `from` that has a record no older than
    /// `timestamp`.
    fn next_in_tail(&self, from: Offset, timestamp: TimestampMs) -> Option<Candidate> {
        let state = self.core.state.borrow();
        let batch = (state.tail.from(from)).find(|batch| batch.max_timestamp >= timestamp)?;
        Some(Candidate {
            bytes: batch.bytes.to_bytes(),
            epoch: batch.epoch,
            next: batch.next,
        })
    }

    /// Like [`Self::next_in_tail`], for a limited part of the cache. Advances `from` past the batches
    /// that are too old.
    fn next_in_cache(&self, from: &mut Offset, timestamp: TimestampMs) -> Option<Candidate> {
        let cached = self.core.cached.borrow();
        for span in cached.from(*from).take(SCANNED_SPANS_MAX) {
            let batches = (span.max_timestamp >= timestamp).then(|| span.batches(*from));
            let found = batches.and_then(|mut it| it.find(|it| it.1.max_timestamp() >= timestamp));
            if let Some((place, header)) = found {
                return Some(Candidate {
                    bytes: span.bytes.slice(place),
                    epoch: header.leader_epoch().unwrap_or(LeaderEpoch::ZERO),
                    next: end_offset(header),
                });
            }
            *from = span.offsets.end;
        }
        None
    }

    /// Searches a batch on a helper thread.
    async fn search_offloaded(
        &self,
        bytes: Bytes,
        epoch: LeaderEpoch,
        query: &Query,
    ) -> Result<Vec<TimestampOffset>, SearchError> {
        let query = query.clone();
        let work = move || query.search(&bytes, epoch, DECOMPRESSED_SIZE_MAX);
        let searched = self.shared.blocking_work.run(work).await;
        searched.map_err(|_| SearchError::Unreadable)
    }

    fn open_max_timestamp(&self, segment: Offset) -> TimestampMs {
        let state = self.core.state.borrow();
        let index = state.segments.index(segment);
        index.map_or(TimestampMs::NONE, |index| index.max_timestamp)
    }

    async fn find_in_segment(
        &self,
        open: &OpenSegment<'_>,
        from: Offset,
        query: &Query,
    ) -> Result<Vec<TimestampOffset>, ReadError> {
        let (index, segment) = (&open.index, open.index.segment);
        let by_time = index.floor_by_time(query.timestamp).await?;
        let by_offset = index.floor(from).await?;
        let entry = std::cmp::max_by_key(by_time, by_offset, |entry| entry.offset);
        let scanner = open.walk(entry.boundary(), entry.epoch);
        let mut scanner = scanner.with_piece_size(WALK_PIECE_SIZE);
        loop {
            let search = |batch: &CheckedBatch<'_>| {
                let is_wanted =
                    batch.max_timestamp() >= query.timestamp && batch.end_offset() > from;
                let epoch = batch.header().leader_epoch().unwrap_or(entry.epoch);
                is_wanted.then(|| query.search_inline(batch.bytes(), epoch))
            };
            let next = scanner.next_with(search).await;
            let Some((found, searched)) = next.map_err(|error| error.in_segment(segment))? else {
                return Ok(Vec::new());
            };
            let is_wanted = found.max_timestamp >= query.timestamp && found.next > from;
            let searched = match searched {
                Some(Some(Err(SearchError::TooLarge))) | None if is_wanted => {
                    let _permit = self.shared.reads.oversize.acquire(1).await;
                    let bytes = scanner.read_again(&found).await;
                    let bytes = bytes.map_err(|error| error.in_segment(segment))?;
                    self.search_offloaded(bytes, found.epoch, query).await
                }
                Some(Some(searched)) => searched,
                Some(None) | None => continue,
            };
            match searched {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Ok(records),
                Err(_) => {
                    let position = found.position;
                    return Err(ReadError::Corrupt { segment, position });
                }
            }
        }
    }
}

/// Searches the records at or after `from` in whole batches whose checksums have been verified.
///
/// This may decompress every batch, so it belongs on a helper thread.
pub fn search_block(
    bytes: &[u8],
    from: Offset,
    search: TimeSearch,
) -> Result<Option<TimestampOffset>, TimesError> {
    let is_better = |timestamp, best: Option<TimestampOffset>| match search {
        TimeSearch::AtLeast(least) => best.is_none() && timestamp >= least,
        TimeSearch::Largest => timestamp > best.map_or(TimestampMs::NONE, |it| it.timestamp),
    };
    let mut best = None;
    for batch in Batches::new(bytes).flatten() {
        let header = batch.header();
        let last = header
            .base_offset()
            .get()
            .saturating_add(header.last_offset_delta().into());
        if last < from.get() || !is_better(header.max_timestamp(), best) {
            continue;
        }
        let leader_epoch = header.leader_epoch().unwrap_or(LeaderEpoch::ZERO);
        visit_times(&batch, DECOMPRESSED_SIZE_MAX, |offset, timestamp| {
            if offset >= from && is_better(timestamp, best) {
                best = Some(TimestampOffset {
                    timestamp,
                    offset,
                    leader_epoch,
                });
            }
            if is_better(header.max_timestamp(), best) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    Ok(best)
}

/// Returns the record with the later timestamp, or the first if they have the same.
fn later(
    first: Option<TimestampOffset>,
    second: Option<TimestampOffset>,
) -> Option<TimestampOffset> {
    std::cmp::max_by_key(second, first, |found| found.map(|it| it.timestamp))
}

/// The reason why a batch could not be searched.
#[derive(Debug)]
enum SearchError {
    /// The batch is too large to search on the shard's thread.
    TooLarge,
    /// The checksum is correct, but the records cannot be decompressed or decoded.
    Unreadable,
}

impl Query {
    /// Returns the offset at which the search starts.
    fn first(&self) -> Offset {
        *self
            .offsets
            .first()
            .expect("a query has at least one offset")
    }

    /// Searches a batch on the shard's thread, unless it is too large.
    fn search_inline(
        &self,
        bytes: &[u8],
        epoch: LeaderEpoch,
    ) -> Result<Vec<TimestampOffset>, SearchError> {
        if ByteCount::of(bytes) > DECOMPRESSED_IN_PLACE_MAX {
            return Err(SearchError::TooLarge);
        }
        match self.search(bytes, epoch, DECOMPRESSED_IN_PLACE_MAX) {
            Ok(found) => Ok(found),
            Err(TimesError::Decompress(DecompressError::TooLarge { .. })) => {
                Err(SearchError::TooLarge)
            }
            Err(_) => Err(SearchError::Unreadable),
        }
    }

    /// Finds the matching records in a batch.
    fn search(
        &self,
        bytes: &[u8],
        leader_epoch: LeaderEpoch,
        decompressed_max: ByteCount,
    ) -> Result<Vec<TimestampOffset>, TimesError> {
        let batch = Batch::parse(bytes).expect("the batch was validated by its append or scan");
        let mut found = Vec::new();
        visit_times(&batch, decompressed_max, |offset, timestamp| {
            while self
                .offsets
                .get(found.len())
                .is_some_and(|&wanted| wanted <= offset)
                && timestamp >= self.timestamp
            {
                found.push(TimestampOffset {
                    timestamp,
                    offset,
                    leader_epoch,
                });
            }
            if found.len() < self.offsets.len() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(found)
    }
}
