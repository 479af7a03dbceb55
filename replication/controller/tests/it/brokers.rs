//! Tests for brokers that restart, shut down, are fenced, lose data or are unregistered.

use std::collections::{BTreeMap, BTreeSet};

use controller::image::{DirectoryId, Partition, Run};
use controller::request::{
    BrokerStep, ConfigChanges, ConfigResource, FoundLogs, LogCondition, NewTopic, Registration,
};
use controller::{DecideError, Reply, Request, Settings};
use types::{Incarnation, NodeId};

use crate::cluster::{P0, cluster};
use crate::support::{Machine, registration, topic};

fn others(others: LogCondition) -> FoundLogs {
    let listed = BTreeMap::new();
    FoundLogs { listed, others }
}

fn on(directories: &[u8], node: i32) -> Registration {
    Registration {
        directories: directories
            .iter()
            .map(|&id| DirectoryId([id; 16]))
            .collect(),
        ..registration(node)
    }
}

#[test]
fn a_broker_that_starts_again_hands_its_leaderships_over() {
    let mut machine = cluster(3, &[&[1, 2, 3], &[2, 1], &[1]]);
    machine.restart(1);
    assert_eq!(machine.shown(0), "2@1 1i 2i 3i");
    assert_eq!(machine.shown(1), "2@0 2i 1i");
    // A sole replica keeps its epoch, because no follower can have diverged from it.
    assert_eq!(machine.shown(2), "1@0 1i");
}

#[test]
fn the_only_replica_in_sync_leads_again_in_a_later_epoch() {
    let mut machine = cluster(2, &[&[1, 2]]);
    machine.set_isr(0, &[1]);
    machine.restart(1);
    assert_eq!(machine.shown(0), "1@1 1i 2o");
}

#[test]
fn a_broker_that_starts_fenced_takes_part_once_it_is_unfenced() {
    let mut machine = cluster(2, &[&[1, 2], &[1]]);
    let fenced = Registration {
        is_fenced: true,
        ..registration(1)
    };
    machine.register(fenced).unwrap();
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    assert_eq!(machine.shown(1), "-@1 1e");
    machine.unfence(1);
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    assert_eq!(machine.shown(1), "1@2 1i");
}

#[test]
fn the_last_to_go_are_the_first_to_lead_again() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.set_min_isr(2);
    machine.fence(&[1]);
    assert_eq!(machine.shown(0), "2@1 1o 2i 3i");
    machine.fence(&[2]);
    assert_eq!(machine.shown(0), "3@2 1o 2e 3i");
    machine.fence(&[3]);
    assert_eq!(machine.shown(0), "-@3 1o 2e 3e");
    // Broker 1 lacks records that the others committed.
    machine.unfence(1);
    assert_eq!(machine.shown(0), "-@3 1o 2e 3e");
    machine.unfence(2);
    assert_eq!(machine.shown(0), "2@4 1o 2i 3e");
}

#[test]
fn lost_logs_lose_their_places_even_if_nobody_can_lead_then() {
    let mut machine = cluster(3, &[&[1, 2], &[3, 1]]);
    machine.set_min_isr(2);
    machine.fence(&[2]);
    assert_eq!(machine.shown(0), "1@0 1i 2e");
    let lost = machine
        .partition(P0)
        .replica(NodeId(1))
        .unwrap()
        .incarnation;
    let found = FoundLogs {
        listed: BTreeMap::from([(lost, LogCondition::Lost)]),
        ..FoundLogs::ALL_INTACT
    };
    let again = Registration {
        logs: found,
        ..registration(1)
    };
    machine.register(again).unwrap();
    assert_eq!(machine.shown(0), "-@1 1o 2e");
    assert_eq!(machine.shown(1), "3@0 3i 1i");
    machine.unfence(2);
    assert_eq!(machine.shown(0), "2@2 1o 2i");
    machine.set_isr(0, &[1, 2]);
    assert_eq!(machine.shown(0), "2@2 1i 2i");
}

#[test]
fn a_power_failure_costs_a_replica_its_place_unless_it_is_the_only_one() {
    let mut machine = cluster(3, &[&[1, 2, 3], &[1]]);
    machine.set_min_isr(2);
    let again = |node| Registration {
        logs: others(LogCondition::Unsynced),
        ..registration(node)
    };
    machine.register(again(2)).unwrap();
    assert_eq!(machine.shown(0), "1@0 1i 2o 3i");
    machine.fence(&[3]);
    machine.fence(&[1]);
    assert_eq!(machine.shown(0), "-@1 1e 2o 3e");
    machine.register(again(3)).unwrap();
    assert_eq!(machine.shown(0), "-@1 1e 2o 3k");
    machine.register(again(1)).unwrap();
    assert_eq!(machine.shown(0), "-@1 1k 2o 3k");
    assert_eq!(machine.shown(1), "1@2 1i");
}

