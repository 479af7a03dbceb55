//! Tests that creating and deleting topics behaves as in Kafka 4.3.

use controller::request::{DeletedTopic, Mode, NewTopic, TopicReference};
use controller::{ConfigRefusal, DecideError, Reply, Request, Settings};
use types::{Incarnation, NodeId, TopicId};

use crate::support::{Harness, NODE, id, name, topic};

#[test]
fn created_topic_is_led_by_its_first_replica() {
    let mut harness = Harness::new();
    let new = NewTopic {
        partition_count: 3,
        replication_factor: 1,
        configs: vec![("retention.ms".to_owned(), "5".to_owned())],
        ..topic(1, "orders")
    };
    harness.create(new).unwrap();
    let created = harness.image().topic_named("orders").unwrap();
    assert_eq!(created.id, id(1));
    assert_eq!(created.partitions.len(), 3);
    assert_eq!(created.configs["retention.ms"], "5");
    for (index, partition) in (0..).zip(&created.partitions) {
        assert_eq!(partition.replicas[0].incarnation, Incarnation(index));
        assert_eq!(partition.leader, Some(NODE));
        assert!(partition.isr().eq([NODE]));
        assert_eq!(partition.leader_epoch.get(), 0);
    }
    assert_eq!(harness.image().partition_count(), 3);
}

#[test]
fn counts_of_minus_one_use_the_defaults() {
    let settings = Settings {
        default_partitions: 4,
        ..Settings::default()
    };
    let mut harness = Harness::with_brokers(settings, &[1]);
    harness.create(topic(1, "a")).unwrap();
    let created = harness.image().topic_named("a").unwrap();
    assert_eq!(created.partitions.len(), 4);
    assert_eq!(created.replication_factor(), 1);
}

#[test]
fn existing_and_colliding_names_are_rejected() {
    let mut harness = Harness::new();
    harness.create(topic(1, "a.b")).unwrap();
    assert_eq!(
        harness.create(topic(2, "a.b")),
        Err(DecideError::TopicExists { name: name("a.b") })
    );
    assert_eq!(
        harness.create(topic(2, "a_b")),
        Err(DecideError::NameCollision {
            name: name("a_b"),
            existing: name("a.b")
        })
    );
    harness.create(topic(2, "ab")).unwrap();
    harness.create(topic(3, "a-b")).unwrap();
}

#[test]
fn a_name_is_free_again_after_deletion() {
    let mut harness = Harness::new();
    harness.create(topic(1, "a.b")).unwrap();
    let gone = vec![TopicReference::Id(id(1))];
    harness.commit(&Request::DeleteTopics(gone)).unwrap();
    assert_eq!(harness.image().partition_count(), 0);
    harness.create(topic(2, "a_b")).unwrap();
    let created = harness.image().topic_named("a_b").unwrap();
    assert_eq!(
        created.partitions[0].replicas[0].incarnation,
        Incarnation(1)
    );
}

#[test]
fn existing_and_zero_ids_are_rejected() {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    for taken in [id(1), TopicId::ZERO] {
        let new = NewTopic {
            id: taken,
            ..topic(2, "b")
        };
        assert_eq!(
            harness.create(new),
            Err(DecideError::TopicIdTaken { id: taken })
        );
    }
}

#[test]
fn invalid_counts_are_rejected_replication_factor_first() {
    let mut harness = Harness::new();
    let cases = [
        (0, 1, DecideError::PartitionCountNotPositive { count: 0 }),
        (-2, 1, DecideError::PartitionCountNotPositive { count: -2 }),
        (
            1,
            0,
            DecideError::ReplicationFactorNotPositive { factor: 0 },
        ),
        (
            0,
            0,
            DecideError::ReplicationFactorNotPositive { factor: 0 },
        ),
        (
            1,
            -2,
            DecideError::ReplicationFactorNotPositive { factor: -2 },
        ),
        (
            1,
            2,
            DecideError::TooFewBrokers {
                factor: 2,
                brokers: 1,
            },
        ),
    ];
    for (partition_count, replication_factor, error) in cases {
        let new = NewTopic {
            partition_count,
            replication_factor,
            ..topic(1, "a")
        };
        assert_eq!(harness.create(new), Err(error));
    }
}

