//! Tests for brokers that restart, shut down, are fenced, lose data or are unregistered.

use std::collections::{BTreeMap, BTreeSet};

use controller::image::{DirectoryId, Partition, Run};
use controller::request::{
    BrokerStep, ConfigChanges, ConfigResource, LogCondition, NewTopic, Registration, ReportedLogs,
};
use controller::{DecideError, Reply, Request, Settings};
use types::{Incarnation, NodeId};

use crate::cluster::{P0, cluster};
use crate::support::{Harness, registration, topic};

fn others(others: LogCondition) -> ReportedLogs {
    let listed = BTreeMap::new();
    ReportedLogs { listed, others }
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
fn a_restarted_broker_gives_up_its_leaderships() {
    let mut harness = cluster(3, &[&[1, 2, 3], &[2, 1], &[1]]);
    harness.restart(1);
    assert_eq!(harness.summary(0), "2@1 1i 2i 3i");
    assert_eq!(harness.summary(1), "2@0 2i 1i");
    // A sole replica keeps its epoch, because no follower can have diverged from it.
    assert_eq!(harness.summary(2), "1@0 1i");
}

#[test]
fn the_only_isr_member_leads_in_a_new_epoch_after_a_restart() {
    let mut harness = cluster(2, &[&[1, 2]]);
    harness.set_isr(0, &[1]);
    harness.restart(1);
    assert_eq!(harness.summary(0), "1@1 1i 2o");
}

#[test]
fn a_broker_that_starts_fenced_leads_only_once_unfenced() {
    let mut harness = cluster(2, &[&[1, 2], &[1]]);
    let fenced = Registration {
        is_fenced: true,
        ..registration(1)
    };
    harness.register(fenced).unwrap();
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    assert_eq!(harness.summary(1), "-@1 1e");
    harness.unfence(1);
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    assert_eq!(harness.summary(1), "1@2 1i");
}

#[test]
fn only_eligible_replicas_lead_after_all_brokers_were_fenced() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.set_min_isr(2);
    harness.fence(&[1]);
    assert_eq!(harness.summary(0), "2@1 1o 2i 3i");
    harness.fence(&[2]);
    assert_eq!(harness.summary(0), "3@2 1o 2e 3i");
    harness.fence(&[3]);
    assert_eq!(harness.summary(0), "-@3 1o 2e 3e");
    // Broker 1 lacks records that the others committed.
    harness.unfence(1);
    assert_eq!(harness.summary(0), "-@3 1o 2e 3e");
    harness.unfence(2);
    assert_eq!(harness.summary(0), "2@4 1o 2i 3e");
}

#[test]
fn a_lost_log_leaves_the_isr_even_if_no_leader_remains() {
    let mut harness = cluster(3, &[&[1, 2], &[3, 1]]);
    harness.set_min_isr(2);
    harness.fence(&[2]);
    assert_eq!(harness.summary(0), "1@0 1i 2e");
    let lost = harness
        .partition(P0)
        .replica(NodeId(1))
        .unwrap()
        .incarnation;
    let found = ReportedLogs {
        listed: BTreeMap::from([(lost, LogCondition::Lost)]),
        ..ReportedLogs::ALL_INTACT
    };
    let again = Registration {
        logs: found,
        ..registration(1)
    };
    harness.register(again).unwrap();
    assert_eq!(harness.summary(0), "-@1 1o 2e");
    assert_eq!(harness.summary(1), "3@0 3i 1i");
    harness.unfence(2);
    assert_eq!(harness.summary(0), "2@2 1o 2i");
    harness.set_isr(0, &[1, 2]);
    assert_eq!(harness.summary(0), "2@2 1i 2i");
}

#[test]
fn a_power_failure_ends_eligibility_except_for_a_sole_replica() {
    let mut harness = cluster(3, &[&[1, 2, 3], &[1]]);
    harness.set_min_isr(2);
    let again = |node| Registration {
        logs: others(LogCondition::Unsynced),
        ..registration(node)
    };
    harness.register(again(2)).unwrap();
    assert_eq!(harness.summary(0), "1@0 1i 2o 3i");
    harness.fence(&[3]);
    harness.fence(&[1]);
    assert_eq!(harness.summary(0), "-@1 1e 2o 3e");
    harness.register(again(3)).unwrap();
    assert_eq!(harness.summary(0), "-@1 1e 2o 3k");
    harness.register(again(1)).unwrap();
    assert_eq!(harness.summary(0), "-@1 1k 2o 3k");
    assert_eq!(harness.summary(1), "1@2 1i");
}

