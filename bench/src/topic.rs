//! Creates, inspects and deletes the topics of a run.

use std::time::Duration;

use types::{ErrorCode, Monotonic, TopicId};
use wire::api::ApiKey;
use wire::messages::{create_topics, delete_topics, list_offsets, metadata};

use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::interrupt;

/// The time to wait for all partitions of a new topic to become available.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

/// The retry interval while a topic is unavailable.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The settings for creating a topic. They are ignored if the topic already exists.
#[derive(Clone, Debug)]
pub(crate) struct TopicSpec<'a> {
    pub(crate) name: &'a str,
    pub(crate) partitions: i32,
    /// The replication factor.
    pub(crate) replicas: i16,
    pub(crate) configs: &'a [(String, String)],
}

/// An existing topic.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// Zero if the broker does not support topic IDs.
    pub(crate) id: TopicId,
    /// The number of partitions.
    pub(crate) partitions: i32,
}

/// A half-open range of offsets in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetRange {
    pub(crate) partition: i32,
    pub(crate) start: i64,
    pub(crate) end: i64,
}

impl Topic {
    /// Creates the topic if necessary and waits until every partition is available.
    ///
    /// Fails with [`Error::NotReady`] after two minutes, or with [`Error::MultipleLeaders`].
    pub(crate) fn ensure(connection: &mut Connection, spec: &TopicSpec<'_>) -> Result<Self, Error> {
        create(connection, spec)?;
        let deadline = clock::now().after(READY_TIMEOUT);
        let topic = Self::describe(connection, spec.name, deadline)?;
        topic.wait_for_leaders(connection, deadline)?;
        Ok(topic)
    }

    /// Looks up an existing topic. Fails like [`Topic::ensure`], but without the long wait.
    pub(crate) fn find(connection: &mut Connection, name: &str) -> Result<Self, Error> {
        Self::describe(connection, name, clock::now().after(READY_POLL_INTERVAL))
    }

    /// Polls Metadata until every partition has a leader.
    fn describe(
        connection: &mut Connection,
        name: &str,
        deadline: Monotonic,
    ) -> Result<Self, Error> {
        let request = metadata_request(name);
        loop {
            let response = connection.call(&request)?;
            let code = match response.topics.first() {
                None => ErrorCode::UnknownTopicOrPartition.code(),
                Some(topic) => {
                    let codes = topic.partitions.iter().map(|it| it.error_code);
                    let mut codes = std::iter::once(topic.error_code).chain(codes);
                    codes.find(|&code| code != 0).unwrap_or_default()
                }
            };
            if code == 0 {
                return Self::of(&response, name);
            }
            back_off(name, code, deadline)?;
        }
    }

    fn of(response: &metadata::Response, name: &str) -> Result<Self, Error> {
        let topic = response.topics.first();
        let topic = topic.ok_or(Error::Usage("the Metadata response contains no topic"))?;
        let leader = topic.partitions.first().map(|it| it.leader_id);
        for partition in &topic.partitions {
            if Some(partition.leader_id) != leader {
                return Err(Error::MultipleLeaders {
                    partition: partition.partition_index,
                    leader: partition.leader_id,
                });
            }
        }
        Ok(Self {
            name: name.to_owned(),
            id: topic.topic_id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        })
    }

    /// Polls the leader with ListOffsets. Metadata can name a leader before it serves the
    /// partition, and with 1,000 partitions Kafka does so for seconds.
    fn wait_for_leaders(
        &self,
        connection: &mut Connection,
        deadline: Monotonic,
    ) -> Result<(), Error> {
        loop {
            match self.offset_ranges(connection) {
                Ok(_) => return Ok(()),
                Err(Error::Rejected { code, .. }) => back_off(&self.name, code, deadline)?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Requests the earliest and latest offset of every partition.
    pub(crate) fn offset_ranges(
        &self,
        connection: &mut Connection,
    ) -> Result<Vec<OffsetRange>, Error> {
        let all: Vec<i32> = (0..self.partitions).collect();
        let starts = self.offsets(connection, &all, list_offsets::EARLIEST)?;
        let ends = self.offsets(connection, &all, list_offsets::LATEST)?;
        let ranges = starts.iter().zip(&ends).map(|(start, end)| OffsetRange {
            partition: start.0,
            start: start.1,
            end: end.1,
        });
        Ok(ranges.collect())
    }

    /// Looks up the offset for `timestamp` in each of `partitions`. The broker must be their
    /// leader.
    pub(crate) fn offsets(
        &self,
        connection: &mut Connection,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<Vec<(i32, i64)>, Error> {
        let partition = |&partition_index| list_offsets::Partition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let request = list_offsets::Request {
            replica_id: -1,
            topics: vec![list_offsets::Topic {
                name: self.name.clone(),
                partitions: partitions.iter().map(partition).collect(),
            }],
            timeout_ms: 30_000,
            ..Default::default()
        };
        let response = connection.call(&request)?;
        let mut offsets = Vec::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            Error::check(ApiKey::ListOffsets, partition.error_code)?;
            offsets.push((partition.partition_index, partition.offset));
        }
        offsets.sort_unstable();
        Ok(offsets)
    }
}

pub(crate) fn delete(connection: &mut Connection, name: &str) -> Result<(), Error> {
    let version = connection.version(ApiKey::DeleteTopics)?;
    let mut request = delete_topics::Request {
        timeout_ms: 30_000,
        ..Default::default()
    };
    if version >= 6 {
        request.topics = vec![delete_topics::Topic {
            name: Some(name.to_owned()),
            ..Default::default()
        }];
    } else {
        request.topic_names = vec![name.to_owned()];
    }
    let response = connection.call(&request)?;
    let code = response.responses.first().map(|it| it.error_code);
    Error::check(ApiKey::DeleteTopics, code.unwrap_or_default())
}

pub(crate) fn create(connection: &mut Connection, spec: &TopicSpec<'_>) -> Result<(), Error> {
    let configs = spec
        .configs
        .iter()
        .map(|(name, value)| create_topics::Config {
            name: name.clone(),
            value: Some(value.clone()),
        });
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: spec.name.to_owned(),
            num_partitions: spec.partitions,
            replication_factor: spec.replicas,
            configs: configs.collect(),
            ..Default::default()
        }],
        timeout_ms: 60_000,
        ..Default::default()
    };
    let response = connection.call(&request)?;
    let code = response.topics.first().map_or(0, |topic| topic.error_code);
    if code == ErrorCode::TopicAlreadyExists.code() {
        return Ok(());
    }
    let message = response
        .topics
        .into_iter()
        .next()
        .and_then(|it| it.error_message);
    if let Some(message) = message.filter(|_| code != 0) {
        let message = message.replace(char::is_control, " ");
        return Err(Error::NotCreated {
            topic: spec.name.to_owned(),
            code,
            message,
        });
    }
    Error::check(ApiKey::CreateTopics, code)
}

pub(crate) fn back_off(topic: &str, code: i16, deadline: Monotonic) -> Result<(), Error> {
    interrupt::check()?;
    if clock::now() >= deadline {
        return Err(Error::NotReady {
            topic: topic.to_owned(),
            code,
        });
    }
    clock::sleep(READY_POLL_INTERVAL);
    Ok(())
}

/// Returns a Metadata request for one topic that does not trigger auto-creation.
pub(crate) fn metadata_request(name: &str) -> metadata::Request {
    metadata::Request {
        topics: Some(vec![metadata::RequestTopic {
            name: Some(name.to_owned()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}
