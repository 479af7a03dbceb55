//! Tests for the leader epochs of topics that are deleted and re-created.

use controller::image::{FIRST_LEADER_EPOCH_MAX, LEVEL_EPOCHS};
use controller::request::{Mode, MorePartitions, NewTopic, Registration, TopicReference};
use controller::{ApplyError, DecideError, Image, Record, Request, Settings, snapshot};
use types::{LeaderEpoch, NodeId};

use crate::cluster::cluster;
use crate::support::{Machine, name, registration, topic};

fn delete(machine: &mut Machine) {
    let topics = vec![TopicReference::Name(name("t0"))];
    machine.commit(&Request::DeleteTopics(topics)).unwrap();
}

fn epochs(machine: &Machine) -> Vec<i32> {
    let partitions = &machine.image().topic_named("t0").unwrap().partitions;
    partitions.iter().map(|it| it.leader_epoch.get()).collect()
}

/// Creates three brokers and a topic, and deletes the topic in leader epoch 2.
fn after_deletion() -> Machine {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.fence(&[1, 2]);
    assert_eq!(epochs(&machine), [2]);
    delete(&mut machine);
    machine
}

#[test]
fn a_recreated_topic_and_its_added_partitions_start_above_the_deleted_epochs() {
    let mut machine = after_deletion();
    machine.create(topic(9, "t0")).unwrap();
    let topics = vec![MorePartitions {
        topic: name("t0"),
        partition_count: 2,
        assignments: None,
    }];
    let mode = Mode::Commit;
    machine
        .commit(&Request::CreatePartitions { topics, mode })
        .unwrap();
    assert_eq!(epochs(&machine), [3, 3]);
    delete(&mut machine);
    machine.create(topic(10, "t0")).unwrap();
    assert_eq!(epochs(&machine), [4]);
}

#[test]
fn the_first_epoch_survives_a_snapshot_and_a_replay() {
    let mut machine = after_deletion();
    let mut replayed = Image::empty();
    for bytes in &machine.log {
        replayed.apply(&Record::decode(bytes).unwrap()).unwrap();
    }
    let restored = snapshot::decode(&snapshot::encode(machine.image())).unwrap();
    assert_eq!(restored, replayed);
    machine.controller.restore(restored);
    machine.create(topic(9, "t0")).unwrap();
    assert_eq!(epochs(&machine), [3]);
}

#[test]
fn on_a_single_broker_epochs_start_at_0_as_in_kafka() {
    let mut machine = cluster(1, &[&[1]]);
    delete(&mut machine);
    machine.create(topic(9, "t0")).unwrap();
    assert_eq!(epochs(&machine), [0]);
}

#[test]
fn an_upgraded_cluster_writes_nothing_new_until_all_brokers_read_it() {
    let mut machine = Machine::empty(Settings::default());
    let earlier_release = Registration {
        level_max: 2,
        ..registration(1)
    };
    machine.register(earlier_release).unwrap();
    machine.register(registration(2)).unwrap();
    let recreate = |machine: &mut Machine| {
        let new = || NewTopic {
            replication_factor: 2,
            ..topic(1, "t0")
        };
        machine.create(new()).unwrap();
        delete(machine);
        machine.create(new()).unwrap();
        let found = epochs(machine);
        delete(machine);
        found
    };
    assert_eq!(recreate(&mut machine), [0]);
    assert_eq!(snapshot::encode(machine.image())[8], 4);
    let raise = Request::UpdateFeatures {
        level: LEVEL_EPOCHS.cast_signed(),
        mode: Mode::Commit,
    };
    let (node, newest) = (NodeId(1), 2);
    let refusal = DecideError::LevelUnsupportedByBroker { node, newest };
    assert_eq!(machine.commit(&raise), Err(refusal));
    machine.restart(1);
    machine.commit(&raise).unwrap();
    assert_eq!(recreate(&mut machine), [1]);
}

#[test]
fn the_first_epoch_only_rises_and_stops_at_its_limit() {
    let mut machine = after_deletion();
    let have = machine.image().first_leader_epoch();
    for next in [LeaderEpoch::ZERO, have, FIRST_LEADER_EPOCH_MAX.next()] {
        let applied = machine
            .controller
            .apply(&Record::LeaderEpochsSkipped { next });
        assert_eq!(applied, Err(ApplyError::LeaderEpochSkip { have, next }));
    }
    let next = FIRST_LEADER_EPOCH_MAX;
    machine
        .controller
        .apply(&Record::LeaderEpochsSkipped { next })
        .unwrap();
    machine.create(topic(9, "t0")).unwrap();
    delete(&mut machine);
    assert_eq!(machine.image().first_leader_epoch(), next);
}
