//! An admin client that retries each request until its outcome is known.
//!
//! Each topic has one owner, which sends one request at a time. After a lost connection the broker
//! may still be executing the previous request, so the owner waits before it retries.

use std::rc::Rc;

use types::{ErrorCode, TopicId};
use wire::Call;
use wire::messages::describe_configs::{self, RESOURCE_BROKER, RESOURCE_TOPIC};
use wire::messages::{
    create_partitions, create_topics, delete_records, delete_topics, incremental_alter_configs,
    metadata,
};

use super::topic::Topic;
use crate::harness::context::{ClientContext, SHIPPED_TOPIC, error_name, is_transient};
use crate::harness::link::{ADMIN_VERSIONS_MAX, Link, pause};
use crate::history::Durability;
use crate::rng::Rng;

/// The range of the backoff after a request with an unknown outcome, in milliseconds.
const RETRY_BACKOFF_MS: (u64, u64) = (300, 400);

pub(crate) struct Admin {
    pub(crate) context: Rc<ClientContext>,
    pub(crate) rng: Rng,
    link: Option<Link>,
}

/// The final result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FinalResult {
    /// The error code, or 0 for success.
    pub(crate) code: i16,
    /// Whether an earlier attempt may have been executed.
    pub(crate) was_retried: bool,
}

impl FinalResult {
    fn is(self, code: ErrorCode) -> bool {
        self.code == code.code()
    }
}

impl Admin {
    pub(crate) fn new(context: &Rc<ClientContext>, rng: Rng) -> Self {
        Self {
            context: Rc::clone(context),
            rng,
            link: None,
        }
    }

    /// Sends a request once. Returns `None` if the connection was lost.
    async fn try_call<C: Call>(&mut self, request: &C) -> Option<C::Response> {
        self.try_call_at_most(request, i16::MAX).await
    }

