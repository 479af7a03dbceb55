//! The scenarios and the node that they run on.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{self, Committed, NewTopic};
use record::{BatchBuilder, Compression, NewRecord};
use runtime::sim::Simulation;
use types::{Offset, TimestampMs, TopicId};
use wire::messages::{fetch, offset_commit, produce};

use super::counted::counted;
use super::lane::{Failed, Lane, send_all};
use super::machine;
use crate::history::{RecordId, StreamId};
use crate::payload;

const TOPIC: &str = "work";
const GROUP: &str = "workers";

/// The time that the node gets to finish background work from the preparation, such as writing
/// segments.
const QUIET: Duration = Duration::from_secs(2);

/// A workload that is identical in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Produces 64 KiB batches over one connection, with five requests in flight.
    ProduceBatches,
    /// Produces one record per request over 16 connections.
    ProduceSingles,
    /// Fetches 64 KiB batches, one per request.
    FetchBatches,
    /// Commits offsets over 16 connections.
    CommitOffsets,
}

/// The result of a successful scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Done {
    requests: usize,
    virtual_time: Duration,
}

/// The parameters of a scenario.
struct Shape {
    connections: usize,
    in_flight: usize,
    /// The number of requests per connection.
    requests: i64,
    /// The number of records per batch.
    records: u32,
    record_size: usize,
}

impl Scenario {
    pub(crate) const ALL: [Self; 4] = [
        Self::ProduceBatches,
        Self::ProduceSingles,
        Self::FetchBatches,
        Self::CommitOffsets,
    ];

    const fn shape(self) -> Shape {
        let (connections, in_flight, requests) = match self {
            Self::ProduceBatches => (1, 5, 200),
            Self::FetchBatches => (1, 1, 200),
            Self::ProduceSingles | Self::CommitOffsets => (16, 1, 60),
        };
        let (records, record_size) = match self {
            Self::ProduceBatches | Self::FetchBatches => (63, 1024),
            Self::ProduceSingles | Self::CommitOffsets => (1, 100),
        };
        Shape {
            connections,
            in_flight,
            requests,
            records,
            record_size,
        }
    }

    /// Runs the scenario on a new node.
    pub(crate) fn run(self, seed: u64) -> Result<Done, Failed> {
        let simulation = Simulation::new(seed);
        let address = machine::start(&simulation);
        let shape = self.shape();
        let mut lanes = simulation.block_on(self.prepare(address, &shape))?;
        simulation.run_for(QUIET);
        let start = simulation.now();
        counted(&simulation, send_all(&mut lanes, shape.in_flight))?;
        let virtual_time = simulation.now().since(start);
        let mut requests = 0;
        for lane in &mut lanes {
            requests += self.check(lane)?;
        }
        Ok(Done {
            requests,
            virtual_time,
        })
    }

    /// Opens the connections and encodes all requests.
    async fn prepare(self, address: SocketAddr, shape: &Shape) -> Result<Vec<Lane>, Failed> {
        let mut lanes = Vec::new();
        for _ in 0..shape.connections {
            lanes.push(Lane::open(address).await?);
        }
        let partitions = i32::try_from(shape.connections).unwrap_or(i32::MAX);
        let id = create_topic(&mut lanes[0], partitions).await?;
        let batch = batch(shape);
        for (partition, lane) in (0..).zip(&mut lanes) {
            let place = Place { id, partition };
            for number in 0..shape.requests {
                match self {
                    Self::ProduceBatches | Self::ProduceSingles | Self::FetchBatches => {
                        lane.prepare(&place.produce(&batch))?;
                    }
                    Self::CommitOffsets => lane.prepare(&place.commit(number))?,
                }
            }
        }
        match self {
            Self::ProduceBatches | Self::ProduceSingles => {}
            Self::FetchBatches => {
                send_all(&mut lanes, shape.in_flight).await?;
                for (partition, lane) in (0..).zip(&mut lanes) {
                    Self::ProduceBatches.check(lane)?;
                    let place = Place { id, partition };
                    for number in 0..shape.requests {
                        let offset = number * i64::from(shape.records);
                        lane.prepare(&place.fetch(offset, batch.len()))?;
                    }
                }
            }
            Self::CommitOffsets => until_coordinated(address, id).await?,
        }
        Ok(lanes)
    }

