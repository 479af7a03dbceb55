//! Waits for broker state by polling instead of sleeping.
//!
//! A broker may acknowledge a metadata change before the change is visible, and Kafka does so. A
//! barrier makes a further change and polls until that one is visible. Changes are published in
//! order, but the first barrier can become visible while earlier changes are only partly published.
//! A second barrier cannot, so [`Barrier::pass`] uses two.

use std::net::SocketAddr;

use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::find_coordinator::{KEY_GROUP, KEY_TRANSACTION};

use crate::connection::Connection;
use crate::messages::VersionedApi;
use crate::tree::{Tree, body};

/// The polling limit, which takes minutes to reach on any machine.
const POLLS_MAX: usize = 50_000;

/// The number of groups to probe for readiness. It is large enough to cover every partition of the
/// offsets topic.
const PROBE_GROUPS: usize = 100;

const GROUP_STATE: VersionedApi = VersionedApi {
    key: ApiKey::DescribeGroups,
    version: 5,
};
const COORDINATOR: VersionedApi = VersionedApi {
    key: ApiKey::FindCoordinator,
    version: 4,
};
const OFFSETS: VersionedApi = VersionedApi {
    key: ApiKey::OffsetFetch,
    version: 8,
};
const PRODUCER_ID: VersionedApi = VersionedApi {
    key: ApiKey::InitProducerId,
    version: 2,
};
const TRANSACTIONS: VersionedApi = VersionedApi {
    key: ApiKey::DescribeTransactions,
    version: 0,
};
const LIST_TRANSACTIONS: VersionedApi = VersionedApi {
    key: ApiKey::ListTransactions,
    version: 0,
};
const DELETE_GROUPS: VersionedApi = VersionedApi {
    key: ApiKey::DeleteGroups,
    version: 0,
};
const CREATE_TOPICS: VersionedApi = VersionedApi {
    key: ApiKey::CreateTopics,
    version: 4,
};
const ALTER_CONFIGS: VersionedApi = VersionedApi {
    key: ApiKey::IncrementalAlterConfigs,
    version: 0,
};
const LIST_REASSIGNMENTS: VersionedApi = VersionedApi {
    key: ApiKey::ListPartitionReassignments,
    version: 0,
};
const DESCRIBE_CONFIGS: VersionedApi = VersionedApi {
    key: ApiKey::DescribeConfigs,
    version: 1,
};

/// A metadata barrier, implemented as a config change on a topic that scripts do not use.
#[derive(Debug)]
pub(crate) struct Barrier {
    topic: String,
    passed: i64,
    /// Connections to the other nodes of a cluster. The change must be visible on all of them.
    others: Vec<Connection>,
}

/// Returns whether a response of this API can arrive before its effect is visible.
pub(crate) const fn is_needed_after(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterUserScramCredentials
            | ApiKey::AlterPartitionReassignments
            | ApiKey::ElectLeaders
    )
}

/// Returns whether a response contains a zero error code at any level.
pub(crate) fn has_success(response: &Tree) -> bool {
    match response {
        Tree::Fields(fields) => fields.iter().any(|(name, value)| match value {
            Tree::Int(error) => *name == "error_code" && *error == 0,
            below => has_success(below),
        }),
        Tree::List(elements) => elements.iter().any(has_success),
        _ => false,
    }
}

impl Barrier {
    /// Creates the barrier's topic.
    pub(crate) fn set_up(
        probe: &mut Connection,
        others: Vec<Connection>,
        run: &str,
    ) -> Result<Self, String> {
        let topic = format!("{run}-barrier");
        let new_topic = body! {
            name: topic.as_str(), num_partitions: -1, replication_factor: -1,
            assignments: vec![body! { partition_index: 0, broker_ids: vec![1] }],
        };
        let response = call(
            probe,
            CREATE_TOPICS,
            &body! { topics: vec![new_topic], timeout_ms: 20_000 },
        )?;
        match response.int_at("topics.0.error_code") {
            Some(0) => {}
            error => return Err(format!("cannot create the barrier topic: {error:?}")),
        }
        let mut barrier = Self {
            topic,
            passed: 0,
            others,
        };
        barrier.pass(probe)?;
        Ok(barrier)
    }

