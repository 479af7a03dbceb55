//! Compaction of a batch leaves the retained records unchanged, with every codec.

use proptest::collection::vec;
use proptest::prelude::*;
use record::{
    Batch, BatchBuilder, CheckedBatch, Compression, NewRecord, Producer, Records, Retained,
    TimestampType, check_stored, decompress, retain, stamp_log_append_time, without_records,
};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence, TimestampMs};

const HORIZON: TimestampMs = TimestampMs(1_700_000_000_000);
const ANY_SIZE: ByteCount = ByteCount::mib(100);

/// A timestamp, a one-byte key, and a value (`None` for a tombstone).
type Simple = (i64, u8, Option<Vec<u8>>);

fn build(records: &[Simple], compression: Compression) -> Vec<u8> {
    let producer = Producer {
        id: ProducerId(4),
        epoch: ProducerEpoch(1),
        base_sequence: Sequence::new(50).unwrap(),
    };
    let mut builder = BatchBuilder::new(compression).with_producer(producer);
    for (timestamp, key, value) in records {
        let record = NewRecord {
            timestamp: TimestampMs(*timestamp),
            key: Some(&[*key]),
            value: value.as_deref(),
            headers: &[],
        };
        builder.push(&record).unwrap();
    }
    builder.build().unwrap().to_vec()
}

fn checked(bytes: &[u8]) -> CheckedBatch<'_> {
    check_stored(Batch::parse(bytes).unwrap()).unwrap()
}

/// Returns each record of the batch with its offset.
fn read(bytes: &[u8]) -> Vec<(i64, Simple)> {
    let batch = checked(bytes).batch();
    let body = decompress(&batch, ANY_SIZE).unwrap();
    let records = Records::new(batch.header(), &body).map(|record| {
        let record = record.unwrap();
        let key = record.key.unwrap()[0];
        let value = record.value.map(<[u8]>::to_vec);
        (record.offset.get(), (record.timestamp.0, key, value))
    });
    records.collect()
}

fn keep(bytes: &[u8], is_kept: impl Fn(i64) -> bool) -> Retained {
    retain(&checked(bytes), HORIZON, ANY_SIZE, |record| {
        is_kept(record.offset.get())
    })
    .unwrap()
}

fn changed(retained: Retained) -> Vec<u8> {
    match retained {
        Retained::Changed(bytes) => bytes.to_vec(),
        other => panic!("{other:?}"),
    }
}

proptest! {
    #[test]
    fn retained_records_are_unchanged(
        records in vec((0..1_i64 << 42, any::<u8>(), proptest::option::of(vec(any::<u8>(), 0..300))), 1..40),
        chosen in any::<u64>(),
        compression in proptest::sample::select(&Compression::ALL),
    ) {
        let bytes = build(&records, compression);
        let is_kept = |offset: i64| chosen >> offset & 1 == 1;
        let want: Vec<_> = read(&bytes).into_iter().filter(|(offset, _)| is_kept(*offset)).collect();
        let has_tombstone = want.iter().any(|(_, (_, _, value))| value.is_none());
        match keep(&bytes, is_kept) {
            Retained::Nothing => prop_assert!(want.is_empty()),
            Retained::Unchanged => {
                prop_assert_eq!(want.len(), records.len());
                prop_assert!(!has_tombstone);
            }
            Retained::Changed(compacted) => {
                prop_assert_eq!(read(&compacted), want.as_slice());
                let (old, new) = (checked(&bytes), checked(&compacted));
                prop_assert_eq!(new.offset_count(), old.offset_count());
                prop_assert_eq!(new.producer(), old.producer());
                prop_assert_eq!(new.header().attributes().compression(), Ok(compression));
                let latest = want.iter().map(|(_, (timestamp, _, _))| *timestamp).max();
                prop_assert_eq!(Some(new.max_timestamp().0), latest);
                prop_assert_eq!(new.header().delete_horizon(), has_tombstone.then_some(HORIZON));
            }
        }
    }
}

