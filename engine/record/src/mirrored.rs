//! Turns the batches of another cluster into those of a mirror topic.
//!
//! Offsets, timestamps and records stay as they are. The records must parse, because storage takes
//! any that do not for disk damage, but the topic's rules for producers do not apply.

use std::ops::ControlFlow;

use thiserror::Error;
use types::{ByteCount, LeaderEpoch, Offset, ProducerId};

use crate::checked::check_stored;
use crate::codec::{Compression, UnknownCodec};
use crate::compression::{DecompressError, with_one_block};
use crate::error::{Damaged, Malformed};
use crate::iter::Records;
use crate::stamp::mirrored_header;
use crate::times::{TimesError, visit_times};
use crate::view::Batch;

/// No real log reaches this offset. It limits the empty batches with which a repair fills a gap.
const END_MAX: i64 = 1 << 50;

/// A marker has about 100 bytes.
const CONTROL_SIZE_MAX: usize = 4_096;

/// The reason why a batch cannot be stored in a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unmirrorable {
    #[error(transparent)]
    Damaged(#[from] Damaged),
    #[error(transparent)]
    Codec(#[from] UnknownCodec),
    #[error("batch at offset {first} begins before {end}, the end of the previous one")]
    Overlap { first: Offset, end: Offset },
    #[error("batch at offset {first} ends beyond offset {END_MAX}")]
    TooFar { first: Offset },
    #[error("batch at offset {first} belongs to a transaction, but has no producer ID")]
    NoProducer { first: Offset },
    /// The log would not recognize the marker, although consumers would.
    #[error("control batch at offset {first} is compressed or too large")]
    UnreadableControl { first: Offset },
    #[error("the records of the batch at offset {first} are malformed")]
    Records { first: Offset },
    #[error("batch at offset {first} decompresses to more than {max}")]
    DecompressedTooLarge { first: Offset, max: ByteCount },
}

impl From<Malformed> for Unmirrorable {
    fn from(malformed: Malformed) -> Self {
        Self::Damaged(malformed.into())
    }
}

/// Checks a batch that is to follow offset `end`, and adds it to `target` with the given leader
/// epoch and producer ID. Returns the offset after the batch.
///
/// The cost is one checksum, one copy, and a decompression of at most `decompressed_max` bytes.
pub fn put_mirrored(
    target: &mut Vec<u8>,
    batch: Batch<'_>,
    end: Offset,
    (leader_epoch, producer): (LeaderEpoch, Option<ProducerId>),
    decompressed_max: ByteCount,
) -> Result<Offset, Unmirrorable> {
    let checked = check_stored(batch)?;
    let (first, attributes) = (checked.base_offset(), batch.header().attributes());
    let compression = attributes.compression()?;
    let is_plain = compression == Compression::None && batch.bytes().len() <= CONTROL_SIZE_MAX;
    if first < end {
        return Err(Unmirrorable::Overlap { first, end });
    } else if checked.end_offset().get() > END_MAX {
        return Err(Unmirrorable::TooFar { first });
    } else if attributes.is_transactional() && producer.is_none() {
        return Err(Unmirrorable::NoProducer { first });
    } else if attributes.is_control() && !is_plain {
        return Err(Unmirrorable::UnreadableControl { first });
    }
    check_records(&batch, compression, decompressed_max)?;
    target.extend_from_slice(&mirrored_header(&batch, leader_epoch, producer));
    target.extend_from_slice(batch.body());
    Ok(checked.end_offset())
}

fn check_records(
    batch: &Batch<'_>,
    compression: Compression,
    max: ByteCount,
) -> Result<(), Unmirrorable> {
    let (header, first) = (batch.header(), batch.header().base_offset());
    let parse = |body: &[u8]| {
        Records::new(header, body)
            .try_for_each(|it| it.map(drop))
            .ok()
    };
    if header.record_count() == 0 || with_one_block(compression, batch.body(), max, parse).is_some()
    {
        return Ok(());
    }
    visit_times(batch, max, |_, _| ControlFlow::Continue(())).map_err(|error| match error {
        TimesError::Decompress(DecompressError::TooLarge { .. }) => {
            Unmirrorable::DecompressedTooLarge { first, max }
        }
        TimesError::Decompress(_) | TimesError::Record(_) => Unmirrorable::Records { first },
    })
}

#[cfg(test)]
mod tests {
    use types::{Marker, ProducerEpoch, TimestampMs, TransactionResult};

    use super::*;
    use crate::checksum::COMBINED_SIZE_MIN;
    use crate::view::crc_of;
    use crate::{BatchBuilder, NewRecord, marker_batch, read_marker, stamp};

    const EPOCH: LeaderEpoch = LeaderEpoch::new(9).unwrap();

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn batch_at(first: i64, value_size: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: TimestampMs(5),
            key: None,
            value: Some(&vec![7; value_size]),
            headers: &[],
        };
        builder.push(&record).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, offset(first), LeaderEpoch::ZERO);
        bytes
    }

    fn mirrored(bytes: &[u8], end: i64, producer: Option<i64>) -> Result<Vec<u8>, Unmirrorable> {
        let (mut target, fields) = (Vec::new(), (EPOCH, producer.map(ProducerId)));
        let (batch, max) = (Batch::parse(bytes)?, ByteCount::mib(1));
        put_mirrored(&mut target, batch, offset(end), fields, max)?;
        Ok(target)
    }

    #[test]
    fn only_the_epoch_the_producer_and_the_checksum_change() {
        for size in [1, COMBINED_SIZE_MIN] {
            let source = batch_at(40, size);
            let copy = mirrored(&source, 30, Some(1 << 52)).unwrap();
            let header = *check_stored(Batch::parse(&copy).unwrap()).unwrap().header();
            assert_eq!(header.leader_epoch(), Some(EPOCH));
            assert_eq!(header.producer_id(), Some(ProducerId(1 << 52)));
            for range in [0..12, 21..43, 51..source.len()] {
                assert_eq!(copy[range.clone()], source[range]);
            }
            assert_eq!(mirrored(&source, 40, None).unwrap()[16..], source[16..]);
        }
    }

    #[test]
    fn a_marker_stays_a_marker() {
        let marker = |producer| Marker {
            producer: ProducerId(producer),
            epoch: ProducerEpoch(3),
            result: TransactionResult::Abort,
            decision: None,
        };
        let copy = mirrored(&marker_batch(&marker(1), TimestampMs(5)), 0, Some(2)).unwrap();
        assert_eq!(read_marker(&Batch::parse(&copy).unwrap()), Some(marker(2)));
    }

    #[test]
    fn a_damaged_batch_never_gets_a_valid_checksum() {
        let source = batch_at(0, 1);
        for bit in 8 * 16..8 * source.len() {
            let mut damaged = source.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(mirrored(&damaged, 0, Some(1)).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_batch_that_the_log_cannot_serve_is_refused() {
        let with_attributes = |attributes: u8| {
            let mut bytes = batch_at(0, 1);
            bytes[22] = attributes;
            let crc = crc_of(&bytes);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            mirrored(&bytes, 0, None).unwrap_err()
        };
        let first = Offset::ZERO;
        assert!(matches!(with_attributes(0x07), Unmirrorable::Codec(_)));
        assert_eq!(with_attributes(0x10), Unmirrorable::NoProducer { first });
        let compressed = Unmirrorable::UnreadableControl { first };
        assert_eq!(with_attributes(0x21), compressed);
        let (first, end) = (offset(4), offset(5));
        let overlap = Err(Unmirrorable::Overlap { first, end });
        assert_eq!(mirrored(&batch_at(4, 1), 5, None), overlap);
        let first = offset(END_MAX);
        let too_far = Err(Unmirrorable::TooFar { first });
        assert_eq!(mirrored(&batch_at(END_MAX, 1), 0, None), too_far);
    }
}
