//! The format of the records in `__transaction_state`.

use proptest::prelude::*;
use transaction::Protocol::{V1, V2};
use transaction::{Producer, Record};
use types::TransactionResult::{Abort, Commit};

use crate::support::{Harness, SETTINGS, add, confirm, end, init};

/// One line per record of [`samples`], with its key and its value in hex.
const GOLDEN: &str = include_str!("../golden/records.txt");

/// Returns records in every state, including a change of producer ID and a tombstone.
fn samples() -> Vec<Record> {
    let (first, second) = (Producer::new(7, 32_766), Producer::new(100, 0));
    let mut harness = Harness::with(first);
    harness.call(confirm(first, V2, 0)).unwrap();
    harness.call(end(first, V2, Commit)).unwrap();
    for is_last in [false, true] {
        harness.commit_markers();
        harness.wait(SETTINGS.timeout_max);
        harness.commit_records();
        if !is_last {
            harness.call(add(second, &[1, 2])).unwrap();
            harness.call(end(second, V1, Abort)).unwrap();
        }
    }
    harness.call(init(Some(second))).unwrap();
    harness.wait(SETTINGS.id_expiration);
    harness.commit_records();
    harness.log
}

fn hex(bytes: &[u8]) -> String {
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.concat()
}

#[test]
fn the_format_matches_the_golden_file() {
    let line = |record: &Record| {
        let value = record.value().map_or_else(|| "null".into(), |it| hex(&it));
        format!("{} {value}", hex(&record.key()))
    };
    let lines: Vec<String> = samples().iter().map(line).collect();
    assert_eq!(lines, GOLDEN.lines().collect::<Vec<_>>());
}

#[test]
fn records_survive_a_round_trip() {
    for record in samples() {
        let decoded = Record::decode(&record.key(), record.value().as_deref());
        assert_eq!(decoded, Ok(record));
    }
}

#[test]
fn every_truncation_is_an_error() {
    for record in samples() {
        let (key, value) = (record.key(), record.value().unwrap_or_default());
        assert!((0..key.len()).all(|end| Record::decode(&key[..end], None).is_err()));
        assert!((0..value.len()).all(|end| Record::decode(&key, Some(&value[..end])).is_err()));
    }
}

#[test]
fn a_coordinator_can_load_whatever_a_flipped_bit_decodes_to() {
    for record in samples() {
        let value = record.value().unwrap_or_default();
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(decoded) = Record::decode(&record.key(), Some(&flipped)) {
                let mut harness = Harness::load(vec![decoded], SETTINGS.timeout_max);
                let initialized = harness.submit(init(None));
                for _ in 0..3 {
                    harness.commit_markers();
                }
                assert!(harness.outcome(initialized).unwrap().is_ok(), "bit {bit}");
            }
        }
    }
}

proptest! {
    #[test]
    fn a_decoded_record_can_be_encoded_again(
        sample in 0..8_usize,
        edits in proptest::collection::vec((any::<usize>(), any::<u8>()), 1..6),
    ) {
        let record = samples().swap_remove(sample);
        let mut value = record.value().unwrap();
        for (index, byte) in edits {
            let index = index % value.len();
            value[index] = byte;
        }
        if let Ok(decoded) = Record::decode(&record.key(), Some(&value)) {
            prop_assert!(Record::decode(&decoded.key(), decoded.value().as_deref()).is_ok());
        }
    }
}
