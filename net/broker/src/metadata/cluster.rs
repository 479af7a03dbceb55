//! ApiVersions (18), DescribeCluster (60) and DescribeQuorum (55).

use controller::image::{Broker, Endpoint};
use quorum::{Replica, Status, TICK};
use server::{ClientSoftware, Outcome, Request, Session};
use types::{ErrorCode, NodeId};
use wire::messages::describe_cluster::{self, ENDPOINT_BROKERS, ENDPOINT_CONTROLLERS};
use wire::messages::{api_versions, describe_quorum, metadata};

use crate::api::{
    Access, Address, HandlerResult, RequestContext, address, decode, is_librdkafka, on, op,
    outcome, refusal_text, respond,
};
use crate::controller::{ControllerClient, features, members};
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

/// The first version of ApiVersions that has the client's software name and version.
const SOFTWARE_VERSION: i16 = 3;

/// The maximum length of a client's software name or version.
const SOFTWARE_LENGTH_MAX: usize = 255;

/// The first version of DescribeQuorum that has node addresses and directory IDs (KIP-853).
const NODES_VERSION: i16 = 2;

/// The node ID that the protocol uses for "none".
const NO_NODE: i32 = -1;

/// The topic name that Kafka's tools use for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// Handles ApiVersions.
pub(crate) async fn api_versions(context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let version = request.version;
    let body: api_versions::Request = decode(request)?;
    let refuse = |code: ErrorCode| {
        let response = api_versions::Response {
            error_code: code.code(),
            ..Default::default()
        };
        respond(&response, version, Outcome::Failed(code.code()))
    };
    if body.cluster_id.is_some() != (body.node_id != NO_NODE) {
        return refuse(ErrorCode::InvalidRequest);
    }
    if version >= SOFTWARE_VERSION {
        let (name, software) = (body.client_software_name, body.client_software_version);
        if !is_valid_software(&name) || !is_valid_software(&software) {
            return refuse(ErrorCode::InvalidRequest);
        }
        session.set_software(ClientSoftware {
            name,
            version: software,
        });
    }
    if let Some(cluster) = &body.cluster_id
        && !is_this_node(shard, cluster, NodeId(body.node_id)).await
    {
        return refuse(ErrorCode::RebootstrapRequired);
    }
    let mut response = api_versions::Response::advertising(version, features::supported(shard));
    // Finalized features are part of the metadata, so they are unknown until it is loaded.
    if shard.is_ready() {
        let revision = shard.image().revision();
        response.finalized_features_epoch = i64::try_from(revision).unwrap_or(i64::MAX);
        response.finalized_features = features::finalized(shard);
    }
    respond(&response, version, Outcome::Served)
}

/// Returns whether a client has reached the node that it means to reach (KIP-1242).
async fn is_this_node(shard: &Shard, cluster: &str, node: NodeId) -> bool {
    if node != shard.node() {
        return false;
    }
    // A starting node does not know its cluster yet, and the client asks only once.
    if shard.cluster_id().is_empty() {
        shard.ready().await;
    }
    shard.cluster_id() == cluster
}

/// Validates a client's software name or version. KIP-511 allows letters, digits, dots and dashes,
/// and the first and last character must be a letter or digit.
fn is_valid_software(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let outer = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    text.len() <= SOFTWARE_LENGTH_MAX
        && outer(text.chars().next())
        && outer(text.chars().next_back())
        && text.chars().all(inner)
}

/// Returns the node ID of the active controller, or -1 if it is unknown. Clients cannot reach a
/// dedicated controller, so they are sent to this broker, which forwards their requests.
fn controller_id(shard: &Shard) -> i32 {
    let image = shard.image();
    match shard.controller_node.get() {
        Some(node)
            if image
                .broker(node)
                .is_some_and(Broker::is_dedicated_controller) =>
        {
            shard.node().0
        }
        node => node.map_or(NO_NODE, |node| node.0),
    }
}

