//! Tests that config changes behave as in Kafka 4.3.

use controller::request::{ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Mode};
use controller::{ConfigRefusal, DecideError, Reply, Request};
use types::NodeId;
use types::limits::CONFIG_VALUE_LENGTH_MAX;

use crate::support::{Harness, NODE, NOW, name, topic};

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    harness
}

fn on_topic() -> ConfigResource {
    ConfigResource::Topic(name("a"))
}

fn set(value: &str) -> ConfigOperation {
    ConfigOperation::Set(value.to_owned())
}

fn value(harness: &Harness, config: &str) -> Option<String> {
    let topic = harness.image().topic_named("a").unwrap();
    topic.configs.get(config).cloned()
}

#[test]
fn an_edit_leaves_the_other_configs_alone() {
    let mut harness = harness();
    harness.edit(on_topic(), "retention.ms", set("5")).unwrap();
    harness
        .edit(on_topic(), "cleanup.policy", set("compact"))
        .unwrap();
    assert_eq!(value(&harness, "retention.ms").as_deref(), Some("5"));
    harness
        .edit(on_topic(), "retention.ms", ConfigOperation::Delete)
        .unwrap();
    assert_eq!(value(&harness, "retention.ms"), None);
    assert_eq!(
        value(&harness, "cleanup.policy").as_deref(),
        Some("compact")
    );
}

#[test]
fn a_replacement_resets_unlisted_configs() {
    let mut harness = harness();
    harness.edit(on_topic(), "retention.ms", set("5")).unwrap();
    let new = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    harness
        .alter(on_topic(), ConfigChanges::Replace(new))
        .unwrap();
    assert_eq!(value(&harness, "retention.ms"), None);
    assert_eq!(
        value(&harness, "cleanup.policy").as_deref(),
        Some("compact")
    );
}

#[test]
fn append_and_subtract_start_from_the_default_list() {
    let mut harness = harness();
    let append = |items: &str| ConfigOperation::Append(items.to_owned());
    let subtract = |items: &str| ConfigOperation::Subtract(items.to_owned());
    let steps = [
        (append("compact"), "delete,compact"),
        (append("compact, delete"), "delete,compact"),
        (subtract("delete"), "compact"),
        (subtract("compact,delete"), ""),
        (append("delete"), "delete"),
        // The empty item reaches the schema, and the broker's schema rejects it.
        (append(""), "delete,"),
    ];
    for (operation, want) in steps {
        harness
            .edit(on_topic(), "cleanup.policy", operation)
            .unwrap();
        assert_eq!(value(&harness, "cleanup.policy").as_deref(), Some(want));
    }
    assert_eq!(
        harness.edit(on_topic(), "retention.ms", append("5")),
        Err(DecideError::NotAList {
            name: "retention.ms".to_owned()
        })
    );
    assert_eq!(
        harness.edit(on_topic(), "cleanup.policy", append("archive")),
        Err(DecideError::ConfigRefused {
            name: "cleanup.policy".to_owned(),
            refusal: ConfigRefusal::NotOneOf {
                allowed: &["delete", "compact"]
            }
        })
    );
    // The length is checked before the list is processed, which takes quadratic time.
    let long = "delete,".repeat(200);
    for operation in [append(&long), subtract(&long)] {
        let refusal = ConfigRefusal::TooLong {
            length: long.len(),
            max: CONFIG_VALUE_LENGTH_MAX,
        };
        assert_eq!(
            harness.edit(on_topic(), "cleanup.policy", operation),
            Err(DecideError::ConfigRefused {
                name: "cleanup.policy".to_owned(),
                refusal,
            })
        );
    }
}

#[test]
fn values_are_stored_as_normalized_by_the_schema() {
    let mut harness = harness();
    harness
        .edit(on_topic(), "retention.ms", set(" 5 "))
        .unwrap();
    assert_eq!(value(&harness, "retention.ms").as_deref(), Some("5"));
    let mut created = topic(2, "b");
    created.configs = vec![("retention.ms".to_owned(), " 6 ".to_owned())];
    harness.create(created).unwrap();
    let configs = &harness.image().topic_named("b").unwrap().configs;
    assert_eq!(configs["retention.ms"], "6");
}

