//! The metrics page, written from the reports of all shards.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use controller::quota::QuotaKind;
use runtime::DiskSpace;
use server::{AcceptorMetrics, ApiMetrics};
use storage::StoreMetrics;
use types::{ByteCount, ErrorCode, Latencies, Monotonic, Offset};

use super::exposition::{Exposition, Family};
use super::families;
use super::lag::{self, GroupLag, ROWS_AT_ONCE};
use super::report::{NodeReport, PartitionReport, PoolReport, ShardReport};
use crate::partition::Traffic;

/// Renders the page.
///
/// *Cost*: linear in the partitions and the lags; others have their turn meanwhile.
pub async fn render(
    node: &NodeReport,
    reports: &[ShardReport],
    lags: &[GroupLag],
    acceptor: AcceptorMetrics,
) -> String {
    let mut page = Exposition::default();
    process(&mut page, node, reports);
    cluster(&mut page, node);
    shards(&mut page, reports);
    connections(&mut page, reports, acceptor);
    requests(&mut page, reports);
    quotas(&mut page, reports);
    stores(&mut page, reports);
    partitions(&mut page, reports).await;
    lag::write(&mut page, lags).await;
    page.finish()
}

fn process(page: &mut Exposition, node: &NodeReport, reports: &[ShardReport]) {
    let version = env!("CARGO_PKG_VERSION");
    page.family(&families::BUILD_INFO).add(&[version], 1);
    let usage = node.usage;
    one(
        page,
        &families::PROCESS_CPU,
        usage.map(|it| it.cpu_time.as_secs_f64()),
    );
    one(page, &families::PROCESS_MEMORY, Some(node.memory_bytes));
    one(
        page,
        &families::PROCESS_FILES,
        usage.map(|it| it.open_files),
    );
    one(
        page,
        &families::PROCESS_FILES_MAX,
        usage.map(|it| it.open_files_max),
    );
    one(
        page,
        &families::PROCESS_START,
        usage.map(|it| it.started_at.as_secs_f64()),
    );
    one(page, &families::MEMORY_RESIDENT, Some(node.memory_bytes));
    memory(page, reports);
    one(page, &families::LOG_LINES_LOST, Some(node.log_lines_lost));
}

fn memory(page: &mut Exposition, reports: &[ShardReport]) {
    let budget = reports.first().and_then(|it| it.memory.budget);
    one(page, &families::MEMORY_BUDGET, budget.map(|it| it.0));
    let mut by_pool = |family, value: fn(&PoolReport) -> ByteCount| {
        let mut samples = page.family(family);
        for report in reports {
            let shard = report.shard.0.to_string();
            for pool in &report.memory.pools {
                samples.add(&[&shard, pool.pool.name()], value(pool).0);
            }
        }
    };
    by_pool(&families::POOL_SIZE, |it| it.size);
    by_pool(&families::POOL_USED, |it| it.used);
}

/// A family with one sample, if its value is known.
fn one(page: &mut Exposition, family: &Family, value: Option<impl Display>) {
    let mut samples = page.family(family);
    if let Some(value) = value {
        samples.add(&[], value);
    }
}

fn cluster(page: &mut Exposition, node: &NodeReport) {
    let cluster = node.cluster;
    page.family(&families::CONTROLLER)
        .add(&[], u8::from(cluster.controls));
    let mut brokers = page.family(&families::BROKERS);
    brokers.add(&["up"], cluster.brokers_up);
    brokers.add(&["down"], cluster.brokers_down);
    page.family(&families::LEADERLESS)
        .add(&[], cluster.partitions_without_leader);
    for (family, value) in DISK_FAMILIES {
        let mut samples = page.family(family);
        for (directory, space) in &node.disks {
            samples.add(&[&directory.display().to_string()], value(space).0);
        }
    }
}

/// A family, and what of a file system it tells.
type DiskFamily = (&'static Family, fn(&DiskSpace) -> ByteCount);

const DISK_FAMILIES: &[DiskFamily] = &[
    (&families::DISK_SIZE, |it| it.total),
    (&families::DISK_FREE, |it| it.free),
];

fn shards(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &families::SHARD_READY, reports, |it| {
        u8::from(it.ready)
    });
    by_shard(page, &families::SHARD_STALLS, reports, |it| it.stalls.count);
    by_shard(page, &families::SHARD_STALL_MAX, reports, |it| {
        it.stalls.longest.as_secs_f64()
    });
}

