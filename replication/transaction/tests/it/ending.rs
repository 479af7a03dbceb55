//! Adding partitions and ending transactions, in both protocol versions.

use std::time::Duration;

use transaction::Protocol::{V1, V2};
use transaction::TransactionError::{
    Concurrent, DoubtfulConnection, Fenced, InvalidState, OlderConnection,
};
use transaction::TransactionState::{CompleteCommit, Ongoing, PrepareCommit};
use transaction::{Confirmation, Producer, Request, Resolution, Response, TransactionError};
use types::Monotonic;
use types::TransactionResult::{Abort, Commit};

use crate::support::{
    Harness, TIMEOUT, add, confirm, end, granted, id, init, location, partition, partitions,
};

fn producer(epoch: i16) -> Producer {
    Producer::new(7, epoch)
}

#[test]
fn consecutive_transactions_take_two_records_each() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0, 1])).unwrap();
    assert_eq!(harness.call(end(producer(0), V1, Commit)), granted(7, 0));

    // The next transaction waits for the markers, and its Ongoing record implies their completion.
    let added = harness.submit(add(producer(0), &[0]));
    assert!(harness.uncommitted.is_empty());
    assert_eq!(harness.outcome(added), None);
    harness.commit_markers();
    assert_eq!(harness.outcome(added), Some(Ok(Response::Added)));
    harness.call(end(producer(0), V1, Commit)).unwrap();
    assert_eq!(harness.written(), [Ongoing, PrepareCommit].repeat(2));
    assert_eq!(harness.commit_markers()[0].1, partitions(&[0]));
}

#[test]
fn the_complete_record_follows_the_markers_and_has_no_partitions() {
    let mut harness = Harness::with(producer(0));
    let idle = harness.coordinator.counts().memory;
    harness.call(add(producer(0), &[0])).unwrap();
    harness.call(end(producer(0), V1, Commit)).unwrap();
    assert_eq!(harness.describe().state, PrepareCommit);
    assert_eq!(harness.describe().partitions, partitions(&[0]));
    assert!(harness.coordinator.counts().memory > idle);
    harness.commit_markers();
    assert_eq!(harness.describe().state, CompleteCommit);
    assert_eq!(harness.written(), [Ongoing, PrepareCommit, CompleteCommit]);
    assert_eq!(harness.coordinator.counts().memory, idle);
    let complete = harness.log.pop().unwrap().state.unwrap();
    assert_eq!(complete.decision.unwrap().partitions, partitions(&[]));
}

#[test]
fn the_timeout_starts_after_the_previous_markers() {
    for protocol in [V1, V2] {
        let mut harness = Harness::with(producer(0));
        harness.call(add(producer(0), &[0])).unwrap();
        let Ok(Response::Producer(next)) = harness.call(end(producer(0), protocol, Commit)) else {
            panic!("the commit has failed");
        };
        for pause in [TIMEOUT * 2, Duration::ZERO] {
            harness.submit(match protocol {
                V1 => add(next, &[1]),
                V2 => confirm(next, V2, 1),
            });
            harness.commit_records();
            harness.wait(pause);
        }
        harness.commit_markers();
        harness.wait(TIMEOUT / 2);
        assert!(harness.call(end(next, protocol, Commit)).is_ok());
    }
}

#[test]
fn waiting_additions_share_a_record() {
    let mut harness = Harness::with(producer(0));
    for index in 0..5 {
        harness.submit(confirm(producer(0), V2, index));
    }
    harness.commit_records();
    assert_eq!(harness.written(), [Ongoing, Ongoing]);
    assert_eq!(harness.describe().partitions, partitions(&[0, 1, 2, 3, 4]));
}

