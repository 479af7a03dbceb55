//! Batches that have passed validation.
//!
//! Only this crate can construct a [`CheckedBatch`], so storage does not need to check it again.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use types::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::error::{ChecksumMismatch, Damaged};
use crate::header::{BATCH_HEADER_SIZE, BatchHeader, CRC_COVER_START};
use crate::stamp::{self, Stamp};
use crate::view::Batch;

/// The idempotent producer that wrote a batch, and the batch's position in its sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// The sequence number of the first record.
    pub base_sequence: Sequence,
}

impl Producer {
    /// Reads the producer fields of a header. Returns `None` for non-idempotent and control
    /// batches.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        Some(Self {
            id: header.producer_id()?,
            epoch: header.producer_epoch(),
            base_sequence: header.base_sequence()?,
        })
    }
}

/// A borrowed batch whose framing, CRC and counts are valid.
///
/// Invariants:
/// 1. The CRC matches the bytes.
/// 2. `offset_count >= 1`, and adding it to the base offset does not overflow.
/// 3. If the batch came from [`validate_produced`](crate::validate_produced), every record is
///    well-formed, the offset deltas are 0, 1, 2, ..., and the max timestamp was computed from the
///    records.
#[derive(Clone, Copy, Debug)]
pub struct CheckedBatch<'a> {
    batch: Batch<'a>,
    offset_count: u32,
    largest: LargestTimestamp,
    copy: Option<&'a EarlyCopy>,
}

/// The max timestamp of a batch and, if the records were parsed, the first record that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LargestTimestamp {
    pub(crate) timestamp: TimestampMs,
    pub(crate) offset_delta: Option<u32>,
}

/// A mutable copy of a batch, made ahead of the append. `None` if there is none or it has been
/// taken.
type EarlyCopy = RefCell<Option<BytesMut>>;

/// A [`CheckedBatch`] that owns its bytes.
#[derive(Debug)]
pub struct OwnedBatch {
    bytes: Bytes,
    offset_count: u32,
    largest: LargestTimestamp,
    copy: EarlyCopy,
}

impl OwnedBatch {
    /// Runs `check` on `bytes` and keeps the batch if it passes.
    pub(crate) fn check<E>(
        mut bytes: Bytes,
        check: impl for<'a> FnOnce(&'a [u8]) -> Result<CheckedBatch<'a>, E>,
    ) -> Result<Self, E> {
        let CheckedBatch {
            batch,
            offset_count,
            largest,
            ..
        } = check(&bytes)?;
        let size = batch.bytes().len();
        bytes.truncate(size);
        Ok(Self {
            bytes,
            offset_count,
            largest,
            copy: RefCell::new(None),
        })
    }

    /// Copies the batch now, so that the append has no per-byte cost. Copying a large batch during
    /// the append would stall the shard that stores it.
    #[must_use]
    pub fn copied(self) -> Self {
        let copy = BytesMut::from(&self.bytes[..]);
        Self {
            copy: RefCell::new(Some(copy)),
            ..self
        }
    }

    pub fn checked(&self) -> CheckedBatch<'_> {
        let batch = Batch::parse(&self.bytes).expect("the same bytes were parsed before");
        CheckedBatch {
            copy: Some(&self.copy),
            ..CheckedBatch::new(batch, self.offset_count, self.largest)
        }
    }
}

impl<'a> CheckedBatch<'a> {
    /// The caller must have established invariants 1 to 3.
    pub(crate) fn new(batch: Batch<'a>, offset_count: u32, largest: LargestTimestamp) -> Self {
        assert!(offset_count >= 1); // Invariant 2.
        Self {
            batch,
            offset_count,
            largest,
            copy: None,
        }
    }

