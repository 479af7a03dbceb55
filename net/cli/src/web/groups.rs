//! Groups: their state, and how far they are behind.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::Offset;

use crate::failure::Failure;
use crate::group;
use crate::offsets::reported_log_ends;

/// The offsets of so many groups are asked for; the others are listed without their lag.
const ASKED_MAX: usize = 1_000;

/// Lists all groups, each with the number of records that it has not read.
pub(super) fn list(cluster: &mut Cluster) -> Result<Value, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    let mut committed: BTreeMap<&str, BTreeMap<PartitionKey, Offset>> = BTreeMap::new();
    for group in groups.iter().take(ASKED_MAX) {
        // Groups of other types have none, and one may be gone meanwhile.
        if let Ok(offsets) = Admin::new(cluster).committed_offsets(&group.id) {
            let known = offsets
                .into_iter()
                .filter_map(|(place, it)| Some((place, it.ok()?.offset)));
            committed.insert(&group.id, known.collect());
        }
    }
    let places: BTreeSet<&PartitionKey> = committed.values().flat_map(BTreeMap::keys).collect();
    let places: Vec<PartitionKey> = places.into_iter().cloned().collect();
    let ends = if places.is_empty() {
        BTreeMap::new()
    } else {
        reported_log_ends(cluster, &places)?
    };
    let lag = |offsets: &BTreeMap<PartitionKey, Offset>| {
        let lags = offsets.iter().filter_map(|(place, &offset)| {
            let range = ends.get(place)?.as_ref().ok()?;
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
            "protocol_type": group.protocol_type,
            "topics": topics,
            "lag": offsets.map(lag),
        })
    });
    Ok(rows.collect::<Vec<_>>().into())
}

/// Describes one group: its members, and the lag of each partition.
pub(super) fn describe(mut cluster: Cluster, name: &str) -> Result<Value, Failure> {
    let members = group::describe(&mut cluster, name)?.json;
    let mut document = group::lag(cluster, name)?.json;
    document["members"] = members["members"].clone();
    Ok(document)
}
