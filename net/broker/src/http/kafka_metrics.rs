//! The node's metrics under the names that Kafka dashboards and alerts expect: those of
//! kafka_exporter, Kafka Lag Exporter, and the JMX exporter's example rules.
//!
//! Each partition is reported only by its leader, so that sums over all nodes are correct.

use std::collections::BTreeMap;

use crate::groups::{GroupLag, by_group};
use crate::metrics::{
    Exposition, Family, GroupCounts, Kind, LedCounts, NodeReport, PartitionReport, ShardReport,
    by_partition, by_topic, each_partition, page_size_max, traffic,
};
use crate::share::counts_by_group;

macro_rules! aliases {
    ($($row:ident = $name:literal, $kind:ident, [$($label:literal),*], $help:literal;)+) => {
        $(const $row: Family = Family {
            name: $name,
            kind: Kind::$kind,
            labels: &[$($label),*],
            help: $help,
            alert: "",
        };)+

        /// All aliases, in page order.
        #[cfg(test)]
        pub(super) const ALIASES: &[Family] = &[$($row),+];
    };
}

aliases! {
    BROKERS = "kafka_brokers", Gauge, [], "Brokers in the cluster that are up.";
    CONTROLLER = "kafka_controller_kafkacontroller_activecontrollercount", Gauge, [],
        "1 if this node is the active controller, otherwise 0.";
    OFFLINE = "kafka_controller_kafkacontroller_offlinepartitionscount", Gauge, [],
        "Partitions without a leader. Nodes other than the active controller report 0.";
    PARTITION_COUNT = "kafka_server_replicamanager_partitioncount", Gauge, [],
        "Partitions with an online replica on this node.";
    LEADER_COUNT = "kafka_server_replicamanager_leadercount", Gauge, [],
        "Partitions that this node leads.";
    UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions", Gauge, [],
        "Partitions led by this node that have a replica outside the ISR.";
    UNDER_MIN = "kafka_server_replicamanager_underminisrpartitioncount", Gauge, [],
        "Partitions led by this node whose ISR is smaller than `min.insync.replicas`.";
    BYTES_IN = "kafka_server_brokertopicmetrics_bytesin_total", Counter, ["topic"],
        "Bytes that producers wrote to the topic on this node.";
    BYTES_OUT = "kafka_server_brokertopicmetrics_bytesout_total", Counter, ["topic"],
        "Bytes that consumers read from the topic on this node.";
    PARTITIONS = "kafka_topic_partitions", Gauge, ["topic"],
        "Partitions of the topic that this node leads.";
    CURRENT_OFFSET = "kafka_topic_partition_current_offset", Gauge, ["topic", "partition"],
        "High watermark of the partition.";
    OLDEST_OFFSET = "kafka_topic_partition_oldest_offset", Gauge, ["topic", "partition"],
        "Log start offset of the partition.";
    REPLICAS = "kafka_topic_partition_replicas", Gauge, ["topic", "partition"], "Number of replicas of the partition.";
    IN_SYNC = "kafka_topic_partition_in_sync_replica", Gauge, ["topic", "partition"],
        "Number of in-sync replicas of the partition.";
    LEADER = "kafka_topic_partition_leader", Gauge, ["topic", "partition"],
        "Broker ID of the partition's leader.";
    IS_PREFERRED = "kafka_topic_partition_leader_is_preferred", Gauge, ["topic", "partition"],
        "1 if the partition's leader is its preferred replica, otherwise 0.";
    IS_UNDER_REPLICATED = "kafka_topic_partition_under_replicated_partition", Gauge,
        ["topic", "partition"], "1 if the partition has a replica outside the ISR, otherwise 0.";
    GROUP_OFFSET = "kafka_consumergroup_current_offset", Gauge,
        ["consumergroup", "topic", "partition"], "Offset that the consumer group has committed for the partition.";
    GROUP_LAG = "kafka_consumergroup_lag", Gauge, ["consumergroup", "topic", "partition"],
        "Records in the partition that the consumer group has not consumed, including those that were deleted first.";
    LAG_RECORDS = "kafka_consumergroup_group_lag", Gauge, ["group", "topic", "partition"],
        "Records in the partition that the consumer group has not consumed, including deleted ones, under Kafka Lag Exporter's name.";
    LAG_SECONDS = "kafka_consumergroup_group_lag_seconds", Gauge, ["group", "topic", "partition"],
        "Age of the first record that the consumer group has not consumed yet.";
    DEAD_LETTERS = "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_total", Counter, ["group"],
        "Records that were copied to the share group's dead-letter topic.";
    DEAD_LETTER_WRITES = "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total", Counter,
        ["group"], "Batches that were sent to the share group's dead-letter topic.";
    DEAD_LETTER_FAILURES = "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total", Counter,
        ["group"], "Batches that were sent to the share group's dead-letter topic, and have failed.";
}