    /// Waits until all earlier metadata changes are visible.
    pub(crate) fn pass(&mut self, probe: &mut Connection) -> Result<(), String> {
        if !self.others.is_empty() {
            let all = body! { topics: Tree::Null };
            poll_until(probe, LIST_REASSIGNMENTS, &all, |it| {
                it.list_at("topics").is_empty()
            })?;
        }
        self.pass_once(probe)?;
        self.pass_once(probe)
    }

    fn pass_once(&mut self, probe: &mut Connection) -> Result<(), String> {
        self.passed += 1;
        let value = (1_000_000 + self.passed).to_string();
        let set = body! { name: "retention.ms", config_operation: 0, value: value.as_str() };
        let topic =
            body! { resource_type: 2, resource_name: self.topic.as_str(), configs: vec![set] };
        let changed = call(probe, ALTER_CONFIGS, &body! { resources: vec![topic] })?;
        match changed.int_at("responses.0.error_code") {
            Some(0) => {}
            error => {
                return Err(format!(
                    "cannot change the barrier topic's config: {error:?}"
                ));
            }
        }
        let topic = body! {
            resource_type: 2,
            resource_name: self.topic.as_str(),
            configuration_keys: vec!["retention.ms"],
        };
        let request = body! { resources: vec![topic] };
        let is_seen = |response: &Tree| {
            response.at("results.0.configs.0.value") == Some(&Tree::from(value.as_str()))
        };
        let mut nodes = self.others.iter_mut().chain([probe]);
        nodes.try_for_each(|node| poll_until(node, DESCRIBE_CONFIGS, &request, is_seen))
    }
}

/// Waits until the group coordinators are available.
pub(crate) fn await_coordinators(probe: &mut Connection, run: &str) -> Result<(), String> {
    let names: Vec<String> = (0..PROBE_GROUPS)
        .map(|n| format!("{run}-ready-{n}"))
        .collect();
    let request = body! { coordinator_keys: names.clone() };
    poll_until(probe, COORDINATOR, &request, |response| {
        errors(response, "coordinators") == Some(0)
    })?;
    let groups: Vec<Tree> = names
        .iter()
        .map(|name| body! { group_id: name.as_str() })
        .collect();
    let request = body! { groups: groups };
    poll_until(probe, OFFSETS, &request, |response| {
        errors(response, "groups") == Some(0)
    })
}

/// Deletes the group with the empty name, which is the only group that runs share.
pub(crate) fn delete_unnamed_group(probe: &mut Connection) -> Result<(), String> {
    call(probe, DELETE_GROUPS, &body! { groups_names: vec![""] }).map(drop)
}

/// Waits until the broker can allocate producer IDs.
pub(crate) fn await_producer_ids(probe: &mut Connection) -> Result<(), String> {
    let request = body! { transaction_timeout_ms: 60_000 };
    poll_until(probe, PRODUCER_ID, &request, |response| {
        response.int_at("error_code") == Some(0)
    })
}

/// Waits until the transaction coordinator is available, which shows when it reports an unknown
/// transactional ID. Kafka creates its transaction topic on the first FindCoordinator request.
pub(crate) fn await_transactions(probe: &mut Connection, run: &str) -> Result<(), String> {
    let names = vec![format!("{run}-ready")];
    let request = body! { key_type: KEY_TRANSACTION, coordinator_keys: names.clone() };
    poll_until(probe, COORDINATOR, &request, |response| {
        errors(response, "coordinators") == Some(0)
    })?;
    let request = body! { transactional_ids: names };
    poll_until(probe, TRANSACTIONS, &request, |response| {
        let error = response.int_at("transaction_states.0.error_code");
        error == Some(ErrorCode::TransactionalIdNotFound.code().into())
    })
}

