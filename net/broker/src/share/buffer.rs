//! Batches that were read ahead for a share-partition, with what a fetch must know of them (F6 to
//! F8).

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{Batch, check_stored, read_marker};
use share::{Acquired, Delivery, Read};
use storage::{AbortedTransaction, FirstBatch, ReadError, ReadLimits, ReadResult};
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, Offset, OffsetRange, TransactionResult};

use crate::mutants::shares::{Mutant, is_on};
use crate::partition::{Isolation, Partition, PartitionError};

/// The size of one read. A larger batch is read whole.
pub(super) const READ_SIZE: ByteCount = ByteCount::kib(256);

/// A batch is cut if fewer than one in this many of its records are acquired.
const CUT_RATIO: u64 = 4;

pub(super) struct Buffer {
    /// Those of these offsets that are in no batch have no record.
    pub(super) offsets: OffsetRange,
    pub(super) isolation: Isolation,
    /// The high watermark or the last stable offset at the time of the read.
    pub(super) until: Offset,
    batches: Vec<share::Batch>,
    /// The bytes of each batch, whose CRC has been checked.
    contents: Vec<Bytes>,
}

impl Buffer {
    /// Reads from an offset. Returns `None` if the log has changed, or has nothing there yet.
    pub(super) async fn read(
        partition: Rc<Partition>,
        from: Offset,
        isolation: Isolation,
    ) -> Result<Option<Self>, PartitionError> {
        let marks = partition.empty_read().await?;
        let until = isolation.end(marks.high_watermark, marks.last_stable);
        let (read, mut aborted) = read_log(&partition, from, until, isolation).await?;
        if is_on(Mutant::AbortedListReadLater) && !aborted.is_empty() {
            runtime::sleep(Duration::from_millis(200)).await;
            aborted = read_log(&partition, from, until, isolation).await?.1;
        }
        let end = match read.end {
            Some(end) => end,
            None => end_of_gap(&partition, from, until).await?,
        };
        let mut buffer = Self {
            offsets: OffsetRange {
                start: from,
                end: end.min(until),
            },
            isolation,
            until,
            batches: Vec::new(),
            contents: Vec::new(),
        };
        let mut filter = Filter::new(aborted);
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            buffer.add(&bytes, end, &mut filter).ok_or_else(|| {
                let text = format!("a batch between offsets {from} and {end} is damaged");
                ReadError::Io(io::Error::new(io::ErrorKind::InvalidData, text))
            })?;
        }
        // Deleted records would be taken for a gap, and so would not be counted.
        let is_valid = from < buffer.offsets.end && !partition.log().is_deleted(from);
        Ok(is_valid.then_some(buffer))
    }

    /// Adds whole batches that end at or before `end`. Returns `None` if one is damaged.
    fn add(&mut self, bytes: &Bytes, end: Offset, filter: &mut Filter) -> Option<()> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (batch, after) = Batch::split_first(rest).ok()?;
            let (checked, start) = (check_stored(batch).ok()?, batch.header().base_offset());
            // The CRC does not cover the base offset, and a wrong one would look like a gap.
            let is_ordered = (self.batches.last()).is_none_or(|it| it.offsets.end <= start);
            if !is_ordered || end.since(start)? < u64::from(checked.offset_count()) {
                return None;
            }
            let end = checked.end_offset();
            self.batches.push(share::Batch {
                offsets: OffsetRange { start, end },
                size: batch.bytes().len(),
                is_skipped: filter.skips(&batch),
            });
            self.contents.push(bytes.slice_ref(batch.bytes()));
            rest = after;
        }
        Some(())
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.offsets.start <= offset && offset < self.offsets.end
    }

    pub(super) fn memory(&self) -> usize {
        let entry = size_of::<share::Batch>() + size_of::<Bytes>();
        self.batches.iter().map(|it| it.size + entry).sum()
    }

    /// Returns the size of the batches from an offset on.
    pub(super) fn size_from(&self, from: Offset) -> usize {
        let later = self.batches.iter().filter(|it| it.offsets.end > from);
        later.map(|it| it.size).sum()
    }

    /// Returns the part that ends before the first batch from `from` on that is larger than
    /// `size_max`. Fails with that batch's size if nothing is left.
    pub(super) fn within(&self, from: Offset, size_max: usize) -> Result<Read<'_>, usize> {
        let is_large =
            |it: &share::Batch| it.size > size_max && it.offsets.end > from && !it.is_skipped;
        let (mut offsets, mut batches) = (self.offsets, &self.batches[..]);
        if let Some(index) = batches.iter().position(is_large) {
            if batches[index].offsets.start <= from {
                return Err(batches[index].size);
            }
            offsets.end = offsets.end.min(batches[index].offsets.start);
            batches = &batches[..index];
        }
        Ok(Read { offsets, batches })
    }

    /// Appends the batches of the acquired records. They are copied, so that a slow client does not
    /// keep the whole buffer alive.
    pub(super) fn copy(&self, acquired: &Acquired, target: &mut Vec<u8>) {
        let is_cut_short = is_on(Mutant::AcquiredBeyondResponse) && acquired.batches.len() > 1;
        for &index in acquired.batches.iter().skip(is_cut_short.into()) {
            let (offsets, whole) = (self.batches[index].offsets, &self.contents[index]);
            let part = cut(whole, offsets, &acquired.deliveries);
            target.extend_from_slice(part.as_ref().unwrap_or(whole));
        }
    }
}

