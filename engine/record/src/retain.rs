//! Rewrites a stored batch with a subset of its records, for compaction.
//!
//! Retained records keep their offsets, timestamps and headers, and the batch keeps its offset and
//! sequence range. Duplicate detection therefore still recognizes the batch, and a producer's last
//! sequence number can be read even from a batch with no records.
//!
//! A batch with tombstones gets a delete horizon, after which they may be removed. Attribute bit 6
//! is set and the horizon is stored as the base timestamp. See KIP-534 and
//! docs/formats/record_batch.md.

use bytes::Bytes;
use thiserror::Error;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};
use zerocopy::byteorder::big_endian::{I16, I32, I64, U16, U32};

use crate::builder::{BuildError, length_of, seal};
use crate::checked::CheckedBatch;
use crate::compression::{DECOMPRESSED_SIZE_MAX, DecompressError, compress, decompress};
use crate::error::RecordFault;
use crate::header::{Attributes, BATCH_HEADER_SIZE, BatchHeader, MAGIC, TimestampType};
use crate::iter::{Record, Records};
use crate::source::{SliceSource, Source};
use crate::varint::{put_varint, put_varlong, varlong_size};

/// An error from [`retain`].
#[derive(Debug, Error)]
pub enum RetainError {
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error(transparent)]
    Record(#[from] RecordFault),
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// The result of filtering a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retained {
    Unchanged,
    /// A rewritten batch, which has fewer records, a new delete horizon, or both.
    Changed(Bytes),
    /// No record was retained.
    Nothing,
}

/// A summary of the records to retain.
struct Selection {
    /// Whether to keep each record, in batch order.
    keep: Vec<bool>,
    count: i32,
    has_tombstones: bool,
    earliest: TimestampMs,
    latest: TimestampMs,
}

/// Keeps the records of a stored batch for which `keep` returns `true`.
///
/// If tombstones or a transaction marker remain and the batch has no delete horizon yet, `horizon`
/// becomes its delete horizon. That lengthens the timestamp deltas, so it is skipped if the batch
/// would exceed `size_max` or decompress to more than [`DECOMPRESSED_SIZE_MAX`]. A batch that is
/// too large even without the horizon is left unchanged.
///
/// The body is decompressed, and is recompressed with the same codec if anything changes.
pub fn retain(
    batch: &CheckedBatch<'_>,
    horizon: TimestampMs,
    size_max: ByteCount,
    keep: impl FnMut(&Record<'_>) -> bool,
) -> Result<Retained, RetainError> {
    let header = batch.header();
    let body = decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX)?;
    let selection = select(header, &body, keep)?;
    if selection.count == 0 {
        return Ok(Retained::Nothing);
    }
    if let Some(base) = selection.new_base(header, horizon)
        && let Some(changed) = rewrite(header, &body, &selection, Some(base), size_max)?
    {
        return Ok(Retained::Changed(changed));
    }
    if selection.count == header.record_count() {
        return Ok(Retained::Unchanged);
    }
    let changed = rewrite(header, &body, &selection, None, size_max)?;
    Ok(changed.map_or(Retained::Unchanged, Retained::Changed))
}

/// Builds a batch of the retained records, or returns `None` if it would be too large to consume.
fn rewrite(
    header: &BatchHeader,
    body: &[u8],
    selection: &Selection,
    new_base: Option<TimestampMs>,
    size_max: ByteCount,
) -> Result<Option<Bytes>, RetainError> {
    let records = write_records(header, body, selection, new_base)?;
    if ByteCount::of(&records) > DECOMPRESSED_SIZE_MAX {
        return Ok(None);
    }
    let compression = header.attributes().compression();
    let compression = compression.map_err(DecompressError::from)?;
    let mut target = vec![0; BATCH_HEADER_SIZE];
    compress(compression, &records, &mut target).map_err(BuildError::Compression)?;
    if ByteCount::of(&target) > size_max {
        return Ok(None);
    }
    let mut new = *header;
    new.record_count = I32::new(selection.count);
    if header.attributes().timestamp_type() == TimestampType::CreateTime {
        new.max_timestamp = I64::new(selection.latest.0);
    }
    if let Some(base) = new_base {
        new.base_timestamp = I64::new(base.0);
        new.attributes = U16::new(header.attributes.get() | Attributes::DELETE_HORIZON);
    }
    Ok(Some(seal(target, new)?))
}