/// Waits until every decided transaction is complete.
pub(crate) fn await_markers(probe: &mut Connection) -> Result<(), String> {
    let states = vec!["PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
    poll_until(
        probe,
        LIST_TRANSACTIONS,
        &body! { state_filters: states },
        |response| response.list_at("transaction_states").is_empty(),
    )
}

/// Waits until a group is in PreparingRebalance with `members` members, or `is_refused` holds.
pub(crate) fn await_rebalance(
    probe: &mut Connection,
    group: &str,
    members: usize,
    is_refused: impl Fn() -> bool,
) -> Result<(), String> {
    let request = body! { groups: vec![group] };
    let rebalances = Tree::from("PreparingRebalance");
    poll_until(probe, GROUP_STATE, &request, |response| {
        let counted =
            matches!(response.at("groups.0.members"), Some(Tree::List(all)) if all.len() == members);
        is_refused() || (counted && response.at("groups.0.group_state") == Some(&rebalances))
    })
    .map_err(|_| format!("the group never rebalanced with {members} members"))
}

/// Counts the elements of `list` that have an error code.
fn errors(response: &Tree, list: &str) -> Option<usize> {
    let Some(Tree::List(elements)) = response.at(list) else {
        return None;
    };
    let failed = |element: &&Tree| element.int_at("error_code") != Some(0);
    Some(elements.iter().filter(failed).count())
}

fn call(probe: &mut Connection, api: VersionedApi, request: &Tree) -> Result<Tree, String> {
    let response = probe.call(api, request);
    response.map_err(|error| format!("{}: {error}", api.key))
}

fn poll_until(
    probe: &mut Connection,
    api: VersionedApi,
    request: &Tree,
    done: impl Fn(&Tree) -> bool,
) -> Result<(), String> {
    for _ in 0..POLLS_MAX {
        if done(&call(probe, api, request)?) {
            return Ok(());
        }
    }
    Err(format!("{} never returned the expected response", api.key))
}

const METADATA: VersionedApi = VersionedApi {
    key: ApiKey::Metadata,
    version: 9,
};
const REASSIGN: VersionedApi = VersionedApi {
    key: ApiKey::AlterPartitionReassignments,
    version: 0,
};
const ELECT: VersionedApi = VersionedApi {
    key: ApiKey::ElectLeaders,
    version: 1,
};

/// Makes node 1 of a three-node cluster the coordinator of all groups and transactions, as scripts
/// expect. Returns the addresses of nodes 2 and 3.
pub(crate) fn prepare_cluster(probe: &mut Connection) -> Result<Vec<SocketAddr>, String> {
    let no_topic = body! { topics: Vec::<Tree>::new() };
    let has_three_brokers = |response: &Tree| response.list_at("brokers").len() == 3;
    poll_until(probe, METADATA, &no_topic, has_three_brokers)?;
    move_coordinator(probe, KEY_GROUP, "__consumer_offsets")?;
    move_coordinator(probe, KEY_TRANSACTION, "__transaction_state")?;
    let response = call(probe, METADATA, &no_topic)?;
    let found =
        |node| node_address(&response, node).ok_or_else(|| format!("there is no node {node}"));
    [2, 3].into_iter().map(found).collect()
}

fn node_address(metadata: &Tree, node: i64) -> Option<SocketAddr> {
    let mut brokers = metadata.list_at("brokers").iter();
    let broker = brokers.find(|broker| broker.int_at("node_id") == Some(node))?;
    let Tree::Text(host) = broker.at("host")? else {
        return None;
    };
    format!("{host}:{}", broker.int_at("port")?).parse().ok()
}

/// Triggers the creation of a coordinator's internal topic and makes node 1 the leader of all its
/// partitions.
fn move_coordinator(probe: &mut Connection, kind: i8, topic: &str) -> Result<(), String> {
    let any = body! { key_type: kind, coordinator_keys: vec!["any"] };
    let is_found = |response: &Tree| response.int_at("coordinators.0.error_code") == Some(0);
    poll_until(probe, COORDINATOR, &any, is_found)?;
    let request = body! { topics: vec![body! { name: topic }] };
    let elsewhere = |response: &Tree| -> Vec<i64> {
        let partitions = response.list_at("topics.0.partitions").iter();
        let elsewhere = partitions.filter(|it| it.int_at("leader_id") != Some(1));
        elsewhere
            .filter_map(|it| it.int_at("partition_index"))
            .collect()
    };
    let created = call(probe, METADATA, &request)?;
    let indexes = elsewhere(&created);
    if indexes.is_empty() {
        return Ok(());
    }
    let factor = created.list_at("topics.0.partitions.0.replica_nodes").len();
    let replicas: Vec<i64> = (1..).take(factor).collect();
    let assignment = |&index: &i64| body! { partition_index: index, replicas: replicas.clone() };
    let moved =
        body! { name: topic, partitions: indexes.iter().map(assignment).collect::<Vec<_>>() };
    call(probe, REASSIGN, &body! { topics: vec![moved] })?;
    let elected = body! { topic: topic, partitions: indexes };
    call(probe, ELECT, &body! { topic_partitions: vec![elected] })?;
    poll_until(probe, METADATA, &request, |it| elsewhere(it).is_empty())
}
