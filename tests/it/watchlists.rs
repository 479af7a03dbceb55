//! Consecutive fetches on one connection see every change, and cost few requests between shards.

use types::ErrorCode;
use wire::messages::{delete_records, delete_topics, fetch};

use crate::support::admin::{get, sample};
use crate::support::requests::{create_topic, produce_request};
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

const TOPIC: &str = "watched";
const PARTITIONS: i32 = 16;

/// Longer than any test timeout, so a fetch that waits this long fails the test.
const FOREVER_MS: i32 = 600_000;

/// A Fetch version that has sessions but no topic IDs.
const VERSION: i16 = 11;

/// Starts a node with four shards and one topic, and connects a producer.
fn start(name: &str) -> (Scratch, Node, Caller) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path()).cores(4).admin().start();
    let mut producer = Caller::new(broker.address(), "producer");
    create_topic(&mut producer, TOPIC, PARTITIONS);
    (scratch, broker, producer)
}

fn produce(producer: &mut Caller, partition: i32) {
    let mut request = produce_request(TOPIC, b"value");
    request.topic_data[0].partition_data[0].index = partition;
    let response = producer.call(&request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Returns a fetch of every partition from offset 0.
fn fetch_all(max_wait_ms: i32) -> fetch::Request {
    let partition = |partition| fetch::Partition {
        partition,
        partition_max_bytes: 1 << 20,
        ..fetch::Partition::default()
    };
    fetch::Request {
        max_wait_ms,
        min_bytes: 1,
        topics: vec![fetch::Topic {
            topic: TOPIC.to_owned(),
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..fetch::Topic::default()
        }],
        ..fetch::Request::default()
    }
}

fn results(response: &fetch::Response) -> impl Iterator<Item = &fetch::PartitionResponse> {
    response.responses.iter().flat_map(|it| &it.partitions)
}

/// Returns the partitions that have records, and moves their fetch offsets past them.
fn consume(request: &mut fetch::Request, response: &fetch::Response) -> Vec<i32> {
    let mut found = Vec::new();
    for result in results(response) {
        assert_eq!(result.error_code, 0);
        if result.records.as_ref().is_some_and(|it| !it.is_empty()) {
            let mut partitions = request.topics[0].partitions.iter_mut();
            let asked = partitions.find(|it| it.partition == result.partition_index);
            asked.unwrap().fetch_offset = result.high_watermark;
            found.push(result.partition_index);
        }
    }
    found
}

/// Sums the samples whose line starts with `name` and contains `label`.
fn metric(broker: &Node, name: &str, label: &str) -> f64 {
    let (_, page) = get(broker.admin(), "/metrics");
    let lines = page
        .lines()
        .filter(|it| it.starts_with(name) && it.contains(label));
    let values: Vec<f64> = lines
        .map(|it| it.rsplit(' ').next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(values.len(), 4, "one for each shard");
    values.iter().sum()
}

#[test]
fn a_fetch_that_starts_after_an_acknowledgement_finds_the_record() {
    let (_scratch, broker, mut producer) = start("watch-acknowledged");
    for (session_epoch, isolation_level) in [(-1, 0), (0, 0), (-1, 1)] {
        let mut consumer = Caller::new(broker.address(), "consumer");
        let mut request = fetch::Request {
            session_epoch,
            isolation_level,
            ..fetch_all(0)
        };
        let first = consumer.call(&request, VERSION);
        consume(&mut request, &first);
        request.session_id = first.session_id;
        assert_eq!(first.session_id != 0, session_epoch == 0);
        for partition in (0..PARTITIONS).cycle().take(64) {
            produce(&mut producer, partition);
            request.session_epoch += i32::from(session_epoch == 0);
            request.topics[0].partitions.rotate_left(1);
            let response = consumer.call(&request, VERSION);
            assert_eq!(consume(&mut request, &response), [partition]);
            let expected = if session_epoch == 0 { 1 } else { 16 };
            assert_eq!(results(&response).count(), expected);
        }
    }
}

#[test]
fn a_record_costs_a_waiting_consumer_about_one_request_between_shards() {
    let (_scratch, broker, mut producer) = start("watch-requests");
    let mut consumer = Caller::new(broker.address(), "consumer");
    consumer.call(&fetch_all(0), VERSION);
    let requests = || metric(&broker, "riverrun_shard_requests_total", "");
    let (mut request, before) = (fetch_all(FOREVER_MS), requests());
    for partition in (0..PARTITIONS).cycle().take(160) {
        consumer.send(&request, VERSION);
        produce(&mut producer, partition);
        let response = consumer.receive::<fetch::Request>(VERSION);
        assert_eq!(consume(&mut request, &response), [partition]);
    }
    // Three quarters of the records are on another shard, for the producer and for the consumer.
    let per_record = (requests() - before) / 160.0;
    assert!(per_record <= 2.0, "{per_record}");
}

#[test]
fn batches_of_any_size_count_once_as_sent_to_a_waiting_consumer() {
    let (_scratch, broker, mut producer) = start("watch-sent");
    let mut consumer = Caller::new(broker.address(), "consumer");
    let (mut request, mut received) = (fetch_all(FOREVER_MS), 0);
    for (partition, size) in (0..PARTITIONS).zip([100, 100, 40_000].into_iter().cycle()) {
        consumer.send(&request, VERSION);
        let mut batch = produce_request(TOPIC, &vec![7; size]);
        batch.topic_data[0].partition_data[0].index = partition;
        producer.call(&batch, 9);
        let response = consumer.receive::<fetch::Request>(VERSION);
        assert_eq!(consume(&mut request, &response), [partition]);
        let records = results(&response).filter_map(|it| it.records.as_ref());
        received += records.map(bytes::Bytes::len).sum::<usize>();
        // A delivery that was read with an earlier limit is discarded.
        request.max_bytes = 500_000 + partition / 2;
    }
    let (_, page) = get(broker.admin(), "/metrics");
    let sent = sample(&page, "riverrun_topic_sent_bytes_total{topic=\"watched\"}");
    assert_eq!(sent.to_string(), received.to_string());
}

#[test]
fn a_partition_that_was_left_out_returns_what_it_got_meanwhile() {
    let (_scratch, broker, mut producer) = start("watch-paused");
    let mut consumer = Caller::new(broker.address(), "consumer");
    consumer.call(&fetch_all(0), VERSION);
    let mut request = fetch_all(FOREVER_MS);
    for _ in 0..4 {
        let paused = request.topics[0].partitions.remove(0);
        let active = request.topics[0].partitions[0].partition;
        consumer.send(&request, VERSION);
        produce(&mut producer, paused.partition);
        produce(&mut producer, active);
        let response = consumer.receive::<fetch::Request>(VERSION);
        assert_eq!(consume(&mut request, &response), [active]);
        let expected = [paused.partition];
        request.topics[0].partitions.push(paused);
        let response = consumer.call(&request, VERSION);
        assert_eq!(consume(&mut request, &response), expected);
    }
}

#[test]
fn a_fetch_sees_deleted_records_and_a_recreated_topic() {
    let (_scratch, broker, mut producer) = start("watch-deleted");
    let mut consumer = Caller::new(broker.address(), "consumer");
    let mut request = fetch_all(0);
    produce(&mut producer, 0);
    let response = consumer.call(&request, VERSION);
    assert_eq!(consume(&mut request, &response), [0]);

    let deletion = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![delete_records::Partition {
                partition_index: 0,
                offset: 1,
            }],
        }],
        timeout_ms: 30_000,
    };
    assert_eq!(
        producer.call(&deletion, 1).topics[0].partitions[0].error_code,
        0
    );
    let response = consumer.call(&request, VERSION);
    assert_eq!(response.responses[0].partitions[0].log_start_offset, 1);

    request.max_wait_ms = FOREVER_MS;
    consumer.send(&request, VERSION);
    let deletion = delete_topics::Request {
        topic_names: vec![TOPIC.to_owned()],
        timeout_ms: 30_000,
        ..delete_topics::Request::default()
    };
    assert_eq!(producer.call(&deletion, 4).responses[0].error_code, 0);
    let response = consumer.receive::<fetch::Request>(VERSION);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert!(results(&response).any(|it| it.error_code == unknown));

    create_topic(&mut producer, TOPIC, PARTITIONS);
    let response = consumer.call(&request, VERSION);
    let out_of_range = ErrorCode::OffsetOutOfRange.code();
    assert_eq!(response.responses[0].partitions[0].error_code, out_of_range);
}

