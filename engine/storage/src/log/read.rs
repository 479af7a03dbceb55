//! Reads a log: the tail from memory, and the rest from the segments.

use std::cell::Ref;
use std::time::Duration;

use runtime::{Caching, Chunk};
use types::{ByteCount, Offset};

use super::handle::Log;
use crate::error::ReadError;
use crate::segment::{FirstBatch, RangeLimits, RangeRead, read_range};
use crate::shared::health;
use crate::state::TailBatch;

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
            // Only consumers read a range often enough for the page cache.
            caching: memory_max.map_or(Caching::Never, |_| Caching::IfHot),
        }
    }

    /// Adds in-memory batches up to the limits. Returns their end offset if all of them were added.
    fn share<'a>(
        &mut self,
        batches: impl Iterator<Item = &'a TailBatch>,
        limits: ReadLimits,
    ) -> Option<Offset> {
        for batch in batches {
            let size = self.size.0 + batch.size();
            let is_first = self.chunks.is_empty() && limits.first_batch == FirstBatch::Whole;
            let fits = size <= limits.size_max.0 || is_first;
            if batch.first >= limits.until || !fits {
                return None;
            }
            self.push(Chunk::Memory(batch.bytes.to_bytes()), batch.next, false);
        }
        self.end
    }
}

impl Log {
    /// Returns whether a read at `from` starts in memory. This is also true if there is nothing to
    /// read.
    pub fn is_in_memory(&self, from: Offset) -> bool {
        self.is_in_tail(from) || self.recent(from).is_some()
    }

    fn is_in_tail(&self, from: Offset) -> bool {
        let state = self.core.state.borrow();
        let has_tail = state.tail.start().is_some_and(|start| start <= from);
        has_tail || from >= state.offsets.written()
    }

    /// Reads whole batches, starting with the one that contains `from` or the next one after it.
    ///
    /// The last batch extends beyond `until` only if `until` is inside it. Data is not copied if it
    /// is in the tail, and anything else is read from the disk and validated.
    ///
    /// Fails with [`ReadError::OutOfRange`] if `from` is below the log start offset or above the
    /// log end offset, and with [`ReadError::Corrupt`] if the batch at `from` is damaged. A read
    /// between `until` and the log end offset returns an empty result.
    pub async fn read(&self, from: Offset, limits: ReadLimits) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, None, ReadMode::Fetch).await
    }

    /// Reads like [`Log::read`], for a replica that decides by the result which records to keep.
    ///
    /// An empty result proves a gap, because a first batch that contains `until` is returned too.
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
        let mut result = ReadResult::default();
        // Check this first: an offline log may not know its end, so it must not report an offset as
        // out of range.
        self.core.check_online()?;
        self.check_range(from)?;
        let may_use_recent = memory_max != Some(0) && mode != ReadMode::WholeBlocks;
        let (mut next, mut truncations) = (from, self.truncations());
        loop {
            self.core.check_online()?;
            // After a truncation, the log no longer continues the batches that were already read.
            let is_truncated = self.truncations() != truncations && !result.chunks.is_empty();
            if next >= limits.until || is_truncated {
                return Ok(result);
            }
            if self.is_in_tail(next) {
                result.share(self.core.state.borrow().tail.from(next), limits);
                return Ok(result);
            }
            if let Some(run) = self.recent(next).filter(|_| may_use_recent) {
                let Some(end) = result.share(run.iter(), limits) else {
                    return Ok(result);
                };
                next = end;
                continue;
            }
            let range = result.next_range(limits, memory_max, mode);
            if range.size_max == 0 && !result.chunks.is_empty() {
                return Ok(result);
            }
            self.load().await?;
            let read = read_range(&self.shared, &self.core, next, range).await;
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

    /// Returns the cached run of directly written batches that starts at `from`.
    fn recent(&self, from: Offset) -> Option<Ref<'_, [TailBatch]>> {
        let content = self.core.state.borrow().content();
        self.shared.tails.recent(content, from)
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
