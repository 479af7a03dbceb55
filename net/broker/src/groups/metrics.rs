//! Metrics of consumer groups and their lag.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use coordinator::{GroupState, GroupType};
use types::Latencies;

use super::lag::GroupLag;
use super::retention::Retention;
use crate::metrics::{Exposition, Family, ROWS_PER_YIELD, families};

families! {
    GROUP_METRICS;

    /// Groups that this node coordinates, by protocol (`classic`, `consumer` or `share`) and state.
    GROUPS = "riverrun_groups", Gauge, ["type", "state"], "";
    /// Time that members of the consumer protocol waited for partitions that others had to give up.
    HANDOVER_TIME = "riverrun_group_handover_seconds", Histogram, [], "";
    /// Records in the partition that the consumer group has not consumed yet.
    GROUP_LAG_RECORDS = "riverrun_group_lag_records", Gauge, ["group", "topic", "partition"], "";
    /// Age, by its timestamp, of the first record that the consumer group has not consumed yet. 0
    /// if the group has caught up.
    GROUP_LAG_TIME = "riverrun_group_lag_seconds", Gauge, ["group", "topic", "partition"],
        "exceeds what the application tolerates";
    /// Records that were deleted before the group had consumed them. The lag does not include them.
    /// Absent if there are none, and once the group has committed an offset after them.
    GROUP_LOST = "riverrun_group_lost_records", Gauge, ["group", "topic", "partition"],
        "is present";
    /// Distance by which the group's committed offset exceeds the end of the log. Absent if it does
    /// not.
    GROUP_BEYOND_END = "riverrun_group_beyond_end_records", Gauge, ["group", "topic", "partition"],
        "is present";
    /// The topic's `retention.ms`, from the leader of its first partition. Absent if no records are
    /// deleted for their age.
    RETENTION_TIME = "riverrun_retention_seconds", Gauge, ["topic"],
        "is little more than `riverrun_group_lag_seconds`";
    /// Records of the current average size that fit into `retention.bytes`, from the partition's
    /// leader. Absent without that limit.
    RETENTION_RECORDS = "riverrun_retention_records", Gauge, ["topic", "partition"],
        "is little more than `riverrun_group_lag_records`";
}

/// A summary of the groups of a shard or a node.
#[derive(Debug, Default)]
pub(crate) struct GroupReport {
    pub(super) counts: BTreeMap<(GroupType, GroupState), usize>,
    pub(super) handovers: Latencies,
    pub(super) retention: Retention,
}

pub(crate) fn write_coordinator_metrics(page: &mut Exposition, report: &GroupReport) {
    let mut samples = page.family(&GROUPS);
    for ((group_type, state), count) in &report.counts {
        samples.add(&[group_type.name(), state.name()], count);
    }
    let mut samples = page.family(&HANDOVER_TIME);
    if report.handovers.count() > 0 {
        samples.add_histogram(&[], &report.handovers);
    }
}

pub(crate) async fn write_retention_metrics(page: &mut Exposition, report: &GroupReport) {
    let mut samples = page.family(&RETENTION_TIME);
    for rows in report.retention.ages.chunks(ROWS_PER_YIELD) {
        for (topic, age) in rows {
            samples.add(&[topic], age.as_secs_f64());
        }
        samples.pause().await;
    }
    let mut samples = page.family(&RETENTION_RECORDS);
    for rows in report.retention.capacities.chunks(ROWS_PER_YIELD) {
        for (topic, partition, count) in rows {
            samples.add(&[topic, &partition.to_string()], count);
        }
        samples.pause().await;
    }
}

/// Writes the lag families, with at most one sample per group, topic and partition.
pub(crate) async fn write_group_metrics(page: &mut Exposition, lags: &[GroupLag]) {
    by_group(page, &GROUP_LAG_RECORDS, lags, |it| Some(it.records)).await;
    by_group(page, &GROUP_LAG_TIME, lags, |it| {
        Some(it.age?.as_secs_f64())
    })
    .await;
    by_group(page, &GROUP_LOST, lags, |it| NonZeroU64::new(it.lost)).await;
    by_group(page, &GROUP_BEYOND_END, lags, |it| {
        NonZeroU64::new(it.beyond_end)
    })
    .await;
}

/// Writes one sample for each lag that has a value, and yields periodically.
pub(crate) async fn by_group<V: std::fmt::Display>(
    page: &mut Exposition,
    family: &Family,
    lags: &[GroupLag],
    value: impl Fn(&GroupLag) -> Option<V>,
) {
    let mut samples = page.family(family);
    for rows in lags.chunks(ROWS_PER_YIELD) {
        for (of, value) in rows
            .iter()
            .filter_map(|it| Some((&it.committed, value(it)?)))
        {
            let partition = of.partition.to_string();
            samples.add(&[of.group.as_str(), of.topic.as_str(), &partition], value);
        }
        samples.pause().await;
    }
}
