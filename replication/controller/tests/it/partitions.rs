//! Tests for adding partitions, which behaves as in Kafka 4.3, and for placing them while brokers
//! are down.

use controller::request::{ConfigOperation, ConfigResource, Mode, NewPartitions, NewTopic};
use controller::{DecideError, Reply, Request, Settings};
use types::{Incarnation, NodeId};

use crate::cluster::{cluster, summary};
use crate::support::{Harness, NODE, name, registration, topic};

fn grow(harness: &mut Harness, item: NewPartitions) -> Result<(), DecideError> {
    let mode = Mode::Commit;
    let topics = vec![item];
    match harness.commit(&Request::CreatePartitions { topics, mode })? {
        Reply::CreatePartitions(mut results) => results.pop().unwrap(),
        other => unreachable!("{other:?}"),
    }
}

fn to(count: i32) -> NewPartitions {
    NewPartitions {
        topic: name("a"),
        partition_count: count,
        assignments: None,
        only_mirror: false,
    }
}

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    harness
}

#[test]
fn added_partitions_get_new_incarnations() {
    let mut harness = harness();
    harness.create(topic(2, "b")).unwrap();
    grow(&mut harness, to(3)).unwrap();
    let topic = harness.image().topic_named("a").unwrap();
    let incarnations: Vec<_> = topic
        .partitions
        .iter()
        .map(|p| p.replicas[0].incarnation)
        .collect();
    assert_eq!(
        incarnations,
        [Incarnation(0), Incarnation(2), Incarnation(3)]
    );
    assert_eq!(harness.image().partition_count(), 4);
}

#[test]
fn a_count_that_does_not_increase_is_rejected() {
    let mut harness = harness();
    for want in [1, 0, -1] {
        assert_eq!(
            grow(&mut harness, to(want)),
            Err(DecideError::NotAnIncrease {
                name: name("a"),
                have: 1,
                want
            })
        );
    }
    let missing = NewPartitions {
        topic: name("nope"),
        ..to(3)
    };
    assert_eq!(
        grow(&mut harness, missing),
        Err(DecideError::UnknownTopicName { name: name("nope") })
    );
}

#[test]
fn manual_assignments_are_validated() {
    let mut harness = harness();
    let cases = [
        (vec![], DecideError::AssignmentCount { want: 1, got: 0 }),
        (
            vec![vec![NODE], vec![NODE]],
            DecideError::AssignmentCount { want: 1, got: 2 },
        ),
        (vec![vec![]], DecideError::AssignmentEmpty),
        (
            vec![vec![NODE, NODE]],
            DecideError::AssignmentRepeats { node: NODE },
        ),
        (
            vec![vec![NodeId(7)]],
            DecideError::AssignmentUnknownBroker { node: NodeId(7) },
        ),
    ];
    for (assigned, error) in cases {
        let item = NewPartitions {
            assignments: Some(assigned),
            ..to(2)
        };
        assert_eq!(grow(&mut harness, item), Err(error));
    }
    harness.register(registration(2)).unwrap();
    let uneven = NewPartitions {
        assignments: Some(vec![vec![NODE, NodeId(2)]]),
        ..to(2)
    };
    assert_eq!(
        grow(&mut harness, uneven),
        Err(DecideError::AssignmentUneven { want: 1, got: 2 })
    );
    let good = NewPartitions {
        assignments: Some(vec![vec![NodeId(2)]]),
        ..to(2)
    };
    grow(&mut harness, good).unwrap();
    let topic = harness.image().topic_named("a").unwrap();
    assert_eq!(topic.partitions[1].leader, Some(NodeId(2)));
}

#[test]
fn partition_limits_are_enforced() {
    let mut harness = harness();
    assert_eq!(
        grow(&mut harness, to(i32::MAX)),
        Err(DecideError::RequestTooLarge {
            want: 2_147_483_646,
            max: 10_000
        })
    );
    let wide = Settings {
        request_partitions_max: usize::MAX,
        partitions_max: usize::MAX,
        ..Settings::default()
    };
    let mut harness = Harness::with_brokers(wide, &[1]);
    harness.create(topic(1, "a")).unwrap();
    assert_eq!(
        grow(&mut harness, to(100_001)),
        Err(DecideError::TopicTooLarge {
            want: 100_001,
            max: 100_000
        })
    );
}

#[test]
fn a_topic_named_twice_does_not_grow() {
    let mut harness = harness();
    let topics = vec![to(2), to(3)];
    let mode = Mode::Commit;
    let request = Request::CreatePartitions { topics, mode };
    let repeated = Err(DecideError::DuplicateItem {
        name: "a".to_owned(),
    });
    assert_eq!(
        harness.commit(&request),
        Ok(Reply::CreatePartitions(vec![repeated.clone(), repeated]))
    );
    assert_eq!(harness.image().partition_count(), 1);
}

#[test]
fn validation_writes_nothing() {
    let mut harness = harness();
    let request = Request::CreatePartitions {
        topics: vec![to(5)],
        mode: Mode::ValidateOnly,
    };
    let reply = harness.commit(&request);
    assert_eq!(reply, Ok(Reply::CreatePartitions(vec![Ok(())])));
    assert_eq!(harness.image().partition_count(), 1);
}

fn create(harness: &mut Harness, count: i32, factor: i16) -> Result<(), DecideError> {
    harness.create(NewTopic {
        partition_count: count,
        replication_factor: factor,
        ..topic(9, "new")
    })
}

#[test]
fn a_fenced_broker_gets_replicas_if_needed_but_never_leads() {
    let mut harness = cluster(3, &[]);
    harness.fence(&[1]);
    create(&mut harness, 6, 3).unwrap();
    let partitions = &harness.image().topic_named("new").unwrap().partitions;
    let mut found: Vec<String> = partitions.iter().map(summary).collect();
    found.sort();
    assert_eq!(found[..3], ["2@0 2i 3i 1o"; 3]);
    assert_eq!(found[3..], ["3@0 3i 2i 1o"; 3]);
}

#[test]
fn partitions_are_added_while_a_broker_is_down() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.fence(&[3]);
    let topics = vec![NewPartitions {
        topic: name("t0"),
        partition_count: 2,
        assignments: None,
        only_mirror: false,
    }];
    let mode = Mode::Commit;
    let added = harness.commit(&Request::CreatePartitions { topics, mode });
    assert_eq!(added, Ok(Reply::CreatePartitions(vec![Ok(())])));
    let partitions = &harness.image().topic_named("t0").unwrap().partitions;
    assert_eq!(summary(&partitions[1]), "2@0 2i 1i 3o");
}

#[test]
fn a_partition_needs_an_active_broker_and_never_gets_a_drained_one() {
    let mut harness = cluster(3, &[]);
    let drained = ConfigOperation::Set("true".to_owned());
    let broker = ConfigResource::Broker(NodeId(3));
    harness.edit(broker, "broker.drained", drained).unwrap();
    harness.fence(&[1]);
    let too_few = |factor, brokers| Err(DecideError::TooFewBrokers { factor, brokers });
    assert_eq!(create(&mut harness, 1, 3), too_few(3, 2));
    harness.fence(&[2]);
    assert_eq!(create(&mut harness, 1, 1), too_few(1, 0));
}
