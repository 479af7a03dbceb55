//! Metadata (3), which describes brokers, topics, partitions and leaders. It also creates missing
//! topics if both the client and the configuration allow it.

use std::collections::{BTreeMap, BTreeSet};

use config::is_internal;
use controller::Image;
use controller::image::{self, Replica, ReplicaState};
use server::Request;
use types::{ErrorCode, NodeId, PartitionIndex, TopicId, TopicName, TopicPartition};
use wire::messages::metadata::{
    AUTHORIZED_OPERATIONS_OMITTED, Broker, Partition, Request as Body, RequestTopic, Response,
    Topic,
};
use wire::messages::topic::TopicRef;

use super::cluster::{admin_target, brokers, cluster_operations};
use super::deleted_topics::DeletedTopics;
use super::fenced_brokers::FencedBrokers;
use crate::admin::auto_create;
use crate::api::{
    Allowed, HandlerResult, RequestContext, cost, decode, on, op, outcome, respond, respond_large,
};
use crate::controller::ControllerClient;
use crate::shard::Shard;

/// The first version in which an unknown topic ID gets a null name instead of an empty one.
const NULL_NAME_VERSION: i16 = 12;

/// Other tasks may run after this many partitions of a response.
const PARTITIONS_PER_YIELD: usize = 250;

/// A shard builds only one response of this many partitions at a time.
const LARGE_PARTITIONS_MIN: usize = 1_000;

/// A response of this many partitions is encoded on a helper thread.
const OFFLOADED_PARTITIONS_MIN: usize = 4_000;

/// Handles Metadata.
pub(crate) async fn metadata(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    fenced: &FencedBrokers,
    deleted: &DeletedTopics,
    request: &Request,
) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let body: Body = decode(request)?;
    let version = request.version;
    let requested = requested(&body, version);
    let creations = match requested {
        Some(topics) if body.allow_auto_topic_creation && shard.config.auto_create_topics => {
            create_missing(context, controller, deleted, topics).await
        }
        _ => BTreeMap::new(),
    };
    let count = cost::count_partitions(&shard.image(), requested);
    let _permit = if count >= LARGE_PARTITIONS_MIN {
        Some(shard.metadata_slot.acquire(1).await)
    } else {
        None
    };
    // The brokers and the leaders must come from the same image, whatever changes during a yield.
    let image = Image::clone(&shard.image());
    let listed: Vec<_> = brokers(shard, session)
        .filter(|broker| !broker.is_fenced || fenced.is_listed(shard, session, broker.node))
        .map(|broker| Broker {
            node_id: broker.node.0,
            host: broker.address.host,
            port: broker.address.port.into(),
            rack: broker.rack,
        })
        .collect();
    let mut response = Response {
        cluster_id: Some(shard.cluster_id().to_owned()),
        controller_id: admin_target(shard, session, &listed),
        brokers: listed,
        cluster_authorized_operations: if body.include_cluster_authorized_operations {
            cluster_operations(context)
        } else {
            AUTHORIZED_OPERATIONS_OMITTED
        },
        ..Default::default()
    };
    let include = body.include_topic_authorized_operations;
    response.topics = if let Some(requested) = requested {
        // A topic that is requested twice is returned once.
        let mut seen = BTreeSet::new();
        let unique = requested
            .iter()
            .filter(|&it| seen.insert((&it.name, it.topic_id)));
        let topics = unique.map(|it| one_topic(context, &image, it, include, &creations));
        with_partitions(shard, topics).await
    } else {
        let topics = context.topics(op::Describe, &image);
        with_partitions(shard, topics.map(|it| known(context, it, include))).await
    };
    if version < NULL_NAME_VERSION {
        for topic in &mut response.topics {
            topic.name.get_or_insert_default();
        }
    }
    let codes = outcome(response.topics.iter().map(|topic| topic.error_code));
    if count >= OFFLOADED_PARTITIONS_MIN {
        return respond_large(response, version, codes).await;
    }
    respond(&response, version, codes)
}

