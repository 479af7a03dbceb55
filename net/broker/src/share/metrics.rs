//! Metrics of share groups. Their lag is among those of `groups`.

use std::collections::BTreeMap;

use coordinator::GroupId;
use types::{Latencies, PartitionIndex};

use super::led::Led;
use super::service::Shares;
use crate::metrics::{
    Exposition, Family, GroupCounts, ROWS_PER_YIELD, ShardReport, ShareReport, by_shard, families,
};

families! {
    SHARE_METRICS;

    /// Open share sessions.
    SESSIONS = "riverrun_share_sessions", Gauge, ["shard"], "";
    /// Records that members of the share group hold.
    LOCKED = "riverrun_share_locked_records", Gauge, ["group", "topic", "partition"], "";
    /// Records of the share group that were `accepted`, `released` or `rejected`, whose lock has
    /// `expired`, that were `copied` to the dead-letter topic, `given_up` without a copy, or `deleted`
    /// before they were finished.
    RECORDS = "riverrun_share_records_total", Counter, ["group", "outcome"],
        "increases for `given_up` or `deleted`";
    /// Records that wait for their copy in the dead-letter topic. Absent unless an attempt to copy
    /// them has failed.
    BLOCKED = "riverrun_share_blocked_dead_letters", Gauge, ["group", "topic", "partition"],
        "is present for five minutes";
    /// Batches that were sent to the share group's dead-letter topic, and were `committed` or have
    /// `failed`.
    WRITES = "riverrun_share_dead_letter_writes_total", Counter, ["group", "result"], "";
    /// Time to store a share group's progress, for which every acknowledgement waits.
    STORE_TIME = "riverrun_share_store_seconds", Histogram, [], "";
}

impl Shares {
    pub(crate) fn report(&self) -> ShareReport {
        let (led, counts) = (self.led.borrow(), self.counts.borrow());
        let rows = |count: fn(&Led) -> Option<u32>| {
            let open = led.iter().filter(|it| it.1.machine.borrow().is_open());
            let rows = open.filter_map(|((group, id), led)| {
                let count = count(led)?;
                Some((
                    group.clone(),
                    self.shard.topic_name(id.topic),
                    id.partition,
                    count,
                ))
            });
            rows.filter(|it| !it.1.is_empty()).collect()
        };
        ShareReport {
            sessions: self.sessions.borrow().count(),
            locked: rows(|led| Some(led.machine.borrow().locked())),
            blocked: rows(blocked),
            counts: (counts.iter().map(|(group, it)| (group.clone(), it.0))).collect(),
            store_times: self.store_times.borrow().clone(),
        }
    }
}

fn blocked(led: &Led) -> Option<u32> {
    let count = || led.machine.borrow().dead_letters().count();
    led.is_blocked.get().then(count)?.try_into().ok()
}

/// Adds up the counts of all shards.
pub(crate) fn counts_by_group(reports: &[ShardReport]) -> BTreeMap<&str, GroupCounts> {
    let mut all = BTreeMap::<&str, GroupCounts>::new();
    for (group, counts) in reports.iter().flat_map(|it| &it.shares.counts) {
        let sum = all.entry(group.as_str()).or_default();
        sum.records += counts.records;
        sum.writes += counts.writes;
        sum.failed_writes += counts.failed_writes;
    }
    all
}

pub(crate) async fn write_share_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &SESSIONS, reports, |it| it.shares.sessions);
    by_partition(page, &LOCKED, reports, |it| &it.locked).await;
    let by_group = counts_by_group(reports);
    let mut samples = page.family(&RECORDS);
    for (group, GroupCounts { records, .. }) in &by_group {
        for (outcome, count) in [
            ("accepted", records.accepted),
            ("released", records.released),
            ("rejected", records.rejected),
            ("expired", records.expired),
            ("copied", records.copied),
            ("given_up", records.given_up),
            ("deleted", records.deleted),
        ] {
            samples.add(&[group, outcome], count);
        }
        runtime::yield_after_slice().await;
    }
    by_partition(page, &BLOCKED, reports, |it| &it.blocked).await;
    let mut samples = page.family(&WRITES);
    for (group, counts) in by_group.iter().filter(|it| it.1.writes > 0) {
        samples.add(&[group, "committed"], counts.writes - counts.failed_writes);
        samples.add(&[group, "failed"], counts.failed_writes);
    }
    let mut store_times = Latencies::default();
    for report in reports {
        store_times.merge(&report.shares.store_times);
    }
    let mut samples = page.family(&STORE_TIME);
    if store_times.count() > 0 {
        samples.add_histogram(&[], &store_times);
    }
}

async fn by_partition(
    page: &mut Exposition,
    family: &Family,
    reports: &[ShardReport],
    rows: impl Fn(&ShareReport) -> &[(GroupId, String, PartitionIndex, u32)],
) {
    let mut samples = page.family(family);
    for report in reports {
        for rows in rows(&report.shares).chunks(ROWS_PER_YIELD) {
            for (group, topic, partition, count) in rows {
                samples.add(&[group.as_str(), topic, &partition.to_string()], count);
            }
            runtime::yield_after_slice().await;
        }
    }
}
