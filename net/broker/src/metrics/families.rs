//! Every metric of a node: what the metrics page and `docs/metrics.md` say of it.

use super::exposition::{Family, Kind};

/// Makes a constant of each row, and the list of all; a row's documentation is its help text.
macro_rules! families {
    ($(
        $(#[doc = $help:literal])+
        $row:ident = $name:literal, $kind:ident, [$($label:literal),*], $alert:literal;
    )+) => {
        $(
            $(#[doc = $help])+
            pub(super) const $row: Family = Family {
                name: $name,
                kind: Kind::$kind,
                labels: &[$($label),*],
                help: concat!($($help),+).trim_ascii(),
                alert: $alert,
            };
        )+

        /// All of them, in the order of the page.
        #[cfg(test)]
        pub(super) const FAMILIES: &[Family] = &[$($row),+];
    };
}

families! {
    /// Always 1; the version is a label.
    BUILD_INFO = "riverrun_build_info", Gauge, ["version"], "";
    /// CPU time of the process.
    PROCESS_CPU = "process_cpu_seconds_total", Counter, [], "";
    /// Resident memory of the process.
    PROCESS_MEMORY = "process_resident_memory_bytes", Gauge, [], "";
    /// Open file descriptors.
    PROCESS_FILES = "process_open_fds", Gauge, [], "stays near `process_max_fds`";
    /// Maximum number of open file descriptors.
    PROCESS_FILES_MAX = "process_max_fds", Gauge, [], "";
    /// Start time of the process, in seconds since 1970.
    PROCESS_START = "process_start_time_seconds", Gauge, [], "";
    /// The same as `process_resident_memory_bytes`.
    MEMORY_RESIDENT = "riverrun_memory_resident_bytes", Gauge, [], "";
    /// The memory budget of the node: `memory.max.bytes`, or its default.
    MEMORY_BUDGET = "riverrun_memory_budget_bytes", Gauge, [], "is below `process_resident_memory_bytes`";
    /// Size of a memory pool.
    POOL_SIZE = "riverrun_memory_pool_size_bytes", Gauge, ["shard", "pool"], "";
    /// Part of a memory pool that is in use.
    POOL_USED = "riverrun_memory_pool_used_bytes", Gauge, ["shard", "pool"], "";
    /// Log lines that were lost because standard error was blocked or its disk was full.
    LOG_LINES_LOST = "riverrun_log_lines_lost_total", Counter, [], "increases";

    /// 1 if the active controller is on this node. In a cluster, one node has 1.
    CONTROLLER = "riverrun_controller_active", Gauge, [], "has a sum other than 1";
    /// Brokers of the cluster, as this node knows them: `up` or `down`.
    BROKERS = "riverrun_brokers", Gauge, ["state"], "has a broker that is down";
    /// Partitions of the cluster without a leader, as this node knows them.
    LEADERLESS = "riverrun_partitions_without_leader", Gauge, [], "is above 0";

    /// Size of the file system of a data directory.
    DISK_SIZE = "riverrun_disk_size_bytes", Gauge, ["directory"], "";
    /// Free space on the file system of a data directory.
    DISK_FREE = "riverrun_disk_free_bytes", Gauge, ["directory"], "is below what the next days need";

    /// 1 if the shard serves its partitions.
    SHARD_READY = "riverrun_shard_ready", Gauge, ["shard"], "is 0 for longer than a start takes";
    /// Times that a task blocked the shard for 100 ms or longer.
    SHARD_STALLS = "riverrun_shard_stalls_total", Counter, ["shard"], "keeps increasing";
    /// Longest time that a task blocked the shard.
    SHARD_STALL_MAX = "riverrun_shard_stall_seconds_max", Gauge, ["shard"], "";

    /// Open client connections.
    CONNECTIONS = "riverrun_connections", Gauge, ["shard"], "";
    /// Connections that moved from this shard to the one that serves their requests.
    CONNECTIONS_MOVED = "riverrun_connections_moved_total", Counter, ["shard"], "";
    /// Connections refused because a limit was reached: the limit of all connections or that of one
    /// address.
    CONNECTIONS_REFUSED = "riverrun_connections_refused_total", Counter, ["bound"], "increases";
    /// Connections that failed or that the broker closed.
    CONNECTIONS_BROKEN = "riverrun_connections_broken_total", Counter, ["reason"], "";
    /// Memory used by requests and responses.
    REQUEST_MEMORY = "riverrun_request_memory_bytes", Gauge, ["shard"],
        "stays near `request.memory.max.bytes`";
    /// Incremental fetch sessions.
    FETCH_SESSIONS = "riverrun_fetch_sessions", Gauge, ["shard"], "";

    /// Requests received.
    REQUESTS = "riverrun_requests_total", Counter, ["api"], "";
    /// Requests answered with an error.
    REQUEST_ERRORS = "riverrun_request_errors_total", Counter, ["api"], "";
    /// Bytes of requests.
    REQUEST_BYTES = "riverrun_request_bytes_total", Counter, ["api"], "";
    /// Bytes of responses.
    RESPONSE_BYTES = "riverrun_response_bytes_total", Counter, ["api"], "";
    /// Requests answered with an error, by the first error code of the response.
    RESPONSE_ERRORS = "riverrun_response_errors_total", Counter, ["api", "error"], "";
    /// Time from the end of the request until its response is passed to the connection. For Fetch and
    /// JoinGroup it includes the time that the client asked the broker to wait.
    REQUEST_TIME = "riverrun_request_seconds", Histogram, ["api"], "";
    /// Throttle times of clients that exceeded a quota.
    QUOTA_THROTTLE = "riverrun_quota_throttle_seconds", Histogram, ["quota"], "";

    /// Writes to the journal.
    JOURNAL_ROUNDS = "riverrun_journal_rounds_total", Counter, ["shard", "directory"], "";
    /// Bytes written to the journal.
    JOURNAL_BYTES = "riverrun_journal_bytes_total", Counter, ["shard", "directory"], "";
    /// Bytes of record batches written to the journal.
    JOURNAL_PAYLOAD_BYTES = "riverrun_journal_payload_bytes_total", Counter, ["shard", "directory"], "";
    /// Size of the journal.
    JOURNAL_SIZE = "riverrun_journal_size_bytes", Gauge, ["shard", "directory"], "";
    /// Part of the journal whose data is not checkpointed yet.
    JOURNAL_USED = "riverrun_journal_used_bytes", Gauge, ["shard", "directory"], "";
    /// Writes that waited for free space in the journal: the disk is too slow for the load, or
    /// `journal.max.bytes` too small.
    JOURNAL_STALLS = "riverrun_journal_stalls_total", Counter, ["shard", "directory"], "keeps increasing";
    /// Bytes written to segments.
    SEGMENT_BYTES = "riverrun_segment_bytes_total", Counter, ["shard", "directory"], "";
    /// Damaged segments that were repaired with records of other replicas.
    SEGMENTS_REPAIRED = "riverrun_segments_repaired_total", Counter, ["shard", "directory"],
        "increases: check the disk";
    /// Gaps that were found where segment files were deleted by hand.
    SEGMENTS_MISSING = "riverrun_segments_missing_total", Counter, ["shard", "directory"],
        "increases: see `riverrun cluster health`";
    /// Journal files that were checkpointed.
    CHECKPOINTS = "riverrun_checkpoints_total", Counter, ["shard", "directory"], "";
    /// Longest checkpoint, in microseconds.
    CHECKPOINT_MAX = "riverrun_checkpoint_microseconds_max", Gauge, ["shard", "directory"], "";
    /// Compactions of a partition.
    COMPACTION_PASSES = "riverrun_compaction_passes_total", Counter, ["shard", "directory"], "";
    /// Bytes read by compaction.
    COMPACTION_READ_BYTES = "riverrun_compaction_read_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Bytes written by compaction.
    COMPACTION_WRITTEN_BYTES = "riverrun_compaction_written_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Bytes by which compaction has made segments smaller.
    COMPACTION_REMOVED_BYTES = "riverrun_compaction_removed_bytes_total", Counter,
        ["shard", "directory"], "";
    /// Partitions with damaged segments, which are not compacted.
    COMPACTION_UNCLEANABLE = "riverrun_compaction_uncleanable_partitions", Gauge,
        ["shard", "directory"], "is above 0";
    /// Bytes of record batches that are in memory and not yet in a segment.
    TAIL_BYTES = "riverrun_tail_bytes", Gauge, ["shard", "directory"], "";
    /// Open segment files.
    SEGMENT_FILES_OPEN = "riverrun_segment_files_open", Gauge, ["shard", "directory"], "";
    /// Idempotent producers that the partitions remember.
    PRODUCERS = "riverrun_producers", Gauge, ["shard", "directory"], "stays near `producer.ids.max`";
    /// Partitions that are stored in the directory.
    LOGS = "riverrun_logs", Gauge, ["shard", "directory"], "";
    /// 1 while the disk is full and writes are refused.
    DISK_FULL = "riverrun_disk_full", Gauge, ["shard", "directory"], "is 1";
    /// 1 if the data directory is offline.
    DIRECTORY_OFFLINE = "riverrun_log_directory_offline", Gauge, ["shard", "directory"], "is 1";
    /// Longest checkpoint.
    CHECKPOINT_TIME_MAX = "riverrun_checkpoint_seconds_max", Gauge, ["shard", "directory"], "";
    /// Highest proportion of new records in a partition that can be compacted: 0 to 1.
    COMPACTION_DIRTY_RATIO = "riverrun_compaction_dirty_ratio_max", Gauge,
        ["shard", "directory"], "";
    /// Longest compaction of a partition.
    COMPACTION_TIME_MAX = "riverrun_compaction_seconds_max", Gauge, ["shard", "directory"], "";
    /// Time since the last check for partitions to compact. Compaction of a large partition delays it.
    COMPACTION_CHECK_AGE = "riverrun_compaction_check_age_seconds", Gauge,
        ["shard", "directory"], "";
    /// Duration of a journal write and its sync.
    JOURNAL_SYNC_TIME = "riverrun_journal_sync_seconds", Histogram, ["shard", "directory"], "";

    /// Partitions that are online.
    PARTITIONS = "riverrun_partitions", Gauge, ["shard"], "";
    /// Partitions that are offline or have unreadable data. `/healthz` lists them with the reasons.
    PARTITIONS_FAULTY = "riverrun_partitions_faulty", Gauge, ["shard"], "is above 0";
    /// Partitions that this node leads.
    PARTITIONS_LED = "riverrun_partitions_led", Gauge, ["shard"], "";
    /// Partitions that this node leads and whose replicas are not all in sync.
    UNDER_REPLICATED = "riverrun_partitions_under_replicated", Gauge, ["shard"], "stays above 0";
    /// Partitions that this node leads and that refuse writes with `acks=all`, because fewer replicas than
    /// `min.insync.replicas` are in sync.
    UNDER_MIN_IN_SYNC = "riverrun_partitions_under_min_in_sync", Gauge, ["shard"], "is above 0";
    /// Times that a replicated partition of this node got another leader.
    LEADER_CHANGES = "riverrun_leader_changes_total", Counter, ["shard"], "keeps increasing";
    /// Bytes of record batches that producers wrote to the topic on this node.
    TOPIC_RECEIVED = "riverrun_topic_received_bytes_total", Counter, ["topic"], "";
    /// Bytes of record batches that consumers read of the topic on this node.
    TOPIC_SENT = "riverrun_topic_sent_bytes_total", Counter, ["topic"], "";
    /// Log start offset: the first offset that the partition still has.
    LOG_START = "riverrun_log_start_offset", Gauge, ["topic", "partition"], "";
    /// High watermark: the offset up to which consumers can read.
    HIGH_WATERMARK = "riverrun_high_watermark", Gauge, ["topic", "partition"], "";
    /// Log end offset: the offset of the next record.
    LOG_END = "riverrun_log_end_offset", Gauge, ["topic", "partition"], "";
    /// Records of the partition that the consumer group has not read.
    GROUP_LAG_RECORDS = "riverrun_group_lag_records", Gauge, ["group", "topic", "partition"], "";
    /// Age of the first record that the consumer group has not read, by its timestamp; 0 if it has
    /// read all.
    GROUP_LAG_TIME = "riverrun_group_lag_seconds", Gauge, ["group", "topic", "partition"],
        "exceeds what the application tolerates";
}
