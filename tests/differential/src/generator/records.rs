//! Requests that write to logs or query their offsets, sizes and producers.

use std::collections::BTreeSet;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord, Producer};
use types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::api::ApiKey;
use wire::messages::list_offsets::{LATEST, MAX_TIMESTAMP};

use super::state::{Generator, TOPICS, topic_name};
use crate::tree::{ResponseRef, Tree, body};

/// The timestamp of the first record. It is fixed and in the past, so retention must not run during
/// a test.
const FIRST_MS: i64 = 1_700_000_000_000;

/// Producer IDs from this value up are never allocated by a broker.
const PRODUCER_ID_MIN: i64 = 7_000_000_000;

impl Generator {
    /// Adds a random log request.
    pub(super) fn record_step(&mut self) {
        match self.rng.below(12) {
            0 | 1 => self.produce_step(),
            2..=5 => self.list_offsets(),
            6 => self.delete_records(),
            7 | 8 => self.offsets_for_leader_epoch(),
            9 => self.describe_producers(),
            10 => self.init_producer(),
            _ => self.log_dirs(),
        }
    }

    /// Produces a batch to partition 0 of a random topic.
    pub(super) fn produce_step(&mut self) {
        let topic = topic_name(self.rng.below(TOPICS));
        let id = self.id_of(&topic);
        let (records, _) = self.batch();
        let partition = body! { index: 0, records: records };
        let topic = body! { name: topic, topic_id: id, partition_data: vec![partition] };
        let acks = self.rng.choose(&[1_i16, -1]);
        self.send_admin(
            ApiKey::Produce,
            body! { acks: acks, timeout_ms: 20_000, topic_data: vec![topic] },
        );
    }

    /// Returns a small batch and its record count.
    pub(super) fn batch(&mut self) -> (Bytes, i64) {
        let mut batch = BatchBuilder::new(Compression::None);
        if self.rng.once_in(3) {
            batch = batch.with_producer(self.new_producer());
        }
        let count = self.rng.choose(&[1, 2, 3, 4]);
        for _ in 0..count {
            let number = i64::try_from(self.fresh()).unwrap_or(0);
            let value = format!("record {number}");
            let record = NewRecord {
                timestamp: TimestampMs(FIRST_MS + number),
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
            };
            batch
                .push(&record)
                .expect("a few small records fit in a batch");
        }
        let records = batch.build().expect("a few small records fit in a batch");
        (records, count)
    }

    /// Returns an unused producer ID, so that the batch cannot be out of sequence.
    fn new_producer(&mut self) -> Producer {
        Producer {
            id: ProducerId(PRODUCER_ID_MIN + i64::try_from(self.fresh()).unwrap_or(0)),
            epoch: ProducerEpoch(self.rng.choose(&[0, 1])),
            base_sequence: Sequence::ZERO,
        }
    }

    /// Returns random topics with distinct partitions, each built by `partition`.
    fn topics_with(
        &mut self,
        (name_field, list): (&'static str, &'static str),
        partition: impl Fn(&mut Self, i32) -> Tree,
    ) -> Vec<Tree> {
        let mut topics = Vec::new();
        for (name, indexes) in self.any_topics() {
            let indexes: BTreeSet<i32> = indexes.into_iter().collect();
            let partitions = indexes.into_iter().map(|index| partition(self, index));
            let partitions: Vec<Tree> = partitions.collect();
            topics.push(Tree::Fields(vec![
                (name_field, name.into()),
                (list, partitions.into()),
            ]));
        }
        topics
    }

    fn list_offsets(&mut self) {
        let topics = self.topics_with(("name", "partitions"), |generator, index| {
            let known = FIRST_MS + generator.rng.choose(&[0, 1, 5, 20, 1000]);
            let time =
                generator
                    .rng
                    .choose(&[-1, -1, -2, -2, -3, -4, -5, -6, -7, 0, known, i64::MAX]);
            // If the log has been emptied, Kafka returns the newest deleted record for
            // MAX_TIMESTAMP.
            let newest_deleted = time == MAX_TIMESTAMP && generator.deleted;
            let time = if newest_deleted { LATEST } else { time };
            let epoch = generator.rng.choose(&[-1, -1, -1, 0, 1, -2]);
            body! { partition_index: index, current_leader_epoch: epoch, timestamp: time }
        });
        let isolation = self.rng.choose(&[0_i8, 1]);
        let body = body! { replica_id: -1, isolation_level: isolation, topics: topics, timeout_ms: 20_000 };
        self.send_admin(ApiKey::ListOffsets, body);
    }

    fn delete_records(&mut self) {
        self.deleted = true;
        let topics = self.topics_with(("name", "partitions"), |generator, index| {
            let offset = generator.rng.choose(&[0, 1, 2, -1, -2, 1000]);
            body! { partition_index: index, offset: offset }
        });
        self.send_admin(
            ApiKey::DeleteRecords,
            body! { topics: topics, timeout_ms: 20_000 },
        );
    }

    fn offsets_for_leader_epoch(&mut self) {
        let topics = self.topics_with(("topic", "partitions"), |generator, index| {
            let current = generator.rng.choose(&[-1, -1, 0, 1, -2]);
            let epoch = generator.rng.choose(&[0, 0, 1, -1, 99]);
            body! { partition: index, current_leader_epoch: current, leader_epoch: epoch }
        });
        self.send_admin(
            ApiKey::OffsetForLeaderEpoch,
            body! { replica_id: -1, topics: topics },
        );
    }

    fn describe_producers(&mut self) {
        let topics = self.topics_with(("name", "partition_indexes"), |_, index| index.into());
        self.send_admin(ApiKey::DescribeProducers, body! { topics: topics });
    }

    fn init_producer(&mut self) {
        let mut id = Tree::Int(-1);
        let mut epoch = Tree::Int(-1);
        if let Some(&step) = self.producers.last()
            && self.rng.once_in(3)
        {
            id = ResponseRef {
                step,
                path: "producer_id".to_owned(),
            }
            .into();
            epoch = self.rng.choose(&[0, 1, -1]).into();
        } else if self.rng.once_in(4) {
            id = 1_000_000_i64.into();
            epoch = self.rng.choose(&[-1, 0, 5]).into();
        }
        let transactional = self.rng.once_in(10).then_some("");
        let timeout = self.rng.choose(&[60_000, 0, -1, i32::MAX]);
        let body = body! {
            transactional_id: transactional, transaction_timeout_ms: timeout,
            producer_id: id, producer_epoch: epoch,
        };
        let step = self.send_admin(ApiKey::InitProducerId, body);
        self.producers.push(step);
    }

    /// Describes the log directories, and sometimes moves replicas to their current directory or an
    /// invalid one.
    fn log_dirs(&mut self) {
        let topics = self.topics_with(("topic", "partitions"), |_, index| index.into());
        let topics = if self.rng.once_in(4) {
            Tree::Null
        } else {
            topics.into()
        };
        let step = self.send_admin(ApiKey::DescribeLogDirs, body! { topics: topics });
        if self.rng.once_in(2) {
            return;
        }
        let mut path: Tree = ResponseRef {
            step,
            path: "results.0.log_dir".to_owned(),
        }
        .into();
        if self.rng.once_in(2) {
            path = self.rng.choose(&["/nowhere", "relative", ""]).into();
        }
        let topics = self.topics_with(("name", "partitions"), |_, index| index.into());
        let body = body! { dirs: vec![body! { path: path, topics: topics }] };
        self.send_admin(ApiKey::AlterReplicaLogDirs, body);
    }
}
