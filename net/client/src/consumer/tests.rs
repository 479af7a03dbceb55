//! Tests the consumer against model logs with varying batch sizes, offset gaps and corruption.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use record::{BatchBuilder, Compression, NewRecord, stamp};
use types::{ByteCount, ErrorCode, LeaderEpoch, Monotonic, Offset, TimestampMs, TopicId};
use wire::messages::{fetch, list_offsets, metadata, offset_for_leader_epoch};

use super::*;
use crate::error::Error;
use crate::metadata::Metadata;
use crate::request::RequestId;

const PARTITIONS: i32 = 3;
const TOPIC_ID: TopicId = TopicId([1; 16]);

fn cluster() -> Metadata {
    let partition = |partition_index| metadata::Partition {
        partition_index,
        leader_id: partition_index % 2,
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
            topic_id: TOPIC_ID,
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

/// A model log. Each batch is stored with its first and last offset.
#[derive(Debug, Default)]
struct Log {
    batches: Vec<(i64, i64, Bytes)>,
    start: i64,
    end: i64,
    /// The start of leader epoch 1, once the log has reached it.
    elected_at: Option<i64>,
}

impl Log {
    /// Skips `gap` offsets, then appends `count` records whose values are their offsets.
    fn append(&mut self, count: u32, gap: i64, compression: Compression) {
        self.end += gap;
        let mut builder = BatchBuilder::new(compression);
        for index in 0..count {
            let offset = self.end + i64::from(index);
            let record = NewRecord {
                timestamp: TimestampMs(offset),
                key: None,
                value: Some(&offset.to_be_bytes()),
                headers: &[],
            };
            builder.push(&record).unwrap();
        }
        let mut bytes = BytesMut::from(&builder.build().unwrap()[..]);
        let base = Offset::new(self.end).unwrap();
        let epoch = LeaderEpoch::new(self.elected_at.is_some().into()).unwrap();
        stamp(&mut bytes, base, epoch);
        let last = self.end + i64::from(count) - 1;
        self.batches.push((self.end, last, bytes.freeze()));
        self.end = last + 1;
    }

    /// Responds like a broker, starting with the batch that contains the fetch offset and
    /// truncating the last batch at the size limit.
    fn read(&self, request: &fetch::Partition) -> fetch::PartitionResponse {
        let mut response = fetch::PartitionResponse {
            partition_index: request.partition,
            high_watermark: self.end,
            ..Default::default()
        };
        let from = request.fetch_offset;
        if from < self.start || from > self.end {
            response.error_code = ErrorCode::OffsetOutOfRange.code();
            response.high_watermark = -1;
            return response;
        }
        let batches = self.batches.iter().filter(|(_, last, _)| *last >= from);
        let mut bytes = BytesMut::new();
        let size_max = usize::try_from(request.partition_max_bytes).unwrap();
        for (_, _, batch) in batches {
            let room = size_max.saturating_sub(bytes.len());
            if bytes.is_empty() || batch.len() <= room {
                bytes.extend_from_slice(batch);
            } else {
                bytes.extend_from_slice(&batch[..room]);
                break;
            }
        }
        response.records = Some(bytes.freeze());
        response
    }
}

struct Fixture {
    consumer: Consumer,
    cluster: Metadata,
    logs: BTreeMap<i32, Log>,
    wire: Vec<ConsumerRequest>,
    now: u64,
    taken: BTreeMap<i32, Vec<i64>>,
    errors: Vec<Error>,
}

impl Fixture {
    fn new(options: ConsumerOptions) -> Self {
        Self {
            consumer: Consumer::new(options),
            cluster: cluster(),
            logs: (0..PARTITIONS)
                .map(|index| (index, Log::default()))
                .collect(),
            wire: Vec::new(),
            now: 0,
            taken: BTreeMap::new(),
            errors: Vec::new(),
        }
    }

    fn log(&mut self, partition: i32) -> &mut Log {
        self.logs.get_mut(&partition).unwrap()
    }

    fn poll(&mut self) {
        self.wire
            .extend(self.consumer.poll(at(self.now), &self.cluster));
        for request in &self.wire {
            let fetches = self.wire.iter().filter(|other| other.node == request.node);
            let records = |it: &&ConsumerRequest| matches!(it.body, RequestBody::Fetch(_));
            assert!(
                fetches.filter(records).count() <= 1,
                "at most one fetch is in flight per node"
            );
        }
    }

    /// Responds to the request in flight that `which` selects.
    fn serve(&mut self, which: usize) {
        if self.wire.is_empty() {
            return;
        }
        let request = self.wire.remove(which % self.wire.len());
        match request.body {
            RequestBody::ListOffsets(body) => self.serve_offsets(request.id, &body),
            RequestBody::Fetch(body) => self.serve_records(request.id, &body),
            RequestBody::EpochEnds(body) => self.serve_epochs(request.id, &body),
        }
    }

    fn serve_epochs(&mut self, id: RequestId, request: &offset_for_leader_epoch::Request) {
        let find = |it: &offset_for_leader_epoch::Partition| {
            let log = &self.logs[&it.partition];
            let later = log.elected_at.filter(|_| it.leader_epoch == 0);
            offset_for_leader_epoch::EpochEndOffset {
                partition: it.partition,
                end_offset: later.unwrap_or(log.end),
                ..Default::default()
            }
        };
        let topic = offset_for_leader_epoch::TopicResult {
            topic: "t".to_owned(),
            partitions: request.topics[0].partitions.iter().map(find).collect(),
        };
        let response = offset_for_leader_epoch::Response {
            topics: vec![topic],
            ..Default::default()
        };
        self.consumer.handle_epoch_ends(at(self.now), id, &response);
    }

    fn serve_offsets(&mut self, id: RequestId, request: &list_offsets::Request) {
        let mut response = list_offsets::Response::default();
        for topic in &request.topics {
            let find = |partition: &list_offsets::Partition| {
                let log = &self.logs[&partition.partition_index];
                let offset = match partition.timestamp {
                    list_offsets::EARLIEST => log.start,
                    list_offsets::LATEST => log.end,
                    time if time < log.end => time,
                    _ => -1,
                };
                list_offsets::PartitionResponse {
                    partition_index: partition.partition_index,
                    offset,
                    leader_epoch: log.elected_at.is_some().into(),
                    ..Default::default()
                }
            };
            response.topics.push(list_offsets::TopicResponse {
                name: topic.name.clone(),
                partitions: topic.partitions.iter().map(find).collect(),
            });
        }
        self.consumer
            .handle_list_offsets(at(self.now), id, &response);
    }

    fn serve_records(&mut self, id: RequestId, request: &fetch::Request) {
        let mut response = fetch::Response::default();
        for topic in &request.topics {
            assert_eq!(topic.topic_id, TOPIC_ID);
            let read =
                |partition: &fetch::Partition| self.logs[&partition.partition].read(partition);
            response.responses.push(fetch::TopicResponse {
                topic_id: topic.topic_id,
                partitions: topic.partitions.iter().map(read).collect(),
                ..Default::default()
            });
        }
        self.consumer
            .handle_fetch(at(self.now), id, response, &self.cluster);
    }

    fn take(&mut self, count: usize) {
        for _ in 0..count {
            match self.consumer.next_record() {
                Some(Ok(record)) => {
                    let value = record.value.unwrap();
                    let value = i64::from_be_bytes(value[..].try_into().unwrap());
                    assert_eq!(value, record.offset.get());
                    self.taken.entry(record.partition).or_default().push(value);
                }
                Some(Err(error)) => self.errors.push(error),
                None => return,
            }
        }
    }

    fn run_to_end(&mut self) {
        for round in 0..10_000 {
            // Run a few rounds first, because the known high watermarks may be stale.
            if round > 10 && self.consumer.is_at_end() {
                assert_eq!(self.consumer.buffered(), 0);
                return;
            }
            self.now += 50;
            self.poll();
            self.serve(0);
            self.take(usize::MAX);
        }
        panic!("the consumer did not reach the end");
    }

    fn expected(&self, partition: i32, from: i64) -> Vec<i64> {
        let batches = self.logs[&partition].batches.iter();
        let offsets = batches.flat_map(|(first, last, _)| *first..=*last);
        offsets.filter(|&offset| offset >= from).collect()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Append(i32, u32, i64),
    Poll,
    Serve(usize),
    Lose(usize),
    Take(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (0..PARTITIONS, 1_u32..8, 0_i64..3).prop_map(|(p, c, g)| Step::Append(p, c, g)),
        3 => Just(Step::Poll),
        3 => (0_usize..8).prop_map(Step::Serve),
        1 => (0_usize..8).prop_map(Step::Lose),
        2 => (0_usize..20).prop_map(Step::Take),
    ];
    proptest::collection::vec(step, 0..150)
}

proptest! {
    #[test]
    fn every_record_is_returned_once_and_in_order(
        steps in steps(),
        starts in proptest::collection::vec(0_i64..6, 3),
    ) {
        let options = ConsumerOptions {
            partition_size: ByteCount(300),
            buffer_max: ByteCount(600),
            ..Default::default()
        };
        let mut fixture = Fixture::new(options);
        for (partition, &from) in (0..).zip(&starts) {
            fixture.log(partition).append(6, 0, Compression::None);
            fixture.consumer.assign("t", partition, Start::At(Offset::new(from).unwrap()));
        }
        for step in steps {
            fixture.now += 50;
            match step {
                Step::Append(partition, count, gap) => {
                    fixture.log(partition).append(count, gap, Compression::Snappy);
                }
                Step::Poll => fixture.poll(),
                Step::Serve(which) => fixture.serve(which),
                Step::Lose(which) if !fixture.wire.is_empty() => {
                    let request = fixture.wire.remove(which % fixture.wire.len());
                    fixture.consumer.handle_failure(at(fixture.now), request.id);
                }
                Step::Lose(_) => {}
                Step::Take(count) => fixture.take(count),
            }
            // The buffer can exceed its limit by the responses that were already in flight.
            prop_assert!(fixture.consumer.buffered() <= 600 + 3 * 600);
        }
        fixture.run_to_end();
        for (partition, &from) in (0..).zip(&starts) {
            prop_assert_eq!(&fixture.taken[&partition], &fixture.expected(partition, from));
        }
        prop_assert!(fixture.errors.is_empty());
    }
}

#[test]
fn start_positions_are_resolved_with_list_offsets() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    for partition in 0..PARTITIONS {
        fixture.log(partition).append(10, 0, Compression::None);
    }
    fixture.log(0).start = 0;
    fixture.consumer.assign("t", 0, Start::Beginning);
    fixture.consumer.assign("t", 1, Start::End);
    fixture
        .consumer
        .assign("t", 2, Start::Since(TimestampMs(7)));
    fixture.run_to_end();
    assert_eq!(fixture.taken[&0], (0..10).collect::<Vec<_>>());
    assert!(!fixture.taken.contains_key(&1));
    assert_eq!(fixture.taken[&2], [7, 8, 9]);
    assert_eq!(fixture.consumer.high_watermark("t", 1), Some(10));
}

#[test]
fn a_timestamp_after_the_last_record_starts_at_the_end() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    fixture.log(0).append(10, 0, Compression::None);
    fixture
        .consumer
        .assign("t", 0, Start::Since(TimestampMs(1000)));
    fixture.run_to_end();
    assert!(fixture.taken.is_empty());
    fixture.log(0).append(1, 0, Compression::None);
    fixture.poll();
    fixture.serve(0);
    fixture.take(9);
    assert_eq!(fixture.taken[&0], [10]);
}

#[test]
fn an_out_of_range_offset_follows_the_reset_policy() {
    for (out_of_range, expected) in [
        (OutOfRange::Beginning, vec![4, 5, 6, 7]),
        (OutOfRange::End, Vec::new()),
        (OutOfRange::Fail, Vec::new()),
    ] {
        let mut fixture = Fixture::new(ConsumerOptions {
            out_of_range,
            ..Default::default()
        });
        fixture.log(0).append(4, 0, Compression::None);
        fixture.log(0).append(4, 0, Compression::None);
        fixture.log(0).batches.remove(0);
        fixture.log(0).start = 4;
        fixture.consumer.assign("t", 0, Start::At(Offset::ZERO));
        fixture.run_to_end();
        assert_eq!(fixture.taken.remove(&0).unwrap_or_default(), expected);
        let failed = out_of_range == OutOfRange::Fail;
        assert_eq!(fixture.errors.len(), usize::from(failed));
        let reset = fixture.consumer.take_reset().map(|it| (it.from, it.to));
        let want = match out_of_range {
            OutOfRange::Beginning => Some((0, 4)),
            OutOfRange::End => Some((0, 8)),
            OutOfRange::Fail => None,
        };
        assert_eq!(reset, want);
        assert_eq!(fixture.consumer.take_reset(), None);
    }
}

#[test]
fn responses_for_an_earlier_assignment_are_ignored() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    fixture.log(0).append(10, 0, Compression::None);
    fixture.consumer.assign("t", 0, Start::At(Offset::ZERO));
    fixture.poll();
    fixture.serve(0);
    fixture.take(3);
    fixture.poll();
    fixture
        .consumer
        .assign("t", 0, Start::At(Offset::new(8).unwrap()));
    assert_eq!(fixture.consumer.buffered(), 0);
    fixture.run_to_end();
    assert_eq!(fixture.taken[&0], [0, 1, 2, 8, 9]);
    fixture.consumer.unassign("t", 0);
    fixture.poll();
    assert!(
        fixture
            .wire
            .iter()
            .all(|request| matches!(request.body, RequestBody::Fetch(_)))
    );
    assert!(fixture.consumer.is_at_end());
}

