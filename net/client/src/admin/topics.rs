//! Admin requests for creating and deleting topics and adding partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use types::TopicId;
use wire::messages::{create_partitions, create_topics, delete_topics};

use super::results::{Results, milliseconds};
use crate::error::BrokerError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// The partition count, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the broker's default.
    pub replication: Option<i16>,
    /// Topic-level config overrides.
    pub configs: BTreeMap<String, String>,
}

/// A newly created topic. Older brokers do not report all of these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Zero if the broker is too old to report it.
    pub id: TopicId,
    pub partitions: Option<i32>,
    /// The replication factor.
    pub replication: Option<i16>,
}

/// Builds a CreateTopics request.
pub fn create_topics(topics: &[NewTopic], timeout: Duration) -> create_topics::Request {
    let topic = |topic: &NewTopic| create_topics::Topic {
        name: topic.name.clone(),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication.unwrap_or(-1),
        assignments: Vec::new(),
        configs: topic.configs.iter().map(config).collect(),
    };
    create_topics::Request {
        topics: topics.iter().map(topic).collect(),
        timeout_ms: milliseconds(timeout),
        validate_only: false,
    }
}

fn config((name, value): (&String, &String)) -> create_topics::Config {
    create_topics::Config {
        name: name.clone(),
        value: Some(value.clone()),
    }
}

/// Parses a CreateTopics response.
pub fn topics_created(response: create_topics::Response) -> Results<CreatedTopic> {
    let result = |topic: create_topics::TopicResult| {
        let created = CreatedTopic {
            id: topic.topic_id,
            partitions: Some(topic.num_partitions).filter(|&count| count >= 0),
            replication: Some(topic.replication_factor).filter(|&count| count >= 0),
        };
        let checked = BrokerError::check(topic.error_code, topic.error_message);
        (topic.name, checked.map(|()| created))
    };
    response.topics.into_iter().map(result).collect()
}

/// Builds a DeleteTopics request. `version` must be the version that will be sent, because version
/// 6 moved the topic names to another field.
pub fn delete_topics(names: &[&str], timeout: Duration, version: i16) -> delete_topics::Request {
    const LISTED_VERSION_MAX: i16 = 5;
    let topic = |name: &&str| delete_topics::Topic {
        name: Some((*name).to_owned()),
        topic_id: TopicId::ZERO,
    };
    let mut request = delete_topics::Request {
        timeout_ms: milliseconds(timeout),
        ..Default::default()
    };
    if version <= LISTED_VERSION_MAX {
        request.topic_names = names.iter().map(|&name| name.to_owned()).collect();
    } else {
        request.topics = names.iter().map(topic).collect();
    }
    request
}

/// Parses a DeleteTopics response.
pub fn topics_deleted(response: delete_topics::Response) -> Results<()> {
    let result = |topic: delete_topics::TopicResult| {
        let checked = BrokerError::check(topic.error_code, topic.error_message);
        (topic.name.unwrap_or_default(), checked)
    };
    response.responses.into_iter().map(result).collect()
}

/// Builds a CreatePartitions request that grows a topic to a total of `count` partitions.
pub fn create_partitions(name: &str, count: i32, timeout: Duration) -> create_partitions::Request {
    create_partitions::Request {
        topics: vec![create_partitions::Topic {
            name: name.to_owned(),
            count,
            assignments: None,
        }],
        timeout_ms: milliseconds(timeout),
        validate_only: false,
        only_mirrors: false,
    }
}

/// Parses a CreatePartitions response.
pub fn partitions_created(response: create_partitions::Response) -> Results<()> {
    let result = |topic: create_partitions::TopicResult| {
        let checked = BrokerError::check(topic.error_code, topic.error_message);
        (topic.name, checked)
    };
    response.results.into_iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::{in_all, in_versions};

    #[test]
    fn requests_encode_in_every_supported_version() {
        let topic = NewTopic {
            name: "t".into(),
            partitions: None,
            replication: None,
            configs: BTreeMap::from([("retention.ms".into(), "1".into())]),
        };
        let second = Duration::from_secs(1);
        in_all(&create_topics(&[topic], second));
        for version in 1..=6 {
            in_versions(&delete_topics(&["t"], second, version), version..=version);
        }
        in_all(&create_partitions("t", 3, second));
    }

    #[test]
    fn each_topic_has_its_own_result() {
        let result = |name: &str, error_code| create_topics::TopicResult {
            name: name.into(),
            error_code,
            error_message: Some("words".into()),
            num_partitions: 3,
            ..Default::default()
        };
        let results = topics_created(create_topics::Response {
            topics: vec![result("a", 0), result("b", 36)],
            ..Default::default()
        });
        let [(a, Ok(created)), (b, Err(refusal))] = &results[..] else {
            panic!("expected one result per topic: {results:?}")
        };
        assert_eq!((a.as_str(), b.as_str()), ("a", "b"));
        assert_eq!((created.partitions, created.replication), (Some(3), None));
        assert_eq!(refusal.to_string(), "TOPIC_ALREADY_EXISTS: words");
    }
}