#[test]
fn version_1_confirms_only_what_the_client_added() {
    let mut harness = Harness::with(producer(0));
    let refused = Ok(Response::Confirmed(vec![None]));
    assert_eq!(harness.call(confirm(producer(0), V1, 0)), refused);
    harness.call(add(producer(0), &[0, 1])).unwrap();
    harness.call(end(producer(0), V1, Commit)).unwrap();
    harness.commit_markers();
    harness.call(add(producer(0), &[0])).unwrap();
    assert_eq!(harness.call(confirm(producer(0), V1, 1)), refused);
    let confirmation = Confirmation { at: location(0, 4) };
    assert_eq!(
        harness.call(confirm(producer(0), V1, 0)),
        Ok(Response::Confirmed(vec![Some(confirmation)]))
    );
}

#[test]
fn a_version_2_commit_bumps_the_epoch_and_can_be_repeated() {
    let mut harness = Harness::with(producer(4));
    harness.call(confirm(producer(4), V2, 0)).unwrap();
    for (epoch, protocol, result, outcome) in [
        (4, V2, Commit, granted(7, 5)),
        (4, V2, Commit, granted(7, 5)),
        (4, V1, Commit, granted(7, 5)),
        (4, V2, Abort, Err(InvalidState)),
        (4, V1, Abort, Err(Fenced)),
        (5, V2, Commit, Err(InvalidState)),
        (3, V2, Commit, Err(Fenced)),
    ] {
        let request = end(producer(epoch), protocol, result);
        assert_eq!(harness.call(request.clone()), outcome, "{request:?}");
    }
    assert_eq!(harness.written(), [Ongoing, PrepareCommit]);
    assert_eq!(harness.commit_markers()[0].0.epoch.0, 5);

    harness.call(confirm(producer(5), V2, 0)).unwrap();
    assert_eq!(harness.call(end(producer(4), V2, Commit)), Err(Fenced));
    assert_eq!(harness.describe().state, Ongoing);
}

#[test]
fn only_a_version_2_abort_may_end_an_empty_transaction() {
    let mut harness = Harness::with(producer(0));
    for (protocol, result) in [(V1, Commit), (V1, Abort), (V2, Commit)] {
        let outcome = harness.call(end(producer(0), protocol, result));
        assert_eq!(outcome, Err(InvalidState));
    }
    assert_eq!(harness.call(end(producer(0), V2, Abort)), granted(7, 1));
    assert_eq!(harness.markers, []);
}

#[test]
fn another_producer_id_changes_nothing() {
    let wrong = Err(TransactionError::WrongProducerId);
    for mut harness in [Harness::new(), Harness::with(Producer::new(8, 0))] {
        assert_eq!(harness.call(add(producer(0), &[0])), wrong);
        assert_eq!(harness.call(end(producer(0), V2, Abort)), wrong);
        assert_eq!(harness.coordinator.counts().ids, harness.log.len());
    }
}

#[test]
fn a_timeout_aborts_and_fences() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0])).unwrap();
    assert_eq!(harness.coordinator.counts().ongoing, 1);
    harness.wait(TIMEOUT / 2);
    harness.call(add(producer(0), &[1])).unwrap();
    harness.wait(TIMEOUT / 2);
    harness.commit_records();
    let (marker, marked) = harness.commit_markers().remove(0);
    assert_eq!((marker.result, marker.epoch.0), (Abort, 1));
    assert_eq!(marked, partitions(&[0, 1]));
    assert_eq!(harness.coordinator.counts().ongoing, 0);
    for protocol in [V1, V2] {
        let outcome = harness.call(end(producer(0), protocol, Commit));
        assert_eq!(outcome, Err(Fenced));
    }
    assert_eq!(harness.call(end(producer(0), V2, Abort)), granted(7, 1));
}

fn commit_on_oldest_connection(epoch: i16, is_awaited: bool) -> Request {
    Request::End {
        id: id(),
        producer: producer(epoch),
        result: Commit,
        protocol: V1,
        connection: Monotonic::ZERO,
        is_awaited,
    }
}

