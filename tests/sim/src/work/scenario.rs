//! The scenarios.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use record::Compression;
use types::TopicId;

use super::counted::counted;
use super::nodes;
use super::pipeline::{Failed, Pipeline, send_all, take_turns};
use super::requests::{self, Api, PartitionKey};

/// The time that a cluster gets to elect a controller and to register its brokers.
const FORMATION_TIME: Duration = Duration::from_secs(5);

/// The time that the nodes get to finish background work from the preparation, such as writing
/// segments.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The size limit of a waiting fetch, which is the default of Kafka's consumer for a partition.
const CONSUMER_FETCH_SIZE: usize = 1 << 20;

/// A workload that is identical in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scenario {
    name: &'static str,
    load: Load,
    nodes: i32,
    shards: u16,
    partitions: usize,
    in_flight: usize,
    /// The number of requests per connection.
    requests: usize,
    /// The number of records per batch.
    records: u32,
    record_size: usize,
    compression: Compression,
}

/// The requests of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// Each partition has a connection that produces to it.
    Produce,
    /// One connection reads the only partition, one batch per request.
    Fetch,
    /// Three connections each read all partitions, many batches per request.
    Lag,
    /// Each partition has a connection that commits its offsets.
    Commit,
    /// A consumer waits on all partitions, and a producer writes to one after the other.
    Wait,
}

/// The result of a successful scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Done {
    requests: usize,
    virtual_time: Duration,
}

/// Batches of 64 KiB over one connection.
const BATCHES: Scenario = Scenario {
    name: "produce-batches",
    load: Load::Produce,
    nodes: 1,
    shards: 1,
    partitions: 1,
    in_flight: 5,
    requests: 200,
    records: 63,
    record_size: 1024,
    compression: Compression::None,
};

/// One record per request over 16 connections.
const SINGLES: Scenario = Scenario {
    name: "produce-singles",
    partitions: 16,
    in_flight: 1,
    requests: 60,
    records: 1,
    record_size: 100,
    ..BATCHES
};

/// Batches of 4 KiB before compression.
const LZ4: Scenario = Scenario {
    name: "produce-lz4",
    records: 16,
    record_size: 240,
    compression: Compression::Lz4,
    ..BATCHES
};

impl Scenario {
    pub(crate) const ALL: [Self; 9] = [
        BATCHES,
        SINGLES,
        LZ4,
        Self {
            name: "produce-zstd",
            compression: Compression::Zstd,
            ..LZ4
        },
        Self {
            name: "replicate-singles",
            nodes: 3,
            requests: 30,
            record_size: 1024,
            ..SINGLES
        },
        Self {
            name: "fetch-batches",
            load: Load::Fetch,
            in_flight: 1,
            ..BATCHES
        },
        Self {
            name: "fetch-lagging",
            load: Load::Lag,
            partitions: 4,
            in_flight: 1,
            requests: 12,
            records: 15,
            ..BATCHES
        },
        Self {
            name: "fetch-waiting",
            load: Load::Wait,
            shards: 8,
            partitions: 64,
            requests: 192,
            ..SINGLES
        },
        Self {
            name: "commit-offsets",
            load: Load::Commit,
            ..SINGLES
        },
    ];

    /// Runs the scenario on new nodes.
    pub(crate) fn run(self, seed: u64) -> Result<Done, Failed> {
        let shards: Vec<u16> = (0..self.nodes).map(|_| self.shards).collect();
        let cluster = nodes::start(seed, &shards, &[])?;
        let simulation = &cluster.simulation;
        if self.nodes > 1 {
            simulation.run_for(FORMATION_TIME);
        }
        let address = cluster.addresses()[0];
        let mut pipelines = simulation.block_on(self.prepare(address))?;
        simulation.run_for(SETTLE_TIME);
        let start = simulation.now();
        match (self.load, &mut pipelines[..]) {
            (Load::Wait, [producer, consumer]) => {
                counted(simulation, take_turns(consumer, producer))?;
            }
            (_, all) => counted(simulation, send_all(all, self.in_flight))?,
        }
        let virtual_time = simulation.now().since(start);
        for (api, pipeline) in self.connections().into_iter().zip(&mut pipelines) {
            let partitions = if self.load == Load::Lag {
                self.partitions
            } else {
                1
            };
            api.check(pipeline, self.requests * partitions)?;
        }
        Ok(Done {
            requests: self.requests * pipelines.len(),
            virtual_time,
        })
    }

