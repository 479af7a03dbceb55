//! A coordinator whose cluster was restored from a backup.

use std::time::Duration;

use transaction::Protocol::{V1, V2};
use transaction::TransactionError::Fenced;
use transaction::{Producer, Record, Restore, Settings};
use types::TransactionResult::{Abort, Commit};
use types::{LeaderEpoch, ProducerId, TimestampMs};

use crate::support::{Harness, SETTINGS, add, confirm, empty, end, granted, id, init};

/// The metadata of the backup has issued the producer IDs below 50.
fn restored(log: Vec<Record>, leader_epoch: Option<LeaderEpoch>) -> Harness {
    let restore = Some(Restore {
        next_producer_id: ProducerId(50),
        leader_epoch,
        at: TimestampMs(0),
    });
    let settings = Settings {
        restore,
        ..SETTINGS
    };
    Harness::load_with(settings, log, Duration::ZERO)
}

fn assert_fenced(harness: &mut Harness, producer: Producer) {
    for request in [
        add(producer, &[1]),
        confirm(producer, V2, 1),
        end(producer, V1, Commit),
        end(producer, V2, Commit),
        init(Some(producer)),
    ] {
        assert_eq!(harness.call(request.clone()), Err(Fenced), "{request:?}");
    }
}

#[test]
fn an_idle_producer_is_fenced_and_its_successor_commits() {
    let producer = Producer::new(7, 0);
    let mut harness = restored(vec![empty(&id(), producer)], None);
    assert_fenced(&mut harness, producer);
    assert_eq!(harness.call(init(None)), granted(100, 1));
    let (mut next, successor) = (restored(harness.log, None), Producer::new(100, 1));
    next.call(add(successor, &[0])).unwrap();
    assert_eq!(next.call(end(successor, V1, Commit)), granted(100, 1));
}

#[test]
fn an_open_transaction_is_aborted_at_once() {
    // The second producer has started after the backup of the metadata.
    for (id, leader_epoch) in [(7, None), (60, LeaderEpoch::new(1))] {
        let producer = Producer::new(id, 0);
        let mut before = Harness::with(producer);
        before.call(add(producer, &[0])).unwrap();
        let mut harness = restored(before.log, leader_epoch);
        assert_fenced(&mut harness, producer);
        assert_eq!(harness.commit_markers()[0].0.result, Abort);
        assert_fenced(&mut restored(harness.log, None), producer);
    }
}

#[test]
fn a_commit_that_the_backup_has_decided_is_completed() {
    let producer = Producer::new(7, 0);
    let mut before = Harness::with(producer);
    before.call(add(producer, &[0])).unwrap();
    before.call(end(producer, V1, Commit)).unwrap();
    let mut harness = restored(before.log, None);
    assert_eq!(harness.commit_markers()[0].0.result, Commit);
    // The request may also be the commit of a later transaction, of which nothing is left.
    assert_fenced(&mut harness, producer);
}

#[test]
fn a_producer_from_after_the_backup_cannot_take_its_id_again() {
    let (mut harness, producer) = (restored(Vec::new(), None), Producer::new(60, 0));
    assert_fenced(&mut harness, producer);
    harness.wait(SETTINGS.id_expiration);
    assert_eq!(harness.call(init(Some(producer))), granted(100, 0));
}
