//! The lag of many groups at once, for lists.

use std::collections::{BTreeMap, BTreeSet};

use broker::http::Permission;
use client::admin::{GroupMember, ListedGroup, PartitionKey};
use client::blocking::{Admin, Cluster};

use super::position::{Anomalies, Row, confirm_losses};
use crate::failure::Failure;
use crate::offsets::reported_log_ends;
use crate::permissions::Permissions;

/// The maximum number of groups whose offsets are fetched. The rest are listed without lag.
const GROUPS_MAX: usize = 1_000;

/// A group's position in the partitions that it has committed or been assigned.
pub(crate) struct GroupLag(BTreeMap<PartitionKey, Row>);

impl GroupLag {
    /// Returns `None` unless the group has partitions, and the lag of each is known.
    pub(super) fn total(&self) -> Option<u64> {
        let total: Option<u64> = self.0.values().map(Row::lag).sum();
        total.filter(|_| !self.0.is_empty())
    }

    /// Returns the sum over the partitions whose lag is known.
    pub(crate) fn known(&self) -> u64 {
        self.0.values().filter_map(Row::lag).sum()
    }

    pub(crate) fn by_topic(&self) -> BTreeMap<&str, Option<u64>> {
        let mut topics = BTreeMap::new();
        for ((topic, _), row) in &self.0 {
            let sum = topics.entry(topic.as_str()).or_insert(Some(0_u64));
            *sum = sum.zip(row.lag()).map(|(sum, lag)| sum.saturating_add(lag));
        }
        topics
    }

    pub(crate) fn anomalies(&self) -> Anomalies {
        Anomalies::of(&self.0)
    }

    /// Returns the lost records of each topic that has any.
    pub(crate) fn lost_by_topic(&self) -> BTreeMap<&str, u64> {
        let mut topics = BTreeMap::new();
        for ((topic, _), row) in &self.0 {
            if let Some(lost @ 1..) = row.lost() {
                let sum = topics.entry(topic.as_str()).or_insert(0_u64);
                *sum = sum.saturating_add(lost);
            }
        }
        topics
    }

    pub(crate) fn committed_topics(&self) -> BTreeSet<&str> {
        let committed = self.0.iter().filter(|(_, row)| row.committed.is_some());
        committed.map(|((topic, _), _)| topic.as_str()).collect()
    }
}

/// Omits the groups whose offsets cannot be read, such as one that was just deleted.
pub(crate) fn group_lags<'a>(
    cluster: &mut Cluster,
    groups: impl IntoIterator<Item = &'a ListedGroup>,
    permissions: Permissions<'_>,
) -> Result<BTreeMap<&'a str, GroupLag>, Failure> {
    let mut lags = BTreeMap::new();
    let groups: Vec<_> = groups.into_iter().take(GROUPS_MAX).collect();
    for &group in &groups {
        lags.extend(positions(cluster, group, permissions).map(|it| (group.id.as_str(), it)));
    }
    let mut keys: BTreeSet<&PartitionKey> = lags.values().flat_map(|it| it.0.keys()).collect();
    if keys.is_empty() {
        return Ok(lags);
    }
    // A list must not wait for an election.
    cluster.refresh(None, false)?;
    keys.retain(|(topic, index)| cluster.metadata().leader(topic, *index).is_some());
    let ends = reported_log_ends(cluster, &keys.into_iter().cloned().collect::<Vec<_>>())?;
    for (key, row) in lags.values_mut().flat_map(|it| &mut it.0) {
        row.log = ends.get(key).and_then(|it| it.as_ref().ok()).copied();
    }
    for group in groups {
        if let Some(lag) = lags.get_mut(group.id.as_str()) {
            let is_share = group.group_type.eq_ignore_ascii_case("share");
            confirm_losses(cluster, &group.id, is_share, &mut lag.0);
        }
    }
    Ok(lags)
}

/// Returns how far one group's offsets lie outside their logs, unless they cannot be read.
pub(super) fn anomalies(cluster: &mut Cluster, name: &str, is_share: bool) -> Option<Anomalies> {
    // The members do not matter, and are not looked up for an empty group.
    let group = ListedGroup {
        id: name.to_owned(),
        state: "Empty".to_owned(),
        group_type: if is_share { "share" } else { "" }.to_owned(),
        protocol_type: String::new(),
    };
    let lags = group_lags(cluster, [&group], Permissions::ALL).ok()?;
    lags.get(name).map(GroupLag::anomalies)
}

fn positions(
    cluster: &mut Cluster,
    group: &ListedGroup,
    permissions: Permissions<'_>,
) -> Option<GroupLag> {
    let has_type = |name| group.group_type.eq_ignore_ascii_case(name);
    let mut rows = BTreeMap::<PartitionKey, Row>::new();
    for (key, offset) in Admin::new(cluster)
        .group_offsets(&group.id, has_type("share"))
        .ok()?
    {
        let row = rows.entry(key).or_default();
        if let Ok(offset) = offset {
            row.committed = Some(offset.start);
            row.unfinished = offset.lag;
        }
    }
    // For the other types, the first request counts as an error in the broker's metrics, and a
    // hidden topic would put a refusal into the audit log at each refresh.
    let may_describe = has_type("classic") || (rows.is_empty() && !permissions.are_restricted());
    if may_describe
        && group.state != "Empty"
        && let Ok(described) = Admin::new(cluster).describe_group(&group.id)
    {
        let keys: Vec<_> = described
            .members
            .iter()
            .flat_map(GroupMember::partitions)
            .collect();
        let topics: BTreeSet<&str> = keys.iter().map(|it| it.0.as_str()).collect();
        let visible = permissions.filter(Vec::from_iter(topics), Permission::DescribeTopic);
        for key in keys
            .iter()
            .filter(|it| visible.binary_search(&it.0.as_str()).is_ok())
        {
            rows.entry(key.clone()).or_default();
        }
    }
    Some(GroupLag(rows))
}
