//! Metrics of shards, their stores and their logs.

use std::time::Duration;

use storage::StoreMetrics;
use types::Monotonic;

use crate::metrics::{
    Exposition, Family, Kind, PartitionReport, ROWS_PER_YIELD, ShardReport, by_partition, by_shard,
    families, traffic,
};

families! {
    SHARD_METRICS;

    /// 1 if the shard is serving its partitions, otherwise 0.
    SHARD_READY = "riverrun_shard_ready", Gauge, ["shard"], "stays 0 for longer than startup takes";
    /// Number of times that a task blocked the shard for 100 ms or longer.
    SHARD_STALLS = "riverrun_shard_stalls_total", Counter, ["shard"], "keeps increasing";
    /// Longest time that a task blocked the shard.
    SHARD_STALL_MAX = "riverrun_shard_stall_seconds_max", Gauge, ["shard"], "";
    /// Time for which tasks ran between two polls of I/O, including any time for which the shard
    /// was preempted or blocked.
    TURN_TIME = "riverrun_shard_turn_seconds", Histogram, ["shard"], "";
    /// Most CPU time that one turn of the shard has used.
    TURN_CPU_MAX = "riverrun_shard_turn_cpu_seconds_max", Gauge, ["shard"], "";
    /// Turns that used 1 ms of CPU time or more, by the task that ran longest.
    LONG_TURNS = "riverrun_shard_long_turns_total", Counter, ["shard", "task"], "";
    /// Requests that the shard received from other shards. Each also causes one response.
    SHARD_REQUESTS = "riverrun_shard_requests_total", Counter, ["shard"], "";

    /// Journal rounds. Each round is one batched write to the journal.
    JOURNAL_ROUNDS = "riverrun_journal_rounds_total", Counter, ["shard", "directory"], "";
    /// Bytes written to the journal.
    JOURNAL_BYTES = "riverrun_journal_bytes_total", Counter, ["shard", "directory"], "";
    /// Bytes of record batches written to the journal.
    JOURNAL_PAYLOAD_BYTES = "riverrun_journal_payload_bytes_total", Counter, ["shard", "directory"], "";
    /// Groups of appends that became durable through another shard's journal write.
    JOURNAL_SHARED = "riverrun_journal_shared_chunks_total", Counter, ["shard", "directory"], "";
    /// Size of the journal on disk.
    JOURNAL_SIZE = "riverrun_journal_size_bytes", Gauge, ["shard", "directory"], "";
    /// Bytes in the journal that have not been checkpointed yet.
    JOURNAL_USED = "riverrun_journal_used_bytes", Gauge, ["shard", "directory"], "";
    /// Writes that had to wait for free space in the journal, because the disk is too slow for the
    /// load or `journal.max.bytes` is too small.
    JOURNAL_STALLS = "riverrun_journal_stalls_total", Counter, ["shard", "directory"], "keeps increasing";
    /// Time that journal rounds waited for more appends or for the limit on syncs.
    JOURNAL_LINGER = "riverrun_journal_linger_seconds_total", Counter, ["shard", "directory"], "";
    /// Stated or found limit on syncs, which the directory's shards share, or 0 for none.
    DISK_SYNC_LIMIT = "riverrun_disk_limit_syncs_per_second", Gauge, ["shard", "directory"], "";
    /// Stated or found limit on all operations, which the directory's shards share, or 0 for none.
    DISK_OPERATION_LIMIT = "riverrun_disk_limit_operations_per_second", Gauge,
        ["shard", "directory"], "";
    /// Stated or found limit on bandwidth, which the directory's shards share, or 0 for none.
    DISK_BYTE_LIMIT = "riverrun_disk_limit_bytes_per_second", Gauge, ["shard", "directory"], "";
    /// Time that reads and writes waited for the limits on operations and bandwidth.
    DISK_WAIT = "riverrun_disk_limit_wait_seconds_total", Counter, ["shard", "directory"], "";
    /// Bytes written to segments.
    SEGMENT_BYTES = "riverrun_segment_bytes_total", Counter, ["shard", "directory"], "";
    /// Size from which a partition's pending batches bypass the journal. On a saturated disk, the
    /// node lowers this size unless doing so lowers its throughput.
    DIRECT_WRITE_THRESHOLD = "riverrun_direct_write_threshold_bytes", Gauge, ["shard", "directory"], "";
    /// Segments that were found to be corrupt or partly unreadable.
    SEGMENTS_DAMAGED = "riverrun_segments_damaged_total", Counter, ["shard", "directory"],
        "increases: check the disk";
    /// Corrupt segments that were repaired with records from other replicas.
    SEGMENTS_REPAIRED = "riverrun_segments_repaired_total", Counter, ["shard", "directory"],
        "increases: check the disk";
    /// Gaps found in logs where segment files had been deleted manually.
    SEGMENTS_MISSING = "riverrun_segments_missing_total", Counter, ["shard", "directory"],
        "increases: see `riverrun cluster health`";
    /// Journal files that were checkpointed.
    CHECKPOINTS = "riverrun_checkpoints_total", Counter, ["shard", "directory"], "";
    /// Duration of the longest checkpoint, in microseconds.
    CHECKPOINT_MAX = "riverrun_checkpoint_microseconds_max", Gauge, ["shard", "directory"], "";
    /// Compaction passes, each over one partition.
    COMPACTION_PASSES = "riverrun_compaction_passes_total", Counter, ["shard", "directory"], "";
    /// Bytes read by compaction.
    COMPACTION_READ_BYTES = "riverrun_compaction_read_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Bytes written by compaction.
    COMPACTION_WRITTEN_BYTES = "riverrun_compaction_written_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Bytes removed from segments by compaction.
    COMPACTION_REMOVED_BYTES = "riverrun_compaction_removed_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Partitions that cannot be compacted because they have corrupt segments.
    COMPACTION_UNCLEANABLE = "riverrun_compaction_uncleanable_partitions", Gauge,
        ["shard", "directory"], "is above 0";
    /// Complete passes of the scrubber over all segments.
    SCRUBBER_PASSES = "riverrun_scrubber_passes_total", Counter, ["shard", "directory"], "";
    /// Bytes checked by the scrubber.
    SCRUBBER_READ_BYTES = "riverrun_scrubber_read_bytes_total", Counter, ["shard", "directory"], "";
    /// Damaged or unreadable ranges that the scrubber found. Each pass counts unrepaired ones again.
    SCRUBBER_ERRORS = "riverrun_scrubber_errors_total", Counter, ["shard", "directory"],
        "increases: check the disk";
    /// Bytes that the scrubber has yet to check in its current pass, or 0 between passes.
    SCRUBBER_REMAINING = "riverrun_scrubber_remaining_bytes", Gauge, ["shard", "directory"], "";
    /// Unix time at which the scrubber last completed a pass, or 0 if it never has.
    SCRUBBER_LAST_PASS = "riverrun_scrubber_last_pass_timestamp_seconds", Gauge,
        ["shard", "directory"], "";
    /// 1 if the scrubber has not completed its pass within `log.scrubber.period.ms`, otherwise 0.
    SCRUBBER_OVERDUE = "riverrun_scrubber_overdue", Gauge, ["shard", "directory"], "is 1";
    /// Bytes of record batches held in memory that have not been written to a segment yet.
    TAIL_BYTES = "riverrun_tail_bytes", Gauge, ["shard", "directory"], "";
    /// Memory of the written record batches that readers get from the cache.
    CACHE_SIZE = "riverrun_cache_bytes", Gauge, ["shard", "directory"], "";
    /// Memory that the cache occupies, including free pages.
    CACHE_MEMORY = "riverrun_cache_memory_bytes", Gauge, ["shard", "directory"], "";
    /// Memory that the cache may occupy now. The limits add up to `cache.max.bytes`, or to less while
    /// memory is scarce.
    CACHE_LIMIT = "riverrun_cache_limit_bytes", Gauge, ["shard", "directory"], "";
    /// Age of the oldest batch in the cache. A consumer with less lag reads from memory.
    CACHE_AGE = "riverrun_cache_age_seconds", Gauge, ["shard", "directory"], "";
    /// Reads of written batches that the cache served whole.
    CACHE_HITS = "riverrun_cache_hits_total", Counter, ["shard", "directory"], "";
    /// Reads of written batches that needed a segment file.
    CACHE_MISSES = "riverrun_cache_misses_total", Counter, ["shard", "directory"], "";
    /// Bytes of record batches that consumers, followers and the broker read, by path: `tail` (not
    /// written yet), `cache`, `page_cache` (checked by an earlier reader) or `disk` (read and checked).
    READ_BYTES = "riverrun_read_bytes_total", Counter, ["shard", "directory", "path"], "";
    /// Open segment files.
    SEGMENT_FILES_OPEN = "riverrun_segment_files_open", Gauge, ["shard", "directory"], "";
    /// Idempotent producers whose state is tracked, summed over partitions.
    PRODUCERS = "riverrun_producers", Gauge, ["shard", "directory"], "stays near `producer.ids.max`";
    /// Partitions stored in the data directory.
    LOGS = "riverrun_logs", Gauge, ["shard", "directory"], "";
    /// 1 while the disk is full and writes are rejected, otherwise 0.
    DISK_FULL = "riverrun_disk_full", Gauge, ["shard", "directory"], "is 1";
    /// 1 if the data directory is offline, otherwise 0.
    DIRECTORY_OFFLINE = "riverrun_log_directory_offline", Gauge, ["shard", "directory"], "is 1";
    /// Duration of the longest checkpoint.
    CHECKPOINT_TIME_MAX = "riverrun_checkpoint_seconds_max", Gauge, ["shard", "directory"], "";
    /// Highest dirty ratio (the uncompacted fraction of a log) among the partitions that can be
    /// compacted, from 0 to 1.
    COMPACTION_DIRTY_RATIO = "riverrun_compaction_dirty_ratio_max", Gauge,
        ["shard", "directory"], "";
    /// Duration of the longest compaction of a partition.
    COMPACTION_TIME_MAX = "riverrun_compaction_seconds_max", Gauge, ["shard", "directory"], "";
    /// Time since the last check for partitions to compact. Compacting a large partition delays the
    /// next check.
    COMPACTION_CHECK_AGE = "riverrun_compaction_check_age_seconds", Gauge,
        ["shard", "directory"], "";
    /// Duration of a journal write and its sync.
    JOURNAL_SYNC_TIME = "riverrun_journal_sync_seconds", Histogram, ["shard", "directory"], "";

    /// Partitions with an online replica on the shard.
    PARTITIONS = "riverrun_partitions", Gauge, ["shard"], "";
    /// Partitions that are offline or have unreadable data. `/healthz` lists them with the reasons.
    PARTITIONS_FAULTY = "riverrun_partitions_faulty", Gauge, ["shard"], "is above 0";
    /// Bytes of record batches that producers wrote to the topic on this node.
    TOPIC_RECEIVED = "riverrun_topic_received_bytes_total", Counter, ["topic"], "";
    /// Bytes of record batches that consumers read from the topic on this node.
    TOPIC_SENT = "riverrun_topic_sent_bytes_total", Counter, ["topic"], "";
    /// Log start offset: the oldest offset that the partition retains.
    LOG_START = "riverrun_log_start_offset", Gauge, ["topic", "partition"], "";
    /// High watermark: the offset up to which consumers can read.
    HIGH_WATERMARK = "riverrun_high_watermark", Gauge, ["topic", "partition"], "";
    /// Offsets between the last stable offset and the high watermark, which `read_committed`
    /// consumers cannot read yet. Only partitions that have had transactions are listed.
    LAST_STABLE_LAG = "riverrun_last_stable_offset_lag", Gauge, ["topic", "partition"],
        "keeps increasing: see `riverrun txn list`";
    /// Log end offset: the offset of the next record to be appended.
    LOG_END = "riverrun_log_end_offset", Gauge, ["topic", "partition"], "";
}