#[test]
fn corruption_fails_only_the_affected_partition() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    for partition in [0, 1] {
        for _ in 0..3 {
            fixture.log(partition).append(2, 0, Compression::None);
        }
        fixture.consumer.assign("t", partition, Start::Beginning);
    }
    let (_, _, batch) = &mut fixture.log(0).batches[1];
    let mut bytes = batch.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    *batch = bytes.into();
    fixture.run_to_end();
    assert_eq!(fixture.taken[&0], [0, 1]);
    assert_eq!(fixture.taken[&1], [0, 1, 2, 3, 4, 5]);
    let [
        Error::Records {
            partition: 0,
            offset: 2,
            ..
        },
    ] = &fixture.errors[..]
    else {
        panic!("expected one error: {:?}", fixture.errors)
    };
}

#[test]
fn a_response_without_progress_fails_instead_of_looping() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    fixture.log(0).append(4, 0, Compression::None);
    fixture
        .consumer
        .assign("t", 0, Start::At(Offset::new(4).unwrap()));
    // Simulate a broker that returns only records from before the fetch offset.
    fixture.log(0).batches[0].1 = 100;
    fixture.poll();
    fixture.serve(0);
    fixture.take(1);
    assert!(matches!(
        fixture.errors[..],
        [Error::Records { offset: 4, .. }]
    ));
    fixture.poll();
    assert!(
        fixture.wire.is_empty(),
        "the partition is no longer fetched"
    );
}