#[test]
fn conflicting_configs_are_rejected_by_every_operation() {
    let refused = |result: Result<_, DecideError>| {
        let name = "retention.ms".to_owned();
        let refusal = ConfigRefusal::Empty;
        assert_eq!(
            result.err(),
            Some(DecideError::ConfigRefused { name, refusal })
        );
    };
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let both = vec![pair("cleanup.policy", "delete"), pair("retention.ms", "0")];
    let mut harness = harness();
    refused(harness.alter(on_topic(), ConfigChanges::Replace(both.clone())));
    harness.edit(on_topic(), "retention.ms", set("0")).unwrap();
    refused(harness.edit(on_topic(), "cleanup.policy", set("delete")));
    assert_eq!(value(&harness, "cleanup.policy"), None);
    let mut created = topic(2, "b");
    created.configs = both;
    refused(harness.create(created));
}

#[test]
fn changes_to_a_resource_are_atomic() {
    let mut harness = harness();
    let change = ConfigChanges::Edit(vec![
        ("retention.ms".to_owned(), set("5")),
        ("no.such".to_owned(), set("1")),
    ]);
    let refused = harness.alter(on_topic(), change);
    assert!(matches!(refused, Err(DecideError::ConfigRefused { .. })));
    assert_eq!(value(&harness, "retention.ms"), None);
    let change = ConfigChanges::Edit(vec![
        ("retention.ms".to_owned(), set("5")),
        ("retention.ms".to_owned(), set("6")),
    ]);
    assert_eq!(
        harness.alter(on_topic(), change),
        Err(DecideError::DuplicateConfig {
            name: "retention.ms".to_owned()
        })
    );
}

#[test]
fn no_op_changes_write_no_records() {
    let mut harness = harness();
    harness.edit(on_topic(), "retention.ms", set("5")).unwrap();
    let written = harness.log.len();
    harness.edit(on_topic(), "retention.ms", set("5")).unwrap();
    let delete = ConfigOperation::Delete;
    harness
        .edit(on_topic(), "cleanup.policy", delete.clone())
        .unwrap();
    harness.edit(on_topic(), "no.such", delete).unwrap();
    let same = vec![("retention.ms".to_owned(), "5".to_owned())];
    harness
        .alter(on_topic(), ConfigChanges::Replace(same))
        .unwrap();
    assert_eq!(harness.log.len(), written);
}

#[test]
fn broker_configs_are_set_per_broker_and_cluster_wide() {
    let mut harness = harness();
    let one = ConfigResource::Broker(NODE);
    harness
        .edit(one.clone(), "log.retention.ms", set("7"))
        .unwrap();
    harness
        .edit(ConfigResource::AllBrokers, "log.retention.ms", set("8"))
        .unwrap();
    let image = harness.image();
    let own = image.broker_configs(NODE).unwrap();
    assert_eq!(own["log.retention.ms"], "7");
    assert_eq!(image.all_brokers_configs()["log.retention.ms"], "8");
    harness
        .edit(one, "log.retention.ms", ConfigOperation::Delete)
        .unwrap();
    assert_eq!(harness.image().broker_configs(NODE), None);
}

#[test]
fn unknown_and_duplicate_resources_are_rejected() {
    let mut harness = harness();
    assert_eq!(
        harness.edit(
            ConfigResource::Topic(name("nope")),
            "retention.ms",
            set("1")
        ),
        Err(DecideError::UnknownTopicName { name: name("nope") })
    );
    assert_eq!(
        harness.edit(
            ConfigResource::Broker(NodeId(2)),
            "log.retention.ms",
            set("1")
        ),
        Err(DecideError::UnknownBroker { node: NodeId(2) })
    );
    let item = ConfigAlteration {
        resource: on_topic(),
        change: ConfigChanges::Edit(vec![("retention.ms".to_owned(), set("1"))]),
    };
    let request = Request::AlterConfigs {
        resources: vec![item.clone(), item],
        mode: Mode::Commit,
    };
    let decision = harness.controller.decide(NOW, &request).unwrap();
    let repeated = Err(DecideError::DuplicateItem {
        name: "a".to_owned(),
    });
    assert_eq!(
        decision.reply,
        Reply::AlterConfigs(vec![repeated.clone(), repeated])
    );
    assert_eq!(decision.records, []);
}

#[test]
fn deleting_a_topic_deletes_its_configs() {
    let mut harness = harness();
    harness.edit(on_topic(), "retention.ms", set("5")).unwrap();
    let gone = vec![controller::request::TopicReference::Name(name("a"))];
    harness.commit(&Request::DeleteTopics(gone)).unwrap();
    harness.create(topic(2, "a")).unwrap();
    assert_eq!(value(&harness, "retention.ms"), None);
}
