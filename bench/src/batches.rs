//! Record batches and Produce requests. Most are built before the run, so that sending is cheap.

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use types::{Monotonic, TimestampMs};
use wire::api::ApiKey;
use wire::messages::produce;

use crate::clock;
use crate::connection::{Connection, EncodedRequest};
use crate::error::Error;
use crate::statistics::Random;
use crate::topic::Topic;

/// The time that a broker may wait for replicas to acknowledge.
pub(crate) const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// The sizes of batches and records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// The maximum batch size in bytes. A batch holds at least one record even if that exceeds it.
    pub(crate) batch_size_max: usize,
    /// The size of each record's value, in bytes.
    pub(crate) record_size: usize,
}

/// An encoded record batch.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) bytes: Bytes,
    /// The number of records.
    pub(crate) records: u64,
}

impl Shape {
    /// Builds a batch of random values, which neither a codec nor a file system can compress.
    pub(crate) fn batch(&self) -> Result<Batch, Error> {
        let timestamp = clock::wall();
        let mut random = Random(1);
        let mut value = vec![0; self.record_size];
        let mut builder = BatchBuilder::new(Compression::None);
        let mut bytes = builder.uncompressed_size();
        while bytes <= self.batch_size_max || builder.is_empty() {
            for eight in value.chunks_mut(8) {
                let noise = random.next().to_le_bytes();
                eight.copy_from_slice(&noise[..eight.len()]);
            }
            push(&mut builder, timestamp, &value)?;
            // An upper bound for the size after the next record.
            bytes = builder.uncompressed_size() + self.record_size + RECORD_OVERHEAD_MAX;
        }
        Ok(Batch {
            records: builder.record_count().into(),
            bytes: builder.build()?,
        })
    }
}

/// The maximum overhead of a record that has no key, no headers and a zero timestamp delta. The
/// terms are length, attributes, timestamp delta, offset delta, key length, value length and header
/// count.
const RECORD_OVERHEAD_MAX: usize = 5 + 1 + 1 + 5 + 1 + 5 + 1;

fn push(builder: &mut BatchBuilder, timestamp: TimestampMs, value: &[u8]) -> Result<(), Error> {
    Ok(builder.push(&NewRecord {
        timestamp,
        key: None,
        value: Some(value),
        headers: &[],
    })?)
}

/// A record template whose value starts with the record's 8-byte due time.
#[derive(Clone, Debug)]
pub(crate) struct Stamped {
    value: Vec<u8>,
}

impl Stamped {
    /// Creates a template with a value of `record_size` bytes, or 8 bytes if that is larger.
    pub(crate) fn new(record_size: usize) -> Self {
        Self {
            value: vec![b'.'; record_size.max(size_of::<u64>())],
        }
    }

    /// Builds a single-record batch stamped with `due`.
    pub(crate) fn batch(&mut self, due: Monotonic) -> Result<Bytes, Error> {
        let nanos = u64::try_from(due.since_start().as_nanos()).unwrap_or(u64::MAX);
        let stamp = self.value.first_chunk_mut();
        *stamp.expect("the value has at least 8 bytes") = nanos.to_be_bytes();
        let mut builder = BatchBuilder::new(Compression::None);
        push(&mut builder, clock::wall(), &self.value)?;
        Ok(builder.build()?)
    }

    /// Reads the due time from a value. Returns `None` if the value is too short.
    pub(crate) fn due(value: &[u8]) -> Option<Monotonic> {
        let nanos = u64::from_be_bytes(*value.first_chunk()?);
        Some(Monotonic::from_start(std::time::Duration::from_nanos(
            nanos,
        )))
    }
}

/// The `acks` setting of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Acks {
    /// The broker does not respond.
    #[value(name = "0")]
    None,
    /// Wait for the leader.
    #[value(name = "1")]
    Leader,
    /// Wait for all in-sync replicas.
    All,
}

impl Acks {
    /// Returns the value used in the protocol.
    pub(crate) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

impl std::str::FromStr for Acks {
    type Err = &'static str;

