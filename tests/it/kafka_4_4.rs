//! The API versions and configs that Kafka 4.4 has added.

use record::{BatchBuilder, Compression, NewRecord};
use types::{ErrorCode, TimestampMs, TopicId};
use wire::messages as m;
use wire::messages::describe_configs::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};

use crate::support::requests::{create_topic, metadata, msg, produce_request};
use crate::support::transactions::{GROUP, Producer, Protocol, TOPIC, call};
use crate::support::{Caller, Node, Scratch, equal, wait_for};

fn start(name: &str) -> (Scratch, Node, Caller) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "test");
    create_topic(&mut caller, TOPIC, 1);
    (scratch, broker, caller)
}

/// Sets a config, and returns the error code and its message.
fn set(caller: &mut Caller, resource: (i8, &str), name: &str, value: &str) -> (i16, String) {
    let request = msg!(incremental_alter_configs::Request {
        resources: vec![m::incremental_alter_configs::Resource {
            resource_type: resource.0,
            resource_name: resource.1.to_owned(),
            configs: vec![msg!(incremental_alter_configs::Change {
                name: name.to_owned(),
                value: Some(value.to_owned())
            })]
        }]
    });
    let result = caller.call(&request, 1).responses.remove(0);
    (result.error_code, result.error_message.unwrap_or_default())
}

fn get(caller: &mut Caller, resource: (i8, &str), name: &str) -> Option<String> {
    let request = msg!(describe_configs::Request {
        resources: vec![m::describe_configs::Resource {
            resource_type: resource.0,
            resource_name: resource.1.to_owned(),
            configuration_keys: Some(vec![name.to_owned()]),
        }]
    });
    caller.call(&request, 4).results[0].configs.pop()?.value
}

#[test]
fn a_client_that_means_another_cluster_or_node_must_bootstrap_again() {
    let (_scratch, _broker, mut caller) = start("destination");
    let own = caller.call(&metadata(TOPIC, false), 12).cluster_id;
    let other = Some("another".to_owned());
    for (cluster_id, node_id, want) in [
        (own.clone(), 1, ErrorCode::None),
        (None, -1, ErrorCode::None),
        (own.clone(), 2, ErrorCode::RebootstrapRequired),
        (other, 1, ErrorCode::RebootstrapRequired),
        (Some(String::new()), 1, ErrorCode::RebootstrapRequired),
        (own, -1, ErrorCode::InvalidRequest),
        (None, 1, ErrorCode::InvalidRequest),
    ] {
        let request = m::api_versions::Request {
            client_software_name: "test".to_owned(),
            client_software_version: "1".to_owned(),
            cluster_id,
            node_id,
        };
        let response = caller.call(&request, 5);
        assert_eq!(response.error_code, want.code(), "{request:?}");
        assert_eq!(response.api_keys.is_empty(), want != ErrorCode::None);
    }
}

