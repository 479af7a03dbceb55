//! Console queries for consumer groups and their lag.

use std::collections::BTreeSet;

use broker::http::{Permission, Relay};
use client::admin::ListedGroup;
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::NodeId;

use super::share_losses::losses;
use super::transactions::holding_back;
use crate::failure::Failure;
use crate::group::{Anomalies, GroupLag, GroupOffsets, group_lags};
use crate::permissions::{Permissions, note_missing};

/// Lists all groups with their total lag.
pub(super) fn list(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Value, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    // Describe on the cluster lists every group, but does not show their offsets.
    let names = groups.iter().map(|it| it.id.as_str()).collect();
    let visible = permissions.filter(names, Permission::DescribeGroup);
    let is_visible = |group: &&ListedGroup| visible.binary_search(&group.id.as_str()).is_ok();
    let lags = group_lags(cluster, groups.iter().filter(is_visible), permissions)?;
    let rows = groups.iter().map(|group| {
        let lag = lags.get(group.id.as_str());
        let topics = lag.map(GroupLag::committed_topics);
        // The offsets in topics that the user may not describe are omitted without notice.
        let may_be_hidden =
            permissions.are_restricted() && topics.as_ref().is_some_and(BTreeSet::is_empty);
        let mut row = json!({
            "group": group.id,
            "state": group.state,
            "type": group.group_type,
            "protocol_type": group.protocol_type,
            "topics": topics,
            "lag": lag.filter(|_| !may_be_hidden).map(GroupLag::known),
            "lag_by_topic": lag.map(GroupLag::by_topic),
            "lost_by_topic": lag.map(GroupLag::lost_by_topic),
        });
        Anomalies::add_to(lag.map(GroupLag::anomalies), &mut row);
        if !is_visible(&group) {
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
    let mut description = offsets.description()?;
    let has_hidden_members = offsets.has_hidden_members;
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
    for field in ["members", "type", "protocol_type"] {
        document[field] = description[field].take();
    }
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
