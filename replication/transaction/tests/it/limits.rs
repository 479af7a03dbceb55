//! The expiry of IDs and the limits on IDs and partitions.

use std::ops::Bound;
use std::time::Duration;

use transaction::Protocol::V1;
use transaction::TransactionError::{TooManyIds, TooManyPartitions};
use transaction::{Producer, Request, TransactionalId};
use types::TransactionResult::Commit;

use crate::support::{Harness, Outcome, SETTINGS, add, end, granted};

fn init(harness: &mut Harness, id: &str) -> Outcome {
    harness.call(Request::Init {
        id: id.parse().unwrap(),
        timeout_ms: 1,
        producer: None,
    })
}

fn ids(harness: &Harness) -> Vec<String> {
    let listed = harness.coordinator.list(Bound::Unbounded);
    listed.map(|it| it.id.as_str().to_owned()).collect()
}

#[test]
fn an_idle_id_expires_and_then_starts_at_epoch_zero() {
    let mut harness = Harness::with(Producer::new(7, 3));
    harness.wait(SETTINGS.id_expiration / 2);
    let mut harness = harness.successor();
    assert_eq!(ids(&harness), ["t"]);
    harness.wait(SETTINGS.id_expiration / 2);
    harness.commit_records();
    assert_eq!(harness.coordinator.counts().ids, 0);
    assert_eq!(harness.successor().coordinator.counts().ids, 0);
    assert_eq!(init(&mut harness, "t"), granted(100, 0));
}

#[test]
fn a_new_id_displaces_only_one_that_has_been_idle_for_the_maximum_timeout() {
    let mut harness = Harness::new();
    init(&mut harness, "b").unwrap();
    harness.wait(Duration::from_secs(1));
    init(&mut harness, "a").unwrap();
    assert_eq!(init(&mut harness, "c"), Err(TooManyIds));
    harness.wait(SETTINGS.timeout_max);
    assert_eq!(init(&mut harness, "c"), granted(102, 0));
    assert_eq!(ids(&harness), ["a", "c"]);
}

#[test]
fn a_transaction_has_at_most_ten_thousand_partitions_even_after_a_failover() {
    let producer = Producer::new(7, 0);
    let mut harness = Harness::with(producer);
    harness
        .call(add(producer, &(0..10_000).collect::<Vec<_>>()))
        .unwrap();
    let outcome = harness.call(add(producer, &[10_000]));
    assert_eq!(outcome, Err(TooManyPartitions));
    harness.call(end(producer, V1, Commit)).unwrap();

    let added = harness.submit(add(producer, &[10_000]));
    assert!(harness.uncommitted.is_empty());
    harness.commit_markers();
    assert!(harness.outcome(added).unwrap().is_ok());
    assert_eq!(harness.successor().describe().partitions.len(), 1);
}

#[test]
fn an_id_must_fit_in_a_key() {
    let parses = |length| "x".repeat(length).parse::<TransactionalId>().is_ok();
    assert_eq!(
        [0, 1, 32_767, 32_768].map(parses),
        [false, true, true, false]
    );
}

#[test]
fn ids_are_placed_by_the_java_string_hash() {
    let place = |id: &str| id.parse::<TransactionalId>().unwrap().partition(50).get();
    // The hashes are 99162322 and -2147483648.
    assert_eq!(["hello", "polygenelubricants"].map(place), [22, 0]);
}