#[test]
fn a_transaction_commits_offsets_by_topic_id_with_the_errors_of_its_version() {
    let (_scratch, broker, mut caller) = start("txn-topic-ids");
    let nodes = [broker.address()];
    let id = caller.call(&metadata(TOPIC, false), 12).topics[0].topic_id;
    let mut producer = Producer::start(&nodes, "copier", Protocol::V2);
    let request = |topic_id, epoch| {
        msg!(txn_offset_commit::Request {
            transactional_id: producer.name.clone(),
            group_id: GROUP.to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            generation_id_or_member_epoch: epoch,
            member_id: "member".to_owned(),
            topics: vec![m::txn_offset_commit::Topic {
                name: TOPIC.to_owned(),
                topic_id,
                partitions: vec![msg!(txn_offset_commit::Partition {
                    committed_offset: 7
                })],
            }]
        })
    };
    let code = |it: &m::txn_offset_commit::Response| it.topics[0].partitions[0].error_code;
    let commit = |version, topic_id, epoch| {
        call(&nodes, &request(topic_id, epoch), version, code).map(|it| it.topics[0].topic_id)
    };
    let unknown = caller.call(&request(TopicId::ZERO, 1), 6);
    assert_eq!(code(&unknown), ErrorCode::UnknownTopicId.code());
    assert_eq!(commit(5, id, 1), Err(ErrorCode::IllegalGeneration));
    assert_eq!(commit(6, id, 1), Err(ErrorCode::GroupIdNotFound));

    let join = msg!(consumer_group_heartbeat::Request {
        group_id: GROUP.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
        topic_partitions: Some(Vec::new())
    });
    let epoch = call(&nodes, &join, 1, |it| it.error_code)
        .unwrap()
        .member_epoch;
    assert_eq!(commit(5, id, epoch + 1), Err(ErrorCode::IllegalGeneration));
    assert_eq!(commit(6, id, epoch + 1), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(commit(6, id, epoch), Ok(id));
    producer.commit().unwrap();
    assert_eq!(wait_for("a stable offset", || producer.stable_offset()), 7);

    let groups_names = vec![GROUP.to_owned()];
    let refused = caller
        .call(&m::delete_groups::Request { groups_names }, 3)
        .results
        .remove(0);
    assert_eq!(refused.error_code, ErrorCode::NonEmptyGroup.code());
    assert!(refused.error_message.unwrap().contains("group"));
}

#[test]
fn a_compressed_record_above_the_limit_is_refused() {
    const LIMIT: &str = "max.decompressed.message.bytes";
    let (_scratch, _broker, mut caller) = start("decompressed");
    let produce = |caller: &mut Caller, compression, size| {
        let mut batch = BatchBuilder::new(compression);
        let record = NewRecord {
            timestamp: TimestampMs(1_700_000_000_000),
            key: None,
            value: Some(&vec![7; size]),
            headers: &[],
        };
        batch.push(&record).unwrap();
        let mut request = produce_request(TOPIC, b"");
        request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
        caller.call(&request, 9).responses[0].partition_responses[0].error_code
    };
    let refused = ErrorCode::InvalidRecord.code();
    assert_eq!(produce(&mut caller, Compression::Zstd, 3 << 20), 0);
    assert_eq!(
        set(&mut caller, (RESOURCE_BROKER, ""), LIMIT, "2000000").0,
        0
    );
    wait_for("the broker's limit", || {
        equal(&produce(&mut caller, Compression::Zstd, 3 << 20), &refused)
    });
    let topic = (RESOURCE_TOPIC, TOPIC);
    assert_eq!(set(&mut caller, topic, "compression.type", "gzip").0, 0);
    assert_eq!(set(&mut caller, topic, LIMIT, "1007").0, 0);
    wait_for("the topic's limit", || {
        equal(&produce(&mut caller, Compression::Lz4, 1001), &refused)
    });
    assert_eq!(produce(&mut caller, Compression::Lz4, 1000), 0);
    assert_eq!(produce(&mut caller, Compression::None, 5000), 0);
}

#[test]
fn configs_without_an_effect_are_stored_and_logged() {
    let (_scratch, broker, mut caller) = start("unused-configs");
    for (resource, name) in [
        ((RESOURCE_TOPIC, TOPIC), "internal.segment.bytes"),
        ((RESOURCE_GROUP, GROUP), "streams.num.warmup.replicas"),
        ((RESOURCE_BROKER, ""), "log.remote.copy.lag.ms"),
        ((RESOURCE_BROKER, "1"), "num.replica.fetchers"),
    ] {
        assert_eq!(set(&mut caller, resource, name, "5").0, 0, "{name}");
        wait_for("the value", || {
            equal(&get(&mut caller, resource, name), &Some("5".to_owned()))
        });
        let warning = format!("{name} has no effect");
        broker
            .log()
            .await_line("the warning", |it| it.contains(&warning));
    }
    let metrics = (RESOURCE_CLIENT_METRICS, "all");
    let (code, message) = set(&mut caller, metrics, "interval.ms", "1000");
    assert_eq!(code, ErrorCode::InvalidRequest.code());
    assert_eq!(message, "client metrics (KIP-714) are not supported");
}
