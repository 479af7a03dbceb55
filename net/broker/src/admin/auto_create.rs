//! Creates the topics that a Metadata or FindCoordinator request, or a dead letter, needs.
//!
//! All topics share one short timeout, because the client retries anyway and its other requests are
//! queued behind this one.

use std::collections::BTreeMap;
use std::time::Duration;

use config::dead_letters::NEW_TOPIC_CONFIGS;
use config::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, is_internal};
use types::limits::REQUEST_PARTITIONS_MAX;
use types::{CollectMap, ErrorCode};
use wire::messages::create_topics;

use super::mutations::Mutations;
use super::topics;
use crate::api::{Access, Caller, RequestContext, quota_client_id};
use crate::controller::{ControllerClient, forwarding};
use crate::shard::Shard;

/// Long enough to cover a controller election.
const TIMEOUT_MS: u16 = 2_000;

const MIN_ISR_KEY: &str = "min.insync.replicas";

/// Kafka's default for `transaction.state.log.min.isr`.
const TRANSACTIONS_MIN_ISR: usize = 2;

/// The error code and message for each topic that was not created.
pub(crate) type Failures = BTreeMap<String, (ErrorCode, Option<String>)>;

/// Creates internal topics on the node's own behalf, as [`create_as`] does.
pub(crate) async fn create(
    shard: &Shard,
    controller: &ControllerClient,
    names: &[&str],
) -> Failures {
    create_as(shard, controller, None, names, &[]).await
}

/// Creates a dead-letter topic on the node's own behalf, as [`create_as`] does.
pub(crate) async fn create_for_dead_letters(
    shard: &Shard,
    controller: &ControllerClient,
    name: &str,
) -> Failures {
    create_as(shard, controller, None, &[name], NEW_TOPIC_CONFIGS).await
}

/// Creates the topics that a client has asked for and may create, as [`create_as`] does. The caller
/// audits those that were created.
pub(crate) async fn create_for(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    names: &[&str],
) -> Failures {
    if names.is_empty() {
        return Failures::new();
    }
    let describe = || format!("created topics {} automatically", names.join(", "));
    let Ok(change) = context.begin_change(runtime::now(), describe).await else {
        let failure = |&name: &&str| (name.to_owned(), (ErrorCode::LeaderNotAvailable, None));
        return names.iter().map(failure).collect_map();
    };
    let failures = create_as(context.shard, controller, Some(context), names, &[]).await;
    if (failures.values()).all(|it| it.0 != ErrorCode::LeaderNotAvailable) {
        change.finish(ErrorCode::None.code());
    }
    failures
}

/// Creates topics with only these configs. It is not a failure if a concurrent request has
/// already created a topic. A controller on another node checks the ACLs of `client` again.
async fn create_as(
    shard: &Shard,
    controller: &ControllerClient,
    client: Option<&RequestContext<'_>>,
    names: &[&str],
    configs: &[(&str, &str)],
) -> Failures {
    let deadline = runtime::now().after(Duration::from_millis(TIMEOUT_MS.into()));
    let (internal, others): (Vec<&str>, Vec<&str>) =
        names.iter().partition(|&&name| is_internal(name));
    let request_topics_max = REQUEST_PARTITIONS_MAX / shard.config.num_partitions;
    let caller = client.map_or(Caller::NODE, RequestContext::caller);
    let client_id = client.map_or(String::new(), |it| quota_client_id(it.session));
    let mut failures = Failures::new();
    for names in internal.chunks(1).chain(others.chunks(request_topics_max)) {
        let body = create_topics::Request {
            topics: names
                .iter()
                .map(|name| new_topic(shard, name, configs))
                .collect(),
            timeout_ms: TIMEOUT_MS.into(),
            ..Default::default()
        };
        let sent = forwarding::create_topics(
            shard,
            controller,
            &caller,
            &client_id,
            body.clone(),
            deadline,
        );
        let response = if let Some(response) = sent.await {
            response
        } else {
            let mutations = client.map(Mutations::automatic);
            topics::create(shard, controller, &Access::NODE, mutations, &body, deadline).await
        };
        for topic in response.topics {
            let code = match ErrorCode::from_wire(topic.error_code) {
                Some(ErrorCode::None | ErrorCode::TopicAlreadyExists) => continue,
                // Clients retry on LEADER_NOT_AVAILABLE, and do not expect these two codes in a
                // Metadata response.
                Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => {
                    ErrorCode::LeaderNotAvailable
                }
                code => code.unwrap_or(ErrorCode::UnknownServerError),
            };
            failures.insert(topic.name, (code, topic.error_message));
        }
    }
    failures
}

fn new_topic(shard: &Shard, name: &str, configs: &[(&str, &str)]) -> create_topics::Topic {
    if is_internal(name) {
        return new_internal_topic(shard, name);
    }
    create_topics::Topic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.iter().map(owned).collect(),
    }
}

fn owned(&(name, value): &(&str, &str)) -> create_topics::Config {
    create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    }
}

/// The initial configs of the internal topics. Clients may alter them, but cannot change their
/// retention that way (see [`config::TopicConfig`]). Segments are small
/// because the active segment is never compacted.
const INTERNAL_TOPIC_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.bytes", "4194304"),
    ("max.message.bytes", "3145728"),
    ("compression.type", "producer"),
    ("durability", "group"),
];

fn new_internal_topic(shard: &Shard, name: &str) -> create_topics::Topic {
    let config = &shard.config;
    let (partitions, replicas) = if name == OFFSETS_TOPIC {
        (config.offsets_partitions, config.offsets_replication_factor)
    } else {
        (
            config.transactions_partitions,
            config.transactions_replication_factor(),
        )
    };
    let mut configs: Vec<_> = INTERNAL_TOPIC_CONFIGS.iter().map(owned).collect();
    if name == TRANSACTIONS_TOPIC {
        configs.push(owned(&(
            MIN_ISR_KEY,
            &transactions_min_isr(shard).to_string(),
        )));
    }
    create_topics::Topic {
        name: name.to_owned(),
        num_partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        replication_factor: if shard.is_clustered() {
            i16::try_from(replicas).unwrap_or(i16::MAX)
        } else {
            1
        },
        assignments: Vec::new(),
        configs,
    }
}

/// Returns `transaction.state.log.min.isr`. By default, decisions are at least as safe as the
/// records of a topic without its own setting.
fn transactions_min_isr(shard: &Shard) -> usize {
    let image = shard.image();
    let of_cluster = image.all_brokers_configs().get(MIN_ISR_KEY);
    let of_cluster = of_cluster.and_then(|it| it.parse().ok()).unwrap_or(1);
    let configured = shard.config.transactions_min_isr;
    configured.unwrap_or_else(|| TRANSACTIONS_MIN_ISR.max(of_cluster))
}
