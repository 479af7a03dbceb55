//! Builds a source's batches, and sends the requests of a copier.

use std::net::SocketAddr;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord, Producer, marker_batch, stamp};
use types::mirror::SOURCE_KEY;
use types::{
    ErrorCode, LeaderEpoch, Marker, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs,
    TopicId, TransactionResult,
};
use wire::messages as m;
use wire::messages::mirror_append::{ANY_END, Partition, PartitionResult};

use super::librdkafka::read_partition;
use super::requests::{creation, fetch_request, msg, produce_request};
use super::{Caller, equal, wait_for};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const SOURCE: &str = "source-cluster/AAECAwQFBgcICQoLDA0ODw";
pub(crate) const TIME: TimestampMs = TimestampMs(1_600_000_000_000);

/// A connection for one mirror topic.
pub(crate) struct Mirror {
    pub(crate) caller: Caller,
    pub(crate) address: SocketAddr,
    pub(crate) id: TopicId,
}

impl Mirror {
    /// Creates a mirror with one partition and one replica.
    pub(crate) fn create(address: SocketAddr, configs: &[(&str, &str)]) -> Self {
        Self::create_with(address, &mirror_creation(TOPIC, configs))
    }

    pub(crate) fn create_with(address: SocketAddr, request: &m::create_topics::Request) -> Self {
        let created = Caller::new(address, "admin").call(request, 7);
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        Self::at(address, created.topics[0].topic_id)
    }

    pub(crate) fn at(address: SocketAddr, id: TopicId) -> Self {
        let caller = Caller::new(address, "copier");
        Self {
            caller,
            address,
            id,
        }
    }

    /// Says that the mirror is up to date for this long.
    pub(crate) fn keep_fresh(&mut self, fresh_for_ms: i32) {
        wait_for("the leader to accept the report", || {
            check(
                self.call(msg!(mirror_append::Partition { fresh_for_ms }))
                    .error_code,
            )
        });
    }

    pub(crate) fn request(&self, partitions: Vec<Partition>) -> m::mirror_append::Request {
        let topic_id = self.id;
        m::mirror_append::Request {
            timeout_ms: 30_000,
            topics: vec![m::mirror_append::Topic {
                topic_id,
                partitions,
            }],
        }
    }

    pub(crate) fn call(&mut self, partition: Partition) -> PartitionResult {
        let request = self.request(vec![partition]);
        let mut response = self.caller.call(&request, 0);
        response.topics.remove(0).partitions.remove(0)
    }

    /// Appends batches to partition 0, and returns the new log end.
    pub(crate) fn append(&mut self, end: i64, batches: &[Bytes]) -> Result<i64, ErrorCode> {
        let result = self.call(part(end, batches));
        check(result.error_code).map(|()| result.log_end_offset)
    }

    /// Returns the log start, the last stable offset and the log end.
    pub(crate) fn offsets(&mut self) -> Result<[i64; 3], ErrorCode> {
        let it = self.call(part(ANY_END, &[]));
        check(it.error_code)?;
        Ok([
            it.log_start_offset,
            it.last_stable_offset,
            it.log_end_offset,
        ])
    }

    /// Sets a config, or deletes it if there is no value.
    pub(crate) fn alter(&mut self, name: &str, value: Option<&str>) -> Result<(), ErrorCode> {
        let resources = vec![m::incremental_alter_configs::Resource {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            configs: vec![m::incremental_alter_configs::Change {
                name: name.to_owned(),
                config_operation: value.is_none().into(),
                value: value.map(str::to_owned),
            }],
        }];
        let request = msg!(incremental_alter_configs::Request { resources });
        check(self.caller.call(&request, 1).responses[0].error_code)
    }

    /// Promotes the topic, and waits until its leader knows. That must be this node.
    pub(crate) fn promote(&mut self) {
        self.alter(SOURCE_KEY, Some("")).unwrap();
        wait_for("the promotion", || {
            equal(&self.offsets(), &Err(ErrorCode::PolicyViolation))
        });
    }

    /// Produces a record, and returns its offset.
    pub(crate) fn produce(&mut self, value: &str) -> Result<i64, ErrorCode> {
        let request = produce_request(TOPIC, value.as_bytes());
        let response = self.caller.call(&request, 9);
        let result = &response.responses[0].partition_responses[0];
        check(result.error_code).map(|()| result.base_offset)
    }

    /// Returns the stored batches from an offset on.
    pub(crate) fn fetch(&mut self, offset: i64) -> Bytes {
        let mut request = fetch_request(TOPIC, 32 << 20);
        request.topics[0].partitions[0].fetch_offset = offset;
        let mut response = self.caller.call(&request, 12);
        let partition = response.responses.remove(0).partitions.remove(0);
        assert_eq!(partition.error_code, 0);
        partition.records.unwrap_or_default()
    }

    /// Returns the offsets that librdkafka reads with `read_committed`.
    pub(crate) fn visible(&self) -> Vec<i64> {
        let read = read_partition(&self.address.to_string(), TOPIC, 0);
        read.iter().map(|it| it.offset).collect()
    }
}

pub(crate) fn mirror_creation(name: &str, configs: &[(&str, &str)]) -> m::create_topics::Request {
    let config = |&(name, value): &(&str, &str)| m::create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let mut request = creation(name);
    let all = [(SOURCE_KEY, SOURCE)].iter().chain(configs);
    request.topics[0].configs = all.map(config).collect();
    request
}

pub(crate) fn part(expected_end_offset: i64, batches: &[Bytes]) -> Partition {
    let records = batches.concat().into();
    msg!(mirror_append::Partition {
        expected_end_offset,
        records
    })
}

/// Returns a batch of the source with one record for each key.
pub(crate) fn build(mut builder: BatchBuilder, first: i64, keys: &[&str], value: &[u8]) -> Bytes {
    for key in keys {
        let record = NewRecord {
            timestamp: TimestampMs(TIME.0 + first % 1_000_000),
            key: Some(key.as_bytes()),
            value: Some(value),
            headers: &[],
        };
        builder.push(&record).unwrap();
    }
    at(first, &builder.build().unwrap())
}

pub(crate) fn plain(first: i64, count: usize) -> Bytes {
    let builder = BatchBuilder::new(Compression::None);
    build(builder, first, &vec!["key"; count], b"value")
}

pub(crate) fn of_producer(id: i64) -> BatchBuilder {
    BatchBuilder::new(Compression::Lz4).with_producer(Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO,
    })
}

pub(crate) fn transactional(first: i64, producer: i64) -> Bytes {
    build(of_producer(producer).transactional(), first, &["key"], b"v")
}

pub(crate) fn marker(offset: i64, producer: i64, result: TransactionResult) -> Bytes {
    let marker = Marker {
        producer: ProducerId(producer),
        epoch: ProducerEpoch(0),
        result,
        decision: None,
    };
    at(offset, &marker_batch(&marker, TIME))
}

/// Gives a batch its offset, and a leader epoch that the target has not reached.
pub(crate) fn at(first: i64, batch: &[u8]) -> Bytes {
    let (mut bytes, epoch) = (batch.to_vec(), LeaderEpoch::new(77).unwrap());
    stamp(&mut bytes, Offset::new(first).unwrap(), epoch);
    bytes.into()
}

pub(crate) fn check(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_wire(code).unwrap() {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}
