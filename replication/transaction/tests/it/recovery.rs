//! What a new coordinator takes over, and what happens when an append fails.

use std::time::Duration;

use transaction::Producer;
use transaction::Protocol::V1;
use transaction::TransactionError::NotAvailable;
use transaction::TransactionState::{Empty, PrepareAbort};
use types::TransactionResult::Commit;

use crate::support::{Harness, TIMEOUT, add, confirm, end, partitions};

fn producer() -> Producer {
    Producer::new(7, 0)
}

/// Returns a coordinator that has committed to partitions 0 and 1, with its markers pending.
fn decided() -> Harness {
    let mut harness = Harness::with(producer());
    harness.call(add(producer(), &[0, 1])).unwrap();
    harness.call(end(producer(), V1, Commit)).unwrap();
    harness
}

#[test]
fn a_successor_sends_the_markers_that_may_be_missing() {
    let mut harness = decided();
    assert_eq!(harness.markers.len(), 1);
    assert_eq!(harness.successor().markers, harness.markers);
    harness.submit(add(producer(), &[2]));
    harness.commit_records();
    assert_eq!(harness.successor().markers, harness.markers);
    harness.commit_markers();
    assert_eq!(harness.successor().markers, []);
}

#[test]
fn a_successor_inherits_nothing_from_a_completed_transaction() {
    let mut harness = decided();
    harness.submit(add(producer(), &[2]));
    harness.commit_markers();
    let mut successor = harness.successor();
    assert_eq!(successor.describe().partitions, partitions(&[2]));
    successor.wait(TIMEOUT);
    successor.commit_records();
    let markers = successor.commit_markers();
    assert_eq!(markers.len(), 1);
    assert_eq!(markers[0].1, partitions(&[2]));
}

#[test]
fn a_successor_keeps_the_deadline_unless_its_clock_is_behind() {
    let mut harness = Harness::with(producer());
    harness.wait(TIMEOUT * 5);
    harness.call(add(producer(), &[0])).unwrap();
    for (loaded, left) in [(TIMEOUT * 11 / 2, TIMEOUT / 2), (Duration::ZERO, TIMEOUT)] {
        let successor = Harness::load(harness.log.clone(), loaded);
        let deadline = successor.coordinator.deadline().unwrap();
        assert_eq!(deadline.since(successor.now().monotonic), left);
    }
}

#[test]
fn only_responses_without_a_record_need_a_leadership_check() {
    let mut harness = Harness::with(producer());
    let commit = end(producer(), V1, Commit);
    for request in [add(producer(), &[0]), commit] {
        for needs_check in [false, true] {
            let request_id = harness.submit(request.clone());
            harness.commit_records();
            assert_eq!(harness.replies[&request_id].1, needs_check, "{request:?}");
        }
    }
}

#[test]
fn a_confirmation_without_a_record_needs_a_leadership_check() {
    let mut harness = Harness::with(producer());
    harness.call(add(producer(), &[0])).unwrap();
    let request_id = harness.submit(confirm(producer(), V1, 0));
    assert!(harness.replies[&request_id].1);
}

#[test]
fn a_failed_append_changes_nothing_and_a_timeout_is_retried() {
    let mut harness = Harness::with(producer());
    let added = harness.submit(add(producer(), &[0]));
    harness.fail_append();
    assert_eq!(harness.outcome(added), Some(Err(NotAvailable)));
    assert_eq!(harness.describe().state, Empty);

    harness.call(add(producer(), &[0])).unwrap();
    harness.wait(TIMEOUT);
    harness.fail_append();
    assert!(harness.uncommitted.is_empty() && harness.markers.is_empty());
    harness.wait(Duration::from_secs(1));
    harness.commit_records();
    assert_eq!(harness.describe().state, PrepareAbort);
}
