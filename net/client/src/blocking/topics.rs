//! The admin client's methods that create, grow and delete topics.
//!
//! None of these requests is idempotent. Each method therefore looks at its topics first, so that it
//! can tell the effect of a lost attempt from a topic that has been in that state all along.

use types::{ErrorCode, TopicId};
use wire::api::ApiKey;

use super::admin::{Admin, only};
use super::cluster::Peer;
use crate::admin::{self, CreatedTopic, NewTopic, Results};
use crate::error::{BrokerError, Error};

/// The number of times that the metadata is read until it shows the effect of a lost attempt.
const LOOKUPS_MAX: usize = 10;

/// What the metadata says about a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Missing,
    Exists(Shape),
    /// The broker has refused to say.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shape {
    id: TopicId,
    partitions: i32,
    replication: Option<i16>,
}

impl Admin<'_> {
    pub fn create_topics(&mut self, topics: &[NewTopic]) -> Result<Results<CreatedTopic>, Error> {
        let names: Vec<&str> = topics.iter().map(|it| it.name.as_str()).collect();
        let before = self.look_up(&names)?;
        let request = admin::create_topics(topics, self.timeout);
        let (response, repeat) = self.change_at_controller(&request)?;
        let mut results = admin::topics_created(response);
        for (name, result) in &mut results {
            if repeat.explains(ErrorCode::TopicAlreadyExists, result)
                && let Some(index) = names.iter().position(|it| it == name)
                && !matches!(before[index], Found::Exists(_))
            {
                let NewTopic {
                    partitions,
                    replication,
                    ..
                } = topics[index];
                // A topic of another size is the work of another client.
                let is_ours = |shape: Shape| {
                    partitions.is_none_or(|it| it == shape.partitions)
                        && replication.is_none_or(|it| Some(it) == shape.replication)
                };
                let confirmed = match before[index] {
                    Found::Missing => self.await_shape(name, is_ours)?,
                    Found::Exists(_) | Found::Unknown => None,
                };
                let shape = confirmed.ok_or_else(|| unconfirmed(name, result))?;
                *result = Ok(CreatedTopic {
                    id: shape.id,
                    partitions: Some(shape.partitions),
                    replication: shape.replication,
                });
            }
        }
        Ok(results)
    }

    /// Deletes topics. A repeated request uses their IDs if it can, so that it spares a topic that
    /// has been created again in the meantime.
    pub fn delete_topics(&mut self, names: &[&str]) -> Result<Results<()>, Error> {
        let before = self.look_up(names)?;
        let timeout = self.timeout;
        let lost_before = self.cluster.lost_requests(ApiKey::DeleteTopics);
        let (mut response, repeat) = self.watch(ApiKey::DeleteTopics, |it| {
            it.cluster.with_failover(|cluster| {
                let version = cluster.version(Peer::Controller, ApiKey::DeleteTopics)?;
                let mut request = admin::delete_topics(names, timeout, version);
                let is_repeat = cluster.lost_requests(ApiKey::DeleteTopics) > lost_before;
                for (topic, found) in request.topics.iter_mut().zip(&before) {
                    if let Some(id) = found.id().filter(|_| is_repeat) {
                        topic.name = None;
                        topic.topic_id = id;
                    }
                }
                cluster.call(Peer::Controller, &request)
            })
        })?;
        for topic in response.responses.iter_mut().filter(|it| it.name.is_none()) {
            let index = before.iter().position(|it| it.id() == Some(topic.topic_id));
            topic.name = index.map(|it| names[it].to_owned());
        }
        let mut results = admin::topics_deleted(response);
        for (name, result) in &mut results {
            let codes = [
                ErrorCode::UnknownTopicOrPartition,
                ErrorCode::UnknownTopicId,
            ];
            if codes.into_iter().any(|it| repeat.explains(it, result)) {
                match names.iter().position(|it| it == name).map(|it| before[it]) {
                    Some(Found::Missing) => {}
                    Some(Found::Exists(_)) => *result = Ok(()),
                    Some(Found::Unknown) | None => return Err(unconfirmed(name, result)),
                }
            }
        }
        Ok(results)
    }

    /// Grows a topic to a total of `count` partitions.
    pub fn create_partitions(&mut self, name: &str, count: i32) -> Result<(), Error> {
        let before = self.look_up(&[name])?;
        let request = admin::create_partitions(name, count, self.timeout);
        let (response, repeat) = self.change_at_controller(&request)?;
        let results = admin::partitions_created(response);
        // The same code also means that the count is too high.
        let is_explained = |it: &(_, _)| repeat.explains(ErrorCode::InvalidPartitions, &it.1);
        if results.iter().any(is_explained)
            && matches!(before[..], [Found::Exists(shape)] if shape.partitions < count)
            && self
                .await_shape(name, |it| it.partitions >= count)?
                .is_some()
        {
            return Ok(());
        }
        only(name, results)
    }

    /// Polls the metadata for a short time, because a broker learns of a change after the controller.
    fn await_shape(
        &mut self,
        name: &str,
        is_expected: impl Fn(Shape) -> bool,
    ) -> Result<Option<Shape>, Error> {
        for _ in 0..LOOKUPS_MAX {
            if let [Found::Exists(shape)] = self.look_up(&[name])?[..]
                && is_expected(shape)
            {
                return Ok(Some(shape));
            }
            self.cluster.pause();
        }
        Ok(None)
    }

    fn look_up(&mut self, names: &[&str]) -> Result<Vec<Found>, Error> {
        self.cluster.refresh(Some(names), false)?;
        let metadata = self.cluster.metadata();
        let find = |&name: &&str| {
            if let Some(topic) = metadata.topics.get(name) {
                let first = topic.partitions.first();
                return Found::Exists(Shape {
                    id: topic.id,
                    partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                    replication: first.and_then(|it| i16::try_from(it.replicas.len()).ok()),
                });
            }
            match metadata.refused.get(name).and_then(BrokerError::known) {
                Some(ErrorCode::UnknownTopicOrPartition) => Found::Missing,
                _ => Found::Unknown,
            }
        };
        Ok(names.iter().map(find).collect())
    }
}

impl Found {
    fn id(self) -> Option<TopicId> {
        match self {
            Self::Exists(shape) if !shape.id.is_zero() => Some(shape.id),
            _ => None,
        }
    }
}

fn unconfirmed<T>(name: &str, result: &Result<T, BrokerError>) -> Error {
    let refusal = result.as_ref().err().cloned();
    Error::Unconfirmed {
        subject: name.to_owned(),
        refusal: refusal.unwrap_or_else(|| ErrorCode::UnknownServerError.into()),
    }
}
