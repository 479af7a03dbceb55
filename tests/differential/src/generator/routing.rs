//! Adapts requests that were generated for one broker to a three-node cluster.
//!
//! Node 1 coordinates all groups and leads all partitions until a script moves them, so the
//! generator's models stay valid. The other nodes receive some of the requests that any node can
//! handle, and copies of requests that they must reject.

use rng::Rng;
use wire::api::ApiKey;
use wire::messages::find_coordinator::KEY_TRANSACTION;

use super::model::TIMEOUT_MS;
use crate::messages::VersionedApi;
use crate::script::OTHER_NODE_CONNECTIONS;
use crate::tree::{Tree, body};

/// The replicas for topics with one, two and three partitions. Node 3 has no replica of the stable
/// topic.
const REPLICAS: [&[i32]; 3] = [&[1, 2], &[1, 3, 2], &[1, 3]];

/// The first Fetch version that followers serve. Their high watermark lags behind the leader's.
const FOLLOWERS_SERVE_FROM: i16 = 11;

/// The nodes that receive a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    First,
    /// Only the node on this connection.
    Instead(usize),
    /// The node on this connection, and then node 1.
    Also(usize),
}

/// Chooses the nodes that receive a request. `stable` is the name of the topic whose records are
/// read.
pub(super) fn route(rng: &mut Rng, api: VersionedApi, request: &Tree, stable: &str) -> Route {
    if rng.once_in(2) {
        return Route::First;
    }
    let connection = rng.choose(&OTHER_NODE_CONNECTIONS);
    match api.key {
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ElectLeaders
        | ApiKey::AlterClientQuotas => Route::Instead(connection),
        // These refer to node 1 or to values that only it returned.
        ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::AddPartitionsToTxn
        | ApiKey::WriteTxnMarkers
        | ApiKey::DescribeTransactions => Route::First,
        _ if matches!(request.at("transactional_id"), Some(Tree::Text(_))) => Route::First,
        ApiKey::FindCoordinator if request.int_at("key_type") == Some(KEY_TRANSACTION.into()) => {
            Route::First
        }
        ApiKey::Fetch if request.int_at("session_epoch") != Some(-1) => Route::First,
        ApiKey::Fetch if api.version >= FOLLOWERS_SERVE_FROM => {
            let is_stable_topic = request.at("topics.0.topic") == Some(&stable.into());
            if is_stable_topic && request.list_at("topics").len() == 1 {
                Route::Also(OTHER_NODE_CONNECTIONS[1])
            } else {
                Route::First
            }
        }
        // Any Kafka node rejects an invalid request, but in riverrun only the coordinator does.
        ApiKey::JoinGroup if request.int_at("session_timeout_ms") != Some(TIMEOUT_MS.into()) => {
            Route::First
        }
        // Any Kafka node reads the partitions that are named. Clients send this to the coordinator.
        ApiKey::DescribeShareGroupOffsets if request.at("groups.0.topics") != Some(&Tree::Null) => {
            Route::First
        }
        // A copy of a share session's request would start a session on the other node.
        ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge => Route::First,
        _ if request.at("group_id") == Some(&"".into()) => Route::First,
        _ => Route::Also(connection),
    }
}

/// Rewrites a request so that replica placement and commit timing do not depend on the cluster.
pub(super) fn make_deterministic(key: ApiKey, request: &mut Tree) {
    let mut topics = request.list_at("topics").to_vec();
    let validate_only = request.at("validate_only") == Some(&Tree::Bool(true));
    match key {
        ApiKey::Produce => request.set("acks", -1),
        ApiKey::CreateTopics if !validate_only => {
            topics.iter_mut().for_each(assign_replicas);
            request.set("topics", topics);
        }
        ApiKey::CreatePartitions => {
            let is_unassigned = |topic: &Tree| topic.at("assignments") == Some(&Tree::Null);
            if topics.iter().any(is_unassigned) {
                request.set("validate_only", true);
            }
        }
        _ => {}
    }
}

/// Gives a new topic an explicit replica assignment if the cluster would otherwise choose one.
fn assign_replicas(topic: &mut Tree) {
    let count = match topic.int_at("num_partitions") {
        Some(-1) => 1,
        Some(count @ 1..) => count,
        _ => return,
    };
    let is_possible = matches!(topic.int_at("replication_factor"), Some(-1 | 1..=3));
    if !is_possible || topic.at("assignments.0").is_some() {
        return;
    }
    let replicas = REPLICAS[usize::try_from(count - 1).unwrap_or(0) % REPLICAS.len()];
    let assignment = |index| body! { partition_index: index, broker_ids: replicas.to_vec() };
    topic.set(
        "assignments",
        (0..count).map(assignment).collect::<Vec<_>>(),
    );
    topic.set("num_partitions", -1);
    topic.set("replication_factor", -1);
}