/// Returns a stored batch with its records removed. The offset range, leader epoch and producer
/// fields are preserved.
pub fn without_records(header: &BatchHeader) -> Bytes {
    let dropped = Attributes::CODEC_MASK | Attributes::DELETE_HORIZON;
    let mut empty = *header;
    empty.attributes = U16::new(header.attributes.get() & !dropped);
    empty.base_timestamp = I64::new(TimestampMs::NONE.0);
    empty.record_count = I32::new(0);
    seal(vec![0; BATCH_HEADER_SIZE], empty).expect("a header alone fits its length field")
}

/// Returns a batch that spans `count` offsets but has no records and no producer.
///
/// Panics unless `count` is between 1 and `i32::MAX`.
pub fn empty_batch(first: Offset, count: u32, epoch: LeaderEpoch) -> Bytes {
    let count = i32::try_from(count).ok().filter(|&count| count > 0);
    let header = BatchHeader {
        base_offset: I64::new(first.get()),
        length: I32::ZERO,
        leader_epoch: I32::new(epoch.get()),
        magic: MAGIC,
        crc: U32::ZERO,
        attributes: U16::ZERO,
        last_offset_delta: I32::new(count.expect("a batch has at least one offset") - 1),
        base_timestamp: I64::new(TimestampMs::NONE.0),
        max_timestamp: I64::new(TimestampMs::NONE.0),
        producer_id: I64::new(-1),
        producer_epoch: I16::new(-1),
        base_sequence: I32::new(-1),
        record_count: I32::ZERO,
    };
    without_records(&header)
}

fn select(
    header: &BatchHeader,
    body: &[u8],
    mut keep: impl FnMut(&Record<'_>) -> bool,
) -> Result<Selection, RecordFault> {
    let mut selection = Selection {
        keep: Vec::new(),
        count: 0,
        has_tombstones: false,
        earliest: TimestampMs(i64::MAX),
        latest: TimestampMs(i64::MIN),
    };
    for record in Records::new(header, body) {
        let record = record?;
        let keep = keep(&record);
        selection.keep.push(keep);
        if keep {
            selection.count += 1;
            selection.has_tombstones |= record.value.is_none() || header.attributes().is_control();
            selection.earliest = selection.earliest.min(record.timestamp);
            selection.latest = selection.latest.max(record.timestamp);
        }
    }
    Ok(selection)
}

impl Selection {
    /// Returns the delete horizon to store as the new base timestamp, if the batch needs one.
    ///
    /// If a timestamp delta from the horizon would overflow, the batch keeps its base timestamp,
    /// and its tombstones are never removed.
    fn new_base(&self, header: &BatchHeader, horizon: TimestampMs) -> Option<TimestampMs> {
        let needs_horizon = self.has_tombstones && !header.attributes().has_delete_horizon();
        let delta_fits = |timestamp: TimestampMs| timestamp.0.checked_sub(horizon.0).is_some();
        (needs_horizon && delta_fits(self.earliest) && delta_fits(self.latest)).then_some(horizon)
    }
}

/// Encodes the retained records, rebasing their timestamp deltas on `new_base` if it is set.
fn write_records(
    header: &BatchHeader,
    body: &[u8],
    selection: &Selection,
    new_base: Option<TimestampMs>,
) -> Result<Vec<u8>, RetainError> {
    let shift = match header.attributes().timestamp_type() {
        TimestampType::CreateTime => new_base.map(|base| (header.base_timestamp().0, base.0)),
        // With log append time, the deltas are ignored.
        TimestampType::LogAppendTime => None,
    };
    let mut target = Vec::with_capacity(body.len());
    let mut source = SliceSource::new(body);
    for &keep in &selection.keep {
        let before = source.rest_of_body();
        source.open_record()?;
        if !keep {
            continue;
        }
        let Some((old, new)) = shift else {
            let size = before.len() - source.rest_of_body().len();
            target.extend_from_slice(before.get(..size).unwrap_or_default());
            continue;
        };
        let attributes = source.byte()?;
        let delta = source.varlong()?;
        let rest = source.rest_of_record();
        let overflow = || RecordFault::TimestampOverflow { delta };
        let timestamp = old.checked_add(delta).ok_or_else(overflow)?;
        let delta = timestamp.checked_sub(new).ok_or_else(overflow)?;
        put_varint(
            &mut target,
            length_of(1 + varlong_size(delta) + rest.len())?,
        );
        target.push(attributes);
        put_varlong(&mut target, delta);
        target.extend_from_slice(rest);
    }
    Ok(target)
}
