//! Reading the snapshots of release 0.1.0, and migrating their state into the log.

use coordinator::{Coordinator, OffsetDelete, Record, Request, Settings, SnapshotError};
use proptest::prelude::*;
use types::Offset;

use crate::support::{Harness, commit, non_member, partition, rejoin, topic};

/// The snapshot that release 0.1.0 wrote for the state of [`harness`], up to offset 17.
const GOLDEN: &[u8] = include_bytes!("../golden/state.v1.snapshot");

/// Creates a group with members and offsets, an empty group and a simple group.
fn harness() -> Harness {
    let mut harness = Harness::new();
    let claims = harness.stable(&["a", "b"]);
    for index in 0..3 {
        let offset = commit(claims[0].clone(), "t", index, 100 + i64::from(index));
        harness.commit(offset).unwrap();
    }
    let mut empty = rejoin(&non_member());
    empty.group = "empty".parse().unwrap();
    harness.join(empty).unwrap_err();
    let mut simple = commit(non_member(), "u", 5, 9);
    simple.group = "simple".parse().unwrap();
    simple.retention_ms = Some(1_000);
    harness.commit(simple).unwrap();
    harness
}

fn read(bytes: &[u8]) -> Result<(Coordinator, Offset), SnapshotError> {
    Coordinator::from_snapshot(Settings::default(), bytes)
}

#[test]
fn a_snapshot_of_the_first_release_is_read() {
    let (coordinator, end) = read(GOLDEN).unwrap();
    assert_eq!(end, Offset::new(17).unwrap());
    assert_eq!(coordinator.persistent(), harness().coordinator.persistent());
    assert_eq!(coordinator.persistent().group_count(), 3);
    assert_eq!(coordinator.persistent().offset_count(), 4);
}

/// The migration appends the state's records to the log. A crash may interrupt it at any point.
#[test]
fn migrating_a_snapshot_into_the_log_can_be_interrupted_and_repeated() {
    let mut harness = harness();
    let deleted = harness.log.len();
    let mut newer = commit(non_member(), "u", 5, 10);
    newer.group = "simple".parse().unwrap();
    harness.commit(newer).unwrap();
    harness.call(Request::DeleteGroup("empty".parse().unwrap()));
    harness.call(Request::OffsetDelete(OffsetDelete {
        group: "simple".parse().unwrap(),
        partitions: vec![(topic("u"), partition(5))],
    }));
    let suffix = harness.log.records_from(deleted);
    let load = |appended: &[Record]| {
        let (mut coordinator, _) = read(GOLDEN).unwrap();
        let records = suffix.iter().chain(appended);
        records.for_each(|record| coordinator.apply(record.clone()));
        coordinator
    };
    let state = harness.coordinator.persistent();
    let records: Vec<Record> = load(&[]).persistent().records().collect();
    for count in 0..=records.len() {
        assert_eq!(load(&records[..count]).persistent(), state);
    }
    // The log may still contain any suffix of the records that the snapshot covers.
    for start in 0..=deleted {
        let mut coordinator = Coordinator::new(Settings::default());
        let left = harness.log.records_from(start);
        let all = left.iter().chain(&records);
        all.for_each(|record| coordinator.apply(record.clone()));
        assert_eq!(coordinator.persistent(), state, "from {start}");
    }
}

#[test]
fn every_truncation_and_every_bit_flip_is_refused() {
    for length in 0..GOLDEN.len() {
        assert!(read(&GOLDEN[..length]).is_err());
    }
    let mut bytes = GOLDEN.to_vec();
    for bit in 0..bytes.len() * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&bytes).is_err(), "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn a_wrong_version_or_magic_number_has_its_own_error() {
    let mut bytes = GOLDEN.to_vec();
    bytes[8] = 2;
    let rejected = read(&bytes).err().unwrap();
    assert!(matches!(
        rejected,
        SnapshotError::UnknownVersion { version: 2 }
    ));
    bytes[0] = b'x';
    let rejected = read(&bytes).err().unwrap();
    assert!(matches!(rejected, SnapshotError::NotASnapshot));
}

proptest! {
    #[test]
    fn archives_with_a_good_checksum_are_refused_or_can_be_written_as_records(
        flips in proptest::collection::vec((32..GOLDEN.len(), 0..8_u32), 1..8),
    ) {
        let mut bytes = GOLDEN.to_vec();
        for (index, bit) in flips {
            bytes[index] ^= 1 << bit;
        }
        let sum = crc32c::crc32c(&bytes[16..]);
        bytes[12..16].copy_from_slice(&sum.to_le_bytes());
        if let Ok((coordinator, _)) = read(&bytes) {
            for record in coordinator.persistent().records() {
                let bytes = record.encode();
                let decoded = Record::decode(Some(&bytes.key), bytes.value.as_deref());
                prop_assert_eq!(decoded, Ok(Some(record)));
            }
        }
    }
}
