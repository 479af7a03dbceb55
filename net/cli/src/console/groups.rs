//! Console queries for consumer groups and their lag.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::{CollectMap, Offset};

use crate::failure::Failure;
use crate::group;
use crate::offsets::reported_log_ends;

/// The maximum number of groups whose offsets are fetched. The rest are listed without lag.
const LAG_GROUPS_MAX: usize = 1_000;

/// Lists all groups with their total lag.
pub(super) fn list(cluster: &mut Cluster) -> Result<Value, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    let mut committed: BTreeMap<&str, BTreeMap<PartitionKey, Offset>> = BTreeMap::new();
    for group in groups.iter().take(LAG_GROUPS_MAX) {
        // This fails for groups of other types and for groups that were just deleted.
        if let Ok(offsets) = Admin::new(cluster).committed_offsets(&group.id) {
            let known = offsets
                .into_iter()
                .filter_map(|(key, it)| Some((key, it.ok()?.offset)));
            committed.insert(&group.id, known.collect_map());
        }
    }
    let keys: BTreeSet<&PartitionKey> = committed.values().flat_map(BTreeMap::keys).collect();
    let keys: Vec<PartitionKey> = keys.into_iter().cloned().collect();
    let ends = if keys.is_empty() {
        BTreeMap::new()
    } else {
        reported_log_ends(cluster, &keys)?
    };
    let lag = |offsets: &BTreeMap<PartitionKey, Offset>| {
        let lags = offsets.iter().filter_map(|(key, &offset)| {
            let range = ends.get(key)?.as_ref().ok()?;
            Some(range.end.since(offset.max(range.start)).unwrap_or(0))
        });
        lags.sum::<u64>()
    };
    let rows = groups.iter().map(|group| {
        let offsets = committed.get(group.id.as_str());
        let topics: Option<BTreeSet<&str>> =
            offsets.map(|it| it.keys().map(|(topic, _)| topic.as_str()).collect());
        json!({
            "group": group.id,
            "state": group.state,
            "type": group.group_type,
            "protocol_type": group.protocol_type,
            "topics": topics,
            "lag": offsets.map(lag),
        })
    });
    Ok(rows.collect::<Vec<_>>().into())
}

/// Returns a group's members and the lag of each partition.
pub(super) fn describe(mut cluster: Cluster, name: &str) -> Result<Value, Failure> {
    let members = group::describe(&mut cluster, name)?.json;
    let mut document = group::lag(cluster, name)?.json;
    document["members"] = members["members"].clone();
    Ok(document)
}
