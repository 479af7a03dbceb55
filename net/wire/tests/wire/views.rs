//! Checks that the hand-written Produce and Fetch views and encoders agree with the owned structs.

use bytes::Bytes;
use proptest::prelude::*;
use types::ids::TopicId;
use wire::Message;
use wire::frame::Part;
use wire::messages::leader::{LeaderIdAndEpoch, NodeEndpoint};
use wire::messages::topic::TopicRef;
use wire::messages::{fetch, produce};

use crate::sample::{self, HARMLESS};
use crate::served::{self, Served};

fn named(name: &str) -> Served {
    let mut all = served::all().into_iter();
    all.find(|message| message.name == name).unwrap()
}

/// Converts a topic reference to the name and ID fields of the owned structs.
fn owned(topic: TopicRef<'_>) -> (String, TopicId) {
    match topic {
        TopicRef::Name(name) => (name.into_owned(), TopicId::ZERO),
        TopicRef::Id(id) => (String::new(), id),
    }
}

fn topic_ref_for(version: i16, name: &str, id: TopicId) -> TopicRef<'_> {
    if version >= 13 {
        TopicRef::Id(id)
    } else {
        TopicRef::Name(name.into())
    }
}

/// Converts a view to the owned request.
fn produce_request(view: &produce::RequestView) -> produce::Request {
    let topics = view.topics().map(|topic| {
        let (name, topic_id) = owned(topic.topic);
        let partitions = topic.partitions.map(|partition| produce::PartitionData {
            index: partition.index,
            records: partition.records,
        });
        produce::TopicData {
            name,
            topic_id,
            partition_data: partitions.collect(),
        }
    });
    produce::Request {
        transactional_id: view.transactional_id().map(String::from),
        acks: view.acks(),
        timeout_ms: view.timeout_ms(),
        topic_data: topics.collect(),
    }
}

/// Converts a view to the owned request. The view drops the cluster ID, so the caller supplies it.
fn fetch_request(view: &fetch::RequestView, cluster_id: Option<String>) -> fetch::Request {
    let topics = view.topics().map(|topic| {
        let (name, topic_id) = owned(topic.topic);
        fetch::Topic {
            topic: name,
            topic_id,
            partitions: topic.partitions.collect(),
        }
    });
    let forgotten = view.forgotten().map(|topic| {
        let (name, topic_id) = owned(topic.topic);
        fetch::ForgottenTopic {
            topic: name,
            topic_id,
            partitions: topic.partitions.collect(),
        }
    });
    let (mut replica_id, mut replica_state) = (-1, fetch::ReplicaState::default());
    if view.version() >= 15 {
        replica_state = view.replica().clone();
    } else {
        replica_id = view.replica().replica_id;
    }
    fetch::Request {
        replica_id,
        max_wait_ms: view.max_wait_ms(),
        min_bytes: view.min_bytes(),
        max_bytes: view.max_bytes(),
        isolation_level: view.isolation_level(),
        session_id: view.session_id(),
        session_epoch: view.session_epoch(),
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
        rack_id: view.rack_id().into(),
        cluster_id,
        replica_state,
    }
}

fn check_produce(body: &Bytes, version: i16) {
    let owned = produce::Request::decode(body, version);
    let view = produce::RequestView::parse(body.clone(), version);
    assert_eq!(
        view.is_ok(),
        owned.is_ok(),
        "v{version}: {view:?} {owned:?}"
    );
    if let (Ok(view), Ok(mut owned)) = (view, owned) {
        assert_eq!(produce_request(&view), owned, "v{version}");
        assert_eq!(view.topics().len(), owned.topic_data.len());
        for topic in &mut owned.topic_data {
            for partition in &mut topic.partition_data {
                partition.records = None;
            }
        }
        assert_eq!(produce_request(&view.without_records()), owned);
    }
}

fn check_fetch(body: &Bytes, version: i16) {
    let owned = fetch::Request::decode(body, version);
    let view = fetch::RequestView::parse(body.clone(), version);
    assert_eq!(
        view.is_ok(),
        owned.is_ok(),
        "v{version}: {view:?} {owned:?}"
    );
    if let (Ok(view), Ok(owned)) = (view, owned) {
        assert_eq!(
            fetch_request(&view, owned.cluster_id.clone()),
            owned,
            "v{version}"
        );
    }
}

