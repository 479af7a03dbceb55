//! The scenarios and the node that they run on.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::config::NodeConfig;
use broker::node::{Plan, run_shard};
use bytes::Bytes;
use client::admin::{self, Committed, NewTopic};
use record::{BatchBuilder, Compression, NewRecord};
use runtime::sim::{DiskPlan, NetworkPlan, Simulation};
use types::{Offset, TimestampMs, TopicId};
use wire::messages::{fetch, offset_commit, produce};

use super::counted::counted;
use super::pipeline::{Failed, Pipeline, send_all};
use crate::history::{RecordId, StreamId};
use crate::payload;

const TOPIC: &str = "work";
const GROUP: &str = "workers";

/// The time that the node gets to finish background work from the preparation, such as writing
/// segments.
const SETTLE_TIME: Duration = Duration::from_secs(2);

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
        let address = start_node(&simulation);
        let shape = self.shape();
        let mut pipelines = simulation.block_on(self.prepare(address, &shape))?;
        simulation.run_for(SETTLE_TIME);
        let start = simulation.now();
        counted(&simulation, send_all(&mut pipelines, shape.in_flight))?;
        let virtual_time = simulation.now().since(start);
        let mut requests = 0;
        for pipeline in &mut pipelines {
            requests += self.check(pipeline)?;
        }
        Ok(Done {
            requests,
            virtual_time,
        })
    }

    /// Opens the connections and encodes all requests.
    async fn prepare(self, address: SocketAddr, shape: &Shape) -> Result<Vec<Pipeline>, Failed> {
        let mut pipelines = Vec::new();
        for _ in 0..shape.connections {
            pipelines.push(Pipeline::open(address).await?);
        }
        let partitions = i32::try_from(shape.connections).unwrap_or(i32::MAX);
        let id = create_topic(&mut pipelines[0], partitions).await?;
        let batch = batch(shape);
        for (partition, pipeline) in (0..).zip(&mut pipelines) {
            let key = PartitionKey { id, partition };
            for number in 0..shape.requests {
                match self {
                    Self::ProduceBatches | Self::ProduceSingles | Self::FetchBatches => {
                        pipeline.prepare(&key.produce(&batch))?;
                    }
                    Self::CommitOffsets => pipeline.prepare(&key.commit(number))?,
                }
            }
        }
        match self {
            Self::ProduceBatches | Self::ProduceSingles => {}
            Self::FetchBatches => {
                send_all(&mut pipelines, shape.in_flight).await?;
                for (partition, pipeline) in (0..).zip(&mut pipelines) {
                    Self::ProduceBatches.check(pipeline)?;
                    let key = PartitionKey { id, partition };
                    for number in 0..shape.requests {
                        let offset = number * i64::from(shape.records);
                        pipeline.prepare(&key.fetch(offset, batch.len()))?;
                    }
                }
            }
            Self::CommitOffsets => wait_for_coordinator(address, id).await?,
        }
        Ok(pipelines)
    }

    /// Checks the responses of a connection and returns their number.
    fn check(self, pipeline: &mut Pipeline) -> Result<usize, Failed> {
        let codes: Vec<i16> = match self {
            Self::ProduceBatches | Self::ProduceSingles => {
                let responses = pipeline.responses::<produce::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.responses);
                let partitions = topics.flat_map(|topic| topic.partition_responses);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::FetchBatches => {
                let responses = pipeline.responses::<fetch::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.responses);
                let partitions = topics.flat_map(|topic| topic.partitions);
                let has_records = |it: &fetch::PartitionResponse| {
                    it.error_code != 0 || it.records.as_ref().is_some_and(|all| !all.is_empty())
                };
                let partitions = partitions.filter(has_records);
                partitions.map(|partition| partition.error_code).collect()
            }
            Self::CommitOffsets => {
                let responses = pipeline.responses::<offset_commit::Request>()?.into_iter();
                let topics = responses.flat_map(|response| response.topics);
                let partitions = topics.flat_map(|topic| topic.partitions);
                partitions.map(|partition| partition.error_code).collect()
            }
        };
        if let Some(&code) = codes.iter().find(|code| **code != 0) {
            return Err(Failed::ErrorResponse(code));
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

struct PartitionKey {
    id: TopicId,
    partition: i32,
}

impl PartitionKey {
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
        let key = (TOPIC.to_owned(), self.partition);
        let offsets = BTreeMap::from([(key, Committed::at(offset))]);
        let mut request = admin::commit_offsets(GROUP, &offsets);
        for topic in &mut request.topics {
            topic.topic_id = self.id;
        }
        request
    }
}

async fn create_topic(pipeline: &mut Pipeline, partitions: i32) -> Result<TopicId, Failed> {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: Some(partitions),
        replication: None,
        configs: BTreeMap::new(),
    };
    let request = admin::create_topics(&[topic], Duration::from_secs(5));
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
async fn wait_for_coordinator(address: SocketAddr, id: TopicId) -> Result<(), Failed> {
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
        pushed.expect("the records fit in a batch");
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

const PORT: u16 = 9092;

/// The fixed latencies of a disk operation, a sync and the network.
const DISK_LATENCY: Duration = Duration::from_micros(100);
const SYNC_LATENCY: Duration = Duration::from_micros(200);
const NETWORK_LATENCY: Duration = Duration::from_micros(20);

/// Starts a node with one shard and an empty disk, on a machine with constant latencies. Returns
/// its address.
fn start_node(simulation: &Simulation) -> SocketAddr {
    simulation.set_network(NetworkPlan {
        latency: (NETWORK_LATENCY, NETWORK_LATENCY),
        ..NetworkPlan::default()
    });
    let config = NodeConfig::parse("", &["data.dir=/data"]).expect("the setting is valid");
    let plan = Arc::new(Plan {
        cluster: None,
        config: Arc::new(config),
        listen: vec![([0, 0, 0, 0], PORT).into()],
        admin: None,
        announce: Box::new(|_| ()),
        // The simulator does not use the console.
        console_files: &[],
        serve_console: Box::new(drop),
        heartbeat: None,
        failure: Mutex::default(),
        log_lines_lost: Arc::default(),
        audit_backlog: Arc::default(),
    });
    let main = move |mesh| run_shard(mesh, Arc::clone(&plan));
    let node = simulation.spawn_node("broker", 1, main);
    node.set_disk(DiskPlan {
        latency: (DISK_LATENCY, DISK_LATENCY),
        sync_latency: (SYNC_LATENCY, SYNC_LATENCY),
        slow_permille: 0,
        ..DiskPlan::default()
    });
    node.address(PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_parses_completes_and_is_deterministic() {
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
