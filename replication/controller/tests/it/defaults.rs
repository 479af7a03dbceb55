//! The defaults that the controller stores from the nodes' files, and the default replica counts.

use controller::image::{Configs, DirectoryId, MinIsr, PROTECTIONS, Shortfall, UNSET};
use controller::request::{ConfigChanges, ConfigOperation, ConfigResource, NewTopic, Registration};
use controller::{DecideError, Request, Settings, snapshot};
use types::NodeId;

use crate::support::{Harness, registration, topic};

const RETENTION: &str = "log.retention.ms";
const POLICY: &str = "log.cleanup.policy";
const MIN_ISR: &str = "min.insync.replicas";

fn empty() -> Harness {
    Harness::empty(Settings {
        default_replicas: None,
        ..Settings::default()
    })
}

/// Returns the registration of one of three voters, whose file has this value.
fn voter(node: u8, key: &str, value: &str) -> Registration {
    Registration {
        directories: vec![DirectoryId([node; 16])],
        defaults: Configs::from([(key.to_owned(), value.to_owned())]),
        voters: [1, 2, 3].map(NodeId).into(),
        ..registration(node.into())
    }
}

/// Starts or restarts a node, and returns the value that then applies.
fn start(harness: &mut Harness, node: u8, key: &str, value: &str) -> String {
    harness.register(voter(node, key, value)).unwrap();
    harness.image().stored_default(key).unwrap().to_owned()
}

/// Returns a cluster with the topic `t`.
fn cluster(key: &str, values: [&str; 3]) -> Harness {
    let mut harness = empty();
    for (node, value) in (1..).zip(values) {
        start(&mut harness, node, key, value);
    }
    harness.create(topic(1, "t")).unwrap();
    harness
}

fn min_isr(harness: &Harness, name: &str) -> usize {
    let image = harness.image();
    let topic = image.topic_named(name).unwrap();
    topic.partitions[0].min_isr(image.min_insync_replicas(topic))
}

fn replicas(harness: &Harness, name: &str) -> usize {
    let topic = harness.image().topic_named(name);
    topic.unwrap().replication_factor()
}

#[test]
fn a_higher_value_applies_at_once_and_a_lower_one_when_all_files_have_it() {
    let mut harness = cluster(RETENTION, ["50"; 3]);
    assert_eq!(start(&mut harness, 2, RETENTION, "70"), "70");
    let lowered = [1, 2, 3].map(|node| start(&mut harness, node, RETENTION, "5"));
    assert_eq!(lowered, ["70", "50", "5"]);
}

#[test]
fn a_missing_line_means_the_stored_value_and_a_removed_one_deletes_nothing() {
    for (value, at_last) in [("5", UNSET), ("50", "50")] {
        let mut harness = cluster(RETENTION, [value; 3]);
        let stored = [1, 2, 3].map(|node| start(&mut harness, node, RETENTION, UNSET));
        assert_eq!(stored, [value, value, at_last]);
        assert_eq!(start(&mut harness, 1, RETENTION, "1"), at_last);
    }
}

#[test]
fn the_first_node_does_not_decide_for_files_without_the_line() {
    for first in 0..3 {
        for (value, want) in [("5", UNSET), ("50", "50")] {
            let mut values = [UNSET; 3];
            values[first] = value;
            let harness = cluster(RETENTION, values);
            assert_eq!(harness.image().stored_default(RETENTION), Some(want));
        }
    }
}

#[test]
fn the_file_of_a_broker_counts_until_the_broker_is_removed() {
    let mut harness = cluster(RETENTION, ["5", "5", "50"]);
    harness.fence(&[3]);
    assert_eq!(start(&mut harness, 1, RETENTION, "5"), "50");
    (harness.commit(&Request::UnregisterBroker(NodeId(3)))).unwrap();
    assert_eq!(harness.image().stored_default(RETENTION), Some("5"));
    assert_eq!(start(&mut harness, 1, RETENTION, "5"), "5");
    harness.create(topic(2, "u")).unwrap();
    assert_eq!(replicas(&harness, "u"), 2, "a removed voter is not awaited");
}

