//! DescribeTopicPartitions (75), which returns topics and their partitions one page at a time.

use config::is_internal;
use controller::image::Topic;
use server::{Outcome, Request};
use types::ErrorCode;
use wire::messages::describe_topic_partitions::{
    Cursor, PartitionResult, Request as Body, Response, Topic as RequestTopic, TopicResult,
};

use super::topics::PartitionState;
use crate::api::{Allowed, HandlerResult, RequestContext, decode, on, op, outcome, respond};

/// The maximum number of partitions per page, regardless of the client's limit. This is the default
/// of Kafka's `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: usize = 2_000;

/// A page that is being filled.
struct Page {
    left: usize,
    topics: Vec<TopicResult>,
    next: Option<Cursor>,
}

/// Handles DescribeTopicPartitions: returns topics in name order, starting at the cursor.
pub(crate) fn describe_topic_partitions(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: Body = decode(request)?;
    let limit = usize::try_from(body.response_partition_limit).unwrap_or(0);
    if limit == 0 {
        let response = Response::default();
        return respond(&response, request.version, Outcome::Served);
    }
    if let Some(refused) = invalid_cursor_response(&body) {
        let codes = outcome(refused.topics.iter().map(|topic| topic.error_code));
        return respond(&refused, request.version, codes);
    }
    let mut page = Page {
        left: limit.min(PAGE_PARTITIONS_MAX),
        topics: Vec::new(),
        next: None,
    };
    let (from_topic, from_partition) = match &body.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    let image = shard.image();
    let first = |name: &str| {
        if name == from_topic {
            from_partition
        } else {
            0
        }
    };
    if body.topics.is_empty() {
        for topic in context.topics_from(op::Describe, &image, from_topic) {
            let start = first(topic.name.as_str());
            page.add(context, topic, start);
            if page.next.is_some() {
                break;
            }
        }
    } else {
        let mut names: Vec<&str> = body
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect();
        names.sort_unstable();
        names.dedup();
        for name in names.into_iter().filter(|&name| name >= from_topic) {
            match context.topic_named(op::Describe, &image, name) {
                // As in Kafka, refusals do not count towards the page.
                Err(code @ ErrorCode::TopicAuthorizationFailed) => page.topics.push(TopicResult {
                    error_code: code.code(),
                    name: Some(name.to_owned()),
                    ..Default::default()
                }),
                _ if page.next.is_some() => {}
                Ok(topic) => page.add(context, topic, first(name)),
                Err(_) => page.add_unknown(context, name),
            }
        }
    }
    let codes = outcome(page.topics.iter().map(|topic| topic.error_code));
    let response = Response {
        topics: page.topics,
        next_cursor: page.next,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// Returns an error response if the request lists topics and the cursor's topic is not among them.
fn invalid_cursor_response(body: &Body) -> Option<Response> {
    let cursor = body.cursor.as_ref()?;
    let is_requested = body
        .topics
        .iter()
        .any(|topic| topic.name == cursor.topic_name);
    if body.topics.is_empty() || is_requested {
        return None;
    }
    let refused = |topic: &RequestTopic| TopicResult {
        error_code: ErrorCode::InvalidRequest.code(),
        name: Some(topic.name.clone()),
        ..Default::default()
    };
    Some(Response {
        topics: body.topics.iter().map(refused).collect(),
        ..Default::default()
    })
}

impl Page {
    /// Adds a topic's partitions, starting at `first`. Sets the cursor if they do not all fit.
    fn add(
        &mut self,
        context: &RequestContext<'_>,
        topic: Allowed<op::Describe, &Topic>,
        first: i32,
    ) {
        let (shard, topic) = (context.shard, topic.into_inner());
        let name = topic.name.as_str();
        if self.left == 0 {
            self.next = Some(cursor(name, first));
            return;
        }
        let start = usize::try_from(first)
            .unwrap_or(0)
            .min(topic.partitions.len());
        let rest = topic.partitions.len() - start;
        let taken = rest.min(self.left);
        let partitions = PartitionState::of(shard, topic).skip(start).take(taken);
        let partitions = partitions.map(|state| PartitionResult {
            error_code: state.error_code,
            partition_index: state.index,
            leader_id: state.leader,
            leader_epoch: state.leader_epoch,
            replica_nodes: state.replicas,
            isr_nodes: state.in_sync,
            eligible_leader_replicas: Some(state.eligible),
            last_known_elr: Some(state.last_known_eligible),
            offline_replicas: state.offline,
        });
        self.topics.push(TopicResult {
            name: Some(name.to_owned()),
            topic_id: topic.id,
            is_internal: is_internal(name),
            partitions: partitions.collect(),
            topic_authorized_operations: context.operations(on::Topic(name)),
            ..Default::default()
        });
        self.left -= taken;
        if taken < rest {
            let next = i32::try_from(start + taken).expect("partitions are counted by an i32");
            self.next = Some(cursor(name, next));
        }
    }

    fn add_unknown(&mut self, context: &RequestContext<'_>, name: &str) {
        if self.left == 0 {
            self.next = Some(cursor(name, 0));
            return;
        }
        let invalid = name.parse::<types::TopicName>().is_err();
        let code = if invalid {
            ErrorCode::InvalidTopic
        } else {
            ErrorCode::UnknownTopicOrPartition
        };
        self.topics.push(TopicResult {
            error_code: code.code(),
            name: Some(name.to_owned()),
            topic_authorized_operations: context.operations(on::Topic(name)),
            ..Default::default()
        });
    }
}

fn cursor(topic_name: &str, partition_index: i32) -> Cursor {
    Cursor {
        topic_name: topic_name.to_owned(),
        partition_index,
    }
}
