//! Validates a produced batch before it is appended to a log.
//!
//! The checks run in this order, and the first failure is reported:
//!
//! 1. There is exactly one complete v2 batch.
//! 2. Base offset 0, size and CRC.
//! 3. Counts, control flag, producer fields, codec and timestamp type.
//! 4. For every record: its size if it is compressed, syntax, offset deltas 0, 1, 2, ..., a key if
//!    the topic is compacted, and the timestamp.
//!
//! A compressed body is streamed through a buffer that the thread reuses, and a small one in zstd is
//! decompressed in one call. Every record is checked, with no allocation per record.
//!
//! Storage checks producer sequence numbers. The Produce handler checks whether the client may
//! write, and rejects zstd in old request versions.
//!
//! See docs/formats/record_batch.md, and KIP-467 for per-record errors.

use bytes::Bytes;
use types::{ByteCount, TimestampMs};

use crate::builder::{BuildError, length_of, seal};
use crate::checked::{CheckedBatch, LargestTimestamp, OwnedBatch};
use crate::codec::Compression;
use crate::compression::{DECOMPRESSED_SIZE_MAX, Decoder, DecompressError, with_one_block};
use crate::error::{Malformed, RecordFault};
use crate::header::{BATCH_HEADER_SIZE, BatchHeader, TimestampType};
use crate::invalid::Invalid;
use crate::rules::Rules;
use crate::source::{SliceSource, Source, StreamSource};
use crate::validator::RecordValidator;
use crate::varint::{put_varint, put_varlong, varlong_size};
use crate::view::Batch;

/// Validates the records that a client sent for one partition.
///
/// `bytes` must start with the batch. An incomplete batch after it is ignored. Validation takes one
/// pass for the CRC, a few nanoseconds per record, and one decompression if the body is
/// compressed.
pub fn validate_produced<'a>(bytes: &'a [u8], rules: &Rules) -> Result<CheckedBatch<'a>, Invalid> {
    validate_produced_within(bytes, rules, DECOMPRESSED_SIZE_MAX)
}

/// Like [`validate_produced_within`], but returns an owned batch, so that it can be validated away
/// from the task that appends it.
///
/// An uncompressed batch with wrong offset deltas is renumbered, so [`Invalid::OffsetDelta`] is
/// only returned for compressed batches.
pub fn validate_owned(
    bytes: &Bytes,
    rules: &Rules,
    decompressed_max: ByteCount,
) -> Result<OwnedBatch, Invalid> {
    let check = |bytes| {
        OwnedBatch::check(bytes, |bytes| {
            validate_produced_within(bytes, rules, decompressed_max)
        })
    };
    match check(bytes.clone()) {
        Err(Invalid::OffsetDelta { .. }) if is_uncompressed(bytes) => {
            check(renumbered(bytes, rules)?)
        }
        checked => checked,
    }
}

fn is_uncompressed(bytes: &[u8]) -> bool {
    let header = BatchHeader::read(bytes);
    header.is_ok_and(|header| header.attributes().compression() == Ok(Compression::None))
}

fn renumbered(bytes: &[u8], rules: &Rules) -> Result<Bytes, Invalid> {
    let batch = only_batch(bytes)?;
    let record_count = check_header(batch.header())?;
    renumber(&batch, record_count).map_err(|error| match error {
        RenumberError::Record { batch_index, fault } => Invalid::Record { batch_index, fault },
        RenumberError::Full => Invalid::TooLarge {
            size: ByteCount::of(bytes),
            max: rules.batch_size_max,
        },
    })
}

/// Returns the only batch in `bytes`. As in Kafka, an incomplete batch after it is ignored.
fn only_batch(bytes: &[u8]) -> Result<Batch<'_>, Malformed> {
    let (batch, after) = Batch::split_first(bytes)?;
    match Batch::split_first(after) {
        Err(Malformed::HeaderTruncated { .. } | Malformed::Truncated { .. }) => Ok(batch),
        Ok(_) | Err(_) => Err(Malformed::TrailingBytes { count: after.len() }),
    }
}

