//! A barrier that lets the parts of a run start together without comparing their clocks.
//!
//! Each part writes a record to the barrier's topic, and reads until it has those of all parts.

use std::slice;
use std::time::Duration;

use client::admin::NewTopic;
use record::{BatchBuilder, Compression, DECOMPRESSED_SIZE_MAX, NewRecord, Records};
use serde::{Deserialize, Serialize};
use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::produce;

use super::cluster::Cluster;
use super::reader::Reader;
use crate::connection::Connection;
use crate::error::Error;
use crate::topic::{self, OffsetRange, Topic};
use crate::workload::{Acks, Consumer, Part, Rate, Workload};
use crate::{clock, interrupt};

/// The time limit for all parts to arrive. It is below the usual limit for idle connections.
const WAIT_MAX: Duration = Duration::from_mins(5);

/// The longest wait of a fetch, and so the resolution of [`Barrier::delay`].
const FETCH_WAIT_MS: u16 = 20;

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
struct Arrival {
    part: Part,
    round: u32,
    /// Tells this process from an earlier one with the same part.
    nonce: String,
    workload: String,
}

/// Dropping this deletes the topic, so that the other parts do not wait for one that has failed.
#[derive(Debug)]
pub(crate) struct Barrier {
    cluster: Cluster,
    topic: Topic,
    writer: Connection,
    reader: Reader,
    own: Arrival,
    /// The parts that have arrived, each with its round.
    arrived: Vec<(u32, Part)>,
    /// Parts take turns in the schedule, as the producers of one generator do.
    phase: Duration,
    /// A checksum of all arrivals, which is the same for the parts that have started together.
    pub(crate) checksum: u32,
    /// An upper bound for the time from the last part's arrival until this one noticed it.
    pub(crate) delay: Duration,
}

impl Barrier {
    pub(crate) fn open(
        cluster: &Cluster,
        run_id: &str,
        part: Part,
        whole: &Workload,
    ) -> Result<Self, Error> {
        let name = format!("bench-start-{run_id}");
        let new = NewTopic {
            name: name.clone(),
            partitions: Some(1),
            replication: whole.replication_factor.get().try_into().ok(),
            configs: [("cleanup.policy".to_owned(), "delete".to_owned())].into(),
        };
        let mut connection = cluster.connect()?;
        topic::create(&mut connection, new)?;
        let (mut topics, topology) =
            cluster.wait_for_topics(&mut connection, slice::from_ref(&name))?;
        let leader = topology.leaders.get(&(0, 0)).ok_or(Error::NoLeader {
            partition: 0,
            topic: name,
        })?;
        let connect = || Connection::open(&topology.nodes[leader]);
        let settings = Consumer {
            wait_ms: FETCH_WAIT_MS,
            ..Consumer::default()
        };
        let all = OffsetRange {
            partition: 0,
            start: 0,
            end: i64::MAX,
        };
        Ok(Self {
            cluster: cluster.clone(),
            writer: connect()?,
            reader: Reader::new(connect()?, &topics[0], settings, vec![all]),
            topic: topics.remove(0),
            own: Arrival {
                part,
                round: 0,
                nonce: format!(
                    "{}-{}",
                    clock::wall().0,
                    clock::now().since_start().as_nanos()
                ),
                workload: serde_json::to_string(whole)?,
            },
            arrived: Vec::new(),
            phase: match whole.rate {
                Rate::PerSecond(rate) => Duration::from_secs((part.number - 1).into()) / rate.get(),
                Rate::Max => Duration::ZERO,
            },
            checksum: 0,
            delay: Duration::ZERO,
        })
    }

    /// Waits until all parts have called this equally often, and returns this part's start time.
    pub(crate) fn wait(&mut self) -> Result<Monotonic, Error> {
        self.pass().map_err(|error| match error {
            Error::Rejected { .. } => Error::Invalid(format!(
                "cannot use the topic {}, which another part deletes if it fails: {error}",
                self.topic.name
            )),
            other => other,
        })
    }