/// Renders `/metrics/kafka`.
///
/// This takes time linear in the number of partitions and lags, so it yields to other tasks.
pub(super) async fn render_as_kafka(
    node: &NodeReport,
    reports: &[ShardReport],
    lags: &[GroupLag],
) -> String {
    let mut page = Exposition::default().within(page_size_max(node.memory_budget));
    let count = |of: fn(LedCounts) -> usize| reports.iter().map(|it| of(it.led)).sum::<usize>();
    let cluster = node.cluster;
    let offline = if cluster.is_active_controller {
        cluster.partitions_without_leader
    } else {
        0
    };
    for (family, value) in [
        (&BROKERS, cluster.brokers_up),
        (&CONTROLLER, cluster.is_active_controller.into()),
        (&OFFLINE, offline),
        (
            &PARTITION_COUNT,
            reports.iter().map(|it| it.partitions.len()).sum(),
        ),
        (&LEADER_COUNT, count(|it| it.all)),
        (&UNDER_REPLICATED, count(|it| it.under_replicated)),
        (&UNDER_MIN, count(|it| it.under_min_isr)),
    ] {
        page.family(family).add(&[], value);
    }
    traffic(&mut page, reports, &BYTES_IN, &BYTES_OUT).await;
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut led = Vec::with_capacity(count(|it| it.all));
    each_partition(reports, |partition| {
        if partition.leads {
            *counts.entry(&partition.topic).or_default() += 1;
            led.push(partition);
        }
    })
    .await;
    by_topic(&mut page, &PARTITIONS, &counts, |&it| it).await;
    for (family, value) in PARTITION_FAMILIES {
        by_partition(&mut page, family, led.iter().copied(), |it| Some(value(it))).await;
    }
    by_group(&mut page, &GROUP_OFFSET, lags, |it| {
        Some(it.committed.offset.get())
    })
    .await;
    // The exporters count from the committed offset, even if the log starts after it.
    for family in [&GROUP_LAG, &LAG_RECORDS] {
        by_group(&mut page, family, lags, |it| Some(it.records + it.lost)).await;
    }
    by_group(&mut page, &LAG_SECONDS, lags, |it| {
        Some(it.age?.as_secs_f64())
    })
    .await;
    dead_letters(&mut page, reports);
    page.finish()
}

fn dead_letters(page: &mut Exposition, reports: &[ShardReport]) {
    let groups = counts_by_group(reports);
    let mut write = |family, value: fn(&GroupCounts) -> u64| {
        let mut samples = page.family(family);
        for (group, counts) in groups.iter().filter(|it| it.1.writes > 0) {
            samples.add(&[group], value(counts));
        }
    };
    write(&DEAD_LETTERS, |it| it.records.copied);
    write(&DEAD_LETTER_WRITES, |it| it.writes);
    write(&DEAD_LETTER_FAILURES, |it| it.failed_writes);
}

/// A metric family, and the function that gets its value for a partition.
type PartitionFamily = (&'static Family, fn(&PartitionReport) -> i64);

const PARTITION_FAMILIES: &[PartitionFamily] = &[
    (&CURRENT_OFFSET, |it| it.high_watermark.get()),
    (&OLDEST_OFFSET, |it| it.start.get()),
    (&REPLICAS, |it| number(it.replicas.count)),
    (&IN_SYNC, |it| number(it.replicas.in_sync)),
    (&LEADER, |it| {
        it.replicas.leader.map_or(-1, |it| it.0.into())
    }),
    (&IS_PREFERRED, |it| {
        (it.replicas.leader == it.replicas.preferred).into()
    }),
    (&IS_UNDER_REPLICATED, |it| {
        it.replicas.is_under_replicated().into()
    }),
];

fn number(count: usize) -> i64 {
    i64::try_from(count).expect("a replica count fits in an i64")
}