/// Returns the requested topics, or `None` for all topics. A client requests all topics with null
/// or, in version 0, with an empty list.
fn requested(body: &Body, version: i16) -> Option<&[RequestTopic]> {
    let topics = body.topics.as_deref()?;
    if version == 0 && topics.is_empty() {
        None
    } else {
        Some(topics)
    }
}

/// A topic's result without its partitions, and their source if the client may describe them.
type Found<'a> = (Topic, Option<&'a image::Topic>);

async fn with_partitions(shard: &Shard, found: impl Iterator<Item = Found<'_>>) -> Vec<Topic> {
    let mut topics = Vec::new();
    let mut count = 0_usize;
    for (mut topic, source) in found {
        topic
            .partitions
            .reserve_exact(source.map_or(0, |it| it.partitions.len()));
        for state in source
            .into_iter()
            .flat_map(|it| PartitionState::of(shard, it))
        {
            topic.partitions.push(Partition {
                error_code: state.error_code,
                partition_index: state.index,
                leader_id: state.leader,
                leader_epoch: state.leader_epoch,
                replica_nodes: state.replicas,
                isr_nodes: state.in_sync,
                offline_replicas: state.offline,
            });
            count += 1;
            if count.is_multiple_of(PARTITIONS_PER_YIELD) {
                // The other large requests are waiting for this one.
                runtime::yield_briefly_if_due().await;
            }
        }
        topics.push(topic);
    }
    topics
}

/// Creates the topics that do not exist, if the client may. For each, returns the error code to use
/// if it is still missing from the image. `UNKNOWN_TOPIC_OR_PARTITION` applies in any case.
async fn create_missing<'a>(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    deleted: &DeletedTopics,
    requested: &'a [RequestTopic],
) -> BTreeMap<&'a str, ErrorCode> {
    let shard = context.shard;
    let is_missing = |name: &&str| {
        let found = context
            .topic_named(op::Describe, &shard.image(), name)
            .err();
        found == Some(ErrorCode::UnknownTopicOrPartition)
    };
    let names = requested.iter().filter_map(|topic| topic.name.as_deref());
    let missing: BTreeSet<&str> = names.filter(is_missing).collect();
    let (mut codes, mut allowed) = (BTreeMap::new(), Vec::new());
    for name in missing {
        match context.authorize_either(op::Create, on::Topic(name)) {
            Ok(topic) => allowed.extend(topic.parse::<TopicName>().map(|_| name)),
            Err(code) => drop(codes.insert(name, code)),
        }
    }
    let failures = auto_create::create_for(context, controller, &allowed).await;
    for name in allowed {
        let failure = failures.get(name).map(|it| it.0);
        if failure.is_none() {
            context.audit_either(
                op::Create,
                on::Topic(name),
                format_args!("created topic {name} automatically"),
            );
        }
        let code = match failure {
            Some(code) => code,
            None if deleted.contains(name) => ErrorCode::UnknownTopicOrPartition,
            None => ErrorCode::LeaderNotAvailable,
        };
        codes.insert(name, code);
    }
    codes
}

fn one_topic<'a>(
    context: &RequestContext<'_>,
    image: &'a Image,
    requested: &RequestTopic,
    include_operations: bool,
    creations: &BTreeMap<&str, ErrorCode>,
) -> Found<'a> {
    let Some(name) = &requested.name else {
        return by_id(context, image, requested.topic_id, include_operations);
    };
    let creation = creations.get(name.as_str());
    let code = match context.topic_named(op::Describe, image, name) {
        Ok(_) if creation == Some(&ErrorCode::UnknownTopicOrPartition) => {
            ErrorCode::UnknownTopicOrPartition
        }
        Ok(topic) => return known(context, topic, include_operations),
        Err(ErrorCode::UnknownTopicOrPartition) => match creation {
            Some(&code) => code,
            None if name.parse::<TopicName>().is_err() => ErrorCode::InvalidTopic,
            None => ErrorCode::UnknownTopicOrPartition,
        },
        Err(code) => code,
    };
    let include_operations = include_operations && code != ErrorCode::TopicAuthorizationFailed;
    let result = Topic {
        error_code: code.code(),
        name: Some(name.clone()),
        topic_authorized_operations: operations(context, name, include_operations),
        ..Default::default()
    };
    (result, None)
}