/// Returns the node to which a client should send admin requests. Any broker forwards them.
///
/// A node that may be cut off names another one, so that clients leave it. A new connection gets
/// the real controller ID or -1, because during an election the other node may have failed.
///
/// Clients wait for a controller that is not among the `listed` brokers, so a listed one replaces
/// it. The controller's broker can be fenced, if only in the stale metadata of a node whose disk
/// hangs.
pub(super) fn admin_target(shard: &Shard, session: &Session, listed: &[metadata::Broker]) -> i32 {
    let (known, own, timeout) = (
        controller_id(shard),
        shard.node(),
        shard.config.session_timeout,
    );
    // If this node closes its connection, librdkafka reconnects to it, and a -1 would then replace
    // the node that it was about to use.
    let is_returning = is_librdkafka(session) && shard.health().turns_clients_away();
    let is_dead_end = (known == NO_NODE || known == own.0)
        && shard.health().contact().is_doubtful(timeout)
        && (is_returning || runtime::now().since(session.opened()) >= timeout);
    let is_unlisted = known != NO_NODE
        && !listed.iter().any(|it| it.node_id == known)
        && !is_on(Mutant::UnlistedControllerNamed);
    if !is_dead_end && !is_unlisted {
        return known;
    }
    let active = brokers(shard, session).filter(|it| !it.is_fenced);
    let candidates = active
        .map(|it| it.node)
        .filter(|&it| it != own || is_unlisted);
    let next = candidates.min_by_key(|&it| (it <= own, it));
    next.map_or(known, |it| it.0)
}

/// Returns the client's authorized operations on the cluster, which are none without Describe.
pub(super) fn cluster_operations(access: &Access) -> i32 {
    if access.permits(op::Describe, on::Cluster) {
        access.operations(on::Cluster)
    } else {
        0
    }
}

/// Handles DescribeCluster.
pub(crate) fn describe_cluster(context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let body: describe_cluster::Request = decode(request)?;
    let mut response = describe_cluster::Response::default();
    if body.endpoint_type == ENDPOINT_BROKERS {
        shard.cluster_id().clone_into(&mut response.cluster_id);
        response.controller_id = controller_id(shard);
        let is_listed = |broker: &KnownBroker| body.include_fenced_brokers || !broker.is_fenced;
        response.brokers = brokers(shard, session)
            .filter(is_listed)
            .map(|broker| describe_cluster::Broker {
                broker_id: broker.node.0,
                host: broker.address.host,
                port: broker.address.port.into(),
                rack: broker.rack,
                is_fenced: broker.is_fenced,
            })
            .collect();
        if body.include_cluster_authorized_operations {
            response.cluster_authorized_operations = cluster_operations(context);
        }
    } else {
        // Controllers have no endpoint of their own, so the request always arrives on a broker
        // listener.
        let code = if body.endpoint_type == ENDPOINT_CONTROLLERS {
            ErrorCode::MismatchedEndpointType
        } else {
            ErrorCode::UnsupportedEndpointType
        };
        response.error_code = code.code();
        response.error_message = Some("only brokers (endpoint type 1) can be described".to_owned());
    }
    let outcome = outcome([response.error_code]);
    respond(&response, request.version, outcome)
}

/// A broker as it is described to one client.
pub(super) struct KnownBroker {
    pub(super) node: NodeId,
    /// The address that is advertised to this client.
    pub(super) address: Address,
    /// The endpoints that are not for clients.
    internal: Vec<Endpoint>,
    pub(super) rack: Option<String>,
    pub(super) is_fenced: bool,
    is_dedicated_controller: bool,
}

/// Returns every registered broker.
pub(super) fn brokers(shard: &Shard, session: &Session) -> impl Iterator<Item = KnownBroker> {
    nodes(shard, session).filter(|it| !it.is_dedicated_controller)
}

/// Returns every registered broker and dedicated controller.
fn nodes(shard: &Shard, session: &Session) -> impl Iterator<Item = KnownBroker> {
    let image = shard.image();
    let known = image.brokers().map(|(node, broker)| KnownBroker {
        node,
        address: address(shard, session, (node, broker)),
        internal: broker.internal_endpoints.clone(),
        rack: broker.rack.clone(),
        is_fenced: broker.is_fenced,
        is_dedicated_controller: broker.is_dedicated_controller(),
    });
    known.collect::<Vec<_>>().into_iter()
}