/// Like [`validate_produced`], but fails with [`Invalid::DecompressedTooLarge`] if the body
/// decompresses to more than `decompressed_max`. This bounds the time spent on a batch that is
/// small on the wire but expands greatly.
pub fn validate_produced_within<'a>(
    bytes: &'a [u8],
    rules: &Rules,
    decompressed_max: ByteCount,
) -> Result<CheckedBatch<'a>, Invalid> {
    let batch = only_batch(bytes)?;
    let header = batch.header();
    let base_offset = header.base_offset().get();
    if base_offset != 0 {
        return Err(Invalid::BaseOffset { base_offset });
    }
    let size = ByteCount::of(batch.bytes());
    if size > rules.batch_size_max {
        return Err(Invalid::TooLarge {
            size,
            max: rules.batch_size_max,
        });
    }
    batch.check_crc()?;
    let record_count = check_header(header)?;
    let compression = header.attributes().compression()?;
    check_timestamp_type(header, rules)?;
    let accepted = check_one_block(&batch, record_count, rules, compression, decompressed_max);
    let largest = match accepted {
        Some(largest) => largest,
        None => check_streamed(&batch, record_count, rules, compression, decompressed_max)?,
    };
    Ok(CheckedBatch::new(batch, record_count, largest))
}

/// Accepts a valid body of one zstd block. Any other body is left to [`check_streamed`], so
/// every error comes from there.
fn check_one_block(
    batch: &Batch<'_>,
    record_count: u32,
    rules: &Rules,
    compression: Compression,
    decompressed_max: ByteCount,
) -> Option<LargestTimestamp> {
    // No record is larger than its body, so these need no check of their size.
    let body_max = decompressed_max.min(rules.record_size_max);
    with_one_block(compression, batch.body(), body_max, |body| {
        let mut validator = RecordValidator::new(batch.header(), rules);
        validator
            .run(record_count, &mut SliceSource::new(body))
            .ok()?;
        validator.finish().ok()
    })
}

/// Validates the records of any body, and decompresses it on the way.
fn check_streamed(
    batch: &Batch<'_>,
    record_count: u32,
    rules: &Rules,
    compression: Compression,
    decompressed_max: ByteCount,
) -> Result<LargestTimestamp, Invalid> {
    let mut validator = RecordValidator::new(batch.header(), rules);
    match Decoder::new(compression, batch.body(), decompressed_max) {
        Ok(None) => validator.run(record_count, &mut SliceSource::new(batch.body()))?,
        Ok(Some(decoder)) => {
            let mut source = StreamSource::new(decoder, decompressed_max);
            source.limit_records(rules.record_size_max);
            validator.run(record_count, &mut source)?;
        }
        Err(DecompressError::Corrupt(cause)) => return Err(Invalid::Decompression(cause)),
        Err(DecompressError::UnknownCodec(unknown)) => return Err(unknown.into()),
        Err(DecompressError::TooLarge { max }) => {
            return Err(Invalid::DecompressedTooLarge { max });
        }
    }
    validator.finish()
}

/// Rejects a batch with the log append time flag if the flag would take effect. If the records' own
/// timestamps apply, the flag is ignored and the leader clears it.
///
/// This matches Kafka's `LogValidator.validateTimestamp`, which accepts the flag on records that
/// have a timestamp.
fn check_timestamp_type(header: &BatchHeader, rules: &Rules) -> Result<(), Invalid> {
    let flag_applies = rules.timestamp_type == TimestampType::LogAppendTime
        || header.max_timestamp() == TimestampMs::NONE;
    if flag_applies && header.attributes().timestamp_type() == TimestampType::LogAppendTime {
        return Err(Invalid::TimestampType);
    }
    Ok(())
}

/// Checks the counts, flags and producer fields. Returns the record count, which is at least 1.
fn check_header(header: &BatchHeader) -> Result<u32, Invalid> {
    let record_count = match u32::try_from(header.record_count()) {
        Ok(count) if count > 0 && header.last_offset_delta() == header.record_count() - 1 => count,
        _ => {
            return Err(Invalid::Counts {
                record_count: header.record_count(),
                last_offset_delta: header.last_offset_delta(),
            });
        }
    };
    if header.attributes().is_control() {
        return Err(Invalid::ControlBatch);
    }
    let fields_are_valid = match header.producer_id() {
        Some(_) => header.producer_epoch().0 >= 0 && header.base_sequence().is_some(),
        None => !header.attributes().is_transactional(),
    };
    if fields_are_valid {
        Ok(record_count)
    } else {
        Err(Invalid::ProducerFields {
            id: header.producer_id.get(),
            epoch: header.producer_epoch.get(),
            base_sequence: header.base_sequence.get(),
        })
    }
}

/// An error from [`renumber`].
enum RenumberError {
    Record {
        batch_index: u32,
        fault: RecordFault,
    },
    /// The batch size would overflow the length field.
    Full,
}

