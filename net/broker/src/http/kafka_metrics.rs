//! The node's metrics under the names that Kafka dashboards and alerts expect: those of
//! kafka_exporter, Kafka Lag Exporter, and the JMX exporter's example rules.
//!
//! Each partition is reported only by its leader, so that sums over all nodes are correct.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::groups::GroupLag;
use crate::metrics::{
    Exposition, Family, Kind, NodeReport, PartitionReport, ROWS_AT_ONCE, ShardReport, traffic,
};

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
    BROKERS = "kafka_brokers", Gauge, [], "Brokers that are up.";
    CONTROLLER = "kafka_controller_kafkacontroller_activecontrollercount", Gauge, [],
        "1 if the active controller is on this node.";
    OFFLINE = "kafka_controller_kafkacontroller_offlinepartitionscount", Gauge, [],
        "Partitions without a leader, told by the active controller.";
    PARTITION_COUNT = "kafka_server_replicamanager_partitioncount", Gauge, [],
        "Partitions of this node.";
    LEADER_COUNT = "kafka_server_replicamanager_leadercount", Gauge, [],
        "Partitions that this node leads.";
    UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions", Gauge, [],
        "Partitions that this node leads and whose replicas are not all in sync.";
    UNDER_MIN = "kafka_server_replicamanager_underminisrpartitioncount", Gauge, [],
        "Partitions that this node leads with fewer replicas in sync than `min.insync.replicas`.";
    BYTES_IN = "kafka_server_brokertopicmetrics_bytesin_total", Counter, ["topic"],
        "Bytes that producers wrote.";
    BYTES_OUT = "kafka_server_brokertopicmetrics_bytesout_total", Counter, ["topic"],
        "Bytes that consumers read.";
    PARTITIONS = "kafka_topic_partitions", Gauge, ["topic"],
        "Partitions of the topic that this node leads.";
    CURRENT_OFFSET = "kafka_topic_partition_current_offset", Gauge, ["topic", "partition"],
        "High watermark.";
    OLDEST_OFFSET = "kafka_topic_partition_oldest_offset", Gauge, ["topic", "partition"],
        "Log start offset.";
    REPLICAS = "kafka_topic_partition_replicas", Gauge, ["topic", "partition"], "Replicas.";
    IN_SYNC = "kafka_topic_partition_in_sync_replica", Gauge, ["topic", "partition"],
        "Replicas that are in sync.";
    LEADER = "kafka_topic_partition_leader", Gauge, ["topic", "partition"],
        "The broker ID of the leader.";
    IS_PREFERRED = "kafka_topic_partition_leader_is_preferred", Gauge, ["topic", "partition"],
        "1 if the preferred replica leads.";
    IS_UNDER_REPLICATED = "kafka_topic_partition_under_replicated_partition", Gauge,
        ["topic", "partition"], "1 if not all replicas are in sync.";
    GROUP_OFFSET = "kafka_consumergroup_current_offset", Gauge,
        ["consumergroup", "topic", "partition"], "Committed offset.";
    GROUP_LAG = "kafka_consumergroup_lag", Gauge, ["consumergroup", "topic", "partition"],
        "Records that the group has not read.";
    LAG_RECORDS = "kafka_consumergroup_group_lag", Gauge, ["group", "topic", "partition"],
        "The same.";
    LAG_SECONDS = "kafka_consumergroup_group_lag_seconds", Gauge, ["group", "topic", "partition"],
        "Age of the first record that the group has not read.";
}

/// Renders `/metrics/kafka`.
///
/// This takes time linear in the number of partitions and lags, so it yields to other tasks.
pub(super) async fn render_as_kafka(
    node: &NodeReport,
    reports: &[ShardReport],
    lags: &[GroupLag],
) -> String {
    let mut page = Exposition::default();
    let led: Vec<_> = reports.iter().flat_map(ShardReport::led).collect();
    let count = |is_counted: fn(&PartitionReport) -> bool| {
        led.iter().filter(|partition| is_counted(partition)).count()
    };
    let cluster = node.cluster;
    let offline = if cluster.controls {
        cluster.partitions_without_leader
    } else {
        0
    };
    for (family, value) in [
        (&BROKERS, cluster.brokers_up),
        (&CONTROLLER, cluster.controls.into()),
        (&OFFLINE, offline),
        (
            &PARTITION_COUNT,
            reports.iter().map(|it| it.partitions.len()).sum(),
        ),
        (&LEADER_COUNT, led.len()),
        (&UNDER_REPLICATED, count(|it| it.replicas.is_incomplete())),
        (&UNDER_MIN, count(|it| it.replicas.are_too_few())),
    ] {
        page.family(family).add(&[], value);
    }
    traffic(&mut page, reports, &BYTES_IN, &BYTES_OUT);
    let mut samples = page.family(&PARTITIONS);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for partition in &led {
        *counts.entry(&partition.topic).or_default() += 1;
    }
    for (topic, count) in &counts {
        samples.add(&[topic], count);
    }
    by_partition(&mut page, &led).await;
    by_group(&mut page, lags).await;
    page.finish()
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
        it.replicas.is_incomplete().into()
    }),
];

fn number(count: usize) -> i64 {
    i64::try_from(count).expect("replicas are few")
}

async fn by_partition(page: &mut Exposition, led: &[&PartitionReport]) {
    for (family, value) in PARTITION_FAMILIES {
        let mut samples = page.family(family);
        for rows in led.chunks(ROWS_AT_ONCE) {
            for partition in rows {
                let index = partition.partition.to_string();
                samples.add(&[&partition.topic, &index], value(partition));
            }
            runtime::yield_if_due().await;
        }
    }
}

/// A metric family, and the function that gets its value from a group's lag, if the value is known.
type LagFamily = (&'static Family, fn(&GroupLag) -> Option<Box<dyn Display>>);

const LAG_FAMILIES: &[LagFamily] = &[
    (&GROUP_OFFSET, |it| {
        Some(Box::new(it.committed.offset.get()))
    }),
    (&GROUP_LAG, |it| Some(Box::new(it.records))),
    (&LAG_RECORDS, |it| Some(Box::new(it.records))),
    (&LAG_SECONDS, |it| Some(Box::new(it.age?.as_secs_f64()))),
];

async fn by_group(page: &mut Exposition, lags: &[GroupLag]) {
    for (family, value) in LAG_FAMILIES {
        let mut samples = page.family(family);
        for rows in lags.chunks(ROWS_AT_ONCE) {
            for lag in rows {
                if let Some(value) = value(lag) {
                    let of = &lag.committed;
                    let partition = of.partition.to_string();
                    samples.add(&[of.group.as_str(), of.topic.as_str(), &partition], value);
                }
            }
            runtime::yield_if_due().await;
        }
    }
}