#[test]
fn a_value_that_outlives_its_broker_is_listed_until_a_file_has_it() {
    let mut harness = cluster(RETENTION, [UNSET, UNSET, "50"]);
    assert_eq!(harness.image().orphaned_defaults().count(), 0);
    harness.fence(&[3]);
    (harness.commit(&Request::UnregisterBroker(NodeId(3)))).unwrap();
    let orphaned: Vec<_> = harness.image().orphaned_defaults().collect();
    assert_eq!(orphaned, [(RETENTION, "50")]);
    start(&mut harness, 1, RETENTION, "50");
    assert_eq!(harness.image().orphaned_defaults().count(), 0);
}

#[test]
fn no_cleanup_policy_applies_only_while_the_files_contradict_each_other() {
    let mut harness = cluster(POLICY, [UNSET; 3]);
    let undone = ["compact", UNSET].map(|it| start(&mut harness, 2, POLICY, it));
    assert_eq!(undone, ["", UNSET]);
    let rolled = [1, 2, 3].map(|node| start(&mut harness, node, POLICY, "compact"));
    assert_eq!(rolled, ["", "", "compact"]);
    let removed = [1, 2, 3].map(|node| start(&mut harness, node, POLICY, UNSET));
    assert_eq!(removed, ["compact"; 3]);

    let mut harness = cluster(POLICY, ["compact", UNSET, UNSET]);
    let restarted = [2, 3, 1].map(|node| start(&mut harness, node, POLICY, UNSET));
    assert_eq!(restarted, ["", "", UNSET]);

    let mut harness = empty();
    let without_topics = ["compact", UNSET].map(|it| start(&mut harness, 1, POLICY, it));
    assert_eq!(without_topics, ["compact", UNSET]);
}

#[test]
fn min_insync_replicas_leaves_with_its_broker_and_is_listed_if_it_outlives_its_line() {
    let mut harness = cluster(MIN_ISR, [UNSET; 3]);
    assert_eq!(start(&mut harness, 4, MIN_ISR, "3"), "3");
    assert_eq!(min_isr(&harness, "t"), 3);
    harness.fence(&[4]);
    (harness.commit(&Request::UnregisterBroker(NodeId(4)))).unwrap();
    assert_eq!(min_isr(&harness, "t"), 2);
    for value in ["3", UNSET] {
        start(&mut harness, 1, MIN_ISR, value);
    }
    let orphaned: Vec<_> = harness.image().orphaned_defaults().collect();
    assert_eq!(orphaned, [(MIN_ISR, "3")]);

    let mut harness = cluster(MIN_ISR, [UNSET; 3]);
    start(&mut harness, 4, MIN_ISR, "3");
    let equal = ConfigOperation::Set("3".to_owned());
    (harness.edit(ConfigResource::AllBrokers, MIN_ISR, equal)).unwrap();
    harness.fence(&[4]);
    (harness.commit(&Request::UnregisterBroker(NodeId(4)))).unwrap();
    assert_eq!(min_isr(&harness, "t"), 3);
}

#[test]
fn nodes_that_start_together_are_expected_to_have_each_others_protections() {
    let register = |harness: &mut Harness, node, run: u8, protections| {
        let mut registration = voter(node, PROTECTIONS, protections);
        registration.run.id = [run; 16];
        harness.register(registration).unwrap();
        [1, 2, 3].map(|it| {
            let expected = harness.image().expected_protections(NodeId(it));
            expected.unwrap_or_default().to_owned()
        })
    };
    let mut harness = empty();
    assert_eq!(register(&mut harness, 1, 1, "a"), ["", "", ""]);
    assert_eq!(register(&mut harness, 2, 1, "a,b"), ["b", "", ""]);
    assert_eq!(register(&mut harness, 3, 1, "b"), ["b", "", "a"]);
    assert_eq!(register(&mut harness, 1, 2, "a"), ["b", "", "a"]);
    assert_eq!(register(&mut harness, 1, 3, "a,b"), ["", "", "a"]);
    harness.create(topic(1, "t")).unwrap();
    assert_eq!(register(&mut harness, 4, 1, "a,b,c"), ["", "", "a"]);
    for node in [1, 2, 4] {
        register(&mut harness, node, 4, "b");
    }
    assert_eq!(harness.image().expected_protections(NodeId(3)), None);

    let mut harness = empty();
    register(&mut harness, 1, 1, "");
    assert_eq!(register(&mut harness, 2, 1, "a on X"), ["a on X", "", ""]);
    assert_eq!(register(&mut harness, 2, 2, "a on Y"), ["a on X", "", ""]);
    harness.fence(&[2]);
    (harness.commit(&Request::UnregisterBroker(NodeId(2)))).unwrap();
    assert_eq!(harness.image().expected_protections(NodeId(1)), None);

    let mut harness = empty();
    register(&mut harness, 1, 1, "a on X");
    assert_eq!(register(&mut harness, 2, 1, "a on X,a on Y")[0], "a on Y");
    assert_eq!(register(&mut harness, 2, 2, "a on X")[0], "");
}

