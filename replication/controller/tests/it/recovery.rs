//! Tests that the image after a quorum recovery is consistent with the lost history.

use controller::request::BrokerStep;
use controller::{Image, LogEnd, LogEnds, RecoveryTime, Request, snapshot};
use types::{LeaderEpoch, NodeId, Offset, TimestampMs};

use crate::cluster::{P0, cluster};
use crate::support::{Harness, topic};

/// Recovers an image without voters 2 and 3, at `minutes` after the start of 2027.
fn recover(harness: &mut Harness, image: Image, minutes: i64) {
    let time = RecoveryTime::new(TimestampMs(1_798_761_600_000 + minutes * 60_000));
    let image = image.recovered(&[2, 3].map(NodeId).into(), time);
    let stored = snapshot::decode(&snapshot::encode(&image)).unwrap();
    assert_eq!(stored, image);
    harness.controller.restore(stored);
}

/// Advances every counter of the image.
fn advance_counters(harness: &mut Harness, number: u8) {
    for node in [4, 5, 4] {
        harness.fence(&[node]);
        harness.restart(node);
    }
    harness
        .create(topic(number, &format!("n{number}")))
        .unwrap();
    let allocate = Request::AllocateProducerIds(NodeId(4));
    harness.commit(&allocate).unwrap();
}

fn counters(harness: &Harness) -> [i64; 6] {
    let (image, partition) = (harness.image(), harness.partition(P0));
    [
        image.revision().cast_signed(),
        image.next_incarnation().0.cast_signed(),
        image.next_producer_id().0,
        harness.epoch(4).0,
        partition.leader_epoch.get().into(),
        partition.partition_epoch.0.into(),
    ]
}

/// Reports log ends for the topic `t0`, and returns the resulting leader.
fn report(harness: &mut Harness, ends: &[(i32, i64)]) -> Option<NodeId> {
    let mut known = LogEnds::default();
    for &(node, end) in ends {
        let partition = harness.partition(P0);
        let end = LogEnd {
            incarnation: partition.replica(NodeId(node)).unwrap().incarnation,
            broker_epoch: harness.epoch(node),
            leader_epoch: partition.leader_epoch,
            last_epoch: LeaderEpoch::ZERO,
            end: Offset::new(end).unwrap(),
            high_watermark: Offset::ZERO,
            is_synced: None,
            was_unsynced: false,
        };
        assert!(known.report(harness.image(), P0, end));
    }
    harness.commit(&Request::RecoverPartitions(known)).unwrap();
    harness.partition(P0).leader
}

#[test]
fn no_counter_goes_back_even_if_the_same_log_is_recovered_twice() {
    let mut harness = cluster(5, &[&[4]]);
    let outdated = harness.image().clone();
    for round in 0..2 {
        advance_counters(&mut harness, 10 + round);
        let before = counters(&harness);
        let lost = harness.image().topic_named(&format!("n{}", 10 + round));
        let lost = lost.unwrap().partitions[0].replicas[0].incarnation;
        recover(&mut harness, outdated.clone(), round.into());
        let after = counters(&harness);
        assert!(before.iter().zip(after).all(|(&old, new)| old < new));
        harness.create(topic(20, "new")).unwrap();
        let mut unused = harness.image().unused_incarnations();
        assert!(unused.any(|range| range.contains(&lost)));
    }
}

#[test]
fn the_longest_log_leads_once_every_surviving_broker_has_reported() {
    let mut harness = cluster(5, &[&[1, 2, 4, 5]]);
    let image = harness.image().clone();
    recover(&mut harness, image, 0);
    harness.fence(&[2, 5]);
    assert_eq!(report(&mut harness, &[(1, 10), (4, 20)]), None);
    harness.step(5, BrokerStep::Unfence);
    let leader = report(&mut harness, &[(1, 10), (4, 20), (5, 30)]);
    assert_eq!(leader, Some(NodeId(5)));
}

#[test]
fn an_out_of_sync_survivor_is_not_elected_automatically() {
    let mut harness = cluster(3, &[&[2, 3, 1]]);
    harness.fence(&[1]);
    let image = harness.image().clone();
    recover(&mut harness, image, 0);
    harness.fence(&[2, 3]);
    harness.unfence(1);
    assert_eq!(report(&mut harness, &[(1, 10)]), None);
}
