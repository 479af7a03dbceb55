//! Metrics of tiered storage.

use std::collections::BTreeMap;

use object_store::{Metrics, Operation, Store};

use crate::metrics::{Exposition, ShardReport, TierReport, TieringReport, families};
use crate::shard::Shard;

families! {
    TIERING_METRICS;

    /// Requests to the object store that `succeeded` or `failed`, or whose object was `missing`.
    REQUESTS = "riverrun_remote_requests_total", Counter, ["operation", "result"],
        "keeps increasing for `failed`";
    /// Duration of requests to the object store.
    REQUEST_TIME = "riverrun_remote_request_seconds", Histogram, ["operation"], "";
    /// Bytes uploaded to or downloaded from the object store.
    BYTES = "riverrun_remote_bytes_total", Counter, ["operation"], "";
    /// Downloads that found a damaged or missing object.
    DAMAGED = "riverrun_remote_damaged_reads_total", Counter, [], "increases";
    /// Size of the tiered records of the partitions that this node leads, as of their last uploads.
    TIERED = "riverrun_remote_tiered_bytes", Gauge, ["topic"], "";
    /// Size of the records that wait for their upload.
    PENDING = "riverrun_remote_pending_bytes", Gauge, ["topic"], "";
    /// Time for which the oldest of them has waited on this leader.
    PENDING_AGE = "riverrun_remote_pending_age_seconds", Gauge, ["topic"], "exceeds two hours";
}

pub(crate) async fn report_tiering(shard: &Shard) -> Option<TieringReport> {
    let requests = shard.remote.store().map(Store::metrics).ok()?;
    let (now, mut topics) = (runtime::now(), BTreeMap::<_, TierReport>::new());
    let mut partitions = shard.walk();
    while let Some(partition) = partitions.next_in_slices().await {
        if let Some(tiered) = partition.tiered().filter(|it| it.elected().is_some()) {
            let backlog = tiered.backlog.get();
            *topics.entry(partition.id().topic).or_default() += TierReport {
                tiered: tiered.tier().root().map_or(0, |it| it.size.0),
                pending: backlog.map_or(0, |it| it.size.0),
                pending_age: backlog.map_or_default(|it| now.since(it.since)),
            };
        }
    }
    let named = |(topic, report)| (shard.topic_name(topic), report);
    Some(TieringReport {
        requests,
        damaged_reads: shard.remote.damaged_reads.get(),
        topics: topics.into_iter().map(named).collect(),
    })
}

/// Writes samples only on a node that has tiered storage.
pub(crate) fn write_tiering_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let (mut requests, mut damaged) = (Metrics::default(), None);
    let mut topics = BTreeMap::<&str, TierReport>::new();
    for report in reports.iter().filter_map(|it| it.tiering.as_ref()) {
        requests.merge(&report.requests);
        *damaged.get_or_insert(0) += report.damaged_reads;
        for (topic, report) in &report.topics {
            *topics.entry(topic).or_default() += *report;
        }
    }
    let operations = Operation::ALL.iter().filter(|_| damaged.is_some());
    let operations = operations.map(|&it| (it.name(), requests.of(it)));
    let mut samples = page.family(&REQUESTS);
    for (operation, counters) in operations.clone() {
        samples.add(&[operation, "succeeded"], counters.succeeded);
        samples.add(&[operation, "missing"], counters.missing);
        samples.add(&[operation, "failed"], counters.failed);
    }
    let mut samples = page.family(&REQUEST_TIME);
    for (operation, counters) in operations.clone() {
        samples.add_histogram(&[operation], &counters.latencies);
    }
    let mut samples = page.family(&BYTES);
    for (operation, counters) in operations {
        samples.add(&[operation], counters.bytes);
    }
    let mut samples = page.family(&DAMAGED);
    if let Some(count) = damaged {
        samples.add(&[], count);
    }
    let mut by_topic = |family, value: fn(&TierReport) -> u64| {
        let mut samples = page.family(family);
        for (topic, report) in &topics {
            samples.add(&[topic], value(report));
        }
    };
    by_topic(&TIERED, |it| it.tiered);
    by_topic(&PENDING, |it| it.pending);
    by_topic(&PENDING_AGE, |it| it.pending_age.as_secs());
}