/// Asserts that the view and the owned struct encode the same response.
fn check_produce_response(view: &produce::RequestView, seed: i64) {
    let leaders = view.version() >= 10;
    let endpoints: Vec<NodeEndpoint> = (0..i32::from(leaders))
        .map(|node_id| NodeEndpoint {
            node_id,
            host: "h".into(),
            port: 9092,
            rack: None,
        })
        .collect();
    let mut outcomes = Vec::new();
    let mut responses = Vec::new();
    for topic in view.topics() {
        let (name, topic_id) = owned(topic.topic);
        let partition_responses: Vec<_> = topic
            .partitions
            .map(|partition| produce::PartitionResponse {
                index: partition.index,
                base_offset: seed,
                error_message: Some("reason".into()),
                current_leader: LeaderIdAndEpoch {
                    leader_id: if leaders { 5 } else { -1 },
                    leader_epoch: -1,
                },
                ..produce::PartitionResponse::default()
            })
            .collect();
        outcomes.extend(partition_responses.clone());
        responses.push(produce::TopicResponse {
            name,
            topic_id,
            partition_responses,
        });
    }
    let encoded = view
        .encode_response(&outcomes, 9, &endpoints)
        .unwrap()
        .into_bytes();
    let response = produce::Response {
        responses,
        throttle_time_ms: 9,
        node_endpoints: endpoints,
    };
    let version = view.version();
    assert_eq!(
        encoded,
        response.encode(version).unwrap().into_bytes(),
        "v{version}"
    );
}

/// Encodes a response with `ResponseWriter`, splitting each partition's records into two payloads.
fn fetch_response(response: &fetch::Response, version: i16) -> Vec<Part<Bytes>> {
    let head = fetch::ResponseHead {
        throttle_time_ms: response.throttle_time_ms,
        error_code: response.error_code,
        session_id: response.session_id,
    };
    let mut writer = fetch::ResponseWriter::new(version, head, response.responses.len()).unwrap();
    for topic in &response.responses {
        let topic_ref = topic_ref_for(version, &topic.topic, topic.topic_id);
        writer.topic(&topic_ref, topic.partitions.len()).unwrap();
        for partition in &topic.partitions {
            let head = fetch::PartitionHead {
                index: partition.partition_index,
                error_code: partition.error_code,
                high_watermark: partition.high_watermark,
                last_stable_offset: partition.last_stable_offset,
                log_start_offset: partition.log_start_offset,
                aborted_transactions: partition.aborted_transactions.clone(),
                preferred_read_replica: partition.preferred_read_replica,
                diverging_epoch: partition.diverging_epoch.clone(),
                current_leader: partition.current_leader.clone(),
            };
            let records = partition.records.clone().unwrap_or_default();
            let middle = records.len() / 2;
            let halves = [records.slice(..middle), records.slice(middle..)];
            let payloads = halves.map(|half| (half.clone(), half.len()));
            writer.partition(&head, payloads).unwrap();
        }
    }
    writer.finish(&response.node_endpoints, |it| it).unwrap()
}

fn check_fetch_response(body: &Bytes, version: i16) {
    let mut response = fetch::Response::decode(body, version).unwrap();
    for topic in &mut response.responses {
        for partition in &mut topic.partitions {
            // The writer never emits null records or snapshot IDs.
            partition.records.get_or_insert_default();
            partition.snapshot_id = fetch::SnapshotId::default();
        }
    }
    let parts = fetch_response(&response, version);
    let mut bytes = Vec::new();
    for part in &parts {
        match part {
            Part::Bytes(made) => bytes.extend_from_slice(made),
            Part::Payload(records, size) => {
                assert_eq!(records.len(), *size);
                bytes.extend_from_slice(records);
            }
        }
    }
    let size: usize = parts.iter().map(Part::size_bytes).sum();
    assert_eq!(size, bytes.len());
    assert_eq!(
        bytes,
        response.encode_response(version).unwrap().into_bytes(),
        "v{version}"
    );
}

#[test]
fn the_fetch_writer_replaces_an_error_code_that_the_version_lacks() {
    let partition = fetch::PartitionResponse {
        error_code: 78,
        records: Some(Bytes::new()),
        ..Default::default()
    };
    let topic = fetch::TopicResponse {
        partitions: vec![partition],
        ..Default::default()
    };
    let response = fetch::Response {
        responses: vec![topic],
        ..Default::default()
    };
    for (version, expected) in [(4, 6), (10, 6), (11, 78)] {
        check_fetch_response(&response.encode(version).unwrap().into_bytes(), version);
        let sent = response.encode_response(version).unwrap().into_bytes();
        let sent = fetch::Response::decode(&sent, version).unwrap();
        assert_eq!(sent.responses[0].partitions[0].error_code, expected);
    }
}

