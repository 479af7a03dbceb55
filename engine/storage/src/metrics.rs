//! The metrics of a shard's store.

use std::path::PathBuf;
use std::time::Duration;

use types::{Latencies, Monotonic, TimestampMs};

/// The counters and gauges of one shard's store since it was opened.
#[derive(Clone, Debug, Default)]
pub struct StoreMetrics {
    /// The store's data directory.
    pub directory: PathBuf,
    /// Journal rounds, each of which is one write.
    pub rounds: u64,
    pub syncs: u64,
    /// Chunks that were acknowledged after the sync of another shard.
    pub shared_chunks: u64,
    /// Bytes written to the journal, padding included.
    pub journal_written_bytes: u64,
    /// Bytes written to fill new journal files and to set records aside. A disk that is busy with
    /// these must not look idle, and therefore slow. Compaction is left out, because it gives way to
    /// clients, and would hide a slow disk for as long as it runs.
    pub other_written_bytes: u64,
    /// Payload bytes written to the journal.
    pub journal_payload_bytes: u64,
    /// Bytes written to the spool, which rarely reach the disk.
    pub spooled_bytes: u64,
    /// The duration of each round's write and sync.
    pub sync_latencies: Latencies,
    /// The size of all journal files, in bytes.
    pub journal_size_bytes: u64,
    /// Bytes of journal files whose frames are not yet checkpointed.
    pub journal_live_bytes: u64,
    /// Rounds that waited for a free journal file, because the ring is too small or the disk too
    /// slow.
    pub journal_stalls: u64,
    /// The data directory's current limits, which are stated or found.
    pub syncs_per_second_max: Option<u64>,
    pub operations_per_second_max: Option<u64>,
    pub bytes_per_second_max: Option<u64>,
    /// The total time for which rounds have lingered.
    pub linger_time: Duration,
    /// The total time for which reads and writes have waited for the disk's budget.
    pub bandwidth_wait_time: Duration,
    /// Journal files that were checkpointed.
    pub checkpoints: u64,
    /// The longest checkpoint, in microseconds.
    pub checkpoint_us_max: u64,
    pub segment_written_bytes: u64,
    /// Bytes of journal and segment writes that were copied for the write, padding included.
    pub copied_bytes: u64,
    /// The size from which a log's pending batches currently bypass the journal, in bytes.
    pub direct_size_min: u64,
    /// Reads that have failed for another reason than damage.
    pub failed_reads: u64,
    /// Segments that were found to be corrupt or partly unreadable.
    pub damaged_segments: u64,
    /// Damaged segments that were repaired with batches from other replicas.
    pub repaired_segments: u64,
    /// Ranges of missing segment files that were detected.
    pub missing_segments: u64,
    pub compaction: CompactionMetrics,
    pub scrubber: ScrubberMetrics,
    /// Bytes of batches in memory.
    pub tail_bytes: u64,
    pub cache: CacheMetrics,
    /// The memory of the tails, and of their unused huge pages.
    pub tail_memory_bytes: u64,
    /// The memory of cached indexes.
    pub index_cache_bytes: u64,
    /// The memory reserved by segment reads.
    pub read_buffer_bytes: u64,
    /// The memory of the lists of aborted transactions.
    pub aborted_bytes: u64,
    pub open_files: u64,
    /// Idempotent producers tracked across all logs.
    pub producers: u64,
    pub logs: u64,
    /// Whether the disk is full and appends are being rejected.
    pub is_full: bool,
    /// The reason why the store is offline, if it is.
    pub offline: Option<String>,
}

/// The state of one store's cache, and the paths that its reads have taken since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheMetrics {
    /// The memory of the cached batches.
    pub size: u64,
    /// The memory that counts against the limit, which includes free pages.
    pub memory: u64,
    pub limit: u64,
    /// The time since the oldest cached batch was written.
    pub age: Duration,
    /// Reads of written batches that needed no segment.
    pub hits: u64,
    /// Reads that needed one.
    pub misses: u64,
    /// The bytes that reads have taken from the tails.
    pub from_tail: u64,
    pub from_cache: u64,
    /// The bytes that an earlier read had checked in the page cache.
    pub from_page_cache: u64,
    /// The bytes that were read from segments and checked.
    pub from_disk: u64,
}

/// The compaction metrics of one shard's store since it was opened.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompactionMetrics {
    /// Completed passes.
    pub passes: u64,
    /// The duration of the longest pass.
    pub pass_time_max: Duration,
    /// Bytes read from segments.
    pub read_bytes: u64,
    /// Bytes written to new segments.
    pub written_bytes: u64,
    /// Bytes reclaimed by compaction.
    pub removed_bytes: u64,
    /// The memory of the running pass's key map.
    pub keys_bytes: u64,
    /// The highest dirty ratio of any log, from 0 to 1.
    pub dirty_ratio_max: f64,
    /// Logs with segments that cannot be compacted because they are damaged.
    pub uncleanable_logs: u64,
    /// The time of the last scan for logs to compact, if there has been one.
    pub scanned_at: Option<Monotonic>,
}

/// The scrubber metrics of one shard's store. The counters start when the store is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubberMetrics {
    /// Completed passes.
    pub passes: u64,
    pub read_bytes: u64,
    /// Ranges that were damaged or could not be read.
    pub errors: u64,
    /// The bytes that the running pass has yet to read.
    pub remaining_bytes: u64,
    /// The end of the last complete pass, which may have been in an earlier run.
    pub completed_at: Option<TimestampMs>,
    /// The time by which the running pass should be complete.
    pub due_at: Option<TimestampMs>,
}
