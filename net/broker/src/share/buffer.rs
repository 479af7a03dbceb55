//! Batches that were read ahead for a share-partition, with what a fetch must know of them (F6 to
//! F8).

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{AbortedFilter, Batch, check_stored};
use share::{Acquired, Delivery, Read};
use storage::ReadError;
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, Offset, OffsetRange};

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
        let peek = || partition.peek((from, isolation), READ_SIZE, FRAME_SIZE_MAX);
        let mut read = peek().await?;
        let until = isolation.end(read.high_watermark, read.last_stable);
        let is_tiered = read.is_tiered;
        if is_on(Mutant::AbortedListReadLater) && !read.aborted.is_empty() {
            runtime::sleep(Duration::from_millis(200)).await;
            read.aborted = Box::pin(peek()).await?.aborted;
        }
        let log = partition.log();
        // The checksum of a tiered block covers its offsets, so a gap there is never damage.
        let (has_gaps, mut is_intact) = (is_tiered || log.has_gaps(), true);
        let end = match read.end {
            None if is_tiered => return Ok(None),
            None if has_gaps => end_of_gap(&partition, from, until).await?,
            end => end.unwrap_or(from),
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
        let aborted = read.aborted.iter().map(|it| (it.first.get(), it.producer));
        let mut filter = AbortedFilter::new(aborted.filter(|_| !is_on(Mutant::AbortedDelivered)));
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            is_intact = buffer.add(&bytes, (end, has_gaps), &mut filter).is_some();
            if !is_intact {
                break;
            }
        }
        if is_intact && !has_gaps {
            buffer.check_end(end);
        }
        if from < buffer.offsets.end && !(is_intact && has_gaps) {
            // The batches before any damage are served, and the read that follows them fails.
            let last = buffer.batches.last().ok_or_else(|| {
                let text = format!("a batch between offsets {from} and {end} is damaged");
                ReadError::Io(io::Error::new(io::ErrorKind::InvalidData, text))
            });
            buffer.offsets.end = last?.offsets.end.min(until);
        }
        // Deleted records would be taken for a gap, and so would not be counted.
        let is_valid = from < buffer.offsets.end && (is_tiered || !log.is_deleted(from));
        Ok(is_valid.then_some(buffer))
    }

    /// Adds whole batches that end at or before `end`. Returns `None` if one is damaged.
    fn add(
        &mut self,
        bytes: &Bytes,
        (end, has_gaps): (Offset, bool),
        filter: &mut AbortedFilter,
    ) -> Option<()> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (batch, after) = Batch::split_first(rest).ok()?;
            let (checked, start) = (check_stored(batch).ok()?, batch.header().base_offset());
            // The CRC does not cover the base offset, and a wrong one would look like a gap.
            let fits = end.since(start) >= Some(checked.offset_count().into());
            let last = self.batches.last().map(|it| it.offsets.end);
            let next = last.unwrap_or(self.offsets.start);
            let follows = fits && checked.end_offset() > next && last <= Some(start);
            if !follows || (start > next && !has_gaps) {
                // The wrong offset may be that of the batch before.
                self.batches.pop();
                return None;
            }
            let end = checked.end_offset();
            self.batches.push(share::Batch {
                offsets: OffsetRange { start, end },
                size: batch.bytes().len(),
                is_skipped: !filter.admits(&batch) || batch.header().record_count() == 0,
            });
            self.contents.push(bytes.slice_ref(batch.bytes()));
            rest = after;
        }
        Some(())
    }

    /// Drops a last batch that does not end where a log without gaps says, since its base offset is
    /// damaged. Returns whether it was intact.
    fn check_end(&mut self, end: Offset) -> bool {
        self.batches.pop_if(|it| it.offsets.end != end).is_none()
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.offsets.start <= offset && offset < self.offsets.end
    }

    /// Returns each batch with its offsets.
    pub(super) fn into_batches(self) -> Vec<(OffsetRange, Bytes)> {
        let offsets = self.batches.into_iter().map(|it| it.offsets);
        offsets.zip(self.contents).collect()
    }

    pub(super) fn memory(&self) -> usize {
        let entry = size_of::<share::Batch>() + size_of::<Bytes>();
        self.batches.iter().map(|it| it.size + entry).sum()
    }

    /// Returns the size of the batches from an offset on. It is unlimited if the log has more.
    pub(super) fn size_from(&self, from: Offset) -> usize {
        if self.offsets.end < self.until {
            return usize::MAX;
        }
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

/// Returns the end of the gap at `from`, or `from` if there is none. An empty read of committed
/// records does not show it, because that also stops before damage.
async fn end_of_gap(
    partition: &Partition,
    from: Offset,
    until: Offset,
) -> Result<Offset, PartitionError> {
    let uncommitted = (from, Isolation::ReadUncommitted);
    let read = Box::pin(partition.peek(uncommitted, READ_SIZE, FRAME_SIZE_MAX)).await?;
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

#[cfg(test)]
mod tests {
    use record::{BatchBuilder, Compression, NewRecord, stamp};
    use types::{LeaderEpoch, TimestampMs};

    use super::*;

    fn batch(offset: u32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: TimestampMs(1),
            key: None,
            value: Some(b"job"),
            headers: &[],
        };
        builder.push(&record).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, Offset::ZERO.advance(offset), LeaderEpoch::ZERO);
        bytes
    }

    /// Returns the offsets of the batches that are kept of a damaged read, which ends at offset 4.
    fn intact(from: u32, batches: &[Vec<u8>], has_gaps: bool) -> Vec<i64> {
        let (start, end) = (Offset::ZERO.advance(from), Offset::ZERO.advance(4));
        let mut buffer = Buffer {
            offsets: OffsetRange { start, end },
            isolation: Isolation::ReadUncommitted,
            until: end,
            batches: Vec::new(),
            contents: Vec::new(),
        };
        let (bytes, mut filter) = (batches.concat().into(), AbortedFilter::default());
        let added = buffer.add(&bytes, (end, has_gaps), &mut filter);
        assert!(added.is_none() || !buffer.check_end(end));
        (buffer.batches.iter().map(|it| it.offsets.start.get())).collect()
    }

    #[test]
    fn the_batches_before_damage_are_kept_unless_their_offset_is_in_doubt() {
        let mut flipped = [0, 1, 2, 3].map(batch);
        *flipped[2].last_mut().unwrap() ^= 1;
        assert_eq!(intact(0, &flipped, true), [0, 1]);
        // Keeping the second batch would finish offsets 1 and 2 as a gap.
        assert_eq!(intact(0, &[0, 3, 2, 3].map(batch), true), [0]);
    }

    #[test]
    fn a_damaged_base_offset_is_not_taken_for_a_gap() {
        assert_eq!(intact(2, &[0, 3].map(batch), true), [0; 0]);
        assert_eq!(intact(2, &[3].map(batch), false), [0; 0]);
        assert_eq!(intact(0, &[0, 1, 3].map(batch), false), [0]);
        assert_eq!(intact(2, &[2].map(batch), false), [0; 0]);
    }
}