pub(crate) fn write_partition_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &PARTITIONS, reports, |it| it.partitions.len());
    by_shard(page, &PARTITIONS_FAULTY, reports, |it| it.faults.len());
}

pub(crate) async fn write_shard_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &SHARD_READY, reports, |it| u8::from(it.ready));
    by_shard(page, &SHARD_STALLS, reports, |it| it.stalls.count);
    by_shard(page, &SHARD_REQUESTS, reports, |it| it.mesh_requests);
    by_shard(page, &SHARD_STALL_MAX, reports, |it| {
        it.stalls.longest.as_secs_f64()
    });
    let mut samples = page.family(&TURN_TIME);
    for report in reports {
        samples.add_histogram(&[&report.shard.to_string()], &report.turns.durations);
        samples.pause().await;
    }
    by_shard(page, &TURN_CPU_MAX, reports, |it| {
        it.turns.cpu_time_max.as_secs_f64()
    });
    let mut samples = page.family(&LONG_TURNS);
    for report in reports {
        for (&task, count) in &report.turns.long {
            samples.add(&[&report.shard.to_string(), task], count);
        }
    }
}

/// A metric family and the store metric that it exports.
type StoreFamily<T> = (&'static Family, fn(&StoreMetrics) -> T);

const STORE_FAMILIES: &[StoreFamily<u64>] = &[
    (&JOURNAL_ROUNDS, |it| it.rounds),
    (&JOURNAL_BYTES, |it| it.journal_written_bytes),
    (&JOURNAL_PAYLOAD_BYTES, |it| it.journal_payload_bytes),
    (&JOURNAL_SHARED, |it| it.shared_chunks),
    (&JOURNAL_SIZE, |it| it.journal_size_bytes),
    (&JOURNAL_USED, |it| it.journal_live_bytes),
    (&JOURNAL_STALLS, |it| it.journal_stalls),
    (&DISK_SYNC_LIMIT, |it| it.syncs_per_second_max.unwrap_or(0)),
    (&DISK_OPERATION_LIMIT, |it| {
        it.operations_per_second_max.unwrap_or(0)
    }),
    (&DISK_BYTE_LIMIT, |it| it.bytes_per_second_max.unwrap_or(0)),
    (&SEGMENT_BYTES, |it| it.segment_written_bytes),
    (&DIRECT_WRITE_THRESHOLD, |it| it.direct_size_min),
    (&SEGMENTS_DAMAGED, |it| it.damaged_segments),
    (&SEGMENTS_REPAIRED, |it| it.repaired_segments),
    (&SEGMENTS_MISSING, |it| it.missing_segments),
    (&CHECKPOINTS, |it| it.checkpoints),
    (&CHECKPOINT_MAX, |it| it.checkpoint_us_max),
    (&COMPACTION_PASSES, |it| it.compaction.passes),
    (&COMPACTION_READ_BYTES, |it| it.compaction.read_bytes),
    (&COMPACTION_WRITTEN_BYTES, |it| it.compaction.written_bytes),
    (&COMPACTION_REMOVED_BYTES, |it| it.compaction.removed_bytes),
    (&COMPACTION_UNCLEANABLE, |it| it.compaction.uncleanable_logs),
    (&SCRUBBER_PASSES, |it| it.scrubber.passes),
    (&SCRUBBER_READ_BYTES, |it| it.scrubber.read_bytes),
    (&SCRUBBER_ERRORS, |it| it.scrubber.errors),
    (&SCRUBBER_REMAINING, |it| it.scrubber.remaining_bytes),
    (&SCRUBBER_LAST_PASS, |it| {
        let completed = it.scrubber.completed_at;
        completed.map_or(0, |at| at.0.unsigned_abs() / 1_000)
    }),
    (&SCRUBBER_OVERDUE, |it| {
        let due = it.scrubber.due_at;
        u64::from(due.is_some_and(|at| at < runtime::wall_clock()))
    }),
    (&TAIL_BYTES, |it| it.tail_bytes),
    (&CACHE_SIZE, |it| it.cache.size),
    (&CACHE_MEMORY, |it| it.cache.memory),
    (&CACHE_LIMIT, |it| it.cache.limit),
    (&CACHE_HITS, |it| it.cache.hits),
    (&CACHE_MISSES, |it| it.cache.misses),
    (&SEGMENT_FILES_OPEN, |it| it.open_files),
    (&PRODUCERS, |it| it.producers),
    (&LOGS, |it| it.logs),
    (&DISK_FULL, |it| u64::from(it.is_full)),
    (&DIRECTORY_OFFLINE, |it| u64::from(it.offline.is_some())),
];

/// The store metrics with floating-point values.
const FRACTION_FAMILIES: &[StoreFamily<f64>] = &[
    (&CHECKPOINT_TIME_MAX, |it| {
        Duration::from_micros(it.checkpoint_us_max).as_secs_f64()
    }),
    (&CACHE_AGE, |it| it.cache.age.as_secs_f64()),
    (&JOURNAL_LINGER, |it| it.linger_time.as_secs_f64()),
    (&DISK_WAIT, |it| it.bandwidth_wait_time.as_secs_f64()),
    (&COMPACTION_DIRTY_RATIO, |it| it.compaction.dirty_ratio_max),
    (&COMPACTION_TIME_MAX, |it| {
        it.compaction.pass_time_max.as_secs_f64()
    }),
    (&COMPACTION_CHECK_AGE, |it| {
        let looked_at = it.compaction.scanned_at.unwrap_or(Monotonic::ZERO);
        runtime::now().since(looked_at).as_secs_f64()
    }),
];

pub(crate) async fn write_store_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let stores = reports.iter().flat_map(|report| {
        let labels =
            |it: &StoreMetrics| [report.shard.to_string(), it.directory.display().to_string()];
        report.stores.iter().map(move |it| (labels(it), it))
    });
    let stores: Vec<_> = stores.collect();
    for (family, value) in STORE_FAMILIES {
        let mut samples = page.family(family);
        for ([shard, directory], store) in &stores {
            samples.add(&[shard, directory], value(store));
        }
        samples.pause().await;
    }
    for (family, value) in FRACTION_FAMILIES {
        let mut samples = page.family(family);
        for ([shard, directory], store) in &stores {
            samples.add(&[shard, directory], value(store));
        }
    }
    let mut samples = page.family(&READ_BYTES);
    for ([shard, directory], StoreMetrics { cache, .. }) in &stores {
        samples.add(&[shard, directory, "tail"], cache.from_tail);
        samples.add(&[shard, directory, "cache"], cache.from_cache);
        samples.add(&[shard, directory, "page_cache"], cache.from_page_cache);
        samples.add(&[shard, directory, "disk"], cache.from_disk);
    }
    let mut samples = page.family(&JOURNAL_SYNC_TIME);
    for ([shard, directory], store) in &stores {
        samples.add_histogram(&[shard, directory], &store.sync_latencies);
        samples.pause().await;
    }
}