#[test]
fn what_lies_in_other_directories_than_before_is_not_believed() {
    let machine = || {
        let mut machine = Machine::with_brokers(Settings::default(), &[1]);
        machine.register(on(&[1, 2], 1)).unwrap();
        machine.create(topic(1, "t0")).unwrap();
        machine
    };
    let log = machine().partition(P0).replicas[0].incarnation;
    let listed = || FoundLogs {
        listed: BTreeMap::from([(log, LogCondition::Intact)]),
        others: LogCondition::Lost,
    };
    let cases: [(&[u8], FoundLogs, &str); 6] = [
        (&[1, 2], FoundLogs::ALL_INTACT, "1@0 1i"),
        (&[1], FoundLogs::ALL_INTACT, "-@1 1o"),
        (&[1, 3], FoundLogs::ALL_INTACT, "-@1 1o"),
        (&[1, 3], listed(), "1@0 1i"),
        (&[1], others(LogCondition::Offline), "-@1 1e!"),
        (&[1], listed(), "1@0 1i"),
    ];
    for (directories, logs, shown) in cases {
        let mut machine = machine();
        let again = Registration {
            logs,
            ..on(directories, 1)
        };
        machine.register(again.clone()).unwrap();
        assert_eq!(machine.shown(0), shown, "{again:?}");
    }
}

/// The first disk is replaced by a blank one, so its logs are lost even if they are reported as
/// intact.
#[test]
fn a_replaced_disk_waits_until_the_broker_is_fenced_and_has_no_claim() {
    let mut machine = cluster(2, &[&[1], &[1, 2]]);
    machine.register(on(&[1], 1)).unwrap();
    let log = machine.partition(P0).replicas[0].incarnation;
    let replaced = Registration {
        logs: FoundLogs {
            listed: BTreeMap::from([(log, LogCondition::Intact)]),
            ..FoundLogs::ALL_INTACT
        },
        ..on(&[9], 1)
    };
    let duplicate = DecideError::DuplicateBroker { node: NodeId(1) };
    assert_eq!(machine.register(replaced.clone()), Err(duplicate));
    machine.fence(&[1]);
    assert_eq!(machine.shown(0), "-@1 1e");
    machine.register(replaced).unwrap();
    assert_eq!(machine.shown(0), "-@1 1o");
    assert_eq!(machine.shown(1), "2@1 1o 2i");
    // If the old disk returns, its logs are not eligible either.
    machine.fence(&[1]);
    machine.register(on(&[1], 1)).unwrap();
    assert_eq!(machine.shown(0), "-@1 1o");
}

#[test]
fn a_broker_is_registered_by_its_latest_process_alone() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let present = machine.epoch(1);
    let of = |generation, id, replaces| {
        Request::RegisterBroker(Registration {
            run: Run {
                generation,
                id: [id; 16],
            },
            replaces,
            ..registration(1)
        })
    };
    let stale = |present| {
        let node = NodeId(1);
        Err(DecideError::StaleBrokerEpoch { node, present })
    };
    assert_eq!(machine.commit(&of(2, 2, None)), stale(Some(present)));
    let Ok(Reply::RegisterBroker(next)) = machine.commit(&of(2, 2, Some(present))) else {
        panic!("the later process was refused");
    };
    assert!(next > present);
    // The response was lost and the same process retries, which must write no record.
    let length = machine.log.len();
    let repeated = machine.commit(&of(2, 2, Some(present)));
    assert_eq!(repeated, Ok(Reply::RegisterBroker(next)));
    assert_eq!(machine.log.len(), length);
    // Neither an earlier process nor one on a copy of the disk may register.
    assert_eq!(machine.commit(&of(1, 1, Some(next))), stale(Some(next)));
    assert_eq!(machine.commit(&of(2, 3, Some(next))), stale(Some(next)));
}

#[test]
fn a_broker_stops_after_others_lead_its_partitions() {
    let mut machine = cluster(2, &[&[1, 2], &[1]]);
    machine.step(1, BrokerStep::ShutDown);
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    assert_eq!(machine.shown(1), "-@1 1e");
    // Only a new registration makes the broker active again.
    machine.fence(&[1]);
    let length = machine.log.len();
    machine.unfence(1);
    assert_eq!(machine.log.len(), length);
    machine.restart(1);
    assert_eq!(machine.shown(1), "1@2 1i");
}