#[test]
fn unlisted_logs_count_as_lost_if_the_directories_changed() {
    let harness = || {
        let mut harness = Harness::with_brokers(Settings::default(), &[1]);
        harness.register(on(&[1, 2], 1)).unwrap();
        harness.create(topic(1, "t0")).unwrap();
        harness
    };
    let log = harness().partition(P0).replicas[0].incarnation;
    let listed = || ReportedLogs {
        listed: BTreeMap::from([(log, LogCondition::Intact)]),
        others: LogCondition::Lost,
    };
    let cases: [(&[u8], ReportedLogs, &str); 6] = [
        (&[1, 2], ReportedLogs::ALL_INTACT, "1@0 1i"),
        (&[1], ReportedLogs::ALL_INTACT, "-@1 1o"),
        (&[1, 3], ReportedLogs::ALL_INTACT, "-@1 1o"),
        (&[1, 3], listed(), "1@0 1i"),
        (&[1], others(LogCondition::Offline), "-@1 1e!"),
        (&[1], listed(), "1@0 1i"),
    ];
    for (directories, logs, summary) in cases {
        let mut harness = harness();
        let again = Registration {
            logs,
            ..on(directories, 1)
        };
        harness.register(again.clone()).unwrap();
        assert_eq!(harness.summary(0), summary, "{again:?}");
    }
}

/// The first disk is replaced by a blank one, so its logs are lost even if they are reported as
/// intact.
#[test]
fn a_replaced_disk_registers_only_after_fencing_and_is_not_eligible() {
    let mut harness = cluster(2, &[&[1], &[1, 2]]);
    harness.register(on(&[1], 1)).unwrap();
    let log = harness.partition(P0).replicas[0].incarnation;
    let replaced = Registration {
        logs: ReportedLogs {
            listed: BTreeMap::from([(log, LogCondition::Intact)]),
            ..ReportedLogs::ALL_INTACT
        },
        ..on(&[9], 1)
    };
    let duplicate = DecideError::DuplicateBroker { node: NodeId(1) };
    assert_eq!(harness.register(replaced.clone()), Err(duplicate));
    harness.fence(&[1]);
    assert_eq!(harness.summary(0), "-@1 1e");
    harness.register(replaced).unwrap();
    assert_eq!(harness.summary(0), "-@1 1o");
    assert_eq!(harness.summary(1), "2@1 1o 2i");
    // If the old disk returns, its logs are not eligible either.
    harness.fence(&[1]);
    harness.register(on(&[1], 1)).unwrap();
    assert_eq!(harness.summary(0), "-@1 1o");
}

#[test]
fn an_older_run_on_the_same_directory_cannot_register() {
    let mut harness = cluster(2, &[&[1, 2]]);
    harness.register(on(&[1], 1)).unwrap();
    let current = Some(harness.epoch(1));
    let older = Registration {
        replaces: current,
        ..on(&[1], 1)
    };
    let node = NodeId(1);
    assert_eq!(
        harness.commit(&Request::RegisterBroker(older)),
        Err(DecideError::StaleBrokerEpoch { node, current })
    );
}

#[test]
fn only_the_latest_process_of_a_broker_can_register() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let current = harness.epoch(1);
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
    let stale = |current| {
        let node = NodeId(1);
        Err(DecideError::StaleBrokerEpoch { node, current })
    };
    assert_eq!(harness.commit(&of(2, 2, None)), stale(Some(current)));
    let Ok(Reply::RegisterBroker(next)) = harness.commit(&of(2, 2, Some(current))) else {
        panic!("the later process was refused");
    };
    assert!(next > current);
    // The response was lost and the same process retries, which must write no record.
    let length = harness.log.len();
    let repeated = harness.commit(&of(2, 2, Some(current)));
    assert_eq!(repeated, Ok(Reply::RegisterBroker(next)));
    assert_eq!(harness.log.len(), length);
    // Neither an earlier process nor one on a copy of the disk may register.
    assert_eq!(harness.commit(&of(1, 1, Some(next))), stale(Some(next)));
    assert_eq!(harness.commit(&of(2, 3, Some(next))), stale(Some(next)));
}

#[test]
fn a_broker_stops_after_others_lead_its_partitions() {
    let mut harness = cluster(2, &[&[1, 2], &[1]]);
    harness.step(1, BrokerStep::ShutDown);
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    assert_eq!(harness.summary(1), "-@1 1e");
    // Only a new registration makes the broker active again.
    harness.fence(&[1]);
    let length = harness.log.len();
    harness.unfence(1);
    assert_eq!(harness.log.len(), length);
    harness.restart(1);
    assert_eq!(harness.summary(1), "1@2 1i");
}