#[test]
fn a_watchlist_is_charged_until_its_connection_closes() {
    let (_scratch, broker, _producer) = start("watch-memory");
    let used = || metric(&broker, "riverrun_memory_pool_used_bytes", "\"watchlists\"");
    let mut consumer = Caller::new(broker.address(), "consumer");
    consumer.call(&fetch_all(0), VERSION);
    assert!(used() > 0.0);
    drop(consumer);
    wait_for("the watchlist to be released", || {
        such_that(used(), |it| *it <= 0.0)
    });
}

#[test]
fn a_fetch_with_a_minimum_reads_again_only_once_it_is_reached() {
    let (_scratch, broker, mut producer) = start("watch-minimum");
    let total = |name: &str| {
        let (_, page) = get(broker.admin(), "/metrics");
        let lines = page.lines().filter(|it| it.starts_with(name));
        lines.map(|it| sample(it, "")).sum::<f64>()
    };
    let read = || total("riverrun_read_bytes_total{");
    produce(&mut producer, 0);
    let size = total("riverrun_topic_received_bytes_total{");
    let mut consumer = Caller::new(broker.address(), "consumer");
    let mut request = fetch_all(FOREVER_MS);
    request.min_bytes = format!("{}", 40.0 * size).parse().unwrap();
    consumer.send(&request, VERSION);
    wait_for("the first read", || read() >= size);
    for number in 1..39 {
        produce(&mut producer, number % PARTITIONS);
    }
    assert!(!consumer.has_response());
    produce(&mut producer, 1);
    let response = consumer.receive::<fetch::Request>(VERSION);
    assert_eq!(consume(&mut request, &response).len(), 16);
    // Records that arrive during the first read count twice, which can cause one early wake-up.
    assert!(
        read() <= 82.0 * size,
        "{} bytes in batches of {size}",
        read()
    );
    let sent = total("riverrun_topic_sent_bytes_total{");
    assert_eq!(sent.to_bits(), (40.0 * size).to_bits());
}

