//! The expiry of IDs and the limits on IDs and partitions.

use std::ops::Bound;
use std::time::Duration;

use transaction::Protocol::V1;
use transaction::TransactionError::{Full, TooManyPartitions};
use transaction::{EventKind, Producer, Request, Response, Settings, TransactionalId};
use types::ByteCount;
use types::TransactionResult::Commit;

use crate::support::{Harness, Outcome, SETTINGS, add, empty, end, granted, id, partition};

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

fn events(harness: &mut Harness) -> Vec<(String, EventKind)> {
    let events = harness.coordinator.take_events().into_iter();
    events
        .map(|it| (it.id.as_str().to_owned(), it.kind))
        .collect()
}

#[test]
fn only_the_coordinators_own_aborts_are_events() {
    let producer = Producer::new(7, 3);
    let begin = || {
        let mut harness = Harness::with(producer);
        harness.call(add(producer, &[0])).unwrap();
        harness
    };
    let mut harness = begin();
    harness
        .call(end(producer, V1, types::TransactionResult::Abort))
        .unwrap();
    assert_eq!(events(&mut harness), []);

    let mut harness = begin();
    harness.submit(crate::support::init(None));
    harness.commit_records();
    assert_eq!(
        events(&mut harness),
        [("t".to_owned(), EventKind::Superseded)]
    );

    let mut harness = begin();
    let timeout = empty(&id(), producer).state.unwrap().timeout;
    harness.wait(timeout);
    harness.commit_records();
    assert_eq!(
        events(&mut harness),
        [("t".to_owned(), EventKind::TimedOut(timeout))]
    );
}

#[test]
fn an_idle_id_expires_and_then_starts_at_epoch_zero() {
    let mut harness = Harness::with(Producer::new(7, 3));
    harness.wait(SETTINGS.id_expiration / 2);
    let mut harness = harness.successor();
    assert_eq!(ids(&harness), ["t"]);
    harness.wait(SETTINGS.id_expiration / 2);
    harness.commit_records();
    assert_eq!(events(&mut harness), [("t".to_owned(), EventKind::Expired)]);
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
    assert_eq!(init(&mut harness, "c"), Err(Full));
    harness.wait(SETTINGS.timeout_max);
    assert_eq!(init(&mut harness, "c"), granted(102, 0));
    assert_eq!(ids(&harness), ["a", "c"]);
    assert_eq!(events(&mut harness), [("b".to_owned(), EventKind::Evicted)]);
}

#[test]
fn a_user_that_has_all_ids_neither_locks_out_another_nor_evicts_its_ids() {
    let settings = Settings {
        ids_max: 10,
        ..SETTINGS
    };
    let mut harness = Harness::load_with(settings, Vec::new(), Duration::ZERO);
    let fill = |harness: &mut Harness, user: &str, numbers: std::ops::Range<usize>| {
        let is_granted = |number: &usize| {
            let request = Request::Init {
                id: format!("{user}{number}").parse().unwrap(),
                timeout_ms: 1,
                producer: None,
            };
            let sent = harness.submit_as(&types::Principal::user(user), request);
            harness.commit_records();
            harness.outcome(sent).unwrap().is_ok()
        };
        numbers.filter(is_granted).count()
    };
    assert_eq!(fill(&mut harness, "alice", 0..20), 10);
    assert_eq!(fill(&mut harness, "bob", 0..20), 2);
    harness.wait(SETTINGS.timeout_max);
    assert_eq!(fill(&mut harness, "alice", 20..40), 10);
    assert_eq!(ids(&harness)[10..], ["bob0", "bob1"]);
    // The user with the most has no idle ID, so another that has more gives way.
    assert_eq!(fill(&mut harness, "carol", 0..20), 2);
    assert_eq!(ids(&harness)[10..], ["bob1", "carol0", "carol1"]);
}

fn with_memory(memory_max: ByteCount) -> Harness {
    let settings = Settings {
        ids_max: usize::MAX,
        memory_max,
        ..SETTINGS
    };
    let log = vec![empty(&id(), Producer::new(7, 0))];
    Harness::load_with(settings, log, Duration::ZERO)
}

#[test]
fn ids_stay_within_the_memory_limit_whatever_their_length() {
    let limit = ByteCount::kib(64);
    let mut harness = with_memory(limit);
    let fill = |harness: &mut Harness, width: usize, most: usize| {
        let names = (0..most).map(|number| format!("{number:width$}"));
        let admitted = names
            .take_while(|it| init(harness, it) != Err(Full))
            .count();
        assert!(harness.coordinator.counts().memory <= limit);
        admitted
    };
    assert_eq!(fill(&mut harness, 10, 1_000), 71);
    harness.wait(SETTINGS.timeout_max);
    assert_eq!(fill(&mut harness, 1_000, 1_000), 10);
    // The quarter that is left lets the IDs work.
    assert!(harness.coordinator.counts().memory <= ByteCount::kib(48));
}

#[test]
fn only_the_oldest_transaction_grows_beyond_the_memory_limit() {
    let (mut harness, oldest) = (with_memory(ByteCount::kib(64)), Producer::new(7, 0));
    init(&mut harness, "other").unwrap();
    let other = Request::Add {
        id: "other".parse().unwrap(),
        producer: Producer::new(100, 0),
        partitions: vec![partition(0)],
        connection: types::Monotonic::ZERO,
    };
    harness
        .call(add(oldest, &(0..500).collect::<Vec<_>>()))
        .unwrap();
    assert_eq!(harness.call(other.clone()), Err(Full));
    harness.call(add(oldest, &[500])).unwrap();
    harness.call(end(oldest, V1, Commit)).unwrap();
    harness.commit_markers();
    assert_eq!(harness.call(other), Ok(Response::Added));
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
