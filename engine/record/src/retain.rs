//! Writes a stored batch anew with some of its records: what compaction leaves of it.
//!
//! Those that stay keep their offsets, timestamps and headers, and the batch its range of offsets and
//! sequences. So whoever knows the batch knows it again, and a producer's last sequence can still be read
//! from a batch without records.
//!
//! A batch that holds tombstones says when they may go: attribute bit 6 is set, and the base timestamp is
//! that time.
//!
//! *Source*: docs/formats/record_batch.md; KIP-534 for the time.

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

/// The records of a batch cannot be read or written.
#[derive(Debug, Error)]
pub enum RetainError {
    /// The body does not come out of its codec.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// A record does not follow the grammar.
    #[error(transparent)]
    Record(#[from] RecordFault),
    /// The body does not go into its codec.
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// What is left of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retained {
    Unchanged,
    /// Some of its records, or all of them and a time at which tombstones may go.
    Changed(Bytes),
    /// No record.
    Nothing,
}

/// What the records that stay have in common.
struct Survey {
    /// Which records stay, in order.
    stays: Vec<bool>,
    count: i32,
    has_tombstones: bool,
    earliest: TimestampMs,
    latest: TimestampMs,
}

/// Keeps the records of a stored batch that `stays` says yes to.
///
/// Tombstones among them may go at `horizon`, unless the batch has said before when. That time makes the
/// timestamps longer, so a batch does not get it if it would become larger than `size_max` or decompress to more
/// than [`DECOMPRESSED_SIZE_MAX`]. A batch that is too large even without it stays as it was.
///
/// *Errors*: [`RetainError`].
/// *Cost*: the body is decompressed, and compressed again by the same codec if something changes.
pub fn retain(
    batch: &CheckedBatch<'_>,
    horizon: TimestampMs,
    size_max: ByteCount,
    stays: impl FnMut(&Record<'_>) -> bool,
) -> Result<Retained, RetainError> {
    let header = batch.header();
    let body = decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX)?;
    let survey = survey(header, &body, stays)?;
    if survey.count == 0 {
        return Ok(Retained::Nothing);
    }
    if let Some(base) = survey.new_base(header, horizon)
        && let Some(changed) = rewrite(header, &body, &survey, Some(base), size_max)?
    {
        return Ok(Retained::Changed(changed));
    }
    if survey.count == header.record_count() {
        return Ok(Retained::Unchanged);
    }
    let changed = rewrite(header, &body, &survey, None, size_max)?;
    Ok(changed.map_or(Retained::Unchanged, Retained::Changed))
}

/// Returns a batch of the records that stay, or `None` if it would be too large to be read.
fn rewrite(
    header: &BatchHeader,
    body: &[u8],
    survey: &Survey,
    new_base: Option<TimestampMs>,
    size_max: ByteCount,
) -> Result<Option<Bytes>, RetainError> {
    let records = write_records(header, body, survey, new_base)?;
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
    new.record_count = I32::new(survey.count);
    if header.attributes().timestamp_type() == TimestampType::CreateTime {
        new.max_timestamp = I64::new(survey.latest.0);
    }
    if let Some(base) = new_base {
        new.base_timestamp = I64::new(base.0);
        new.attributes = U16::new(header.attributes.get() | Attributes::DELETE_HORIZON);
    }
    Ok(Some(seal(target, new)?))
}

/// Returns a stored batch without its records: its offsets, its epoch, its producer's sequences.
pub fn without_records(header: &BatchHeader) -> Bytes {
    let dropped = Attributes::CODEC_MASK | Attributes::DELETE_HORIZON;
    let mut empty = *header;
    empty.attributes = U16::new(header.attributes.get() & !dropped);
    empty.base_timestamp = I64::new(TimestampMs::NONE.0);
    empty.record_count = I32::new(0);
    seal(vec![0; BATCH_HEADER_SIZE], empty).expect("a header alone fits its length field")
}

/// Returns a batch without records and without a producer that takes `count` offsets.
///
/// *Panics*: unless `count` is from 1 to `i32::MAX`.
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

fn survey(
    header: &BatchHeader,
    body: &[u8],
    mut stays: impl FnMut(&Record<'_>) -> bool,
) -> Result<Survey, RecordFault> {
    let mut survey = Survey {
        stays: Vec::new(),
        count: 0,
        has_tombstones: false,
        earliest: TimestampMs(i64::MAX),
        latest: TimestampMs(i64::MIN),
    };
    for record in Records::new(header, body) {
        let record = record?;
        let stays = stays(&record);
        survey.stays.push(stays);
        if stays {
            survey.count += 1;
            survey.has_tombstones |= record.value.is_none();
            survey.earliest = survey.earliest.min(record.timestamp);
            survey.latest = survey.latest.max(record.timestamp);
        }
    }
    Ok(survey)
}

impl Survey {
    /// Returns the base timestamp that the batch gets, if it gets one: the time for its tombstones.
    ///
    /// Timestamps that cannot be counted from there keep their base, and the tombstones stay.
    fn new_base(&self, header: &BatchHeader, horizon: TimestampMs) -> Option<TimestampMs> {
        let is_due = self.has_tombstones && !header.attributes().has_delete_horizon();
        let is_near = |timestamp: TimestampMs| timestamp.0.checked_sub(horizon.0).is_some();
        (is_due && is_near(self.earliest) && is_near(self.latest)).then_some(horizon)
    }
}

/// Writes the records that stay, their timestamps counted from a new base if there is one.
fn write_records(
    header: &BatchHeader,
    body: &[u8],
    survey: &Survey,
    new_base: Option<TimestampMs>,
) -> Result<Vec<u8>, RetainError> {
    let shift = match header.attributes().timestamp_type() {
        TimestampType::CreateTime => new_base.map(|base| (header.base_timestamp().0, base.0)),
        // All have the same, whatever they say.
        TimestampType::LogAppendTime => None,
    };
    let mut target = Vec::with_capacity(body.len());
    let mut source = SliceSource::new(body);
    for &stays in &survey.stays {
        let before = source.behind();
        source.open_record()?;
        if !stays {
            continue;
        }
        let Some((old, new)) = shift else {
            let size = before.len() - source.behind().len();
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
