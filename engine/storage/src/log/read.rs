//! Reading: the tail from memory, the rest from its segments.

use runtime::Chunk;
use types::{ByteCount, Offset};

use super::handle::Log;
use crate::error::ReadError;
use crate::health;
use crate::segment::{FirstBatch, RangeLimits, RangeRead, read_range};
use crate::tail::TailBatch;

/// How far a read goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// How many bytes are wanted at most.
    pub size_max: ByteCount,
    /// The first offset that must not be returned: for consumers the high watermark or the last stable offset,
    /// for followers the end of the log, synced or not.
    pub until: Offset,
    /// What is done with a first batch that is larger.
    pub first_batch: FirstBatch,
}

/// Whole batches in offset order, as on disk; compaction leaves gaps between them.
#[derive(Debug, Default)]
pub struct ReadResult {
    /// The pieces, in order; the first batch holds the offset asked for, or is the next one behind it.
    pub chunks: Vec<Chunk>,
    pub size: ByteCount,
    /// Where the next read goes on: behind the last batch; `None` if there is none.
    pub end: Option<Offset>,
    /// The bytes that were read from the disk and checked.
    pub checked: ByteCount,
    /// The memory that the next batches need, if the read has stopped for lack of it.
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

    /// Adds batches that are in memory, as far as the limits allow; returns where they end if that is all.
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
            self.push(Chunk::Memory(batch.bytes.clone()), batch.next, false);
        }
        self.end
    }
}

impl Log {
    /// Returns whether what a read begins with is in memory; nothing is, too.
    pub fn is_in_memory(&self, from: Offset) -> bool {
        let content = self.core.state.borrow().content();
        self.is_in_tail(from) || self.shared.recent.borrow().from(content, from).is_some()
    }

    fn is_in_tail(&self, from: Offset) -> bool {
        let state = self.core.state.borrow();
        let has_tail = state.tail.start().is_some_and(|start| start <= from);
        has_tail || from >= state.written
    }

    /// Reads batches from the one that holds `from` on, or from the first one behind it.
    ///
    /// Whole batches are returned; the last one may reach beyond `until` only if `until` lies inside
    /// a batch that begins below it.
    ///
    /// *Errors*: [`ReadError::OutOfRange`] below the start or behind the end; nothing at `until` or
    /// between it and the end is no error. [`ReadError::Corrupt`] for damage at `from`.
    /// *Cost*: no copy for what is in the tail, or was written or read before by this run.
    pub async fn read(&self, from: Offset, limits: ReadLimits) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, None).await
    }

    /// Reads for a consumer, as [`Log::read`] does, and keeps at most `memory_max` of what comes from the disk in
    /// memory. A first batch that does not fit is sent by file, if a file can be kept open for it.
    pub async fn read_within(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: ByteCount,
    ) -> Result<ReadResult, ReadError> {
        self.read_with(from, limits, Some(memory_max.0)).await
    }

    async fn read_with(
        &self,
        from: Offset,
        limits: ReadLimits,
        memory_max: Option<u64>,
    ) -> Result<ReadResult, ReadError> {
        let mut result = ReadResult::default();
        // A log out of service may not know where it ends: nothing is out of range then.
        self.core.check_online()?;
        self.check_range(from)?;
        let mut next = from;
        let mut truncations = self.truncations();
        loop {
            self.core.check_online()?;
            // What stands there now does not continue what was read before a truncation.
            let is_cut = self.truncations() != truncations && !result.chunks.is_empty();
            if next >= limits.until || is_cut {
                return Ok(result);
            }
            if self.is_in_tail(next) {
                result.share(self.core.state.borrow().tail.from(next), limits);
                return Ok(result);
            }
            let content = self.core.state.borrow().content();
            if let Some(run) = self.shared.recent.borrow().from(content, next) {
                let Some(end) = result.share(run.iter(), limits) else {
                    return Ok(result);
                };
                next = end;
                continue;
            }
            let left = limits.size_max.0.saturating_sub(result.size.0);
            if left == 0 && !result.chunks.is_empty() {
                return Ok(result);
            }
            let range = RangeLimits {
                size_max: left,
                until: limits.until,
                first_batch: result.chunks.is_empty().then_some(limits.first_batch),
                memory_max: memory_max.map(|max| max.saturating_sub(result.checked.0)),
            };
            self.load().await?;
            let read = read_range(&self.shared, &self.core, next, range).await;
            if next < self.core.state.borrow().durable_start {
                // Deleted meanwhile: what stands behind it does not continue what was read.
                if result.chunks.is_empty() {
                    self.check_range(from)?;
                }
                return Ok(result);
            }
            let is_checked = matches!(read, Ok(RangeRead::Checked(..)));
            match read {
                Ok(RangeRead::Batches(chunk, end) | RangeRead::Checked(chunk, end)) => {
                    assert!(end > next);
                    health::note_success(&self.core);

                    result.push(chunk, end, is_checked);
                    next = end;
                }
                Ok(RangeRead::GoOn(end)) => {
                    assert!(end > next);
                    next = end;
                }
                Ok(RangeRead::Nothing) => return Ok(result),
                Ok(RangeRead::NeedsMemory(size)) => {
                    result.needs_memory = ByteCount(size);
                    return Ok(result);
                }
                // What was read is whole; the next read meets the error first.
                Err(_) if !result.chunks.is_empty() => return Ok(result),
                Err(error) => {
                    // The segment may have been deleted, or cut, meanwhile.
                    self.check_range(from)?;
                    if self.truncations() == truncations {
                        return Err(self.noted(error));
                    }
                    (next, truncations) = (from, self.truncations());
                }
            }
        }
    }

    fn truncations(&self) -> u32 {
        self.core.state.borrow().truncations
    }

    fn check_range(&self, from: Offset) -> Result<(), ReadError> {
        let state = self.core.state.borrow();
        if from >= state.durable_start && from <= state.end {
            return Ok(());
        }
        Err(ReadError::OutOfRange {
            offset: from,
            start: state.durable_start,
            end: state.end,
        })
    }
}
