//! Transaction markers: the control batches that end a producer's transaction in a partition.
//!
//! A marker has one record. Its key is a version and a type, and its value is a version and the
//! coordinator epoch, as in Kafka. The offset of the coordinator's decision is in a record header,
//! which clients ignore. See docs/formats/record_batch.md.

use bytes::Bytes;
use types::{EpochOffset, LeaderEpoch, Marker, Offset, TimestampMs, TransactionResult};

use crate::builder::{BatchBuilder, NewRecord};
use crate::codec::Compression;
use crate::iter::{Header, Record, Records};
use crate::view::Batch;

const TYPE_ABORT: u8 = 0;
const TYPE_COMMIT: u8 = 1;

/// The key of the record header with the decision's offset in the transaction log.
const DECISION_HEADER: &[u8] = b"decision";

/// Builds the control batch for a marker, with base offset 0.
pub fn marker_batch(marker: &Marker, now: TimestampMs) -> Bytes {
    let kind = match marker.result {
        TransactionResult::Abort => TYPE_ABORT,
        TransactionResult::Commit => TYPE_COMMIT,
    };
    let coordinator_epoch = marker.decision.map_or(-1, |it| it.epoch.get());
    let value = [&[0, 0][..], &coordinator_epoch.to_be_bytes()].concat();
    let offset = marker.decision.map(|it| it.offset.get().to_be_bytes());
    let header = offset.as_ref().map(|offset| Header {
        key: DECISION_HEADER,
        value: Some(offset),
    });
    let record = NewRecord {
        timestamp: now,
        key: Some(&[0, 0, 0, kind]),
        value: Some(&value),
        headers: header.as_slice(),
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&record).expect("one small record fits");
    builder.build_control(marker.producer, marker.epoch)
}

/// Reads a marker. Returns `None` for data batches and for other kinds of control batches.
pub fn read_marker(batch: &Batch<'_>) -> Option<Marker> {
    let header = batch.header();
    if !header.attributes().is_control() {
        return None;
    }
    let record = Records::new(header, batch.body()).next()?.ok()?;
    let result = match *record.key?.first_chunk()? {
        [_, _, 0, TYPE_ABORT] => TransactionResult::Abort,
        [_, _, 0, TYPE_COMMIT] => TransactionResult::Commit,
        _ => return None,
    };
    Some(Marker {
        producer: header.producer_id()?,
        epoch: header.producer_epoch(),
        result,
        decision: decision_of(record),
    })
}

fn decision_of(mut record: Record<'_>) -> Option<EpochOffset> {
    let epoch = *record.value?.get(2..)?.first_chunk()?;
    let header = record.headers.find(|it| it.key == DECISION_HEADER)?;
    Some(EpochOffset {
        epoch: LeaderEpoch::new(i32::from_be_bytes(epoch))?,
        offset: Offset::new(i64::from_be_bytes(*header.value?.first_chunk()?))?,
    })
}

#[cfg(test)]
mod tests {
    use types::{ByteCount, ProducerEpoch, ProducerId};

    use super::*;
    use crate::{Retained, check_stored, retain};

    const KAFKA_COMMIT: &[u8] = include_bytes!("../tests/golden/control.bin");

    fn marker(result: TransactionResult, decision: Option<(i32, i64)>) -> Marker {
        Marker {
            producer: ProducerId(4711),
            epoch: ProducerEpoch(3),
            result,
            decision: decision.map(|(epoch, offset)| EpochOffset {
                epoch: LeaderEpoch::new(epoch).unwrap(),
                offset: Offset::new(offset).unwrap(),
            }),
        }
    }

    #[test]
    fn a_marker_is_read_back() {
        for result in [TransactionResult::Abort, TransactionResult::Commit] {
            for decision in [None, Some((0, 0)), Some((i32::MAX, i64::MAX))] {
                let marker = marker(result, decision);
                let bytes = marker_batch(&marker, TimestampMs(5));
                let batch = check_stored(Batch::parse(&bytes).unwrap()).unwrap();
                assert_eq!((batch.offset_count(), batch.producer()), (1, None));
                assert_eq!(read_marker(&batch.batch()), Some(marker));
            }
        }
    }

    #[test]
    fn a_marker_differs_from_kafkas_only_in_its_record_header() {
        let theirs = Batch::parse(KAFKA_COMMIT).unwrap();
        let commit = marker(TransactionResult::Commit, None);
        assert_eq!(read_marker(&theirs), Some(commit));
        let ours = marker(TransactionResult::Commit, Some((9, 1)));
        let ours = marker_batch(&ours, theirs.header().max_timestamp());
        assert_eq!(ours[21..61], KAFKA_COMMIT[21..61]);
        assert_eq!(ours[62..77], KAFKA_COMMIT[62..77]);
    }

    #[test]
    fn no_flipped_bit_causes_a_panic_or_a_marker_without_the_control_flag() {
        let bytes = marker_batch(
            &marker(TransactionResult::Abort, Some((1, 2))),
            TimestampMs(5),
        );
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(batch) = Batch::parse(&bytes) {
                assert!(read_marker(&batch).is_none() || batch.header().attributes().is_control());
            }
        }
    }

    #[test]
    fn a_retained_marker_gets_a_delete_horizon() {
        let marker = marker(TransactionResult::Abort, Some((1, 2)));
        let bytes = marker_batch(&marker, TimestampMs(5));
        let batch = check_stored(Batch::parse(&bytes).unwrap()).unwrap();
        let retained = retain(&batch, TimestampMs(99), ByteCount::kib(1), |_| true).unwrap();
        let Retained::Changed(bytes) = retained else {
            panic!("{retained:?}");
        };
        let batch = Batch::parse(&bytes).unwrap();
        assert_eq!(batch.header().delete_horizon(), Some(TimestampMs(99)));
        assert_eq!(read_marker(&batch), Some(marker));
    }
}