/// Handles DescribeQuorum.
pub(crate) async fn describe_quorum(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let RequestContext { shard, session, .. } = *context;
    let body: describe_quorum::Request = decode(request)?;
    if let Err(code) = context.authorize(op::Describe, on::Cluster) {
        let response = describe_quorum::Response {
            error_code: code.code(),
            error_message: Some(refusal_text(code)),
            ..Default::default()
        };
        return respond(&response, request.version, outcome([code.code()]));
    }
    let mut result = describe_quorum::PartitionResult {
        error_code: ErrorCode::UnknownTopicOrPartition.code(),
        ..Default::default()
    };
    let known = names_metadata_partition(&body);
    if known {
        result = match controller.quorum_status().await {
            Some(status) => quorum(shard, &status, request.version),
            None => describe_quorum::PartitionResult {
                error_code: ErrorCode::NotController.code(),
                ..Default::default()
            },
        };
    }
    let mut codes = Vec::new();
    let topics = body
        .topics
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                codes.push(result.error_code);
                describe_quorum::PartitionResult {
                    partition_index: partition.partition_index,
                    ..result.clone()
                }
            });
            describe_quorum::TopicResult {
                partitions: partitions.collect(),
                topic_name: topic.topic_name,
            }
        })
        .collect();
    let nodes_max = if known && request.version >= NODES_VERSION {
        usize::MAX
    } else {
        0
    };
    let nodes = nodes(shard, session)
        .take(nodes_max)
        .map(|broker| describe_quorum::Node {
            node_id: broker.node.0,
            listeners: listeners(broker),
        })
        .collect();
    let response = describe_quorum::Response {
        topics,
        nodes,
        ..Default::default()
    };
    respond(&response, request.version, outcome(codes))
}

/// Returns all listeners of a node, starting with the client listener.
fn listeners(broker: KnownBroker) -> Vec<describe_quorum::Listener> {
    let for_clients = describe_quorum::Listener {
        name: "PLAINTEXT".to_owned(),
        host: broker.address.host,
        port: broker.address.port,
    };
    let others = broker.internal.into_iter();
    let others = others.map(|endpoint| describe_quorum::Listener {
        name: endpoint.listener,
        host: endpoint.host,
        port: endpoint.port,
    });
    let for_clients = (!broker.is_dedicated_controller).then_some(for_clients);
    for_clients.into_iter().chain(others).collect()
}

/// Returns whether the request names exactly the metadata partition, the only one that can be
/// described.
fn names_metadata_partition(body: &describe_quorum::Request) -> bool {
    match body.topics.as_slice() {
        [topic] if topic.topic_name == METADATA_TOPIC => {
            matches!(topic.partitions.as_slice(), [partition] if partition.partition_index == 0)
        }
        _ => false,
    }
}

fn quorum(shard: &Shard, status: &Status, version: i16) -> describe_quorum::PartitionResult {
    let offset = |index: u64| i64::try_from(index).unwrap_or(i64::MAX);
    let now = runtime::wall_clock().0;
    let tick = i64::try_from(TICK.as_millis()).unwrap_or(i64::MAX);
    // -1 means never, as in Kafka.
    let time = |ago: Option<u64>| ago.map_or(-1, |ago| now - offset(ago).saturating_mul(tick));
    // Like Kafka with a static quorum, a standalone node reports no directory ID.
    let directory = |replica: &Replica| {
        if shard.is_clustered() && version >= NODES_VERSION {
            members::directory_of(shard, replica.id)
        } else {
            [0; 16]
        }
    };
    let replicas = |replicas: &[Replica]| {
        let replica = |replica: &Replica| describe_quorum::Replica {
            replica_id: replica.id.node().0,
            replica_directory_id: directory(replica),
            log_end_offset: replica.log_end.map_or(-1, offset),
            last_fetch_timestamp: time(replica.last_contact),
            last_caught_up_timestamp: time(replica.caught_up),
        };
        replicas.iter().map(replica).collect()
    };
    describe_quorum::PartitionResult {
        leader_id: status.leader.map_or(NO_NODE, |leader| leader.node().0),
        leader_epoch: i32::try_from(status.term).unwrap_or(i32::MAX),
        high_watermark: offset(status.high_watermark),
        current_voters: replicas(&status.voters),
        observers: replicas(&status.observers),
        ..Default::default()
    }
}
