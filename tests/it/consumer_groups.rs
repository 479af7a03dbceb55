//! Groups that use the consumer protocol (KIP-848), with librdkafka and with plain requests.

use std::collections::BTreeSet;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message};
use serde_json::Value;
use types::ErrorCode;
use wire::messages::consumer_group_heartbeat::{Request as Heartbeat, Response};
use wire::messages::describe_configs::RESOURCE_GROUP;
use wire::messages::incremental_alter_configs::OPERATION_SET;
use wire::messages::{
    consumer_group_describe, describe_configs, incremental_alter_configs as alter, list_groups,
};

use crate::support::librdkafka::Producer;
use crate::support::requests::{await_coordinators, call_latest, create_topic};
use crate::support::{Caller, Node, Port, Scratch, riverrun, such_that, wait_for};

const FAST: &[&str] = &[
    "--set",
    "group.consumer.heartbeat.interval.ms=200",
    "--set",
    "group.initial.rebalance.delay.ms=0",
];

fn start(port: &Port, scratch: &Scratch, arguments: &[&str]) -> (Node, Caller) {
    let broker = Node::dev(scratch.path()).port(port).args(arguments).start();
    let mut caller = Caller::new(broker.address(), "test");
    await_coordinators(&mut caller);
    (broker, caller)
}

fn consumer(broker: &Node, protocol: &str, subscription: &str) -> BaseConsumer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());
    config.set("group.id", "g").set("group.protocol", protocol);
    config.set("auto.offset.reset", "earliest");
    config.set("fetch.wait.max.ms", "20");
    if protocol == "classic" {
        config.set("heartbeat.interval.ms", "100");
        config.set("partition.assignment.strategy", "cooperative-sticky");
    }
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&[subscription]).unwrap();
    consumer
}

fn describe(broker: &Node) -> Value {
    let output = riverrun("group describe g -o json -b")
        .arg(broker.bootstrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Produces to the four partitions of `t`, and keeps track of what the consumers have read.
struct Load {
    producer: Producer,
    sent: usize,
    read: BTreeSet<usize>,
}

impl Load {
    /// Produces until the consumers share the partitions equally, and then reads everything.
    fn settle(&mut self, consumers: &[&BaseConsumer]) {
        wait_for("equal shares and all records", || {
            let has_share =
                |it: &&BaseConsumer| it.assignment().unwrap().count() == 4 / consumers.len();
            if !consumers.iter().all(has_share) {
                let partition = i32::try_from(self.sent % 4).unwrap();
                self.producer
                    .send("t", partition, self.sent, &self.sent.to_be_bytes());
                self.sent += 1;
            } else if self.read.len() == self.sent {
                return Ok(());
            }
            for consumer in consumers {
                while let Some(Ok(message)) = consumer.poll(Duration::from_millis(10)) {
                    let number =
                        usize::from_be_bytes(message.payload().unwrap().try_into().unwrap());
                    assert!(self.read.insert(number), "record {number} was read twice");
                }
            }
            Err(format!("{} of {} records", self.read.len(), self.sent))
        });
    }
}

#[test]
fn a_group_rolls_to_the_consumer_protocol_and_back_without_losing_or_repeating_a_record() {
    let (port, scratch) = (Port::reserve(), Scratch::new("consumer-roll"));
    let (broker, mut caller) = start(&port, &scratch, FAST);
    create_topic(&mut caller, "t", 4);
    let mut load = Load {
        producer: Producer::new(&broker.bootstrap(), &[]),
        sent: 0,
        read: BTreeSet::new(),
    };
    let old = consumer(&broker, "classic", "t");
    load.settle(&[&old]);
    assert_eq!(describe(&broker)["type"], "classic");

    let new = consumer(&broker, "consumer", "^t.*");
    load.settle(&[&old, &new]);
    let mixed = describe(&broker);
    assert_eq!(mixed["type"], "consumer");
    let members = mixed["members"].as_array().unwrap();
    let types: BTreeSet<_> = members
        .iter()
        .map(|it| it["type"].as_str().unwrap())
        .collect();
    assert_eq!(types, BTreeSet::from(["classic", "consumer"]));
    assert!(
        members.iter().all(|it| it["partitions"] == it["target"]),
        "{mixed}"
    );

    drop(old);
    load.settle(&[&new]);
    let back = consumer(&broker, "classic", "t");
    load.settle(&[&new, &back]);
    drop(new);
    load.settle(&[&back]);
    assert_eq!(describe(&broker)["type"], "classic");
}

fn join(member: &str) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t[0-9]".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..stay(member, 0)
    }
}

fn stay(member: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        ..Default::default()
    }
}

fn assigned_count(response: &Response) -> usize {
    let topics = &response.assignment.as_ref().unwrap().topic_partitions;
    topics.iter().map(|it| it.partitions.len()).sum()
}

