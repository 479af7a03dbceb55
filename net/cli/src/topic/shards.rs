//! The shards that hold a topic's replicas. Each node reports only its own, and Kafka and older
//! releases report none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker::http::Permission;
use client::blocking::{Cluster, Peer};
use client::metadata::Partition;
use serde_json::{Value, json};
use types::{CollectMap, NodeId};

use super::figures::configs;
use crate::output::{Report, line};
use crate::permissions::Permissions;
use crate::table::{Align, Table, or_dash};
use crate::top::percent;

const SHARDS_KEY: &str = "riverrun.shards";

/// The time over which the load of the shards is measured.
const MEASURING_TIME: Duration = Duration::from_secs(1);

/// A shard that holds replicas of the topic.
#[derive(Debug)]
struct Shard {
    /// The reading of the node's monotonic clock.
    clock_seconds: f64,
    /// `None` if the user may not describe the cluster.
    busy_seconds: Option<f64>,
    partitions: Vec<i32>,
}

impl Shard {
    /// Returns the busy fraction of the time since `earlier`, unless the node has restarted.
    fn load_since(&self, earlier: &Self) -> Option<f64> {
        let time = self.clock_seconds - earlier.clock_seconds;
        let busy = self.busy_seconds? - earlier.busy_seconds?;
        (time > 0.0 && busy >= 0.0).then(|| (busy / time).min(1.0))
    }
}

/// Returns the shard of each partition on its leader. It asks no other node, so that a follower
/// that hangs cannot delay a description.
pub(super) fn leader_shards(
    cluster: &mut Cluster,
    name: &str,
    permissions: Permissions<'_>,
) -> BTreeMap<i32, u16> {
    let mut found = BTreeMap::new();
    if permissions.has(&Permission::DescribeTopicConfigs(name.to_owned())) {
        let leaders = partitions(cluster, name)
            .filter_map(|it| it.leader)
            .collect();
        for ((node, id), shard) in query(cluster, name, &leaders) {
            let [led, _] = by_role(cluster, name, node, &shard);
            found.extend(led.into_iter().map(|it| (it, id)));
        }
    }
    found
}

/// Adds the shards of all replicas, with their load, to the description of a topic.
pub(super) fn add_shards(cluster: &mut Cluster, name: &str, report: &mut Report) {
    let replicas = partitions(cluster, name).flat_map(|it| &it.replicas);
    let mut silent: BTreeSet<NodeId> = replicas.copied().collect();
    let earlier = query(cluster, name, &silent);
    let end = cluster.now().after(MEASURING_TIME);
    while !earlier.is_empty() && cluster.now() < end {
        // No request is in flight, so this only sleeps.
        let _idle = cluster.receive(end.since(cluster.now()));
    }
    let mut table = Table::new([
        ("node", Align::Right),
        ("shard", Align::Right),
        ("busy", Align::Right),
        ("leads", Align::Left),
        ("follows", Align::Left),
    ]);
    let mut rows = Vec::new();
    for ((node, id), shard) in query(cluster, name, &earlier.keys().map(|it| it.0).collect()) {
        silent.remove(&node);
        let busy = earlier.get(&(node, id)).and_then(|it| shard.load_since(it));
        let [led, followed] = by_role(cluster, name, node, &shard);
        table.row([
            node.to_string(),
            id.to_string(),
            or_dash(busy.map(percent)),
            list(&led),
            list(&followed),
        ]);
        rows.push(json!({
            "node": node.0,
            "shard": id,
            "busy": busy,
            "leads": led,
            "follows": followed,
        }));
    }
    report.text.push('\n');
    if !rows.is_empty() {
        report.text += &table.to_string();
    }
    for node in silent {
        let causes =
            "a shard hangs, its replicas are offline, or it runs Kafka or an older release";
        report.text += &line(&format!("node {node} reports no shards: {causes}"));
    }
    report.json["shards"] = rows.into();
}

fn partitions<'a>(cluster: &'a Cluster, name: &str) -> std::slice::Iter<'a, Partition> {
    let topic = cluster.metadata().topics.get(name);
    topic.map_or_default(|it| it.partitions.iter())
}

/// Splits a shard's partitions into those that its node leads and those that it follows.
fn by_role(cluster: &Cluster, name: &str, node: NodeId, shard: &Shard) -> [Vec<i32>; 2] {
    let is_led = |&index: &i32| cluster.metadata().leader(name, index) == Some(node);
    let (led, followed) = shard.partitions.iter().copied().partition(is_led);
    [led, followed]
}

fn list(partitions: &[i32]) -> String {
    let numbers: Vec<_> = partitions.iter().map(i32::to_string).collect();
    or_dash((!numbers.is_empty()).then(|| numbers.join(",")))
}

fn query(
    cluster: &mut Cluster,
    name: &str,
    nodes: &BTreeSet<NodeId>,
) -> BTreeMap<(NodeId, u16), Shard> {
    let mut found = Vec::new();
    for &node in nodes {
        if !cluster.metadata().brokers.contains_key(&node) {
            continue;
        }
        let mut configs = configs(cluster, Peer::Node(node), &[name], &[SHARDS_KEY]).into_iter();
        let config = configs.find(|it| it.1.name == SHARDS_KEY);
        let shards = config
            .and_then(|it| parse(&it.1.value?))
            .unwrap_or_default();
        found.extend(shards.into_iter().map(|(id, it)| ((node, id), it)));
    }
    found.into_iter().collect_map()
}

fn parse(value: &str) -> Option<Vec<(u16, Shard)>> {
    let document: Value = serde_json::from_str(value).ok()?;
    let shards = document["shards"].as_array()?.iter().map(|row| {
        let shard = Shard {
            clock_seconds: document["clock_seconds"].as_f64()?,
            busy_seconds: row["busy_seconds"].as_f64(),
            partitions: serde_json::from_value(row["partitions"].clone()).ok()?,
        };
        Some((row["shard"].as_u64()?.try_into().ok()?, shard))
    });
    shards.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_needs_two_readings_from_one_run_of_the_node() {
        let at = |clock: f64, busy: Option<f64>| {
            let row = json!({ "shard": 3, "busy_seconds": busy, "partitions": [1] });
            let value = json!({ "clock_seconds": clock, "shards": [row] });
            parse(&value.to_string()).unwrap().remove(0).1
        };
        let earlier = at(10.0, Some(4.0));
        assert_eq!(at(12.0, Some(4.5)).load_since(&earlier), Some(0.25));
        assert_eq!(at(12.0, Some(0.1)).load_since(&earlier), None);
        assert_eq!(at(12.0, None).load_since(&earlier), None);
    }
}
