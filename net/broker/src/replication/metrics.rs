//! Metrics of partition leadership and the ISR.

use super::isr_log::Departure;
use crate::metrics::{Exposition, ShardReport, by_shard, families};

families! {
    REPLICATION_METRICS;

    /// Partitions that this node leads.
    PARTITIONS_LED = "riverrun_partitions_led", Gauge, ["shard"], "";
    /// Partitions led by this node that have a replica outside the ISR.
    UNDER_REPLICATED = "riverrun_partitions_under_replicated", Gauge, ["shard"], "stays above 0";
    /// Partitions led by this node that reject writes with `acks=all` because their ISR is smaller
    /// than `min.insync.replicas`.
    UNDER_MIN_IN_SYNC = "riverrun_partitions_under_min_in_sync", Gauge, ["shard"], "is above 0";
    /// Leader changes of replicated partitions that have a replica on this node.
    LEADER_CHANGES = "riverrun_leader_changes_total", Counter, ["shard"], "keeps increasing";
    /// Replicas that have left an ISR. The partition's leader counts them, or the controller if it
    /// has none. The `reason` is also in the log.
    ISR_SHRINKS = "riverrun_isr_shrinks_total", Counter, ["reason"], "keeps increasing";
    /// Replicas that have joined the ISR of a partition that this node leads.
    ISR_EXPANDS = "riverrun_isr_expands_total", Counter, [], "";
}

pub(crate) fn write_replication_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &PARTITIONS_LED, reports, |it| it.led.all);
    by_shard(page, &UNDER_REPLICATED, reports, |it| {
        it.led.under_replicated
    });
    by_shard(page, &UNDER_MIN_IN_SYNC, reports, |it| it.led.under_min_isr);
    by_shard(page, &LEADER_CHANGES, reports, |it| it.leader_changes);
    let mut shrinks = page.family(&ISR_SHRINKS);
    for reason in Departure::ALL.map(Departure::name) {
        let counts = reports.iter().filter_map(|it| it.isr.shrinks.get(reason));
        shrinks.add(&[reason], counts.sum::<u64>());
    }
    let expands: u64 = reports.iter().map(|it| it.isr.expands).sum();
    page.family(&ISR_EXPANDS).add(&[], expands);
}