    /// Checks the responses of a connection and returns their number.
    fn check(self, lane: &mut Lane) -> Result<usize, Failed> {
        let codes: Vec<i16> = match self {
            Self::ProduceBatches | Self::ProduceSingles => {
                let answers = lane.answers::<produce::Request>()?.into_iter();
                let topics = answers.flat_map(|answer| answer.responses);
                let partitions = topics.flat_map(|topic| topic.partition_responses);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::FetchBatches => {
                let answers = lane.answers::<fetch::Request>()?.into_iter();
                let topics = answers.flat_map(|answer| answer.responses);
                let partitions = topics.flat_map(|topic| topic.partitions);
                let has_records = |it: &fetch::PartitionResponse| {
                    it.error_code != 0 || it.records.as_ref().is_some_and(|all| !all.is_empty())
                };
                let partitions = partitions.filter(has_records);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::CommitOffsets => {
                let answers = lane.answers::<offset_commit::Request>()?.into_iter();
                let topics = answers.flat_map(|answer| answer.topics);
                let partitions = topics.flat_map(|topic| topic.partitions);
                partitions.map(|partition| partition.error_code).collect()
            }
        };
        if let Some(&code) = codes.iter().find(|code| **code != 0) {
            return Err(Failed::Refused(code));
        }
        let want = usize::try_from(self.shape().requests).unwrap_or(usize::MAX);
        let got = codes.len();
        if got == want {
            Ok(got)
        } else {
            Err(Failed::Count { got, want })
        }
    }
}

struct Place {
    id: TopicId,
    partition: i32,
}

impl Place {
    fn produce(&self, batch: &Bytes) -> produce::Request {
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

    /// Builds a request for one batch.
    fn fetch(&self, offset: i64, size: usize) -> fetch::Request {
        let size = i32::try_from(size).unwrap_or(i32::MAX);
        fetch::Request {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: size,
            topics: vec![fetch::Topic {
                topic: TOPIC.to_owned(),
                topic_id: self.id,
                partitions: vec![fetch::Partition {
                    partition: self.partition,
                    fetch_offset: offset,
                    partition_max_bytes: size,
                    ..fetch::Partition::default()
                }],
            }],
            ..fetch::Request::default()
        }
    }

    fn commit(&self, offset: i64) -> offset_commit::Request {
        let offset = Offset::new(offset).unwrap_or(Offset::ZERO);
        let place = (TOPIC.to_owned(), self.partition);
        let offsets = BTreeMap::from([(place, Committed::at(offset))]);
        let mut request = admin::commit_offsets(GROUP, &offsets);
        for topic in &mut request.topics {
            topic.topic_id = self.id;
        }
        request
    }
}

async fn create_topic(lane: &mut Lane, partitions: i32) -> Result<TopicId, Failed> {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: Some(partitions),
        replication: None,
        configs: BTreeMap::new(),
    };
    let request = admin::create_topics(&[topic], Duration::from_secs(5));
    let response = lane.call(&request).await?;
    let topic = response.topics.first();
    let (code, id) = topic.map_or((-1, TopicId::ZERO), |it| (it.error_code, it.topic_id));
    if code == 0 {
        Ok(id)
    } else {
        Err(Failed::Refused(code))
    }
}

/// Commits over a separate connection until the group's coordinator is available.
async fn until_coordinated(address: SocketAddr, id: TopicId) -> Result<(), Failed> {
    let mut lane = Lane::open(address).await?;
    let place = Place { id, partition: 0 };
    loop {
        lane.call(&admin::find_coordinator(GROUP, i16::MAX)).await?;
        let response = lane.call(&place.commit(0)).await?;
        let refused = admin::offsets_committed(response)
            .into_iter()
            .any(|(_, result)| result.is_err());
        if !refused {
            return Ok(());
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
}

fn batch(shape: &Shape) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    for number in 0..shape.records {
        let record = RecordId {
            stream: StreamId(0),
            number,
        };
        let value = payload::value(record, shape.record_size);
        let pushed = builder.push(&NewRecord {
            timestamp: TimestampMs(0),
            key: None,
            value: Some(&value),
            headers: &[],
        });
        pushed.expect("a batch has room for so few records");
    }
    builder.build().expect("the batch has records")
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ProduceBatches => "produce-batches",
            Self::ProduceSingles => "produce-singles",
            Self::FetchBatches => "fetch-batches",
            Self::CommitOffsets => "commit-offsets",
        })
    }
}

impl FromStr for Scenario {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut all = Self::ALL.into_iter();
        all.find(|scenario| scenario.to_string() == text).ok_or(())
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let virtual_ms = self.virtual_time.as_secs_f64() * 1e3;
        write!(f, "{} requests in {virtual_ms:.1} ms", self.requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_is_done_by_its_name_and_again_in_the_same_way() {
        for scenario in Scenario::ALL {
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
            let done = scenario.run(1).unwrap();
            let shape = scenario.shape();
            let requests = usize::try_from(shape.requests).unwrap() * shape.connections;
            assert_eq!(done.requests, requests, "{scenario}");
            assert_eq!(scenario.run(1).unwrap(), done, "{scenario}");
        }
    }
}