    pub fn batch(&self) -> Batch<'a> {
        self.batch
    }

    /// Returns the header as received, before stamping.
    pub fn header(&self) -> &'a BatchHeader {
        self.batch.header()
    }

    /// Returns the whole batch as received.
    pub fn bytes(&self) -> &'a [u8] {
        self.batch.bytes()
    }

    /// Returns the bytes after the header.
    pub fn body(&self) -> &'a [u8] {
        self.batch.body()
    }

    /// Returns the size of the batch, including the header.
    pub fn size(&self) -> ByteCount {
        ByteCount::of(self.batch.bytes())
    }

    /// Returns the number of offsets that the batch spans (last offset delta + 1).
    ///
    /// In a compacted batch this can exceed the record count.
    pub fn offset_count(&self) -> u32 {
        self.offset_count
    }

    /// Returns the base offset in the header: zero for a produced batch, the log offset for a
    /// stored one.
    pub fn base_offset(&self) -> Offset {
        self.header().base_offset()
    }

    /// Returns the offset after the last record, relative to the base offset in the header.
    pub fn end_offset(&self) -> Offset {
        self.base_offset().advance(self.offset_count)
    }

    /// Returns the max timestamp, taken from the records if they were parsed and otherwise from the
    /// header.
    pub fn max_timestamp(&self) -> TimestampMs {
        self.largest.timestamp
    }

    /// Returns the offset delta of the first record with the max timestamp.
    ///
    /// Returns `None` if the records were not parsed, as with [`check_stored`]. Use
    /// [`Records`](crate::Records) to find it in that case.
    pub fn max_timestamp_offset_delta(&self) -> Option<u32> {
        self.largest.offset_delta
    }

    /// Returns the producer fields, or `None` for non-idempotent and control batches.
    pub fn producer(&self) -> Option<Producer> {
        Producer::of(self.header())
    }

    /// Returns the header that the leader writes in front of [`CheckedBatch::body`].
    ///
    /// This lets the caller copy header and body into the log separately and never modify them
    /// there. A max timestamp that disagrees with the records is corrected.
    ///
    /// There is no per-byte cost unless a field covered by the CRC changes (log append time, or a
    /// corrected max timestamp). In that case a small body is read once, and the new CRC of a large
    /// one is derived from the old CRC.
    pub fn stamped_header(&self, stamp: &Stamp) -> [u8; BATCH_HEADER_SIZE] {
        stamp::stamped_header(&self.batch, self.max_timestamp(), stamp)
    }

    /// Returns the stamped batch in its own buffer. Uses the copy made by [`OwnedBatch::copied`] if
    /// there is one, and otherwise calls `copy` with the header and body.
    pub fn stamped<T: From<Bytes>>(
        &self,
        stamp: &Stamp,
        copy: impl FnOnce(&[u8; BATCH_HEADER_SIZE], &[u8]) -> T,
    ) -> T {
        let header = self.stamped_header(stamp);
        let Some(mut copied) = self.copy.and_then(RefCell::take) else {
            return copy(&header, self.body());
        };
        let target = copied.first_chunk_mut().expect("a batch holds its header");
        *target = header;
        copied.freeze().into()
    }
}

/// Checks a batch that was read from disk or fetched from a leader.
///
/// Verifies the CRC, in one pass, and that the offsets are consistent. The records are not parsed:
/// they were validated when they were produced, and the CRC has covered them since.
pub fn check_stored(batch: Batch<'_>) -> Result<CheckedBatch<'_>, Damaged> {
    batch.check_crc()?;
    let header = batch.header();
    let offset_count = stored_offset_count(header)?;
    let largest = LargestTimestamp {
        timestamp: header.max_timestamp(),
        offset_delta: None,
    };
    Ok(CheckedBatch::new(batch, offset_count, largest))
}

/// The streaming form of [`check_stored`], for a batch that is never in memory all at once.
#[derive(Clone, Debug)]
pub struct StreamingCheck {
    header: BatchHeader,
    crc: u32,
    /// The number of upcoming bytes that precede the range covered by the CRC.
    uncovered: usize,
}

impl StreamingCheck {
    /// Starts checking the batch with this header. The header's bytes must still be passed to
    /// `add`.
    pub fn new(header: &BatchHeader) -> Self {
        Self {
            header: *header,
            crc: 0,
            uncovered: CRC_COVER_START,
        }
    }

    /// Adds the next bytes of the batch.
    pub fn add(&mut self, piece: &[u8]) {
        let uncovered = self.uncovered.min(piece.len());
        self.uncovered -= uncovered;
        let covered = piece.get(uncovered..).unwrap_or_default();
        self.crc = crc32c::crc32c_append(self.crc, covered);
    }

    /// Completes the check after the last byte, and returns the number of offsets that the batch
    /// spans.
    pub fn finish(self) -> Result<u32, Damaged> {
        let (want, got) = (self.header.crc(), self.crc);
        if want != got {
            return Err(ChecksumMismatch { want, got }.into());
        }
        stored_offset_count(&self.header)
    }
}

/// Returns the number of offsets that a stored batch spans, if its header is consistent.
fn stored_offset_count(header: &BatchHeader) -> Result<u32, Damaged> {
    let offsets = Damaged::Offsets {
        base_offset: header.base_offset().get(),
        last_offset_delta: header.last_offset_delta(),
        record_count: header.record_count(),
    };
    let Ok(last_offset_delta) = u32::try_from(header.last_offset_delta()) else {
        return Err(offsets);
    };
    let offset_count = last_offset_delta + 1;
    // Compaction can leave fewer records than offsets, or none at all.
    let record_count_fits =
        u32::try_from(header.record_count()).is_ok_and(|count| count <= offset_count);
    let end = header.base_offset().get().checked_add(offset_count.into());
    if !record_count_fits || end.is_none() {
        return Err(offsets);
    }
    Ok(offset_count)
}