#[test]
fn a_leaderless_partition_triggers_a_refresh_and_a_retry() {
    let mut fixture = Fixture::new(ConsumerOptions::default());
    fixture.log(0).append(1, 0, Compression::None);
    fixture.consumer.assign("t", 0, Start::Beginning);
    let known = std::mem::take(&mut fixture.cluster);
    fixture.poll();
    assert!(fixture.wire.is_empty());
    assert!(fixture.consumer.take_metadata_is_stale());
    assert!(
        !fixture.consumer.take_metadata_is_stale(),
        "the flag is cleared"
    );
    assert_eq!(fixture.consumer.deadline(), Some(at(100)));
    fixture.cluster = known;
    fixture.now = 100;
    fixture.run_to_end();
    assert_eq!(fixture.taken[&0], [0]);
}

#[test]
fn a_consumer_returns_to_the_first_record_after_a_loss() {
    // The number of batches that the log keeps, the number of new records, and the expected reset.
    for (kept, added, reset) in [(2, 3, None), (1, 6, Some((4, 2))), (1, 1, Some((4, 2)))] {
        let mut fixture = Fixture::new(ConsumerOptions::default());
        fixture.log(0).append(2, 0, Compression::None);
        fixture.log(0).append(2, 0, Compression::None);
        fixture.consumer.assign("t", 0, Start::At(Offset::ZERO));
        fixture.run_to_end();
        assert_eq!(fixture.taken.remove(&0).unwrap(), [0, 1, 2, 3]);
        let log = fixture.log(0);
        log.batches.truncate(kept);
        let end = log.batches[kept - 1].1 + 1;
        (log.end, log.elected_at) = (end, Some(end));
        log.append(added, 0, Compression::None);
        for _ in 0..4 {
            fixture.poll();
            fixture.serve(0);
        }
        fixture.take(10);
        let new: Vec<i64> = (end..end + i64::from(added)).collect();
        assert_eq!(fixture.taken.remove(&0), Some(new));
        let found = fixture.consumer.take_reset().map(|it| (it.from, it.to));
        assert_eq!(found, reset);
    }
}

