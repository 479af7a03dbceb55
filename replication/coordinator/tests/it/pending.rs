//! Offsets that are committed in transactions.

use coordinator::{Coordinator, OffsetCommit, Producer, Record, Request, Response, Stability};
use rng::Rng;
use types::{ProducerEpoch, ProducerId, TransactionResult};

use crate::support::{Harness, commit, fetch, group, non_member, partition};

fn in_transaction(producer: i64, offset: i64) -> OffsetCommit {
    OffsetCommit {
        producer: Some(Producer {
            id: ProducerId(producer),
            epoch: ProducerEpoch(0),
        }),
        ..commit(non_member(), "t", 0, offset)
    }
}

/// Interleaves transactions and plain commits. The committed record that is last in the log must
/// win, both in the running coordinator and in one that replays the log.
pub(crate) fn run(seed: u64) {
    let (mut rng, mut harness) = (Rng::new(seed), Harness::new());
    let mut replayed = Coordinator::new(harness.settings.clone());
    // Each offset is its position in the log.
    let (mut open, mut want) = ([None; 3], None);
    for offset in 0..40 {
        let index = rng.below(open.len());
        let producer = ProducerId(i64::try_from(index).unwrap());
        let end = harness.log.len();
        let written = |harness: &Harness| -> Record { harness.log.records_from(end).remove(0) };
        if rng.percent(20) {
            harness
                .commit(commit(non_member(), "t", 0, offset))
                .unwrap();
            replayed.apply(written(&harness));
            want = Some(offset);
        } else if rng.percent(50) {
            harness.commit(in_transaction(producer.0, offset)).unwrap();
            replayed.apply_pending(producer, written(&harness));
            open[index] = Some(offset);
        } else {
            let result = rng.choose(&[TransactionResult::Commit, TransactionResult::Abort]);
            harness.coordinator.end_transaction(producer, result);
            replayed.end_transaction(producer, result);
            want = want.max(
                open[index]
                    .take()
                    .filter(|_| result == TransactionResult::Commit),
            );
        }
        assert_eq!(harness.offset("t", 0), want, "seed {seed}");
        assert_eq!(replayed.persistent(), harness.coordinator.persistent());
    }
}

#[test]
fn the_latest_committed_record_wins() {
    (0..50).for_each(run);
}

#[test]
fn a_stable_fetch_waits_briefly_for_the_marker() {
    let mut harness = Harness::new();
    harness.commit(in_transaction(1, 7)).unwrap();
    let early = harness.send(fetch("t", 0, Stability::Required));
    harness.advance(99);
    assert!(harness.is_pending(early));
    harness.send(fetch("t", 0, Stability::Required));
    harness.advance(1);
    let Response::OffsetFetch(Ok(topics)) = harness.take_response(early) else {
        panic!("the fetch has failed");
    };
    assert_eq!(topics[0].unstable, [partition(0)]);
    let replies = harness
        .coordinator
        .end_transaction(ProducerId(1), TransactionResult::Commit);
    assert_eq!(replies.len(), 1, "the later fetch gets its response");
    assert_eq!(harness.offset("t", 0), Some(7));
}

#[test]
fn deleting_a_group_deletes_its_pending_offsets() {
    let mut harness = Harness::new();
    harness.commit(in_transaction(1, 7)).unwrap();
    assert_eq!(
        harness.call(Request::DeleteGroup(group())),
        Response::DeleteGroup(Ok(()))
    );
    harness
        .coordinator
        .end_transaction(ProducerId(1), TransactionResult::Commit);
    assert_eq!(harness.offset("t", 0), None);
}