/// Writes the offsets of each partition.
pub(crate) async fn write_log_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let all = || reports.iter().flat_map(|report| &report.partitions);
    by_partition(page, &LOG_START, all(), |it| Some(it.start)).await;
    by_partition(page, &HIGH_WATERMARK, all(), |it| Some(it.high_watermark)).await;
    by_partition(page, &LOG_END, all(), |it| Some(it.end)).await;
    let lag = |it: &PartitionReport| it.high_watermark.since(it.last_stable?);
    by_partition(page, &LAST_STABLE_LAG, all(), lag).await;
}

pub(crate) async fn write_topic_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    traffic(page, reports, &TOPIC_RECEIVED, &TOPIC_SENT).await;
}

/// Only `top` selects this family, because Prometheus would store it for every replica.
const REPLICA_BYTES: Family = Family {
    name: "riverrun_replica_bytes_total",
    kind: Kind::Counter,
    labels: &["topic", "partition", "shard", "direction"],
    help: "Bytes of record batches that clients wrote to a replica or read from it.",
    alert: "",
};

/// Writes the shard and the traffic of each replica, if the page selects them.
pub(crate) async fn write_replica_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    if !page.selects(REPLICA_BYTES.name) {
        return;
    }
    let mut samples = page.family(&REPLICA_BYTES);
    let mut rows = 0;
    for report in reports {
        let shard = report.shard.to_string();
        for it in &report.partitions {
            let index = it.partition.to_string();
            samples.add(
                &[&it.topic, &index, &shard, "received"],
                it.traffic.received.0,
            );
            samples.add(&[&it.topic, &index, &shard, "sent"], it.traffic.sent.0);
            rows += 1;
            if rows % ROWS_PER_YIELD == 0 {
                samples.pause().await;
            }
        }
    }
}
