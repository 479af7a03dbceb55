//! Tests for the leader epochs of topics that are deleted and re-created.

use controller::image::{FIRST_LEADER_EPOCH_MAX, LEVEL_EPOCHS};
use controller::request::{Mode, NewPartitions, NewTopic, Registration, TopicReference};
use controller::{ApplyError, DecideError, Image, Record, Request, Settings, snapshot};
use types::{LeaderEpoch, NodeId};

use crate::cluster::cluster;
use crate::support::{Harness, name, registration, topic};

fn delete(harness: &mut Harness) {
    let topics = vec![TopicReference::Name(name("t0"))];
    harness.commit(&Request::DeleteTopics(topics)).unwrap();
}

fn epochs(harness: &Harness) -> Vec<i32> {
    let partitions = &harness.image().topic_named("t0").unwrap().partitions;
    partitions.iter().map(|it| it.leader_epoch.get()).collect()
}

/// Creates three brokers and a topic, and deletes the topic in leader epoch 2.
fn after_deletion() -> Harness {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.fence(&[1, 2]);
    assert_eq!(epochs(&harness), [2]);
    delete(&mut harness);
    harness
}

#[test]
fn a_recreated_topic_and_its_added_partitions_start_above_the_deleted_epochs() {
    let mut harness = after_deletion();
    harness.create(topic(9, "t0")).unwrap();
    let topics = vec![NewPartitions {
        topic: name("t0"),
        partition_count: 2,
        assignments: None,
        only_mirror: false,
    }];
    let mode = Mode::Commit;
    harness
        .commit(&Request::CreatePartitions { topics, mode })
        .unwrap();
    assert_eq!(epochs(&harness), [3, 3]);
    delete(&mut harness);
    harness.create(topic(10, "t0")).unwrap();
    assert_eq!(epochs(&harness), [4]);
}

#[test]
fn the_first_epoch_survives_a_snapshot_and_a_replay() {
    let mut harness = after_deletion();
    let mut replayed = Image::empty();
    for bytes in &harness.log {
        replayed.apply(&Record::decode(bytes).unwrap()).unwrap();
    }
    let restored = snapshot::decode(&snapshot::encode(harness.image())).unwrap();
    assert_eq!(restored, replayed);
    harness.controller.restore(restored);
    harness.create(topic(9, "t0")).unwrap();
    assert_eq!(epochs(&harness), [3]);
}

#[test]
fn on_a_single_broker_epochs_start_at_0_as_in_kafka() {
    let mut harness = cluster(1, &[&[1]]);
    delete(&mut harness);
    harness.create(topic(9, "t0")).unwrap();
    assert_eq!(epochs(&harness), [0]);
}

#[test]
fn epochs_are_skipped_only_once_all_brokers_support_the_level() {
    let mut harness = Harness::empty(Settings::default());
    let earlier_release = Registration {
        level_max: 2,
        ..registration(1)
    };
    harness.register(earlier_release).unwrap();
    harness.register(registration(2)).unwrap();
    let recreate = |harness: &mut Harness| {
        let new = || NewTopic {
            replication_factor: 2,
            ..topic(1, "t0")
        };
        harness.create(new()).unwrap();
        delete(harness);
        harness.create(new()).unwrap();
        let found = epochs(harness);
        delete(harness);
        found
    };
    assert_eq!(recreate(&mut harness), [0]);
    assert_eq!(snapshot::encode(harness.image())[8], 4);
    let raise = Request::UpdateFeatures {
        level: LEVEL_EPOCHS.cast_signed(),
        mode: Mode::Commit,
    };
    let (node, newest) = (NodeId(1), 2);
    let refusal = DecideError::LevelUnsupportedByBroker { node, newest };
    assert_eq!(harness.commit(&raise), Err(refusal));
    harness.restart(1);
    harness.commit(&raise).unwrap();
    assert_eq!(recreate(&mut harness), [1]);
}