fn operations(context: &RequestContext<'_>, topic: &str, include: bool) -> i32 {
    if include {
        context.operations(on::Topic(topic))
    } else {
        AUTHORIZED_OPERATIONS_OMITTED
    }
}

fn by_id<'a>(
    context: &RequestContext<'_>,
    image: &'a Image,
    id: TopicId,
    include_operations: bool,
) -> Found<'a> {
    match context.topic(op::Describe, image, &TopicRef::Id(id)) {
        Ok(topic) => known(context, topic, include_operations),
        Err(code) => {
            let result = Topic {
                error_code: code.code(),
                name: None,
                topic_id: id,
                ..Default::default()
            };
            (result, None)
        }
    }
}

fn known<'a>(
    context: &RequestContext<'_>,
    topic: Allowed<op::Describe, &'a image::Topic>,
    include_operations: bool,
) -> Found<'a> {
    let topic = topic.into_inner();
    let result = Topic {
        name: Some(topic.name.as_str().to_owned()),
        topic_id: topic.id,
        is_internal: is_internal(topic.name.as_str()),
        topic_authorized_operations: operations(context, topic.name.as_str(), include_operations),
        ..Default::default()
    };
    (result, Some(topic))
}

/// The leader ID of a partition that has no leader.
const NO_LEADER: NodeId = NodeId(-1);

/// The state of one partition, in the form that Metadata and DescribeTopicPartitions return.
pub(super) struct PartitionState {
    /// LEADER_NOT_AVAILABLE if there is no leader, otherwise 0.
    pub(super) error_code: i16,
    pub(super) index: i32,
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) replicas: Vec<i32>,
    pub(super) in_sync: Vec<i32>,
    pub(super) offline: Vec<i32>,
    /// The eligible leader replicas (ELR), which may be elected while the ISR is empty.
    pub(super) eligible: Vec<i32>,
    /// The replicas that were eligible until they lost data.
    pub(super) last_known_eligible: Vec<i32>,
}

impl PartitionState {
    /// Returns the state of each partition of a topic, in index order.
    ///
    /// If this node leads a partition but its log is offline or it is cut off, the partition is
    /// reported as leaderless.
    pub(super) fn of<'a>(
        shard: &'a Shard,
        topic: &'a image::Topic,
    ) -> impl Iterator<Item = Self> + 'a {
        let partitions = topic.partitions.iter().zip(0..);
        partitions.map(move |(entry, index)| Self::one(shard, topic, entry, index))
    }

    fn one(shard: &Shard, topic: &image::Topic, entry: &image::Partition, index: i32) -> Self {
        let partition = TopicPartition {
            topic: topic.id,
            partition: PartitionIndex::new(index).expect("partitions are counted from zero"),
        };
        let is_log_offline = shard.is_partition_offline(partition);
        let serves = || !is_log_offline && !shard.refuses(partition);
        let (code, leader) = match entry.leader {
            Some(leader) if leader != shard.node() || serves() => (ErrorCode::None, leader),
            _ => (ErrorCode::LeaderNotAvailable, NO_LEADER),
        };
        let image = shard.image();
        let is_offline = |replica: &Replica| {
            let is_up = image.broker(replica.node).is_some_and(|it| !it.is_fenced);
            let is_log_offline = is_log_offline && replica.node == shard.node();
            !is_up || replica.is_offline || is_log_offline
        };
        let offline = entry.replicas.iter().filter(|&it| is_offline(it));
        let in_state = |state| entry.in_state(state).map(|node| node.0).collect();
        Self {
            error_code: code.code(),
            index,
            leader: leader.0,
            leader_epoch: entry.leader_epoch.get(),
            replicas: entry.replicas.iter().map(|it| it.node.0).collect(),
            in_sync: entry.isr().map(|node| node.0).collect(),
            offline: offline.map(|it| it.node.0).collect(),
            eligible: in_state(ReplicaState::Eligible),
            last_known_eligible: in_state(ReplicaState::LastKnownEligible),
        }
    }
}