    async fn try_call_at_most<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let mut link = if let Some(link) = self.link.take() {
            link
        } else {
            let link_max = self.rng.pick(ADMIN_VERSIONS_MAX);
            Link::dial_until_connected(&self.context, &mut self.rng, link_max).await
        };
        let response = link.call_at_most(&self.context, request, version_max).await;
        let response = response.ok()?;
        self.link = Some(link);
        Some(response)
    }

    /// Drops the connection, so that the next request goes to the current leader.
    pub(crate) fn disconnect(&mut self) {
        self.link = None;
    }

    /// Retries a request until it gets a response.
    pub(crate) async fn call<C: Call>(&mut self, request: &C) -> C::Response {
        self.call_at_most(request, i16::MAX).await
    }

    /// Like [`Self::call`], with an API version no higher than `version_max`.
    pub(crate) async fn call_at_most<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
    ) -> C::Response {
        loop {
            if let Some(response) = self.try_call_at_most(request, version_max).await {
                return response;
            }
            pause(&mut self.rng, 1, 40).await;
        }
    }

    /// Retries a request until its outcome is known. `code_of` extracts the error code of the
    /// response's only item.
    async fn call_until_known<C: Call>(
        &mut self,
        request: &C,
        code_of: impl Fn(&C::Response) -> Option<i16>,
    ) -> (FinalResult, C::Response) {
        let mut was_retried = false;
        loop {
            if let Some(response) = self.try_call(request).await {
                let code = code_of(&response).unwrap_or_else(|| {
                    self.context
                        .unexpected(format!("a {} response without its item", C::KEY));
                    0
                });
                if !is_transient(code) {
                    return (FinalResult { code, was_retried }, response);
                }
            }
            was_retried = true;
            pause(&mut self.rng, RETRY_BACKOFF_MS.0, RETRY_BACKOFF_MS.1).await;
        }
    }

    /// Creates a topic that only this client creates. Returns `None` after an unexpected error.
    pub(crate) async fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Option<TopicId> {
        let config = |(name, value): &(&str, &str)| create_topics::Config {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: topic.to_owned(),
                num_partitions: partitions,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: configs.iter().map(config).collect(),
            }],
            timeout_ms: 5_000,
            validate_only: false,
        };
        let first = |response: &create_topics::Response| Some(response.topics.first()?.error_code);
        let (result, response) = self.call_until_known(&request, first).await;
        if result.code == 0 {
            // Older API versions do not return the topic ID.
            let id = response.topics.first().map(|topic| topic.topic_id);
            if let Some(id) = id.filter(|id| !id.is_zero()) {
                return Some(id);
            }
        } else if !(result.is(ErrorCode::TopicAlreadyExists) && result.was_retried) {
            self.unexpected("CreateTopics", topic, result);
            return None;
        }
        self.find_topic(topic).await
    }

    /// Looks up the ID of a topic that must exist.
    async fn find_topic(&mut self, topic: &str) -> Option<TopicId> {
        let topics = self.topics().await;
        let found = topics.iter().find(|it| it.name.as_deref() == Some(topic));
        if found.is_none() {
            self.context
                .unexpected(format!("{topic} was created but does not exist"));
        }
        found.map(|topic| topic.topic_id)
    }

    /// Lists all topics except internal ones and those of a guest, which have their own audit.
    pub(crate) async fn topics(&mut self) -> Vec<metadata::Topic> {
        let request = metadata::Request {
            topics: None,
            allow_auto_topic_creation: false,
            ..metadata::Request::default()
        };
        let mut topics = self.call(&request).await.topics;
        let is_audited =
            |name: &str| name != SHIPPED_TOPIC && !self.context.guest_topics.get().contains(&name);
        topics.retain(|it| !it.is_internal && it.name.as_deref().is_none_or(is_audited));
        topics
    }

    /// Deletes an existing topic that only this client deletes.
    pub(crate) async fn delete_topic(&mut self, topic: &str) {
        let request = delete_topics::Request {
            topics: vec![delete_topics::Topic {
                name: Some(topic.to_owned()),
                topic_id: TopicId::ZERO,
            }],
            topic_names: vec![topic.to_owned()],
            timeout_ms: 5_000,
        };
        let first =
            |response: &delete_topics::Response| Some(response.responses.first()?.error_code);
        let (result, _) = self.call_until_known(&request, first).await;
        let is_gone = result.is(ErrorCode::UnknownTopicOrPartition) && result.was_retried;
        if result.code != 0 && !is_gone {
            self.unexpected("DeleteTopics", topic, result);
        }
    }

    /// Increases a topic's partition count. Returns whether it succeeded.
    pub(crate) async fn grow(&mut self, topic: &str, count: i32) -> bool {
        let request = create_partitions::Request {
            topics: vec![create_partitions::Topic {
                name: topic.to_owned(),
                count,
                assignments: None,
            }],
            timeout_ms: 5_000,
            validate_only: false,
            only_mirrors: false,
        };
        let first =
            |response: &create_partitions::Response| Some(response.results.first()?.error_code);
        let (result, _) = self.call_until_known(&request, first).await;
        let had_them = result.is(ErrorCode::InvalidPartitions) && result.was_retried;
        if result.code != 0 && !had_them {
            self.unexpected("CreatePartitions", topic, result);
            return false;
        }
        true
    }

    /// Sets a topic config. Returns whether it succeeded.
    pub(crate) async fn set_config(&mut self, topic: &str, key: &str, value: &str) -> bool {
        self.alter((RESOURCE_TOPIC, topic), key, value).await
    }

    /// Sets a config for all brokers.
    pub(crate) async fn set_broker_config(&mut self, key: &str, value: &str) {
        self.alter((RESOURCE_BROKER, ""), key, value).await;
    }

    async fn alter(&mut self, (resource_type, name): (i8, &str), key: &str, value: &str) -> bool {
        let change = incremental_alter_configs::Change {
            name: key.to_owned(),
            config_operation: incremental_alter_configs::OPERATION_SET,
            value: Some(value.to_owned()),
        };
        let request = incremental_alter_configs::Request {
            resources: vec![incremental_alter_configs::Resource {
                resource_type,
                resource_name: name.to_owned(),
                configs: vec![change],
            }],
            validate_only: false,
        };
        let first = |response: &incremental_alter_configs::Response| {
            Some(response.responses.first()?.error_code)
        };
        let (result, _) = self.call_until_known(&request, first).await;
        if result.code != 0 {
            self.unexpected("IncrementalAlterConfigs", name, result);
        }
        result.code == 0
    }

    /// Describes topic configs. A key that is missing from the response has the value `None`.
    pub(crate) async fn configs(
        &mut self,
        topic: &str,
        keys: &[&'static str],
    ) -> Vec<(&'static str, Option<String>)> {
        let request = describe_configs::Request {
            resources: vec![describe_configs::Resource {
                resource_type: RESOURCE_TOPIC,
                resource_name: topic.to_owned(),
                configuration_keys: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
            }],
            ..describe_configs::Request::default()
        };
        let first =
            |response: &describe_configs::Response| Some(response.results.first()?.error_code);
        let (result, response) = self.call_until_known(&request, first).await;
        if result.code != 0 {
            self.unexpected("DescribeConfigs", topic, result);
            return Vec::new();
        }
        let configs: Vec<_> = response
            .results
            .into_iter()
            .flat_map(|it| it.configs)
            .collect();
        let value_of = |key: &str| configs.iter().find(|it| it.name == key)?.value.clone();
        keys.iter().map(|key| (*key, value_of(key))).collect()
    }

    /// Deletes the records below an offset, which must not exceed the high watermark. Returns the
    /// new log start offset.
    pub(crate) async fn delete_below(
        &mut self,
        topic: &Topic,
        partition: i32,
        below: i64,
    ) -> Option<i64> {
        let request = delete_records::Request {
            topics: vec![delete_records::Topic {
                name: topic.name.clone(),
                partitions: vec![delete_records::Partition {
                    partition_index: partition,
                    offset: below,
                }],
            }],
            timeout_ms: 5_000,
        };
        let item = |response: &delete_records::Response| {
            let partition = response.topics.first()?.partitions.first()?;
            Some((partition.error_code, partition.low_watermark))
        };
        let (result, response) = self
            .call_until_known(&request, |response| Some(item(response)?.0))
            .await;
        // With `durability=os`, a power failure between two attempts may have lost records that
        // were already visible.
        let may_be_lost = result.was_retried && topic.durability == Durability::Os;
        if may_be_lost && result.is(ErrorCode::OffsetOutOfRange) {
            return None;
        }
        if result.code != 0 {
            self.unexpected("DeleteRecords", &topic.name, result);
            return None;
        }
        item(&response).map(|(_, log_start)| log_start)
    }

    fn unexpected(&self, what: &str, topic: &str, result: FinalResult) {
        self.context
            .unexpected(format!("{what} of {topic}: {}", error_name(result.code)));
    }
}