fn connections(page: &mut Exposition, reports: &[ShardReport], acceptor: AcceptorMetrics) {
    by_shard(page, &families::CONNECTIONS, reports, |it| {
        it.server.connections
    });
    by_shard(page, &families::CONNECTIONS_MOVED, reports, |it| {
        it.server.moved
    });
    let mut refused = page.family(&families::CONNECTIONS_REFUSED);
    refused.add(&["total"], acceptor.refused_total);
    refused.add(&["address"], acceptor.refused_address);
    let mut broken = page.family(&families::CONNECTIONS_BROKEN);
    for (reason, count) in &merged(reports).broken {
        broken.add(&[reason], count);
    }
    by_shard(page, &families::REQUEST_MEMORY, reports, |it| {
        it.server.memory_held.0
    });
    by_shard(page, &families::FETCH_SESSIONS, reports, |it| {
        it.fetch_sessions
    });
}

/// A family with one sample for each shard.
fn by_shard<V: Display>(
    page: &mut Exposition,
    family: &Family,
    reports: &[ShardReport],
    value: impl Fn(&ShardReport) -> V,
) {
    let mut samples = page.family(family);
    for report in reports {
        samples.add(&[&report.shard.to_string()], value(report));
    }
}

/// Adds up what the servers of all shards counted.
fn merged(reports: &[ShardReport]) -> server::Metrics {
    let mut merged = server::Metrics::default();
    for report in reports {
        merged.merge(&report.server);
    }
    merged
}