#[test]
fn a_partition_with_more_records_than_fit_counts_with_its_whole_limit() {
    let (_scratch, broker, mut producer) = start("watch-limit");
    let mut request = fetch_all(FOREVER_MS);
    request.min_bytes = 200;
    request.topics[0].partitions[0].partition_max_bytes = 200;
    let mut consumer = Caller::new(broker.address(), "consumer");
    consumer.send(&request, VERSION);
    (0..3).for_each(|_| produce(&mut producer, 0));
    let response = consumer.receive::<fetch::Request>(VERSION);
    let size = results(&response)
        .next()
        .unwrap()
        .records
        .as_ref()
        .unwrap()
        .len();
    assert!((100..200).contains(&size), "{size}");
}

#[test]
fn a_first_batch_above_its_partitions_limit_counts_in_full() {
    let (_scratch, broker, mut producer) = start("watch-first-batch");
    let mut request = fetch_all(FOREVER_MS);
    request.min_bytes = 50;
    request.topics[0].partitions[0].partition_max_bytes = 0;
    let mut consumer = Caller::new(broker.address(), "consumer");
    consumer.send(&request, VERSION);
    produce(&mut producer, 0);
    let response = consumer.receive::<fetch::Request>(VERSION);
    assert_eq!(consume(&mut request, &response), [0]);
}

#[test]
fn partitions_that_a_session_no_longer_names_report_records_and_errors() {
    let (_scratch, broker, mut producer) = start("watch-resting");
    let mut consumer = Caller::new(broker.address(), "consumer");
    let mut all = fetch::Request {
        session_epoch: 0,
        ..fetch_all(0)
    };
    let session_id = consumer.call(&all, VERSION).session_id;
    let mut request = fetch::Request {
        session_id,
        session_epoch: 0,
        topics: Vec::new(),
        ..fetch_all(0)
    };
    for partition in (0..PARTITIONS).cycle().take(48) {
        produce(&mut producer, partition);
        request.session_epoch += 1;
        let response = consumer.call(&request, VERSION);
        assert_eq!(consume(&mut all, &response), [partition]);
        request.topics.clone_from(&all.topics);
        let named = &mut request.topics[0].partitions;
        named.retain(|it| it.partition == partition);
    }
    request.session_epoch += 1;
    assert_eq!(results(&consumer.call(&request, VERSION)).count(), 0);
    let deletion = delete_topics::Request {
        topic_names: vec![TOPIC.to_owned()],
        timeout_ms: 10_000,
        ..delete_topics::Request::default()
    };
    assert_eq!(producer.call(&deletion, 5).responses[0].error_code, 0);
    request.topics.clear();
    request.session_epoch += 1;
    let response = consumer.call(&request, VERSION);
    let errors: Vec<_> = results(&response).map(|it| it.error_code).collect();
    assert_eq!(errors, [ErrorCode::UnknownTopicOrPartition.code(); 16]);
}

#[test]
fn a_partition_that_a_session_has_forgotten_wakes_no_fetch() {
    let (_scratch, broker, mut producer) = start("watch-forgotten");
    let mut consumer = Caller::new(broker.address(), "consumer");
    let all = fetch::Request {
        session_epoch: 0,
        ..fetch_all(0)
    };
    let request = fetch::Request {
        session_id: consumer.call(&all, VERSION).session_id,
        session_epoch: 1,
        topics: Vec::new(),
        forgotten_topics_data: vec![fetch::ForgottenTopic {
            topic: TOPIC.to_owned(),
            partitions: (1..PARTITIONS).collect(),
            ..fetch::ForgottenTopic::default()
        }],
        ..fetch_all(FOREVER_MS)
    };
    consumer.send(&request, VERSION);
    let requests = || metric(&broker, "riverrun_shard_requests_total", "");
    let before = requests();
    for partition in (1..PARTITIONS).cycle().take(300) {
        produce(&mut producer, partition);
    }
    // Three quarters of the records are on another shard than the producer.
    let per_record = (requests() - before) / 300.0;
    assert!(per_record <= 1.1, "{per_record}");
    produce(&mut producer, 0);
    let response = consumer.receive::<fetch::Request>(VERSION);
    assert_eq!(consume(&mut fetch_all(0), &response), [0]);
}