    fn pass(&mut self) -> Result<Monotonic, Error> {
        let mut closed_at = clock::now();
        let deadline = closed_at.after(WAIT_MAX);
        self.own.round += 1;
        self.arrive()?;
        loop {
            let sent_at = clock::now();
            let is_at_end = self.read()? == 0;
            let now = clock::now();
            let present = self.arrived.iter().filter(|it| it.0 == self.own.round);
            let Some(missing) = self.own.part.missing(present.map(|it| it.1)) else {
                self.delay = now.since(closed_at);
                return Ok(now.after(self.phase));
            };
            if is_at_end {
                closed_at = sent_at;
            }
            interrupt::check()?;
            if now >= deadline {
                let seconds = WAIT_MAX.as_secs();
                return Err(Error::Invalid(format!(
                    "these parts did not start within {seconds} s: {missing}"
                )));
            }
        }
    }

    fn arrive(&mut self) -> Result<(), Error> {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(&NewRecord {
            timestamp: clock::wall(),
            key: None,
            value: Some(&serde_json::to_vec(&self.own)?),
            headers: &[],
        })?;
        let response = self.writer.call(&produce::Request {
            acks: Acks::Leader.wire(),
            timeout_ms: 30_000,
            topic_data: vec![produce::TopicData {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partition_data: vec![produce::PartitionData {
                    index: 0,
                    records: Some(batch.build()?),
                }],
            }],
            ..Default::default()
        })?;
        let mut partitions = response
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses);
        partitions.try_for_each(|it| Error::check(ApiKey::Produce, it.error_code))
    }

    /// Fetches once, and returns the number of records.
    fn read(&mut self) -> Result<u64, Error> {
        let foreign = || Error::Usage("the topic of this --run-id has records of another program");
        let fetched = self.reader.fetch(|_, batch| {
            let body = record::decompress(batch, DECOMPRESSED_SIZE_MAX).map_err(|_| foreign())?;
            for record in Records::new(batch.header(), &body) {
                let value = record.ok().and_then(|it| it.value).ok_or_else(foreign)?;
                let other = serde_json::from_slice(value).map_err(|_| foreign())?;
                self.own.admit(&other, &self.arrived)?;
                self.arrived.push((other.round, other.part));
                self.checksum = crc32c::crc32c_append(self.checksum, value);
            }
            Ok(())
        });
        match fetched {
            Err(Error::Stalled { .. }) => Ok(0),
            other => Ok(other?.records),
        }
    }
}

impl Arrival {
    /// Fails unless `other` belongs to the same run.
    fn admit(&self, other: &Self, arrived: &[(u32, Part)]) -> Result<(), Error> {
        let is_repeated = arrived.contains(&(other.round, other.part))
            || other.round > self.round + 1
            || (other.part == self.part && other.nonce != self.nonce);
        let problem = if is_repeated {
            "was started twice with this --run-id"
        } else if other.part.count != self.part.count || other.workload != self.workload {
            "has another workload or count of parts"
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!("part {} {problem}", other.part)))
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        // This fails for all parts but the first.
        drop(
            self.cluster
                .connect()
                .and_then(|mut it| topic::delete(&mut it, &self.topic.name)),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_other_parts_of_the_same_run_are_admitted() {
        let arrival = |part: &str, nonce: &str, workload: &str| Arrival {
            part: part.parse().unwrap(),
            round: 1,
            nonce: nonce.to_owned(),
            workload: workload.into(),
        };
        let own = arrival("1/3", "a", "w");
        let arrived = [(1, "3/3".parse().unwrap())];
        for (other, wanted) in [
            (own.clone(), true),
            (arrival("2/3", "b", "w"), true),
            (arrival("1/3", "b", "w"), false),
            (arrival("3/3", "b", "w"), false),
            (arrival("2/4", "b", "w"), false),
            (arrival("2/3", "b", "x"), false),
        ] {
            assert_eq!(own.admit(&other, &arrived).is_ok(), wanted, "{other:?}");
        }
    }
}