#[test]
fn a_partition_is_handed_over_promptly_and_a_crash_causes_no_rebalance() {
    let (port, scratch) = (Port::reserve(), Scratch::new("consumer-handover"));
    let (broker, mut caller) = start(&port, &scratch, &[]);
    create_topic(&mut caller, "t1", 2);
    create_topic(&mut caller, "other", 1);
    let first = caller.call(&join("a"), 1);
    assert_eq!(
        (assigned_count(&first), first.heartbeat_interval_ms),
        (2, 5_000)
    );
    // A member that waits for a partition comes back long before the usual interval.
    let second = caller.call(&join("b"), 1);
    assert_eq!(
        (assigned_count(&second), second.heartbeat_interval_ms),
        (0, 100)
    );
    let revoking = caller.call(&stay("a", first.member_epoch), 1);
    assert_eq!(
        (assigned_count(&revoking), revoking.member_epoch),
        (1, first.member_epoch)
    );

    broker.kill();
    let (broker, mut caller) = start(&port, &scratch, &[]);
    assert_eq!(
        caller.call(&stay("b", second.member_epoch), 1).assignment,
        None
    );
    let revoked = Heartbeat {
        topic_partitions: revoking.assignment.map(|it| it.topic_partitions),
        ..stay("a", first.member_epoch)
    };
    assert_eq!(caller.call(&revoked, 1).member_epoch, second.member_epoch);
    let taken = caller.call(&stay("b", second.member_epoch), 1);
    assert_eq!(
        (assigned_count(&taken), taken.heartbeat_interval_ms),
        (1, 5_000)
    );
    let listed = call_latest(&broker, &list_groups::Request::default())
        .groups
        .remove(0);
    assert_eq!(
        (&*listed.group_type, &*listed.group_state),
        ("consumer", "Stable")
    );

    create_topic(&mut caller, "t2", 2);
    let grown = wait_for("a new assignment", || {
        let response = caller.call(&stay("b", second.member_epoch), 1);
        such_that(response, |it| it.assignment.is_some())
    });
    assert_eq!(
        assigned_count(&grown),
        2,
        "the pattern matches the new topic"
    );
}

#[test]
fn a_costly_pattern_is_resolved_by_a_job() {
    let (port, scratch) = (Port::reserve(), Scratch::new("consumer-job"));
    let (_broker, mut caller) = start(&port, &scratch, &[]);
    create_topic(&mut caller, "abc", 2);
    create_topic(&mut caller, "t1", 1);
    let costly = Heartbeat {
        subscribed_topic_regex: Some(r"\pL{1,249}".to_owned()),
        ..join("a")
    };
    let response = caller.call(&costly, 1);
    assert_eq!(assigned_count(&response), 0);
    let epoch = response.member_epoch;
    let response = wait_for("the next epoch", || {
        such_that(caller.call(&stay("a", epoch), 1), |it| {
            it.member_epoch != epoch
        })
    });
    assert_eq!(assigned_count(&response), 2);
}

#[test]
fn invalid_requests_get_kafkas_error_codes() {
    let (port, scratch) = (Port::reserve(), Scratch::new("consumer-invalid"));
    let (_broker, mut caller) = start(&port, &scratch, &[]);
    let text = |text: &str| Some(text.to_owned());
    for (request, code) in [
        (join(""), ErrorCode::InvalidRequest),
        (stay("a", 0), ErrorCode::InvalidRequest),
        (stay("a", -2), ErrorCode::InvalidRequest),
        (stay("a", 1), ErrorCode::GroupIdNotFound),
        (
            Heartbeat {
                server_assignor: text("best"),
                ..join("a")
            },
            ErrorCode::UnsupportedAssignor,
        ),
        (
            Heartbeat {
                subscribed_topic_regex: text("["),
                ..join("a")
            },
            ErrorCode::InvalidRegularExpression,
        ),
    ] {
        assert_eq!(
            caller.call(&request, 1).error_code,
            code.code(),
            "{request:?}"
        );
    }
    let describe = consumer_group_describe::Request {
        group_ids: vec!["g".to_owned()],
        ..Default::default()
    };
    let described = caller.call(&describe, 1).groups.remove(0);
    assert_eq!(described.error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(described.error_message.unwrap(), "Group g not found.");
}

#[test]
fn a_groups_own_config_overrides_the_nodes_within_its_bounds() {
    const NAME: &str = "consumer.heartbeat.interval.ms";
    let (port, scratch) = (Port::reserve(), Scratch::new("consumer-configs"));
    let (_broker, mut caller) = start(&port, &scratch, &[]);
    for (value, code) in [
        ("7000", ErrorCode::None),
        ("4999", ErrorCode::InvalidConfig),
    ] {
        let request = alter::Request {
            resources: vec![alter::Resource {
                resource_type: RESOURCE_GROUP,
                resource_name: "g".to_owned(),
                configs: vec![alter::Change {
                    name: NAME.to_owned(),
                    config_operation: OPERATION_SET,
                    value: Some(value.to_owned()),
                }],
            }],
            validate_only: false,
        };
        assert_eq!(
            caller.call(&request, 1).responses[0].error_code,
            code.code()
        );
    }
    assert_eq!(caller.call(&join("a"), 1).heartbeat_interval_ms, 7_000);
    let request = describe_configs::Request {
        resources: vec![describe_configs::Resource {
            resource_type: RESOURCE_GROUP,
            resource_name: "g".to_owned(),
            configuration_keys: Some(vec![NAME.to_owned()]),
        }],
        ..Default::default()
    };
    let config = caller.call(&request, 4).results.remove(0).configs.remove(0);
    assert_eq!(
        (config.value.as_deref(), config.config_source),
        (Some("7000"), 8)
    );
}