#[test]
fn changing_a_broker_requires_its_current_epoch() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let node = NodeId(1);
    let fence = Request::ChangeBroker {
        node,
        epoch: harness.epoch(1),
        step: BrokerStep::Fence,
    };
    harness.restart(1);
    let current = Some(harness.epoch(1));
    let stale = DecideError::StaleBrokerEpoch { node, current };
    assert_eq!(harness.commit(&fence), Err(stale));
    let node = NodeId(7);
    let unknown = Request::ChangeBroker {
        node,
        epoch: harness.epoch(1),
        step: BrokerStep::Fence,
    };
    let refusal = DecideError::BrokerNotRegistered { node };
    assert_eq!(harness.commit(&unknown), Err(refusal));
}

#[test]
fn logs_in_a_failed_directory_stay_offline_until_the_next_registration() {
    let mut harness = cluster(2, &[&[1, 2], &[1], &[1, 2]]);
    let logs: BTreeSet<Incarnation> = [0, 1]
        .map(|index| harness.partition(crate::cluster::partition(index)).replicas[0].incarnation)
        .into();
    let request = Request::TakeOffline {
        node: NodeId(1),
        epoch: harness.epoch(1),
        logs,
    };
    assert_eq!(harness.commit(&request), Ok(Reply::TakeOffline));
    assert_eq!(harness.summary(0), "2@1 1o! 2i");
    assert_eq!(harness.summary(1), "-@1 1e!");
    assert_eq!(harness.summary(2), "1@0 1i 2i");
    let proposal = harness.proposal(0, &[1, 2]);
    let refusal = DecideError::IneligibleReplica { node: NodeId(1) };
    assert_eq!(harness.propose(proposal), Err(refusal));
    harness.restart(1);
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    assert_eq!(harness.summary(1), "1@2 1i");
}

#[test]
fn a_broker_is_unregistered_once_it_is_fenced() {
    let mut harness = cluster(2, &[&[1, 2], &[1]]);
    let node = NodeId(1);
    let running = DecideError::BrokerRunning { node };
    assert_eq!(
        harness.commit(&Request::UnregisterBroker(node)),
        Err(running)
    );
    harness.fence(&[1]);
    let gone = harness.commit(&Request::UnregisterBroker(node));
    assert_eq!(gone, Ok(Reply::UnregisterBroker));
    assert!(harness.image().broker(node).is_none());
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    assert_eq!(harness.summary(1), "-@1 1o");
    let unknown = DecideError::BrokerNotRegistered { node };
    assert_eq!(
        harness.commit(&Request::UnregisterBroker(node)),
        Err(unknown)
    );
    // The broker returns as a new one, so its old log is not eligible.
    harness.restart(1);
    assert_eq!(harness.summary(1), "-@1 1o");
}

#[test]
fn new_partitions_are_led_by_active_brokers() {
    let mut harness = cluster(3, &[&[1]]);
    harness.fence(&[2]);
    let placed = NewTopic {
        partition_count: 4,
        replication_factor: 2,
        ..topic(2, "placed")
    };
    harness.create(placed).unwrap();
    let placed_on = harness.image().topic_named("placed").unwrap();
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
    assert_eq!(harness.create(wide), Err(refusal));
    let manual = |number, nodes: &[i32]| NewTopic {
        assignments: vec![(0, nodes.iter().map(|&node| NodeId(node)).collect())],
        ..topic(number, "by-hand")
    };
    let refusal = DecideError::AssignmentInactive;
    assert_eq!(harness.create(manual(4, &[2])), Err(refusal));
    harness.create(manual(4, &[2, 3])).unwrap();
    let created = harness.image().topic_named("by-hand").unwrap();
    assert_eq!(crate::cluster::summary(&created.partitions[0]), "3@1 2o 3i");
}

#[test]
fn a_broker_gets_no_new_partitions_while_it_is_drained() {
    let mut harness = cluster(3, &[&[1]]);
    let drained = |value: &str| vec![(String::from("broker.drained"), String::from(value))];
    let broker = || ConfigResource::Broker(NodeId(3));
    let place = |harness: &mut Harness, number, name| {
        let new = NewTopic {
            partition_count: 6,
            replication_factor: 2,
            ..topic(number, name)
        };
        harness.create(new).unwrap();
        let created = harness.image().topic_named(name).unwrap();
        let on_it = |it: &&Partition| it.replica(NodeId(3)).is_some();
        created.partitions.iter().filter(on_it).count()
    };
    harness
        .alter(broker(), ConfigChanges::Replace(drained("true")))
        .unwrap();
    assert_eq!(place(&mut harness, 2, "during"), 0);
    harness
        .alter(broker(), ConfigChanges::Replace(drained("false")))
        .unwrap();
    assert!(place(&mut harness, 3, "after") > 0);
}