    /// Accepts the same values as the `acks` setting of Kafka's clients.
    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text {
            "0" => Ok(Self::None),
            "1" => Ok(Self::Leader),
            "all" | "-1" => Ok(Self::All),
            _ => Err("acks must be 0, 1 or all"),
        }
    }
}

/// Encodes a Produce request that sends `batch` to each of `partitions`.
pub(crate) fn request(
    topic: &Topic,
    partitions: &[i32],
    batch: &Bytes,
    acks: Acks,
    version: i16,
) -> Result<EncodedRequest, Error> {
    let data = |&index: &i32| produce::PartitionData {
        index,
        records: Some(batch.clone()),
    };
    let request = produce::Request {
        acks: acks.wire(),
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: vec![produce::TopicData {
            name: topic.name.clone(),
            topic_id: topic.id,
            partition_data: partitions.iter().map(data).collect(),
        }],
        ..Default::default()
    };
    EncodedRequest::of(&request, version)
}

/// Waits for a Produce response and checks that every batch was accepted.
pub(crate) fn wait_for_ack(
    incoming: &mut crate::connection::ResponseReader,
    version: i16,
    correlation_id: i32,
) -> Result<(), Error> {
    incoming.receive::<produce::Request, _>(version, correlation_id, |response| {
        let mut partitions = response
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses);
        partitions.try_for_each(|it| Error::check(ApiKey::Produce, it.error_code))
    })
}

/// Returns the partitions of connection `index`. If there are more connections than partitions,
/// several connections share a partition.
pub(crate) fn assigned_partitions(partitions: i32, connections: usize, index: usize) -> Vec<i32> {
    let count = usize::try_from(partitions).unwrap_or_default();
    let number = |partition: usize| i32::try_from(partition).unwrap_or(i32::MAX);
    if count <= connections {
        return vec![number(index % count.max(1))];
    }
    (index..count).step_by(connections).map(number).collect()
}

/// Opens `count` connections to one broker.
pub(crate) fn connect(broker: &str, count: usize) -> Result<Vec<Connection>, Error> {
    (0..count).map(|_| Connection::open(broker)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn batches_fill_up_to_the_size_limit() {
        for (batch_size_max, record_size) in [(65_536, 1024), (65_536, 100), (1 << 20, 1024)] {
            let shape = Shape {
                batch_size_max,
                record_size,
            };
            let batch = shape.batch().unwrap();
            assert!(batch.bytes.len() <= batch_size_max);
            assert!(batch.bytes.len() + record_size + RECORD_OVERHEAD_MAX > batch_size_max);
            let header = record::Batch::parse(&batch.bytes).unwrap();
            header.check_crc().unwrap();
            assert_eq!(
                u64::try_from(header.header().record_count()),
                Ok(batch.records)
            );
        }
    }

    #[test]
    fn a_batch_holds_one_record_even_if_that_is_too_large() {
        let shape = Shape {
            batch_size_max: 10,
            record_size: 1000,
        };
        assert_eq!(shape.batch().unwrap().records, 1);
    }

    #[test]
    fn the_due_time_round_trips_through_a_record() {
        let due = Monotonic::from_start(Duration::from_nanos(1_234_567_890_123));
        let bytes = Stamped::new(0).batch(due).unwrap();
        let batch = record::Batch::parse(&bytes).unwrap();
        let record = record::Records::new(batch.header(), batch.body()).next();
        let value = record.unwrap().unwrap().value.unwrap();
        assert_eq!(Stamped::due(value), Some(due));
        assert_eq!(Stamped::due(b"short"), None);
    }

    #[test]
    fn every_partition_is_assigned_to_a_connection() {
        let shares = |partitions, connections: usize| -> Vec<Vec<i32>> {
            let assigned_partitions = |index| assigned_partitions(partitions, connections, index);
            (0..connections).map(assigned_partitions).collect()
        };
        assert_eq!(shares(5, 2), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(shares(2, 5), [[0], [1], [0], [1], [0]]);
        assert_eq!(shares(1, 1), [[0]]);
    }
}
