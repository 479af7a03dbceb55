//! The records of earlier releases, which carry the decision of the previous transaction.

use std::time::Duration;

use transaction::Protocol::{V1, V2};
use transaction::{
    Confirmations, Decider, Decision, Phase, Producer, ProducerView, Record, Response, Transaction,
};
use types::ProducerEpoch;
use types::TransactionResult::{Abort, Commit};

use crate::support::{Harness, TIMEOUT, add, empty, end, id, location, partitions};

/// One line per record, with its key and its value in hex.
const GOLDEN: &str = include_str!("../golden/carried.txt");

/// Loads a transaction in partition 2 that follows a commit in partitions 0 and 1.
fn ongoing(by: Decider, is_complete: bool) -> (Harness, Producer) {
    let producer = Producer::new(7, i16::from(by == Decider::V2));
    let state = Transaction {
        phase: Phase::Ongoing,
        partitions: partitions(&[2]),
        decision: Some(Decision {
            result: Commit,
            by,
            producer: Producer::new(7, 0),
            marker_epoch: producer.epoch,
            partitions: partitions(&[0, 1]),
            at: location(0, 0),
            is_complete,
        }),
        ..empty(&id(), producer).state.unwrap()
    };
    let record = Record {
        id: id(),
        state: Some(state),
    };
    (Harness::load(vec![record], Duration::ZERO), producer)
}

#[test]
fn every_state_is_loaded_and_finishes() {
    let bytes = |hex: &str| -> Vec<u8> {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    };
    let lines = GOLDEN.lines().map(|line| line.split_once(' ').unwrap());
    for (key, value) in lines.filter(|&(_, value)| value != "null") {
        let record = Record::decode(&bytes(key), Some(&bytes(value))).unwrap();
        assert_eq!(record.value(), Some(bytes(value)));
        let mut harness = Harness::load(vec![record], Duration::ZERO);
        harness.wait(TIMEOUT);
        harness.commit_records();
        harness.commit_markers();
        let idle = Harness::with(Producer::new(7, 0)).coordinator.counts();
        assert_eq!(harness.coordinator.counts(), idle, "{value}");
    }
}

#[test]
fn incomplete_markers_are_written_before_anything_else() {
    for (by, protocol) in [(Decider::V1, V1), (Decider::V2, V2)] {
        let (mut harness, producer) = ongoing(by, false);
        let added = harness.submit(add(producer, &[3]));
        harness.submit(end(producer, protocol, Abort));
        assert!(harness.uncommitted.is_empty() && harness.outcome(added).is_none());
        let (marker, marked) = harness.commit_markers().remove(0);
        assert_eq!((marker.result, marked), (Commit, partitions(&[0, 1])));
        assert_eq!(harness.outcome(added), Some(Ok(Response::Added)));
        let (marker, marked) = harness.commit_markers().remove(0);
        assert_eq!((marker.result, marked), (Abort, partitions(&[0, 1, 2, 3])));
    }
}

#[test]
fn the_previous_partitions_count_as_added() {
    let (mut harness, producer) = ongoing(Decider::V1, true);
    assert_eq!(harness.markers, []);
    harness.call(end(producer, V1, Commit)).unwrap();
    assert_eq!(harness.commit_markers()[0].1, partitions(&[0, 1, 2]));
}

#[test]
fn a_repeated_version_2_marker_ends_only_its_own_transaction() {
    let (marker, _) = ongoing(Decider::V2, false).0.markers[0];
    let ends = [0, 1].map(|epoch| {
        let log = ProducerView {
            open: Some(ProducerEpoch(epoch)),
            ..ProducerView::default()
        };
        Confirmations::default().admits_marker(&marker, log)
    });
    assert_eq!(ends, [true, false]);
}