#[test]
fn replacing_the_configs_of_brokers_keeps_the_stored_defaults() {
    let mut harness = cluster(RETENTION, ["50", "5", "5"]);
    for resource in [
        ConfigResource::AllBrokers,
        ConfigResource::Broker(NodeId(1)),
    ] {
        (harness.alter(resource, ConfigChanges::Replace(Vec::new()))).unwrap();
    }
    assert_eq!(harness.image().stored_default(RETENTION), Some("50"));
    assert_eq!(start(&mut harness, 2, RETENTION, "5"), "50");
}

#[test]
fn min_insync_replicas_follows_the_files_unless_an_operator_has_set_it() {
    let mut harness = cluster(MIN_ISR, ["1"; 3]);
    let restart = |harness: &mut Harness, value| {
        [1, 2, 3].map(|node| {
            start(harness, node, MIN_ISR, value);
            min_isr(harness, "t")
        })
    };
    assert_eq!(min_isr(&harness, "t"), 1);
    assert_eq!(restart(&mut harness, "3"), [3, 3, 3]);
    assert_eq!(restart(&mut harness, "2"), [3, 3, 2]);
    let one = ConfigOperation::Set("1".to_owned());
    (harness.edit(ConfigResource::AllBrokers, MIN_ISR, one)).unwrap();
    assert_eq!(restart(&mut harness, "3"), [1, 1, 1]);
}

#[test]
fn deleting_the_cluster_min_insync_replicas_restores_the_configured_value() {
    let unset = ConfigChanges::Edit(vec![(MIN_ISR.to_owned(), ConfigOperation::Delete)]);
    for change in [unset, ConfigChanges::Replace(Vec::new())] {
        let mut harness = cluster(MIN_ISR, ["2"; 3]);
        let three = ConfigOperation::Set("3".to_owned());
        (harness.edit(ConfigResource::AllBrokers, MIN_ISR, three)).unwrap();
        harness.alter(ConfigResource::AllBrokers, change).unwrap();
        let image = harness.image();
        let topic = image.topic_named("t").unwrap();
        assert_eq!(image.min_insync_replicas(topic), MinIsr::Fixed(2));
    }
}

#[test]
fn deleting_a_key_that_no_file_has_resets_its_stored_value_unless_that_deletes_records() {
    for (key, want) in [(MIN_ISR, UNSET), (RETENTION, "30")] {
        let mut harness = cluster(key, ["30"; 3]);
        for node in 1..=3 {
            assert_eq!(start(&mut harness, node, key, UNSET), "30");
            for name in [key.to_owned(), format!("stored.{key}")] {
                (harness.edit(ConfigResource::AllBrokers, &name, ConfigOperation::Delete)).unwrap();
            }
        }
        assert_eq!(start(&mut harness, 1, key, UNSET), want);
        assert_eq!(min_isr(&harness, "t"), 2);
    }
}

#[test]
fn a_topic_gets_three_replicas_although_a_broker_is_down_or_has_yet_to_register() {
    let mut harness = empty();
    for node in 1..=2 {
        start(&mut harness, node, RETENTION, UNSET);
        let node = NodeId((node + 1).into());
        let refused = harness.create(topic(1, "t"));
        assert_eq!(refused, Err(DecideError::VoterAwaited { node }));
    }
    let two = NewTopic {
        replication_factor: 2,
        ..topic(2, "two")
    };
    harness.create(two).unwrap();
    start(&mut harness, 3, RETENTION, UNSET);
    harness.fence(&[2]);
    harness.create(topic(1, "t")).unwrap();
    assert_eq!(replicas(&harness, "t"), 3);
    assert_eq!(["t", "two"].map(|it| min_isr(&harness, it)), [2, 1]);
}

