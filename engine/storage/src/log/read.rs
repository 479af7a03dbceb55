//! Reads a log: the tail and the cache from memory, and the rest from the segments.

use std::ops::Range;
use std::time::Duration;

use runtime::{Caching, Chunk};
use types::{ByteCount, Offset};

use super::handle::Log;
use crate::error::ReadError;
use crate::metrics::CacheMetrics;
use crate::segment::{FirstBatch, RangeLimits, RangeRead, read_range};
use crate::shared::health;
use crate::state::{Span, TailBatch};

/// The longest that a read waits for the tail to reach its segment.
const WRITE_OUT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The longest that a read waits for the deletion of its records to become durable.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The limits of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// The maximum number of bytes to return.
    pub size_max: ByteCount,
    /// The first offset that must not be returned. For consumers this is the high watermark or the
    /// last stable offset. For followers it is the log end offset, whether synced or not.
    pub until: Offset,
    /// The handling of a first batch that exceeds `size_max`.
    pub first_batch: FirstBatch,
}

/// The use of a read's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMode {
    Fetch,
    /// Even a large batch is returned in memory.
    InMemory,
    /// See [`Log::read_for_repair`].
    Repair,
    /// See [`Log::read_whole_blocks`].
    WholeBlocks,
}

/// Whole batches in offset order, exactly as stored. Compaction may have left gaps between them.
#[derive(Debug, Default)]
pub struct ReadResult {
    /// The data, in order. The first batch contains the requested offset, or is the next one after
    /// it.
    pub chunks: Vec<Chunk>,
    pub size: ByteCount,
    /// The offset after the last batch, where the next read continues, or `None` if no batch was
    /// read.
    pub end: Option<Offset>,
    /// The number of bytes that were read from disk and validated.
    pub checked: ByteCount,
    /// The memory that the next batches need, if the read stopped for lack of it.
    pub needs_memory: ByteCount,
}

/// The bytes that one read has taken from the tail, from the cache, and from trusted ranges.
#[derive(Default)]
struct Paths {
    tail: u64,
    cache: u64,
    page_cache: u64,
}

impl ReadResult {
    fn push(&mut self, chunk: Chunk, end: Offset, is_checked: bool) {
        if is_checked {
            self.checked.0 += chunk.size().0;
        }
        self.size.0 += chunk.size().0;
        self.chunks.push(chunk);
        self.end = Some(end);
    }

    /// Returns what is left of the limits for the next read from a segment.
    fn next_range(
        &self,
        limits: ReadLimits,
        memory_max: Option<u64>,
        mode: ReadMode,
    ) -> RangeLimits {
        RangeLimits {
            size_max: limits.size_max.0.saturating_sub(self.size.0),
            until: limits.until,
            first_batch: self.chunks.is_empty().then_some(limits.first_batch),
            memory_max: memory_max.map(|max| max.saturating_sub(self.checked.0)),
            may_use_files: matches!(mode, ReadMode::Fetch | ReadMode::Repair),
            is_for_repair: matches!(mode, ReadMode::Repair | ReadMode::WholeBlocks),
            whole_blocks: mode == ReadMode::WholeBlocks,
            // Only consumers read a range that others will want too.
            caching: memory_max.map_or(Caching::Never, |_| Caching::Always),
        }
    }

    /// Returns whether `size` more bytes are within the limits. `is_alone` says that they are one batch.
    fn has_room(&self, size: u64, is_alone: bool, limits: ReadLimits) -> bool {
        let is_first = is_alone && self.chunks.is_empty();
        self.size.0 + size <= limits.size_max.0
            || (is_first && limits.first_batch == FirstBatch::Whole)
    }

    /// Adds batches of the tail up to the limits.
    fn share_tail<'a>(&mut self, batches: impl Iterator<Item = &'a TailBatch>, limits: ReadLimits) {
        for batch in batches {
            if batch.first >= limits.until || !self.has_room(batch.size(), true, limits) {
                return;
            }
            self.push(Chunk::Memory(batch.bytes.to_bytes()), batch.next, false);
        }
    }

    /// Adds cached batches up to the limits. Returns their end offset if all of them were added.
    fn share_cached<'a>(
        &mut self,
        spans: impl Iterator<Item = &'a Span>,
        from: Offset,
        limits: ReadLimits,
    ) -> Option<Offset> {
        for span in spans {
            let fits = |size, is_alone| self.has_room(size, is_alone, limits);
            let (place, end) = span.select(from..limits.until, fits)?;
            self.push(Chunk::Memory(span.bytes.slice(place)), end, false);
            if end < span.offsets.end {
                return None;
            }
        }
        self.end
    }
}