/// A family, and what of an API it counts.
type ApiFamily = (&'static Family, fn(&ApiMetrics) -> u64);

const API_FAMILIES: &[ApiFamily] = &[
    (&families::REQUESTS, |api| api.requests),
    (&families::REQUEST_ERRORS, |api| api.errors),
    (&families::REQUEST_BYTES, |api| api.bytes_in),
    (&families::RESPONSE_BYTES, |api| api.bytes_out),
];

fn requests(page: &mut Exposition, reports: &[ShardReport]) {
    let merged = merged(reports);
    for (family, value) in API_FAMILIES {
        let mut samples = page.family(family);
        for (key, api) in &merged.apis {
            samples.add(&[key.api().name], value(api));
        }
    }
    let mut samples = page.family(&families::RESPONSE_ERRORS);
    for (key, api) in &merged.apis {
        for (&code, count) in &api.error_codes {
            let name = ErrorCode::from_wire(code).map_or("OTHER", ErrorCode::name);
            samples.add(&[key.api().name, name], count);
        }
    }
    let mut samples = page.family(&families::REQUEST_TIME);
    for (key, api) in &merged.apis {
        if api.latencies.count() > 0 {
            samples.add_histogram(&[key.api().name], &api.latencies);
        }
    }
}

fn quotas(page: &mut Exposition, reports: &[ShardReport]) {
    let mut samples = page.family(&families::QUOTA_THROTTLE);
    for kind in QuotaKind::ALL {
        let mut merged = Latencies::default();
        let waits = reports.iter().filter_map(|it| it.quota_waits.get(&kind));
        waits.for_each(|waits| merged.merge(waits));
        if merged.count() > 0 {
            samples.add_histogram(&[kind.name()], &merged);
        }
    }
}

/// A family, and what of a store it tells.
type StoreFamily<T> = (&'static Family, fn(&StoreMetrics) -> T);

const STORE_FAMILIES: &[StoreFamily<u64>] = &[
    (&families::JOURNAL_ROUNDS, |it| it.rounds),
    (&families::JOURNAL_BYTES, |it| it.journal_written_bytes),
    (&families::JOURNAL_PAYLOAD_BYTES, |it| {
        it.journal_payload_bytes
    }),
    (&families::JOURNAL_SIZE, |it| it.journal_size_bytes),
    (&families::JOURNAL_USED, |it| it.journal_live_bytes),
    (&families::JOURNAL_STALLS, |it| it.journal_stalls),
    (&families::SEGMENT_BYTES, |it| it.segment_written_bytes),
    (&families::SEGMENTS_REPAIRED, |it| it.repaired_segments),
    (&families::SEGMENTS_MISSING, |it| it.missing_segments),
    (&families::CHECKPOINTS, |it| it.checkpoints),
    (&families::CHECKPOINT_MAX, |it| it.checkpoint_us_max),
    (&families::COMPACTION_PASSES, |it| it.compaction.passes),
    (&families::COMPACTION_READ_BYTES, |it| {
        it.compaction.read_bytes
    }),
    (&families::COMPACTION_WRITTEN_BYTES, |it| {
        it.compaction.written_bytes
    }),
    (&families::COMPACTION_REMOVED_BYTES, |it| {
        it.compaction.removed_bytes
    }),
    (&families::COMPACTION_UNCLEANABLE, |it| {
        it.compaction.uncleanable_logs
    }),
    (&families::TAIL_BYTES, |it| it.tail_bytes),
    (&families::SEGMENT_FILES_OPEN, |it| it.open_files),
    (&families::PRODUCERS, |it| it.producers),
    (&families::LOGS, |it| it.logs),
    (&families::DISK_FULL, |it| u64::from(it.is_full)),
    (&families::DIRECTORY_OFFLINE, |it| {
        u64::from(it.offline.is_some())
    }),
];

/// What is told in fractions.
const FRACTION_FAMILIES: &[StoreFamily<f64>] = &[
    (&families::CHECKPOINT_TIME_MAX, |it| {
        Duration::from_micros(it.checkpoint_us_max).as_secs_f64()
    }),
    (&families::COMPACTION_DIRTY_RATIO, |it| {
        it.compaction.dirty_ratio_max
    }),
    (&families::COMPACTION_TIME_MAX, |it| {
        it.compaction.pass_time_max.as_secs_f64()
    }),
    (&families::COMPACTION_CHECK_AGE, |it| {
        let looked_at = it.compaction.looked_at.unwrap_or(Monotonic::ZERO);
        runtime::now().since(looked_at).as_secs_f64()
    }),
];

fn stores(page: &mut Exposition, reports: &[ShardReport]) {
    let stores = reports.iter().flat_map(|report| {
        let place =
            |it: &StoreMetrics| [report.shard.to_string(), it.directory.display().to_string()];
        report.stores.iter().map(move |it| (place(it), it))
    });
    let stores: Vec<_> = stores.collect();
    for (family, value) in STORE_FAMILIES {
        let mut samples = page.family(family);
        for ([shard, directory], store) in &stores {
            samples.add(&[shard, directory], value(store));
        }
    }
    for (family, value) in FRACTION_FAMILIES {
        let mut samples = page.family(family);
        for ([shard, directory], store) in &stores {
            samples.add(&[shard, directory], value(store));
        }
    }
    let mut samples = page.family(&families::JOURNAL_SYNC_TIME);
    for ([shard, directory], store) in &stores {
        samples.add_histogram(&[shard, directory], &store.sync_latencies);
    }
}

/// Writes how much each topic received and sent.
pub(super) fn traffic(
    page: &mut Exposition,
    reports: &[ShardReport],
    received: &Family,
    sent: &Family,
) {
    let mut topics: BTreeMap<&str, Traffic> = BTreeMap::new();
    for partition in reports.iter().flat_map(|report| &report.partitions) {
        let sum = topics.entry(&partition.topic).or_default();
        sum.received.0 += partition.traffic.received.0;
        sum.sent.0 += partition.traffic.sent.0;
    }
    let mut samples = page.family(received);
    for (topic, traffic) in &topics {
        samples.add(&[topic], traffic.received.0);
    }
    let mut samples = page.family(sent);
    for (topic, traffic) in &topics {
        samples.add(&[topic], traffic.sent.0);
    }
}

/// A family, and which offset of a partition it tells.
type PartitionFamily = (&'static Family, fn(&PartitionReport) -> Offset);

const PARTITION_FAMILIES: &[PartitionFamily] = &[
    (&families::LOG_START, |it| it.start),
    (&families::HIGH_WATERMARK, |it| it.high_watermark),
    (&families::LOG_END, |it| it.end),
];

async fn partitions(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &families::PARTITIONS, reports, |it| {
        it.partitions.len()
    });
    by_shard(page, &families::PARTITIONS_FAULTY, reports, |it| {
        it.faults.len()
    });
    by_shard(page, &families::PARTITIONS_LED, reports, |it| {
        it.led().count()
    });
    by_shard(page, &families::UNDER_REPLICATED, reports, |it| {
        it.led().filter(|it| it.replicas.is_incomplete()).count()
    });
    by_shard(page, &families::UNDER_MIN_IN_SYNC, reports, |it| {
        it.led().filter(|it| it.replicas.are_too_few()).count()
    });
    by_shard(page, &families::LEADER_CHANGES, reports, |it| {
        it.leader_changes
    });
    traffic(
        page,
        reports,
        &families::TOPIC_RECEIVED,
        &families::TOPIC_SENT,
    );
    for (family, value) in PARTITION_FAMILIES {
        let mut samples = page.family(family);
        let partitions = reports.iter().flat_map(|report| &report.partitions);
        for (row, partition) in partitions.enumerate() {
            if row % ROWS_AT_ONCE == 0 {
                runtime::yield_if_due().await;
            }
            let index = partition.partition.to_string();
            samples.add(&[&partition.topic, &index], value(partition));
        }
    }
}
