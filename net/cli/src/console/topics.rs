//! Console queries for topics, with their sizes, leaders and offsets.

use std::collections::{BTreeMap, BTreeSet};

use broker::http::Permission;
use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::NodeId;

use crate::cluster::health::STALE_MIRRORS;
use crate::connect::partitions_of;
use crate::failure::Failure;
use crate::offsets::reported_log_ends;
use crate::permissions::{Permissions, note_missing};
use crate::topic::{self, Figures};

/// The mirrors that no copier keeps up to date, according to each leader that has responded.
struct StaleMirrors(BTreeMap<NodeId, BTreeSet<String>>);

impl StaleMirrors {
    fn of(cluster: &mut Cluster, mirrors: &[&str], permissions: Permissions<'_>) -> Self {
        let mut stale = BTreeMap::new();
        if !mirrors.is_empty() && permissions.has(&Permission::DescribeClusterConfigs) {
            let nodes = mirrors.iter().flat_map(|it| leaders(cluster, it)).flatten();
            for node in nodes.collect::<BTreeSet<_>>() {
                if let Ok(Some(names)) = Admin::new(cluster).broker_config(node, STALE_MIRRORS) {
                    stale.insert(node, names.split(',').map(str::to_owned).collect());
                }
            }
        }
        Self(stale)
    }

    /// A mirror is up to date only if all of its leaders say so.
    fn is_stale(&self, cluster: &Cluster, name: &str) -> Option<bool> {
        let is_stale = self.0.values().any(|it| it.contains(name));
        let has_responded = |it: Option<NodeId>| it.is_some_and(|it| self.0.contains_key(&it));
        (is_stale || leaders(cluster, name).all(has_responded)).then_some(is_stale)
    }
}

fn leaders(cluster: &Cluster, name: &str) -> impl Iterator<Item = Option<NodeId>> {
    let topic = cluster.metadata().topics.get(name);
    topic
        .into_iter()
        .flat_map(|it| &it.partitions)
        .map(|it| it.leader)
}

/// Lists all topics with totals over their partitions.
pub(super) fn list(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Value, Failure> {
    cluster.refresh(None, false)?;
    let names: Vec<String> = cluster.metadata().topics.keys().cloned().collect();
    let keys: Vec<PartitionKey> = names
        .iter()
        .flat_map(|name| partitions_of(cluster, name))
        .filter(|(topic, index)| cluster.metadata().leader(topic, *index).is_some())
        .collect();
    let ends = reported_log_ends(cluster, &keys)?;
    let has_sizes = permissions.has(&Permission::DescribeCluster);
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    let figures = Figures::of(cluster, &names, permissions);
    names.retain(|&it| figures[it].is_mirror);
    let stale = StaleMirrors::of(cluster, &names, permissions);
    let row = |(name, figures): (&String, &Figures)| {
        let topic = cluster.metadata().topics.get(name)?;
        let mut records = 0;
        let mut written = 0;
        let (mut leaderless, mut under_replicated) = (0, 0);
        for partition in &topic.partitions {
            let key = (name.clone(), partition.index);
            if let Some(Ok(range)) = ends.get(&key) {
                records += range.end.since(range.start).unwrap_or(0);
                written += range.end.get();
            }
            leaderless += usize::from(partition.leader.is_none());
            under_replicated += usize::from(partition.in_sync.len() < partition.replicas.len());
        }
        let replicas = topic.partitions.first().map_or(0, |it| it.replicas.len());
        let mut row = json!({
            "name": name,
            "internal": topic.internal,
            "partitions": topic.partitions.len(),
            "replication": replicas,
            "without_leader": leaderless,
            "under_replicated": under_replicated,
            "records": records,
            "next_offsets": written,
        });
        figures.add_to(&mut row);
        if figures.is_mirror {
            row["mirror_stale"] = json!(stale.is_stale(cluster, name));
        }
        if has_sizes {
            // Like the records, this counts the partitions that are online.
            row["size_bytes"] = figures.sizes.values().sum::<u64>().into();
        } else {
            note_missing(&mut row, "sizes", &Permission::DescribeCluster);
        }
        Some(row)
    };
    let rows: Vec<Value> = figures.iter().filter_map(row).collect();
    Ok(rows.into())
}

/// Returns the output of `riverrun topic describe`, plus the state of a mirror.
pub(super) fn describe(
    cluster: &mut Cluster,
    name: &str,
    permissions: Permissions<'_>,
) -> Result<Value, Failure> {
    let mut document = topic::describe_within(cluster, name, permissions)?.json;
    for (part, permission) in [
        ("sizes", Permission::DescribeCluster),
        ("configs", Permission::DescribeTopicConfigs(name.to_owned())),
        ("records", Permission::ReadTopic(name.to_owned())),
    ] {
        permissions.note(&mut document, part, &permission);
    }
    if document["mirror"] == true {
        let stale = StaleMirrors::of(cluster, &[name], permissions);
        document["mirror_stale"] = json!(stale.is_stale(cluster, name));
        permissions.note(&mut document, "copier", &Permission::DescribeClusterConfigs);
    }
    Ok(document)
}