#[test]
fn a_consumer_without_a_batch_notices_a_loss_by_the_epoch_of_its_start() {
    for is_committed in [false, true] {
        let mut fixture = Fixture::new(ConsumerOptions::default());
        fixture.log(0).append(2, 0, Compression::None);
        fixture.log(0).append(2, 0, Compression::None);
        if is_committed {
            (fixture.consumer).assign("t", 0, Start::At(Offset::ZERO.advance(4)));
            fixture.consumer.validate("t", 0, LeaderEpoch::ZERO);
        } else {
            fixture.consumer.assign("t", 0, Start::End);
        }
        fixture.run_to_end();
        let log = fixture.log(0);
        log.batches.truncate(1);
        (log.end, log.elected_at) = (2, Some(2));
        log.append(3, 0, Compression::None);
        for _ in 0..4 {
            fixture.poll();
            fixture.serve(0);
        }
        fixture.take(10);
        assert_eq!(fixture.taken[&0], [2, 3, 4], "{is_committed}");
    }
}

#[test]
fn a_position_that_a_validation_lowers_below_the_log_start_does_not_jump_to_the_end() {
    let mut fixture = Fixture::new(ConsumerOptions {
        out_of_range: OutOfRange::End,
        ..ConsumerOptions::default()
    });
    let log = fixture.log(0);
    (log.start, log.elected_at) = (3, Some(1));
    log.append(3, 3, Compression::None);
    (fixture.consumer).assign("t", 0, Start::At(Offset::ZERO.advance(4)));
    fixture.consumer.validate("t", 0, LeaderEpoch::ZERO);
    fixture.run_to_end();
    assert_eq!(fixture.taken[&0], [3, 4, 5]);
}