#[test]
fn steps_are_for_the_registration_that_they_name() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let node = NodeId(1);
    let fence = Request::ChangeBroker {
        node,
        epoch: machine.epoch(1),
        step: BrokerStep::Fence,
    };
    machine.restart(1);
    let present = Some(machine.epoch(1));
    let stale = DecideError::StaleBrokerEpoch { node, present };
    assert_eq!(machine.commit(&fence), Err(stale));
    let node = NodeId(7);
    let unknown = Request::ChangeBroker {
        node,
        epoch: machine.epoch(1),
        step: BrokerStep::Fence,
    };
    let refusal = DecideError::BrokerNotRegistered { node };
    assert_eq!(machine.commit(&unknown), Err(refusal));
}

#[test]
fn logs_in_a_failed_directory_wait_for_the_next_registration() {
    let mut machine = cluster(2, &[&[1, 2], &[1], &[1, 2]]);
    let logs: BTreeSet<Incarnation> = [0, 1]
        .map(|index| machine.partition(crate::cluster::partition(index)).replicas[0].incarnation)
        .into();
    let request = Request::TakeOffline {
        node: NodeId(1),
        epoch: machine.epoch(1),
        logs,
    };
    assert_eq!(machine.commit(&request), Ok(Reply::TakeOffline));
    assert_eq!(machine.shown(0), "2@1 1o! 2i");
    assert_eq!(machine.shown(1), "-@1 1e!");
    assert_eq!(machine.shown(2), "1@0 1i 2i");
    let proposal = machine.proposal(0, &[1, 2]);
    let refusal = DecideError::IneligibleReplica { node: NodeId(1) };
    assert_eq!(machine.propose(proposal), Err(refusal));
    machine.restart(1);
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    assert_eq!(machine.shown(1), "1@2 1i");
}

#[test]
fn a_broker_is_unregistered_once_it_is_fenced() {
    let mut machine = cluster(2, &[&[1, 2], &[1]]);
    let node = NodeId(1);
    let running = DecideError::BrokerRunning { node };
    assert_eq!(
        machine.commit(&Request::UnregisterBroker(node)),
        Err(running)
    );
    machine.fence(&[1]);
    let gone = machine.commit(&Request::UnregisterBroker(node));
    assert_eq!(gone, Ok(Reply::UnregisterBroker));
    assert!(machine.image().broker(node).is_none());
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    assert_eq!(machine.shown(1), "-@1 1o");
    let unknown = DecideError::BrokerNotRegistered { node };
    assert_eq!(
        machine.commit(&Request::UnregisterBroker(node)),
        Err(unknown)
    );
    // The broker returns as a new one, so its old log is not eligible.
    machine.restart(1);
    assert_eq!(machine.shown(1), "-@1 1o");
}

#[test]
fn new_partitions_are_led_by_active_brokers() {
    let mut machine = cluster(3, &[&[1]]);
    machine.fence(&[2]);
    let placed = NewTopic {
        partition_count: 4,
        replication_factor: 2,
        ..topic(2, "placed")
    };
    machine.create(placed).unwrap();
    let placed_on = machine.image().topic_named("placed").unwrap();
    let mut partitions = placed_on.partitions.iter();
    assert!(partitions.all(|it| it.replica(NodeId(2)).is_none()));
    let wide = NewTopic {
        replication_factor: 4,
        ..topic(3, "wide")
    };
    let refusal = DecideError::TooFewBrokers {
        factor: 4,
        brokers: 3,
    };
    assert_eq!(machine.create(wide), Err(refusal));
    let by_hand = |number, nodes: &[i32]| NewTopic {
        assignments: vec![(0, nodes.iter().map(|&node| NodeId(node)).collect())],
        ..topic(number, "by-hand")
    };
    let refusal = DecideError::AssignmentInactive;
    assert_eq!(machine.create(by_hand(4, &[2])), Err(refusal));
    machine.create(by_hand(4, &[2, 3])).unwrap();
    let created = machine.image().topic_named("by-hand").unwrap();
    assert_eq!(crate::cluster::shown(&created.partitions[0]), "3@1 2o 3i");
}

#[test]
fn a_drained_broker_gets_no_new_partitions_until_it_is_told_otherwise() {
    let mut machine = cluster(3, &[&[1]]);
    let drained = |value: &str| vec![(String::from("broker.drained"), String::from(value))];
    let broker = || ConfigResource::Broker(NodeId(3));
    let place = |machine: &mut Machine, number, name| {
        let new = NewTopic {
            partition_count: 6,
            replication_factor: 2,
            ..topic(number, name)
        };
        machine.create(new).unwrap();
        let created = machine.image().topic_named(name).unwrap();
        let on_it = |it: &&Partition| it.replica(NodeId(3)).is_some();
        created.partitions.iter().filter(on_it).count()
    };
    machine
        .alter(broker(), ConfigChanges::Replace(drained("true")))
        .unwrap();
    assert_eq!(place(&mut machine, 2, "during"), 0);
    machine
        .alter(broker(), ConfigChanges::Replace(drained("false")))
        .unwrap();
    assert!(place(&mut machine, 3, "after") > 0);
}