#[test]
fn manual_assignments_are_validated() {
    let mut harness = Harness::with_brokers(Settings::default(), &[1, 2]);
    let on = |nodes: &[i32]| -> Vec<NodeId> { nodes.iter().map(|&node| NodeId(node)).collect() };
    let cases = [
        (vec![(1, on(&[1]))], DecideError::AssignmentsNotConsecutive),
        (vec![(-1, on(&[1]))], DecideError::AssignmentsNotConsecutive),
        (
            vec![(0, on(&[1])), (2, on(&[1]))],
            DecideError::AssignmentsNotConsecutive,
        ),
        (
            vec![(0, on(&[1])), (0, on(&[1]))],
            DecideError::AssignmentsNotConsecutive,
        ),
        (vec![(0, on(&[]))], DecideError::AssignmentEmpty),
        (
            vec![(0, on(&[1, 1]))],
            DecideError::AssignmentRepeats { node: NodeId(1) },
        ),
        (
            vec![(0, on(&[9]))],
            DecideError::AssignmentUnknownBroker { node: NodeId(9) },
        ),
        (
            vec![(0, on(&[1, 2])), (1, on(&[1]))],
            DecideError::AssignmentUneven { want: 2, got: 1 },
        ),
    ];
    for (assignments, error) in cases {
        let new = NewTopic {
            assignments,
            ..topic(1, "a")
        };
        assert_eq!(harness.create(new), Err(error));
    }
    let good = NewTopic {
        assignments: vec![(1, on(&[1, 2])), (0, on(&[2, 1]))],
        ..topic(1, "a")
    };
    let counted = NewTopic {
        partition_count: 2,
        ..good.clone()
    };
    assert_eq!(
        harness.create(counted),
        Err(DecideError::CountsWithAssignments)
    );
    harness.create(good).unwrap();
    let created = harness.image().topic_named("a").unwrap();
    assert_eq!(created.partitions[0].leader, Some(NodeId(2)));
    assert!(created.partitions[1].isr().eq(on(&[1, 2])));
}

#[test]
fn configs_are_checked_by_the_schema() {
    let mut harness = Harness::new();
    let with = |configs: &[(&str, &str)]| NewTopic {
        configs: configs
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        ..topic(1, "a")
    };
    let refused = |name: &str, refusal| {
        Err(DecideError::ConfigRefused {
            name: name.to_owned(),
            refusal,
        })
    };
    assert_eq!(
        harness.create(with(&[("no.such", "1")])),
        refused("no.such", ConfigRefusal::Unknown { nearest: None })
    );
    assert_eq!(
        harness.create(with(&[("retention.ms", "soon")])),
        refused("retention.ms", ConfigRefusal::NotANumber { bits: 64 })
    );
    let long = "1".repeat(1025);
    assert_eq!(
        harness.create(with(&[("retention.ms", &long)])),
        refused(
            "retention.ms",
            ConfigRefusal::TooLong {
                length: 1025,
                max: 1024
            }
        )
    );
    assert_eq!(
        harness.create(with(&[("retention.ms", "1"), ("retention.ms", "1")])),
        Err(DecideError::DuplicateConfig {
            name: "retention.ms".to_owned()
        })
    );
}

#[test]
fn items_are_validated_against_earlier_items_of_the_request() {
    let mut harness = Harness::new();
    let topics = vec![
        topic(1, "a.b"),
        topic(2, "a_b"),
        topic(1, "c"),
        topic(3, "d"),
        topic(4, "d"),
        topic(5, "e"),
    ];
    let mode = Mode::Commit;
    let reply = harness
        .commit(&Request::CreateTopics { topics, mode })
        .unwrap();
    let Reply::CreateTopics(results) = reply else {
        unreachable!("{reply:?}")
    };
    let repeated = DecideError::DuplicateItem {
        name: "d".to_owned(),
    };
    assert!(results[0].is_ok());
    assert!(matches!(results[1], Err(DecideError::NameCollision { .. })));
    assert!(matches!(results[2], Err(DecideError::TopicIdTaken { .. })));
    assert_eq!(results[3], Err(repeated.clone()));
    assert_eq!(results[4], Err(repeated));
    assert!(results[5].is_ok());
    let names: Vec<_> = harness.image().topics().map(|t| t.name.as_str()).collect();
    assert_eq!(names, ["a.b", "e"]);
}