#[test]
fn delete_horizon_is_set_only_once() {
    let bytes = build(
        &[(1_000, 1, Some(vec![7])), (2_000, 2, None)],
        Compression::Zstd,
    );
    let first = changed(keep(&bytes, |_| true));
    assert_eq!(checked(&first).header().delete_horizon(), Some(HORIZON));
    let later = TimestampMs(HORIZON.0 + 1);
    let again = retain(&checked(&first), later, ANY_SIZE, |_| true).unwrap();
    assert_eq!(again, Retained::Unchanged);
    // Removing more records later does not change the delete horizon.
    let second = retain(&checked(&first), later, ANY_SIZE, |record| {
        record.value.is_none()
    });
    let second = changed(second.unwrap());
    assert_eq!(checked(&second).header().delete_horizon(), Some(HORIZON));
    assert_eq!(read(&second), [(1, (2_000, 2, None))]);
}

#[test]
fn log_append_time_is_preserved() {
    let mut bytes = build(
        &[(1_000, 1, Some(vec![7])), (2_000, 2, None)],
        Compression::None,
    );
    stamp_log_append_time(&mut bytes, TimestampMs(5_000));
    let compacted = changed(keep(&bytes, |offset| offset == 1));
    assert_eq!(read(&compacted), [(1, (5_000, 2, None))]);
    let header = *checked(&compacted).header();
    assert_eq!(
        header.attributes().timestamp_type(),
        TimestampType::LogAppendTime
    );
}

#[test]
fn delete_horizon_is_not_set_if_a_delta_would_overflow() {
    let bytes = build(&[(i64::MIN + 5, 2, None)], Compression::None);
    assert_eq!(keep(&bytes, |_| true), Retained::Unchanged);
}

#[test]
fn delete_horizon_is_not_set_if_the_batch_would_exceed_the_size_limit() {
    let bytes = build(
        &[(1_000, 1, Some(vec![7; 50])), (2_000, 2, None)],
        Compression::None,
    );
    let size = ByteCount::of(&bytes);
    let compacted = retain(&checked(&bytes), HORIZON, size, |_| true).unwrap();
    assert_eq!(compacted, Retained::Unchanged);
}

#[test]
fn emptied_batch_keeps_its_offsets_and_sequences() {
    let records = [(1_000, 1, Some(vec![7; 500])), (2_000, 2, None)];
    for compression in Compression::ALL {
        let bytes = changed(keep(&build(&records, compression), |_| true));
        let old = checked(&bytes);
        let empty = without_records(old.header());
        assert_eq!(empty.len(), record::BATCH_HEADER_SIZE);
        let new = checked(&empty);
        assert_eq!(new.offset_count(), old.offset_count());
        assert_eq!(new.producer(), old.producer());
        assert_eq!(new.max_timestamp(), old.max_timestamp());
        assert_eq!(
            (new.header().record_count(), new.header().delete_horizon()),
            (0, None)
        );
        assert_eq!(read(&empty), []);
        let again = retain(&new, HORIZON, ANY_SIZE, |_| true).unwrap();
        assert_eq!(again, Retained::Nothing);
    }
}

#[test]
fn delete_horizon_is_not_set_if_the_batch_would_be_too_large_to_decompress() {
    let limit = record::DECOMPRESSED_SIZE_MAX;
    let mut records: Vec<Simple> = (0..50).map(|key| (0, key, None)).collect();
    records.push((0, 50, Some(vec![0; limit.as_usize() - 500])));
    let bytes = build(&records, Compression::Zstd);
    assert_eq!(keep(&bytes, |_| true), Retained::Unchanged);
    // Records can still be removed.
    let smaller = changed(keep(&bytes, |offset| offset > 0));
    let batch = checked(&smaller);
    assert_eq!(batch.header().record_count(), 50);
    assert_eq!(batch.header().delete_horizon(), None);
    assert!(decompress(&batch.batch(), limit).is_ok());
}
