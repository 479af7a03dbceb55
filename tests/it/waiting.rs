//! Tests of when a fetch waits for data and when it returns.

use std::net::SocketAddr;

use types::ErrorCode;
use wire::messages::{create_topics, fetch};

use crate::support::requests::{create_topic, produce_request};
use crate::support::{Caller, Node, Scratch};

/// Longer than any test timeout, so a fetch that waits this long fails the test.
const FOREVER_MS: i32 = 600_000;

/// A Fetch version that has sessions but no topic IDs.
const VERSION: i16 = 9;

/// Returns a fetch that waits for at least one byte from these topics, partitions and offsets.
fn long_poll(partitions: &[(&str, i32, i64)]) -> fetch::Request {
    let topic = |&(topic, partition, fetch_offset): &(&str, i32, i64)| fetch::Topic {
        topic: topic.to_owned(),
        partitions: vec![fetch::Partition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..fetch::Partition::default()
        }],
        ..fetch::Topic::default()
    };
    fetch::Request {
        max_wait_ms: FOREVER_MS,
        min_bytes: 1,
        topics: partitions.iter().map(topic).collect(),
        ..fetch::Request::default()
    }
}

/// Returns each partition's error code and whether it has records, in response order.
fn outcomes(response: &fetch::Response) -> Vec<(i16, bool)> {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let has_records =
        |it: &fetch::PartitionResponse| it.records.as_ref().is_some_and(|it| !it.is_empty());
    partitions
        .map(|it| (it.error_code, has_records(it)))
        .collect()
}

fn produce(address: SocketAddr, topic: &str) {
    let produced = Caller::new(address, "producer").call(&produce_request(topic, b"value"), 9);
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn a_fetch_without_valid_partitions_returns_immediately() {
    let scratch = Scratch::new("fetch-nothing");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "consumer");
    create_topic(&mut caller, "quiet", 1);
    assert_eq!(outcomes(&caller.call(&long_poll(&[]), VERSION)), []);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let response = caller.call(&long_poll(&[("nowhere", 0, 0)]), VERSION);
    assert_eq!(outcomes(&response), [(unknown, false)]);

    // A closing consumer ends its session with a fetch that has no partitions. That fetch must not
    // wait.
    let open = fetch::Request {
        max_wait_ms: 0,
        session_epoch: 0,
        ..long_poll(&[("quiet", 0, 0)])
    };
    let session_id = caller.call(&open, VERSION).session_id;
    assert_ne!(session_id, 0);
    let close = fetch::Request {
        session_id,
        session_epoch: -1,
        ..long_poll(&[])
    };
    assert_eq!(outcomes(&caller.call(&close, VERSION)), []);

    // Forgetting the last partition ends a session.
    let session_id = caller.call(&open, VERSION).session_id;
    let forget = fetch::Request {
        session_id,
        session_epoch: 1,
        forgotten_topics_data: vec![fetch::ForgottenTopic {
            topic: "quiet".to_owned(),
            partitions: vec![0],
            ..fetch::ForgottenTopic::default()
        }],
        ..long_poll(&[])
    };
    let response = caller.call(&forget, VERSION);
    assert_eq!((response.error_code, response.session_id), (0, 0));
}

#[test]
fn an_unknown_partition_does_not_end_the_wait_for_others() {
    let scratch = Scratch::new("fetch-unknown");
    let broker = Node::dev(scratch.path())
        .set("auto.create.topics.enable=false")
        .start();
    let mut caller = Caller::new(broker.address(), "consumer");
    create_topic(&mut caller, "quiet", 1);
    let unknown = (ErrorCode::UnknownTopicOrPartition.code(), false);
    for (offset, other) in [("nowhere", 0), ("quiet", 7), ("quiet", -1)]
        .into_iter()
        .enumerate()
    {
        let offset = i64::try_from(offset).unwrap();
        caller.send(
            &long_poll(&[("quiet", 0, offset), (other.0, other.1, 0)]),
            VERSION,
        );
        produce(broker.address(), "quiet");
        let response = caller.receive::<fetch::Request>(VERSION);
        assert_eq!(outcomes(&response), [(0, true), unknown], "{other:?}");
    }
}

#[test]
fn a_partition_error_is_returned_immediately() {
    let scratch = Scratch::new("fetch-wrong");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "consumer");
    create_topic(&mut caller, "quiet", 1);
    create_topic(&mut caller, "other", 1);
    let out_of_range = ErrorCode::OffsetOutOfRange.code();
    for offset in [1, -5] {
        let response = caller.call(
            &long_poll(&[("quiet", 0, 0), ("other", 0, offset)]),
            VERSION,
        );
        assert_eq!(outcomes(&response), [(0, false), (out_of_range, false)]);
    }
    let mut newer = long_poll(&[("quiet", 0, 0), ("other", 0, 0)]);
    newer.topics[1].partitions[0].current_leader_epoch = 99;
    let response = caller.call(&newer, VERSION);
    let code = ErrorCode::UnknownLeaderEpoch.code();
    assert_eq!(outcomes(&response), [(0, false), (code, false)]);
}

#[test]
fn a_repeated_partition_appears_once_in_the_response() {
    let scratch = Scratch::new("fetch-twice");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "consumer");
    create_topic(&mut caller, "twice", 1);
    produce(broker.address(), "twice");
    // The last entry wins.
    let response = caller.call(&long_poll(&[("twice", 0, 1), ("twice", 0, 0)]), VERSION);
    assert_eq!(outcomes(&response), [(0, true)]);
}

#[test]
fn the_first_batch_is_sent_whatever_the_limits() {
    let scratch = Scratch::new("fetch-limits");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "consumer");
    create_topic(&mut caller, "one", 1);
    produce(broker.address(), "one");
    for limit in [0, 1] {
        let mut fetch = long_poll(&[("one", 0, 0)]);
        fetch.max_bytes = limit;
        fetch.topics[0].partitions[0].partition_max_bytes = limit;
        assert_eq!(
            outcomes(&caller.call(&fetch, VERSION)),
            [(0, true)],
            "{limit}"
        );
    }
}

#[test]
fn a_fetch_above_the_high_watermark_is_empty_and_not_an_error() {
    let scratch = Scratch::new("fetch-behind");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "consumer");
    let created = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: "fast".to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            configs: vec![create_topics::Config {
                name: "durability".to_owned(),
                value: Some("os".to_owned()),
            }],
            ..create_topics::Topic::default()
        }],
        ..create_topics::Request::default()
    };
    assert_eq!(caller.call(&created, 5).topics[0].error_code, 0);
    // Each record is acknowledged before it is synced, and is not readable until then.
    for end in 1..=200 {
        let produced = caller.call(&produce_request("fast", b"value"), 9);
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        let probe = fetch::Request {
            max_wait_ms: 0,
            ..long_poll(&[("fast", 0, end)])
        };
        assert_eq!(
            outcomes(&caller.call(&probe, VERSION)),
            [(0, false)],
            "offset {end}"
        );
    }
}
