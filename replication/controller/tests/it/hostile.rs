//! Tests that decoding untrusted bytes never panics.

use controller::record::DecodeError;
use controller::snapshot::SnapshotError;
use controller::{Record, snapshot};
use proptest::prelude::*;

use crate::golden::{
    cluster_image, cluster_records, epoch_image, epoch_records, image, records, security_image,
    security_records, tier_image, tier_records,
};

fn all_records() -> impl Iterator<Item = (&'static str, Record)> {
    records()
        .into_iter()
        .chain(cluster_records())
        .chain(epoch_records())
        .chain(security_records())
        .chain(tier_records())
}

#[test]
fn every_truncation_of_a_record_is_rejected() {
    for (kind, record) in all_records() {
        let bytes = record.encode();
        for length in 0..bytes.len() {
            assert!(Record::decode(&bytes[..length]).is_err(), "{kind} {length}");
        }
    }
}

#[test]
fn every_bit_flip_gives_an_error_or_a_record() {
    let mut refused = 0;
    for (_, record) in all_records() {
        let mut bytes = record.encode();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            match Record::decode(&bytes) {
                Ok(other) => drop(other.encode()),
                Err(_) => refused += 1,
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
    assert!(refused > 0);
}

#[test]
fn truncated_and_corrupt_snapshots_never_panic() {
    for image in [
        image(),
        cluster_image(),
        epoch_image(),
        security_image(),
        tier_image(),
    ] {
        let good = snapshot::encode(&image);
        for length in 0..good.len() {
            assert!(snapshot::decode(&good[..length]).is_err());
        }
        let mut bytes = good;
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(other) = snapshot::decode(&bytes) {
                let again = snapshot::decode(&snapshot::encode(&other)).unwrap();
                assert_eq!(again, other);
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}

#[test]
fn unknown_kinds_and_versions_are_reported_as_such() {
    let mut bytes = records()[0].1.encode();
    bytes[2] = 2;
    assert!(matches!(
        Record::decode(&bytes),
        Err(DecodeError::UnknownKind {
            kind: 1,
            version: 2
        })
    ));
    bytes[..4].copy_from_slice(&[200, 0, 1, 0]);
    assert!(matches!(
        Record::decode(&bytes),
        Err(DecodeError::UnknownKind {
            kind: 200,
            version: 1
        })
    ));
    let mut bytes = snapshot::encode(&image());
    bytes[8] = 8;
    assert!(matches!(
        snapshot::decode(&bytes),
        Err(SnapshotError::UnknownVersion { version: 8 })
    ));
    bytes[0] = b'x';
    assert!(matches!(
        snapshot::decode(&bytes),
        Err(SnapshotError::NotASnapshot)
    ));
}

#[test]
fn an_oversized_record_is_rejected_before_decoding() {
    let bytes = vec![0; 4 * 1024 * 1024 + 1];
    let length = bytes.len();
    let refused = Record::decode(&bytes);
    assert!(matches!(refused, Err(DecodeError::Length { length: l }) if l == length));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
        kind in 0..21_u8,
    ) {
        drop(Record::decode(&bytes));
        if bytes.len() >= 4 {
            bytes[..4].copy_from_slice(&[kind, 0, 1, 0]);
            drop(Record::decode(&bytes));
        }
        for version in 1..=7 {
            let mut header = b"rr-image\0\0\0\0\0\0\0\0".to_vec();
            header[8] = version;
            header.extend_from_slice(&bytes);
            drop(snapshot::decode(&header));
        }
    }
}
