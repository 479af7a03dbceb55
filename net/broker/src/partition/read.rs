//! Reads a partition for a consumer, up to the high watermark or the last stable offset.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::Chunk;
use storage::{AbortedTransaction, FirstBatch, Observer as _, ReadLimits};
use types::{ByteCount, Offset};

use super::handle::{Partition, PartitionError};
use super::role::{Isolation, Role};
use super::watchers::{Subscription, Wakeup, Watchers, WatchlistId};
use crate::mutants::{Mutant, is_on};

/// The result of reading a partition.
#[derive(Debug)]
pub struct PartitionData {
    /// Whole batches in offset order.
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) size: ByteCount,
    /// The offset after the last batch that was read.
    pub(crate) end: Option<Offset>,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable: Offset,
    /// The aborted transactions among the batches, for a `read_committed` consumer.
    pub(crate) aborted: Box<[AbortedTransaction]>,
    pub(crate) log_start: Offset,
    /// The number of bytes that were read from disk and verified.
    pub(crate) checked: ByteCount,
    /// The memory that the next batch needs, if it was omitted for lack of memory.
    pub(crate) needs_memory: ByteCount,
    /// The subscription's count of changes before the read, if the reader is subscribed.
    pub(crate) changes: Option<u64>,
    /// Whether the read was from the object store's cache, which may lack later batches or all.
    pub(crate) is_tiered: bool,
}

// A fetch moves this value many times, and each move of a larger one is a call of `memcpy`.
const _: () = assert!(size_of::<PartitionData>() <= 128);

impl PartitionData {
    /// Creates a result without records.
    pub(crate) fn empty(log_start: Offset, last_stable: Offset, high_watermark: Offset) -> Self {
        Self {
            chunks: Vec::new(),
            size: ByteCount::ZERO,
            end: None,
            high_watermark,
            last_stable,
            aborted: Box::default(),
            log_start,
            checked: ByteCount::ZERO,
            needs_memory: ByteCount::ZERO,
            changes: None,
            is_tiered: false,
        }
    }

    /// Returns the memory that the chunks hold.
    pub(crate) fn memory(&self) -> ByteCount {
        ByteCount(self.chunks.iter().map(memory_of).sum())
    }

    /// Keeps the leading chunks that fit in `left` bytes of memory, and subtracts their memory from
    /// `left`.
    pub(crate) fn fit_memory(&mut self, left: &mut ByteCount) {
        let mut kept = 0;
        for chunk in &self.chunks {
            let Some(rest) = left.0.checked_sub(memory_of(chunk)) else {
                self.needs_memory = ByteCount(memory_of(chunk));
                break;
            };
            left.0 = rest;
            kept += 1;
        }
        for dropped in self.chunks.drain(kept..) {
            self.size.0 -= dropped.size().0;
        }
    }
}

fn memory_of(chunk: &Chunk) -> u64 {
    /// The cost of a chunk's entries in the vectors that build the response.
    const OVERHEAD: u64 = 96;
    match chunk {
        Chunk::Memory(bytes) => OVERHEAD + ByteCount::of(bytes).0,
        Chunk::File { .. } => OVERHEAD,
    }
}

impl Partition {
    /// Returns the partition's offsets without any records. A log with transactions is loaded
    /// first, because consumers take the last stable offset for the end of the partition.
    ///
    /// Fails if the log is offline, because it may never have been loaded and its offsets are
    /// unknown.
    pub(crate) async fn empty_read(&self) -> Result<PartitionData, PartitionError> {
        let loaded = self.log().load_transactions().await;
        loaded.map_err(|it| self.redirect_from_damage(it.into()))?;
        self.log().check_online()?;
        if self.is_cut_off() || self.is_held() {
            return Err(PartitionError::NotLeader);
        }
        let positions = self.log().positions();
        // A replica may learn of a deletion before it learns of the records' commit.
        let of_tier = (self.tier_link.start()).map(|it| it.min(positions.high_watermark));
        Ok(PartitionData::empty(
            of_tier.unwrap_or(positions.start),
            positions.last_stable,
            positions.high_watermark,
        ))
    }

    /// Returns whether a read at `from` starts in memory.
    pub(crate) fn is_in_memory(&self, from: Offset) -> bool {
        self.log().is_in_memory(from)
    }

    /// Reads whole batches from `from` up to the end for `isolation`, limited to `size_max` except
    /// for the first batch. An offset between that end and the log end offset gives an empty
    /// result. At most `memory_max` bytes from disk are kept in memory.
    ///
    /// The first `counted` bytes have been counted as fetched by an earlier attempt.
    pub(crate) async fn read(
        &self,
        from: (Offset, Isolation),
        size_max: ByteCount,
        memory_max: ByteCount,
        counted: u64,
    ) -> Result<PartitionData, PartitionError> {
        let data = self.peek(from, size_max, memory_max).await?;
        self.count(
            ByteCount::ZERO,
            ByteCount(data.size.0.saturating_sub(counted)),
        );
        Ok(data)
    }