impl Paths {
    fn count(self, result: &ReadResult, metrics: &mut CacheMetrics) {
        let is_miss = self.page_cache + result.checked.0 > 0;
        metrics.hits += u64::from(self.cache > 0 && !is_miss);
        metrics.misses += u64::from(is_miss);
        metrics.from_tail += self.tail;
        metrics.from_cache += self.cache;
        metrics.from_page_cache += self.page_cache;
        metrics.from_disk += result.checked.0;
    }
}

impl Log {
    /// Returns whether a read at `from` starts in memory. This is also true if there is nothing to
    /// read.
    pub fn is_in_memory(&self, from: Offset) -> bool {
        self.is_in_tail(from) || self.is_cached(from)
    }

    /// Like [`Self::is_in_memory`], but without the cache.
    pub fn is_in_tail(&self, from: Offset) -> bool {
        let state = self.core.state.borrow();
        let has_tail = state.tail.start().is_some_and(|start| start <= from);
        has_tail || from >= state.offsets.written()
    }

    /// Reads whole batches, starting with the one that contains `from` or the next one after it.
    ///
    /// The last batch extends beyond `until` only if `until` is inside it. Data is not copied if it
    /// is in the tail or the cache, and anything else is read from the disk and validated.
    ///
    /// Fails with [`ReadError::OutOfRange`] if `from` is below the log start offset or above the
    /// log end offset, and with [`ReadError::Corrupt`] if the batch at `from` is damaged. A read
    /// between `until` and the log end offset returns an empty result.
    pub async fn read(&self, from: Offset, limits: ReadLimits) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, None, ReadMode::Fetch).await
    }

    /// Reads like [`Log::read`], for a replica that decides by the result which records to keep.
    ///
    /// It does not use the cache, which says nothing about the disk. An empty result proves a gap,
    /// because a first batch that contains `until` is returned too.
    pub async fn read_for_repair(
        &self,
        from: Offset,
        limits: ReadLimits,
    ) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, None, ReadMode::Repair).await
    }

    /// Reads like [`Log::read_for_repair`], for a replica that is about to discard its own copy.
    ///
    /// Batches that have left the tail are read from the disk in whole blocks, because a bad sector
    /// that is found later damages its whole block.
    pub async fn read_whole_blocks(
        &self,
        from: Offset,
        limits: ReadLimits,
    ) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, None, ReadMode::WholeBlocks)
            .await
    }

    /// Reads for a consumer like [`Log::read`], but keeps at most `memory_max` bytes from disk in
    /// memory. A first batch that does not fit is returned as a file range, if the file can be kept
    /// open. So are batches that were validated in the page cache and are still there.
    ///
    /// With a `memory_max` of zero, the first batch is returned as a file range even if it is in
    /// memory, so that a slow client does not keep it there. The tail is written out if necessary.
    pub async fn read_within(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: ByteCount,
    ) -> Result<ReadResult, ReadError> {
        if memory_max == ByteCount::ZERO && from < limits.until && self.is_in_tail(from) {
            // After the timeout, the batches are returned from memory.
            let written = runtime::timeout(WRITE_OUT_WAIT_MAX, self.write_out_batch(from));
            let _timed_out = Box::pin(written).await;
        }
        self.read_with(from, limits, Some(memory_max.0), ReadMode::Fetch)
            .await
    }

    pub(super) async fn read_with(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: Option<u64>,
        mode: ReadMode,
    ) -> Result<ReadResult, ReadError> {
        // Check this first: an offline log may not know its end, so it must not report an offset as
        // out of range.
        self.core.check_online()?;
        self.check_range(from)?;
        let mut paths = Paths::default();
        let result = (self.collect(from, limits, memory_max, mode, &mut paths)).await?;
        if result.size > ByteCount::ZERO {
            self.shared.read_at.set(Some(runtime::coarse_now()));
            self.shared.count(|it| paths.count(&result, &mut it.cache));
        }
        Ok(result)
    }

    async fn collect(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: Option<u64>,
        mode: ReadMode,
        paths: &mut Paths,
    ) -> Result<ReadResult, ReadError> {
        let mut result = ReadResult::default();
        let may_use_cache =
            memory_max != Some(0) && matches!(mode, ReadMode::Fetch | ReadMode::InMemory);
        let (mut next, mut truncations) = (from, self.truncations());
        loop {
            self.core.check_online()?;
            // After a truncation, the log no longer continues the batches that were already read.
            let is_truncated = self.truncations() != truncations && !result.chunks.is_empty();
            // A segment that is being deleted has lost its list of aborted transactions already.
            let is_deleted = next < self.core.state.borrow().offsets.first_segment();
            if next >= limits.until || is_truncated || is_deleted {
                return Ok(result);
            }
            let before = result.size.0;
            if self.is_in_tail(next) {
                result.share_tail(self.core.state.borrow().tail.from(next), limits);
                paths.tail = result.size.0 - before;
                return Ok(result);
            }
            if may_use_cache && self.is_cached(next) {
                let end = result.share_cached(self.core.cached.borrow().from(next), next, limits);
                paths.cache += result.size.0 - before;
                // A caller that expects memory must not wait for the disk at a hole in the cache.
                let Some(end) = end.filter(|&end| self.is_in_tail(end)) else {
                    return Ok(result);
                };
                next = end;
                continue;
            }
            let range = result.next_range(limits, memory_max, mode);
            if range.size_max == 0 && !result.chunks.is_empty() {
                return Ok(result);
            }
            // Boxed, so that a read from memory does not copy these large futures.
            Box::pin(self.load()).await?;
            let read = Box::pin(read_range(&self.shared, &self.core, next, range)).await;
            if next < self.core.state.borrow().offsets.durable_start() {
                // The records were deleted meanwhile, and the remaining ones do not continue those
                // already read.
                if result.chunks.is_empty() {
                    self.check_range(from)?;
                }
                return Ok(result);
            }
            let is_checked = matches!(read, Ok(RangeRead::Checked(..)));
            match read {
                Ok(RangeRead::Batches(chunk, end) | RangeRead::Checked(chunk, end)) => {
                    assert!(end > next);
                    health::clear_read_fault(&self.core);
                    paths.page_cache += u64::from(!is_checked) * chunk.size().0;
                    result.push(chunk, end, is_checked);
                    next = end;
                }
                Ok(RangeRead::Continue(end)) => {
                    assert!(end > next);
                    next = end;
                }
                // After a truncation, an empty result would be mistaken for a compacted range.
                Ok(RangeRead::Nothing) if self.truncations() == truncations => return Ok(result),
                Ok(RangeRead::NeedsMemory(size)) => {
                    result.needs_memory = ByteCount(size);
                    return Ok(result);
                }
                // Return the valid batches. The next read reports the error.
                Err(_) | Ok(RangeRead::Nothing) if !result.chunks.is_empty() => return Ok(result),
                failed @ (Err(_) | Ok(RangeRead::Nothing)) => {
                    // The segment may have been deleted or truncated meanwhile.
                    self.check_range(from)?;
                    if let (Err(error), true) = (failed, self.truncations() == truncations) {
                        return Err(self.record_error(error));
                    }
                    (next, truncations) = (from, self.truncations());
                }
            }
        }
    }

    /// Waits until the batch at `from` has left the tail, or the log is offline.
    async fn write_out_batch(&self, from: Offset) {
        if self.durable_to(from.advance(1)).await.is_err() {
            return;
        }
        while self.is_in_tail(from) && self.core.check_online().is_ok() {
            let released = self.shared.unblocked();
            self.shared.queues.enqueue_write_out(&self.core);
            released.await;
        }
    }

    pub(super) fn is_cached(&self, from: Offset) -> bool {
        self.core.cached.borrow().from(from).next().is_some()
    }

    /// Returns the offsets from the first cached batch to the last. Some between them may be missing.
    pub fn cached_offsets(&self) -> Option<Range<Offset>> {
        self.core.cached.borrow().offsets()
    }

    /// See [`crate::Sizes`].
    pub fn size_in_memory(&self, offsets: Range<Offset>) -> Option<u64> {
        self.core.size_of(offsets)
    }

    fn truncations(&self) -> u32 {
        self.core.state.borrow().truncations
    }

    /// Waits briefly for a running deletion to become durable, and then fails if `from` is out of
    /// range. The wait is limited, because the deletion's caller may have given up.
    pub async fn check_range_after_deletion(&self, from: Offset) -> Result<(), ReadError> {
        let deadline = runtime::now().after(DELETION_WAIT_MAX);
        loop {
            let changed = self.shared.unblocked();
            self.core.check_online()?;
            self.check_range(from)?;
            if !self.is_deleted(from) || runtime::now() >= deadline {
                return Ok(());
            }
            runtime::race(changed, runtime::sleep_until(deadline)).await;
        }
    }

    fn check_range(&self, from: Offset) -> Result<(), ReadError> {
        let state = self.core.state.borrow();
        if from >= state.offsets.durable_start() && from <= state.offsets.end() {
            return Ok(());
        }
        Err(ReadError::OutOfRange {
            offset: from,
            start: state.offsets.durable_start(),
            end: state.offsets.end(),
        })
    }
}
