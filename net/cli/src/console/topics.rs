//! Console queries for topics, with their sizes, leaders and offsets.

use std::collections::{BTreeMap, BTreeSet};

use broker::http::Permission;
use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::mirror::SOURCE_KEY;
use types::{ByteCount, CollectMap, NodeId};

use crate::connect::partitions_of;
use crate::failure::Failure;
use crate::offsets::reported_log_ends;
use crate::permissions::{Permissions, note_missing};
use crate::topic;

/// The size on disk of each replica.
type Sizes = BTreeMap<(NodeId, PartitionKey), ByteCount>;

fn sizes(cluster: &mut Cluster) -> Sizes {
    let brokers: Vec<_> = cluster.metadata().brokers.keys().copied().collect();
    let mut sizes = Sizes::new();
    for node in brokers {
        // If the request fails, the sizes on that broker stay unknown.
        let directories = Admin::new(cluster).log_directories(node);
        let logs = directories.into_iter().flatten().flat_map(|it| it.logs);
        sizes.extend(logs.map(|(key, size)| ((node, key), size)));
    }
    sizes
}

/// Returns the topics that are known to be mirrors. That needs the permission to see their configs.
fn mirrors(
    cluster: &mut Cluster,
    names: &[String],
    permissions: Permissions<'_>,
) -> BTreeSet<String> {
    let names = names.iter().map(String::as_str).collect();
    let names = permissions.filter(names, Permission::DescribeTopicConfigs);
    let sources = Admin::new(cluster).topics_config(&names, SOURCE_KEY);
    let mut mirrors = BTreeSet::new();
    for (name, source) in sources.into_iter().flatten() {
        if matches!(source, Ok(Some(_))) {
            mirrors.insert(name);
        }
    }
    mirrors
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
    let sizes = (permissions.has(&Permission::DescribeCluster)).then(|| sizes(cluster));
    let mirrors = mirrors(cluster, &names, permissions);
    let row = |(name, topic): (&String, &client::metadata::Topic)| {
        let (mut size, mut records, mut written) = (0, 0, 0);
        let (mut leaderless, mut under_replicated) = (0, 0);
        for partition in &topic.partitions {
            let key = (name.clone(), partition.index);
            if let Some(Ok(range)) = ends.get(&key) {
                records += range.end.since(range.start).unwrap_or(0);
                written += range.end.get();
            }
            match partition.leader {
                Some(leader) => {
                    let known = sizes.as_ref().and_then(|it| it.get(&(leader, key)));
                    size += known.map_or(0, |size| size.0);
                }
                None => leaderless += 1,
            }
            under_replicated += usize::from(partition.in_sync.len() < partition.replicas.len());
        }
        let replicas = topic.partitions.first().map_or(0, |it| it.replicas.len());
        let mut row = json!({
            "name": name,
            "internal": topic.internal,
            "mirror": mirrors.contains(name),
            "partitions": topic.partitions.len(),
            "replication": replicas,
            "without_leader": leaderless,
            "under_replicated": under_replicated,
            "size_bytes": sizes.is_some().then_some(size),
            "records": records,
            "next_offsets": written,
        });
        if sizes.is_none() {
            note_missing(&mut row, "sizes", &Permission::DescribeCluster);
        }
        row
    };
    let rows: Vec<Value> = cluster.metadata().topics.iter().map(row).collect();
    Ok(rows.into())
}

/// Returns the output of `riverrun topic describe`, plus the size of each partition.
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
    let sizes = (permissions.has(&Permission::DescribeCluster)).then(|| sizes(cluster));
    let sizes = sizes.unwrap_or_default();
    let leaders: BTreeMap<i32, NodeId> = {
        let topic = cluster.metadata().topics.get(name);
        let partitions = topic.into_iter().flat_map(|it| &it.partitions);
        partitions
            .filter_map(|it| Some((it.index, it.leader?)))
            .collect_map()
    };
    for partition in document["partitions"].as_array_mut().into_iter().flatten() {
        let index = partition["partition"]
            .as_i64()
            .and_then(|it| i32::try_from(it).ok());
        let size = index.and_then(|index| {
            let leader = *leaders.get(&index)?;
            sizes.get(&(leader, (name.to_owned(), index)))
        });
        partition["size_bytes"] = json!(size.map(|size| size.0));
    }
    Ok(document)
}