#[test]
fn a_topic_that_is_created_beside_a_drained_broker_is_reported_once_it_can_have_three_replicas() {
    let mut harness = cluster(RETENTION, [UNSET; 3]);
    let drain = |harness: &mut Harness, operation| {
        let broker = ConfigResource::Broker(NodeId(3));
        harness.edit(broker, "broker.drained", operation).unwrap();
    };
    let shortfalls = |harness: &Harness| {
        let image = harness.image();
        ["default", "asked"].map(|it| image.replica_shortfall(image.topic_named(it).unwrap()))
    };
    drain(&mut harness, ConfigOperation::Set("true".to_owned()));
    harness.create(topic(2, "default")).unwrap();
    let asked = NewTopic {
        replication_factor: 2,
        ..topic(3, "asked")
    };
    harness.create(asked).unwrap();
    assert_eq!(replicas(&harness, "default"), 2);
    assert_eq!(shortfalls(&harness), [None, None]);
    drain(&mut harness, ConfigOperation::Delete);
    assert_eq!(shortfalls(&harness), [Some(Shortfall::Grown), None]);
}

#[test]
fn a_voter_that_is_taken_out_of_the_files_is_no_longer_awaited() {
    let mut harness = empty();
    start(&mut harness, 1, RETENTION, UNSET);
    let alone = Registration {
        voters: vec![NodeId(1)],
        ..voter(1, RETENTION, UNSET)
    };
    harness.register(alone).unwrap();
    harness.create(topic(1, "t")).unwrap();
    assert_eq!(replicas(&harness, "t"), 1);
}

#[test]
fn a_grown_node_keeps_its_defaults_and_reports_its_topics_with_one_replica() {
    let mut harness = empty();
    let standalone = Registration {
        directories: Vec::new(),
        voters: Vec::new(),
        ..voter(1, RETENTION, "5")
    };
    harness.register(standalone).unwrap();
    harness.create(topic(1, "old")).unwrap();
    let cause = |harness: &Harness, name| {
        let image = harness.image();
        image.replica_shortfall(image.topic_named(name).unwrap())
    };
    assert_eq!(cause(&harness, "old"), None);
    for (node, value) in (1..).zip(["5", UNSET, UNSET]) {
        assert_eq!(start(&mut harness, node, RETENTION, value), "5");
        assert_eq!(harness.image().is_forming(), node < 3);
    }
    let asked = NewTopic {
        replication_factor: 1,
        ..topic(2, "asked")
    };
    harness.create(asked).unwrap();
    assert_eq!(cause(&harness, "old"), Some(Shortfall::Grown));
    assert_eq!(cause(&harness, "asked"), None);
}

#[test]
fn an_upgraded_cluster_gets_the_minimum_with_its_last_node_and_loses_it_in_a_downgrade() {
    let mut harness = empty();
    let without_report = |node: u8, run: u8| {
        let mut registration = voter(node, RETENTION, UNSET);
        registration.defaults.clear();
        registration.run.id = [run; 16];
        registration
    };
    for node in 1..=3 {
        harness.register(without_report(node, 2)).unwrap();
    }
    harness.create(topic(1, "t")).unwrap();
    let single = NewTopic {
        replication_factor: 1,
        ..topic(2, "single")
    };
    harness.create(single).unwrap();
    // The controller that registers the upgraded nodes still ignores their defaults.
    for node in 1..=3 {
        assert_eq!(min_isr(&harness, "t"), 1);
        let epoch = harness.register(without_report(node, 3)).unwrap();
        let report = Request::ReportDefaults {
            node: NodeId(node.into()),
            epoch,
            defaults: Configs::from([(RETENTION.to_owned(), "5".to_owned())]),
        };
        harness.commit(&report).unwrap();
        assert_eq!(harness.image().stored_default(RETENTION), Some("5"));
    }
    assert_eq!(min_isr(&harness, "t"), 2);
    assert_eq!(start(&mut harness, 2, RETENTION, UNSET), "5");
    let image = harness.image();
    let cause = image.replica_shortfall(image.topic_named("single").unwrap());
    assert_eq!(cause, Some(Shortfall::Upgraded));
    assert_eq!(&snapshot::decode(&snapshot::encode(image)).unwrap(), image);
    harness.register(without_report(1, 4)).unwrap();
    assert_eq!(min_isr(&harness, "t"), 1);
}