/// Rewrites an uncompressed batch so that its offset deltas are 0, 1, 2, ...
///
/// Some clients number records differently. Kafka stores such a batch unchanged, and its consumers
/// then see duplicate or missing offsets.
fn renumber(batch: &Batch<'_>, record_count: u32) -> Result<Bytes, RenumberError> {
    let mut target = Vec::with_capacity(batch.bytes().len());
    target.resize(BATCH_HEADER_SIZE, 0);
    let mut source = SliceSource::new(batch.body());
    for batch_index in 0..record_count {
        put_record(&mut source, &mut target, batch_index).map_err(|error| match error {
            RewriteError::Fault(fault) => RenumberError::Record { batch_index, fault },
            RewriteError::Full => RenumberError::Full,
        })?;
    }
    target.extend_from_slice(source.rest_of_body());
    seal(target, *batch.header()).map_err(|_| RenumberError::Full)
}

enum RewriteError {
    Fault(RecordFault),
    Full,
}

impl From<RecordFault> for RewriteError {
    fn from(fault: RecordFault) -> Self {
        Self::Fault(fault)
    }
}

impl From<BuildError> for RewriteError {
    fn from(_: BuildError) -> Self {
        Self::Full
    }
}

fn put_record(
    source: &mut SliceSource<'_>,
    target: &mut Vec<u8>,
    batch_index: u32,
) -> Result<(), RewriteError> {
    source.open_record()?;
    let attributes = source.byte()?;
    let timestamp_delta = source.varlong()?;
    source.varint()?;
    let rest = source.rest_of_record();
    let offset_delta = i32::try_from(batch_index).map_err(|_| RewriteError::Full)?;
    let numbers = varlong_size(timestamp_delta) + varlong_size(offset_delta.into());
    put_varint(target, length_of(1 + numbers + rest.len())?);
    target.push(attributes);
    put_varlong(target, timestamp_delta);
    put_varint(target, offset_delta);
    target.extend_from_slice(rest);
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::builder::{BatchBuilder, NewRecord};
    use crate::compression::compress;
    use crate::iter::Header;
    use crate::rules::{Keys, TimestampWindow};

    /// Builds an uncompressed batch from each record's timestamp, value size and whether it has a
    /// key and a header.
    fn build(records: &[(i64, usize, bool, bool)]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None);
        let headers = [Header {
            key: b"header",
            value: None,
        }];
        for &(timestamp, size, has_key, has_header) in records {
            let record = NewRecord {
                timestamp: TimestampMs(timestamp),
                key: has_key.then_some(b"key"),
                value: Some(&[7; 200][..size]),
                headers: &headers[..usize::from(has_header)],
            };
            builder.push(&record).unwrap();
        }
        builder.build().unwrap()
    }

    proptest! {
            #![proptest_config(ProptestConfig {
                cases: 2_000,
                ..ProptestConfig::default()
            })]

            #[test]
            fn one_block_is_accepted_exactly_if_it_is_accepted_when_streamed(
                records in vec((0..20_000_i64, 0..200_usize, any::<bool>(), any::<bool>()), 1..6),
                keys in select(&[Keys::Optional, Keys::Optional, Keys::Required]),
                damage in vec((any::<Index>(), any::<u8>()), 0..3),
                max in (0..4_000_u64).prop_map(ByteCount),
            ) {
                let (codec, plain) = (Compression::Zstd, build(&records));
                let plain = Batch::parse(&plain).unwrap();
                let mut body = plain.body().to_vec();
                for (index, byte) in damage {
                    *index.get_mut(&mut body) = byte;
                }
                let mut bytes = vec![0; BATCH_HEADER_SIZE];
                compress(codec, &body, &mut bytes).unwrap();
                let bytes = seal(bytes, *plain.header()).unwrap();
                let batch = Batch::parse(&bytes).unwrap();
                let rules = Rules {
                    batch_size_max: ByteCount::mib(1),
    record_size_max: Rules::ANY_RECORD_SIZE,
                    timestamp_type: TimestampType::CreateTime,
                    timestamp_window: TimestampWindow::around(TimestampMs(0), 0, 19_000),
                    keys,
                };
                let count = check_header(batch.header()).unwrap();
                prop_assert_eq!(
                    check_one_block(&batch, count, &rules, codec, max),
                    check_streamed(&batch, count, &rules, codec, max).ok()
                );
            }
        }
}
