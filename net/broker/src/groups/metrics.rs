//! Metrics of consumer groups and their lag.

use std::collections::BTreeMap;

use coordinator::{GroupState, GroupType};
use types::Latencies;

use super::lag::{Committed, GroupLag};
use crate::metrics::{Exposition, ROWS_PER_YIELD, Samples, families};

families! {
    GROUP_METRICS;

    /// Groups that this node coordinates, by protocol (`classic` or `consumer`) and state.
    GROUPS = "riverrun_groups", Gauge, ["type", "state"], "";
    /// Time that members of the consumer protocol waited for partitions that others had to give up.
    HANDOVER_TIME = "riverrun_group_handover_seconds", Histogram, [], "";
    /// Records in the partition that the consumer group has not consumed yet.
    GROUP_LAG_RECORDS = "riverrun_group_lag_records", Gauge, ["group", "topic", "partition"], "";
    /// Age, by its timestamp, of the first record that the consumer group has not consumed yet. 0
    /// if the group has caught up.
    GROUP_LAG_TIME = "riverrun_group_lag_seconds", Gauge, ["group", "topic", "partition"],
        "exceeds what the application tolerates";
}

/// A summary of the groups of a shard or a node.
#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(super) counts: BTreeMap<(GroupType, GroupState), usize>,
    pub(super) handovers: Latencies,
}

pub(crate) fn write_census_metrics(page: &mut Exposition, census: &Census) {
    let mut samples = page.family(&GROUPS);
    for ((group_type, state), count) in &census.counts {
        samples.add(&[group_type.name(), state.name()], count);
    }
    let mut samples = page.family(&HANDOVER_TIME);
    if census.handovers.count() > 0 {
        samples.add_histogram(&[], &census.handovers);
    }
}

/// Writes both lag families, with one sample per group, topic and partition.
pub(crate) async fn write_group_metrics(page: &mut Exposition, lags: &[GroupLag]) {
    let mut samples = page.family(&GROUP_LAG_RECORDS);
    for rows in lags.chunks(ROWS_PER_YIELD) {
        for lag in rows {
            add(&mut samples, &lag.committed, lag.records);
        }
        runtime::yield_if_due().await;
    }
    let mut samples = page.family(&GROUP_LAG_TIME);
    for rows in lags.chunks(ROWS_PER_YIELD) {
        for lag in rows {
            if let Some(age) = lag.age {
                add(&mut samples, &lag.committed, age.as_secs_f64());
            }
        }
        runtime::yield_if_due().await;
    }
}

fn add(samples: &mut Samples<'_>, of: &Committed, value: impl std::fmt::Display) {
    let partition = of.partition.to_string();
    samples.add(&[of.group.as_str(), of.topic.as_str(), &partition], value);
}
