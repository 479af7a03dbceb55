//! Brings a cluster of three nodes into the state that scripts count on: node 1 coordinates everything.

use std::net::SocketAddr;

use wire::api::ApiKey;
use wire::messages::find_coordinator::{KEY_GROUP, KEY_TRANSACTION};

use crate::fence::{COORDINATOR, ask, until};
use crate::line::Line;
use crate::messages::Form;
use crate::tree::{Tree, body};

const METADATA: Form = Form {
    key: ApiKey::Metadata,
    version: 9,
};
const REASSIGN: Form = Form {
    key: ApiKey::AlterPartitionReassignments,
    version: 0,
};
const ELECT: Form = Form {
    key: ApiKey::ElectLeaders,
    version: 1,
};

/// Makes node 1 of a three-node cluster the coordinator of all groups and transactions, as scripts
/// expect. Returns the addresses of nodes 2 and 3.
pub(crate) fn prepare(probe: &mut Line) -> Result<Vec<SocketAddr>, String> {
    let no_topic = body! { topics: Vec::<Tree>::new() };
    let are_three = |answer: &Tree| answer.list_at("brokers").len() == 3;
    until(probe, METADATA, &no_topic, are_three)?;
    coordinate(probe, KEY_GROUP, "__consumer_offsets")?;
    coordinate(probe, KEY_TRANSACTION, "__transaction_state")?;
    let answer = ask(probe, METADATA, &no_topic)?;
    let found = |node| address(&answer, node).ok_or_else(|| format!("there is no node {node}"));
    [2, 3].into_iter().map(found).collect()
}

fn address(metadata: &Tree, node: i64) -> Option<SocketAddr> {
    let mut brokers = metadata.list_at("brokers").iter();
    let broker = brokers.find(|broker| broker.int_at("node_id") == Some(node))?;
    let Tree::Text(host) = broker.at("host")? else {
        return None;
    };
    format!("{host}:{}", broker.int_at("port")?).parse().ok()
}

/// Triggers the creation of a coordinator's internal topic and makes node 1 the leader of all its
/// partitions.
fn coordinate(probe: &mut Line, kind: i8, topic: &str) -> Result<(), String> {
    let any = body! { key_type: kind, coordinator_keys: vec!["any"] };
    let is_found = |answer: &Tree| answer.int_at("coordinators.0.error_code") == Some(0);
    until(probe, COORDINATOR, &any, is_found)?;
    let question = body! { topics: vec![body! { name: topic }] };
    let elsewhere = |answer: &Tree| -> Vec<i64> {
        let partitions = answer.list_at("topics.0.partitions").iter();
        let elsewhere = partitions.filter(|it| it.int_at("leader_id") != Some(1));
        elsewhere
            .filter_map(|it| it.int_at("partition_index"))
            .collect()
    };
    let created = ask(probe, METADATA, &question)?;
    let indexes = elsewhere(&created);
    if indexes.is_empty() {
        return Ok(());
    }
    let factor = created.list_at("topics.0.partitions.0.replica_nodes").len();
    let replicas: Vec<i64> = (1..).take(factor).collect();
    let place = |&index: &i64| body! { partition_index: index, replicas: replicas.clone() };
    let moved = body! { name: topic, partitions: indexes.iter().map(place).collect::<Vec<_>>() };
    ask(probe, REASSIGN, &body! { topics: vec![moved] })?;
    let elected = body! { topic: topic, partitions: indexes };
    ask(probe, ELECT, &body! { topic_partitions: vec![elected] })?;
    until(probe, METADATA, &question, |it| elsewhere(it).is_empty())
}