async fn read_log(
    partition: &Partition,
    from: Offset,
    until: Offset,
    isolation: Isolation,
) -> Result<(ReadResult, Vec<AbortedTransaction>), ReadError> {
    let log = partition.log();
    let limits = ReadLimits {
        size_max: READ_SIZE,
        until,
        first_batch: FirstBatch::Whole,
    };
    if isolation == Isolation::ReadCommitted && log.has_transactions() {
        Box::pin(log.read_committed(from, limits, FRAME_SIZE_MAX)).await
    } else {
        let read = log.read_within(from, limits, FRAME_SIZE_MAX).await?;
        Ok((read, Vec::new()))
    }
}

/// Returns the end of the gap at `from`, or `from` if there is none. An empty read of committed
/// records does not show it, because that also stops before damage.
async fn end_of_gap(
    partition: &Partition,
    from: Offset,
    until: Offset,
) -> Result<Offset, ReadError> {
    let (read, _) = Box::pin(read_log(partition, from, until, Isolation::ReadUncommitted)).await?;
    let Some(first) = read.chunks.into_iter().next() else {
        let is_complete = read.needs_memory == ByteCount::ZERO;
        return Ok(if is_complete { until } else { from });
    };
    let bytes = first.read().await.map_err(ReadError::Io)?;
    Ok(Batch::split_first(&bytes).map_or(from, |(batch, _)| batch.header().base_offset()))
}

/// Returns a batch from the first to the last acquired record, if that saves enough.
fn cut(whole: &[u8], offsets: OffsetRange, deliveries: &[Delivery]) -> Option<Bytes> {
    let batch = Batch::parse(whole).ok()?;
    let inside = &deliveries[deliveries.partition_point(|it| it.offsets.end <= offsets.start)..];
    let inside = &inside[..inside.partition_point(|it| it.offsets.start < offsets.end)];
    let length = |it: &Delivery| {
        (it.offsets.end.min(offsets.end)).since(it.offsets.start.max(offsets.start))
    };
    let count: u64 = inside.iter().filter_map(length).sum();
    if count * CUT_RATIO >= u64::try_from(batch.header().record_count()).ok()? {
        return None;
    }
    let (start, end) = (inside.first()?.offsets.start, inside.last()?.offsets.end);
    record::slice(&batch, OffsetRange { start, end })
}

/// Finds the batches that are not delivered, as a consumer does. It must see all of them in order.
struct Filter {
    /// The aborted transactions that have not begun yet, latest first.
    later: Vec<AbortedTransaction>,
    /// The producers whose open transaction is aborted.
    aborting: BTreeSet<i64>,
}

impl Filter {
    fn new(mut later: Vec<AbortedTransaction>) -> Self {
        later.sort_by_key(|it| std::cmp::Reverse(it.first));
        let aborting = BTreeSet::new();
        Self { later, aborting }
    }

    fn skips(&mut self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        let last = header.base_offset().get() + i64::from(header.last_offset_delta());
        while let Some(begun) = self.later.pop_if(|it| it.first.get() <= last) {
            self.aborting.insert(begun.producer.0);
        }
        if let Some(marker) = read_marker(batch).filter(|it| it.result == TransactionResult::Abort)
        {
            self.aborting.remove(&marker.producer.0);
        }
        let is_aborted = header.attributes().is_transactional()
            && (header.producer_id()).is_some_and(|it| self.aborting.contains(&it.0))
            && !is_on(Mutant::AbortedDelivered);
        is_aborted || header.attributes().is_control() || header.record_count() == 0
    }
}