#[test]
fn the_first_epoch_only_rises_and_stops_at_its_limit() {
    let mut harness = after_deletion();
    let have = harness.image().first_leader_epoch();
    for next in [LeaderEpoch::ZERO, have, FIRST_LEADER_EPOCH_MAX.next()] {
        let applied = harness
            .controller
            .apply(&Record::LeaderEpochsSkipped { next });
        assert_eq!(applied, Err(ApplyError::LeaderEpochSkip { have, next }));
    }
    let next = FIRST_LEADER_EPOCH_MAX;
    harness
        .controller
        .apply(&Record::LeaderEpochsSkipped { next })
        .unwrap();
    harness.create(topic(9, "t0")).unwrap();
    let stored = snapshot::encode(harness.image());
    let restored = snapshot::decode(&stored).unwrap();
    assert_eq!(&restored, harness.image());
    delete(&mut harness);
    assert_eq!(harness.image().first_leader_epoch(), next);
}

#[test]
fn after_a_skip_no_epoch_incarnation_or_producer_id_of_undone_changes_is_reused() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let copy = harness.image().clone();
    harness.fence(&[1]);
    harness.create(topic(9, "t1")).unwrap();
    harness
        .commit(&Request::AllocateProducerIds(NodeId(2)))
        .unwrap();
    let undone = harness.image().clone();
    assert_eq!(epochs(&harness), [1]);

    harness.controller.restore(copy);
    harness.commit(&Request::SkipCounters).unwrap();
    assert_eq!(
        harness.summary(0),
        "1@0 1i 2i 3i",
        "leaders are not disturbed"
    );
    let image = harness.image();
    assert!(image.next_producer_id().0 >= undone.next_producer_id().0);
    let log = undone.topic_named("t1").unwrap().partitions[0].replicas[0].incarnation;
    assert!(
        image.next_incarnation() > log && image.unused_incarnations().any(|it| it.contains(&log))
    );
    let first = image.first_leader_epoch().get();
    assert!(first >= 1_024);
    harness.fence(&[1]);
    assert_eq!(epochs(&harness), [first]);
    harness.fence(&[2]);
    assert_eq!(epochs(&harness), [first + 1]);
}

#[test]
fn a_sole_replica_that_restarts_after_a_skip_gets_a_new_epoch() {
    let mut harness = cluster(2, &[&[1], &[2, 1]]);
    harness.restart(1);
    assert_eq!(harness.summary(0), "1@0 1i");
    harness.commit(&Request::SkipCounters).unwrap();
    let first = harness.image().first_leader_epoch();
    for _ in 0..2 {
        harness.restart(1);
        assert_eq!(harness.summary(0), format!("1@{first} 1i"));
        assert_eq!(harness.summary(1), "2@0 2i 1i");
    }
}

#[test]
fn the_partitions_of_a_broker_move_past_an_undone_epoch_in_its_logs() {
    let mut harness = cluster(3, &[&[1, 2], &[2, 1], &[2, 3], &[1]]);
    let with_epoch = |epoch| Registration {
        undone_epoch: LeaderEpoch::new(epoch),
        ..registration(1)
    };
    harness.register(with_epoch(5_000)).unwrap();
    assert_eq!(
        [0, 1, 2, 3].map(|it| harness.summary(it)),
        ["2@6024 1i 2i", "2@6024 2i 1i", "2@0 2i 3i", "1@6024 1i"]
    );
    for epoch in [7, i32::MAX] {
        harness.register(with_epoch(epoch)).unwrap();
        assert_eq!(harness.image().first_leader_epoch().get(), 6_024);
    }
}

#[test]
fn below_level_6_an_election_skips_no_epoch() {
    let mut harness = Harness::empty(Settings::default());
    for node in 1..=2 {
        let earlier_release = Registration {
            level_max: 5,
            ..registration(node)
        };
        harness.register(earlier_release).unwrap();
    }
    let new = NewTopic {
        assignments: vec![(0, vec![NodeId(1), NodeId(2)])],
        ..topic(1, "t0")
    };
    harness.create(new).unwrap();
    harness.commit(&Request::SkipCounters).unwrap();
    harness.fence(&[1]);
    assert_eq!(epochs(&harness), [1]);
}