    /// Like [`Self::read`], but the batches do not count as fetched.
    pub(crate) async fn peek(
        &self,
        (from, isolation): (Offset, Isolation),
        size_max: ByteCount,
        memory_max: ByteCount,
    ) -> Result<PartitionData, PartitionError> {
        let empty = self.empty_read().await?;
        if self.role() == Role::Follower && from > empty.high_watermark {
            // Only the leader may report an offset as out of range, because that makes the consumer
            // reset its position.
            return Err(if from > self.log().positions().end {
                PartitionError::NotLeader
            } else {
                PartitionError::NotAvailable
            });
        }
        let until = isolation.end(empty.high_watermark, empty.last_stable);
        if self.is_stranded.get() && from >= until {
            // This replica may never get further records.
            return Err(PartitionError::NotLeader);
        }
        let limits = ReadLimits {
            size_max,
            until,
            first_batch: FirstBatch::Whole,
        };
        while is_on(Mutant::FetchAwaitsStore) && self.awaits_download(from) {
            Box::pin(runtime::sleep(Duration::from_millis(10))).await;
        }
        if self.needs_tier(from, isolation) {
            return self.peek_tiered((from, isolation), limits, memory_max, &empty);
        }
        let local = if isolation == Isolation::ReadCommitted && self.log().has_transactions() {
            // Boxed, so that reads of other logs do not carry this future.
            Box::pin(self.log().read_committed(from, limits, memory_max)).await
        } else {
            let read = self.log().read_within(from, limits, memory_max).await;
            read.map(|read| (read, Vec::new()))
        };
        // The local records may have been deleted during the read.
        if self.needs_tier(from, isolation)
            || local.as_ref().is_err_and(|it| self.tier_replaces(from, it))
        {
            return self.peek_tiered((from, isolation), limits, memory_max, &empty);
        }
        let (read, aborted) = local.map_err(|it| self.redirect_from_damage(it.into()))?;
        if read.chunks.is_empty() && self.log().is_deleted(from) {
            // The records can no longer be read, but may be reported as deleted only once that is
            // durable.
            Box::pin(self.log().check_range_after_deletion(from)).await?;
        }
        Ok(PartitionData {
            chunks: read.chunks,
            aborted: aborted.into(),
            size: read.size,
            end: read.end,
            checked: read.checked,
            needs_memory: read.needs_memory,
            ..empty
        })
    }

    #[cold]
    fn peek_tiered(
        &self,
        (from, isolation): (Offset, Isolation),
        mut limits: ReadLimits,
        memory_max: ByteCount,
        empty: &PartitionData,
    ) -> Result<PartitionData, PartitionError> {
        limits.size_max = limits.size_max.min(memory_max);
        let (read, mut aborted) = self.read_tiered(from, limits, memory_max)?;
        if isolation == Isolation::ReadUncommitted {
            aborted.clear();
        }
        Ok(PartitionData {
            chunks: read.chunks,
            aborted: aborted.into(),
            size: read.size,
            end: read.end,
            checked: read.checked,
            is_tiered: true,
            ..PartitionData::empty(empty.log_start, empty.last_stable, empty.high_watermark)
        })
    }

    /// Subscribes a watchlist, which must read the partition afterwards. Returns the subscription's
    /// count of changes, or `None` if it is no longer wanted.
    ///
    /// The partition's first subscription calls `waker` for the function that wakes parked fetches.
    pub(crate) fn subscribe(
        &self,
        subscription: &Arc<Subscription>,
        size_max: ByteCount,
        waker: impl FnOnce() -> Box<dyn Fn(Wakeup)>,
    ) -> Option<u64> {
        let (positions, is_online) = (self.log().positions(), self.is_online());
        let watchers = self.watchers.get_or_init(|| {
            let watchers = Rc::new(Watchers::new(positions, is_online, waker()));
            self.log().set_observer(Rc::<Watchers>::clone(&watchers));
            watchers
        });
        // A truncation or a reset changes the offsets some time before it publishes them.
        watchers.observe(positions, is_online, &|_| None);
        watchers.subscribe(subscription, size_max)
    }

    pub(crate) fn unsubscribe(&self, id: WatchlistId) {
        if let Some(watchers) = self.watchers.get() {
            watchers.unsubscribe(id);
        }
    }

    /// Makes every watchlist read this partition again.
    pub(super) fn interrupt_fetches(&self) {
        if let Some(watchers) = self.watchers.get() {
            watchers.interrupt();
        }
    }
}
