//! The requests of the scenarios, and the checks of their responses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{self, Committed, NewTopic};
use record::{BatchBuilder, Compression, NewRecord};
use types::{Offset, TimestampMs, TopicId};
use wire::messages::{create_topics, fetch, offset_commit, produce};

use super::pipeline::{Failed, Pipeline};
use crate::history::{RecordId, StreamId};
use crate::payload;

pub(crate) const TOPIC: &str = "work";
const GROUP: &str = "workers";

/// The kind of the requests on a connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Api {
    Produce,
    Fetch,
    Commit,
}

impl Api {
    /// Checks that a connection has `want` successful results. For fetches, these are the partitions
    /// with records.
    pub(super) fn check(self, pipeline: &mut Pipeline, want: usize) -> Result<(), Failed> {
        let codes: Vec<i16> = match self {
            Self::Produce => {
                let responses = pipeline.responses::<produce::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.responses);
                let partitions = topics.flat_map(|topic| topic.partition_responses);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::Fetch => {
                let responses = pipeline.responses::<fetch::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.responses);
                let partitions = topics.flat_map(|topic| topic.partitions);
                let has_records = |it: &fetch::PartitionResponse| {
                    it.error_code != 0 || it.records.as_ref().is_some_and(|all| !all.is_empty())
                };
                let partitions = partitions.filter(has_records);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::Commit => {
                let responses = pipeline.responses::<offset_commit::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.topics);
                let partitions = topics.flat_map(|topic| topic.partitions);
                partitions.map(|partition| partition.error_code).collect()
            }
        };
        if let Some(&code) = codes.iter().find(|code| **code != 0) {
            return Err(Failed::ErrorResponse(code));
        }
        let got = codes.len();
        if got == want {
            Ok(())
        } else {
            Err(Failed::Count { got, want })
        }
    }
}

pub(crate) struct PartitionKey {
    pub(crate) id: TopicId,
    pub(crate) partition: i32,
}

impl PartitionKey {
    pub(super) fn produce(&self, batch: &Bytes) -> produce::Request {
        produce::Request {
            transactional_id: None,
            acks: -1,
            timeout_ms: 5_000,
            topic_data: vec![produce::TopicData {
                name: TOPIC.to_owned(),
                topic_id: self.id,
                partition_data: vec![produce::PartitionData {
                    index: self.partition,
                    records: Some(batch.clone()),
                }],
            }],
        }
    }

    pub(crate) fn commit(&self, offset: i64) -> offset_commit::Request {
        let offset = Offset::new(offset).unwrap_or(Offset::ZERO);
        let key = (TOPIC.to_owned(), self.partition);
        let offsets = BTreeMap::from([(key, Committed::at(offset))]);
        let mut request = admin::commit_offsets(GROUP, &offsets);
        for topic in &mut request.topics {
            topic.topic_id = self.id;
        }
        request
    }
}

/// Builds a request for at most `size` bytes. `offsets` has the offset of each partition.
pub(super) fn fetch(id: TopicId, offsets: &[i64], size: usize) -> fetch::Request {
    let size = i32::try_from(size).unwrap_or(i32::MAX);
    let partition = |(partition, &fetch_offset)| fetch::Partition {
        partition,
        fetch_offset,
        partition_max_bytes: size,
        ..fetch::Partition::default()
    };
    fetch::Request {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: size,
        topics: vec![fetch::Topic {
            topic: TOPIC.to_owned(),
            topic_id: id,
            partitions: (0..).zip(offsets).map(partition).collect(),
        }],
        ..fetch::Request::default()
    }
}

/// Creates the topic with a replica on every node. Node 1 leads all partitions.
pub(super) async fn create_topic(
    pipeline: &mut Pipeline,
    partitions: usize,
    nodes: i32,
) -> Result<TopicId, Failed> {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: None,
        replication: None,
        configs: BTreeMap::new(),
    };
    let mut request = admin::create_topics(&[topic], Duration::from_secs(5));
    let assignment = |partition_index| create_topics::Assignment {
        partition_index,
        broker_ids: (1..=nodes).collect(),
    };
    request.topics[0].assignments = (0..).take(partitions).map(assignment).collect();
    let response = pipeline.call(&request).await?;
    let topic = response.topics.first();
    let (code, id) = topic.map_or((-1, TopicId::ZERO), |it| (it.error_code, it.topic_id));
    if code == 0 {
        Ok(id)
    } else {
        Err(Failed::ErrorResponse(code))
    }
}

/// Commits over a separate connection until the group's coordinator is available.
pub(super) async fn wait_for_coordinator(address: SocketAddr, id: TopicId) -> Result<(), Failed> {
    let mut pipeline = Pipeline::open(address).await?;
    let key = PartitionKey { id, partition: 0 };
    loop {
        pipeline
            .call(&admin::find_coordinator(GROUP, i16::MAX))
            .await?;
        let response = pipeline.call(&key.commit(0)).await?;
        let has_failed = admin::offsets_committed(response)
            .into_iter()
            .any(|(_, result)| result.is_err());
        if !has_failed {
            return Ok(());
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
}

/// Builds a batch. With a codec, half of each value is zeros, so that it can be compressed.
pub(super) fn batch(compression: Compression, records: u32, record_size: usize) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for number in 0..records {
        let record = RecordId {
            stream: StreamId(0),
            number,
        };
        let mut value = payload::value(record, record_size);
        if compression != Compression::None {
            value[record_size / 2..].fill(0);
        }
        let pushed = builder.push(&NewRecord {
            timestamp: TimestampMs(0),
            key: None,
            value: Some(&value),
            headers: &[],
        });
        pushed.expect("the records fit in a batch");
    }
    builder.build().expect("the batch has records")
}
