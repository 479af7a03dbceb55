//! Tests the producer against a model broker that drops requests, returns errors and checks
//! sequence numbers as Kafka does.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proptest::prelude::*;
use record::{Batch, Compression, NewRecord, Records, decompress};
use types::{ByteCount, ErrorCode, Monotonic, ProducerEpoch, ProducerId, TimestampMs, TopicId};
use wire::messages::{metadata, produce};

use super::*;
use crate::metadata::Metadata;

const PARTITIONS: i32 = 3;

fn cluster() -> Metadata {
    cluster_after(0)
}

fn cluster_after(elections: i32) -> Metadata {
    let partition = |partition_index| metadata::Partition {
        partition_index,
        leader_id: (partition_index + elections) % 2,
        ..Default::default()
    };
    let broker = |node_id| metadata::Broker {
        node_id,
        port: 9092,
        ..Default::default()
    };
    let mut cluster = Metadata::default();
    cluster.update(metadata::Response {
        brokers: vec![broker(0), broker(1)],
        topics: vec![metadata::Topic {
            name: Some("t".into()),
            topic_id: TopicId([1; 16]),
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    });
    cluster
}

fn at(milliseconds: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(milliseconds))
}

/// A model partition with its record values and producer state.
#[derive(Default)]
struct Log {
    values: Vec<u64>,
    producer: Option<ProducerId>,
    sequence_next: i32,
    /// The base sequence and base offset of the most recent batches.
    recent_batches: VecDeque<(i32, i64)>,
}

impl Log {
    fn append(&mut self, bytes: &[u8]) -> Result<i64, ErrorCode> {
        let batch = Batch::parse(bytes).unwrap();
        batch.check_crc().unwrap();
        let header = batch.header();
        if let Some(id) = header.producer_id() {
            let sequence = header.base_sequence().unwrap().get();
            if self.producer != Some(id) {
                *self = Self {
                    values: std::mem::take(&mut self.values),
                    producer: Some(id),
                    ..Self::default()
                };
            }
            if let Some((_, offset)) = self.recent_batches.iter().find(|known| known.0 == sequence)
            {
                return Ok(*offset);
            }
            if sequence != self.sequence_next {
                return Err(ErrorCode::OutOfOrderSequenceNumber);
            }
            self.sequence_next += header.record_count();
            self.recent_batches
                .push_back((sequence, i64::try_from(self.values.len()).unwrap()));
            while self.recent_batches.len() > 5 {
                self.recent_batches.pop_front();
            }
        }
        let offset = i64::try_from(self.values.len()).unwrap();
        let body = decompress(&batch, ByteCount::mib(1)).unwrap();
        for record in Records::new(header, &body) {
            let value = record.unwrap().value.unwrap();
            self.values
                .push(u64::from_be_bytes(value.try_into().unwrap()));
        }
        Ok(offset)
    }
}

/// The way the model broker treats the oldest request in flight.
#[derive(Clone, Copy, Debug)]
enum Handling {
    Served,
    /// Every partition returns this error and appends nothing.
    Refused(ErrorCode),
    /// The broker appends the records, but loses its leadership before it has committed them.
    Deposed,
    /// The connection fails, either before or after the broker appends the records.
    Lost {
        appended: bool,
    },
}

struct Fixture {
    producer: Producer,
    cluster: Metadata,
    logs: BTreeMap<i32, Log>,
    wire: VecDeque<ProducerRequest>,
    now: u64,
    pushed: BTreeMap<i32, Vec<u64>>,
    outcomes: Vec<Outcome>,
    producer_ids: i64,
}

impl Fixture {
    fn new(options: ProducerOptions) -> Self {
        Self {
            producer: Producer::new(options, 0),
            cluster: cluster(),
            logs: BTreeMap::new(),
            wire: VecDeque::new(),
            now: 0,
            pushed: BTreeMap::new(),
            outcomes: Vec::new(),
            producer_ids: 0,
        }
    }

    fn push(&mut self, partition: i32) {
        let number = self.pushed.values().map(Vec::len).sum::<usize>();
        let value = u64::try_from(number).unwrap();
        let record = NewRecord {
            timestamp: TimestampMs(1),
            key: None,
            value: Some(&value.to_be_bytes()),
            headers: &[],
        };
        let target = ("t", Some(partition));
        let taken = self
            .producer
            .push(at(self.now), &self.cluster, target, &record)
            .unwrap();
        assert_eq!(taken, RecordNumber(value));
        self.pushed.entry(partition).or_default().push(value);
    }

    fn poll(&mut self) {
        if self.producer.needs_producer_id() {
            self.producer
                .set_producer_id(ProducerId(self.producer_ids), ProducerEpoch(0));
            self.producer_ids += 1;
        }
        loop {
            let requests = self.producer.poll(at(self.now), &self.cluster);
            if requests.is_empty() {
                break;
            }
            self.wire.extend(requests);
        }
        self.outcomes
            .extend(std::iter::from_fn(|| self.producer.next_outcome()));
    }

    fn serve(&mut self, handling: Handling) {
        let Some(request) = self.wire.pop_front() else {
            return;
        };
        let serves = matches!(
            handling,
            Handling::Served | Handling::Lost { appended: true }
        );
        let mut response = produce::Response::default();
        for topic in &request.body.topic_data {
            let mut partitions = Vec::new();
            for data in &topic.partition_data {
                let log = self.logs.entry(data.index).or_default();
                let appended = match handling {
                    Handling::Refused(code) => Err(code),
                    Handling::Deposed => log
                        .append(data.records.as_ref().unwrap())
                        .and(Err(ErrorCode::NotLeaderOrFollower)),
                    _ if serves => log.append(data.records.as_ref().unwrap()),
                    _ => Err(ErrorCode::Network),
                };
                partitions.push(produce::PartitionResponse {
                    index: data.index,
                    error_code: appended.map_or_else(ErrorCode::code, |_| 0),
                    base_offset: appended.unwrap_or(-1),
                    ..Default::default()
                });
            }
            response.responses.push(produce::TopicResponse {
                topic_id: topic.topic_id,
                partition_responses: partitions,
                ..Default::default()
            });
        }
        if let Handling::Lost { .. } = handling {
            // Later requests on the same connection fail too.
            self.producer.handle_failure(at(self.now), request.id);
            let (lost, kept) = self
                .wire
                .drain(..)
                .partition(|other| other.node == request.node);
            self.wire = kept;
            let lost: VecDeque<ProducerRequest> = lost;
            for request in lost {
                self.producer.handle_failure(at(self.now), request.id);
            }
        } else {
            self.producer
                .handle_response(at(self.now), request.id, &response, &self.cluster);
        }
        self.poll();
    }

    fn finish(&mut self) {
        self.producer.flush();
        for _ in 0..10_000 {
            if self.producer.is_empty() {
                break;
            }
            self.poll();
            self.serve(Handling::Served);
            self.now += 10;
        }
        self.poll();
        assert!(self.producer.is_empty(), "every record has an outcome");
        assert_eq!(self.producer.buffered(), 0);
    }

    /// Checks that delivered records are at their reported offsets, and returns the numbers of all
    /// records that have an outcome.
    fn check_outcomes(&self) -> Vec<u64> {
        let mut seen = Vec::new();
        for outcome in &self.outcomes {
            match outcome {
                Outcome::Delivered {
                    partition,
                    base_offset,
                    records,
                    ..
                } => {
                    for (index, number) in records.iter().enumerate() {
                        seen.push(number.0);
                        let offset = base_offset.expect("the broker has acknowledged the batch");
                        let position = usize::try_from(offset).unwrap() + index;
                        assert_eq!(self.logs[partition].values[position], number.0);
                    }
                }
                Outcome::Failed { records, .. } => seen.extend(records.iter().map(|it| it.0)),
            }
        }
        seen.sort_unstable();
        seen
    }
}

fn small_batches(idempotence: Idempotence) -> ProducerOptions {
    ProducerOptions {
        idempotence,
        compression: Compression::Lz4,
        batch_size: ByteCount(61 + 2 * 40),
        linger: Duration::ZERO,
        ..Default::default()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Push(i32),
    Poll,
    Serve(Handling),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let handling = prop_oneof![
        6 => Just(Handling::Served),
        2 => Just(Handling::Refused(ErrorCode::NotLeaderOrFollower)),
        1 => Just(Handling::Deposed),
        1 => Just(Handling::Lost { appended: true }),
        1 => Just(Handling::Lost { appended: false }),
    ];
    let step = prop_oneof![
        4 => (0..PARTITIONS).prop_map(Step::Push),
        2 => Just(Step::Poll),
        3 => handling.prop_map(Step::Serve),
    ];
    proptest::collection::vec(step, 0..120)
}

fn run(fixture: &mut Fixture, steps: Vec<Step>) {
    for step in steps {
        fixture.now += 30;
        match step {
            Step::Push(partition) => fixture.push(partition),
            Step::Poll => fixture.poll(),
            Step::Serve(handling) => fixture.serve(handling),
        }
    }
    fixture.finish();
}

proptest! {
    #[test]
    fn idempotent_records_are_appended_once_and_in_order(steps in steps()) {
        let mut fixture = Fixture::new(small_batches(Idempotence::On));
        run(&mut fixture, steps);
        let count = fixture.check_outcomes().len();
        prop_assert_eq!(count, fixture.pushed.values().map(Vec::len).sum::<usize>());
        for (partition, pushed) in &fixture.pushed {
            prop_assert_eq!(&fixture.logs[partition].values, pushed);
        }
        let delivered = |it: &Outcome| matches!(it, Outcome::Delivered { .. });
        prop_assert!(fixture.outcomes.iter().all(delivered), "{:?}", fixture.outcomes);
    }

    #[test]
    fn non_idempotent_records_are_appended_at_least_once_and_in_order(steps in steps()) {
        let mut fixture = Fixture::new(small_batches(Idempotence::Off));
        run(&mut fixture, steps);
        fixture.check_outcomes();
        for (partition, pushed) in &fixture.pushed {
            // A batch may be duplicated, but the last copies must be in the original order.
            let mut values = fixture.logs[partition].values.clone();
            values.reverse();
            let mut last_time = Vec::new();
            for value in values {
                if !last_time.contains(&value) {
                    last_time.push(value);
                }
            }
            last_time.reverse();
            prop_assert_eq!(&last_time, pushed);
        }
    }
}

#[test]
fn a_fatal_error_resets_the_sequence_and_later_batches_succeed() {
    let mut fixture = Fixture::new(small_batches(Idempotence::On));
    for _ in 0..24 {
        fixture.push(0);
    }
    fixture.poll();
    assert_eq!(fixture.wire.len(), 5, "five batches are in flight");
    fixture.serve(Handling::Refused(ErrorCode::MessageTooLarge));
    fixture.finish();
    assert_eq!(
        fixture.producer_ids, 2,
        "a new producer id starts a new sequence"
    );
    let failed: Vec<_> = fixture
        .outcomes
        .iter()
        .filter_map(|outcome| match outcome {
            Outcome::Failed {
                records, refusal, ..
            } => Some((records.len(), refusal.known())),
            Outcome::Delivered { .. } => None,
        })
        .collect();
    let [(lost, Some(ErrorCode::MessageTooLarge))] = failed[..] else {
        panic!("expected one failed batch: {failed:?}")
    };
    assert_eq!(fixture.logs[&0].values, fixture.pushed[&0][lost..]);
    assert_eq!(fixture.check_outcomes().len(), 24);
}

#[test]
fn a_batch_that_a_former_leader_has_appended_is_not_repeated_under_a_new_producer_id() {
    let mut fixture = Fixture::new(small_batches(Idempotence::On));
    for partition in [0, 1] {
        fixture.push(partition);
        fixture.poll();
    }
    fixture.serve(Handling::Deposed);
    fixture.serve(Handling::Refused(ErrorCode::MessageTooLarge));
    fixture.finish();
    assert_eq!(fixture.logs[&0].values, [0]);
    for outcome in &fixture.outcomes {
        let Outcome::Failed {
            partition,
            is_ambiguous,
            ..
        } = *outcome
        else {
            panic!("expected a failure: {outcome:?}")
        };
        assert_eq!(is_ambiguous, partition == 0);
    }
    assert_eq!(fixture.check_outcomes(), [0, 1]);
}

#[test]
fn a_batch_that_a_later_one_has_overtaken_is_not_reported_as_delivered() {
    let mut fixture = Fixture::new(small_batches(Idempotence::On));
    for _ in 0..3 {
        fixture.push(0);
        fixture.poll();
    }
    assert_eq!(fixture.wire.len(), 3);
    for _ in 0..2 {
        fixture.serve(Handling::Refused(ErrorCode::NotEnoughReplicas));
    }
    // A partition that does not know the producer accepts its third batch.
    let log = fixture.logs.entry(0).or_default();
    (log.producer, log.sequence_next) = (Some(ProducerId(0)), 2);
    fixture.finish();
    assert_eq!(fixture.logs[&0].values, [2]);
    let failed = fixture
        .outcomes
        .iter()
        .map(|it| matches!(it, Outcome::Failed { .. }));
    assert_eq!(failed.collect::<Vec<_>>(), [false, true, true]);
    assert_eq!(fixture.check_outcomes(), [0, 1, 2]);
}

#[test]
fn a_new_leader_gets_no_batch_while_an_earlier_one_is_in_flight_to_the_old_leader() {
    let mut fixture = Fixture::new(small_batches(Idempotence::On));
    for elections in 0..2 {
        fixture.cluster = cluster_after(elections);
        fixture.push(0);
        fixture.poll();
    }
    assert_eq!(fixture.wire.len(), 1);
    assert!(fixture.producer.deadline() > Some(at(fixture.now)));
    fixture.serve(Handling::Refused(ErrorCode::NotLeaderOrFollower));
    fixture.finish();
    assert_eq!(fixture.logs[&0].values, [0, 1]);
}

#[test]
fn records_fail_after_the_delivery_timeout() {
    let mut fixture = Fixture::new(small_batches(Idempotence::On));
    fixture.push(1);
    fixture.poll();
    for _ in 0..20 {
        fixture.now += 10_000;
        fixture.serve(Handling::Refused(ErrorCode::NotLeaderOrFollower));
        fixture.poll();
    }
    let [Outcome::Failed { refusal, .. }] = &fixture.outcomes[..] else {
        panic!("expected a failure: {:?}", fixture.outcomes)
    };
    assert_eq!(refusal.known(), Some(ErrorCode::NotLeaderOrFollower));
    fixture.push(1);
    fixture.finish();
    assert_eq!(fixture.logs[&1].values, [1]);
}

#[test]
fn a_batch_lingers_until_it_is_full_or_old() {
    let options = ProducerOptions {
        idempotence: Idempotence::Off,
        linger: Duration::from_millis(5),
        batch_size: ByteCount(200),
        ..Default::default()
    };
    let mut fixture = Fixture::new(options);
    fixture.push(0);
    assert!(fixture.producer.poll(at(4), &fixture.cluster).is_empty());
    assert_eq!(fixture.producer.deadline(), Some(at(5)));
    assert_eq!(fixture.producer.poll(at(5), &fixture.cluster).len(), 1);
    assert_eq!(
        fixture.producer.deadline(),
        None,
        "nothing to do before the response"
    );
    for _ in 0..10 {
        fixture.push(1);
    }
    assert_eq!(
        fixture.producer.poll(at(4), &fixture.cluster).len(),
        1,
        "the first batch is full"
    );
}

#[test]
fn with_acks_0_records_are_delivered_when_sent() {
    let options = ProducerOptions {
        acks: Acks::None,
        ..small_batches(Idempotence::Off)
    };
    let mut fixture = Fixture::new(options);
    fixture.push(2);
    fixture.poll();
    let request = fixture.wire.pop_front().unwrap();
    assert_eq!(request.body.acks, 0);
    assert!(matches!(
        fixture.outcomes[..],
        [Outcome::Delivered {
            base_offset: None,
            ..
        }]
    ));
}

#[test]
fn a_full_buffer_rejects_records_until_a_batch_is_delivered() {
    let options = ProducerOptions {
        buffer_max: ByteCount(200),
        ..small_batches(Idempotence::Off)
    };
    let mut fixture = Fixture::new(options);
    let record = NewRecord {
        timestamp: TimestampMs(1),
        key: None,
        value: Some(&[0; 150]),
        headers: &[],
    };
    let target = ("t", Some(0));
    let cluster = cluster();
    fixture
        .producer
        .push(at(0), &cluster, target, &record)
        .unwrap();
    let full = fixture.producer.push(at(0), &cluster, target, &record);
    assert!(matches!(full, Err(PushError::BufferFull)));
    fixture.poll();
    let request = fixture.wire.pop_front().unwrap();
    fixture
        .producer
        .handle_response(at(0), request.id, &produce::Response::default(), &cluster);
    assert!(
        !fixture.producer.is_empty(),
        "a partition missing from the response is retried"
    );
}

#[test]
fn without_a_key_a_record_goes_to_a_partition_that_has_a_leader() {
    let mut fixture = Fixture::new(small_batches(Idempotence::Off));
    let topic = fixture.cluster.topics.get_mut("t").unwrap();
    topic.partitions[0].leader = None;
    topic.partitions[1].leader = None;
    let mut record = NewRecord {
        timestamp: TimestampMs(1),
        key: None,
        value: Some(&[0; 150]),
        headers: &[],
    };
    let target = ("t", None);
    for _ in 0..6 {
        fixture
            .producer
            .push(at(0), &fixture.cluster, target, &record)
            .unwrap();
    }
    let used =
        |fixture: &Fixture| -> Vec<i32> { fixture.producer.queues.keys().map(|it| it.1).collect() };
    assert_eq!(used(&fixture), [2]);
    // A keyed record waits for its own partition, and murmur2("21") % 3 is 0.
    record.key = Some(b"21");
    fixture
        .producer
        .push(at(0), &fixture.cluster, target, &record)
        .unwrap();
    assert_eq!(used(&fixture), [0, 2]);
}

#[test]
fn pushing_to_an_unknown_partition_fails() {
    let mut fixture = Fixture::new(small_batches(Idempotence::Off));
    let record = NewRecord {
        timestamp: TimestampMs(1),
        key: None,
        value: None,
        headers: &[],
    };
    for target in [("u", None), ("t", Some(PARTITIONS)), ("t", Some(-1))] {
        let pushed = fixture
            .producer
            .push(at(0), &fixture.cluster, target, &record);
        assert!(
            matches!(pushed, Err(PushError::UnknownPartition { .. })),
            "{target:?}"
        );
    }
    assert!(fixture.producer.is_empty());
}

#[test]
fn requests_use_topic_ids_only_when_they_are_known() {
    let mut fixture = Fixture::new(small_batches(Idempotence::Off));
    fixture.push(0);
    fixture.poll();
    assert_eq!(fixture.wire.pop_front().unwrap().version_max, i16::MAX);
    let mut fixture = Fixture::new(small_batches(Idempotence::Off));
    fixture.cluster.topics.get_mut("t").unwrap().id = TopicId::ZERO;
    fixture.push(0);
    fixture.poll();
    assert_eq!(fixture.wire.pop_front().unwrap().version_max, 12);
}
