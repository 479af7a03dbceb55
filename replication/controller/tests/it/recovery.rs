//! Tests that the image after a quorum recovery is consistent with the lost history.

use controller::request::BrokerStep;
use controller::{Image, LogEnd, LogEnds, RecoveryTime, Request, snapshot};
use types::{LeaderEpoch, NodeId, Offset, TimestampMs};

use crate::cluster::{P0, cluster};
use crate::support::{Machine, topic};

/// Recovers an image without voters 2 and 3, at `minutes` after the start of 2027.
fn recover(machine: &mut Machine, image: Image, minutes: i64) {
    let time = RecoveryTime::new(TimestampMs(1_798_761_600_000 + minutes * 60_000));
    let image = image.recovered(&[2, 3].map(NodeId).into(), time);
    let stored = snapshot::decode(&snapshot::encode(&image)).unwrap();
    assert_eq!(stored, image);
    machine.controller.restore(stored);
}

/// Advances every counter of the image.
fn live(machine: &mut Machine, number: u8) {
    for node in [4, 5, 4] {
        machine.fence(&[node]);
        machine.restart(node);
    }
    machine
        .create(topic(number, &format!("n{number}")))
        .unwrap();
    let allocate = Request::AllocateProducerIds(NodeId(4));
    machine.commit(&allocate).unwrap();
}

fn counters(machine: &Machine) -> [i64; 6] {
    let (image, partition) = (machine.image(), machine.partition(P0));
    [
        image.revision().cast_signed(),
        image.next_incarnation().0.cast_signed(),
        image.next_producer_id().0,
        machine.epoch(4).0,
        partition.leader_epoch.get().into(),
        partition.partition_epoch.0.into(),
    ]
}

/// Reports log ends for the topic `t0`, and returns the resulting leader.
fn report(machine: &mut Machine, ends: &[(i32, i64)]) -> Option<NodeId> {
    let mut known = LogEnds::default();
    for &(node, end) in ends {
        let partition = machine.partition(P0);
        let end = LogEnd {
            incarnation: partition.replica(NodeId(node)).unwrap().incarnation,
            broker_epoch: machine.epoch(node),
            leader_epoch: partition.leader_epoch,
            last_epoch: LeaderEpoch::ZERO,
            end: Offset::new(end).unwrap(),
            is_synced: None,
        };
        assert!(known.tell(machine.image(), P0, end));
    }
    machine.commit(&Request::RecoverPartitions(known)).unwrap();
    machine.partition(P0).leader
}

#[test]
fn no_counter_goes_back_even_if_the_same_log_is_recovered_twice() {
    let mut machine = cluster(5, &[&[4]]);
    let outdated = machine.image().clone();
    for round in 0..2 {
        live(&mut machine, 10 + round);
        let before = counters(&machine);
        let lost = machine.image().topic_named(&format!("n{}", 10 + round));
        let lost = lost.unwrap().partitions[0].replicas[0].incarnation;
        recover(&mut machine, outdated.clone(), round.into());
        let after = counters(&machine);
        assert!(before.iter().zip(after).all(|(&old, new)| old < new));
        machine.create(topic(20, "new")).unwrap();
        let mut unused = machine.image().unused_incarnations();
        assert!(unused.any(|range| range.contains(&lost)));
    }
}

#[test]
fn the_longest_log_leads_once_every_surviving_broker_has_reported() {
    let mut machine = cluster(5, &[&[1, 2, 4, 5]]);
    let image = machine.image().clone();
    recover(&mut machine, image, 0);
    machine.fence(&[2, 5]);
    assert_eq!(report(&mut machine, &[(1, 10), (4, 20)]), None);
    machine.step(5, BrokerStep::Unfence);
    let leader = report(&mut machine, &[(1, 10), (4, 20), (5, 30)]);
    assert_eq!(leader, Some(NodeId(5)));
}

#[test]
fn a_survivor_that_is_known_to_lack_records_does_not_lead_without_an_order() {
    let mut machine = cluster(3, &[&[2, 3, 1]]);
    machine.fence(&[1]);
    let image = machine.image().clone();
    recover(&mut machine, image, 0);
    machine.fence(&[2, 3]);
    machine.unfence(1);
    assert_eq!(report(&mut machine, &[(1, 10)]), None);
}