#[test]
fn views_match_owned_structs_on_fully_populated_messages() {
    let entropy = sample::rich_entropy();
    for version in 3..=13 {
        let body = sample::sample(&named("ProduceRequest"), version, &entropy).body;
        check_produce(&body, version);
        let view = produce::RequestView::parse(body, version).unwrap();
        assert!(view.topics().len() > 0);
        check_produce_response(&view, 7);
    }
    for version in 4..=18 {
        let body = sample::sample(&named("FetchRequest"), version, &entropy).body;
        check_fetch(&body, version);
        let body = sample::sample(&named("FetchResponse"), version, &entropy).body;
        check_fetch_response(&body, version);
    }
}

#[test]
fn views_match_owned_structs_on_non_canonical_encodings() {
    let entropy = sample::rich_entropy();
    for quirk in HARMLESS {
        for version in 3..=13 {
            let body = sample::quirky(&named("ProduceRequest"), version, &entropy, quirk).body;
            check_produce(&body, version);
            check_produce_response(&produce::RequestView::parse(body, version).unwrap(), 7);
        }
        for version in 4..=18 {
            let body = sample::quirky(&named("FetchRequest"), version, &entropy, quirk).body;
            check_fetch(&body, version);
            assert!(fetch::RequestView::parse(body, version).is_ok());
        }
    }
}

#[test]
fn the_replica_state_tag_is_rejected_before_version_15() {
    let request = fetch::Request {
        replica_id: 8,
        ..fetch::Request::default()
    };
    let body = request.encode(14).unwrap().into_bytes();
    let (none, fields) = body.split_last().unwrap();
    assert_eq!(*none, 0, "the body ends in its count of tagged fields");
    // Tag 1 holds replica 9 with epoch 0 and no nested tagged fields.
    let follower = [1, 1, 13, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let body = Bytes::from([fields, &follower].concat());
    assert!(fetch::RequestView::parse(body.clone(), 14).is_err());
    assert!(fetch::Request::decode(&body, 14).is_err());
}

#[test]
fn records_of_a_view_share_the_memory_of_its_frame() {
    let body = sample::sample(&named("ProduceRequest"), 9, &sample::rich_entropy()).body;
    let view = produce::RequestView::parse(body.clone(), 9).unwrap();
    let records = view
        .topics()
        .flat_map(|topic| topic.partitions)
        .filter_map(|partition| partition.records);
    let frame = body.as_ptr_range();
    let mut count = 0;
    for records in records.filter(|records| !records.is_empty()) {
        assert!(frame.contains(&records.as_ptr()));
        count += 1;
    }
    assert!(count > 0);
}

#[test]
fn unsupported_versions_are_rejected() {
    for version in [-1, 0, 2, 14] {
        let body = Bytes::from_static(&[0; 64]);
        assert!(produce::RequestView::parse(body, version).is_err());
    }
    for version in [-1, 3, 19] {
        let body = Bytes::from_static(&[0; 64]);
        assert!(fetch::RequestView::parse(body, version).is_err());
        let head = fetch::ResponseHead::default();
        assert!(fetch::ResponseWriter::<Bytes>::new(version, head, 0).is_err());
    }
}

#[test]
#[should_panic(expected = "as many topics as declared")]
fn finishing_a_response_without_a_declared_topic_panics() {
    let head = fetch::ResponseHead::default();
    let writer = fetch::ResponseWriter::<Bytes>::new(4, head, 1).unwrap();
    let _parts = writer.finish(&[], |it| it);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn views_match_owned_structs_on_generated_messages(
        entropy in proptest::collection::vec(any::<u8>(), 0..300),
        position in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
        truncated in any::<proptest::sample::Index>(),
    ) {
        let damaged = |body: &Bytes| {
            let mut bytes = body.to_vec();
            let position = position.index(bytes.len());
            bytes[position] = byte;
            Bytes::from(bytes)
        };
        for version in 3..=13 {
            let body = sample::sample(&named("ProduceRequest"), version, &entropy).body;
            check_produce(&body, version);
            check_produce(&damaged(&body), version);
            check_produce(&body.slice(..truncated.index(body.len())), version);
            check_produce_response(&produce::RequestView::parse(body, version).unwrap(), -1);
        }
        for version in 4..=18 {
            let body = sample::sample(&named("FetchRequest"), version, &entropy).body;
            check_fetch(&body, version);
            check_fetch(&damaged(&body), version);
            check_fetch(&body.slice(..truncated.index(body.len())), version);
            let body = sample::sample(&named("FetchResponse"), version, &entropy).body;
            check_fetch_response(&body, version);
        }
    }
}