    /// Returns the kind of the requests on each connection.
    fn connections(self) -> Vec<Api> {
        match self.load {
            Load::Produce => vec![Api::Produce; self.partitions],
            Load::Fetch => vec![Api::Fetch],
            Load::Lag => vec![Api::Fetch; 3],
            Load::Commit => vec![Api::Commit; self.partitions],
            Load::Wait => vec![Api::Produce, Api::Fetch],
        }
    }

    /// Opens the connections and encodes all requests.
    async fn prepare(self, address: SocketAddr) -> Result<Vec<Pipeline>, Failed> {
        let mut pipelines = Vec::new();
        for _ in self.connections() {
            pipelines.push(Pipeline::open(address).await?);
        }
        let id = requests::create_topic(&mut pipelines[0], self.partitions, self.nodes).await?;
        let batch = requests::batch(self.compression, self.records, self.record_size);
        match self.load {
            Load::Produce => self.prepare_batches(&mut pipelines, id, &batch)?,
            Load::Fetch => {
                self.prepare_batches(&mut pipelines, id, &batch)?;
                send_all(&mut pipelines, self.in_flight).await?;
                Api::Produce.check(&mut pipelines[0], self.requests)?;
                for number in (0..).take(self.requests) {
                    let offset = number * i64::from(self.records);
                    pipelines[0].prepare(&requests::fetch(id, &[offset], batch.len()))?;
                }
            }
            Load::Lag => self.prepare_lag(&mut pipelines, id, &batch).await?,
            Load::Commit => {
                for (partition, pipeline) in (0..).zip(&mut pipelines) {
                    for offset in (0..).take(self.requests) {
                        pipeline.prepare(&PartitionKey { id, partition }.commit(offset))?;
                    }
                }
                requests::wait_for_coordinator(address, id).await?;
            }
            Load::Wait => {
                let mut ends = vec![0; self.partitions];
                let turns = (0..self.partitions).zip(0..).cycle();
                for (index, partition) in turns.take(self.requests) {
                    pipelines[0].prepare(&PartitionKey { id, partition }.produce(&batch))?;
                    pipelines[1].prepare(&requests::fetch(id, &ends, CONSUMER_FETCH_SIZE))?;
                    ends[index] += i64::from(self.records);
                }
            }
        }
        Ok(pipelines)
    }

    /// Writes the partitions in turn, and prepares fetches that each take their limit from all of them.
    async fn prepare_lag(
        self,
        pipelines: &mut [Pipeline],
        id: TopicId,
        batch: &Bytes,
    ) -> Result<(), Failed> {
        const BATCHES_PER_FETCH: u8 = 16;
        let count = self.requests * usize::from(BATCHES_PER_FETCH) * self.partitions;
        for partition in (0..).take(self.partitions).cycle().take(count) {
            pipelines[0].prepare(&PartitionKey { id, partition }.produce(batch))?;
        }
        send_all(&mut pipelines[..1], BATCHES.in_flight).await?;
        Api::Produce.check(&mut pipelines[0], count)?;
        for pipeline in pipelines {
            for number in (0..).take(self.requests) {
                let offset = number * i64::from(BATCHES_PER_FETCH) * i64::from(self.records);
                let size = usize::from(BATCHES_PER_FETCH) * batch.len();
                let mut fetch = requests::fetch(id, &vec![offset; self.partitions], size);
                fetch.max_bytes = i32::MAX;
                pipeline.prepare(&fetch)?;
            }
        }
        Ok(())
    }

    fn prepare_batches(
        self,
        pipelines: &mut [Pipeline],
        id: TopicId,
        batch: &Bytes,
    ) -> Result<(), Failed> {
        for (partition, pipeline) in (0..).zip(pipelines) {
            for _ in 0..self.requests {
                pipeline.prepare(&PartitionKey { id, partition }.produce(batch))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl FromStr for Scenario {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut all = Self::ALL.into_iter();
        all.find(|scenario| scenario.name == text).ok_or(())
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
    fn every_scenario_parses_completes_and_is_deterministic() {
        for scenario in Scenario::ALL {
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
            let done = scenario.run(1).unwrap();
            assert_eq!(scenario.run(1).unwrap(), done, "{scenario}");
        }
    }

    #[test]
    fn every_scenario_is_counted() {
        let file = include_str!("../../../../perf/scenarios.toml");
        for scenario in Scenario::ALL {
            let arguments = format!("\"--work\", \"{scenario}\"");
            assert!(file.contains(&arguments), "{scenario}");
        }
    }
}
