//! InitProducerId, fencing and the last epoch.

use transaction::Protocol::{V1, V2};
use transaction::TransactionError::{Fenced, InvalidTimeout};
use transaction::TransactionState::{Empty, Ongoing, PrepareAbort};
use transaction::{Producer, Request};
use types::TransactionResult::{Abort, Commit};

use crate::support::{Harness, TIMEOUT, add, confirm, end, granted, id, init};

#[test]
fn each_new_instance_gets_the_next_epoch() {
    let mut harness = Harness::new();
    assert_eq!(harness.call(init(None)), granted(100, 0));
    assert_eq!(harness.call(init(None)), granted(100, 1));
    assert_eq!(harness.call(init(Some(Producer::new(100, 0)))), Err(Fenced));
}

#[test]
fn a_restored_log_repeats_no_producer_id_and_epoch() {
    let old = Producer::new(7, 3);
    for claimed in [None, Some(old)] {
        // The lost part of the log may have issued epoch 4 of this producer ID.
        let mut harness = Harness::with(old);
        assert_eq!(harness.call(init(claimed)), granted(100, 4));
        assert_eq!(harness.call(add(Producer::new(7, 4), &[0])), Err(Fenced));
        assert_eq!(harness.call(add(old, &[0])), Err(Fenced));
        assert_eq!(harness.call(init(None)), granted(100, 5));
        let new = Producer::new(100, 5);
        harness.call(add(new, &[0])).unwrap();
        harness.call(end(new, V1, Commit)).unwrap();
        // Clients handle this error, and not the one for an unknown producer ID.
        assert_eq!(harness.successor().call(add(old, &[0])), Err(Fenced));
    }
}

#[test]
fn a_bump_can_be_repeated_until_the_next_transaction_starts() {
    let old = Producer::new(7, 3);
    let mut harness = Harness::with(old);
    assert_eq!(harness.call(init(Some(old))), granted(100, 4));
    assert_eq!(harness.successor().call(init(Some(old))), granted(100, 4));
    harness.call(add(Producer::new(100, 4), &[0])).unwrap();
    assert_eq!(harness.call(init(Some(old))), Err(Fenced));
    assert_eq!(harness.describe().state, Ongoing);
}

#[test]
fn a_new_instance_aborts_the_open_transaction_and_waits_for_its_markers() {
    let zombie = Producer::new(7, 0);
    let mut harness = Harness::with(zombie);
    harness.call(add(zombie, &[0])).unwrap();
    let initialized = harness.submit(init(None));
    harness.commit_records();
    assert_eq!(harness.outcome(initialized), None);
    // Not even a successor tells the zombie the new epoch.
    assert_eq!(
        harness.successor().call(end(zombie, V2, Abort)),
        Err(Fenced)
    );
    let (marker, _) = harness.commit_markers()[0];
    assert_eq!((marker.result, marker.epoch.0), (Abort, 1));
    assert_eq!(harness.outcome(initialized), Some(granted(100, 2)));
    assert_eq!(harness.written(), [Ongoing, PrepareAbort, Empty]);
    assert_eq!(harness.call(end(zombie, V1, Commit)), Err(Fenced));
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    let last = Producer::new(7, 32_766);
    assert_eq!(Harness::with(last).call(init(None)), granted(100, 0));

    let mut harness = Harness::with(last);
    harness.call(confirm(last, V2, 0)).unwrap();
    assert_eq!(harness.call(end(last, V2, Commit)), granted(100, 0));
    let repeated = harness.successor().call(end(last, V2, Commit));
    assert_eq!(repeated, granted(100, 0));
    let (marker, _) = harness.commit_markers()[0];
    assert_eq!((marker.producer.0, marker.epoch.0), (7, i16::MAX));

    let mut harness = Harness::with(last);
    harness.call(add(last, &[0])).unwrap();
    harness.wait(TIMEOUT);
    harness.commit_records();
    harness.commit_markers();
    assert_eq!(harness.call(init(Some(last))), granted(100, 0));
}

#[test]
fn the_timeout_must_be_positive_and_at_most_the_maximum() {
    let mut harness = Harness::new();
    let init = |timeout_ms| Request::Init {
        id: id(),
        timeout_ms,
        producer: None,
    };
    for timeout_ms in [i32::MIN, -1, 0, 900_001] {
        assert_eq!(harness.call(init(timeout_ms)), Err(InvalidTimeout));
    }
    assert_eq!(harness.call(init(900_000)), granted(100, 0));
}