#[test]
fn validate_only_returns_the_same_reply_and_writes_nothing() {
    let harness = Harness::new();
    let request = |mode| Request::CreateTopics {
        topics: vec![topic(1, "a"), topic(2, "a.b"), topic(3, "a_b")],
        mode,
    };
    let decide = |mode| {
        harness
            .controller
            .decide(crate::support::NOW, &request(mode))
            .unwrap()
    };
    let (validated, done) = (decide(Mode::ValidateOnly), decide(Mode::Commit));
    assert_eq!(validated.reply, done.reply);
    assert_eq!(validated.records, []);
    assert_eq!(done.records.len(), 2);
}

#[test]
fn request_and_cluster_limits_are_enforced() {
    let settings = Settings {
        topics_max: 2,
        partitions_max: 10,
        request_partitions_max: 8,
        ..Settings::default()
    };
    let mut harness = Harness::with_brokers(settings, &[1]);
    let sized = |number, text: &str, partition_count| NewTopic {
        partition_count,
        ..topic(number, text)
    };
    assert_eq!(
        harness.create(sized(1, "a", 9)),
        Err(DecideError::RequestTooLarge { want: 9, max: 8 })
    );
    harness.create(sized(1, "a", 8)).unwrap();
    assert_eq!(
        harness.create(sized(2, "b", 3)),
        Err(DecideError::TooManyPartitions {
            have: 8,
            add: 3,
            max: 10
        })
    );
    harness.create(sized(2, "b", 1)).unwrap();
    assert_eq!(
        harness.create(sized(3, "c", 1)),
        Err(DecideError::TooManyTopics { max: 2 })
    );
}

#[test]
fn deletion_accepts_names_and_ids_but_rejects_duplicates() {
    let mut harness = Harness::new();
    for (number, text) in [(1, "a"), (2, "b"), (3, "c")] {
        harness.create(topic(number, text)).unwrap();
    }
    let request = Request::DeleteTopics(vec![
        TopicReference::Name(name("a")),
        TopicReference::Id(id(2)),
        TopicReference::Name(name("c")),
        TopicReference::Id(id(3)),
        TopicReference::Name(name("nope")),
        TopicReference::Id(id(9)),
    ]);
    let reply = harness.commit(&request).unwrap();
    let deleted = |number, text: &str| {
        Ok(DeletedTopic {
            id: id(number),
            name: name(text),
        })
    };
    let repeated = DecideError::DuplicateItem {
        name: "c".to_owned(),
    };
    assert_eq!(
        reply,
        Reply::DeleteTopics(vec![
            deleted(1, "a"),
            deleted(2, "b"),
            Err(repeated.clone()),
            Err(repeated),
            Err(DecideError::UnknownTopicName { name: name("nope") }),
            Err(DecideError::UnknownTopicId { id: id(9) }),
        ])
    );
    assert_eq!(harness.image().topic_count(), 1);
}

#[test]
fn replicas_and_leaders_are_balanced_across_brokers() {
    let mut harness = Harness::with_brokers(Settings::default(), &[1, 2, 3]);
    let new = |number, text: &str| NewTopic {
        partition_count: 4,
        replication_factor: 2,
        ..topic(number, text)
    };
    harness.create(new(1, "a")).unwrap();
    harness.create(new(2, "b")).unwrap();
    let held = |node: i32| {
        let partitions = harness.image().topics().flat_map(|topic| &topic.partitions);
        let held = partitions.filter(|it| it.replica(NodeId(node)).is_some());
        let held: Vec<_> = held.collect();
        let led = held.iter().filter(|it| it.leader == Some(NodeId(node)));
        (held.len(), led.count())
    };
    assert_eq!([1, 2, 3].map(held), [(6, 3), (5, 2), (5, 3)]);
}

#[test]
fn topics_are_listed_by_name_from_any_start() {
    let mut harness = Harness::new();
    for (number, text) in [(1, "b"), (2, "a"), (3, "c")] {
        harness.create(topic(number, text)).unwrap();
    }
    let from = |first| -> Vec<_> {
        let topics = harness.image().topics_from(first);
        topics.map(|topic| topic.name.to_string()).collect()
    };
    assert_eq!(from(""), ["a", "b", "c"]);
    assert_eq!(from("aa"), ["b", "c"]);
    assert_eq!(from("c"), ["c"]);
}
