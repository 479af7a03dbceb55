//! Console queries for consumer groups and their lag.

use std::collections::{BTreeMap, BTreeSet};

use broker::http::{Permission, Relay};
use client::admin::{GroupOffset, PartitionKey};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::{CollectMap, NodeId};

use super::share_losses::losses;
use super::transactions::holding_back;
use crate::failure::Failure;
use crate::group::GroupOffsets;
use crate::offsets::reported_log_ends;
use crate::permissions::{Permissions, note_missing};

/// The maximum number of groups whose offsets are fetched. The rest are listed without lag.
const LAG_GROUPS_MAX: usize = 1_000;

/// Lists all groups with their total lag.
pub(super) fn list(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Value, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    let mut committed: BTreeMap<&str, BTreeMap<PartitionKey, GroupOffset>> = BTreeMap::new();
    // Describe on the cluster lists every group, but does not show their offsets.
    let names = groups.iter().map(|it| it.id.as_str()).collect();
    let visible = permissions.filter(names, Permission::DescribeGroup);
    let shared = groups
        .iter()
        .filter(|it| it.group_type.eq_ignore_ascii_case("share"));
    let shared: BTreeSet<&str> = shared.map(|it| it.id.as_str()).collect();
    for &group in visible.iter().take(LAG_GROUPS_MAX) {
        // This fails for groups of other types and for groups that were just deleted.
        if let Ok(offsets) = Admin::new(cluster).group_offsets(group, shared.contains(group)) {
            let known = offsets
                .into_iter()
                .filter_map(|(key, it)| Some((key, it.ok()?)));
            committed.insert(group, known.collect_map());
        }
    }
    let keys: BTreeSet<&PartitionKey> = committed.values().flat_map(BTreeMap::keys).collect();
    let keys: Vec<PartitionKey> = keys.into_iter().cloned().collect();
    let ends = if keys.is_empty() {
        BTreeMap::new()
    } else {
        reported_log_ends(cluster, &keys)?
    };
    let lag = |offsets: &BTreeMap<PartitionKey, GroupOffset>| {
        let lags = offsets.iter().filter_map(|(key, offset)| {
            let range = ends.get(key)?.as_ref().ok()?;
            let unread = range.end.since(offset.start.max(range.start)).unwrap_or(0);
            Some(offset.lag.map_or(unread, |it| it.min(unread)))
        });
        lags.sum::<u64>()
    };
    let rows = groups.iter().map(|group| {
        let offsets = committed.get(group.id.as_str());
        let topics: Option<BTreeSet<&str>> =
            offsets.map(|it| it.keys().map(|(topic, _)| topic.as_str()).collect());
        // The offsets in topics that the user may not describe are omitted without notice.
        let offsets = offsets.filter(|it| !it.is_empty() || !permissions.are_restricted());
        let mut row = json!({
            "group": group.id,
            "state": group.state,
            "type": group.group_type,
            "protocol_type": group.protocol_type,
            "topics": topics,
            "lag": offsets.map(lag),
        });
        if visible.binary_search(&group.id.as_str()).is_err() {
            note_missing(
                &mut row,
                "lag",
                &Permission::DescribeGroup(group.id.clone()),
            );
        }
        row
    });
    Ok(rows.collect::<Vec<_>>().into())
}

/// Returns a group's members, the lag of each partition, and the transactions that hold it back.
pub(super) fn describe(
    mut cluster: Cluster,
    name: &str,
    permissions: Permissions<'_>,
    relay: Option<&Relay>,
) -> Result<Value, Failure> {
    let offsets = GroupOffsets::visible(&mut cluster, name, permissions)?;
    let (members, has_hidden_members) = (offsets.members()?, offsets.has_hidden_members);
    let (unread, all) = (offsets.uncommitted(), offsets.topics());
    let topics = || all.iter().map(String::as_str).collect();
    let described = permissions.filter(topics(), Permission::DescribeTopic);
    let readable = permissions.filter(topics(), Permission::ReadTopic);
    let is_readable = |topic: &str| readable.binary_search(&topic).is_ok();
    let held = holding_back(&mut cluster, &unread, is_readable);
    let nodes: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
    let lost = (relay.filter(|_| offsets.is_share())).map(|it| losses(it, &nodes, name));
    let mut document = offsets.report(cluster, is_readable)?.json;
    if let Some(lost) = lost {
        document["lost"] = lost;
    }
    document["members"] = members;
    document["members_hidden"] = has_hidden_members.into();
    document["held_back"] = held.largest.into();
    document["held_back_partitions"] = held.partitions.into();
    document["held_back_records"] = held.records.into();
    if all.is_empty() && permissions.are_restricted() {
        document["lag"] = Value::Null;
    }
    for row in document["partitions"].as_array_mut().into_iter().flatten() {
        let topic = row["topic"].as_str().unwrap_or_default().to_owned();
        if described.binary_search(&topic.as_str()).is_err() {
            note_missing(row, "lag", &Permission::DescribeTopic(topic));
        } else if !is_readable(&topic) {
            note_missing(row, "age", &Permission::ReadTopic(topic));
        }
    }
    Ok(document)
}