#[test]
fn an_end_on_an_older_connection_is_refused() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0])).unwrap();
    let late = commit_on_oldest_connection(0, false);
    assert_eq!(harness.call(late), Err(OlderConnection));
    assert_eq!(harness.describe().state, Ongoing);
}

#[test]
fn the_connections_of_a_replaced_producer_do_not_count() {
    let mut harness = Harness::issuing(producer(0).id);
    harness.call(init(None)).unwrap();
    harness.call(add(producer(0), &[0])).unwrap();
    harness.call(end(producer(0), V1, Commit)).unwrap();
    harness.commit_markers();
    harness.call(init(None)).unwrap();
    harness.call(confirm(producer(1), V2, 0)).unwrap();
    let ended = harness.submit(commit_on_oldest_connection(1, false));
    harness.commit_records();
    harness.commit_markers();
    assert_eq!(harness.outcome(ended), Some(granted(7, 1)));
}

#[test]
fn a_successor_accepts_an_end_on_an_old_connection_if_the_client_still_waits() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0])).unwrap();
    harness.wait(TIMEOUT / 2);
    let mut successor = harness.successor();
    let outcomes = [false, true].map(|it| successor.call(commit_on_oldest_connection(0, it)));
    assert_eq!(outcomes, [Err(DoubtfulConnection), granted(7, 0)]);
}

#[test]
fn a_version_1_end_after_version_2_writes_waits_for_its_markers() {
    let mut harness = Harness::with(producer(0));
    harness.call(confirm(producer(0), V2, 0)).unwrap();
    let ended = harness.submit(end(producer(0), V1, Commit));
    harness.commit_records();
    assert_eq!(harness.outcome(ended), None);
    harness.commit_markers();
    assert_eq!(harness.outcome(ended), Some(granted(7, 0)));
}

#[test]
fn a_request_waits_five_seconds_for_the_previous_markers() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0])).unwrap();
    harness.call(end(producer(0), V1, Commit)).unwrap();
    let added = harness.submit(add(producer(0), &[0]));
    harness.commit_records();
    harness.wait(Duration::from_millis(4_999));
    assert_eq!(harness.outcome(added), None);
    harness.wait(Duration::from_millis(1));
    assert_eq!(harness.outcome(added), Some(Err(Concurrent)));
}

#[test]
fn an_operator_aborts_the_whole_transaction() {
    let mut harness = Harness::with(producer(0));
    harness.call(add(producer(0), &[0, 1])).unwrap();
    let resolve = |index, aborts| Request::Resolve {
        producer: producer(0),
        partition: partition(index),
        aborts,
    };
    let resolved = |it| Ok(Response::Resolved(it));
    assert_eq!(
        harness.call(resolve(0, false)),
        resolved(Resolution::Ongoing)
    );
    assert_eq!(
        harness.call(resolve(2, true)),
        resolved(Resolution::Unknown)
    );
    assert_eq!(harness.describe().state, Ongoing);
    let outcome = harness.call(resolve(0, true));
    let (marker, marked) = harness.commit_markers().remove(0);
    assert_eq!(outcome, resolved(Resolution::Decided(marker)));
    assert_eq!((marker.result, marked), (Abort, partitions(&[0, 1])));
}

#[test]
fn a_completed_decision_applies_only_to_a_transaction_that_its_epoch_names() {
    for protocol in [V1, V2] {
        let mut harness = Harness::with(producer(0));
        harness.call(add(producer(0), &[0])).unwrap();
        harness.call(end(producer(0), protocol, Commit)).unwrap();
        let (marker, _) = harness.commit_markers()[0];
        let resolved = harness.call(Request::Resolve {
            producer: producer(0),
            partition: partition(0),
            aborts: false,
        });
        let wanted = match protocol {
            V1 => Resolution::Unknown,
            V2 => Resolution::Decided(marker),
        };
        assert_eq!(resolved, Ok(Response::Resolved(wanted)));
    }
}
